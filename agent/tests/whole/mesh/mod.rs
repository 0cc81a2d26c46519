//! The service mesh in one datacenter. `sidecar::mesh` tests the built-in proxy.

mod connect;
pub mod envoy;
mod redirect;
mod registration;
