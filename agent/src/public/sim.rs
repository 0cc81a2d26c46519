//! The public paths of the simulator.

pub use lictor_sim::{
    Bug, ByteDisk, Clock, CommittedCommand as Agreed, Death, Election, Endpoint, INVARIANTS, Invariant, Logs, MS,
    MountedFile as Mounted, Net, Node, Observation as Sight, Op, OpKind as Kind, OpResult as Ended, Plan, Position,
    Process, ReadMode as Mode, SECOND, Seen, Setup, Simulation as Storm, World, call, fault_names,
    violated_invariants as broken,
};
pub mod linear {
    pub use lictor_sim::linear::{Action, Operation, Violation, Window, check};
}
