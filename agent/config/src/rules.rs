//! Validation of single settings and of pairs. Errors that clients match on use Consul's wording.

use super::address::{Host, HttpAddr};
use super::dns::DnsConfig;
use super::error::ConfigError;
use super::resolved::Resolved;
use super::settings::Settings;
use super::shared::{self, SharedListener};
use ipnet::{AddrParseError, IpNet};
use lictor_base::metrics::Telemetry;
use lictor_base::origin::Origins;
use lictor_catalog::shared_node::is_shared_node;
use lictor_gossip::Key;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;
use uuid::Uuid;

/// A datacenter's name in lower case. It consists of letters, digits, `-` and `_`.
pub(crate) fn datacenter(settings: &Settings<'_>, path: &str) -> Result<Option<String>, ConfigError> {
    let Some(name) = settings.text(path) else { return Ok(None) };
    let is_valid = name.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '-' | '_'));
    if !is_valid || name.len() > 64 {
        return settings.refuse(path, "may have letters, digits, - and _ only, and at most 64 of them");
    }
    Ok(Some(name.to_ascii_lowercase()))
}

/// A domain with exactly one trailing dot.
pub(crate) fn domain(settings: &Settings<'_>, path: &str) -> Result<Option<String>, ConfigError> {
    let Some(name) = settings.text(path) else { return Ok(None) };
    if path == "domain" && name == "." {
        return Ok(Some(name.to_owned()));
    }

    let bare = name.trim_matches('.');
    if bare.len() > 240 || !bare.split('.').all(is_label) {
        return settings.refuse(path, "is not a domain; write labels of letters, digits and -, with dots between them");
    }

    // These labels are parts of the catalog's DNS names, so the alternative domain must not start with one.
    const RESERVED: [&str; 5] = ["service", "connect", "node", "query", "addr"];
    let first = bare.split('.').next().unwrap_or_default().to_ascii_lowercase();
    if path == "alt_domain"
        && (RESERVED.contains(&&*first) || first.eq_ignore_ascii_case(settings.text("datacenter").unwrap_or("dc1")))
    {
        return settings
            .refuse(path, format!("cannot start with {first}, which DNS names of the first domain have there"));
    }
    Ok(Some(format!("{}.", bare.to_ascii_lowercase())))
}

fn is_label(label: &str) -> bool {
    (1..=63).contains(&label.len()) && label.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '-' | '_'))
}

pub(crate) fn node_name(
    settings: &Settings<'_>,
    host: &Host,
    warnings: &mut Vec<String>,
) -> Result<String, ConfigError> {
    let name = settings.text("node_name").unwrap_or(&host.hostname).trim().to_owned();
    if name.is_empty() {
        return Err(ConfigError::Conflict(
            "node_name cannot be empty, and this machine has no host name; set node_name or give -node=<name>"
                .to_owned(),
        ));
    }
    if name.len() > 512 || name.chars().any(char::is_control) {
        return settings.refuse("node_name", "may have at most 512 bytes, and no control characters");
    }
    if is_shared_node(&name) {
        return settings.refuse("node_name", "is reserved for the instances of the shared port; choose another");
    }

    if !name.split('.').all(is_label) {
        warnings.push(format!(
            "node name {name:?} cannot be found by DNS: use 1 to 63 letters, digits, - and _ between its dots"
        ));
    }
    Ok(name)
}

pub(crate) fn node_id(settings: &Settings<'_>) -> Result<Option<Uuid>, ConfigError> {
    let Some(text) = settings.text("node_id") else { return Ok(None) };
    match Uuid::try_parse(text) {
        Ok(id) if text.len() == 36 => Ok(Some(id)),
        _ => {
            settings.refuse("node_id", "must be a UUID of 36 characters, such as 8f246b77-f3e1-ff88-5b48-8ec93abf3e05")
        }
    }
}

pub(crate) fn data_dir(
    settings: &Settings<'_>,
    dev: bool,
    warnings: &mut Vec<String>,
) -> Result<Option<PathBuf>, ConfigError> {
    let key = if settings.text("data_dir").is_some() || dev { "data_dir" } else { "default_data_dir" };
    match settings.text(key) {
        Some(path) if dev => {
            warnings.push(format!("data_dir = {path:?} is not used: -dev keeps everything in memory"));
            Ok(None)
        }
        None if dev => Ok(None),
        None => Err(ConfigError::NoDataDir),
        Some(path) if std::path::Path::new(path).is_file() => {
            settings.refuse(key, "is a file; give a directory, which is made where it is missing")
        }
        Some(path) => Ok(Some(PathBuf::from(path))),
    }
}

/// Returns whether this server may form a cluster alone (`bootstrap`), and `bootstrap_expect`.
pub(crate) fn bootstrap(
    settings: &Settings<'_>,
    server: bool,
    dev: bool,
    warnings: &mut Vec<String>,
) -> Result<(bool, u32), ConfigError> {
    let expect = match settings.0.get("bootstrap_expect").map(|leaf| leaf.value.as_i64()) {
        None => 0,
        Some(Some(number @ 0..=64)) => u32::try_from(number).expect("bounded just above"),
        Some(_) => return settings.refuse("bootstrap_expect", "must be from 0 to 64; 3 or 5 servers are usual"),
    };

    let bootstrap = settings.on("bootstrap");
    let conflict = |path: &str, text: &str| Err(ConfigError::Conflict(format!("{}: {text}", settings.0.source(path))));
    let expecting = |text| conflict("bootstrap_expect", text);
    match (bootstrap, expect) {
        (true, 1..) if dev => {
            expecting("'bootstrap_expect > 0' and '-dev' are mutually exclusive; leave one of them out")
        }
        (true, 1..) => expecting("'bootstrap_expect > 0' and 'bootstrap = true' are mutually exclusive; leave one out"),
        (true, _) if !server => conflict("bootstrap", "'bootstrap = true' requires 'server = true'; add it (-server)"),
        (_, 1..) if !server => expecting("'bootstrap_expect > 0' requires 'server = true'; add it (-server)"),
        (false, 1) => {
            warnings.push("bootstrap_expect = 1 is the same as bootstrap: one server forms a cluster alone".to_owned());
            Ok((true, 1))
        }
        (false, 2) => {
            warnings.push("bootstrap_expect = 2: two servers stop when either of them does; use 3".to_owned());
            Ok((false, 2))
        }
        (false, even) if even > 0 && even % 2 == 0 => {
            let odd = even - 1;
            warnings.push(format!("bootstrap_expect = {even}: an even number of servers survives no more than {odd}"));
            Ok((false, even))
        }
        (true, _) => Ok((true, 1)),
        (false, expect) => Ok((false, expect)),
    }
}

/// The addresses to join, with expanded templates. Entries that name an unsupported cloud provider are left out with a
/// warning.
pub(crate) fn join(
    settings: &Settings<'_>,
    path: &str,
    host: &Host,
    warnings: &mut Vec<String>,
) -> Result<Vec<String>, ConfigError> {
    let is_supported = |word: &str| {
        let provider = word.strip_prefix("provider=").unwrap_or_default();
        provider == "mdns" || matches!(provider.trim_matches('"'), "aws" | "gce" | "k8s")
    };

    let mut found = Vec::new();
    for entry in settings.texts(path) {
        if entry.starts_with("exec=") || entry.split_whitespace().any(is_supported) {
            found.push(entry);
        } else if entry.contains("provider=") || (entry.contains('=') && !entry.contains("{{")) {
            let entry = lictor_base::redact::join_entry(&entry);
            warnings.push(format!(
                "{path} {entry:?}: the providers are aws, gce, k8s and mdns; give addresses, or exec= and a program \
                 that prints them"
            ));
        } else if entry.contains("{{") {
            let addresses = host.expand_templates(&entry).or_else(|error| settings.refuse(path, error.to_string()))?;
            found.extend(addresses.split_whitespace().map(str::to_owned));
        } else {
            found.push(entry);
        }
    }
    Ok(found)
}

pub(crate) fn encrypt(settings: &Settings<'_>) -> Result<Option<Key>, ConfigError> {
    let Some(text) = settings.text("encrypt") else { return Ok(None) };
    match super::encoding::base64(text) {
        Ok(key) => Key::from(key).checked().map(Some).or_else(|bad| settings.refuse("encrypt", bad.to_string())),
        Err(error) => settings.refuse("encrypt", format!("is not base64 ({error}): `lictor keygen` makes a key")),
    }
}

/// Warnings about settings that have no effect in this configuration.
pub(crate) fn ineffective(settings: &Settings<'_>, resolved: &Resolved) -> Vec<String> {
    // One configuration may be shared by all machines, so a setting for the other role is no error.
    let (other_role, keys) = match resolved.server {
        true => ("client agents", ["auto_encrypt.tls", "auto_config.enabled"]),
        false => ("servers", ["auto_encrypt.allow_tls", "auto_config.authorization.enabled"]),
    };
    let shared_ports = Vec::from_iter(shared::enabled_ports(settings));
    let ignored_ports: &[&str] = if resolved.server { &[] } else { &shared_ports };
    let notify = (!resolved.server && settings.0.get(super::notify::KEY).is_some()).then_some(super::notify::KEY);
    let ignored = keys.into_iter().filter(|key| settings.on(key)).chain(ignored_ports.iter().copied()).chain(notify);
    let mut ineffective: Vec<String> =
        ignored.map(|key| format!("{key} is ignored: it applies only to {other_role}")).collect();

    if resolved.audit == super::AuditConfig::Changes && resolved.data_dir.is_none() {
        ineffective.push("audit.enabled: there is no audit log without a file: add a sink with a path".to_owned());
    }

    let given = resolved.tls.auto_encrypt.take || resolved.auto_config.introduction.is_some();
    let certified = resolved.tls.https.own.is_some() || given;
    let has_shared_https = resolved.server && shared_ports.contains(&"ports.shared_https");
    for (key, is_open) in
        [("ports.https", !resolved.addresses.https.is_empty()), ("ports.shared_https", has_shared_https)]
    {
        if is_open && !certified {
            let remedy = "set cert_file and key_file in tls.https";
            ineffective.push(format!("{key}: without a certificate no client can connect: {remedy}"));
        }
    }
    ineffective
}

/// Rules that need the resolved configuration.
pub(crate) fn check(settings: &Settings<'_>, resolved: &Resolved) -> Result<(), ConfigError> {
    node_meta(settings, resolved)?;
    if resolved.auto_config.introduction.is_some() && !resolved.tls.verify_outgoing {
        let problem = "needs tls.internal_rpc.verify_outgoing: what the servers give is secret, and counts";
        return settings.refuse("auto_config.enabled", problem);
    }
    if resolved.join.retry_interval.is_zero() {
        return settings.refuse("retry_interval", "must be longer than nothing");
    }

    for (name, value) in &resolved.http_config.response_headers {
        let is_valid =
            http::HeaderName::try_from(name).is_ok() && http::HeaderValue::from_bytes(value.as_bytes()).is_ok();
        if !is_valid {
            return settings
                .refuse("http_config.response_headers", format!("{name:?} is not a header that can be sent"));
        }
    }
    if let Some(endpoint) = resolved.http_config.block_endpoints.iter().find(|endpoint| !endpoint.starts_with('/')) {
        return settings.refuse("http_config.block_endpoints", format!("{endpoint:?} must begin with /"));
    }

    ports(resolved, &resolved.shared_listeners)
}

fn node_meta(settings: &Settings<'_>, resolved: &Resolved) -> Result<(), ConfigError> {
    if resolved.node_meta.len() > 64 {
        let problem = format!("has {} keys; at most 64 are possible", resolved.node_meta.len());
        return settings.refuse("node_meta", problem);
    }
    for (key, value) in &resolved.node_meta {
        let letter = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_');
        let problem = match (key, value) {
            (key, _) if key.is_empty() => "Key cannot be blank",
            (key, _) if !key.chars().all(letter) => "Key contains invalid characters",
            (key, _) if key.len() > 128 => "Key is too long (limit: 128 characters)",
            (key, _) if key.starts_with("consul-") => "Key prefix 'consul-' is reserved for internal use",
            (_, value) if value.len() > 512 => "Value is too long (limit: 512 characters)",
            _ => continue,
        };
        return settings.refuse("node_meta", format!("Couldn't load metadata pair ('{key}', '{value}'): {problem}"));
    }
    Ok(())
}

/// `http_config.allow_write_http_from`.
pub(crate) fn write_from(settings: &Settings<'_>) -> Result<Vec<IpNet>, ConfigError> {
    networks(settings, "http_config.allow_write_http_from")
}

/// A list of networks in CIDR notation.
pub(crate) fn networks(settings: &Settings<'_>, path: &str) -> Result<Vec<IpNet>, ConfigError> {
    let parse = |text: &String| {
        let help = "is not a network; write an address and a length, such as \"10.0.0.0/8\" or \"::1/128\"";
        text.parse().or_else(|_bad: AddrParseError| settings.refuse(path, format!("{text:?} {help}")))
    };
    settings.texts(path).iter().map(parse).collect()
}

/// Checks that no two listeners share an address and port. A wildcard covers every address.
fn ports(resolved: &Resolved, shared: &[SharedListener]) -> Result<(), ConfigError> {
    let mut taken: Vec<(&str, SocketAddr)> = vec![("ports.server", resolved.addresses.server_rpc)];
    taken.push(("ports.serf_lan", resolved.addresses.serf_lan));
    taken.extend(resolved.addresses.serf_wan.map(|address| ("ports.serf_wan", address)));
    taken.extend(resolved.addresses.dns.iter().map(|address| ("ports.dns", *address)));
    taken.extend(resolved.addresses.https.iter().map(|address| ("ports.https", *address)));
    taken.extend(shared.iter().map(|listener| (listener.keys().0, listener.address())));
    let mut clients: Vec<IpAddr> = Vec::new();
    for address in &resolved.addresses.http {
        if let HttpAddr::Tcp(address) = address {
            taken.push(("ports.http", *address));
            clients.push(address.ip());
        }
    }

    let more = [("ports.grpc", resolved.ports.grpc), ("ports.grpc_tls", resolved.ports.grpc_tls)];
    for (name, port) in more {
        if let Some(port) = port {
            taken.extend(clients.iter().map(|ip| (name, SocketAddr::new(*ip, port))));
        }
    }

    let overlap = |a: SocketAddr, b: SocketAddr| {
        a.port() == b.port() && (a.ip() == b.ip() || a.ip().is_unspecified() || b.ip().is_unspecified())
    };
    for (position, (first, address)) in taken.iter().enumerate() {
        for (second, other) in taken.iter().skip(position + 1) {
            if overlap(*address, *other) && (first != second || address == other) {
                return Err(ConfigError::PortTwice {
                    first: (*first).to_owned(),
                    second: (*second).to_owned(),
                    address: address.to_string(),
                });
            }
        }
    }
    Ok(())
}

/// The parts of the `telemetry` block that concern metrics served by this agent.
pub(crate) fn telemetry(settings: &Settings<'_>, host: &Host, warnings: &mut Vec<String>) -> Telemetry {
    let mut filters = Vec::new();
    for rule in settings.texts("telemetry.prefix_filter") {
        match (rule.strip_prefix('+'), rule.strip_prefix('-')) {
            (Some(prefix), _) if !prefix.is_empty() => filters.push((prefix.to_owned(), true)),
            (_, Some(prefix)) if !prefix.is_empty() => filters.push((prefix.to_owned(), false)),
            _ => warnings.push(format!(
                "telemetry.prefix_filter: Filter rule must begin with either '+' or '-': {rule:?}; it is passed over"
            )),
        }
    }

    Telemetry {
        prefix: settings.text("telemetry.metrics_prefix").unwrap_or("consul").to_owned(),
        hostname: if settings.on("telemetry.disable_hostname") { String::new() } else { host.hostname.clone() },
        prometheus: !settings.duration("telemetry.prometheus_retention_time", Duration::ZERO).is_zero(),
        filters,
        filter_default: settings.flag("telemetry.filter_default").unwrap_or(true),
        statsd: settings.text("telemetry.statsd_address").map(str::to_owned),
        statsite: settings.text("telemetry.statsite_address").map(str::to_owned),
        dogstatsd: settings.text("telemetry.dogstatsd_addr").map(str::to_owned),
        dogstatsd_tags: settings.texts("telemetry.dogstatsd_tags"),
    }
}

/// The web pages that may send writes: this agent's own, by all its names, and those that the response headers allow.
pub(crate) fn origins(settings: &Settings<'_>, node_name: &str, dns: &DnsConfig) -> Origins {
    let headers = settings.map("http_config.response_headers");
    let allowed = headers.into_iter().find(|(name, _)| name.eq_ignore_ascii_case("access-control-allow-origin"));
    Origins {
        hosts: std::iter::once(node_name.to_owned()).chain(settings.texts("ui_config.hosts")).collect(),
        domains: [&dns.domain, &dns.alt_domain].map(|name| name.trim_matches('.').to_owned()).into(),
        allowed: allowed.map(|(_, value)| value),
    }
}

/// Requires `acl.default_policy` on a server with ACLs, because `acl.enabled` alone only looks like protection.
pub(crate) fn default_policy(settings: &Settings<'_>, is_required: bool) -> Result<(), ConfigError> {
    let is_set = ["acl.default_policy", "acl_default_policy"].into_iter().any(|path| settings.text(path).is_some());
    if !is_required || !settings.on("acl.enabled") || is_set {
        return Ok(());
    }
    settings.refuse(
        "acl.enabled",
        "needs acl.default_policy on a server: \"deny\" keeps out requests without a token, and \"allow\", the default \
         before 0.4.0, lets them read and write",
    )
}
