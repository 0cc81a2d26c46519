//! The gRPC ports, on which Envoy proxies get their configuration.

use super::address::{Host, HttpAddr};
use super::resolved::Ports;
use super::settings::Settings;
use super::tls::{self, ListenerTls};
use lictor_base::time::{format_duration, parse_duration};
use serde::{Deserialize, Serialize};
use std::path::PathBuf;
use std::time::Duration;

const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(30);
const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(20);

/// The settings of gRPC, under their names in `DebugConfig`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct GrpcConfig {
    #[serde(rename = "GRPCAddrs")]
    plain: Vec<String>,
    #[serde(rename = "GRPCTLSAddrs")]
    encrypted: Vec<String>,
    #[serde(rename = "GRPCKeepaliveInterval")]
    keepalive_interval: String,
    #[serde(rename = "GRPCKeepaliveTimeout")]
    keepalive_timeout: String,
    #[serde(rename = "GRPCTLS", with = "Files")]
    pub tls: ListenerTls,
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "ListenerTls", rename_all = "PascalCase")]
struct Files {
    #[serde(rename = "CAFile")]
    ca_file: Option<PathBuf>,
    #[serde(rename = "CAPath")]
    ca_path: Option<PathBuf>,
    #[serde(rename = "Files")]
    own: Option<(PathBuf, PathBuf)>,
    verify_incoming: bool,
    #[serde(rename = "TLS13Only")]
    newest_only: bool,
    #[serde(rename = "CipherSuites")]
    ciphers: Vec<String>,
}

impl GrpcConfig {
    /// Reads the gRPC settings. An invalid one closes the port with a warning, as earlier releases accepted it.
    pub(crate) fn read(settings: &Settings<'_>, host: &Host, ports: &Ports, warnings: &mut Vec<String>) -> Self {
        let mut urls = |path, port| match settings.listeners(host, path, port, true) {
            Ok(addresses) => addresses.iter().map(url).collect(),
            Err(error) => {
                warnings.push(format!("the gRPC port stays closed: {error}"));
                Vec::new()
            }
        };
        let plain = urls("addresses.grpc", ports.grpc);
        let mut encrypted = urls("addresses.grpc_tls", ports.grpc_tls);

        let tls = tls::grpc(settings).unwrap_or_else(|error| {
            warnings.push(format!("the gRPC port with TLS stays closed: {error}"));
            encrypted.clear();
            ListenerTls::default()
        });

        let duration = |path, default| format_duration(settings.duration(path, default));
        Self {
            plain,
            encrypted,
            keepalive_interval: duration("performance.grpc_keepalive_interval", KEEPALIVE_INTERVAL),
            keepalive_timeout: duration("performance.grpc_keepalive_timeout", KEEPALIVE_TIMEOUT),
            tls,
        }
    }

    /// The addresses of `ports.grpc`.
    pub fn plain_addresses(&self) -> Vec<HttpAddr> {
        self.plain.iter().filter_map(|url| address(url)).collect()
    }

    /// The addresses of `ports.grpc_tls`.
    pub fn tls_addresses(&self) -> Vec<HttpAddr> {
        self.encrypted.iter().filter_map(|url| address(url)).collect()
    }

    /// The interval between pings, and the time allowed for a response.
    pub fn keepalive(&self) -> (Duration, Duration) {
        let or = |text, default| parse_duration(text).ok().filter(|span| !span.is_zero()).unwrap_or(default);
        (or(&self.keepalive_interval, KEEPALIVE_INTERVAL), or(&self.keepalive_timeout, KEEPALIVE_TIMEOUT))
    }
}

fn url(address: &HttpAddr) -> String {
    match address {
        HttpAddr::Tcp(address) => format!("tcp://{address}"),
        HttpAddr::Unix(_) => address.to_string(),
    }
}

fn address(url: &str) -> Option<HttpAddr> {
    match url.split_once("://")? {
        ("unix", path) => Some(HttpAddr::Unix(path.into())),
        (_, address) => address.parse().ok().map(HttpAddr::Tcp),
    }
}
