//! Applies a configuration that was read again to the running agent.

pub(crate) mod reloader;

use crate::driver::dispatch::Dispatcher;
use crate::handle::mailbox::Lane;
use crate::limits::connections::ConnectionLimiter;
use crate::os::{clock, service_manager};
use crate::rpc::claims;
use crate::serve::dns::{self, Staleness};
use crate::serve::grpc;
use crate::serve::http::local::LocalApi;
use crate::settings;
use crate::telemetry::log::SetLevel;
use crate::tls::Tls;
use arc_swap::ArcSwap;
use lictor_api::conditions::Source;
use lictor_base::metrics::Telemetry;
use lictor_catalog::model::{Condition, ConditionKind};
use lictor_config::{Options, Resolved};
use lictor_core::effect::Answer;
use lictor_core::event::Event;
use lictor_core::order::Reloaded;
use std::net::ToSocketAddrs as _;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

/// Maximum time for the agent's thread to take the settings.
const TIMEOUT: Duration = Duration::from_secs(10);
/// How often files are compared under `auto_reload_config`.
pub const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The sources of an agent's configuration.
pub trait ConfigSource: Send {
    /// Reads the configuration again, and says what of it is new.
    ///
    /// # Errors
    /// When nothing of it can be used.
    fn read_again(&mut self) -> Result<(Resolved, Reloaded), Reloaded>;

    /// Adds settings that servers have given, a text in JSON.
    ///
    /// # Errors
    /// When they make no configuration with the others.
    fn complete(&mut self, given: String) -> Result<Resolved, String>;

    /// The configuration with the address that the machine has now, before the start. `None` if a setting names the address.
    #[doc(hidden)]
    fn detect_address(&mut self) -> Option<Result<Resolved, String>> {
        None
    }

    /// What a new cluster's mesh begins with.
    #[doc(hidden)]
    fn mesh_bootstrap(&self) -> lictor_config::entries::MeshBootstrap {
        lictor_config::entries::MeshBootstrap::default()
    }

    /// The settings for other datacenters; `None` for the defaults.
    #[doc(hidden)]
    fn wan(&self) -> Option<lictor_config::WanConfig> {
        None
    }

    /// The settings that `config`, the last one read, has no field for.
    #[doc(hidden)]
    fn options(&self, config: &Resolved) -> Options {
        Options::from_debug(config)
    }

    /// Called once, when the agent begins to serve requests.
    #[doc(hidden)]
    fn started(&mut self, _config: &Resolved, _api: LocalApi) {}
}

/// The parts of a running agent that take new settings without the agent's thread.
pub struct Reloadable {
    pub dispatcher: Arc<Dispatcher>,
    pub dns: Arc<ArcSwap<lictor_dns::Settings>>,
    pub staleness: Arc<ArcSwap<Staleness>>,
    pub connections: Arc<ConnectionLimiter>,
    pub tls: Arc<Tls>,
    pub log_level: SetLevel,
}

impl Reloadable {
    /// # Errors
    /// When a domain for DNS is not valid.
    pub(crate) fn with_options(
        dispatcher: &Arc<Dispatcher>,
        config: &Resolved,
        options: &Options,
        log_level: SetLevel,
        tls: Arc<Tls>,
    ) -> Result<Self, String> {
        claims::configure(&dispatcher.handle, &config.tls, &tls).map_err(|error| error.to_string())?;
        dispatcher.followed.lock().configure(&config.dns_config);
        Ok(Self {
            dispatcher: Arc::clone(dispatcher),
            dns: Arc::new(ArcSwap::from_pointee(dns_settings(config, options)?)),
            staleness: Arc::new(ArcSwap::from_pointee(Staleness::of(&config.dns_config))),
            connections: Arc::new(ConnectionLimiter::new(config.limits.http_max_conns_per_client)),
            tls,
            log_level,
        })
    }

    /// Reads and applies the configuration.
    pub async fn reload(&self, sources: &mut dyn ConfigSource) -> Reloaded {
        service_manager::reloading();
        // Files are read on this thread, and clients of watches end on it.
        let reloaded = match tokio::task::block_in_place(|| sources.read_again()) {
            Ok((config, reloaded)) => match self.apply(&config, &sources.options(&config)).await {
                Ok(()) => {
                    config.warnings.iter().for_each(|warning| tracing::warn!("{warning}"));
                    tracing::info!("configuration reloaded; changed: [{}]", reloaded.applied.join(", "));
                    reloaded
                }
                Err(problem) => Reloaded { refused: vec![problem], ..Reloaded::default() },
            },
            Err(refused) => refused,
        };
        service_manager::reloaded();
        let refused = reloaded.refused.first().map(|problem| Condition::new(ConditionKind::ConfigRefused, problem));
        self.dispatcher.state.conditions().set(Source::Reload, refused, clock::now());
        for problem in &reloaded.refused {
            tracing::error!("configuration reload: {problem}");
        }
        if !reloaded.needs_restart.is_empty() {
            tracing::warn!("these changed settings need a restart: {}", reloaded.needs_restart.join(", "));
        }
        reloaded
    }

    async fn apply(&self, config: &Resolved, options: &Options) -> Result<(), String> {
        let handle = &self.dispatcher.handle;
        let facts = &handle.facts;
        let owned = settings::owned_settings(config, facts.node_id);
        self.tls.reload(&config.tls).map_err(|error| error.to_string())?;
        grpc::configure_tls(&facts.config, options.grpc(), &self.tls);
        claims::configure(handle, &config.tls, &self.tls).map_err(|error| error.to_string())?;
        let sent = handle.mailbox.push(Lane::Consensus, Event::VerifyIncoming(config.tls.rpc.verify_incoming));
        sent.map_err(|_full| "the agent is too busy to take the TLS settings: try again".to_owned())?;
        // The domains are part of every name in use; like the node's name they stay until the next start.
        let old = self.dns.load();
        let domain = old.domain.clone();
        let alt_domain = old.alt_domain.clone();
        let node = old.node.clone();
        let datacenter = old.datacenter.clone();
        let cookies = old.cookies.clone();
        let ages = Arc::clone(&old.ages);
        let new = tokio::task::block_in_place(|| dns_settings(config, options))?;
        self.dns.store(Arc::new(lictor_dns::Settings { domain, alt_domain, node, datacenter, cookies, ages, ..new }));
        self.staleness.store(Arc::new(Staleness::of(&config.dns_config)));
        self.dispatcher.followed.lock().configure(&config.dns_config);
        self.connections.limit(config.limits.http_max_conns_per_client);
        self.dispatcher.state.monitoring().configure(options.monitor().clone());
        self.dispatcher.rates.set(config.limits.rates);
        // Where metrics are sent, and what their names begin with, stays until the next start.
        let telemetry = Telemetry {
            filters: config.telemetry.filters.clone(),
            filter_default: config.telemetry.filter_default,
            ..facts.config.telemetry.clone()
        };
        handle.telemetry.store(Arc::new(telemetry));
        (self.log_level)(config.log.level);
        self.dispatcher.configure_tokens(config.acl.tokens.clone(), clock::now() + TIMEOUT).await;
        match handle.configure(owned, Arc::clone(&config.debug), clock::now() + TIMEOUT).await {
            Answer::Done => Ok(()),
            _ => Err("the agent is too busy to take the definitions of services and checks: try again".to_owned()),
        }
    }
}

/// Blocks while the host names of recursors are resolved.
fn dns_settings(config: &Resolved, options: &Options) -> Result<lictor_dns::Settings, String> {
    let mut settings = dns::settings(&config.dns_config, config)?;
    let resolve = |host: &str, port| (host, port).to_socket_addrs().map(Iterator::collect);
    settings.recursors.servers = config.recursors(options, resolve, |warning| tracing::warn!("{warning}"));
    Ok(settings)
}

/// What tells whether configuration files have changed: each with its time and size.
pub fn fingerprint(paths: &[PathBuf]) -> Vec<(PathBuf, Option<SystemTime>, u64)> {
    let within = |path: &PathBuf| match std::fs::read_dir(path) {
        Ok(entries) => entries.flatten().map(|entry| entry.path()).collect(),
        Err(_) => vec![path.clone()],
    };
    let mut files: Vec<_> = paths
        .iter()
        .flat_map(within)
        .map(|path| match std::fs::metadata(&path) {
            Ok(found) => (path, found.modified().ok(), found.len()),
            Err(_) => (path, None, 0),
        })
        .collect();
    files.sort();
    files
}
