//! TCP checks: an established connection passes.

use super::kind::TlsOptions;
use super::probe::{Outcome, Probe, Verdict};
use super::protocol::{Database, without_credentials};
use lictor_catalog::Status;
use serde::{Deserialize, Serialize};
use std::time::Duration;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TcpCheck {
    /// `host:port`
    pub address: String,
    pub use_tls: bool,
    pub tls: TlsOptions,
}

impl TcpCheck {
    pub(super) fn probe(&self, timeout: Duration) -> Probe {
        let use_tls =
            self.use_tls || matches!(Database::parse(&self.address), Ok(Some(database)) if database.needs_tls());
        Probe::Tcp { address: without_credentials(&self.address), tls: use_tls.then(|| self.tls.clone()), timeout }
    }

    pub(super) fn judge(&self, outcome: &Outcome) -> Verdict {
        match outcome {
            Outcome::Connected => {
                Verdict::of(Status::Passing, format!("TCP connect {}: Success", without_credentials(&self.address)))
            }
            other => Verdict::failure(other),
        }
    }
}
