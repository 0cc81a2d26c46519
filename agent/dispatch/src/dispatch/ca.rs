//! Changes of the CA that wait for Vault, or for a key.

use super::write::write;
use crate::authorize::{self, Grant};
use crate::forward::RequestContext;
use crate::host::{Attempt, Host};
use crate::wan;
use lictor_api::ca::provider::Ca;
use lictor_api::call::{Reply, WriteAnswer};
use lictor_catalog::{Command, Store};
use lictor_config::signing::CaSettings;

/// The CA as `store` has it; `None` if this host has no client for Vault.
pub(crate) fn from_store<'a, H: Host>(host: &'a H, store: &'a Store) -> Option<Ca<'a>> {
    let config = &host.facts().config;
    Some(Ca {
        vault: host.state().vault.as_ref()?,
        store,
        datacenter: &config.datacenter,
        trust_domain: config.trust_domain.unwrap_or_else(|| host.rng().uuid()),
        is_federated: wan::federated(host).is_some(),
        certifies_agents: config.certifies_agents(),
        unix_ms: host.unix_ms(),
    })
}

pub(super) async fn configure<H: Host>(
    host: &H,
    request: &RequestContext<'_>,
    settings: &CaSettings,
    forced: bool,
) -> Attempt<Reply> {
    let view = host.view();
    let Some(ca) = from_store(host, &view.store) else {
        return Attempt::Done(Reply::text(500, "this agent can neither contact Vault nor generate RSA keys"));
    };
    let command = match ca.configure(settings, forced).await {
        Ok(command) => Command::Mesh(command),
        Err(error) => return Attempt::Done(Reply::text(500, error.to_string())),
    };
    // The caller's token may have been deleted during the wait.
    match authorize::route(host, host.view(), request).await {
        Ok((caller, _)) => write(host, command, Grant::Token, WriteAnswer::Empty, &caller, request).await,
        Err(attempt) => attempt,
    }
}
