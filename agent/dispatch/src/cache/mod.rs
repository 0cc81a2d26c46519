//! Reads that an agent serves without forwarding them, and how the [client cache](crate::cache::state) is filled.

pub(crate) mod cached;
pub mod dns;
pub mod lookup;
mod missing;
mod outage;
pub(crate) mod reads;
pub mod refresh;
pub(crate) mod remote;
pub mod state;
pub mod subscription;
pub mod views;
