//! Limits the connections to the server port, and keeps a reserve by which servers can always reach each other.
//!
//! The reserve is used once all shared slots are taken, or the open files run short. A source address only suggests
//! that the caller is a server, so a connection in the reserve must then greet as one.

use crate::handle::Handle;
use crate::os::{open_files, task};
use futures_util::FutureExt as _;
use lictor_api::rpc::Hello;
use lictor_core::server::tags::ServerTags;
use lictor_core::unserved::Unserved;
use lictor_dispatch::port::Peer;
use lictor_gossip::Member;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{Interest, Ready};
use tokio::net::TcpStream;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Maximum number of connections of any kind.
const SHARED_MAX: usize = 65_536;
/// Number of reserved slots for connections from the addresses of known servers.
const SERVERS_MAX: usize = 64;
/// Number of reserved slots for other addresses, from which a server may connect through NAT or another interface.
const OTHERS_MAX: usize = 16;
/// Maximum number of refused connections that are still open.
const REFUSED_MAX: usize = 4096;
/// Maximum time that a refused connection is held open. It is longer than an agent waits for a handshake.
const REFUSAL_SECONDS: u32 = 10;

pub(super) struct Slots {
    shared: Arc<Semaphore>,
    servers: Arc<Semaphore>,
    others: Arc<Semaphore>,
    /// The last list of members (`members`), and the addresses of the servers in it (`server_addresses`).
    members: Arc<[Member]>,
    server_addresses: Vec<IpAddr>,
}

/// The slot that one connection holds.
pub(super) struct Slot {
    /// Whether the connection comes from the address of a server.
    pub(super) is_from_server: bool,
    pub(super) is_reserved: bool,
    _permit: OwnedSemaphorePermit,
}

impl Default for Slots {
    fn default() -> Self {
        let [shared, servers, others] = [SHARED_MAX, SERVERS_MAX, OTHERS_MAX].map(|max| Arc::new(Semaphore::new(max)));
        Self { shared, servers, others, members: Arc::default(), server_addresses: Vec::new() }
    }
}

impl Slots {
    /// Takes a slot for a new connection. `None` if there is none, so that the connection must be refused.
    pub(super) fn acquire(&mut self, stream: &TcpStream, from: IpAddr, handle: &Handle) -> Option<Slot> {
        let members = &handle.local.load().members;
        if !Arc::ptr_eq(&self.members, members) {
            self.server_addresses = members.iter().filter_map(ServerTags::of).map(|tags| tags.rpc.ip()).collect();
            self.members = Arc::clone(members);
        }
        let is_from_server = self.server_addresses.contains(&from.to_canonical());
        let take = |slots: &Arc<Semaphore>| Arc::clone(slots).try_acquire_owned().ok();
        let shared = if open_files::is_reserved(stream) { None } else { take(&self.shared) };
        let is_reserved = shared.is_none();
        let permit = shared.or_else(|| take(if is_from_server { &self.servers } else { &self.others }))?;
        Some(Slot { is_from_server, is_reserved, _permit: permit })
    }
}

impl Slot {
    /// Refuses the greeting if this is a reserved slot and the caller is not a server.
    pub(super) fn admit(&self, peer: &Peer, hello: &Hello, handle: &Handle) -> Result<(), Unserved> {
        // A new server's greeting has no cluster ID yet, so also look for it among the gossip members.
        let is_listed =
            || handle.local.load().members.iter().any(|member| member.id == hello.node && member.is_server());
        let is_server = || *peer == Peer::Server && (hello.cluster.is_some() || is_listed());
        if self.is_reserved && !is_server() { Err(Unserved::Busy) } else { Ok(()) }
    }
}

/// Refuses a connection by holding it open without a response, if file descriptors allow. An agent would take a closed
/// connection for a TLS error, and dial again at once.
pub(super) fn refuse(stream: TcpStream) {
    static REFUSED: Semaphore = Semaphore::const_new(REFUSED_MAX);
    let Ok(permit) = REFUSED.try_acquire() else { return };
    if open_files::is_reserved(&stream) {
        return;
    }

    task::spawn(async move {
        for _ in 0..REFUSAL_SECONDS {
            if has_closed(&stream) {
                break;
            }
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
        drop(permit);
    });
}

/// Whether the peer has given up, even if what it sent before is unread.
pub(super) fn has_closed(stream: &TcpStream) -> bool {
    let readiness = tokio::task::unconstrained(stream.ready(Interest::READABLE)).now_or_never();
    readiness.is_some_and(|readiness| readiness.is_err() || readiness.is_ok_and(Ready::is_read_closed))
}
