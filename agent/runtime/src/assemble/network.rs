//! The second stage of the start: certificates, the client for servers, and the listening sockets.

use super::StartError;
use super::identity::NodeIdentity;
use crate::background::enrol;
use crate::net::sockets::{self, Sockets};
use crate::rpc::client::Client;
use crate::serve::grpc;
use crate::tls::Tls;
use lictor_config::facts::Facts;
use lictor_config::{Resolved, SharedListener};
use std::net::TcpListener;
use std::sync::Arc;

pub(super) struct Network {
    /// The agent's configuration and identity, with only those optional ports that are really open.
    pub(super) facts: Arc<Facts>,
    pub(super) tls: Arc<Tls>,
    /// For requests to the server port of other agents.
    pub(super) client: Arc<Client>,
    /// The listening sockets: bound, but not yet served.
    pub(super) sockets: Sockets,
    pub(super) shared: Vec<(SharedListener, TcpListener)>,
    pub(super) grpc: grpc::Listeners,
}

impl Network {
    /// Loads TLS and binds the ports. An agent that gets its certificate from the servers waits for it first.
    pub(super) async fn open(config: &Resolved, identity: &NodeIdentity) -> Result<Self, StartError> {
        // A key that was installed with `lictor keyring` takes the place of the configured one.
        let encrypt = identity.gossip_keys.first().cloned();
        let facts =
            Arc::new(Facts::new(identity.node_id, Resolved { encrypt, ..config.clone().without_definitions() }));

        let tls = Arc::new(Tls::of_agent(config)?);
        let hello = enrol::hello(config, identity.node_id);
        let client = Client::new(hello, Arc::clone(&tls)).bound_to(config.addresses.bind);
        let client = Arc::new(client.with_keys(identity.gossip_keys.clone()));
        if config.tls.auto_encrypt.take {
            let mut tokens = config.acl.tokens.clone();
            if let Some(file) = &identity.tokens {
                file.apply(&mut tokens);
            }
            enrol::certificate(&client, &tls, &facts, &tokens).await;
        }

        let sockets = Sockets::bind(config)?;
        let shared = config.shared_listeners.iter().copied().map(sockets::shared).collect::<Result<_, _>>()?;
        let grpc = grpc::Listeners::bind(config, config.grpc.clone());
        let mut facts = Arc::unwrap_or_clone(facts);
        grpc.remove_closed_ports(&mut facts.config.ports);
        Ok(Self { facts: Arc::new(facts), tls, client, sockets, shared, grpc })
    }
}
