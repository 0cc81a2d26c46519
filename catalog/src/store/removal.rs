//! Requests to an agent to deregister one of its instances.
//!
//! A request is a passing check of the instance. So it needs the permission for the service, reaches the agent with the
//! rows that anti-entropy reads, and disappears with the instance. An agent that refuses writes its reason as the output.

use super::Store;
use crate::model::{Check, Index, Service, Status};
use std::sync::Arc;
use uuid::Uuid;

const KIND: &str = "_deregister";

#[doc(hidden)]
impl Check {
    /// The ID is random, so that no other check can occupy it.
    pub fn removal_request(instance: &Service, id: Uuid) -> Self {
        Self {
            node: instance.node.clone(),
            id: format!("{KIND}:{id}").into(),
            name: "Deregistration requested".to_owned(),
            status: Status::Passing,
            service_id: instance.id.clone(),
            kind: KIND.to_owned(),
            ..Self::default()
        }
    }

    pub fn is_removal_request(&self) -> bool {
        self.kind == KIND && !self.service_id.is_empty()
    }
}

#[doc(hidden)]
impl Store {
    /// The requests that the agent of this node has not answered.
    pub fn removal_requests(&self, node: &str) -> impl Iterator<Item = &Arc<Check>> + use<'_> {
        self.checks_of(node).filter(|check| check.is_removal_request() && check.output.is_empty())
    }

    /// The index of the latest of those.
    pub fn last_removal_request(&self, node: &str) -> Option<Index> {
        self.removal_requests(node).map(|check| check.modify_index).max()
    }
}
