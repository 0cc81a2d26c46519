//! The clock, the process's limits and children, and the service manager.

pub mod clock;
pub mod lack;
pub mod limits;
pub mod machine;
pub mod manager;
pub mod process;
