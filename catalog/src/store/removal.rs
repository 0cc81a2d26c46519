//! Requests to an agent to deregister one of its instances.
//!
//! A request is a passing check of the instance. So it needs the permission for the service, reaches the agent with the
//! rows that anti-entropy reads, and disappears with the instance. An agent that refuses writes its reason as the output.

use super::Store;
use crate::model::{Check, Index, Service, Status};
use std::sync::Arc;
use uuid::Uuid;

const KIND: &str = "_deregister";

impl Check {
    /// A check that requests the deregistration of `instance`. Its ID has the date, and a random part so that no other
    /// check can occupy it.
    pub fn removal_request(instance: &Service, unix_ms: u64, id: Uuid) -> Self {
        Self {
            node: instance.node.clone(),
            id: format!("{KIND}:{unix_ms}:{id}").into(),
            name: "Deregistration requested".to_owned(),
            status: Status::Passing,
            service_id: instance.id.clone(),
            service_name: instance.name.clone(),
            kind: KIND.to_owned(),
            ..Self::default()
        }
    }

    pub fn is_removal_request(&self) -> bool {
        self.kind == KIND && !self.service_id.is_empty()
    }

    /// The date of a request, in ms since 1970.
    pub fn removal_requested_ms(&self) -> Option<u64> {
        self.id.split(':').nth(1)?.parse().ok()
    }
}

impl Store {
    /// The requests that the agent of this node has not answered.
    pub fn removal_requests(&self, node: &str) -> impl Iterator<Item = &Arc<Check>> + use<'_> {
        self.checks_of(node).filter(|check| check.is_removal_request() && check.output.is_empty())
    }

    /// The index of the last change that this node's agent must read: a removal request, a write of an instance with
    /// tag override, or, without gossip, a change of the node, which is the only sign of a duplicate agent.
    pub fn last_change_for_agent(&self, node: &str) -> Option<Index> {
        let requests = self.removal_requests(node).map(|check| check.modify_index);
        let instances = self.services_of(node).filter(|service| service.enable_tag_override);
        let changed = self.node(node).filter(|node| node.is_without_gossip() && node.modify_index > node.create_index);
        requests.chain(instances.map(|service| service.modify_index)).chain(changed.map(|node| node.modify_index)).max()
    }
}
