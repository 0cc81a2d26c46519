//! The context of a request: its route, its token and its deadlines.

use crate::host::{Host, Operation};
use crate::servers::{Policy, Prefer, Traffic, Urgency};
use lictor_api::acl::Caller;
use lictor_api::call::{Call, Plan, Reply};
use lictor_api::http::Context;
use lictor_api::http::meta::ResponseMeta;
use lictor_api::http::options;
use lictor_api::http::properties::Property;
use lictor_api::http::route::{Route, ServedBy};
use lictor_api::rpc::SHARED_BODY_MAX;
use lictor_base::time::Instant;
use lictor_core::view::View;
use std::borrow::Cow;
use std::net::SocketAddr;
use std::time::Duration;

/// Maximum duration of a request that does not block.
pub const CALL_TIMEOUT: Duration = Duration::from_secs(60);
/// Maximum time budget that another agent may set for a request.
const BUDGET_MAX: Duration = Duration::from_secs(24 * 60);
/// Delay up to which a query is forwarded with its original `wait`.
const DELAY_MAX: Duration = Duration::from_millis(100);

/// A request with its route, and how often it has been forwarded.
#[derive(Clone)]
pub(crate) struct RequestContext<'a> {
    pub(crate) call: &'a Call,
    pub(crate) route: &'static Route,
    /// The part of the path that the route's parameter matched.
    pub(crate) rest: Cow<'a, str>,
    /// The client's token, or the agent's default one.
    pub(crate) secret: String,
    pub(crate) hops: u8,
    /// When the request arrived at this agent.
    pub(crate) begun: Instant,
    pub(crate) deadline: Instant,
    /// Whether the request arrived in a batch, whose other requests must not wait behind a large result.
    pub(crate) batched: bool,
}

impl<'a> RequestContext<'a> {
    /// The context of a request from a client of this agent.
    pub(crate) fn new<H: Host>(host: &H, call: &'a Call, route: &'static Route, rest: Cow<'a, str>) -> Self {
        let secret = host.resolver().secret_for(call.secret());
        let begun = host.now();
        Self { call, route, rest, secret, hops: 0, begun, deadline: begun + CALL_TIMEOUT, batched: false }
    }

    /// Runs the route's handler, which has no effects.
    pub(crate) fn plan<H: Host>(&self, host: &H, view: &View, caller: &Caller) -> Plan {
        self.try_plan(host, view, caller).unwrap_or_else(Plan::Answer)
    }

    /// As [`Self::plan`], with the handler's refusal as the error.
    pub(crate) fn try_plan<H: Host>(&self, host: &H, view: &View, caller: &Caller) -> Result<Plan, Reply> {
        let local = host.local();
        let context = Context {
            view,
            local: &local,
            facts: host.facts(),
            now: host.now(),
            unix_ms: host.unix_ms(),
            speaker: caller,
            properties: self.route.properties,
        };
        (self.route.handler)(&context, self.call, &self.rest)
    }

    /// Whether this request may be repeated if its response is lost.
    pub(crate) fn operation(&self) -> Operation {
        if self.route.only_reads() {
            Operation::Read
        } else if self.route.has(Property::Repeatable) {
            Operation::Repeatable
        } else {
            Operation::Write
        }
    }

    /// The policy for sending this request to the servers, or to those `among` a list.
    pub(crate) fn policy<'p>(&self, among: Option<&'p [SocketAddr]>) -> Policy<'p> {
        let params = &self.call.params;
        let traffic = if params.has("index") {
            Traffic::Blocking
        } else if self.call.body.len() > SHARED_BODY_MAX {
            Traffic::Bulk
        } else {
            Traffic::Application
        };
        let operation = self.operation();
        // A follower moves a blocking query to the new leader after an election, whereas a client agent would take much
        // longer to notice a silent leader.
        let is_for_any_server = params.has("stale") || params.has("max_stale") || traffic == Traffic::Blocking;
        let prefer = if is_for_any_server && operation == Operation::Read { Prefer::Home } else { Prefer::Leader };
        Policy { prefer, traffic, urgency: Urgency::Caller, operation, among }
    }

    /// The deadline that applies when the request is forwarded.
    pub(crate) fn remote_deadline<H: Host>(&self, host: &H) -> Instant {
        let longest_wait = host.facts().config.http_config.max_query_time * 2;
        if self.call.params.has("index") { host.now() + longest_wait } else { self.deadline }
    }

    /// Counts a catalog request against the rate limit, and returns its refusal if the limit is exceeded.
    pub(crate) fn over_rate<H: Host>(&self, host: &H) -> Option<Reply> {
        if self.route.served_by == ServedBy::Catalog { host.over_rate(self.operation()) } else { None }
    }
}

/// The deadline of a request with this time budget.
pub fn deadline<H: Host>(host: &H, budget_ms: u64) -> Instant {
    host.now() + Duration::from_millis(budget_ms).min(BUDGET_MAX)
}

/// The time left until a deadline, as a budget for another agent.
pub fn budget_ms<H: Host>(host: &H, deadline: Instant) -> u64 {
    u64::try_from(deadline.since(host.now()).as_millis()).unwrap_or(u64::MAX)
}

/// The index and the end of a blocking query, which stay the same when it moves to another server.
#[derive(Clone, Copy)]
pub(crate) struct Wait {
    pub(crate) index: u64,
    begun: Instant,
    pub(crate) until: Instant,
}

impl Wait {
    /// `None` unless the request is a blocking query.
    pub(crate) fn of<H: Host>(host: &H, request: &RequestContext<'_>) -> Option<Self> {
        if !request.route.only_reads() {
            return None;
        }
        let blocking = options::blocking(host.facts(), request.call).ok()??;
        Some(Self { index: blocking.min_index.0, begun: request.begun, until: request.begun + blocking.wait })
    }

    /// Reduces the `wait` of a request to the time that is left.
    pub(crate) fn shorten(self, call: &mut Call, now: Instant) {
        if now.since(self.begun) > DELAY_MAX {
            call.params = call.params.without("wait");
            // Rounded up: zero would mean the default.
            call.params.push("wait", format!("{}ms", self.until.since(now).as_millis() + 1));
        }
    }

    /// Whether a server has responded early only because it has no leader.
    pub(crate) fn is_cut_short(self, reply: &Reply, now: Instant) -> bool {
        let meta = ResponseMeta::of(reply);
        // Exclude refusals, which never report a known leader, as in Consul.
        now < self.until
            && !meta.is_refusal()
            && meta.known_leader == Some(false)
            && meta.index.is_some_and(|index| index <= self.index)
    }
}
