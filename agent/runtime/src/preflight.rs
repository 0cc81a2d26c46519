//! The checks of a start that need no socket and change no file. `lictor validate` runs them too.

use crate::os::{support, unix_socket};
use crate::serve::dns::{self, DomainError};
use crate::tls::{self, TlsError};
use lictor_config::{HttpAddr, Resolved};
use std::path::PathBuf;

/// Why an agent does not start with a configuration.
#[derive(Debug, thiserror::Error)]
pub enum PreflightError {
    #[error(transparent)]
    Domain(#[from] DomainError),
    #[error("addresses.http: {} cannot be a unix socket: {cause}; choose another path", path.display())]
    Socket { path: PathBuf, cause: std::io::Error },
    #[error(transparent)]
    Tls(#[from] TlsError),
    #[error("{0}")]
    Unsupported(&'static str),
}

impl PreflightError {
    /// Whether the same configuration may work on another machine.
    pub const fn is_local(&self) -> bool {
        matches!(self, Self::Tls(TlsError::Read { .. }) | Self::Unsupported(_))
    }
}

/// Checks whether an agent could start with `config`, without binding a port or changing a file.
///
/// # Errors
/// The first [`PreflightError`]. Files are read last, so that a missing one hides no wrong setting.
pub fn check(config: &Resolved) -> Result<(), PreflightError> {
    dns::settings(&config.dns_config, config)?;
    if let Some(problem) = support::unsupported_setting(config) {
        return Err(PreflightError::Unsupported(problem));
    }
    for address in &config.addresses.http {
        if let HttpAddr::Unix(path) = address {
            unix_socket::check_path(path).map_err(|cause| PreflightError::Socket { path: path.clone(), cause })?;
        }
    }
    Ok(tls::check(&config.tls)?)
}
