//! The whole binary over real sockets and a real disk, at its default ports on addresses of 127.0.0.0/8.
//! `LICTOR_CONSENSUS=paxos` runs all of it with the other engine.
//! `LICTOR_AGENT_BINARY` gives the absolute path of another program for the agents, such as an earlier release.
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
mod client_cache;
mod cloud;
mod cluster;
mod connect;
mod consensus;
mod coordinates;
#[cfg(target_os = "linux")]
mod cost;
mod damage;
mod dashboard;
mod debug;
mod dev;
mod dig;
mod discovery;
mod docker;
mod doctor;
mod drain;
mod endpoint;
mod enrolment;
mod envoy;
mod events;
mod exposure;
mod faults;
mod full_disk;
mod gateways;
mod gossip_keys;
mod gossip_trust;
mod health;
mod host;
mod inputs;
mod json_log;
mod kubernetes;
mod large;
mod limits;
mod lock_command;
mod locks;
mod login;
#[cfg(target_os = "linux")]
mod manual;
mod mesh;
mod mesh_wan;
mod migrate;
mod monitors;
mod narrow_tokens;
mod neighbours;
mod openapi;
mod operate;
mod overload;
mod page;
mod port;
mod prepared;
mod production;
mod registry;
mod relay;
mod released_data;
mod released_host;
mod reload;
mod rename;
mod road;
mod secure;
mod secure_ops;
mod secure_wan;
mod sidecar;
mod snapshot;
mod sockets_and_files;
mod stand_in;
mod tls;
mod troubles;
mod txn;
mod ui;
mod wan;
mod watch;
