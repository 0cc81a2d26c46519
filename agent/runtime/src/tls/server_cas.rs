//! The CAs that an invited agent has from the servers. They verify only servers, in place of `ca_file` until that is edited.

use super::{Tls, TlsError};
use crate::os::clock;
use lictor_api::ca::pem;
use lictor_config::Resolved;
use lictor_pki::{TrustStore, validity};
use rustls::pki_types::CertificateDer;
use serde::{Deserialize, Serialize};
use std::io;
use std::path::Path;

const FORMAT: u32 = 1;
/// Maximum size of the CAs that a server sends, in bytes. A system's bundle would not fit into the response.
const ADVERTISED_MAX: usize = 16 << 10;

/// The CAs that the servers have sent, as they are persisted. The certificates are in PEM.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub struct ServerCas {
    format: u32,
    /// The configured CAs at the time when `trusted` arrived. Once they change, `trusted` no longer applies.
    configured: String,
    trusted: String,
    /// CRC32C of `trusted`.
    checksum: u32,
}

impl ServerCas {
    /// The name of the file in the data directory that persists these CAs.
    pub const FILE: &str = "server-cas.json";

    /// Trusts the `advertised` CAs, and any configured CA that is newer than all of them: the operator is adding it.
    fn new(configured: &[CertificateDer<'static>], mut advertised: Vec<CertificateDer<'static>>) -> Self {
        let newest = advertised.iter().filter_map(|authority| validity(authority)).max();
        advertised.extend(configured.iter().filter(|authority| validity(authority) > newest).cloned());
        let trusted = pem::certificates(&advertised);
        Self {
            format: FORMAT,
            configured: pem::certificates(configured),
            checksum: crc32c::crc32c(trusted.as_bytes()),
            trusted,
        }
    }

    /// Reads the saved CAs. A file that cannot be used is ignored, with a warning.
    pub fn load(data_dir: &Path) -> Self {
        let path = data_dir.join(Self::FILE);
        let saved = match std::fs::read(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Self::default(),
            read => read.ok().and_then(|text| serde_json::from_slice::<Self>(&text).ok()),
        };
        let is_intact =
            |saved: &Self| saved.format == FORMAT && saved.checksum == crc32c::crc32c(saved.trusted.as_bytes());
        saved.filter(is_intact).unwrap_or_else(|| {
            tracing::warn!(
                "{} cannot be read, so ca_file applies until the servers have sent their CAs",
                path.display()
            );
            Self::default()
        })
    }

    /// The CAs that verify servers for an agent with these in its configuration.
    pub fn in_place_of(&self, configured: &[CertificateDer<'static>]) -> Vec<CertificateDer<'static>> {
        let applies = !self.trusted.is_empty() && self.configured == pem::certificates(configured);
        if applies { lictor_pki::certificates(self.trusted.as_bytes()) } else { configured.to_vec() }
    }
}

impl Tls {
    /// As [`Tls::new`], with the CAs that servers have sent to this agent.
    pub fn of_agent(config: &Resolved) -> Result<Self, TlsError> {
        let tls = Self::new(&config.tls)?;
        if let (Some(dir), Some(_)) = (&config.data_dir, &config.auto_config.introduction) {
            tls.change(|material| material.server_cas = ServerCas::load(dir))?;
            let material = tls.material();
            if material.server_authorities() != material.rpc.authorities {
                tracing::info!(
                    "the CAs in {} verify the servers, in place of ca_file",
                    dir.join(ServerCas::FILE).display()
                );
            }
        }
        Ok(tls)
    }

    /// The CAs that this server sends to agents. Empty if agents that trusted only these would refuse this server.
    pub(crate) fn advertised_cas(&self) -> Vec<Vec<u8>> {
        let files = self.material().rpc.clone();
        let fits = files.authorities.iter().map(|authority| authority.len()).sum::<usize>() <= ADVERTISED_MAX;
        if !fits || files.verify_own(clock::unix_ms() / 1000) != Some(Ok(())) {
            return Vec::new();
        }
        files.authorities.iter().map(|authority| authority.to_vec()).collect()
    }

    /// Verifies servers with the CAs that one of them has sent. Returns them if they are new.
    pub(crate) fn adopt_server_cas(&self, advertised: Vec<Vec<u8>>) -> Result<Option<ServerCas>, TlsError> {
        let advertised: Vec<_> = advertised.into_iter().map(CertificateDer::from).collect();
        if TrustStore::new(&advertised).is_empty() {
            return Ok(None);
        }
        let new = ServerCas::new(&self.material().rpc.authorities, advertised);
        if new.trusted == pem::certificates(&self.material().server_authorities()) {
            return Ok(None);
        }
        self.change(|material| material.server_cas = new.clone())?;
        Ok(Some(new))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use lictor_api::ca::agents::{CaOptions, generate_ca};

    fn authority(unix_s: u64) -> Vec<CertificateDer<'static>> {
        let ca = generate_ca(&CaOptions { days: 10, ..CaOptions::default() }, unix_s).unwrap();
        lictor_pki::certificates(ca.certificate.as_bytes())
    }

    #[test]
    fn the_cas_of_the_servers_apply_until_the_file_is_edited() {
        let [old, new, other] = [10_000, 20_000, 5_000].map(authority);
        let saved = ServerCas::new(&old, new.clone());
        assert_eq!(saved.in_place_of(&old), new);
        assert_eq!(saved.in_place_of(&other), other);
    }

    #[test]
    fn a_ca_that_the_servers_do_not_have_yet_stays_trusted() {
        let [old, new] = [10_000, 20_000].map(authority);
        let both = [old.clone(), new].concat();
        assert_eq!(ServerCas::new(&both, old).in_place_of(&both), both);
    }

    #[test]
    fn the_first_format_is_read_and_a_damaged_file_is_ignored() {
        let dir = tempfile::tempdir().unwrap();
        let stored = r#"{"format":1,"configured":"","trusted":"123456789","checksum":3808858755}"#;
        for (text, trusted) in [(stored, "123456789"), (&stored.replace("123", "124"), ""), ("", "")] {
            std::fs::write(dir.path().join(ServerCas::FILE), text).unwrap();
            assert_eq!(ServerCas::load(dir.path()).trusted, trusted);
        }
    }
}
