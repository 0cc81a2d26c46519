//! The machine's network interfaces.

use ipnet::IpNet;
use lictor_config::{Flag, Interface};
use nix::ifaddrs::{InterfaceAddress, getifaddrs};
use nix::net::if_::InterfaceFlags;
use nix::sys::socket::SockaddrStorage;
use std::net::IpAddr;

/// Lists the interfaces, with one element for each address. None is marked as the default yet.
pub(super) fn interfaces() -> Vec<Interface> {
    getifaddrs().into_iter().flatten().filter_map(interface).collect()
}

fn interface(found: InterfaceAddress) -> Option<Interface> {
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
    Some(Interface { name: found.interface_name, network, flags, default: false })
}

fn ip(address: &SockaddrStorage) -> Option<IpAddr> {
    let v4 = address.as_sockaddr_in().map(|address| IpAddr::from(address.ip()));
    v4.or_else(|| address.as_sockaddr_in6().map(|address| IpAddr::from(address.ip())))
}
