//! Services and data from Docker, Kubernetes and Consul.

pub mod docker;
pub mod kubernetes;
mod migrate;
