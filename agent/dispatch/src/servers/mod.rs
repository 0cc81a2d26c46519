//! The servers of this datacenter.

pub mod state;
