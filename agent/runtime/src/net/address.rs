//! Notices when the machine lacks one of the agent's own addresses.

use lictor_catalog::model::{Condition, ConditionKind};
use lictor_config::{Addresses, HttpAddr, Resolved};
use std::io::ErrorKind;
use std::net::{IpAddr, SocketAddr, UdpSocket};

/// The agent's addresses that the machine has now. One behind NAT is not among them.
pub(crate) fn own(config: &Resolved) -> Vec<IpAddr> {
    let mut own = vec![config.addresses.advertise, config.addresses.bind];
    own.retain(|address| !address.is_unspecified() && !address.is_loopback() && !is_missing(*address));
    own.dedup();
    own
}

/// The `AddressLost` condition, if the machine no longer has one of the addresses in `own`.
pub(crate) fn lost(own: &[IpAddr]) -> Option<Condition> {
    let address = own.iter().find(|address| is_missing(**address))?;
    Some(Condition::new(ConditionKind::AddressLost, format!("this machine no longer has the address {address}")))
}

/// Whether the machine lacks an address that the agent should listen on.
pub(crate) fn lacks_any(addresses: &Addresses) -> bool {
    let mut listeners = [&addresses.cluster.lan[..], &addresses.cluster.rpc].concat();
    listeners.extend(addresses.https.iter().chain(&addresses.dns).map(SocketAddr::ip));
    for listener in &addresses.http {
        if let HttpAddr::Tcp(address) = listener {
            listeners.push(address.ip());
        }
    }
    listeners.into_iter().any(is_missing)
}

fn is_missing(address: IpAddr) -> bool {
    UdpSocket::bind((address, 0)).is_err_and(|error| error.kind() == ErrorKind::AddrNotAvailable)
}
