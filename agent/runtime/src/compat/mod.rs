//! Released items that the agent itself no longer uses.

mod client;
mod host;

use crate::assemble::{self, RunningAgent};
use crate::background::enrol;
use crate::driver::dispatch::{Dispatcher, DispatcherParts, Leaves};
use crate::driver::hub::Hub;
use crate::handle::Handle;
use crate::net::join;
use crate::net::mdns::MdnsDiscovery;
use crate::os::exhaustion::OncePerMinute;
use crate::reload::Reloadable;
use crate::rpc::client::Client;
use crate::serve::dns;
use crate::storage::keyring;
use crate::storage::tokens::TokenFile;
use crate::telemetry::audit::Audit;
use crate::telemetry::log::{self, LogHandle, SetLevel};
use crate::telemetry::monitor::Monitor;
use crate::tls::{ConnectError, Stream, Tls};
use lictor_api::call::{Call, LeafRead, Reply};
use lictor_base::rng::Rng;
use lictor_catalog::model::Secret;
use lictor_config::facts::Facts;
use lictor_config::{AgentToken, AuditFile, DnsConfig, Introduction, LogConfig, Options, Resolved};
use lictor_core::order::Reloaded;
use lictor_dispatch::host::Host as _;
use lictor_gossip::Key;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use tokio::sync::{mpsc, oneshot};

/// Starts an agent.
///
/// # Errors
/// A sentence that names the cause and the remedy, as for all functions of this module.
pub async fn start(config: &Resolved, log: (Arc<Monitor>, SetLevel)) -> Result<RunningAgent, String> {
    let (monitor, set_level) = log;
    let log = LogHandle { monitor, set_level };
    let options = Options::from_debug(config);
    assemble::start(config, &options, log).await.map_err(text)
}

/// Starts logging to standard output, to files, and to the clients of the monitor.
pub fn start_log(config: &LogConfig) -> Result<(Arc<Monitor>, SetLevel), String> {
    log::start(config).map(|log| (log.monitor, log.set_level)).map_err(text)
}

/// The settings of the DNS server.
pub fn dns_settings(dns: &DnsConfig, config: &Resolved) -> Result<lictor_dns::Settings, String> {
    dns::settings(dns, config).map_err(text)
}

/// The settings that servers gave to this agent, now or at an earlier start, as a configuration in JSON.
pub async fn enrolment_settings(config: &Resolved, introduction: &Introduction) -> Result<String, String> {
    enrol::settings(config, introduction).await.map_err(text)
}

/// The persisted gossip keys; none if they were never changed.
pub fn read_keyring(data_dir: &Path) -> Result<Vec<Key>, String> {
    keyring::read(data_dir).map_err(text)
}

/// Turns hosts with optional ports into addresses.
pub async fn resolve(names: &[String], port: u16) -> Result<Vec<SocketAddr>, String> {
    join::resolve(names, port).await.map_err(text)
}

/// As [`resolve`], with programs and providers among the names.
pub async fn resolve_configured(
    names: &[String],
    facts: &Arc<Facts>,
    mdns: &MdnsDiscovery,
) -> Result<Vec<SocketAddr>, String> {
    join::resolve_configured(names, facts, mdns).await.map_err(text)
}

fn text(error: impl ToString) -> String {
    error.to_string()
}

impl OncePerMinute {
    /// Whether a line may be logged now.
    pub fn lets(&self) -> bool {
        self.allows()
    }
}

impl MdnsDiscovery {
    /// The gossip addresses of the other agents of this datacenter in the local network.
    pub async fn find(&self, entry: &str, facts: &Arc<Facts>) -> Result<Vec<SocketAddr>, String> {
        self.discover(entry, facts).await.map_err(text)
    }
}

impl TokenFile {
    /// Reads the tokens in this data directory.
    pub fn open(data_dir: &Path) -> Result<Self, String> {
        Self::load(data_dir).map_err(text)
    }

    /// Persists a token. An empty secret removes it.
    pub fn keep(&mut self, which: AgentToken, secret: &Secret) -> Result<(), String> {
        self.store(which, secret).map_err(text)
    }
}

impl Audit {
    /// Starts new files. `None` if no audit log is configured.
    pub fn open(files: &[AuditFile]) -> Result<Option<Self>, String> {
        Self::create(files).map_err(text)
    }
}

impl Tls {
    /// Opens a connection to a server; `Ok(None)` if it is unreachable.
    pub async fn connect(&self, to: SocketAddr, for_enrolment: bool) -> Result<Option<Box<dyn Stream>>, String> {
        match self.connect_from(None, to, for_enrolment).await {
            Err(ConnectError::Unreachable(_)) => Ok(None),
            result => result.map(Some).map_err(text),
        }
    }
}

impl Leaves {
    /// Responds once the certificate's index is above the client's, or the client's wait is over.
    pub async fn read(&self, dispatcher: &Dispatcher, read: &LeafRead) -> Reply {
        dispatcher.leaf(read).await
    }
}

impl Reloadable {
    pub fn new(
        dispatcher: &Arc<Dispatcher>,
        config: &Resolved,
        log_level: SetLevel,
        tls: Arc<Tls>,
    ) -> Result<Self, String> {
        Self::with_options(dispatcher, config, &Options::from_debug(config), log_level, tls).map_err(text)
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
        let state = assemble::request_state(Options::from_debug(config));
        let (tokens, audit) = files;
        Self::from_parts(DispatcherParts { state, handle, hub, client, monitor, rng, reloads, tokens, audit })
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
