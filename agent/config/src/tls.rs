//! `tls` with its older keys, and `auto_encrypt`: the trusted CAs and the agent's certificate for each kind of port.

use super::error::ConfigError;
use super::settings::Settings;
use std::net::{AddrParseError, IpAddr};
use std::path::PathBuf;

/// TLS for the HTTP API and between agents.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TlsConfig {
    pub https: ListenerTls,
    pub rpc: ListenerTls,
    /// Whether the certificates of servers are verified.
    pub verify_outgoing: bool,
    /// The name in the certificate of every server of this datacenter; `None` if any certificate of the CA is accepted.
    pub server_name: Option<String>,
    /// The servers' name, if unverified. A server whose certificate has it still requires it of other servers.
    pub unverified_server_name: Option<String>,
    pub auto_encrypt: AutoEncrypt,
    /// A missing setting that prevents the agent from starting.
    pub incomplete: Option<String>,
}

/// The TLS settings of one kind of port.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ListenerTls {
    /// The CAs that peers are verified against.
    pub ca_file: Option<PathBuf>,
    pub ca_path: Option<PathBuf>,
    /// The agent's certificate and its key.
    pub own: Option<(PathBuf, PathBuf)>,
    /// Whether clients must present a certificate from one of the CAs.
    pub verify_incoming: bool,
    /// Whether only TLS 1.3 is accepted.
    pub newest_only: bool,
    /// The cipher suites for TLS 1.2, by name; all if empty.
    pub ciphers: Vec<String>,
}

impl ListenerTls {
    pub const fn has_authorities(&self) -> bool {
        self.ca_file.is_some() || self.ca_path.is_some()
    }
}

/// Certificates that client agents get from servers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AutoEncrypt {
    /// Whether this server issues certificates to every agent that the ACL policy allows (`allow_tls`).
    pub give: bool,
    /// Whether this client agent requests a certificate.
    pub take: bool,
    /// The names that the certificate is valid for, besides `localhost`.
    pub names: Vec<String>,
    pub addresses: Vec<IpAddr>,
}

/// The cipher suites of TLS 1.2 that are safe.
const CIPHERS: [&str; 6] = [
    "TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256",
    "TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384",
    "TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256",
    "TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256",
    "TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384",
    "TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256",
];
/// Weak suites that Consul accepts. They are ignored with a warning.
const WEAK_CIPHERS: [&str; 11] = [
    "TLS_ECDHE_ECDSA_WITH_AES_128_CBC_SHA",
    "TLS_ECDHE_ECDSA_WITH_AES_128_CBC_SHA256",
    "TLS_ECDHE_ECDSA_WITH_AES_256_CBC_SHA",
    "TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA",
    "TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA256",
    "TLS_ECDHE_RSA_WITH_AES_256_CBC_SHA",
    "TLS_RSA_WITH_AES_128_CBC_SHA",
    "TLS_RSA_WITH_AES_128_CBC_SHA256",
    "TLS_RSA_WITH_AES_128_GCM_SHA256",
    "TLS_RSA_WITH_AES_256_CBC_SHA",
    "TLS_RSA_WITH_AES_256_GCM_SHA384",
];

/// One kind of port, with the name that it has in `tls`, and the old key for its `verify_incoming`.
struct Stanza<'a> {
    settings: &'a Settings<'a>,
    name: &'static str,
    old_verify: &'static str,
}

impl Stanza<'_> {
    /// The path at which a key is set: for these ports, in `tls.defaults`, or under an older name.
    fn path(&self, key: &str) -> String {
        let own = format!("tls.{}.{key}", self.name);
        let old = (key == "verify_incoming").then(|| self.old_verify.to_owned());
        let mut paths = std::iter::once(own.clone()).chain(old).chain([format!("tls.defaults.{key}"), key.to_owned()]);
        paths.find(|path| self.settings.0.get(path).is_some_and(|leaf| !leaf.value.is_null())).unwrap_or(own)
    }

    fn file(&self, key: &str) -> Option<PathBuf> {
        self.settings.text(&self.path(key)).map(PathBuf::from)
    }

    fn on(&self, key: &str) -> bool {
        self.settings.on(&self.path(key))
    }

    fn ciphers(&self, warnings: &mut Vec<String>) -> Result<Vec<String>, ConfigError> {
        let path = self.path("tls_cipher_suites");
        let Some(text) = self.settings.text(&path) else { return Ok(Vec::new()) };

        let mut ciphers = Vec::new();
        for name in text.split(',').map(str::trim) {
            if CIPHERS.contains(&name) {
                ciphers.push(name.to_owned());
            } else if WEAK_CIPHERS.contains(&name) {
                warnings.push(format!("{path}: {name} is too weak, and passed over"));
            } else {
                let known = CIPHERS.join(", ");
                return self.settings.refuse(&path, format!("there is no cipher suite {name}; known are {known}"));
            }
        }

        if ciphers.is_empty() {
            return self.settings.refuse(&path, format!("names weak ciphers only; add one of {}", CIPHERS.join(", ")));
        }
        Ok(ciphers)
    }

    fn read(&self, warnings: &mut Vec<String>) -> Result<ListenerTls, ConfigError> {
        let own = match (self.file("cert_file"), self.file("key_file")) {
            (Some(certificate), Some(key)) => Some((certificate, key)),
            (None, None) => None,
            (certificate, _) => {
                let [given, missing] =
                    if certificate.is_some() { ["cert_file", "key_file"] } else { ["key_file", "cert_file"] };
                warnings.push(format!("{}: counts for nothing without {missing}", self.path(given)));
                None
            }
        };
        Ok(ListenerTls {
            ca_file: self.file("ca_file"),
            ca_path: self.file("ca_path"),
            own,
            verify_incoming: self.on("verify_incoming"),
            newest_only: matches!(self.settings.text(&self.path("tls_min_version")), Some("TLSv1_3" | "tls13")),
            ciphers: self.ciphers(warnings)?,
        })
    }

    /// Names a setting that these ports need and lack. `certified` is whether the agent gets its certificate from
    /// servers.
    fn missing_setting(&self, port: &ListenerTls, certified: bool) -> Option<String> {
        let problem = match port {
            ListenerTls { verify_incoming: false, .. } => return None,
            port if !port.has_authorities() => "verifying clients needs a CA: name it with ca_file or ca_path",
            ListenerTls { own: None, .. } if !certified => {
                "needs a certificate of the agent's own: cert_file and key_file, or auto_encrypt"
            }
            _ => return None,
        };
        Some(format!("{}: {problem}", self.path("verify_incoming")))
    }
}

fn auto_encrypt(settings: &Settings<'_>, server: bool) -> Result<AutoEncrypt, ConfigError> {
    let take = !server && settings.on("auto_encrypt.tls");
    let give = server && settings.on("auto_encrypt.allow_tls");
    let both = |first: &str, second: &str| [settings.texts(first), settings.texts(second)].concat();
    let addresses = both("auto_encrypt.ip_san", "auto_config.ip_sans");
    let addresses: Result<_, AddrParseError> = addresses.iter().map(|text| text.parse()).collect();
    let addresses = addresses.or_else(|_bad| settings.refuse("auto_encrypt.ip_san", "must be IP addresses"))?;
    Ok(AutoEncrypt { give, take, names: both("auto_encrypt.dns_san", "auto_config.dns_sans"), addresses })
}

/// Reads `tls.grpc`.
pub(super) fn grpc(settings: &Settings<'_>) -> Result<ListenerTls, ConfigError> {
    // Discard the warnings: those about `tls.defaults` are reported for the other ports.
    Stanza { settings, name: "grpc", old_verify: "tls.grpc.verify_incoming" }.read(&mut Vec::new())
}

/// Reads everything about TLS. `server_name`: what servers of this datacenter are called in their certificates.
pub(super) fn read(
    settings: &Settings<'_>,
    server: bool,
    server_name: String,
    warnings: &mut Vec<String>,
) -> Result<TlsConfig, ConfigError> {
    for other in ["tls.https.verify_server_hostname", "tls.grpc.verify_server_hostname"] {
        if settings.on(other) {
            return settings.refuse(other, "is only valid in tls.defaults and tls.internal_rpc");
        }
    }

    let auto_encrypt = auto_encrypt(settings, server)?;
    let port = |name, old_verify| Stanza { settings, name, old_verify };
    let mut new_warnings = Vec::new();
    let https = port("https", "verify_incoming_https");
    let rpc = port("internal_rpc", "verify_incoming_rpc");
    let named = rpc.on("verify_server_hostname");
    let certified = auto_encrypt.take || (!server && settings.on("auto_config.enabled"));

    let mut config = TlsConfig {
        https: https.read(&mut new_warnings)?,
        rpc: rpc.read(&mut new_warnings)?,
        verify_outgoing: rpc.on("verify_outgoing") || named,
        unverified_server_name: (server && !named).then(|| server_name.clone()),
        server_name: named.then_some(server_name),
        auto_encrypt,
        incomplete: None,
    };

    config.incomplete = if config.verify_outgoing && !config.rpc.has_authorities() {
        let key = rpc.path(if named { "verify_server_hostname" } else { "verify_outgoing" });
        Some(format!("{key}: verifying servers needs a CA: name it with ca_file or ca_path"))
    } else if config.auto_encrypt.take && !config.rpc.has_authorities() {
        Some("auto_encrypt.tls: verifying servers needs a CA: name it with ca_file or ca_path".to_owned())
    } else {
        rpc.missing_setting(&config.rpc, certified).or_else(|| https.missing_setting(&config.https, certified))
    };
    new_warnings.extend(config.incomplete.as_ref().map(|missing| format!("no agent starts with it: {missing}")));

    // A mistake in `tls.defaults` is found once for each kind of port, but reported only once.
    for warning in new_warnings {
        if !warnings.contains(&warning) {
            warnings.push(warning);
        }
    }
    Ok(config)
}
