//! Simulated clusters: simulation runs, in which every invariant is checked, and defined situations. A failed test
//! prints the command that replays its seed. `LICTOR_CONSENSUS=paxos` runs all of it with the other engine.

mod brake;
mod bugs;
mod cluster;
mod conditions;
mod damage;
mod disk;
mod drain;
mod failover;
mod invariants;
mod large;
mod leave;
mod locks;
mod losses;
mod mesh;
mod one_server;
mod partial;
mod plain;
mod provoke;
mod recovery;
mod rename;
mod replay;
mod snapshot;
mod starvation;
mod storm;
mod tokens;
mod wan;
