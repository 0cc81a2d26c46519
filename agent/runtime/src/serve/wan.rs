//! The gossip port of a server's WAN pool.

use super::gossip;
use crate::driver::dispatch::Dispatcher;
use crate::driver::gossip::{PendingResponses, Pool};
use crate::net::listener::Listeners;
use crate::net::sockets::{self, BindError};
use crate::os::socket::duplicate;
use lictor_config::Resolved;
use lictor_dispatch::tasks::join;
use std::io;
use std::net::{SocketAddr, TcpListener, UdpSocket};
use std::sync::Arc;
use tokio::task::JoinSet;

/// The WAN gossip port, bound but not yet served.
pub(crate) struct WanListener {
    tcp: Vec<TcpListener>,
    udp: UdpSocket,
    /// The file of the other datacenters' servers is damaged, so this server cannot know which datacenters exist.
    pub(crate) has_lost_peers: bool,
}

impl WanListener {
    pub(crate) fn bind(config: &Resolved, address: SocketAddr) -> Result<Self, BindError> {
        let (tcp, udp) = sockets::wan(config, address)?;
        Ok(Self { tcp, udp, has_lost_peers: false })
    }

    /// Serves the port, and joins the other datacenters.
    pub(crate) fn serve(
        self,
        tasks: &mut JoinSet<()>,
        dispatcher: &Arc<Dispatcher>,
        responses: &Arc<PendingResponses>,
    ) -> io::Result<()> {
        let handle = &dispatcher.handle;
        if self.has_lost_peers {
            dispatcher.state.federation().lose_peers();
        }
        let _ = handle.wan_socket.set(duplicate((&self.udp).into())?);
        let udp = tokio::net::UdpSocket::from_std(self.udp)?;
        let tcp = Listeners::from_std(self.tcp)?;
        tasks.spawn(gossip::receive_in(Pool::Wan, udp, Arc::clone(handle)));
        tasks.spawn(gossip::serve_in(Pool::Wan, tcp, Arc::clone(handle), Arc::clone(responses)));
        if !dispatcher.handle.facts.config.wan.join.is_empty() {
            let host = Arc::clone(dispatcher);
            tasks.spawn(async move { join::run_wan(&*host, &host.handle.facts.config.wan).await });
        }
        Ok(())
    }
}
