//! The store through its public interface. `../stored` has the bytes of each released format.

mod acl;
mod bytes;
mod coordinates;
mod drain;
mod edits;
mod enrolment;
mod holders;
mod merge;
mod mesh;
mod model;
mod prepared;
mod purity;
mod replication;
mod restore;
mod rules;
mod shared_node;
mod state;
