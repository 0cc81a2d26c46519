//! Applies a configuration that was read again to the running agent.

pub(crate) mod reloader;

use crate::driver::dispatch::Dispatcher;
use crate::handle::mailbox::Lane;
use crate::limits::connections::ConnectionLimiter;
use crate::os::{clock, service_manager};
use crate::rpc::claims;
use crate::serve::dns::{self, DomainError};
use crate::serve::grpc;
use crate::serve::http::local::LocalApi;
use crate::settings;
use crate::telemetry::log::SetLevel;
use crate::tls::{Tls, TlsError};
use arc_swap::ArcSwap;
use lictor_api::conditions::Source;
use lictor_base::metrics::Telemetry;
use lictor_catalog::model::{Condition, ConditionKind};
use lictor_config::Resolved;
use lictor_core::effect::Answer;
use lictor_core::event::Event;
use lictor_core::order::Reloaded;
use lictor_dispatch::cache::lookup::Staleness;
use std::net::ToSocketAddrs as _;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, SystemTime};

/// Maximum time for the state machine's thread to take the settings.
const TIMEOUT: Duration = Duration::from_secs(10);
/// How often files are compared under `auto_reload_config`.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The sources of an agent's configuration.
pub trait ConfigSource: Send {
    /// Reads the configuration again, and reports which settings have changed.
    ///
    /// # Errors
    /// If none of it can be used.
    fn read_again(&mut self) -> Result<(Resolved, Reloaded), Reloaded>;

    /// Adds the settings from the servers, a text in JSON.
    ///
    /// # Errors
    /// If the combined configuration is not valid.
    fn complete(&mut self, settings: String) -> Result<Resolved, String>;

    /// The configuration with the address that the machine has now, before the start. `None` if a setting names the address.
    fn detect_address(&mut self) -> Option<Result<Resolved, String>> {
        None
    }

    /// Called once, when the agent begins to serve requests.
    fn started(&mut self, _config: &Resolved, _api: LocalApi) {}
}

/// Why a valid configuration cannot be applied.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ApplyError {
    #[error(transparent)]
    Tls(#[from] TlsError),
    #[error(transparent)]
    Domain(#[from] DomainError),
    #[error("the agent is too busy to take {0}: try again")]
    Busy(&'static str),
}

/// The parts of a running agent that take new settings without the state machine's thread.
pub(crate) struct Reloadable {
    pub dispatcher: Arc<Dispatcher>,
    pub dns: Arc<ArcSwap<lictor_dns::Settings>>,
    pub staleness: Arc<ArcSwap<Staleness>>,
    pub connections: Arc<ConnectionLimiter>,
    pub tls: Arc<Tls>,
    pub log_level: SetLevel,
}

impl Reloadable {
    pub(crate) fn new(
        dispatcher: &Arc<Dispatcher>,
        config: &Resolved,
        log_level: SetLevel,
        tls: Arc<Tls>,
    ) -> Result<Self, ApplyError> {
        claims::configure(&dispatcher.handle, &config.tls, &tls)?;
        dispatcher.followed.lock().configure(&config.dns_config);
        let connections = Arc::new(ConnectionLimiter::new(config.limits.http_max_conns_per_client));
        connections.separate_watchers(!config.limits.has_connection_limit);
        Ok(Self {
            dispatcher: Arc::clone(dispatcher),
            dns: Arc::new(ArcSwap::from_pointee(dns_settings(config)?)),
            staleness: Arc::new(ArcSwap::from_pointee(Staleness::of(&config.dns_config))),
            connections,
            tls,
            log_level,
        })
    }

    /// Reads and applies the configuration.
    pub(crate) async fn reload(&self, sources: &mut dyn ConfigSource) -> Reloaded {
        service_manager::reloading();
        // `read_again` blocks: it reads files, and ends the clients of configured watches.
        let reloaded = match tokio::task::block_in_place(|| sources.read_again()) {
            Ok((config, reloaded)) => match self.apply(&config).await {
                Ok(()) => {
                    for warning in &config.warnings {
                        tracing::warn!("{warning}");
                    }
                    tracing::info!("configuration reloaded; changed: [{}]", reloaded.applied.join(", "));
                    reloaded
                }
                Err(error) => Reloaded { refused: vec![error.to_string()], ..Reloaded::default() },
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

    async fn apply(&self, config: &Resolved) -> Result<(), ApplyError> {
        let handle = &self.dispatcher.handle;
        let facts = &handle.facts;
        let registry = settings::registry_settings(config, facts.node_id);

        self.tls.reload(&config.tls)?;
        grpc::configure_tls(&facts.config, &config.grpc, &self.tls);
        claims::configure(handle, &config.tls, &self.tls)?;
        let sent = handle.mailbox.push(Lane::Consensus, Event::VerifyIncoming(config.tls.rpc.verify_incoming));
        sent.map_err(|_full| ApplyError::Busy("the TLS settings"))?;

        let voters =
            Event::VoterSettings { expect: config.bootstrap_expect, autopilot: Box::new(config.autopilot.clone()) };
        handle.mailbox.push(Lane::Consensus, voters).map_err(|_full| ApplyError::Busy("the settings of autopilot"))?;

        self.apply_dns(config)?;
        self.staleness.store(Arc::new(Staleness::of(&config.dns_config)));
        self.dispatcher.followed.lock().configure(&config.dns_config);
        self.connections.limit(config.limits.http_max_conns_per_client);
        self.connections.separate_watchers(!config.limits.has_connection_limit);
        self.dispatcher.state.monitoring().configure(config.monitor.clone());
        self.dispatcher.state.notify.configure(&config.notify);
        self.dispatcher.rates.set(config.limits.rates);
        self.apply_metric_filters(&config.telemetry);
        (self.log_level)(config.log.level);

        self.dispatcher.configure_tokens(config.acl.tokens.clone(), clock::now() + TIMEOUT).await;
        match handle.configure(registry, Arc::clone(&config.debug), clock::now() + TIMEOUT).await {
            Answer::Done => Ok(()),
            _ => Err(ApplyError::Busy("the definitions of services and checks")),
        }
    }

    /// Applies the DNS settings. The domains, like the node's name, stay until the next start: every name has them.
    fn apply_dns(&self, config: &Resolved) -> Result<(), DomainError> {
        let old = self.dns.load_full();
        let new = tokio::task::block_in_place(|| dns_settings(config))?;
        // Set this first: storing the settings empties the reply caches, which must not refill with the old value.
        self.dispatcher.srv_default_port.store(config.dns_config.srv_default_port, Relaxed);
        self.dns.store(Arc::new(lictor_dns::Settings {
            domain: old.domain.clone(),
            alt_domain: old.alt_domain.clone(),
            node: old.node.clone(),
            datacenter: old.datacenter.clone(),
            cookies: old.cookies.clone(),
            ages: Arc::clone(&old.ages),
            ..new
        }));
        Ok(())
    }

    /// Applies the filters of metrics. Their receivers and the prefix of their names stay until the next start.
    fn apply_metric_filters(&self, new: &Telemetry) {
        let handle = &self.dispatcher.handle;
        handle.telemetry.store(Arc::new(Telemetry {
            filters: new.filters.clone(),
            filter_default: new.filter_default,
            ..handle.facts.config.telemetry.clone()
        }));
    }
}

/// The settings of the DNS server. Blocks while the host names of recursors are resolved.
fn dns_settings(config: &Resolved) -> Result<lictor_dns::Settings, DomainError> {
    let mut settings = dns::settings(&config.dns_config, config)?;
    let resolve = |host: &str, port| (host, port).to_socket_addrs().map(Iterator::collect);
    settings.recursors.servers = config.recursors(resolve, |warning| tracing::warn!("{warning}"));
    Ok(settings)
}

/// Each configuration file with its time and size, from which a change is noticed.
pub(crate) fn fingerprint(paths: &[PathBuf]) -> Vec<(PathBuf, Option<SystemTime>, u64)> {
    let entries_of = |path: &PathBuf| match std::fs::read_dir(path) {
        Ok(entries) => entries.flatten().map(|entry| entry.path()).collect(),
        Err(_) => vec![path.clone()],
    };
    let mut files: Vec<_> = paths
        .iter()
        .flat_map(entries_of)
        .map(|path| match std::fs::metadata(&path) {
            Ok(found) => (path, found.modified().ok(), found.len()),
            Err(_) => (path, None, 0),
        })
        .collect();
    files.sort();
    files
}
