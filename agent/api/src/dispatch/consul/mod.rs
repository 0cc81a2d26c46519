//! Forwards a request to Consul, with the caller's token, while Consul still owns the data.
//!
//! A response is returned only if a quorum confirms afterwards that the import has not begun. The imported snapshot
//! therefore has every acknowledged write, however late a server learns of the import.

use crate::call::{Call, Method, Plan, Reply};
use crate::forward::consul::{COPY_TIMEOUT, Consul, TIMEOUT, escape};
use crate::forward::{RequestContext, Wait, confirmed_view, with_retries};
use crate::host::{Attempt, Host, Operation, await_store, sleep, unless};
use crate::http::route::Route;
use crate::http::{Context, session};
use crate::state::bridge::SendError;
use lictor_catalog::bridge::{MIRROR, Phase};
use lictor_catalog::model::{CheckId, SERF_HEALTH, Sequencer};
use lictor_catalog::{Command, SessionCommand, Store};
use serde_json::{Value, json};
use std::time::Duration;

const SEQUENCER: &str = "/v1/lock/sequencer/";
const CATALOG: &str = "/v1/catalog/";
/// Consul lacks this part of it.
const INSTANCES: &str = "/v1/catalog/instances/";
const CA: &str = "/v1/connect/ca/configuration";
/// Routes whose data has no local copy: both reads and writes go to Consul.
const REMOTE: [&str; 6] =
    ["/v1/kv/", "/v1/session/", "/v1/txn", SEQUENCER, "/v1/acl/auth-method", "/v1/acl/binding-rule"];
/// Routes whose data is copied here: only writes go to Consul.
const COPIED: [&str; 4] = ["/v1/acl/", "/v1/config", "/v1/connect/intentions", "/v1/query"];
/// How long a request waits for the import.
const HOLD_MAX: Duration = Duration::from_secs(45);
/// How often a waiting query checks whether Consul still owns the data.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// How many times the creation of a session polls for the mirror of its node. The mirror appears only once Consul has
/// noticed that the former agent is gone.
const MIRROR_POLLS: u32 = 30;
const STOPPED: &str =
    "the bridge was stopped, and this data has its home in Consul: start the bridge, or restore a snapshot";

pub(super) fn owns_route(route: &Route) -> bool {
    let is_catalog = route.is_among(&[CATALOG]) && !route.is_among(&[INSTANCES]);
    route.is_among(&REMOTE) || (!route.only_reads() && (route.is_among(&COPIED) || route.is_among(&[CA]) || is_catalog))
}

fn phase(store: &Store) -> Option<Phase> {
    store.bridge().map(|bridge| bridge.phase())
}

/// `None` if this cluster owns the data.
pub(super) async fn forward<H: Host>(host: &H, request: &RequestContext<'_>) -> Option<Attempt<Reply>> {
    let failed = |text: &str| Some(Attempt::Done(Reply::text(500, text)));
    let is_read = request.route.only_reads();
    if request.route.is_among(&[CATALOG]) && is_for_own_node(host, request.call) {
        return None;
    }
    loop {
        if !await_store(host, HOLD_MAX, |store| !matches!(phase(store), Some(Phase::Holding | Phase::Importing))).await
        {
            return failed("Consul's data is being imported: try again");
        }
        let bridge = host.view().store.bridge().cloned()?;
        let consul = match (bridge.phase(), Consul::of(host, &bridge)) {
            (Phase::Finished(_) | Phase::Closed, _) => return None,
            (Phase::Stopped, _) | (_, None) => return failed(STOPPED),
            (_, Some(consul)) => consul,
        };
        let is_over = async {
            while !is_read || phase(&host.view().store) == Some(Phase::Running) {
                sleep(host, POLL_INTERVAL).await;
            }
        };
        let has_copy = request.route.is_among(&COPIED) && !request.route.is_among(&REMOTE);
        let before = has_copy.then(|| copies_version(&host.view().store));
        let reply = match unless(is_over, exchange(host, &consul, request)).await {
            Some(Ok(reply)) => reply,
            Some(Err(refusal)) => return Some(Attempt::Done(refusal)),
            None => continue,
        };
        if is_read && request.call.params.has("stale") {
            return Some(Attempt::Done(reply));
        }
        let confirm =
            || async { confirmed_view(host, host.now() + TIMEOUT).await.map_or_else(Attempt::Unserved, Attempt::Done) };
        match with_retries(host, 0, Operation::Read, confirm).await.map(|view| phase(&view?.store)) {
            Ok(Some(Phase::Running | Phase::Holding)) => {}
            Ok(_) if is_read => continue,
            Ok(_) | Err(_) => return Some(Attempt::Lost),
        }
        // Wait for the local copy, so that the caller reads its own write.
        if let Some(before) = before.filter(|_| reply.status == 200) {
            await_store(host, COPY_TIMEOUT, |store| copies_version(store) != before).await;
        }
        return Some(Attempt::Done(reply));
    }
}

fn is_for_own_node<H: Host>(host: &H, call: &Call) -> bool {
    let node = call.body_field("Node").unwrap_or_default();
    let is_member = host.local().members.iter().any(|member| member.name.eq_ignore_ascii_case(&node));
    is_member && host.view().store.node(&node).is_some_and(|node| !node.is_mirror())
}

/// A value that changes whenever the rows copied from Consul do.
fn copies_version(store: &Store) -> impl PartialEq + use<> {
    (store.shared_index(), store.sizes().prepared, store.prepared_queries().map(|query| query.modify_index).max())
}

/// Consul's response, or this server's own refusal.
async fn exchange<H: Host>(host: &H, consul: &Consul<'_, H>, request: &RequestContext<'_>) -> Result<Reply, Reply> {
    let mut call = Call { params: request.call.params.without("token"), ..request.call.clone() };
    // Without a token, Consul's agent would use its own default one.
    call.token = if request.secret.is_empty() { "anonymous".to_owned() } else { request.secret.clone() };
    // Consul would ignore these parameters.
    if let Some(name) = ["sequencer", "sequence"].into_iter().find(|name| call.params.has(name)) {
        return Err(Reply::text(400, format!("?{name} is not available until the move from Consul has finished")));
    }
    let is_sequencer = request.route.is_among(&[SEQUENCER]);
    match request.route.pattern.template() {
        CA => return Err(Reply::text(500, "the CA cannot change until the move from Consul has finished")),
        "/v1/session/create" => call.body = new_session(host, consul, request.call).await?.to_string().into(),
        _ if is_sequencer => call.path = call.path.replacen(SEQUENCER, "/v1/kv/", 1),
        _ => {}
    }
    let mut timeout = TIMEOUT;
    if let Some(wait) = Wait::of(host, request) {
        let left = wait.until.since(host.now());
        call.params = call.params.without("wait");
        call.params.push("wait", format!("{}ms", left.as_millis() + 1));
        // Consul adds a sixteenth.
        timeout += left + left / 16;
    }
    match consul.send(&call, timeout).await {
        Ok(reply) if is_sequencer && reply.status == 200 => Ok(sequencer(reply)),
        Ok(reply) => Ok(reply),
        Err(SendError::Lost(cause)) if call.method != Method::Get => Err(Reply::text(
            500,
            format!("outcome unknown: Consul has not responded ({cause}); read it back before trying again"),
        )),
        Err(cause) => {
            Err(Reply::text(500, format!("this data has its home in Consul, which does not respond: {cause}")))
        }
    }
}

/// Converts the response for a key.
fn sequencer(reply: Reply) -> Reply {
    let Ok([row]) = serde_json::from_slice::<[Value; 1]>(&reply.body) else {
        return Reply::text(500, "Consul's response is not understood");
    };
    let lock_body = || {
        let key = row["Key"].as_str()?;
        let lock_index = row["LockIndex"].as_u64()?;
        let session = row["Session"].as_str()?;
        let sequencer = Sequencer { key: key.to_owned(), lock_index, session: session.parse().ok()? }.to_string();
        Some(json!({"Sequencer": sequencer, "Key": key, "LockIndex": lock_index, "Session": session}).to_string())
    };
    match lock_body() {
        Some(body) => reply.body(body),
        None => Reply { status: 404, ..reply.body("") },
    }
}

/// A session for the caller's node. On a mirror, it depends on the mirror's check.
async fn new_session<H: Host>(host: &H, consul: &Consul<'_, H>, call: &Call) -> Result<Value, Reply> {
    let plan = {
        let view = &host.view();
        let local = &host.local();
        let speaker = &host.speakers().anyone();
        session::create(
            &Context { view, local, facts: host.facts(), now: host.now(), unix_ms: host.unix_ms(), speaker },
            call,
            "",
        )?
    };
    let Plan::Write(Command::Session(SessionCommand::Create(session)), _) = plan else {
        return Err(Reply::text(500, "the session cannot be passed to Consul"));
    };
    let local = host.local();
    let is_client =
        local.members.iter().any(|member| member.name == session.node && member.is_live() && !member.is_server());
    let path = format!("health/node/{}", escape(&session.node));
    let mut liveness = SERF_HEALTH;
    for _ in 0..MIRROR_POLLS {
        let (checks, _) = consul.get(&path, 0).await.map_err(|error| Reply::text(500, error.to_string()))?;
        if checks.as_array().into_iter().flatten().any(|check| check["CheckID"] == MIRROR) {
            liveness = MIRROR;
        }
        if liveness == MIRROR || !is_client {
            break;
        }
        sleep(host, POLL_INTERVAL).await;
    }
    let id = |id: &CheckId| if id.as_str() == SERF_HEALTH { liveness.to_owned() } else { id.to_string() };
    let node_checks = Vec::from_iter(session.node_checks.iter().map(id));
    let service_checks = Vec::from_iter(session.service_checks.iter().map(|check| json!({"ID": id(&check.id)})));
    Ok(json!({
        "Name": session.name, "Node": *session.node, "Behavior": session.behavior.as_str(), "TTL": session.ttl.text,
        "LockDelay": format!("{}ms", session.lock_delay.as_millis()),
        "Checks": node_checks, "NodeChecks": node_checks, "ServiceChecks": service_checks,
    }))
}
