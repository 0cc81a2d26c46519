//! The cluster's own certificate authority: one root, created by the leader when there is none and stored in the
//! catalog, and certificates for services, whose private keys never leave the agent that was asked for them.
//!
//! The root is created once: it is never rotated, and cannot be replaced by an external one.

pub mod leaves;

use crate::driver::dispatch::Dispatcher;
use crate::os::clock;
use lictor_api::ca::authority;
use lictor_api::forward::Host as _;
use lictor_api::tasks;
use lictor_catalog::model::Signing;
use std::sync::Arc;
use uuid::Uuid;

/// Parameters of a new root.
#[derive(Clone, Debug)]
pub struct Founding {
    /// `None` stands for a random one.
    pub trust_domain: Option<Uuid>,
    pub signing: Signing,
}

/// Creates a root whenever this server leads and there is none. Runs for ever.
pub async fn keep(dispatcher: Arc<Dispatcher>, founding: Founding) {
    let generate = || {
        let trust_domain = founding.trust_domain.unwrap_or_else(|| dispatcher.rng().uuid());
        authority::found(trust_domain, founding.signing.clone(), clock::unix_ms() / 1000)
    };
    tasks::ca::ensure_root(&*dispatcher, generate).await;
}
