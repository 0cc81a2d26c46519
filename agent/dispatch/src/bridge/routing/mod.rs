//! Forwards a request to Consul, with the caller's token, while Consul still owns the data.
//!
//! A response is returned only if a quorum confirms afterwards that the import has not begun. The imported snapshot
//! therefore has every acknowledged write, however late a server learns of the import.

mod originals;
mod owner;

use super::consul::{COPY_TIMEOUT, Consul, TIMEOUT, escape};
use super::state::SendError;
use crate::admission::requester_of;
use crate::admission::state::Class;
use crate::forward::{RequestContext, Wait, confirmed_view, with_retries};
use crate::host::{Attempt, Host, Operation, await_store, sleep, unless};
use lictor_api::call::{Call, Method, Plan, Reply};
use lictor_api::http::outcome;
use lictor_catalog::bridge::{MIRROR, Phase};
use lictor_catalog::mesh::Kind;
use lictor_catalog::model::{CheckId, SERF_HEALTH, Sequencer};
use lictor_catalog::{Command, Index, SessionCommand, Status, Store};
use owner::{CA, Owner, Rows, SEQUENCER};
use serde_json::{Value, json};
use std::time::Duration;
use uuid::Uuid;

/// How long a request waits for the import.
const HOLD_MAX: Duration = Duration::from_secs(45);
/// How often a waiting query checks whether Consul still owns the data.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// How many times a session's creation polls Consul for the mirror (the bridge's copy) of its node. The mirror appears
/// only once Consul has noticed that the node's former agent is gone.
const MIRROR_POLLS: u32 = 30;
const STOPPED: &str =
    "the bridge was stopped, and this data has its home in Consul: start the bridge, or restore a snapshot";
const DIVIDED: &str = "until the move from Consul has finished, a transaction that writes to the node of a lictor agent \
                       can name only such nodes, and no keys: divide it";
const NOT_UNDERSTOOD: &str = "Consul's response is not understood";

/// Makes one attempt at a request on a server, while Consul still owns some of the data.
pub(crate) async fn attempt<H: Host>(host: &H, request: &RequestContext<'_>) -> Attempt<Reply> {
    let current = phase(&host.view().store);
    let forwarded = match owner::of(host, request) {
        Owner::Lictor => None,
        Owner::Consul => forward(host, request, false).await,
        Owner::Copied => forward(host, request, true).await,
        // After the bridge has stopped, only the local copies can be read.
        Owner::Originals(_) if current == Some(Phase::Stopped) => None,
        // Proxies read config entries, and must not wait for the import.
        Owner::Originals(Rows::IfAvailable) if current != Some(Phase::Running) => None,
        Owner::Originals(rows) => Some(originals::read(host, request, rows).await),
        Owner::Divided => Some(Attempt::Done(Reply::text(400, DIVIDED))),
    };
    match forwarded {
        Some(attempt) => attempt,
        None => Box::pin(crate::dispatch::execute(host, host.view(), request)).await,
    }
}

fn phase(store: &Store) -> Option<Phase> {
    store.bridge().map(|bridge| bridge.phase())
}

/// Forwards a request to Consul; `None` if this cluster owns the data. `has_copy`: wait until the write is copied here.
async fn forward<H: Host>(host: &H, request: &RequestContext<'_>, has_copy: bool) -> Option<Attempt<Reply>> {
    let failed = |text: &str| Some(Attempt::Done(Reply::text(500, text)));
    let is_read = request.route.only_reads();
    let class = match request.route.pattern.template() {
        "/v1/session/renew/{session}" => Class::Health,
        _ if is_read => Class::Read,
        _ => Class::Write,
    };

    loop {
        if !await_store(host, HOLD_MAX, |store| !matches!(phase(store), Some(Phase::Holding | Phase::Importing))).await
        {
            return failed("Consul's data is being imported: try again");
        }

        let bridge = host.view().store.bridge().cloned()?;
        let consul = match (bridge.phase(), Consul::of(host, &bridge)) {
            (Phase::Finished(_) | Phase::Closed, _) => return None,
            (Phase::Stopped, _) | (_, None) => return failed(STOPPED),
            (_, Some(consul)) => consul.for_client(class, requester_of(host, request)),
        };

        let is_over = async {
            while !is_read || phase(&host.view().store) == Some(Phase::Running) {
                sleep(host, POLL_INTERVAL).await;
            }
        };
        let before = has_copy.then(|| host.view());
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
        if reply.status == 200
            && let Some(before) = before
        {
            let version = copy_version(request, &reply);
            await_store(host, COPY_TIMEOUT, |store| version(store) != version(&before.store)).await;
        }
        return Some(Attempt::Done(reply));
    }
}

/// Returns a function that reads the version of the row written by `request`. It changes when the copy arrives.
fn copy_version(request: &RequestContext<'_>, reply: &Reply) -> impl Fn(&Store) -> Option<Index> {
    let RequestContext { call, route, rest, .. } = request;
    let row: Value = serde_json::from_slice(&reply.body).unwrap_or_default();
    let has_id = call.path.starts_with("/v1/acl/") || call.path.starts_with("/v1/query");
    let id = row["AccessorID"].as_str().or_else(|| row["ID"].as_str()).unwrap_or(rest);
    let id = if has_id { id.parse::<Uuid>().ok() } else { None };

    let entry = match route.pattern.template() {
        "/v1/config" => call.body_field("Kind").zip(call.body_field("Name")),
        "/v1/config/{entry}" => rest.split_once('/').map(|(kind, name)| (kind.to_owned(), name.to_owned())),
        _ => {
            let destination = call.params.get("destination").map(str::to_owned);
            let destination = destination.or_else(|| call.body_field("DestinationName"));
            destination.map(|name| (Kind::ServiceIntentions.to_string(), name))
        }
    };
    let entry = entry.and_then(|(kind, name)| Some((Kind::parse(&kind).ok()?, name)));

    move |store| match (id, &entry) {
        (Some(id), _) => {
            let acl = store.acl();
            let query = || store.prepared_queries().find(|query| query.id == id).map(|query| query.modify_index);
            let token = acl.token(id).map(|token| token.modify_index);
            let policy = acl.policy(id).map(|policy| policy.modify_index);
            let role = acl.role(id).map(|role| role.modify_index);
            token.or(policy).or(role).or_else(query)
        }
        (None, Some((kind, name))) => store.config_entries().get(*kind, name).map(|row| row.modify_index),
        (None, None) => Some(store.shared_index()),
    }
}

/// What this server would do with a request, whatever its token.
fn local_plan<H: Host>(host: &H, request: &RequestContext<'_>) -> Result<Plan, Reply> {
    request.try_plan(host, &host.view(), &host.resolver().anyone())
}

/// Sends a request to Consul and returns its response. The error is a response of this server instead.
async fn exchange<H: Host>(host: &H, consul: &Consul<'_, H>, request: &RequestContext<'_>) -> Result<Reply, Reply> {
    let mut call = Call { params: request.call.params.without("token"), ..request.call.clone() };
    // Without a token, Consul's agent would use its own default one.
    call.token = if request.secret.is_empty() { "anonymous".to_owned() } else { request.secret.clone() };

    // Consul would ignore these parameters.
    if let Some(name) = ["sequencer", "sequence"].into_iter().find(|name| call.params.has(name)) {
        return Err(Reply::text(400, format!("?{name} is not available until the move from Consul has finished")));
    }
    let is_sequencer = request.route.pattern.template().starts_with(SEQUENCER);
    match request.route.pattern.template() {
        CA => return Err(Reply::text(500, "the CA cannot change until the move from Consul has finished")),
        "/v1/session/create" => call.body = new_session(host, consul, request).await?.to_string().into(),
        _ if is_sequencer => call.path = call.path.replacen(SEQUENCER, "/v1/kv/", 1),
        _ => {}
    }

    let result = match Wait::of(host, request) {
        Some(wait) => {
            call.params = call.params.without("index").without("wait");
            consul.watch(&call, wait).await
        }
        None => consul.send(&call, TIMEOUT).await,
    };

    match result {
        Ok(reply) if is_sequencer && reply.status == 200 => Ok(sequencer(reply)),
        Ok(reply) => Ok(reply),
        Err(SendError::Lost(cause)) if call.method != Method::Get => {
            Err(outcome::unknown(format!("Consul has not responded ({cause})")))
        }
        Err(cause) => {
            Err(Reply::text(500, format!("this data has its home in Consul, which does not respond: {cause}")))
        }
    }
}

/// Converts Consul's response for a KV key into the response of the lock sequencer route.
fn sequencer(reply: Reply) -> Reply {
    let Ok([row]) = serde_json::from_slice::<[Value; 1]>(&reply.body) else {
        return Reply::text(500, NOT_UNDERSTOOD);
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

/// The body that creates a session in Consul. On a mirrored node, the mirror's check replaces `serfHealth`.
async fn new_session<H: Host>(host: &H, consul: &Consul<'_, H>, request: &RequestContext<'_>) -> Result<Value, Reply> {
    let Plan::Write(Command::Session(SessionCommand::Create(session)), _) = local_plan(host, request)? else {
        return Err(Reply::text(500, "the session cannot be passed to Consul"));
    };

    let local = host.local();
    let member = local.members.iter().find(|member| member.name == session.node && member.is_live());
    let is_client = member.is_some_and(|member| !member.is_server());
    let checks = Vec::from_iter(session.node_checks.iter().chain(session.service_checks.iter().map(|check| &check.id)));

    let path = format!("health/node/{}", escape(&session.node));
    let mut liveness = SERF_HEALTH;
    for _ in 0..MIRROR_POLLS {
        let (mirrored, _) = consul.get(&path, 0).await.map_err(|error| Reply::text(500, error.to_string()))?;
        // Consul's mirror may lag behind a check that has just been registered, or has just recovered.
        let lags = |id: &CheckId| {
            id.as_str() != SERF_HEALTH
                && find_check(&mirrored, id).is_none_or(|check| check["Status"] == Status::Critical.as_str())
                && host.view().store.check(&session.node, id).is_some_and(|check| check.status != Status::Critical)
        };
        let is_mirror = find_check(&mirrored, MIRROR).is_some();
        liveness = if is_mirror { MIRROR } else { SERF_HEALTH };
        let is_ready = if is_mirror { !checks.iter().copied().any(lags) } else { !is_client };
        if is_ready {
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

fn find_check<'a>(checks: &'a Value, id: &str) -> Option<&'a Value> {
    checks.as_array()?.iter().find(|check| check["CheckID"] == id)
}
