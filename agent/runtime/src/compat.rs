//! Released items that the agent itself no longer uses.

use crate::assemble::{self, RunningAgent};
use crate::driver::dispatch::{Dispatcher, Leaves};
use crate::driver::hub::Hub;
use crate::handle::Handle;
use crate::reload::Reloadable;
use crate::rpc::client::Client;
use crate::storage::tokens::TokenFile;
use crate::telemetry::audit::Audit;
use crate::telemetry::log::SetLevel;
use crate::telemetry::monitor::Monitor;
use crate::tls::Tls;
use lictor_api::call::{Call, LeafRead, Reply};
use lictor_api::host::Host as _;
use lictor_base::rng::Rng;
use lictor_config::entries::MeshBootstrap;
use lictor_config::{Options, Resolved, WanConfig};
use lictor_core::order::Reloaded;
use std::sync::Arc;
use tokio::sync::{mpsc, oneshot};

/// Starts everything, or nothing.
///
/// # Errors
/// A sentence that names the cause and the remedy.
pub async fn start(config: &Resolved, log: (Arc<Monitor>, SetLevel)) -> Result<RunningAgent, String> {
    assemble::start(config, &Options::from_debug(config), MeshBootstrap::default(), WanConfig::defaults(config), log)
        .await
}

impl Leaves {
    /// Responds once the certificate's index is above the client's, or the client's wait is over.
    pub async fn read(&self, dispatcher: &Dispatcher, read: &LeafRead) -> Reply {
        dispatcher.leaf(read).await
    }
}

impl Reloadable {
    /// # Errors
    /// When a domain for DNS is not valid.
    pub fn new(
        dispatcher: &Arc<Dispatcher>,
        config: &Resolved,
        log_level: SetLevel,
        tls: Arc<Tls>,
    ) -> Result<Self, String> {
        Self::with_options(dispatcher, config, &Options::from_debug(config), log_level, tls)
    }
}

impl Dispatcher {
    pub fn new(
        handle: Arc<Handle>,
        hub: Arc<Hub>,
        client: Arc<Client>,
        monitor: Arc<Monitor>,
        rng: Rng,
        reloads: mpsc::Sender<oneshot::Sender<Reloaded>>,
        files: (Option<TokenFile>, Option<Audit>),
    ) -> Self {
        let config = &handle.facts.config;
        let state = assemble::state(Options::from_debug(config), &WanConfig::defaults(config));
        Self::with_state((state, handle), hub, client, monitor, rng, reloads, files)
    }

    /// Answers a call of a client, and writes the audit log.
    pub async fn serve_client(&self, call: Call) -> Reply {
        let line = self.begin_audit(&call).await;
        let reply = self.serve(call).await;
        if let Some(line) = line {
            line.finish(&reply).await;
        }
        reply
    }
}
