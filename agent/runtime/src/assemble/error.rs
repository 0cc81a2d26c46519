//! Why an agent does not start.

use crate::background::enrol::AutoConfigError;
use crate::net::sockets::BindError;
use crate::preflight::PreflightError;
use crate::reload::ApplyError;
use crate::storage::datadir::DataDirError;
use crate::storage::duplicate::DuplicateError;
use crate::storage::keyring::KeyringFileError;
use crate::storage::log_store::LogStoreError;
use crate::storage::records::RecordsError;
use crate::storage::takeover::TakeoverError;
use crate::storage::tokens::TokenFileError;
use crate::telemetry::audit::AuditError;
use crate::telemetry::log::LogError;
use crate::tls::TlsError;
use lictor_core::server::role::RoleStartError;
use lictor_gossip::KeyLengthError;
use std::io;

/// Why an agent does not start. The variants are in the order of the start.
#[derive(Debug, thiserror::Error)]
pub(crate) enum StartError {
    #[error(transparent)]
    Log(#[from] LogError),
    #[error("cannot create threads: {0}")]
    Runtime(io::Error),
    #[error("signals cannot be waited for: {0}")]
    Signals(io::Error),
    /// The configuration is not valid with the machine's new address, or with the settings from the servers. The text is
    /// that of the `ConfigSource`.
    #[error("{0}")]
    Config(String),
    #[error(transparent)]
    Enrol(#[from] AutoConfigError),
    #[error(transparent)]
    Preflight(#[from] PreflightError),
    #[error("cannot generate random data: {0}")]
    Random(io::Error),
    #[error(transparent)]
    DataDir(#[from] DataDirError),
    #[error(transparent)]
    Keyring(#[from] KeyringFileError),
    #[error(transparent)]
    Tokens(#[from] TokenFileError),
    #[error(transparent)]
    Tls(#[from] TlsError),
    #[error(transparent)]
    Bind(#[from] BindError),
    /// The data directory is a copy of a running server's.
    #[error(transparent)]
    Duplicate(#[from] DuplicateError),
    #[error(transparent)]
    LogStore(#[from] LogStoreError),
    /// The log store is readable, but consensus cannot start from its content.
    #[error(transparent)]
    Role(#[from] RoleStartError),
    #[error(transparent)]
    Records(#[from] RecordsError),
    #[error(transparent)]
    Takeover(#[from] TakeoverError),
    #[error("encrypt: {0}")]
    GossipKey(#[from] KeyLengthError),
    #[error("cannot create a thread: {0}")]
    Thread(io::Error),
    #[error(transparent)]
    Audit(#[from] AuditError),
    /// A reloadable setting cannot be applied.
    #[error(transparent)]
    Reloadable(#[from] ApplyError),
    /// A socket is bound, but cannot be cloned or registered with tokio.
    #[error("a socket cannot be used: {0}")]
    Socket(io::Error),
}
