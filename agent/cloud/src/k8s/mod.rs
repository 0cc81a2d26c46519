//! A client of the Kubernetes API.

mod access;
mod kubeconfig;
mod plugin;
pub(crate) mod pods;
mod proxy;
#[cfg(test)]
mod tests;
mod watch;

pub use watch::{Cluster, Event, Key};

use serde_json::Value;

fn error_code(body: &[u8]) -> Option<String> {
    Some(serde_json::from_slice::<Value>(body).ok()?["reason"].as_str()?.to_owned())
}
