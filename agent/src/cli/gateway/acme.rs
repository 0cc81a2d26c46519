//! The state of a gateway's automatic certificates, and what would keep a CA from issuing one.

use super::{Running, selecting_flag};
use crate::cli::client::{Client, ClientError};
use lictor_base::cause::cause;
use lictor_catalog::acme::{ACME_LEVEL, AcmeChanges, AcmeRow};
use lictor_catalog::mesh::gateway::{Listener, Table};
use lictor_client::Request;
use lictor_runtime::os::clock::unix_ms;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, Ipv4Addr, TcpStream, ToSocketAddrs as _};
use std::sync::Arc;
use std::time::Duration;

/// The port at which a CA fetches its challenges.
pub(super) const CHALLENGE_PORT: u16 = 80;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum number of a host's addresses that are tried.
const ADDRESSES_MAX: usize = 4;

/// The rows of one gateway, without their keys.
pub(in crate::cli) struct Automatic {
    rows: BTreeMap<(String, String), Arc<AcmeRow>>,
    feature_level: u32,
    /// Whether the gateways run and report no problem. A row that has one is then of a host that no longer needs it.
    is_untroubled: bool,
}

/// The automatic certificate of one host.
pub(in crate::cli) struct HostCertificate<'a> {
    pub(in crate::cli) host: &'a str,
    pub(in crate::cli) directory: &'a str,
    /// The end of its validity in ms since 1970; `None` before the first certificate.
    pub(in crate::cli) expiry_ms: Option<u64>,
    /// Whether that certificate is from this CA, and not from a former one.
    pub(in crate::cli) is_issued: bool,
    /// Why the last attempt has failed, and the time of the next in ms since 1970.
    pub(in crate::cli) failure: Option<(&'a str, u64)>,
}

impl Automatic {
    pub(in crate::cli) fn read(client: &Client, gateway: &str, running: &[Running]) -> Result<Self, ClientError> {
        let response = client.send_blocking(Request::get("/v1/internal/acme/").name(gateway))?.found()?;
        // An agent or a primary datacenter without the route has a lower level too.
        let AcmeChanges { rows, feature_level, .. } =
            response.map(|found| found.json()).transpose()?.unwrap_or_default();
        let rows = rows.into_iter().map(|row| ((row.directory.clone(), row.host.clone()), row)).collect();
        let is_well = |Running { report, .. }: &Running| report.failures.is_empty() && report.warnings.is_empty();
        Ok(Self { rows, feature_level, is_untroubled: !running.is_empty() && running.iter().all(is_well) })
    }

    /// The certificates for a listener's hosts. Only the gateways know whether its other certificates cover a host, so one
    /// that they do not work on is then left out.
    pub(in crate::cli) fn of<'a>(&'a self, listener: &'a Listener) -> impl Iterator<Item = HostCertificate<'a>> {
        let has_others = listener.tls.iter().any(|tls| !tls.certificates.is_empty());
        listener.acme_hosts().filter_map(move |(directory, host)| {
            let row = self.rows.get(&(directory.to_owned(), host.to_owned()));
            let own_expiry_ms = row.and_then(|row| expiry_ms(row));
            let of_any_ca = || self.rows.values().filter(|row| row.host == host).filter_map(|row| expiry_ms(row)).max();
            let failure = row.and_then(|row| {
                let failure = row.failure.as_ref()?;
                Some((&*failure.cause, row.written_at.saturating_add(failure.delay).saturating_mul(1000)))
            });
            let certificate = HostCertificate {
                host,
                directory,
                expiry_ms: own_expiry_ms.or_else(of_any_ca),
                is_issued: own_expiry_ms.is_some(),
                failure,
            };
            let may_be_covered = has_others && (row.is_none() || (self.is_untroubled && !certificate.is_well()));
            (!may_be_covered).then_some(certificate)
        })
    }

    /// What keeps all of a gateway's hosts from getting a certificate.
    pub(in crate::cli) fn obstacles(&self, table: &Table) -> Vec<String> {
        let mut obstacles = Vec::new();
        if self.feature_level < ACME_LEVEL {
            obstacles.push(format!(
                "automatic certificates need feature level {ACME_LEVEL} in the primary datacenter; upgrade its servers, \
                 and run `lictor operator upgrade finish`"
            ));
        }
        if !table.listeners.values().any(|listener| listener.tls.is_none() && listener.routes.hosts().is_some()) {
            let flag = selecting_flag(&table.source.name);
            obstacles
                .push(format!("the CA needs a plain HTTP listener; run `lictor gateway init{flag} -http-port=80`"));
        }
        obstacles
    }
}

impl HostCertificate<'_> {
    pub(in crate::cli) fn is_valid(&self) -> bool {
        self.expiry_ms.is_some_and(|end| end > unix_ms())
    }

    pub(in crate::cli) fn is_well(&self) -> bool {
        self.is_valid() && self.is_issued && self.failure.is_none()
    }
}

fn expiry_ms(row: &AcmeRow) -> Option<u64> {
    Some(row.certificate.as_ref()?.validity.1.saturating_mul(1000))
}

/// Resolves a name as browsers do, which ask no server for the special names of RFC 6761.
pub(in crate::cli) fn resolve(host: &str) -> io::Result<BTreeSet<IpAddr>> {
    match host.rsplit('.').next() {
        Some("localhost") => Ok([Ipv4Addr::LOCALHOST.into()].into()),
        Some("invalid") => Err(io::Error::other("the domain is reserved for names that do not exist")),
        _ => Ok((host, 0).to_socket_addrs()?.map(|address| address.ip()).collect()),
    }
}

/// Why a CA could not fetch a host's challenge, as far as this machine can tell.
pub(in crate::cli) fn challenge_obstacle(host: &str) -> Option<String> {
    let addresses = match resolve(host) {
        Ok(addresses) => addresses,
        Err(error) => {
            return Some(format!("{host} does not resolve here: {}; point it at the gateways", cause(&error)));
        }
    };
    let mut problem = None;
    for ip in addresses.into_iter().take(ADDRESSES_MAX) {
        let error = TcpStream::connect_timeout(&(ip, CHALLENGE_PORT).into(), CONNECT_TIMEOUT).err()?;
        problem.get_or_insert_with(|| {
            format!("port {CHALLENGE_PORT} of {host} ({ip}) is closed from here: {}; the CA needs it", cause(&error))
        });
    }
    problem
}
