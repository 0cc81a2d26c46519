//! Scripted situations that random faults rarely reach. `.ci/seeds` runs some with many seeds.
//!
//! A scenario is a test that builds a cluster, causes its own faults, and asserts the result. The module is compiled
//! only for tests, so the program `simulate` never runs a scenario. Each file covers one subject:
//!
//! - Servers: `quorum`, `unwritable` and `upgrade`.
//! - Client agents and their servers: `home`, `link`, `retry`, `outage`, `no_gossip` and `network`.
//! - Services and reads: `registry`, `removal`, `health`, `notifications` and `read`.
//! - Credentials: `enrolment` and `tokens`.
//! - A long life of the cluster: `ageing`. A move from Consul: `bridge`.

mod ageing;
pub(crate) mod bridge;
mod enrolment;
mod health;
mod home;
mod link;
mod network;
mod no_gossip;
mod notifications;
mod outage;
mod quorum;
mod read;
mod registry;
mod removal;
mod retry;
mod tokens;
mod unwritable;
mod upgrade;
