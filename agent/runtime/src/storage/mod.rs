//! The data directory, and the threads that write to it.

#[doc(hidden)]
pub mod backups;
pub mod datadir;
pub(crate) mod deferred;
pub mod disk;
pub(crate) mod duplicate;
pub(crate) mod hold;
pub mod keyring;
pub(crate) mod log_store;
pub(crate) mod peers;
pub mod records;
pub(crate) mod server_backups;
pub(crate) mod takeover;
pub mod tokens;
pub(crate) mod wan_peers;
pub mod writer;
