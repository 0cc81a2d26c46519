//! `sync docker`: keeps the containers of one engine registered with the local agent.
//!
//! [`runner`] reads the [`engine`] into an [`inventory::Inventory`], and [`instances`] converts each inspection.
//! [`marks`] recognizes the engine's instances, [`ownership`] decides which container gets an ID, [`mirror::Mirror`] computes the
//! differences to the agent's services, and [`agent`] writes them. Only `runner`, `dry_run`, `engine` and `agent` do I/O.

mod agent;
mod checks;
pub(crate) mod dry_run;
pub(crate) mod engine;
mod instances;
mod inventory;
mod labels;
#[cfg(feature = "malformed")]
pub(crate) mod malformed;
mod marks;
mod mirror;
mod objects;
mod ownership;
mod ports;
pub(crate) mod runner;
mod tag_labels;
#[cfg(test)]
mod tests;

use std::net::IpAddr;

#[derive(Default)]
pub(crate) struct Settings {
    /// The first part of an instance's default ID.
    pub(crate) host_name: String,
    pub(crate) all: bool,
    pub(crate) ip: Option<IpAddr>,
    pub(crate) internal: bool,
    pub(crate) tags: Vec<String>,
    pub(crate) tag_labels: Vec<String>,
    /// The `-source` flag. If set, every instance marked with it belongs to this sync, whichever engine it came from.
    pub(crate) source: Option<String>,
    pub(crate) no_tcp_check: bool,
    pub(crate) critical_when_stopped: bool,
}
impl Settings {
    fn source(&self) -> &str {
        self.source.as_deref().unwrap_or("default")
    }
}
