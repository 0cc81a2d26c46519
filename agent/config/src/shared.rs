//! The shared ports, at which applications without an agent register through any server.

use super::ConfigError;
use super::address::{Host, HttpAddr};
use super::settings::Settings;
use std::net::SocketAddr;

/// The keys of the port and of its addresses, without TLS and with it.
const KEYS: [(&str, &str); 2] =
    [("ports.shared_http", "addresses.shared_http"), ("ports.shared_https", "addresses.shared_https")];

/// One address of a shared port.
#[derive(Clone, Copy, Debug)]
pub struct SharedListener {
    address: SocketAddr,
    has_tls: bool,
}

impl SharedListener {
    /// Reads the listeners of the shared ports. Client agents have none.
    pub(crate) fn read(settings: &Settings<'_>, host: &Host) -> Result<Vec<Self>, ConfigError> {
        let mut listeners = Vec::new();
        for ((port, addresses), has_tls) in KEYS.into_iter().zip([false, true]) {
            let port = settings.port(port, None)?;
            let port = if settings.on("server") { port } else { None };
            for address in settings.listeners(host, addresses, port, false)? {
                if let HttpAddr::Tcp(address) = address {
                    listeners.push(Self { address, has_tls });
                }
            }
        }
        Ok(listeners)
    }

    pub const fn address(&self) -> SocketAddr {
        self.address
    }

    pub const fn has_tls(&self) -> bool {
        self.has_tls
    }

    /// The configuration keys of this listener's port and address.
    pub const fn keys(&self) -> (&'static str, &'static str) {
        KEYS[self.has_tls as usize]
    }
}

/// The keys of the shared ports that are switched on.
pub(crate) fn enabled_ports(settings: &Settings<'_>) -> impl Iterator<Item = &'static str> {
    KEYS.into_iter().map(|(port, _)| port).filter(|port| matches!(settings.port(port, None), Ok(Some(_))))
}
