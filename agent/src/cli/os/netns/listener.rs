//! The TCP listeners in the kernel's tables.

use std::net::{IpAddr, SocketAddr};

pub(crate) struct Listener {
    pub(crate) address: SocketAddr,
    pub(crate) user: u32,
}

impl Listener {
    /// Parses a row of `/proc/net/tcp`.
    pub(super) fn parse(row: &str) -> Option<Self> {
        const LISTEN: &str = "0A";
        let [_, local, _, LISTEN, _, _, _, user, ..] = Vec::from_iter(row.split_whitespace())[..] else { return None };
        let (address, port) = local.split_once(':')?;
        // The address is printed as words of 32 bits in the machine's byte order.
        let word = |at| u32::from_str_radix(address.get(at..at + 8)?, 16).ok().map(u32::to_ne_bytes);
        let address = match (0..address.len()).step_by(8).map(word).collect::<Option<Vec<_>>>()?.as_slice() {
            [octets] => IpAddr::from(*octets),
            words => IpAddr::from(<[u8; 16]>::try_from(words.as_flattened()).ok()?),
        };
        let address = SocketAddr::new(address.to_canonical(), u16::from_str_radix(port, 16).ok()?);
        Some(Self { address, user: user.parse().ok()? })
    }

    pub(crate) fn accepts(&self, address: SocketAddr) -> bool {
        self.address == address || (self.address.ip().is_unspecified() && self.address.port() == address.port())
    }
}
