//! Scripted situations that random faults rarely reach. `.ci/seeds` runs some with many seeds.

mod ageing;
pub(crate) mod bridge;
mod enrolment;
mod health;
mod home;
mod link;
mod network;
mod no_gossip;
mod outage;
mod quorum;
mod read;
mod registry;
mod removal;
mod retry;
mod tokens;
mod unwritable;
mod upgrade;
