//! The whole binary over real sockets and a real disk, at its default ports on addresses of 127.0.0.0/8.
//! `LICTOR_CONSENSUS=paxos` runs all of it with the other engine.
#![expect(unreachable_pub, reason = "a test binary has no outside")]
#![allow(clippy::unwrap_used, reason = "helpers of tests are tests")]

mod access;
mod advisories;
mod audit;
mod autopilot;
mod backups;
mod bad_input;
mod browser;
mod certificates;
mod checks;
mod cli;
mod cloud;
mod cluster;
mod connect;
mod consensus;
mod coordinates;
#[cfg(target_os = "linux")]
mod cost;
mod dashboard;
mod debug;
mod dev;
mod dig;
mod discovery;
mod doctor;
mod drain;
mod endpoint;
mod enrolment;
mod events;
mod exposure;
mod faces;
mod faults;
mod gossip_keys;
mod gossip_trust;
mod host;
mod inputs;
mod json_log;
mod large;
mod limits;
mod lock_command;
mod locks;
mod login;
mod migrate;
mod narrow_tokens;
mod neighbours;
mod openapi;
mod operate;
mod page;
mod parts;
mod port;
mod prepared;
mod production;
mod reload;
mod rename;
mod road;
mod secure;
mod secure_ops;
mod sidecar;
mod snapshot;
mod stand_in;
mod tls;
mod troubles;
mod txn;
mod ui;
mod watch;
