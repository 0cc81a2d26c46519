//! Reads that an agent serves without forwarding them, and how the [client cache](crate::state::cache) is filled.

pub mod dns;
pub mod lookup;
mod missing;
mod outage;
pub(crate) mod reads;
pub(crate) mod remote;
pub mod rows;
pub mod views;
