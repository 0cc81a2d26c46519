//! The files that `tls` names, read and checked.

use lictor_api::ca::agents::validity;
use lictor_api::http::wire::rfc3339;
use lictor_base::cause::cause;
use lictor_config::ListenerTls;
use lictor_pki::{KeyError, PrivateKey, TrustStore, Usage, describe};
use rustls::CertificateError;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, UnixTime};
use rustls::sign::CertifiedKey;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

/// Maximum depth of subdirectories below `ca_path`.
const DEPTH_MAX: usize = 8;

/// Why TLS cannot be used as configured.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    #[error("{0}")]
    Incomplete(String),
    #[error("{}: cannot be read: {}", path.display(), cause(source))]
    Read { path: PathBuf, source: io::Error },
    #[error("{}: holds no certificate in PEM form", path.display())]
    NoCertificate { path: PathBuf },
    #[error("{}: holds no private key in PEM form", path.display())]
    NoKey { path: PathBuf },
    #[error("{} and {}: the key is not that of the certificate", certificate.display(), key.display())]
    OtherKey { certificate: PathBuf, key: PathBuf },
    #[error("{}: {}", path.display(), describe(source))]
    Unusable { path: PathBuf, source: rustls::Error },
    #[error("{}: the certificate has expired at {at}: put a new one there, and reload", path.display())]
    Expired { path: PathBuf, at: String },
    #[error("{}: the certificate expires in {days} days: put a new one in its place, and reload", path.display())]
    Waning { path: PathBuf, days: u64 },
    #[error("{}: the certificate is not valid before {from}: is this machine's clock right?", path.display())]
    TooEarly { path: PathBuf, from: String },
    #[error("the CA certificate expires at {at}: replace the CA, and all certificates that it has signed")]
    AuthorityExpiring { at: String },
    #[error("the CA certificate has expired at {at}: replace the CA, and all certificates that it has signed")]
    AuthorityExpired { at: String },
}

/// The CAs and the certificate of one kind of port.
#[derive(Clone, Debug, Default)]
pub(super) struct PortFiles {
    pub(super) authorities: Vec<CertificateDer<'static>>,
    pub(super) own: Option<OwnCertificate>,
}

/// The agent's certificate and its key.
#[derive(Clone, Debug)]
pub(super) struct OwnCertificate {
    path: PathBuf,
    pub(super) key: Arc<CertifiedKey>,
    pub(super) not_before: u64,
    pub(super) not_after: u64,
}

impl OwnCertificate {
    fn new(path: PathBuf, chain: Vec<CertificateDer<'static>>, key: &PrivateKey) -> Result<Self, TlsError> {
        let valid = chain.first().and_then(|certificate| validity(certificate));
        let (not_before, not_after) = valid.ok_or_else(|| TlsError::NoCertificate { path: path.clone() })?;
        match key.certified(chain) {
            Ok(paired) => Ok(Self { path, key: Arc::new(paired), not_before, not_after }),
            Err(source) => Err(TlsError::Unusable { path, source }),
        }
    }

    /// The certificate that servers gave to this agent, in DER, and its key in SEC 1 form.
    pub(super) fn issued(certificate: &[u8], key: &[u8]) -> Result<Self, TlsError> {
        let chain = vec![CertificateDer::from(certificate.to_vec())];
        let path = PathBuf::from("the certificate from the servers");
        match PrivateKey::from_der(&PrivateKeyDer::Sec1(key.into())) {
            Ok(key) => Self::new(path, chain, &key),
            Err(error) => Err(TlsError::Unusable { path, source: error.into() }),
        }
    }

    /// An error if the certificate has expired, or is not valid yet, at `unix_s`.
    pub(super) fn invalid(&self, unix_s: u64) -> Option<TlsError> {
        let path = self.path.clone();
        match unix_s {
            now if now >= self.not_after => Some(TlsError::Expired { path, at: rfc3339(self.not_after * 1000) }),
            now if now < self.not_before => Some(TlsError::TooEarly { path, from: rfc3339(self.not_before * 1000) }),
            _ => None,
        }
    }

    /// An error with the remaining days, if the certificate is in the last tenth of its lifetime.
    pub(super) fn expiring(&self, unix_s: u64) -> Option<TlsError> {
        let left = self.not_after.saturating_sub(unix_s);
        let is_expiring = expires_soon((self.not_before, self.not_after), unix_s);
        is_expiring.then(|| TlsError::Waning { path: self.path.clone(), days: left / (24 * 3600) })
    }
}

/// Whether a certificate is in the last tenth of its life.
pub(crate) const fn expires_soon((not_before, not_after): (u64, u64), unix_s: u64) -> bool {
    unix_s < not_after && not_after - unix_s < not_after.saturating_sub(not_before) / 10
}

fn read(path: &Path) -> Result<Vec<u8>, TlsError> {
    lictor_base::input::read_file(path).map_err(|source| TlsError::Read { path: path.to_owned(), source })
}

fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let found = lictor_pki::certificates(&read(path)?);
    if found.is_empty() { Err(TlsError::NoCertificate { path: path.to_owned() }) } else { Ok(found) }
}

/// The files in a directory and its subdirectories, sorted. Links to directories are not followed.
///
/// # Errors
/// When the directory itself cannot be read.
pub fn files_below(directory: &Path) -> io::Result<Vec<PathBuf>> {
    fn walk(directory: &Path, depth: usize, files: &mut Vec<PathBuf>) -> io::Result<()> {
        for entry in std::fs::read_dir(directory)? {
            let path = entry?.path();
            if path.is_file() {
                files.push(path);
            } else if depth < DEPTH_MAX && !path.is_symlink() {
                let _unreadable = walk(&path, depth + 1, files);
            }
        }
        Ok(())
    }
    let mut files = Vec::new();
    walk(directory, 0, &mut files)?;
    files.sort();
    Ok(files)
}

fn authorities(port_config: &ListenerTls) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let mut found = port_config.ca_file.as_deref().map(certificates).transpose()?.unwrap_or_default();
    if let Some(directory) = &port_config.ca_path {
        for file in files_below(directory).map_err(|source| TlsError::Read { path: directory.clone(), source })? {
            match certificates(&file) {
                Ok(certificates) => found.extend(certificates),
                Err(error) if file.parent() == Some(directory) => return Err(error),
                // A subdirectory may also hold other files, such as keys.
                Err(_) => {}
            }
        }
    }
    match port_config.ca_file.as_ref().or(port_config.ca_path.as_ref()) {
        Some(path) if !found.is_empty() && TrustStore::new(&found).is_empty() => {
            Err(TlsError::Unusable { path: path.clone(), source: CertificateError::BadEncoding.into() })
        }
        _ => Ok(found),
    }
}

/// A certificate chain and its key, from their files.
pub fn identity(files: &(PathBuf, PathBuf)) -> Result<Arc<CertifiedKey>, TlsError> {
    own(files).map(|own| own.key)
}

fn own((certificate, key): &(PathBuf, PathBuf)) -> Result<OwnCertificate, TlsError> {
    let chain = certificates(certificate)?;
    let secret = PrivateKey::from_pem(&String::from_utf8_lossy(&read(key)?)).map_err(|error| match error {
        KeyError::Missing => TlsError::NoKey { path: key.clone() },
        error => TlsError::Unusable { path: key.clone(), source: error.into() },
    })?;
    OwnCertificate::new(certificate.clone(), chain, &secret).map_err(|error| match error {
        TlsError::Unusable { source: rustls::Error::InconsistentKeys(_), .. } => {
            TlsError::OtherKey { certificate: certificate.clone(), key: key.clone() }
        }
        error => error,
    })
}

impl PortFiles {
    pub(super) fn read(port_config: &ListenerTls) -> Result<Self, TlsError> {
        let own = port_config.own.as_ref().map(own).transpose()?;
        Ok(Self { authorities: authorities(port_config)?, own })
    }

    /// Verifies the agent's chain as a server's, with these CAs. `None` without a certificate.
    pub(super) fn verify_own(&self, unix_s: u64) -> Option<Result<(), rustls::Error>> {
        let (certificate, intermediates) = self.own.as_ref()?.key.cert.split_first()?;
        let now = UnixTime::since_unix_epoch(Duration::from_secs(unix_s));
        Some(TrustStore::new(&self.authorities).verify(certificate, intermediates, Usage::Server, now))
    }

    /// A defect of the agent's chain for which every peer that trusts the same CAs will refuse it.
    pub(super) fn defect(&self, unix_s: u64) -> Option<TlsError> {
        let own = self.own.as_ref()?;
        match self.verify_own(unix_s)? {
            Err(
                source @ rustls::Error::InvalidCertificate(CertificateError::Other(_) | CertificateError::BadSignature),
            ) => Some(TlsError::Unusable { path: own.path.clone(), source }),
            // Peers may trust other CAs, a client agent needs no `serverAuth`, and expiry is reported separately.
            _ => None,
        }
    }
}
