//! Finds the instances and proxies whose checks pass although their registered port accepts no connection.

use super::report::{Finding, Report, cause_lines};
use crate::cli::client::Client;
use lictor_base::cause::cause;
use lictor_client::rows::HealthEntry;
use serde_json::Value;
use std::collections::BTreeMap;
use std::io::ErrorKind::ConnectionRefused;
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

/// Maximum number of instances that are tried.
const TRIED_MAX: usize = 5;
const TIMEOUT: Duration = Duration::from_millis(500);
/// Timeout for connecting to a proxy. It allows one retransmitted SYN, since a timeout is reported as a problem.
const PROXY_TIMEOUT: Duration = Duration::from_millis(1500);

/// Selects up to `TRIED_MAX` instances to connect to. Loopback addresses are included only if `on_agents_machine`.
fn sample<'a>(
    usable: impl Iterator<Item = &'a HealthEntry>,
    on_agents_machine: bool,
) -> impl Iterator<Item = (&'a HealthEntry, SocketAddr)> {
    // Without a check, nothing claims that the instance works.
    let checked =
        usable.filter(|entry| entry.service.port != 0 && entry.checks.iter().any(|check| !check.service.is_empty()));
    let addresses =
        checked.filter_map(|entry| Some((entry, SocketAddr::new(entry.address().parse().ok()?, entry.service.port))));
    addresses.filter(move |(_, address)| on_agents_machine || !address.ip().is_loopback()).take(TRIED_MAX)
}

/// Reports the proxies that accept no connection. Off an agent's machine, which may mean outside the proxies' network,
/// only a refused connection is a finding.
pub(super) fn examine_proxies<'a>(
    usable: impl Iterator<Item = &'a HealthEntry>,
    on_agents_machine: bool,
    report: &mut Report,
) {
    let mut lines = Vec::new();
    for (proxy, address) in sample(usable, on_agents_machine) {
        let Err(error) = TcpStream::connect_timeout(&address, PROXY_TIMEOUT) else { continue };
        let name = format!("{} on {}", proxy.service.id, proxy.node.name);
        let failure = format!("this machine cannot connect to {address}: {}", cause(&error));
        if on_agents_machine || error.kind() == ConnectionRefused {
            lines.push(format!("{name} passes its checks, but {failure}"));
        } else {
            report.unexamined(format!("The port of {name}: {failure}. Run this command on a caller's machine."));
        }
    }

    if !lines.is_empty() {
        let remedy = "Open the port to the callers in the firewall, or register the address that the proxy listens on.";
        report.add(Finding::warning("port-closed", "Proxy's port closed", cause_lines(lines), remedy));
    }
}

pub(super) fn closed<'a>(usable: impl Iterator<Item = &'a HealthEntry>, on_agents_machine: bool) -> Option<Finding> {
    let tried = sample(usable, on_agents_machine);
    let lines = Vec::from_iter(tried.filter(|(_, address)| is_closed(*address)).map(|(entry, address)| {
        format!("{} on {} is in DNS, but {address} refuses connections", entry.service.id, entry.node.name)
    }));
    let remedy = "Register the address and port that the program listens on, and let a check connect to them.";
    (!lines.is_empty()).then(|| Finding::warning("port-closed", "Registered port closed", cause_lines(lines), remedy))
}

/// The finding for local proxies of a service whose program's port is closed. Callers see only a closed connection.
pub(super) fn closed_behind_proxy(client: &Client, name: &str) -> Option<Finding> {
    let services: BTreeMap<String, Value> = client.get("/v1/agent/services", &[]).ok()?;
    let destinations = services.iter().filter_map(|(id, service)| {
        let proxy = Some(&service["Proxy"]).filter(|proxy| proxy["DestinationServiceName"] == name)?;
        let ip = proxy["LocalServiceAddress"].as_str().unwrap_or("127.0.0.1").parse().ok()?;
        Some((id, SocketAddr::new(ip, proxy["LocalServicePort"].as_u64()?.try_into().ok()?)))
    });

    let closed = destinations.take(TRIED_MAX).filter(|(_, address)| is_closed(*address));
    let lines =
        Vec::from_iter(closed.map(|(id, address)| format!("{id} forwards to {address}, which refuses connections")));
    let remedy = "Start the program, or register the port that it listens on, and let a check connect to it.";
    (!lines.is_empty()).then(|| Finding::warning("port-closed", "Program's port closed", cause_lines(lines), remedy))
}

/// Whether a port refuses both TCP and UDP, since a registration names no protocol. A timeout may be just a firewall.
fn is_closed(address: SocketAddr) -> bool {
    let over_udp = || {
        let socket = super::dns::udp_socket(address, TIMEOUT)?;
        socket.send(&[])?;
        socket.recv(&mut [0; 1])
    };
    TcpStream::connect_timeout(&address, TIMEOUT).is_err_and(|error| error.kind() == ConnectionRefused)
        && over_udp().is_err_and(|error| error.kind() == ConnectionRefused)
}
