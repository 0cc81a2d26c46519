//! The operator's requests about the bridge to Consul. They change its phase, and the leader's task does the work.

use super::consul::{Consul, ConsulError, connection_limit};
use super::state::{Findings, Link};
use crate::forward::{RequestContext, confirmed_view};
use crate::host::{Attempt, Host, sleep};
use crate::servers;
use lictor_api::call::{Method, Reply};
use lictor_api::http::bridge::{self, Connection, Status};
use lictor_api::http::{self, refusal, wire};
use lictor_base::time::Instant;
use lictor_catalog::bridge::{Bridge, BridgeCommand, Phase};
use lictor_catalog::{Command, Outcome, Store};
use std::time::Duration;

const ADDRESSES_MAX: usize = 9;
/// How long a follower of Consul may take to learn of a token that its leader has confirmed.
const REPLICATION_DELAY: Duration = Duration::from_secs(1);

#[derive(Debug, thiserror::Error)]
enum BridgeError {
    #[error("no bridge is running: see `lictor migrate bridge status`")]
    NotRunning,
    #[error("the move is finishing: wait for its end")]
    Finishing,
    #[error("the move has finished, and this cluster has newer data than Consul")]
    Finished,
    #[error(
        "this cluster has no snapshot of Consul, or has keys or sessions that the move would discard: restore a new snapshot first"
    )]
    OwnData,
    #[error("this datacenter copies a primary, so it cannot copy Consul too")]
    Secondary,
    #[error("give the addresses of 1 to {ADDRESSES_MAX} servers of Consul")]
    Addresses,
    #[error("{0}: {1}")]
    Consul(String, ConsulError),
    #[error("{0} is not a server of Consul in the datacenter {1}")]
    NoServer(String, String),
    #[error(
        "{0} allows only {1} connections from one address: raise limits.http_max_conns_per_client on Consul's servers to at least {2}, and restart them"
    )]
    Limit(String, usize, usize),
    #[error("the move cannot finish: {0}")]
    Blocked(String),
}

pub(crate) async fn control<H: Host>(host: &H, request: &RequestContext<'_>) -> Attempt<Reply> {
    let failed = |text: String| Attempt::Done(Reply::text(500, text));
    let view = match confirmed_view(host, request.deadline).await {
        Ok(view) => view,
        Err(reason) => return Attempt::Unserved(reason),
    };
    let Some(state) = host.state().bridge() else {
        return failed(BridgeError::NotRunning.to_string());
    };
    let bridge = view.store.bridge().map(|bridge| &**bridge);
    let status = report_status(bridge, &state.findings(), host.now());
    let action = request.route.pattern.template().rsplit('/').next();
    let command = match (request.route.method, action, bridge.map(|bridge| (bridge, bridge.phase()))) {
        (Method::Get, ..) => {
            return Attempt::Done(Reply::json(wire::shown(&status, http::pretty(host.facts(), request.call))));
        }
        (_, Some("finish"), Some((_, Phase::Holding | Phase::Importing | Phase::Finished(_))))
        | (Method::Delete, _, Some((_, Phase::Stopped | Phase::Closed))) => return Attempt::Done(Reply::empty(200)),
        (.., Some((_, Phase::Holding | Phase::Importing))) => Err(BridgeError::Finishing),
        (Method::Put, Some("bridge"), _) => match bridge::parse_connection(request.call) {
            Ok(connection) => start(host, &view.store, connection).await,
            Err(refusal) => return Attempt::Done(refusal),
        },
        (Method::Delete, _, Some((bridge, Phase::Running))) => Ok(bridge.enter(Phase::Stopped)),
        (Method::Delete, _, Some((bridge, _))) => Ok(bridge.enter(Phase::Closed)),
        (_, Some("confirm"), Some((_, Phase::Running))) => {
            state.findings().is_confirmed = true;
            return Attempt::Done(Reply::empty(200));
        }
        // The leader's task checks the blockers again before it imports.
        (.., Some((bridge, Phase::Running))) => match state.findings().blockers.as_deref() {
            Some([]) | None => Ok(bridge.enter(Phase::Holding)),
            Some(blockers) => Err(BridgeError::Blocked(blockers.join("; "))),
        },
        _ => Err(BridgeError::NotRunning),
    };
    let command = match command {
        Ok(command) => command,
        Err(error) => return failed(error.to_string()),
    };

    Attempt::Done(match host.write(command, request.deadline).await {
        Ok(Outcome::Matched(true)) => Reply::empty(200),
        Ok(Outcome::Refused(reason)) => Reply::text(500, refusal::text(&reason)),
        Ok(_) => Reply::text(500, "the bridge has changed meanwhile: try again"),
        Err(error) => return error.into(),
    })
}

fn report_status(bridge: Option<&Bridge>, findings: &Findings, now: Instant) -> Status {
    let phase = bridge.map_or("none", |bridge| match bridge.phase() {
        Phase::Running => "running",
        Phase::Holding | Phase::Importing => "finishing",
        Phase::Finished(_) => "finished",
        Phase::Stopped | Phase::Closed if bridge.connection().reveal().is_empty() => "stopped",
        Phase::Stopped | Phase::Closed => "stopping",
    });
    let unknown = || Vec::from_iter((phase == "running").then(|| "Consul's agents are not known".to_owned()));
    Status {
        phase: phase.to_owned(),
        machines: findings.machines.clone(),
        lag_ms: findings.compared.and_then(|at| now.since(at).as_millis().try_into().ok()),
        problems: findings.all_problems(),
        notices: findings.notices.clone(),
        blockers: findings.blockers.clone().unwrap_or_else(unknown),
        warning: findings.warning.clone(),
        last_error: findings.last_error.clone(),
    }
}

/// Starts the bridge, or replaces its connection.
async fn start<H: Host>(host: &H, store: &Store, mut connection: Connection) -> Result<Command, BridgeError> {
    let current = store.bridge().and_then(|bridge| Consul::of(host, bridge));
    let mut phase = Phase::Running;
    match (store.bridge(), &current) {
        // A finished bridge still needs a valid token, to report later writes to Consul.
        (Some(bridge), Some(consul))
            if matches!(bridge.phase(), Phase::Finished(_)) && consul.verify_access().await.is_err() =>
        {
            phase = bridge.phase();
        }
        (Some(_), _) if !store.defers_to_consul() => return Err(BridgeError::Finished),
        (None, _) if !store.is_unused_since_restore() => return Err(BridgeError::OwnData),
        _ if store.replication().is_some() => return Err(BridgeError::Secondary),
        _ => {}
    }

    if connection.addresses.len() > ADDRESSES_MAX {
        return Err(BridgeError::Addresses);
    }
    let known = current.as_ref().map_or(&[][..], Consul::addresses);
    let mut result = Err(BridgeError::Addresses);
    for address in &connection.addresses {
        let single = Connection { addresses: vec![address.clone()], index: 0, ..connection.clone() };
        match verify_server(host, single, current.is_some()).await {
            // One unreachable server must not keep the operator from setting a new token.
            Err(error @ BridgeError::Consul(_, ConsulError::Unreachable(_))) if known.contains(address) => {
                result = result.or(Err(error));
            }
            index => result = Ok(index?),
        }
    }
    connection.index = result?;

    let set = BridgeCommand::Set(phase, serde_json::json!(connection).to_string().into());
    Ok(Command::Bridge(store.bridge().map(|bridge| bridge.index()), set))
}

/// Checks a connection with one address, and returns Consul's index.
async fn verify_server<H: Host>(host: &H, connection: Connection, is_running: bool) -> Result<u64, BridgeError> {
    let datacenter = &host.facts().config.datacenter;
    let address = lictor_base::redact::url(&connection.addresses.concat());
    let failed = |error| BridgeError::Consul(address.clone(), error);

    let link = Link::default();
    let consul = Consul::trial(host, connection, &link).ok_or(BridgeError::NotRunning)?;
    consul.verify_access().await.map_err(failed)?;

    // The address must be a server's: a client agent filters its member list by cached permissions.
    let mut agent = consul.get("agent/self", 0).await;
    if matches!(agent, Err(ConsulError::Token)) {
        sleep(host, REPLICATION_DELAY).await;
        agent = consul.get("agent/self", 0).await;
    }
    let (agent, _) = agent.map_err(failed)?;

    let (leader, _) = consul.get("status/leader", 0).await.map_err(failed)?;
    let is_own = host.view().leader.as_ref().is_some_and(|own| leader == own.rpc.to_string());
    if agent["Config"]["Server"] != true || agent["Config"]["Datacenter"] != **datacenter || is_own {
        return Err(BridgeError::NoServer(address, datacenter.clone()));
    }

    let limit_min = Link::limit_min(servers::addresses(host).len());
    match connection_limit(&agent) {
        Some(limit) if limit < limit_min && !is_running => Err(BridgeError::Limit(address, limit, limit_min)),
        _ => consul.index().await.map_err(failed),
    }
}
