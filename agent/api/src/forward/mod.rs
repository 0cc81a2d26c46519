//! Forwards calls to where they can be answered: which servers to ask, how often, and when to give up.
//!
//! `walk` takes a call through any [`Host`]: the program (`runtime/src/driver/dispatch.rs`) and the simulator (`sim/src/host.rs`)
//! drive the same functions. Nothing here opens a socket, reads a clock or starts a task.
//!
//! The rules: a call is forwarded at most twice inside a datacenter: to the leader, and by a client agent that does
//! not know or reach it, to any server first.
//! Only the origin holds a call: while there is no leader it retries for the hold time (7 s), then answers `No cluster
//! leader`. A write is retried only if it surely was not proposed; if its answer was lost, the client gets the error
//! that the outcome is unknown. Reads may always be retried.

mod blocking;
mod composite;
mod doors;
pub mod enrol;
mod execute;
mod filtered;
mod follow;
mod handover;
mod host;
mod join;
mod known_servers;
pub mod lookup;
mod parts;
pub mod port;
pub mod restore;
mod rows;
pub(crate) mod status;
mod submit;
pub(crate) mod timing;
pub mod troubles;
mod verify;
pub mod views;
pub mod walk;
pub mod wan;

pub(crate) use doors::resolve;
pub use doors::{identify, identify_here, may_save};
pub use enrol::{NotEnrolled, certificate, settings};
pub use handover::hand_over;
pub use host::Host;
pub use join::{join, join_wan, rejoin, search};
pub use known_servers::KnownServers;
pub use parts::{Held, Parts, STALE, ToSave};
pub(crate) use parts::{Position, Relation};
pub use rows::{aliased, own_rows, part, seen, seen_by_agent};
pub use submit::{By, submit, submit_forwarded};
pub use views::changes;
pub use walk::{admits, current, serve, serve_forwarded, servers};

use crate::call::{Call, Consistency, Plan, Read, Reply, Subject};
use crate::http::{self, answer, keyring};
use lictor_base::rng::Rng;
use lictor_base::time::Instant;
use lictor_catalog::Outcome;
use lictor_config::facts::Facts;
use lictor_core::effect::Answer;
use lictor_core::unserved::Unserved;
use lictor_core::view::{LocalView, View};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

/// The result of one attempt; `T` is its answer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Attempt<T> {
    Done(T),
    /// It surely had no effect.
    Unserved(Unserved),
    /// The answer was lost, or did not come in time: a write may have been applied.
    Lost,
}

impl<T> Attempt<T> {
    /// Converts the answer, if there is one.
    pub fn map<U>(self, make: impl FnOnce(T) -> U) -> Attempt<U> {
        match self {
            Self::Done(answer) => Attempt::Done(make(answer)),
            Self::Unserved(why) => Attempt::Unserved(why),
            Self::Lost => Attempt::Lost,
        }
    }
}

/// What to do next.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Next<T> {
    Done(T),
    /// The answer is lost for good, and a retry could apply the write twice.
    Unknown,
    /// The hold time is over; or this is not the origin, which alone holds calls.
    GiveUp(Unserved),
    /// Retry after this pause, or as soon as a leader is known.
    Retry(Duration),
}

/// Whether a call may be repeated, and so what a lost answer means.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operation {
    /// It changes nothing: repeat it.
    Read,
    /// It must not happen twice: the outcome stays unknown.
    Write,
    /// It may happen twice: repeat it. If that fails too, the outcome stays unknown.
    Repeatable,
}

/// The progress of one call.
#[derive(Clone, Copy, Debug)]
pub struct Journey {
    /// 0 at the origin.
    pub hops: u8,
    pub operation: Operation,
    /// The origin keeps trying until then.
    pub hold_until: Instant,
    pub tries: u32,
    /// An answer was lost: the write may have been applied.
    lost: bool,
}

impl Journey {
    #[must_use]
    pub const fn new(hops: u8, operation: Operation, hold_until: Instant) -> Self {
        Self { hops, operation, hold_until, tries: 0, lost: false }
    }

    /// Decides what to do after an attempt.
    pub fn after<T>(&mut self, attempt: Attempt<T>, now: Instant, rng: &mut Rng) -> Next<T> {
        self.tries += 1;
        let why = match attempt {
            Attempt::Done(answer) => return Next::Done(answer),
            Attempt::Lost if self.operation == Operation::Write => return Next::Unknown,
            Attempt::Lost => {
                self.lost |= self.operation == Operation::Repeatable;
                Unserved::Unreachable
            }
            Attempt::Unserved(why) => why,
        };
        if self.hops > 0 || now >= self.hold_until {
            return if self.lost { Next::Unknown } else { Next::GiveUp(why) };
        }
        // From 10 ms, doubling up to 160 ms, with jitter so that held calls do not retry all at once.
        let ceiling = Duration::from_millis(5 << self.tries.min(5));
        Next::Retry(ceiling / 4 + rng.span(ceiling))
    }
}

/// Whether a call that is held may be served now: another server leads, or this one can serve.
#[must_use]
pub fn other_leadership(old: &View, new: &View) -> bool {
    let leadership =
        |view: &View| (view.leader.as_ref().map(|leader| leader.rpc), view.leading, view.epoch, view.caught_up);
    leadership(old) != leadership(new)
}

/// Whether the living servers differ between two views.
#[must_use]
pub fn other_servers(old: &LocalView, new: &LocalView, datacenter: &str) -> bool {
    let servers = |local: &LocalView| lictor_core::server::rpc_addresses(&local.members, datacenter);
    !Arc::ptr_eq(&old.members, &new.members) && servers(old) != servers(new)
}

/// Where a call can be served, as far as this server knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Where {
    Here,
    /// At the leader.
    There(SocketAddr),
    Nowhere(Unserved),
}

/// Where a plan can be carried out: any server that has caught up answers stale reads; everything else about the
/// catalog needs the leader.
#[must_use]
pub fn place(plan: &Plan, view: &View) -> Where {
    match plan {
        Plan::Answer(_)
        | Plan::Act(_)
        | Plan::Survey(_)
        | Plan::Stream(_)
        | Plan::Leaf(_)
        | Plan::Acts(_)
        | Plan::Composite(_) => Where::Here,
        Plan::Read(Read { subject: Subject::Events { .. } | Subject::Service { .. }, .. }) => Where::Here,
        Plan::Read(Read { consistency, .. }) => place_read(*consistency, view),
        Plan::Write(..) | Plan::Granted(..) | Plan::Certify(_) | Plan::Verify(_) | Plan::Leader => place_write(view),
    }
}

/// Where a read can be answered.
#[must_use]
pub fn place_read(consistency: Consistency, view: &View) -> Where {
    match consistency {
        Consistency::Stale if view.caught_up => Where::Here,
        Consistency::Stale => Where::Nowhere(Unserved::NotCaughtUp),
        Consistency::Default | Consistency::Consistent => place_write(view),
    }
}

/// Where a write can be proposed.
#[must_use]
pub fn place_write(view: &View) -> Where {
    match &view.leader {
        _ if view.leading => Where::Here,
        Some(leader) => Where::There(leader.rpc),
        None => Where::Nowhere(Unserved::NoLeader),
    }
}

/// Whether a view that a quorum found fresh enough may answer a read that is not stale. A server that was deposed
/// meanwhile may have entries that the new leader has not applied yet. It must not show them first, or a later read
/// under the new leader's lease would show an older state.
///
/// # Errors
/// [`Unserved::NoLeader`]: ask the new leader.
pub const fn still_leads(view: &View) -> Result<(), Unserved> {
    if view.leading { Ok(()) } else { Err(Unserved::NoLeader) }
}

/// The result of a proposal.
#[must_use]
pub fn proposed(answer: Answer) -> Attempt<Outcome> {
    match answer {
        Answer::Applied(outcome) => Attempt::Done(outcome),
        other => walk::not_applied(&other),
    }
}

/// The result of an act of the agent itself.
#[must_use]
pub fn acted(answer: Answer, facts: &Facts, call: &Call) -> Attempt<Reply> {
    let pretty = http::pretty(facts, call);
    Attempt::Done(match answer {
        Answer::Local(result) => answer::local_reply(result),
        Answer::Joined(result) => answer::act_reply(result.map(drop)),
        Answer::Reloaded { reloaded, report } => answer::reloaded(&reloaded, report, pretty),
        Answer::Fired(result) => answer::fired(result, pretty),
        Answer::Done => Reply::empty(200),
        Answer::Transferred => Reply::json(r#"{"Success":true}"#),
        Answer::CannotOperate(why) => Reply::text(500, why.to_string()),
        Answer::Recovery(Ok(prospect)) => answer::recovery(&prospect, pretty),
        Answer::Recovery(Err(why)) => Reply::text(409, why.to_string()),
        Answer::UnknownMember(name) => Reply::text(500, format!("agent: No node found with name '{name}'")),
        Answer::Keys { listed, holders } => keyring::told(&holders, listed, facts, call),
        Answer::Unserved(why) => return Attempt::Unserved(why),
        Answer::Applied(_) | Answer::ReadAt(_) | Answer::Unknown | Answer::DiskFailed => {
            Reply::text(500, "the agent did not answer in time; look at its state before trying again")
        }
    })
}

/// The answer when the hold time is over.
#[must_use]
pub fn given_up(why: Unserved) -> Reply {
    match why {
        Unserved::Busy => Reply::text(429, why.to_string()),
        Unserved::NoLeader | Unserved::Unreachable => Reply::text(500, Unserved::NoLeader.to_string()),
        Unserved::NotCaughtUp => Reply::text(500, why.to_string()),
    }
}

/// The answer to a write whose own answer was lost.
#[must_use]
pub fn outcome_unknown() -> Reply {
    Reply::text(
        500,
        "outcome unknown: the leader was lost before it answered; the write may or may not have happened, \
         read it back before trying again",
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn after(journey: &mut Journey, now: u64, attempt: Attempt<()>) -> String {
        match journey.after(attempt, Instant(now), &mut Rng::new(1)) {
            Next::Done(()) => "done".to_owned(),
            Next::Unknown => "unknown".to_owned(),
            Next::GiveUp(why) => format!("{why:?}"),
            Next::Retry(_) => "retry".to_owned(),
        }
    }

    #[track_caller]
    fn check(hops: u8, operation: Operation, now: u64, attempt: Attempt<()>, expected: &str) {
        assert_eq!(after(&mut Journey::new(hops, operation, Instant(7)), now, attempt), expected);
    }

    #[test]
    fn a_write_is_repeated_only_while_it_surely_was_not_proposed() {
        check(0, Operation::Write, 0, Attempt::Unserved(Unserved::NoLeader), "retry");
        check(0, Operation::Write, 0, Attempt::Lost, "unknown");
        check(1, Operation::Write, 0, Attempt::Lost, "unknown");
        check(0, Operation::Read, 0, Attempt::Lost, "retry");
    }

    #[test]
    fn a_step_that_was_lost_once_is_unknown_when_it_is_given_up() {
        let mut journey = Journey::new(0, Operation::Repeatable, Instant(7));
        assert_eq!(after(&mut journey, 0, Attempt::Lost), "retry");
        assert_eq!(after(&mut journey, 1, Attempt::Unserved(Unserved::NoLeader)), "retry");
        assert_eq!(after(&mut journey, 7, Attempt::Unserved(Unserved::NoLeader)), "unknown");
        let mut journey = Journey::new(0, Operation::Repeatable, Instant(7));
        assert_eq!(after(&mut journey, 7, Attempt::Unserved(Unserved::NoLeader)), "NoLeader", "it never went out");
    }

    #[test]
    fn a_deposed_leader_shows_nothing_before_its_successor_does() {
        assert_eq!(still_leads(&View { leading: true, ..View::default() }), Ok(()));
        assert_eq!(still_leads(&View { caught_up: true, ..View::default() }), Err(Unserved::NoLeader));
    }

    #[test]
    fn only_the_origin_holds_and_not_for_ever() {
        check(1, Operation::Read, 0, Attempt::Unserved(Unserved::NoLeader), "NoLeader");
        check(0, Operation::Read, 7, Attempt::Lost, "Unreachable");
        check(0, Operation::Write, 7, Attempt::Unserved(Unserved::Busy), "Busy");
    }
}
