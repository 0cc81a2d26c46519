//! The lictor agent: gossip, checks, local state, consensus, and the interfaces around them. See `ARCHITECTURE.md`.

pub mod acl;
mod act;
pub mod agent;
pub mod archive;
mod backoff;
pub mod ca;
pub mod call;
pub mod cause;
pub mod checks;
pub mod cli;
pub mod config;
pub mod consensus;
pub mod effect;
mod escape;
pub mod event;
pub mod extension;
pub mod facts;
pub mod forward;
pub mod gossip;
pub mod http;
pub mod hub;
pub mod json;
pub mod local;
#[cfg(feature = "malformed")]
pub mod malformed;
pub mod meta;
pub mod metrics;
pub mod nearest;
pub mod order;
pub mod origin;
pub mod owned;
mod redact;
pub mod rng;
pub mod rpc;
pub mod runtime;
pub mod server;
#[cfg(feature = "sim")]
pub mod sim;
mod tasks;
pub mod time;
pub mod unserved;
mod version;
pub mod view;
