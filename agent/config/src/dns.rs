//! `dns_config`, `recursors`, and the domains.

use super::address::Host;
use super::dial::{unix_path, with_host};
use super::error::ConfigError;
use super::settings::Settings;
use super::{Resolved, rules};
use lictor_base::time::{NOTATION, ParseDurationError, parse_duration};
use lictor_dns::{Near, Unhealthy};
use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

/// The domain, unless another is set.
pub(super) const DOMAIN: &str = "consul.";

/// `dns_config`, `domain` and `alt_domain`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DnsConfig {
    /// The domain, with a trailing dot. `alt_domain` has one too, or is empty if unset.
    pub domain: String,
    pub alt_domain: String,
    pub allow_stale: bool,
    pub max_stale: Duration,
    /// Maximum number of address records in an answer; 0 for no limit.
    pub a_record_limit: usize,
    pub udp_answer_limit: usize,
    pub enable_truncate: bool,
    pub only_passing: bool,
    pub disable_compression: bool,
    pub enable_additional_node_meta_txt: bool,
    pub node_ttl: Duration,
    /// TTLs by service name, by a prefix followed by `*`, or by `*` for all.
    pub service_ttl: BTreeMap<String, Duration>,
    pub soa: Soa,
    /// Name servers for names outside the domain.
    pub recursors: Vec<SocketAddr>,
    /// All entries of `recursors` with their templates expanded. Host names among them are resolved later.
    pub(crate) recursor_entries: Vec<String>,
    pub recursor_timeout: Duration,
    pub recursors_shuffled: bool,
    /// Which instances of a service come first.
    pub near: Near,
    /// Whether TTLs of services grow with the time since their last change.
    pub adaptive_ttl: bool,
    /// The answer for a service without a healthy instance. Keyed as `service_ttl`.
    pub unhealthy: BTreeMap<String, Unhealthy>,
    /// Maximum UDP responses per second for each client network; 0 for no limit.
    pub client_rate: u32,
    /// Whether SRV queries for `_PORT._tcp` names are answered with the service's default port.
    pub srv_default_port: bool,
}

/// The fields of the SOA record, in seconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Soa {
    pub refresh: u32,
    pub retry: u32,
    pub expire: u32,
    pub min_ttl: u32,
}

/// Reads all settings except the recursors, which depend on the machine.
pub(super) fn read(settings: &Settings<'_>) -> Result<DnsConfig, ConfigError> {
    let service_ttl = by_service(settings, "dns_config.service_ttl", |text| Ok(parse_duration(text)?))?;
    let unhealthy = by_service(settings, "dns_config.unhealthy", |text| match text {
        "nxdomain" => Ok(Unhealthy::Absent),
        "nodata" => Ok(Unhealthy::Empty),
        "all" => Ok(Unhealthy::All),
        _ => Err(ValueError::Unhealthy(text.to_owned())),
    })?;

    let near = match settings.text("dns_config.near") {
        Some("_agent") => Near::Agent,
        Some(_zone) => match settings.locality().filter(|own| !own.zone.is_empty()) {
            Some(zone) => Near::Zone(zone),
            None => return settings.refuse("dns_config.near", "the agent does not know its zone: set locality.zone"),
        },
        None => Near::Any,
    };

    Ok(DnsConfig {
        domain: rules::domain(settings, "domain")?.unwrap_or_else(|| DOMAIN.to_owned()),
        alt_domain: rules::domain(settings, "alt_domain")?.unwrap_or_default(),
        allow_stale: settings.flag("dns_config.allow_stale").unwrap_or(true),
        max_stale: settings.duration("dns_config.max_stale", Duration::from_secs(87_600 * 3600)),
        a_record_limit: settings.size("dns_config.a_record_limit", 0, 0)?,
        udp_answer_limit: settings.size("dns_config.udp_answer_limit", 3, 0)?,
        enable_truncate: settings.on("dns_config.enable_truncate"),
        only_passing: settings.on("dns_config.only_passing"),
        disable_compression: settings.on("dns_config.disable_compression"),
        enable_additional_node_meta_txt: settings.flag("dns_config.enable_additional_node_meta_txt").unwrap_or(true),
        node_ttl: settings.duration("dns_config.node_ttl", Duration::ZERO),
        service_ttl,
        soa: Soa {
            refresh: settings.number32("dns_config.soa.refresh", 3600, 0)?,
            retry: settings.number32("dns_config.soa.retry", 600, 0)?,
            expire: settings.number32("dns_config.soa.expire", 86_400, 0)?,
            min_ttl: settings.number32("dns_config.soa.min_ttl", 0, 0)?,
        },
        recursors: Vec::new(),
        recursor_entries: Vec::new(),
        recursor_timeout: settings.duration("dns_config.recursor_timeout", Duration::from_secs(2)),
        recursors_shuffled: settings.text("dns_config.recursor_strategy") == Some("random"),
        near,
        adaptive_ttl: settings.on("dns_config.adaptive_ttl"),
        unhealthy,
        client_rate: settings.number32("dns_config.client_rate", 0, 0)?,
        srv_default_port: settings.flag("dns_config.srv_default_port").unwrap_or(true),
    })
}

/// Why the value for a service is refused.
#[derive(Debug, thiserror::Error)]
enum ValueError {
    #[error("{0}; {NOTATION}")]
    Duration(#[from] ParseDurationError),
    #[error("{0:?} is not one of nxdomain, nodata and all")]
    Unhealthy(String),
}

/// Parses a map whose keys are service names.
fn by_service<T>(
    settings: &Settings<'_>,
    path: &'static str,
    read: impl Fn(&str) -> Result<T, ValueError>,
) -> Result<BTreeMap<String, T>, ConfigError> {
    let mut found = BTreeMap::new();
    for (service, text) in settings.map(path) {
        match read(&text) {
            Ok(value) => found.insert(service, value),
            Err(problem) => return settings.refuse(path, format!("{service}: {problem}")),
        };
    }
    Ok(found)
}

/// A recursor as it is configured.
enum Recursor {
    Address(SocketAddr),
    Name(String, u16),
}

impl Recursor {
    fn parse(text: &str) -> Option<Self> {
        const PORT: u16 = 53;
        let text = with_host(text);
        if let Ok(address) = text.parse() {
            return Some(Self::Address(address));
        }
        let (host, port) = crate::dial::split(&text)?;
        let port = port.unwrap_or(PORT);
        Some(
            host.parse()
                .map_or_else(|_| Self::Name(host.to_owned(), port), |ip| Self::Address(SocketAddr::new(ip, port))),
        )
    }
}

/// `recursors` with their templates expanded, each once.
fn recursor_entries(settings: &Settings<'_>, host: &Host, warnings: &mut Vec<String>) -> Vec<String> {
    let mut entries: Vec<String> = Vec::new();
    for text in settings.texts("recursors") {
        let expanded = match host.expand_templates(&text) {
            Ok(expanded) => expanded,
            Err(error) => {
                warnings.push(format!("recursors: {text:?} is ignored: {error}"));
                continue;
            }
        };
        if expanded.trim().is_empty() {
            warnings.push(format!("recursors: {text:?} yields no address, and is ignored"));
        }
        for entry in expanded.split_whitespace() {
            if entries.iter().all(|known| known != entry) {
                entries.push(entry.to_owned());
            }
        }
    }
    entries
}

/// Whether an agent that listens at `own` would be its own recursor.
fn is_own(address: SocketAddr, own: &[SocketAddr]) -> bool {
    let everywhere = |own: &SocketAddr| own.ip().is_unspecified() && address.ip().is_loopback();
    own.iter().any(|own| own.port() == address.port() && (own.ip() == address.ip() || everywhere(own)))
}

/// The settings, with the recursors. `own` are this agent's DNS addresses.
pub(super) fn resolve(
    settings: &Settings<'_>,
    host: &Host,
    own: &[SocketAddr],
    warnings: &mut Vec<String>,
) -> Result<DnsConfig, ConfigError> {
    let mut config = read(settings)?;
    config.recursor_entries = recursor_entries(settings, host, warnings);

    for text in &config.recursor_entries {
        let recursor = if unix_path(text).is_some() { None } else { Recursor::parse(text) };
        match recursor {
            Some(Recursor::Address(address)) if address.ip().is_unspecified() => {
                return settings.refuse("recursors", format!("{text} is no address that can be asked"));
            }
            Some(Recursor::Address(address)) if is_own(address, own) => {
                warnings.push(format!("recursors: {text} is this agent itself, and left out"));
            }
            Some(Recursor::Address(address)) => config.recursors.push(address),
            Some(Recursor::Name(..)) => {}
            None => warnings.push(format!("recursors: {text:?} is ignored; write host or host:port")),
        }
    }
    Ok(config)
}

impl Resolved {
    /// All recursors in their order: those of [`DnsConfig::recursors`], and those given by a host name, which `look_up`
    /// resolves.
    pub fn recursors(
        &self,
        look_up: impl Fn(&str, u16) -> io::Result<Vec<SocketAddr>>,
        mut warn: impl FnMut(String),
    ) -> Vec<SocketAddr> {
        let mut servers = self.dns_config.recursors.clone();
        let mut position = 0;
        for recursor in self.dns_config.recursor_entries.iter().filter_map(|entry| Recursor::parse(entry)) {
            let (host, port) = match recursor {
                Recursor::Name(host, port) => (host, port),
                Recursor::Address(address) => {
                    position += usize::from(servers.get(position) == Some(&address));
                    continue;
                }
            };

            // IPv4 first, as in Go.
            match look_up(&host, port).map(|found| found.into_iter().min_by_key(SocketAddr::is_ipv6)) {
                Ok(Some(address)) if !is_own(address, &self.addresses.dns) => {
                    servers.insert(position, address);
                    position += 1;
                }
                Ok(Some(_)) => warn(format!("recursors: {host} is this agent itself, and left out")),
                Ok(None) => warn(format!("recursors: {host} is ignored until the next reload: it has no address")),
                Err(error) => warn(format!("recursors: {host} is ignored until the next reload: {error}")),
            }
        }
        servers
    }
}
