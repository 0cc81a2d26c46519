//! The machine's network interfaces.

use if_addrs::IfAddr;
use ipnet::IpNet;
use lictor_config::{Flag, Interface};

/// Lists the interfaces, with one element for each address. None is marked as the default yet.
pub(super) fn interfaces() -> Vec<Interface> {
    if_addrs::get_if_addrs().into_iter().flatten().map(interface).collect()
}

fn interface(found: if_addrs::Interface) -> Interface {
    let prefix = match &found.addr {
        IfAddr::V4(address) => address.prefixlen,
        IfAddr::V6(address) => address.prefixlen,
    };
    let network = IpNet::new(found.ip(), prefix).unwrap_or_else(|_| found.ip().into());
    let is_shared_medium = !found.is_loopback() && !found.is_p2p();
    let flags = [
        (found.is_oper_up(), Flag::Up),
        (is_shared_medium, Flag::Broadcast),
        (found.is_loopback(), Flag::Loopback),
        (found.is_p2p(), Flag::PointToPoint),
        (true, Flag::Multicast),
    ];
    let flags = flags.into_iter().filter_map(|(is_set, flag)| is_set.then_some(flag)).collect();
    Interface { name: found.name, network, flags, default: false }
}
