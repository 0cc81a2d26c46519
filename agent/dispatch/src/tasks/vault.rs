//! The primary's leader keeps its token for Vault alive, and has Vault renew the intermediate CA.

use crate::dispatch::ca;
use crate::forward::CALL_TIMEOUT;
use crate::host::Host;
use crate::state::State;
use crate::wan;
use lictor_api::ca::provider::{self, ProviderError};
use lictor_api::ca::vault::VaultError;
use lictor_api::conditions::Source;
use lictor_api::http::wire::rfc3339;
use lictor_base::backoff::Backoff;
use lictor_catalog::model::{Condition, ConditionKind, Status};
use lictor_catalog::{Command, Store};
use lictor_config::signing::CaSettings;
use std::time::Duration;

const INTERVAL: Duration = Duration::from_secs(10);
/// Minimum time between two steps, which is reached if Vault's token has a short life.
const INTERVAL_MIN: Duration = Duration::from_secs(1);
/// The delay after Vault has repeatedly refused a request. It is long, since each attempt may be a login.
const REFUSAL_DELAY: Duration = Duration::from_secs(60);
const RETRY: Backoff = Backoff::new(Duration::from_millis(250), INTERVAL);

/// Maintains the Vault token and the intermediate CA while this server leads. `first`: a new cluster's CA settings.
pub(crate) async fn run<H: Host>(host: &H, state: &State, first: Option<&CaSettings>) {
    let mut backoff = RETRY;
    let version = || host.view().store.ca_provider().cloned();
    loop {
        let leadership = host.leadership();
        let seen = version();
        let result = step(host, first.filter(|first| first.vault.is_some())).await;
        let condition = result.as_ref().err().map(|error| condition(&host.view().store, error, host.unix_ms()));
        state.conditions().set(Source::Vault, condition, host.now());
        let is_refused = matches!(result, Err(ProviderError::Vault(VaultError::Status { status: 400 | 403, .. })));
        let delay = result.inspect(|_| backoff = RETRY).unwrap_or_else(|_| backoff.delay(&mut host.rng()));
        let until = host.now() + if is_refused && delay > INTERVAL / 4 { REFUSAL_DELAY } else { delay };
        // End the wait when the provider's settings change, since new credentials may have a short life.
        while host.now() < until && host.leadership() == leadership && version() == seen {
            host.pause(
                until.since(host.now()).min(if host.view().leading { INTERVAL_MIN } else { INTERVAL }),
                leadership,
            )
            .await;
        }
    }
}

/// Keeps the Vault session alive, and creates or renews the CA if that is due. Returns the time until the next step.
async fn step<H: Host>(host: &H, first: Option<&CaSettings>) -> Result<Duration, ProviderError> {
    let view = host.view();
    let Some(ca) = ca::from_store(host, &view.store) else { return Ok(INTERVAL) };

    let (command, interval) = match (view.store.authority().zip(view.store.signer()), first) {
        _ if !view.leading || wan::is_secondary(host, &view.store) => return Ok(INTERVAL),
        (None, Some(first)) => (ca.configure(first, false).await?, INTERVAL_MIN),
        (Some((root, signer)), _) if provider::uses_vault(&view.store) => {
            let settings = provider::stored(&view.store)?;
            let session = ca.vault.session(&settings).await?;
            let interval = session.token_life.map_or(INTERVAL, |life| (life / 4).clamp(INTERVAL_MIN, INTERVAL));
            session.confirm(root).await?;
            if !provider::is_due(root, signer, ca.unix_ms) {
                return Ok(interval);
            }
            (ca.renew(&session).await?, interval)
        }
        _ => return Ok(INTERVAL),
    };

    tracing::info!("Vault has signed a new intermediate CA");
    let _ = host.write(Command::Mesh(command), host.now() + CALL_TIMEOUT).await;
    Ok(interval)
}

pub(crate) fn condition(store: &Store, error: &impl std::fmt::Display, unix_ms: u64) -> Condition {
    let Some((root, signer)) = store.authority().zip(store.signer()) else {
        let detail = format!("no certificate can be issued, as there is no root yet: {error}");
        return Condition { status: Status::Critical, ..Condition::new(ConditionKind::Vault, detail) };
    };
    let end = signer.not_after.min(root.not_after);
    let detail = format!("certificates work until {}: {error}", rfc3339(end.saturating_mul(1000)));
    let is_near = end.saturating_sub(unix_ms / 1000) < signer.signing.leaf_life.as_secs();
    Condition {
        status: if is_near { Status::Critical } else { Status::Warning },
        ..Condition::new(ConditionKind::Vault, detail)
    }
}
