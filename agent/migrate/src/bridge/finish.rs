//! Transfers the ownership of keys, sessions, ACLs, config entries and queries from Consul to this cluster.

use super::mirror::{Mirror, read_catalog};
use super::plan::ClusterState;
use super::{BridgeError, Context};
use crate::snapshot::{self, Snapshot, Target};
use futures_util::future::join_all;
use lictor_api::call::Method;
use lictor_api::http::bridge::Machines;
use lictor_catalog::bridge::{BridgeCommand, Phase};
use lictor_catalog::model::folded;
use lictor_catalog::{Index, Store};
use lictor_dispatch::bridge::consul::{ConsulError, TIMEOUT, escape};
use lictor_dispatch::host::{Host, sleep, unless};
use lictor_dispatch::port::restore::stage;
use lictor_dispatch::sync::Submitter;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::time::Duration;

/// How long the requests that are under way get to complete.
const DRAIN_TIME: Duration = Duration::from_secs(1);
/// Maximum time for the snapshot of Consul. Clients' requests are held meanwhile.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(60);
/// How many of the most recently released keys are tested for a lock delay.
const FORMER_LOCKS_MAX: usize = 8192;
/// How many keys one transaction tests for a lock delay.
const OPERATIONS_MAX: usize = 64;
const NAMES_MAX: usize = 10;
/// The interval at which sessions are renewed in Consul. It is below the shortest session TTL.
pub(super) const RENEWAL_INTERVAL: Duration = Duration::from_secs(4);
const RENEWALS_MAX: usize = 32;

/// Why the move cannot finish: client agents that would go on using Consul.
pub(super) fn blocker(machines: &Machines) -> Option<String> {
    let agents: BTreeSet<_> = machines.consul.iter().chain(&machines.both).map(String::as_str).collect();
    (!agents.is_empty()).then(|| format!("client agents are alive in Consul: {}", names(&agents)))
}

/// A warning about programs that may go on using Consul. Where a machine runs both servers, a session does not show
/// which of them its holder uses.
pub(super) async fn warning<H: Host>(
    context: &Context<'_, H>,
    consul: &ClusterState,
) -> Result<Option<String>, ConsulError> {
    let (sessions, _) = context.consul.list("session/list", 0).await?;
    let nodes = sessions.iter().filter_map(|session| session["Node"].as_str());
    let servers: BTreeSet<_> = nodes.filter(|node| consul.has_live_agent(&folded(node))).collect();
    Ok((!servers.is_empty())
        .then(|| format!("there are sessions on {}, whose holders may use Consul's servers directly", names(&servers))))
}

pub(super) fn names(names: &BTreeSet<&str>) -> String {
    let more = if names.len() > NAMES_MAX { format!(" and {} more", names.len() - NAMES_MAX) } else { String::new() };
    Vec::from_iter(names.iter().copied().take(NAMES_MAX)).join(", ") + &more
}

pub(super) async fn hold<H: Host>(context: &Context<'_, H>) -> Result<(), BridgeError> {
    context.state.findings().last_error = None;
    sleep(context.host, DRAIN_TIME).await;
    context.write(context.bridge.enter(Phase::Importing)).await
}

/// Imports Consul's remaining data to finish the move. After a failure, the bridge returns to its running phase.
pub(super) async fn import<H: Host>(context: &Context<'_, H>) -> Result<(), BridgeError> {
    // Clients' own renewals are held during the import, so the bridge renews their sessions.
    let renewals = async {
        loop {
            let _reported_by_the_import = renew_sessions(context, Index(u64::MAX)).await;
            sleep(context.host, RENEWAL_INTERVAL).await;
        }
    };
    let Some(Err(error)) = unless(renewals, try_import(context)).await else { return Ok(()) };
    tracing::warn!("the move from Consul has not finished: {error}");
    context.state.findings().last_error = Some(error.to_string());
    context.write(context.bridge.enter(Phase::Running)).await
}

async fn try_import<H: Host>(context: &Context<'_, H>) -> Result<(), BridgeError> {
    let Context { host, consul, .. } = context;
    let config = &context.host.facts().config;
    let archive =
        consul.expect(&consul.call(Method::Get, "snapshot?consistent", &Value::Null), SNAPSHOT_TIMEOUT).await?.body;
    let target =
        Target { datacenter: Some(&config.datacenter), session_ttl_exact: config.http_config.session_ttl_exact };
    let Snapshot { store, report, .. } = consul.compute(|| snapshot::unpack(&archive[..], target))?;
    drop(archive);

    let id = host.rng().number();
    let delayed = delayed_keys(context, &store).await?;
    let count = stage(*host, id, &store, Submitter::Leader).await;
    let count = count.map_err(|reply| BridgeError::Refused(String::from_utf8_lossy(&reply.body).into_owned()))?;

    // Mirror once more, to copy the last external nodes and to detect a Consul agent that has returned meanwhile.
    Mirror::default().reconcile(context, &mut read_catalog(context, 0).await?.0).await?;
    let blockers = context.state.findings().blockers.take().ok_or(BridgeError::Outdated)?;
    if !blockers.is_empty() {
        return Err(BridgeError::Blocked(blockers.join("; ")));
    }

    let problems = context.state.findings().all_problems();
    for problem in problems {
        tracing::warn!("the move from Consul finishes although {problem}");
    }
    for note in report.iter().flat_map(|report| &report.notes) {
        tracing::warn!("{} in Consul's snapshot: {note}", if note.skipped { "skipped" } else { "changed" });
    }

    context.write_in_phase(BridgeCommand::Finish { id, count, delayed }).await
}

/// The keys that are in a lock delay in Consul. It has no API for them, but names them in its errors for a transaction
/// that locks them with an unknown session.
async fn delayed_keys<H: Host>(
    Context { host, consul, .. }: &Context<'_, H>,
    store: &Store,
) -> Result<Vec<String>, ConsulError> {
    let former: BTreeSet<_> = store.former_locks().filter(|(_, key)| !key.is_empty()).collect();
    let keys = Vec::from_iter(former.into_iter().rev().take(FORMER_LOCKS_MAX).map(|(_, key)| key));

    let session = host.secret();
    let mut delayed = Vec::new();
    for keys in keys.chunks(OPERATIONS_MAX) {
        let locks = keys.iter().map(|key| json!({"KV": {"Verb": "lock", "Key": key, "Session": session}})).collect();
        let reply = consul.send(&consul.call(Method::Put, "txn", &locks), TIMEOUT).await?;
        let outcome: Value = serde_json::from_slice(&reply.body).unwrap_or_default();
        let errors = outcome["Errors"].as_array().ok_or_else(|| ConsulError::Malformed("txn".to_owned()))?;
        let errors =
            errors.iter().filter(|error| error["What"].as_str().is_some_and(|what| what.ends_with("lock delay")));
        delayed.extend(
            errors.filter_map(|error| Some((*keys.get(usize::try_from(error["OpIndex"].as_u64()?).ok()?)?).to_owned())),
        );
    }
    Ok(delayed)
}

/// Renews the imported sessions in Consul, so that a program that still uses Consul cannot take their locks there.
pub(super) async fn renew_sessions<H: Host>(
    Context { consul, .. }: &Context<'_, H>,
    index: Index,
) -> Result<(), ConsulError> {
    let (sessions, _) = consul.list("session/list", 0).await?;
    let imported =
        sessions.iter().filter(|session| session["TTL"] != "" && session["CreateIndex"].as_u64() <= Some(index.0));
    let paths = Vec::from_iter(
        imported.filter_map(|session| Some(format!("session/renew/{}", escape(session["ID"].as_str()?)))),
    );
    for paths in paths.chunks(RENEWALS_MAX) {
        join_all(paths.iter().map(|path| consul.put(path, &Value::Null))).await;
    }
    Ok(())
}
