//! Finds the instances whose checks pass although nothing listens on the port that they have registered.

use super::report::{Finding, cause_lines};
use lictor_client::rows::HealthEntry;
use std::io::ErrorKind::ConnectionRefused;
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

/// Maximum number of instances that are tried.
const TRIED_MAX: usize = 5;
const TIMEOUT: Duration = Duration::from_millis(500);

/// A loopback address is tried only `on_agents_machine`.
pub(super) fn closed<'a>(usable: impl Iterator<Item = &'a HealthEntry>, on_agents_machine: bool) -> Option<Finding> {
    // Without a check, nothing claims that the instance works.
    let checked =
        usable.filter(|entry| entry.service.port != 0 && entry.checks.iter().any(|check| !check.service.is_empty()));
    let addresses =
        checked.filter_map(|entry| Some((entry, SocketAddr::new(entry.address().parse().ok()?, entry.service.port))));
    let tried = addresses.filter(|(_, address)| on_agents_machine || !address.ip().is_loopback()).take(TRIED_MAX);
    let lines = Vec::from_iter(tried.filter(|(_, address)| is_closed(*address)).map(|(entry, address)| {
        format!("{} on {} is in DNS, but {address} refuses connections", entry.service.id, entry.node.name)
    }));
    let remedy = "Register the address and port that the program listens on, and let a check connect to them.";
    (!lines.is_empty()).then(|| Finding::warning("port-closed", "Registered port closed", cause_lines(lines), remedy))
}

/// A registration does not say which protocol its port has. A timeout may be a firewall against this machine only.
fn is_closed(address: SocketAddr) -> bool {
    let over_udp = || {
        let socket = super::dns::udp_socket(address, TIMEOUT)?;
        socket.send(&[])?;
        socket.recv(&mut [0; 1])
    };
    TcpStream::connect_timeout(&address, TIMEOUT).is_err_and(|error| error.kind() == ConnectionRefused)
        && over_udp().is_err_and(|error| error.kind() == ConnectionRefused)
}
