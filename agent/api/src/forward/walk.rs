//! Handles a call: finds its route, carries out the plan here, or forwards it to where that can be done.

use super::blocking::{self, ELECTION_HOLD, WAITED_MIN, Wait, pass_to_leader};
use super::execute::{Grant, execute};
use super::filtered::Filtered;
use super::host::Host;
use super::{Attempt, Journey, Next, Operation, Where, acted, given_up, outcome_unknown, place, still_leads};
use super::{composite, doors, follow, verify, wan};
use crate::acl::{self, Issuers, Speaker, Who};
use crate::call::{Act, Call, Consistency, Plan, Read, Reply, Subject, WriteAnswer};
use crate::http::answer::{self, Freshness};
use crate::http::route::{Body, Route, ServedBy};
use crate::http::routes::{self, Found};
use crate::http::{self, Context};
use crate::rpc::{Answered, Failed, Forwarded, HOPS_MAX};
use lictor_base::time::Instant;
use lictor_catalog::mesh::IntentionChange;
use lictor_catalog::{Command, MeshCommand, Outcome, Query};
use lictor_core::effect::Answer;
use lictor_core::unserved::Unserved;
use lictor_core::view::View;
use std::borrow::Cow;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

/// Maximum duration of a call that does not block.
pub const CALL_TIMEOUT: Duration = Duration::from_secs(60);
/// Maximum time budget that another agent may set for a call.
const BUDGET_MAX: Duration = Duration::from_secs(24 * 60);
/// How long a write is held at a leader whose disk has failed: enough for a handover, or for the disk's next retry.
const DISK_HOLD: Duration = Duration::from_secs(3);
/// Interval at which a read that waits for an index checks that this server still follows the log.
const REACH_INTERVAL: Duration = Duration::from_secs(2);
/// Size up to which a forwarded transaction is accepted, whatever this server's own limit is.
const FORWARDED_TRANSACTION_MAX: usize = 16 << 20;
/// Maximum size of the result of a read in a batch, in bytes.
const BATCHED_RESULT_MAX: usize = 1 << 20;
const NOT_FORWARDED: &str = "Permission denied: an agent serves this endpoint only on its own HTTP ports";

/// A call, its route, and how far it has come.
pub(super) struct Way<'a> {
    pub(super) call: &'a Call,
    pub(super) route: &'static Route,
    pub(super) rest: Cow<'a, str>,
    /// With which the client speaks, or the agent for it.
    pub(super) secret: String,
    pub(super) hops: u8,
    /// When it arrived at this agent.
    pub(super) begun: Instant,
    pub(super) deadline: Instant,
    pub(super) issuers: Option<&'a Issuers>,
    /// Whether it shares its response with other calls, which must not wait behind a large result.
    pub(super) batched: bool,
}

impl<'a> Way<'a> {
    /// For a call from a client of this agent.
    fn new<H: Host>(host: &H, call: &'a Call, route: &'static Route, rest: Cow<'a, str>) -> Self {
        let (secret, begun) = (host.speakers().secret_for(call.secret()), host.now());
        Self {
            call,
            route,
            rest,
            secret,
            hops: 0,
            begun,
            deadline: begun + CALL_TIMEOUT,
            issuers: None,
            batched: false,
        }
    }

    /// Whether this call may be repeated if its answer is lost.
    pub(super) fn operation(&self) -> Operation {
        if self.route.only_reads() { Operation::Read } else { Operation::Write }
    }

    /// Until when another server may take for it.
    pub(super) fn remote_deadline<H: Host>(&self, host: &H) -> Instant {
        let longest_wait = host.facts().config.http_config.max_query_time * 2;
        if self.call.params.has("index") { host.now() + longest_wait } else { self.deadline }
    }

    /// The refusal of a call about the catalog, if there are too many.
    fn over_rate<H: Host>(&self, host: &H) -> Option<Reply> {
        (self.route.served_by == ServedBy::Catalog).then(|| host.over_rate(self.operation())).flatten()
    }
}

/// Whether the client of a call may use its route now.
pub async fn admits<H: Host>(host: &H, call: &Call) -> bool {
    let Found::Route(route, rest) = routes::find(host.facts(), call) else { return false };
    let way = Way::new(host, call, route, rest);
    doors::admitted(host, host.view(), &way).await.is_ok()
}

/// Answers a call from a client of this agent, and returns its route. Logins work only by keys that their auth method
/// lists.
pub async fn serve<H: Host>(host: &H, call: &Call) -> (Reply, Option<&'static Route>) {
    serve_with(host, None, call).await
}

/// As [`serve`]. With `issuers`, auth methods can fetch keys and review tokens.
pub async fn serve_with<H: Host>(host: &H, issuers: Option<&Issuers>, call: &Call) -> (Reply, Option<&'static Route>) {
    match routes::find(host.facts(), call) {
        Found::Answer(reply) => (reply, None),
        Found::Route(route, rest) => {
            let rewritten = wan::rewritten(host, route, call);
            let way = Way { issuers, ..Way::new(host, rewritten.as_deref().unwrap_or(call), route, rest) };
            let reply = match way.over_rate(host) {
                Some(refusal) => refusal,
                None => walk(host, &way).await.unwrap_or_else(given_up),
            };
            (wan::translated(host, call, reply), Some(route))
        }
    }
}

/// Answers a call that another agent forwarded.
pub async fn serve_forwarded<H: Host>(host: &H, forwarded: Forwarded) -> Answered {
    serve_forwarded_with(host, None, forwarded, false).await
}

/// As [`serve_forwarded`], with the `issuers` of [`serve_with`].
pub(super) async fn serve_forwarded_with<H: Host>(
    host: &H,
    issuers: Option<&Issuers>,
    forwarded: Forwarded,
    batched: bool,
) -> Answered {
    let Forwarded { call, hops, budget_ms } = forwarded;
    if batched && call.params.has("index") {
        return Answered::Unserved(Unserved::Busy);
    }
    let rewritten;
    let way = match routes::find(host.facts(), &call) {
        Found::Answer(reply) => return Answered::Reply(reply),
        Found::Route(route, _) if route.served_by == ServedBy::Agent && !wan::accepts_forwarded(host, route) => {
            return Answered::Reply(Reply::text(403, NOT_FORWARDED));
        }
        Found::Route(route, _) if !accepts_body(host, &call, route.body) => {
            return Answered::Reply(follow::with_age(
                host,
                answer::too_large(call.body.len(), route.body, host.facts()),
            ));
        }
        Found::Route(route, rest) => {
            let secret = call.secret().to_owned();
            let (begun, deadline) = (host.now(), deadline(host, budget_ms));
            rewritten = wan::rewritten(host, route, &call);
            Way {
                call: rewritten.as_deref().unwrap_or(&call),
                route,
                rest,
                secret,
                hops,
                begun,
                deadline,
                issuers,
                batched,
            }
        }
    };
    if let Some(refusal) = way.over_rate(host) {
        return Answered::Reply(refusal);
    }
    match walk(host, &way).await {
        // Its size was underestimated, or it came from the leader.
        Ok(reply) if batched && way.operation() == Operation::Read && reply.body.len() > BATCHED_RESULT_MAX => {
            Answered::Unserved(Unserved::Busy)
        }
        Ok(reply) => Answered::Reply(follow::with_age(host, reply)),
        Err(why) => Answered::Unserved(why),
    }
}

/// The agent that the client called applies the configurable limits, and may have higher ones than this server.
fn accepts_body<H: Host>(host: &H, call: &Call, body: Body) -> bool {
    // Errors quote a transaction's keys at several times their size.
    let has_access = || {
        let caller = doors::identify_here(host, &host.view(), call.secret());
        host.speakers().config().open || caller.is_ok_and(|caller| caller.who != Who::Anonymous)
    };
    call.body.len() <= body.max(host.facts())
        || body == Body::KvValue
        || (body == Body::Transaction && call.body.len() <= FORWARDED_TRANSACTION_MAX && has_access())
}

/// The deadline of a call with this time budget.
pub fn deadline<H: Host>(host: &H, budget_ms: u64) -> Instant {
    host.now() + Duration::from_millis(budget_ms).min(BUDGET_MAX)
}

/// The time left until a deadline, as a budget for another agent.
pub fn budget_ms<H: Host>(host: &H, deadline: Instant) -> u64 {
    u64::try_from(deadline.since(host.now()).as_millis()).unwrap_or(u64::MAX)
}

async fn walk<H: Host>(host: &H, way: &Way<'_>) -> Result<Reply, Unserved> {
    let blocks_until = Wait::of(host, way).map(|wait| wait.until);
    let ended = repeat_blocking(host, way.hops, way.operation(), blocks_until, || attempt(host, way)).await?;
    let mut reply =
        ended.map_or_else(outcome_unknown, |reply| answer::refused_read(reply, way.route, || host.view().applied));
    if reply.status == 500 && http::options::remote_datacenter(host.facts(), way.call).is_some() {
        reply = answer::failed_remote_read(reply, way.route);
    }
    Ok(composite::with_default_policy(host, way, reply))
}

/// Repeats an attempt until it succeeds or is given up; `Ok(None)`: the outcome is unknown.
pub async fn repeat<H: Host, T, F: Future<Output = Attempt<T>>>(
    host: &H,
    hops: u8,
    operation: Operation,
    attempt: impl Fn() -> F,
) -> Result<Option<T>, Unserved> {
    repeat_blocking(host, hops, operation, None, attempt).await
}

/// As [`repeat`]. Until `blocks_until`, the hold time starts again after each attempt that has waited at a server.
async fn repeat_blocking<H: Host, T, F: Future<Output = Attempt<T>>>(
    host: &H,
    hops: u8,
    operation: Operation,
    blocks_until: Option<Instant>,
    attempt: impl Fn() -> F,
) -> Result<Option<T>, Unserved> {
    let mut journey = Journey::new(hops, operation, host.now() + host.hold());
    loop {
        // A change of leadership during the attempt ends the pause after it.
        let seen = host.leadership();
        let begun = blocks_until.and_then(|until| Some(host.now()).filter(|now| *now < until));
        let result = attempt().await;
        let now = host.now();
        if hops < HOPS_MAX && begun.is_some_and(|begun| now.since(begun) >= WAITED_MIN) {
            journey = Journey::new(0, operation, now + if hops == 0 { host.hold() } else { ELECTION_HOLD });
        }
        match journey.after(result, now, &mut host.rng()) {
            Next::Done(answer) => return Ok(Some(answer)),
            Next::Unknown => return Ok(None),
            Next::GiveUp(why) => return Err(why),
            Next::Retry(pause) => host.pause(pause, seen).await,
        }
    }
}

/// Whether this agent's own state is kept current. A server with a full disk asks the others, as a client agent does.
pub(crate) fn follows_log<H: Host>(host: &H) -> bool {
    host.facts().config.server && host.view().leader_ahead(host.now()).is_none()
}

/// The living servers of this datacenter, in random order.
pub fn servers<H: Host>(host: &H) -> Vec<SocketAddr> {
    let (members, datacenter) = (&host.local().members, &host.facts().config.datacenter);
    let mut servers = match host.known_servers() {
        Some(known) => known.addresses(members, datacenter),
        None => lictor_core::server::rpc_addresses(members, datacenter),
    };
    host.rng().shuffle(&mut servers);
    servers
}

/// As [`servers`], with the presumed leader first.
pub(super) fn servers_from_leader<H: Host>(host: &H) -> Vec<SocketAddr> {
    let mut servers = servers(host);
    host.known_servers().into_iter().for_each(|known| known.order(&mut servers, host.now()));
    servers
}

/// The servers to ask for what can be served at this place; `None` if that is here. A client agent serves nothing, and
/// asks the presumed leader first.
pub fn elsewhere<H: Host>(host: &H, place: Where, hops: u8) -> Result<Option<Vec<SocketAddr>>, Unserved> {
    if !host.facts().config.server {
        return Ok(Some(servers_from_leader(host)));
    }
    match place {
        Where::Here => Ok(None),
        Where::There(leader) if hops < HOPS_MAX => Ok(Some(vec![leader])),
        Where::There(_) => Err(Unserved::NoLeader),
        Where::Nowhere(why) => Err(why),
    }
}

/// Asks servers one after the other. What one did not serve, another may: it may have caught up, know the leader, or
/// belong to this agent's cluster. `Err` is the reason of a server that refused this agent, if no other had an answer.
pub async fn ask_each<T, F: Future<Output = Result<Attempt<T>, Failed>>>(
    servers: Vec<SocketAddr>,
    operation: Operation,
    ask: impl Fn(SocketAddr) -> F,
) -> Result<Attempt<T>, String> {
    let (mut refusal, mut unserved) = (None, None);
    for server in servers {
        match ask(server).await {
            Ok(Attempt::Done(answer)) => return Ok(Attempt::Done(answer)),
            Ok(Attempt::Lost) | Err(Failed::Lost) if operation != Operation::Read => return Ok(Attempt::Lost),
            Ok(Attempt::Unserved(why)) => unserved = Some(why),
            Err(Failed::Refused(reason)) => refusal = Some(reason),
            Ok(Attempt::Lost) | Err(Failed::Lost | Failed::NotSent) => {}
        }
    }
    match (unserved, refusal) {
        (None, Some(reason)) => Err(reason),
        (unserved, _) => Ok(Attempt::Unserved(unserved.unwrap_or(Unserved::Unreachable))),
    }
}

pub(super) const fn not_applied<T>(answer: &Answer) -> Attempt<T> {
    match answer {
        Answer::Unserved(why) => Attempt::Unserved(*why),
        _ => Attempt::Lost,
    }
}

async fn attempt<H: Host>(host: &H, way: &Way<'_>) -> Attempt<Reply> {
    if let Some(destination) = wan::destination(host, way) {
        return Box::pin(wan::forward(host, way, destination)).await;
    }
    if way.route.served_by == ServedBy::Catalog && !host.facts().config.server {
        if let Some(reply) = follow::answer(host, way, false) {
            return Attempt::Done(reply);
        }
        // Boxed, so that it does not make the queries that wait at a server larger.
        return match Box::pin(follow::ask_servers(host, way)).await {
            Attempt::Done(reply) => Attempt::Done(follow::unless_outdated(host, way, reply).await),
            unserved => follow::answer(host, way, true).map_or(unserved, Attempt::Done),
        };
    }
    let (speaker, view) = match doors::admitted(host, host.view(), way).await {
        Ok(admitted) => admitted,
        Err(ended) => return ended,
    };
    let plan = {
        let local = host.local();
        let (facts, now, unix_ms) = (host.facts(), host.now(), host.unix_ms());
        let context = Context { view: &view, local: &local, facts, now, unix_ms, speaker: &speaker };
        (way.route.handler)(&context, way.call, &way.rest).unwrap_or_else(Plan::Answer)
    };
    match place(&plan, &view) {
        Where::Here => {}
        Where::There(leader) => return pass_to_leader(host, way, leader).await,
        Where::Nowhere(why) => return Attempt::Unserved(why),
    }
    match plan {
        Plan::Answer(reply) => Attempt::Done(reply),
        Plan::Stream(source) => Attempt::Done(Reply::stream(source)),
        Plan::Read(read) => self::read(host, view, read, (&speaker, way)).await,
        Plan::Write(command, how) => write(host, command, Grant::Token, how, (&speaker, way)).await,
        Plan::Granted(command, how) => write(host, command, Grant::Handler, how, (&speaker, way)).await,
        // On the heap, so that this rare case does not make every waiting query larger.
        Plan::Act(one) => Box::pin(act(host, vec![one], (&speaker, way))).await,
        Plan::Acts(acts) => Box::pin(act(host, acts, (&speaker, way))).await,
        Plan::Composite(plan) => {
            // A waiting query must not keep an old catalog in memory.
            drop(view);
            Box::pin(composite::respond(host, way, &speaker, *plan)).await
        }
        Plan::Survey(survey) => Attempt::Done(Box::pin(host.survey(survey, way.call, &view)).await),
        Plan::Leaf(read) => Attempt::Done(host.leaf(&read).await),
        Plan::Certify(request) => host.certify(&request, &view),
        Plan::Verify(verification) => Box::pin(verify::verify(host, way, *verification)).await,
        // By now this server leads, which the next attempt will see.
        Plan::Leader => Attempt::Unserved(Unserved::NoLeader),
    }
}

/// Has the agent do these things in order, until one fails.
async fn act<H: Host>(host: &H, acts: Vec<Act>, (speaker, way): (&Speaker, &Way<'_>)) -> Attempt<Reply> {
    if let Err(refusal) = acts.iter().try_for_each(|act| doors::admit_act(host, act, speaker, way.route.permission)) {
        return Attempt::Done(refusal);
    }
    let mut result = Attempt::Done(Reply::empty(200));
    for act in acts {
        result = acted(host.act(act, host.now() + CALL_TIMEOUT).await, host.facts(), way.call);
        if !matches!(&result, Attempt::Done(reply) if reply.status == 200) {
            break;
        }
    }
    result
}

/// Executes the command of a request.
pub(super) async fn write<H: Host>(
    host: &H,
    mut command: Command,
    grant: Grant,
    how: WriteAnswer,
    (speaker, way): (&Speaker, &Way<'_>),
) -> Attempt<Reply> {
    if let Some(reply) = wan::write_at_primary(host, way, &command).await {
        return Attempt::Done(reply);
    }
    if let Command::Acl(command) = &mut command {
        if let Err(refusal) = doors::reset(host, command) {
            return Attempt::Done(refusal);
        }
        acl::draw(command, || host.secret());
    }
    if let Command::Mesh(MeshCommand::Intention(IntentionChange::Create(intention))) = &mut command {
        intention.id = host.secret().to_string();
    }
    let pretty = http::pretty(host.facts(), way.call);
    let seen = host.leadership();
    // Boxed, so that it does not make every waiting query larger.
    let answer = match Box::pin(execute(host, command, speaker, grant, way.deadline)).await {
        Ok(outcome) => return Attempt::Done(answered(host, &outcome, how, pretty)),
        Err(answer) => answer,
    };
    match answer {
        Answer::DiskFailed => {
            let effect = "the write may or may not have happened, read it back before trying again";
            return Attempt::Done(Reply::text(500, format!("outcome unknown: {}; {effect}", disk_failure(host))));
        }
        Answer::Unserved(Unserved::Busy) if host.view().leads_read_only() => {
            host.pause(DISK_HOLD.min(host.hold()), seen).await;
            if host.leadership() == seen && host.view().leads_read_only() {
                let remedy = "no other server can take over; free some space or repair the disk";
                return Attempt::Done(Reply::text(500, format!("{}, and {remedy}", disk_failure(host))));
            }
        }
        _ => {}
    }
    not_applied(&answer)
}

fn disk_failure<H: Host>(host: &H) -> String {
    format!("the disk of server {} is full or stalled", host.facts().node_name)
}

fn answered<H: Host>(host: &H, outcome: &Filtered<Outcome>, how: WriteAnswer, pretty: bool) -> Reply {
    // This view has what was applied: the agent shows it before it answers.
    let view = host.view();
    answer::write_reply(outcome, how, pretty, (&host.facts().config.datacenter, view.store.acl()))
}

/// Forwards a call to these servers, one after the other.
pub(super) async fn pass<H: Host>(host: &H, way: &Way<'_>, servers: Vec<SocketAddr>) -> Attempt<Reply> {
    if way.hops >= HOPS_MAX {
        return Attempt::Unserved(Unserved::NoLeader);
    }
    // On the heap, so that calls that are not forwarded, as most that wait at a server, do not reserve room for it.
    let asked = Box::pin(ask_each(servers, way.operation(), |server| pass_to(host, way, server)));
    asked.await.unwrap_or_else(|reason| Attempt::Done(Reply::text(500, reason)))
}

pub(super) async fn pass_to<H: Host>(host: &H, way: &Way<'_>, server: SocketAddr) -> Result<Attempt<Reply>, Failed> {
    let (waiting, deadline) = (way.call.params.has("index"), way.remote_deadline(host));
    let mut forwarded = Forwarded::of(way.call, &host.facts().node_name, way.hops + 1, budget_ms(host, deadline));
    forwarded.call.token.clone_from(&way.secret);
    let wait = Wait::of(host, way);
    if let Some(wait) = wait {
        wait.shorten(&mut forwarded.call, host.now());
    }
    host.forward_call(server, &forwarded, waiting).await.map(|answered| match answered {
        Answered::Reply(reply) if wait.is_some_and(|wait| wait.is_cut_short(&reply, host.now())) => {
            Attempt::Unserved(Unserved::NoLeader)
        }
        Answered::Reply(reply) => Attempt::Done(reply),
        Answered::Unserved(why) => Attempt::Unserved(why),
    })
}

/// Answers a read here, once the view is fresh enough, waiting if the read blocks.
async fn read<H: Host>(
    host: &H,
    view: Arc<View>,
    mut read: Read,
    (speaker, way): (&Speaker, &Way<'_>),
) -> Attempt<Reply> {
    // A blocking query may have used up its deadline at another server.
    let deadline = if read.blocking.is_some() { host.now() + CALL_TIMEOUT } else { way.deadline };
    let view = match trusted(host, view, read.consistency, deadline).await {
        Ok(view) => view,
        Err(why) => return Attempt::Unserved(why),
    };
    if let Err(refusal) = doors::admit_read(host, &view, &mut read, speaker, way.route.permission).await {
        return Attempt::Done(refusal);
    }
    let (found, cached) = match read.blocking {
        Some(blocking) => {
            let found = match blocking::wait(host, way, &read, blocking).await {
                Ok(found) => found,
                Err(ended) => return ended,
            };
            // The hub gets a view before readers do: the client's next read must not show an older one.
            host.reach(found.view.applied, host.now() + CALL_TIMEOUT).await;
            match doors::still_admitted(host, &found.view, &mut read, way).await {
                Ok(true) => (found, false),
                Ok(false) => match blocking::find(host, way, &found.view, &read).await {
                    Ok(found) => found,
                    Err(ended) => return ended,
                },
                Err(refusal) => return Attempt::Done(refusal),
            }
        }
        None => {
            if let Subject::Catalog(Query::Execute(execution)) = &mut read.subject {
                // Shuffled anew for each request, to spread the clients over the instances.
                execution.seed = host.rng().number();
            }
            match blocking::find(host, way, &view, &read).await {
                Ok(found) => found,
                Err(ended) => return ended,
            }
        }
    };
    let mut freshness = Freshness::of(&found.view, host.now());
    // A quorum has just confirmed the leader, even if that took longer than a lease lasts.
    freshness.known_leader |= read.blocking.is_none() && read.consistency != Consistency::Stale;
    let filtered = found.filtered && speaker.hears_of_filters();
    let failover = match &read.subject {
        Subject::Catalog(Query::Execute(_)) if wan::federated(host).is_some() => {
            Box::pin(wan::failover_response(host, &found.view, &read, &way.secret)).await
        }
        _ => None,
    };
    let reply =
        answer::read_reply(&read, found.index, failover.as_ref().unwrap_or(&found.encoded), freshness, filtered);
    let asks = way.call.params.has("cached");
    // What was cached is dropped when the state changes.
    let age = cached.then_some(Duration::ZERO);
    Attempt::Done(if asks { answer::cached(reply, &read.subject, age) } else { reply })
}

/// A view that is fresh enough: this one, or a newer one after asking a majority.
pub async fn trusted<H: Host>(
    host: &H,
    view: Arc<View>,
    consistency: Consistency,
    deadline: Instant,
) -> Result<Arc<View>, Unserved> {
    let leased = view.lease_until.is_some_and(|until| host.now() < until);
    if consistency == Consistency::Stale || (consistency == Consistency::Default && leased) {
        return Ok(view);
    }
    let view = current(host, deadline).await?;
    still_leads(&view).map(|()| view)
}

/// This server's view, once it holds all that was committed when it was asked for.
///
/// # Errors
/// [`Unserved`] if no majority answers in time.
pub async fn current<H: Host>(host: &H, deadline: Instant) -> Result<Arc<View>, Unserved> {
    let index = match host.read_index(deadline).await {
        Answer::ReadAt(index) => index,
        Answer::Unserved(why) => return Err(why),
        _ => return Err(Unserved::NoLeader),
    };
    while !host.reach(index, deadline.min(host.now() + REACH_INTERVAL)).await {
        if host.now() >= deadline || host.view().is_outdated(host.now()) {
            return Err(Unserved::NoLeader);
        }
    }
    Ok(host.view())
}
