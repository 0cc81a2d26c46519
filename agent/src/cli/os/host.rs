//! Facts about this machine that the configuration needs.

pub(crate) use lictor_runtime::os::machine::{exact_boot_id as boot_id, host_name as name};

use super::interfaces::interfaces;
use lictor_config::{Host, Interface};
use std::net::{IpAddr, Ipv4Addr, SocketAddr, UdpSocket};

/// An address that is reserved for documentation (RFC 5737), so that only the default route leads to it.
const UNROUTED_ADDRESS: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::new(192, 0, 2, 1)), 9);

/// The host's name and the addresses of all interfaces. Whatever cannot be determined is left empty, and `config`
/// reports it if it matters.
pub(crate) fn gather() -> Host {
    let mut interfaces = interfaces();
    let default = match std::fs::read_to_string("/proc/net/route") {
        Ok(routes) => default_interface(&routes).map(str::to_owned),
        // Only Linux has that file.
        Err(_) => interface_towards(UNROUTED_ADDRESS, &interfaces),
    };
    for interface in &mut interfaces {
        interface.default = default.as_ref() == Some(&interface.name);
    }
    Host { hostname: name(), interfaces }
}

/// The name of the interface whose address the system would use to reach `destination`. Connecting a UDP socket
/// selects a route, but sends nothing.
fn interface_towards(destination: SocketAddr, interfaces: &[Interface]) -> Option<String> {
    let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)).ok()?;
    socket.connect(destination).ok()?;
    let source = socket.local_addr().ok()?.ip();
    let interface = interfaces.iter().find(|interface| interface.network.addr() == source)?;
    Some(interface.name.clone())
}

/// The interface of the default route with the lowest metric. Linux lists routes as interface, destination, gateway,
/// flags, two counters, metric and mask.
fn default_interface(routes: &str) -> Option<&str> {
    let defaults = routes.lines().filter_map(|line| {
        let fields: Vec<&str> = line.split_whitespace().collect();
        match fields[..] {
            [name, "00000000", _, _, _, _, metric, "00000000", ..] => Some((metric.parse::<u32>().ok()?, name)),
            _ => None,
        }
    });
    defaults.min().map(|(_, name)| name)
}

#[cfg(test)]
mod tests {
    use super::*;
    use lictor_config::Flag;

    #[test]
    fn the_default_route_is_the_one_to_anywhere_that_costs_least() {
        let routes = "Iface\tDestination\tGateway\tFlags\tRefCnt\tUse\tMetric\tMask\tMTU\tWindow\tIRTT\n\
                      wlan0\t00000000\t0107A8C0\t0003\t0\t0\t600\t00000000\t0\t0\t0\n\
                      eth0\t00000000\t01000B0A\t0003\t0\t0\t100\t00000000\t0\t0\t0\n\
                      eth0\t00000B0A\t00000000\t0001\t0\t0\t0\t00FFFFFF\t0\t0\t0\n";
        assert_eq!(default_interface(routes), Some("eth0"));
        assert_eq!(default_interface(""), None);
    }

    #[test]
    fn the_interface_of_a_route_is_found_without_sending_anything() {
        let peer = UdpSocket::bind("127.0.0.1:0").expect("bound");
        let destination = peer.local_addr().expect("bound");
        let interfaces = interfaces();
        let loopback =
            interfaces.iter().find(|interface| interface.flags.contains(&Flag::Loopback)).expect("a loopback");
        assert_eq!(interface_towards(destination, &interfaces), Some(loopback.name.clone()));
        assert_eq!(interface_towards(destination, &[]), None);
        peer.set_nonblocking(true).expect("set");
        assert!(peer.recv(&mut [0]).is_err());
    }
}
