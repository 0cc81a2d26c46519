//! Health as other machines see it: the checks that monitors run, and the reports of an instance's callers.
//!
//! The leader assigns each *target* (a check, or the address of an instance) to up to three monitors. Their results are
//! *votes*, and so are the reports of callers. If a majority differs from the catalog, the leader writes a *verdict*.
//!
//! | Module | Runs at | Purpose |
//! |---|---|---|
//! | `monitor` | a monitor | runs its targets and sends the votes; the responses carry its assignments |
//! | `leader`, `reports` | the leader | receive and list the votes of monitors and of callers |
//! | `traffic` | the leader | receives and lists the calls that sidecars count, which are no votes and change no answer |
//! | `verdicts` | the leader | assigns targets, counts votes and writes verdicts |
//! | `protection` | every agent | suspends the deregistration of critical instances below their service's minimum |
//! | `state` | | a monitor's `Worker`, and the leader's `Tally` with one `Poll` for each target |
//!
//! # States of a vote
//!
//! | `Choice` | Meaning | In the total for a majority |
//! |---|---|---|
//! | `Status` | a current result | yes |
//! | `Pending` | missing or expired, or a failure that needs another run | only a monitor's |
//! | `Ignored` | the voter reaches no instance of the service, so the fault may be its own | only a monitor's |
//! | `Refused` | the monitor refuses the target, which gets a further monitor | no |
//! | `Unlisted` | the service does not list the caller as a reporter | no |
//!
//! # Invariants
//!
//! - Only verdicts enter the log. A new leader starts with an empty tally, and a lost verdict is computed again.
//! - A monitor gets no target on its own node, and none that its token may not write. On the shared node, a server
//!   needs no token.
//! - A verdict on an address lasts only while monitors renew it, or gossip confirms the failure.
//! - Callers remove an instance only with votes from two nodes or more, and for 30 s to 5 min at a time. They remove at
//!   most a third of a service, and respect its minimum. The store checks these two limits again when it applies the
//!   verdict (`catalog/src/health/callers.rs`).

pub(crate) mod leader;
pub mod monitor;
pub mod protection;
pub(crate) mod reports;
pub mod state;
pub mod traffic;
pub mod verdicts;
