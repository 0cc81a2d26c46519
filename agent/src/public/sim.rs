//! The public paths of the simulator.

pub use lictor_sim::{
    Agreed, Bug, ByteDisk, Clock, Death, Election, Ended, Endpoint, INVARIANTS, Invariant, Kind, Logs, MS, Mode,
    Mounted, Net, Node, Op, Plan, Position, Process, SECOND, Seen, Setup, Sight, Storm, World, broken, call,
    fault_names,
};
pub mod linear {
    pub use lictor_sim::linear::{Action, Operation, Violation, Window, check};
}
