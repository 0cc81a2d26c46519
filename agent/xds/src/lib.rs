//! Configures Envoy proxies over delta xDS, without I/O.
//!
//! For each stream, a [`Decoder`] turns bytes into [`Request`]s for a [`Session`]. Whenever the proxy's
//! [`Snapshot`](lictor_mesh::Snapshot) changes, pass [`Resources::of`] it to [`Session::update`]. After either, send what
//! [`Session::response`] returns.
//!
//! Resources have Consul's names, since they appear in Envoy's metrics.

mod access_log;
mod clusters;
mod generator;
mod ingress;
mod listeners;
#[cfg(feature = "malformed")]
pub mod malformed;
mod mesh_gateway;
mod proto;
mod rbac;
mod request;
mod resources;
mod routes;
mod session;
mod sidecar;
mod terminating;
#[cfg(test)]
mod tests;
mod tls;

pub use request::{BadRequest, Decoder, Request, frame};
pub use resources::Resources;
pub use session::{Rejection, Session};
