//! Checks from other machines, and reports of callers.

pub(crate) mod leader;
pub mod monitor;
pub mod protection;
pub(crate) mod reports;
pub mod state;
pub mod verdicts;
