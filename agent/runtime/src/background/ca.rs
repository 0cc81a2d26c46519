//! The cluster's own certificate authority: a root, created by the leader when there is none and stored in the
//! catalog, and certificates for services, whose private keys never leave the agent that was asked for them.

use crate::driver::dispatch::Dispatcher;
use crate::os::clock;
use crate::os::task::blocking;
use lictor_api::ca::authority::FIRST_SERIAL;
use lictor_api::ca::rotation;
use lictor_catalog::model::Signing;
use lictor_config::signing::CaSettings;
use lictor_dispatch::host::Machine as _;
use lictor_dispatch::tasks;
use std::sync::Arc;
use uuid::Uuid;

/// Parameters of a new root.
#[derive(Clone, Debug)]
pub struct RootParameters {
    /// The SPIFFE trust domain. `None` generates a random one.
    pub trust_domain: Option<Uuid>,
    pub signing: Signing,
}

/// Creates the root that `connect.ca_config` asks for, whenever this server leads and there is none. Runs for ever.
pub(crate) async fn maintain(dispatcher: Arc<Dispatcher>, parameters: RootParameters, settings: Option<CaSettings>) {
    let plain = CaSettings { signing: parameters.signing, ..CaSettings::default() };
    let generate = || {
        let trust_domain = parameters.trust_domain.unwrap_or_else(|| dispatcher.rng().uuid());
        blocking(|| {
            rotation::root(trust_domain, settings.as_ref().unwrap_or(&plain), FIRST_SERIAL, clock::unix_ms() / 1000)
        })
    };
    tasks::ca::maintain(&*dispatcher, settings.as_ref(), generate).await;
}
