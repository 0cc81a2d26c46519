//! Fills the client cache.

pub mod dns;
pub mod lookup;
pub mod remote;
pub mod rows;
pub mod views;
