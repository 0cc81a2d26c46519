//! Reads the snapshots and data directories that Consul wrote.
//!
//! - [`snapshot::unpack`] reads an archive of Consul or of lictor into a store, which is then restored like any other.
//!   For Consul's, a [`report::Report`] lists what the store lacks.
//! - [`data_dir`] turns a file of a Consul agent into a record of local state.
//!
//! Rows are decoded by the readers of the HTTP API, but not validated: Consul may hold what the API would refuse.
//! Nothing here opens a file.

pub mod bridge;
pub mod data_dir;
mod repair;
pub mod report;
pub mod snapshot;

/// The service that servers register for themselves. It is not migrated.
pub const SERVERS_SERVICE: &str = lictor_catalog::model::SERVERS_SERVICE;
