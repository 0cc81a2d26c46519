//! Consensus, backups, and servers under faults.

mod autopilot;
pub mod backups;
mod consensus;
mod damage;
mod faults;
mod overload;
mod restore;
mod snapshot;
