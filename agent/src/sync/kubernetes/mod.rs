//! `sync kubernetes`: keeps the Services of one cluster on one node of the catalog.
//!
//! [`runner`] holds the node's lock and feeds watches into a [`source::Source`]. [`instances`] converts each changed
//! Service, [`mirror::Mirror`] computes the differences, and [`catalog`] writes them. Only `runner`, `cluster` and
//! `catalog` do I/O.

mod annotations;
mod catalog;
mod cluster;
mod instances;
#[cfg(feature = "malformed")]
pub(crate) mod malformed;
mod mirror;
mod names;
mod objects;
pub(crate) mod runner;
mod source;
mod status;
#[cfg(test)]
mod tests;

use std::net::SocketAddr;

#[derive(Default)]
pub(crate) struct Settings {
    pub(crate) kubeconfig: Option<String>,
    pub(crate) node: String,
    pub(crate) allowed: Vec<String>,
    pub(crate) denied: Vec<String>,
    pub(crate) annotated_only: bool,
    pub(crate) no_suffix: bool,
    pub(crate) tag: String,
    pub(crate) critical_when_stopped: bool,
    pub(crate) metrics: Option<SocketAddr>,
}

impl Settings {
    fn includes(&self, namespace: &String) -> bool {
        let by_default = self.allowed.is_empty() && !matches!(namespace.as_str(), "kube-system" | "kube-public");
        (by_default || self.allowed.contains(namespace)) && !self.denied.contains(namespace)
    }
}
