//! A server's WAN pool in the running program: its port, the tasks around it, and its effects.

use super::gossip;
use crate::driver::dispatch::Dispatcher;
use crate::driver::gossip::{PendingResponses, Pool};
use crate::net::sockets;
use crate::storage::{datadir, wan_peers};
use lictor_api::tasks::join;
use lictor_base::rng::Rng;
use lictor_base::time::Instant;
use lictor_config::WanConfig;
use lictor_config::facts::Facts;
use lictor_core::agent::Agent;
use lictor_core::wan::WanPool;
use lictor_gossip::{GossipConfig, Identity, Key};
use std::net::{SocketAddr, TcpListener, UdpSocket};
use std::sync::Arc;
use tokio::task::JoinSet;

/// A pool that the agent has, and that is not served yet.
pub(crate) struct Wan {
    tcp: TcpListener,
    udp: UdpSocket,
    config: WanConfig,
    has_lost_peers: bool,
}

impl Wan {
    /// Gives a server its pool. A port that is taken only costs the pool, because earlier releases did not open it.
    pub(crate) fn open(
        agent: &mut Agent,
        facts: &Arc<Facts>,
        config: WanConfig,
        (keys, plaintext): (Vec<Key>, lictor_gossip::Plaintext),
        (starts, rng, now): (u64, Rng, Instant),
    ) -> Result<Option<Self>, String> {
        let Some(address) = facts.config.addresses.serf_wan else { return Ok(None) };
        let bound = sockets::wan(address)
            .inspect_err(|error| tracing::warn!("this server reaches no other datacenter: {error}"));
        let Ok((tcp, udp)) = bound else { return Ok(None) };
        let nonce_seed = datadir::random().map_err(|error| format!("cannot generate random data: {error}"))?;
        let me =
            Identity { id: facts.node_id, counter: starts, address: SocketAddr::new(config.advertise, address.port()) };
        let pool = WanPool::new(Arc::clone(facts), GossipConfig { keys, ..config.gossip(nonce_seed) }, me, rng, now);
        let mut pool = pool.map_err(|bad| format!("encrypt: {bad}"))?;
        pool.allow_plaintext(plaintext);
        let peers = facts.config.data_dir.as_deref().map(wan_peers::read);
        let has_lost_peers = matches!(peers, Some(None));
        pool.remember(peers.flatten().unwrap_or_default(), now);
        agent.set_wan(pool, now);
        Ok(Some(Self { tcp, udp, config, has_lost_peers }))
    }

    /// Serves the port, and joins the other datacenters.
    pub(crate) fn serve(
        self,
        tasks: &mut JoinSet<()>,
        dispatcher: &Arc<Dispatcher>,
        answers: &Arc<PendingResponses>,
    ) -> Result<(), String> {
        let unusable = |error: std::io::Error| format!("a socket cannot be used: {error}");
        let Self { tcp, udp, config, has_lost_peers } = self;
        let handle = &dispatcher.handle;
        if has_lost_peers {
            dispatcher.state.federation().lose_peers();
        }
        let _ = handle.wan_socket.set(udp.try_clone().map_err(unusable)?);
        let udp = tokio::net::UdpSocket::from_std(udp).map_err(unusable)?;
        let tcp = tokio::net::TcpListener::from_std(tcp).map_err(unusable)?;
        tasks.spawn(gossip::receive_in(Pool::Wan, udp, Arc::clone(handle)));
        tasks.spawn(gossip::serve_in(Pool::Wan, tcp, Arc::clone(handle), Arc::clone(answers)));
        if !config.join.is_empty() {
            let host = Arc::clone(dispatcher);
            tasks.spawn(async move { join::run_wan(&*host, &config).await });
        }
        Ok(())
    }
}
