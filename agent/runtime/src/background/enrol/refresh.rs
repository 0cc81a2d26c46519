//! Fetches the current gossip keys and CAs from the servers (`tasks/refresh.rs`), and saves the CAs.

use super::find_servers;
use super::invitation::ConfiguredInvitation;
use crate::driver::dispatch::Dispatcher;
use crate::net::mdns::MdnsDiscovery;
use crate::storage::deferred;
use crate::tls::ServerCas;
use lictor_api::rpc::Failed;
use lictor_api::rpc::refresh::{RefreshRequest, RefreshResponse};
use lictor_dispatch::tasks::refresh::{self, RefreshClient};
use lictor_gossip::Key;
use std::net::SocketAddr;
use std::sync::Arc;

pub(crate) async fn run(dispatcher: Arc<Dispatcher>, replaced_key: Option<Key>) {
    let is_invited = ConfiguredInvitation::new(&dispatcher.client, &dispatcher.handle.facts.config).exists();
    let refresher = Refresher { dispatcher: &dispatcher, mdns: MdnsDiscovery::default(), is_invited, replaced_key };
    refresh::run(&*dispatcher, &refresher).await;
}

struct Refresher<'a> {
    dispatcher: &'a Dispatcher,
    mdns: MdnsDiscovery,
    /// Only an invited agent adopts the servers' CAs. For others, the operator may want `ca_file` to differ.
    is_invited: bool,
    replaced_key: Option<Key>,
}

impl RefreshClient for Refresher<'_> {
    async fn configured_servers(&self) -> Vec<SocketAddr> {
        // Ignore a failure: the gossip join task looks up the same names, and logs it.
        find_servers(&self.dispatcher.handle.facts, &self.mdns).await.map(|found| found.addresses).unwrap_or_default()
    }

    async fn refresh(&self, server: SocketAddr, request: &RefreshRequest) -> Result<RefreshResponse, Failed> {
        let mut response = self.dispatcher.client.refresh(server, request).await?;
        // Ignore the old key from servers while the operator changes `encrypt` by a rolling restart.
        if response.keys.first() == self.replaced_key.as_ref() {
            response.keys.clear();
        }
        Ok(response)
    }

    fn trust(&self, authorities: Vec<Vec<u8>>) {
        if !self.is_invited {
            return;
        }
        let adopted = match self.dispatcher.client.tls.adopt_server_cas(authorities) {
            Ok(Some(adopted)) => adopted,
            Ok(None) => return,
            Err(error) => return tracing::warn!("the CAs from the servers cannot be used: {error}"),
        };
        tracing::info!("the servers' CAs have changed, and replace those of ca_file");
        let Some(dir) = &self.dispatcher.handle.facts.config.data_dir else { return };
        let save = || deferred::replace(&dir.join(ServerCas::FILE), &serde_json::to_vec(&adopted)?);
        if let Err(error) = tokio::task::block_in_place(save) {
            tracing::warn!("the CAs from the servers are not saved for the next start: {error}");
        }
    }
}
