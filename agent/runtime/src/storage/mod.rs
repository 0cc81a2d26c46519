//! The data directory, and the threads that write to it.
//!
//! Start at `datadir`, which locks the directory and lists its files. Two threads do the frequent writes. Each puts all
//! that is queued into one transaction, and neither retries a failed sync:
//!
//! - `disk` writes a server's log store, which `log_store` opens. Its format belongs to `lictor_consensus`.
//! - `writer` writes the local services and checks to `records`. It also retries the small files that a full disk has
//!   refused, which wait in `deferred`.
//!
//! `peers`, `wan_peers`, `keyring`, `tokens`, `hold`, `bootstrap_permit` and `duplicate` read and write small files.
//! `backups` manages a directory of snapshots, and `server_backups` arranges a server's own. `takeover` converts the
//! data directory of a Consul agent, and leaves Consul's files as they are.

pub mod backups;
pub mod bootstrap_permit;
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
