//! Loads the certificates of a gateway's listeners, and selects one for each handshake.

use arc_swap::ArcSwap;
use lictor_base::cause::cause;
use lictor_base::time::format_duration;
use lictor_catalog::acme::{AcmeCertificate, AcmeRow};
use lictor_catalog::mesh::gateway::{CertificateSource, Listener, Report, Table};
use lictor_catalog::model::Status;
use lictor_pki::{KeyError, PrivateKey};
use lictor_runtime::os::clock;
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::{Duration, SystemTime};
use std::{fs, io};
use x509_parser::extensions::GeneralName;

/// Maximum size of a file, in bytes.
const FILE_MAX: u64 = 1 << 20;
const DAY: u64 = 24 * 60 * 60;
// A certificate's end is reported this long before, or at this fraction of its lifetime if that is later.
const WARNING: (u64, u64) = (14 * DAY, 6);
const FAILURE: (u64, u64) = (3 * DAY, 12);

#[derive(Debug)]
pub(super) struct Certificate {
    key: Arc<CertifiedKey>,
    /// The DNS names, in lower case.
    pub(super) names: Vec<String>,
    /// The start and the end of its validity, in seconds since 1970.
    pub(super) validity: (u64, u64),
}

/// Why a certificate cannot be used. The texts name no path, since every reader of the service sees them.
#[derive(Debug, thiserror::Error)]
pub(super) enum LoadError {
    #[error("its {0} file cannot be read: {cause}", cause = cause(.1))]
    File(&'static str, io::Error),
    #[error("its chain is empty or damaged")]
    Chain,
    #[error("its key is unusable: {0}")]
    Key(#[from] KeyError),
    #[error("its key belongs to another certificate")]
    Mismatch,
    /// Has the start of its validity, in seconds since 1970.
    #[error("the new one is not valid yet")]
    Early(u64),
    #[error("it is unusable: {0}")]
    Unusable(rustls::Error),
}

/// The size and the modification time of the chain's and the key's file; `None` for one that is missing.
type Stamps = [Option<(u64, SystemTime)>; 2];

struct Slot {
    source: CertificateSource,
    stamps: Stamps,
    /// The last pair that could be loaded. It stays in use while a newer one is damaged or half written.
    certificate: Option<Arc<Certificate>>,
    error: Option<LoadError>,
    /// Whether `error` has outlasted one check, and so is more than a renewal in progress.
    is_error_lasting: bool,
}

/// The certificates of all listeners.
#[derive(Default)]
pub(super) struct Certificates {
    /// The certificates of config entries, by whether they are files, and their names.
    slots: BTreeMap<(bool, String), Slot>,
    /// The certificates from ACME, by host. Each stays until it expires, even if the servers lose its row or route.
    automatic: BTreeMap<String, (Issued, Arc<Certificate>)>,
}

/// A certificate from ACME, with the directory of its CA.
#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Issued {
    pub(super) directory: String,
    pub(super) certificate: Arc<AcmeCertificate>,
}

impl Certificates {
    /// Loads the certificates of a table that are new or have changed.
    pub(super) fn update(&mut self, table: &Table) {
        let mut previous = std::mem::take(&mut self.slots);
        for source in table.listeners.values().flat_map(|listener| &listener.tls).flat_map(|tls| &tls.certificates) {
            self.slots.entry(key_of(source)).or_insert_with_key(|key| match previous.remove(key) {
                Some(slot) if slot.source == *source => slot,
                old => {
                    let certificate = old.and_then(|slot| slot.certificate);
                    let source = source.clone();
                    let mut slot =
                        Slot { source, stamps: [None; 2], certificate, error: None, is_error_lasting: false };
                    slot.load();
                    slot
                }
            });
        }
    }

    /// Takes the certificates that the rows have for the table's hosts. That of another CA serves until the present one has
    /// issued its own.
    pub(super) fn update_automatic<'a>(&mut self, table: &Table, rows: impl Iterator<Item = &'a AcmeRow>) {
        let hosts = table.listeners.values().flat_map(Listener::acme_hosts);
        let directories = HashMap::<_, _>::from_iter(hosts.map(|(directory, host)| (host, directory)));
        let now = clock::unix_ms() / 1000;
        self.automatic.retain(|host, (_, held)| directories.contains_key(&**host) || now < held.validity.1);
        for row in rows {
            let Some((new, wanted)) = row.certificate.as_ref().zip(directories.get(&*row.host)) else { continue };
            let is_better = |Issued { directory, certificate }: &Issued| match *directory == row.directory {
                // A restore may bring back an older one.
                true => new.validity.0 > certificate.validity.0,
                false => row.directory == *wanted && now < new.validity.1,
            };
            if self.automatic(&row.host).is_none_or(is_better) {
                let issued = Issued { directory: row.directory.clone(), certificate: Arc::new(new.clone()) };
                self.add_automatic(row.host.clone(), issued);
            }
        }
    }

    pub(super) fn add_automatic(&mut self, host: String, issued: Issued) {
        // The gateway that has obtained it has checked it.
        if let Ok(parsed) = Certificate::new(&issued.certificate.chain, issued.certificate.key.reveal()) {
            self.automatic.insert(host, (issued, Arc::new(parsed)));
        }
    }

    pub(super) fn automatic(&self, host: &str) -> Option<&Issued> {
        self.automatic.get(host).map(|(issued, _)| issued)
    }

    pub(super) fn all_automatic(&self) -> BTreeMap<String, Issued> {
        self.automatic.iter().map(|(host, (issued, _))| (host.clone(), issued.clone())).collect()
    }

    pub(super) fn are_loaded(&self, sources: &[CertificateSource]) -> bool {
        sources.iter().all(|source| self.slots.get(&key_of(source)).is_some_and(|slot| slot.certificate.is_some()))
    }

    /// Loads the files that have changed, or have failed. Returns whether there is a new certificate.
    pub(super) fn reload(&mut self) -> bool {
        let mut has_changed = false;
        for slot in self.slots.values_mut() {
            let has_failed = slot.error.is_some();
            let may_be_mended = match slot.error {
                // A change of permissions leaves the stamps as they are.
                Some(LoadError::File(..)) => true,
                Some(LoadError::Early(start)) => start <= clock::unix_ms() / 1000,
                _ => false,
            };
            if may_be_mended || (slot.source.is_file && slot.stamps != stamps(&slot.source)) {
                has_changed |= slot.load();
            }
            slot.is_error_lasting = has_failed;
        }
        has_changed
    }

    /// Adds the certificates and their problems. `now` is in seconds since 1970.
    pub(super) fn report(&self, now: u64, report: &mut Report) {
        for Slot { source: CertificateSource { name, .. }, certificate, error, is_error_lasting, .. } in
            self.slots.values()
        {
            match (error, certificate) {
                (Some(error), None) => report.failures.push(format!("the certificate {name:?} is not served: {error}")),
                (Some(error), Some(_)) if *is_error_lasting => {
                    report
                        .warnings
                        .push(format!("the certificate {name:?} is served in its previous version: {error}"));
                }
                _ => {}
            }

            let Some(&Certificate { validity: (start, end), .. }) = certificate.as_deref() else { continue };
            report.certificates.push((end, name.clone()));
            match expiry((start, end), now) {
                _ if now < start => report.failures.push(format!("the certificate {name:?} is not valid yet")),
                Some((status, state)) => report.add(status, format!("the certificate {name:?} {state}; renew it")),
                None => {}
            }
        }
    }
}

/// How serious the end of a certificate is, and a predicate that says how near it is. `None` while it is far.
pub(super) fn expiry((start, end): (u64, u64), now: u64) -> Option<(Status, String)> {
    let Some(left) = end.checked_sub(now) else { return Some((Status::Critical, "has expired".to_owned())) };
    let margin = |(time, divisor): (u64, u64)| time.min(end.saturating_sub(start) / divisor);
    let margins = [(Status::Critical, margin(FAILURE)), (Status::Warning, margin(WARNING))];
    let (status, margin) = margins.into_iter().find(|(_, margin)| left < *margin)?;
    let time = match margin.div_ceil(DAY) {
        0 | 1 => format_duration(Duration::from_secs(margin)),
        days => format!("{days} days"),
    };
    Some((status, format!("expires within {time}")))
}

fn key_of(source: &CertificateSource) -> (bool, String) {
    (source.is_file, source.name.clone())
}

fn stamps(source: &CertificateSource) -> Stamps {
    [&*source.chain, source.key.reveal()].map(|path| {
        let metadata = fs::metadata(path).ok()?;
        Some((metadata.len(), metadata.modified().ok()?))
    })
}

impl Slot {
    /// Returns whether it has succeeded.
    fn load(&mut self) -> bool {
        let CertificateSource { name, is_file, chain, key } = &self.source;
        let result = if *is_file {
            self.stamps = stamps(&self.source);
            read("chain's", chain).and_then(|chain| Certificate::new(&chain, &read("key's", key.reveal())?))
        } else {
            Certificate::new(chain, key.reveal())
        };
        match result {
            Ok(new) if self.certificate.is_some() && new.validity.0 > clock::unix_ms() / 1000 => {
                self.error = Some(LoadError::Early(new.validity.0));
            }
            Ok(certificate) => {
                tracing::info!("loaded the certificate {name:?}");
                self.certificate = Some(Arc::new(certificate));
                self.error = None;
            }
            Err(error) => self.error = Some(error),
        }
        self.error.is_none()
    }
}

fn read(role: &'static str, path: &str) -> Result<String, LoadError> {
    // A pipe or a device would block the gateway.
    let read = || match fs::metadata(path)? {
        metadata if metadata.is_file() && metadata.len() <= FILE_MAX => fs::read(path),
        _ => Err(io::Error::other("it is no regular file of at most 1 MiB")),
    };
    read().map(|bytes| String::from_utf8_lossy(&bytes).into_owned()).map_err(|error| LoadError::File(role, error))
}

impl Certificate {
    pub(super) fn new(pem: &str, key: &str) -> Result<Self, LoadError> {
        let chain = lictor_pki::certificates(pem.as_bytes());
        // A file that is being written may end within an intermediate.
        if chain.len() != pem.matches("-----BEGIN CERT").count() {
            return Err(LoadError::Chain);
        }
        let leaf = chain.first().ok_or(LoadError::Chain)?;
        let validity = lictor_pki::validity(leaf).ok_or(LoadError::Chain)?;
        let names = dns_names(leaf).unwrap_or_default();
        let key = PrivateKey::from_pem(key)?.certified(chain).map_err(|error| match error {
            rustls::Error::InconsistentKeys(_) => LoadError::Mismatch,
            error => LoadError::Unusable(error),
        })?;
        Ok(Self { key: Arc::new(key), names, validity })
    }
}

fn dns_names(certificate: &[u8]) -> Option<Vec<String>> {
    let (_, parsed) = x509_parser::parse_x509_certificate(certificate).ok()?;
    let names = parsed.subject_alternative_name().ok()??.value.general_names.iter();
    Some(
        names
            .filter_map(
                |name| if let GeneralName::DNSName(name) = name { Some(name.to_ascii_lowercase()) } else { None },
            )
            .collect(),
    )
}

/// The certificates of one port.
#[derive(Debug, Default)]
pub(super) struct Resolver(ArcSwap<Index>);

#[derive(Debug, Default)]
struct Index {
    /// The certificates for each DNS name or wildcard, the last to expire first.
    by_name: HashMap<String, Vec<Arc<Certificate>>>,
    /// The certificates from ACME, by host.
    automatic: HashMap<String, Arc<Certificate>>,
    /// The certificate for any other name: the listener's first.
    default: Option<Arc<Certificate>>,
}

impl Resolver {
    /// Whether a certificate of a config entry has this host.
    pub(super) fn covers(&self, host: &str) -> bool {
        self.0.load().matching(host).next().is_some()
    }

    pub(super) fn has_default(&self) -> bool {
        self.0.load().default.is_some()
    }

    pub(super) fn update(&self, certificates: &Certificates, listener: &Listener) {
        let sources = listener.tls.iter().flat_map(|tls| &tls.certificates);
        let mut index = Index::default();
        for certificate in sources.filter_map(|source| certificates.slots.get(&key_of(source))?.certificate.as_ref()) {
            index.default.get_or_insert_with(|| Arc::clone(certificate));
            for name in &certificate.names {
                index.by_name.entry(name.clone()).or_default().push(Arc::clone(certificate));
            }
        }
        index.by_name.values_mut().for_each(|all| all.sort_by_key(|certificate| Reverse(certificate.validity.1)));
        let automatic = listener.acme_hosts().filter_map(|(_, host)| certificates.automatic.get_key_value(host));
        index.automatic = automatic.map(|(host, (_, certificate))| (host.clone(), Arc::clone(certificate))).collect();
        self.0.store(Arc::new(index));
    }
}

impl Index {
    /// The certificates for a host: those with its name, then those with its wildcard.
    fn matching(&self, host: &str) -> impl Iterator<Item = &Arc<Certificate>> + use<'_> {
        let wildcard = host.split_once('.').and_then(|(_, parent)| self.by_name.get(&format!("*.{parent}")));
        self.by_name.get(host).into_iter().chain(wildcard).flatten()
    }
}

impl ResolvesServerCert for Resolver {
    /// Prefers a certificate that the client can use and that is valid, and then an exact name to a wildcard.
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let index = self.0.load();
        let name = hello.server_name().unwrap_or_default().trim_end_matches('.').to_ascii_lowercase();

        let now = clock::unix_ms() / 1000;
        let best = index.matching(&name).chain(index.automatic.get(&name)).min_by_key(|certificate| {
            let (start, end) = certificate.validity;
            (certificate.key.key.choose_scheme(hello.signature_schemes()).is_none(), !(start..=end).contains(&now))
        });
        best.or(index.default.as_ref()).map(|certificate| Arc::clone(&certificate.key))
    }
}
