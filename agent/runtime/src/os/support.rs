//! The settings that this system cannot serve.

use lictor_config::{HttpAddr, Resolved};

/// The first setting that this operating system does not support, with the remedy.
pub(crate) fn unsupported_setting(config: &Resolved) -> Option<&'static str> {
    if cfg!(unix) {
        None
    } else if config.server && !config.dev {
        Some("server: Windows can run only client agents and `agent -dev`; run the servers on Linux")
    } else if config.addresses.http.iter().any(|address| matches!(address, HttpAddr::Unix(_))) {
        Some("addresses.http: unix sockets are not available on Windows; give an IP address")
    } else {
        None
    }
}
