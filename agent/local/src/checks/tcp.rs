//! TCP checks: an established connection passes.

use super::address::Address;
use super::database::Database;
use super::kind::TlsOptions;
use super::probe::{Outcome, Probe, Verdict};
use lictor_catalog::Status;
use lictor_catalog::health::PRIMARY_SUFFIX;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// The target of a TCP check. With the URL of a database as its address, the check also speaks that protocol.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TcpCheck {
    /// `host:port`, or the URL of a unix socket or a database.
    pub address: String,
    pub use_tls: bool,
    pub tls: TlsOptions,
}

impl TcpCheck {
    pub(super) fn probe(&self, timeout: Duration) -> Probe {
        let address = Address::parse(&self.address);
        let database = address.database();
        let tls = (self.use_tls || database.is_some_and(Database::needs_tls)).then(|| self.tls.clone());
        let login = database.is_some_and(Database::has_password).then(|| self.address.clone().into());
        Probe::Tcp { address: address.to_string(), tls, timeout, expect: None, login }
    }

    pub(super) fn judge(&self, outcome: &Outcome) -> Verdict {
        let success = || format!("TCP connect {}: Success", Address::parse(&self.address));
        match outcome {
            Outcome::Connected => Verdict::of(Status::Passing, success()),
            Outcome::Primary => Verdict::of(Status::Passing, success() + PRIMARY_SUFFIX),
            Outcome::Denied(what) => Verdict::of(Status::Passing, format!("{}, but denied: {what}", success())),
            other => Verdict::failure(other),
        }
    }
}
