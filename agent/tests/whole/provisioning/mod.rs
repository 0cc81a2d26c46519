//! `lictor secure`: how a production cluster is created, extended and maintained.

mod enrolment;
mod fleet;
pub mod invitations;
mod no_gossip;
mod repetition;
mod secure;
pub mod secure_ops;
pub mod upkeep;
