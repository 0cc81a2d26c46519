//! Facts about this machine that the configuration needs.

use ipnet::IpNet;
use lictor_config::{Flag, Host, Interface};
use nix::ifaddrs::{InterfaceAddress, getifaddrs};
use nix::net::if_::InterfaceFlags;
use nix::sys::socket::SockaddrStorage;
use std::net::IpAddr;

/// The host's name and the addresses of all interfaces. Whatever cannot be determined is left empty, and `config`
/// reports it if it matters.
pub(crate) fn gather() -> Host {
    let hostname = nix::unistd::gethostname().map(|name| name.to_string_lossy().into_owned()).unwrap_or_default();
    let route = std::fs::read_to_string("/proc/net/route").unwrap_or_default();
    let default = default_interface(&route);
    let interfaces = getifaddrs().into_iter().flatten().filter_map(|found| interface(found, default));
    Host { hostname, interfaces: interfaces.collect() }
}

fn interface(found: InterfaceAddress, default: Option<&str>) -> Option<Interface> {
    let address = ip(found.address.as_ref()?)?;
    let netmask = found.netmask.as_ref().and_then(ip);
    let network =
        netmask.and_then(|netmask| IpNet::with_netmask(address, netmask).ok()).unwrap_or_else(|| address.into());
    let flags = [
        (InterfaceFlags::IFF_UP, Flag::Up),
        (InterfaceFlags::IFF_BROADCAST, Flag::Broadcast),
        (InterfaceFlags::IFF_LOOPBACK, Flag::Loopback),
        (InterfaceFlags::IFF_POINTOPOINT, Flag::PointToPoint),
        (InterfaceFlags::IFF_MULTICAST, Flag::Multicast),
    ];
    let flags = flags.into_iter().filter(|(bit, _)| found.flags.contains(*bit)).map(|(_, flag)| flag).collect();
    let default = default == Some(found.interface_name.as_str());
    Some(Interface { name: found.interface_name, network, flags, default })
}

fn ip(address: &SockaddrStorage) -> Option<IpAddr> {
    let v4 = address.as_sockaddr_in().map(|address| IpAddr::from(address.ip()));
    v4.or_else(|| address.as_sockaddr_in6().map(|address| IpAddr::from(address.ip())))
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
    use super::default_interface;

    #[test]
    fn the_default_route_is_the_one_to_anywhere_that_costs_least() {
        let routes = "Iface\tDestination\tGateway\tFlags\tRefCnt\tUse\tMetric\tMask\tMTU\tWindow\tIRTT\n\
                      wlan0\t00000000\t0107A8C0\t0003\t0\t0\t600\t00000000\t0\t0\t0\n\
                      eth0\t00000000\t01000B0A\t0003\t0\t0\t100\t00000000\t0\t0\t0\n\
                      eth0\t00000B0A\t00000000\t0001\t0\t0\t0\t00FFFFFF\t0\t0\t0\n";
        assert_eq!(default_interface(routes), Some("eth0"));
        assert_eq!(default_interface(""), None);
    }
}
