//! Decides when a server begins a request: at once, after more urgent ones, or not at all.
//!
//! A *round* is one pass of the event loop. The server limits how many requests start in a round, so that it takes
//! about `ROUND_TIME`, which is then all that consensus and urgent requests wait for. A large read also needs a slot
//! among the few in progress, and a write needs capacity in the log. A large write first waits at the agent that
//! forwards it. The queues are in `state`.
//!
//! These four gates keep the queues of tokio, the hub, the log and the connection to the leader short. Requests wait at
//! the gates instead, where classes have shares and requesters take turns. Consensus passes no gate, and has a reserve
//! of connections (`agent/runtime/src/serve/rpc/slots.rs`).

pub mod state;

use crate::admission::state::{Admission, Class, Gate, Permit, Requester};
use crate::forward::{CALL_TIMEOUT, RequestContext};
use crate::host::{Host, Operation, sleep, unless};
use lictor_api::acl::Principal;
use lictor_api::call::Call;
use lictor_api::http::options;
use lictor_api::http::properties::Property;
use lictor_api::http::route::ServedBy;
use lictor_base::time::Instant;
use lictor_catalog::model::NodeName;
use lictor_catalog::{Command, Deregister, Outcome};
use lictor_core::effect::WriteError;
use lictor_core::unserved::Unserved;
use std::net::IpAddr;
use std::time::Duration;

/// How long a round of the event loop should take.
const ROUND_TIME: Duration = Duration::from_millis(10);
/// How many requests may start in one round: `STARTS_MIN` to `STARTS_MAX`, and `STARTS_INITIAL` in the first round.
const STARTS_MIN: usize = 8;
const STARTS_MAX: usize = 512;
const STARTS_INITIAL: usize = 64;
/// A TLS handshake counts as this many requests towards the limit of a round.
const HANDSHAKE_COST: usize = 8;
/// The cost of a log entry in addition to its size, in bytes. It limits the number of small writes in progress.
const ENTRY_COST: usize = 2 << 10;
/// Size in bytes up to which a request body is forwarded without waiting at the `uploads` gate.
const UPLOAD_MIN: usize = 4 << 10;
/// How often requests that have waited too long are refused.
const SWEEP_INTERVAL: Duration = Duration::from_millis(100);
/// How long a refusal that needs no wait is delayed, so that a caller that retries at once costs little.
pub const REFUSAL_DELAY: Duration = Duration::from_millis(250);

/// Runs the rounds that limit how fast requests start, and refuses the requests that have waited too long.
pub async fn run<H: Host>(host: &H, admission: &Admission) {
    let _limit = RoundLimit(&admission.starts);
    let mut starts = STARTS_INITIAL;
    admission.starts.begin_round(starts);
    let mut next_sweep = host.now();
    loop {
        let attention = admission.attention();
        // The next round begins early, so that a server that keeps up makes no request wait.
        if admission.starts.is_half_used() {
            let yielded = host.now();
            host.yield_now().await;
            starts = next_starts(starts, host.now().since(yielded), admission.starts.is_waited_for());
            admission.starts.begin_round(starts);
        } else if admission.gates().into_iter().any(Gate::is_waited_for) {
            unless(attention, sleep(host, next_sweep.since(host.now()))).await;
        } else {
            attention.await;
        }
        let now = host.now();
        if now >= next_sweep {
            next_sweep = now + SWEEP_INTERVAL;
            for gate in admission.gates() {
                gate.sweep(now);
            }
        }
    }
}

/// A guard that lifts the limit per round when the task ends, since a stopping server still finishes its requests.
struct RoundLimit<'a>(&'a Gate);

impl Drop for RoundLimit<'_> {
    fn drop(&mut self) {
        self.0.begin_round(usize::MAX);
    }
}

/// How many requests may start in the next round, given the last round's limit (`starts`) and duration (`took`).
fn next_starts(starts: usize, took: Duration, is_waited_for: bool) -> usize {
    let next = if took > ROUND_TIME * 2 {
        starts / 2
    } else if took < ROUND_TIME && is_waited_for {
        starts + starts / 8
    } else {
        starts
    };
    next.clamp(STARTS_MIN, STARTS_MAX)
}

/// The gates, if this agent is a server.
fn gates<H: Host>(host: &H) -> Option<&Admission> {
    if host.facts().config.server { Some(host.state().admission()) } else { None }
}

/// Takes `cost` units of a gate's capacity. `requester` is called only if the request must wait for them.
async fn pass<H: Host>(
    host: &H,
    gate: &Gate,
    class: Class,
    cost: usize,
    deadline: Instant,
    requester: impl FnOnce() -> Requester,
) -> Result<(), Unserved> {
    // Boxed, so that it does not make every request larger.
    let is_admitted =
        gate.try_enter(class, cost) || Box::pin(gate.enter(class, cost, requester(), deadline, || host.now())).await;
    if is_admitted { Ok(()) } else { Err(Unserved::Busy) }
}

/// Waits until an HTTP request may start.
pub(crate) async fn start_call<H: Host>(host: &H, request: &RequestContext<'_>) -> Result<(), Unserved> {
    if request.route.served_by != ServedBy::Catalog {
        return Ok(());
    }
    let Some(gates) = gates(host) else { return Ok(()) };
    pass(host, &gates.starts, class_of_call(request), 1, request.deadline, || requester_of(host, request)).await
}

/// Waits until a request that an agent makes for itself may start.
pub async fn start<H: Host>(host: &H, class: Class, agent: Option<&str>) -> Result<(), Unserved> {
    let Some(gates) = gates(host) else { return Ok(()) };
    let requester = || Requester { agent: agent.map(NodeName::from), ..Requester::default() };
    pass(host, &gates.starts, class, 1, host.now() + CALL_TIMEOUT, requester).await
}

/// Waits until the TLS handshake with an agent may start.
pub async fn handshake<H: Host>(host: &H, address: IpAddr) -> Result<(), Unserved> {
    let Some(gates) = gates(host) else { return Ok(()) };
    let requester = || Requester { address: Some(address), ..Requester::default() };
    let turn = pass(host, &gates.starts, Class::Background, HANDSHAKE_COST, host.now() + CALL_TIMEOUT, requester);
    turn.await.inspect_err(|_| note_refused_connection(host))
}

/// Records that this server has turned a connection away. The leader then gives silent agents more time.
pub fn note_refused_connection<H: Host>(host: &H) {
    host.state().contacts.note_refusal(host.now());
}

/// Waits for a slot among the large reads in progress.
pub(crate) async fn large_read<'a, H: Host>(
    host: &'a H,
    request: &RequestContext<'_>,
) -> Result<Option<Permit<'a>>, Unserved> {
    let Some(gates) = gates(host) else { return Ok(None) };
    let deadline = request.remote_deadline(host);
    pass(host, &gates.large_reads, class_of_call(request), 1, deadline, || requester_of(host, request)).await?;
    Ok(Some(gates.large_reads.permit(1, host.now())))
}

/// Waits until a large request may be forwarded to the leader, so that one whose client gives up is never sent.
pub(crate) async fn upload<'a, H: Host>(
    host: &'a H,
    request: &RequestContext<'_>,
) -> Result<Option<Permit<'a>>, Unserved> {
    let size = request.call.body.len();
    let is_upload = size > UPLOAD_MIN
        && request.route.served_by == ServedBy::Catalog
        && !host.view().leading
        // A slow link to another datacenter must not delay this one.
        && options::remote_datacenter(host.facts(), request.call).is_none();
    if !is_upload {
        return Ok(None);
    }
    let state = host.state();
    let gate = &state.admission().uploads;
    pass(host, gate, class_of_call(request), size, request.deadline, || requester_of(host, request)).await?;
    Ok(Some(gate.permit(size, host.now())))
}

/// Delays and counts the refusal of a large request for which this server has no memory.
pub async fn refuse_upload<H: Host>(host: &H, agent: Option<&str>) {
    sleep(host, REFUSAL_DELAY).await;
    if let Some(gates) = gates(host) {
        let requester = Requester { agent: agent.map(NodeName::from), ..Requester::default() };
        gates.record_refusal(Class::Write, requester, REFUSAL_DELAY, host.now());
    }
}

/// Proposes a command once the log has room for it. `call` is the HTTP request that it comes from.
pub(crate) async fn write<H: Host>(
    host: &H,
    command: Command,
    principal: &Principal,
    call: Option<&Call>,
    deadline: Instant,
) -> Result<Outcome, WriteError> {
    let Some(gates) = gates(host) else { return host.write(command, deadline).await };
    let cost = ENTRY_COST + postcard::serialized_size(&command).unwrap_or_default();
    let requester = || Requester {
        token: accessor(principal),
        address: call.and_then(|call| call.source),
        agent: call.map_or_else(|| node_of(&command), |call| call.agent.as_ref()).cloned(),
    };
    match pass(host, &gates.log, class_of_command(&command), cost, deadline, requester).await {
        Ok(()) => gates.log.permit(cost, host.now()).cover(host.write(command, deadline)).await,
        Err(reason) => Err(WriteError::Unserved(reason)),
    }
}

fn class_of_call(request: &RequestContext<'_>) -> Class {
    if request.route.has(Property::Report) {
        Class::Background
    } else if request.route.has(Property::Urgent) {
        Class::Health
    } else if request.operation() == Operation::Read {
        Class::Read
    } else {
        Class::Write
    }
}

pub(crate) const fn class_of_command(command: &Command) -> Class {
    match command {
        Command::Register(_)
        | Command::Deregister(_)
        | Command::Drain { .. }
        | Command::Health(_)
        | Command::SharedNode(_)
        | Command::Session(_)
        | Command::Autopilot { .. }
        | Command::Announce { .. }
        | Command::Restore(_) => Class::Health,
        Command::Coordinate(_) | Command::Depend { .. } | Command::Conditions { .. } => Class::Background,
        _ => Class::Write,
    }
}

/// The node whose agent submits this command.
pub(crate) fn node_of(command: &Command) -> Option<&NodeName> {
    match command {
        Command::Register(register) => Some(&register.node.name),
        Command::Coordinate(coordinate) => Some(&coordinate.node),
        Command::Deregister(Deregister::Service(node, _) | Deregister::Check(node, _))
        | Command::Drain { node, .. }
        | Command::Depend { node, .. }
        | Command::Session(lictor_catalog::SessionCommand::Reboot { node, .. })
        | Command::Conditions { node, .. } => Some(node),
        _ => None,
    }
}

pub(crate) fn requester_of<H: Host>(host: &H, request: &RequestContext<'_>) -> Requester {
    // Only a valid token identifies a requester, or random tokens would give a caller any number of turns.
    let resolver = host.resolver();
    let caller = match (resolver.enabled(), host.facts().config.server) {
        (false, _) => None,
        (true, true) => resolver.identify(host.view().store.acl(), &request.secret, host.unix_ms()).ok(),
        (true, false) => resolver.told(&request.secret, host.now(), host.unix_ms()).map(|(caller, _)| caller),
    };
    Requester {
        token: caller.and_then(|caller| accessor(&caller.who)),
        address: request.call.source,
        agent: request.call.agent.clone(),
    }
}

pub(crate) const fn accessor(principal: &Principal) -> Option<uuid::Uuid> {
    if let Principal::Token(accessor) = principal { Some(*accessor) } else { None }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rounds_settle_near_their_time_whatever_a_request_costs() {
        for (cost_us, expected) in [(5, STARTS_MAX..=STARTS_MAX), (200, 50..=100), (50_000, STARTS_MIN..=STARTS_MIN)] {
            for first in [STARTS_MIN, STARTS_MAX] {
                let round = |starts, _| next_starts(starts, Duration::from_micros(cost_us * starts as u64), true);
                assert!(expected.contains(&(0..60).fold(first, round)), "{cost_us} µs from {first}");
            }
        }
        assert_eq!(next_starts(STARTS_INITIAL, Duration::ZERO, false), STARTS_INITIAL, "no more than is needed");
    }
}
