//! `IP_PKTINFO` and `IPV6_PKTINFO`. On a socket that is bound to the wildcard address, they report the local address
//! that a datagram was sent to, and choose the one that its reply comes from.

use nix::libc::{in_addr, in_pktinfo, in6_addr, in6_pktinfo};
use nix::sys::socket::{ControlMessage, ControlMessageOwned, setsockopt, sockopt};
use std::net::{IpAddr, UdpSocket};
use std::os::fd::AsFd;

const IS_APPLE: bool = cfg!(target_vendor = "apple");

/// Makes the kernel report the destination address of each datagram.
pub(super) fn enable(socket: &impl AsFd, wildcard: IpAddr) -> nix::Result<()> {
    match wildcard {
        IpAddr::V4(_) => setsockopt(socket, sockopt::Ipv4PacketInfo, &true),
        IpAddr::V6(_) => setsockopt(socket, sockopt::Ipv6RecvPacketInfo, &true),
    }
}

/// A buffer for the control message of either family; `None` if the socket is bound to one address.
pub(super) fn buffer(socket: &UdpSocket) -> Option<Vec<u8>> {
    let is_wildcard = socket.local_addr().is_ok_and(|local| local.ip().is_unspecified());
    is_wildcard.then(|| nix::cmsg_space!(in6_pktinfo))
}

/// The local address that a control message reports.
pub(super) fn destination(message: &ControlMessageOwned) -> Option<IpAddr> {
    match message {
        ControlMessageOwned::Ipv4PacketInfo(info) => {
            // Apple's kernel leaves `ipi_spec_dst` empty in a received message.
            let address = if IS_APPLE { info.ipi_addr } else { info.ipi_spec_dst };
            Some(IpAddr::from(address.s_addr.to_ne_bytes()))
        }
        ControlMessageOwned::Ipv6PacketInfo(info) => {
            // An IPv6 socket reports an IPv4 address in its mapped form. Linux takes that form for the reply; Apple's
            // kernel passes the reply to its IPv4 code, which reads only IPv4 control messages.
            let address = IpAddr::from(info.ipi6_addr.s6_addr);
            Some(if IS_APPLE { address.to_canonical() } else { address })
        }
        _ => None,
    }
}

/// The source address of a datagram, as `sendmsg` takes it.
pub(super) enum SourceAddress {
    V4(in_pktinfo),
    V6(in6_pktinfo),
}

impl SourceAddress {
    /// A source address with interface index 0, so that the routing table chooses the interface.
    pub(super) fn new(address: IpAddr) -> Self {
        match address {
            IpAddr::V4(address) => {
                let addr = |octets| in_addr { s_addr: u32::from_ne_bytes(octets) };
                Self::V4(in_pktinfo { ipi_ifindex: 0, ipi_spec_dst: addr(address.octets()), ipi_addr: addr([0; 4]) })
            }
            IpAddr::V6(address) => {
                Self::V6(in6_pktinfo { ipi6_addr: in6_addr { s6_addr: address.octets() }, ipi6_ifindex: 0 })
            }
        }
    }

    pub(super) const fn control_message(&self) -> ControlMessage<'_> {
        match self {
            Self::V4(info) => ControlMessage::Ipv4PacketInfo(info),
            Self::V6(info) => ControlMessage::Ipv6PacketInfo(info),
        }
    }
}
