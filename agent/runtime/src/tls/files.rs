//! The files that `tls` names, read and checked.

use lictor_api::ca::agents::validity;
use lictor_api::http::wire::rfc3339;
use lictor_base::cause::cause;
use lictor_config::TlsFace;
use rustls::crypto::{CryptoProvider, ring};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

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
    #[error("{}: {source}", path.display())]
    Unusable { path: PathBuf, source: rustls::Error },
    #[error("{}: the certificate has expired at {at}: put a new one there, and reload", path.display())]
    Expired { path: PathBuf, at: String },
    #[error("{}: the certificate expires in {days} days: put a new one in its place, and reload", path.display())]
    Waning { path: PathBuf, days: u64 },
    #[error("{}: the certificate is not valid before {from}: is this machine's clock right?", path.display())]
    TooEarly { path: PathBuf, from: String },
}

/// What one kind of port has.
#[derive(Clone, Debug, Default)]
pub(super) struct Found {
    pub(super) authorities: Vec<CertificateDer<'static>>,
    pub(super) own: Option<Own>,
}

/// The agent's certificate and its key.
#[derive(Clone, Debug)]
pub(super) struct Own {
    path: PathBuf,
    pub(super) key: Arc<CertifiedKey>,
    not_before: u64,
    pub(super) not_after: u64,
}

impl Own {
    fn new(
        path: PathBuf,
        chain: Vec<CertificateDer<'static>>,
        key: PrivateKeyDer<'static>,
        provider: &CryptoProvider,
    ) -> Result<Self, TlsError> {
        let valid = chain.first().and_then(|certificate| validity(certificate));
        let (not_before, not_after) = valid.ok_or_else(|| TlsError::NoCertificate { path: path.clone() })?;
        match CertifiedKey::from_der(chain, key, provider) {
            Ok(paired) => Ok(Self { path, key: Arc::new(paired), not_before, not_after }),
            Err(source) => Err(TlsError::Unusable { path, source }),
        }
    }

    /// The certificate that servers gave to this agent, in DER, and its key in SEC 1 form.
    pub(super) fn given(certificate: &[u8], key: &[u8]) -> Result<Self, TlsError> {
        let chain = vec![CertificateDer::from(certificate.to_vec())];
        let key = PrivateKeyDer::Sec1(key.to_vec().into());
        Self::new(PathBuf::from("the certificate from the servers"), chain, key, &ring::default_provider())
    }

    /// Why others do not accept it at this time.
    pub(super) fn invalid(&self, unix_s: u64) -> Option<TlsError> {
        let path = self.path.clone();
        match unix_s {
            now if now >= self.not_after => Some(TlsError::Expired { path, at: rfc3339(self.not_after * 1000) }),
            now if now < self.not_before => Some(TlsError::TooEarly { path, from: rfc3339(self.not_before * 1000) }),
            _ => None,
        }
    }

    /// Whether the last tenth of its life has begun, and how many days of it are left.
    pub(super) fn waning(&self, unix_s: u64) -> Option<TlsError> {
        let left = self.not_after.saturating_sub(unix_s);
        let wanes = left < self.not_after.saturating_sub(self.not_before) / 10;
        wanes.then(|| TlsError::Waning { path: self.path.clone(), days: left / (24 * 3600) })
    }
}

fn read(path: &Path) -> Result<Vec<u8>, TlsError> {
    std::fs::read(path).map_err(|source| TlsError::Read { path: path.to_owned(), source })
}

fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let found = CertificateDer::pem_slice_iter(&read(path)?).collect::<Result<Vec<_>, _>>().unwrap_or_default();
    if found.is_empty() { Err(TlsError::NoCertificate { path: path.to_owned() }) } else { Ok(found) }
}

fn authorities(face: &TlsFace) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let mut files: Vec<PathBuf> = face.ca_file.iter().cloned().collect();
    if let Some(directory) = &face.ca_path {
        let failed = |source| TlsError::Read { path: directory.clone(), source };
        let entries = std::fs::read_dir(directory).and_then(Iterator::collect::<io::Result<Vec<_>>>).map_err(failed)?;
        files.extend(entries.into_iter().map(|entry| entry.path()).filter(|path| path.is_file()));
    }
    let mut found = Vec::new();
    for file in files {
        found.extend(certificates(&file)?);
    }
    Ok(found)
}

fn own((certificate, key): &(PathBuf, PathBuf), provider: &CryptoProvider) -> Result<Own, TlsError> {
    let chain = certificates(certificate)?;
    let secret = PrivateKeyDer::from_pem_slice(&read(key)?).or(Err(TlsError::NoKey { path: key.clone() }))?;
    Own::new(certificate.clone(), chain, secret, provider).map_err(|error| match error {
        TlsError::Unusable { source: rustls::Error::InconsistentKeys(_), .. } => {
            TlsError::OtherKey { certificate: certificate.clone(), key: key.clone() }
        }
        error => error,
    })
}

impl Found {
    pub(super) fn read(face: &TlsFace, provider: &CryptoProvider) -> Result<Self, TlsError> {
        let own = face.own.as_ref().map(|files| own(files, provider)).transpose()?;
        Ok(Self { authorities: authorities(face)?, own })
    }
}
