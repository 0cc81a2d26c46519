//! Connects the DNS listeners to the request path, the settings and the metrics.

use crate::driver::dispatch::Dispatcher;
use crate::os::clock;
use crate::telemetry::meter::Metric;
use arc_swap::ArcSwap;
use lictor_base::time::Instant;
use lictor_catalog::store::Scope;
use lictor_catalog::{Authorizer, Store};
use lictor_config::{DnsConfig, Resolved};
use lictor_dispatch::cache::dns::{DnsLookup, DnsRows};
use lictor_dispatch::cache::lookup::Staleness;
use lictor_dns::{NoDatacenter, Provenance, Source, Unavailable};
use std::hash::RandomState;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

/// `domain` or `alt_domain` is not a valid name in DNS.
#[derive(Debug, thiserror::Error)]
#[error("domain {0:?} is no domain name: correct domain or alt_domain")]
pub struct DomainError(String);

/// The settings of the DNS server.
pub(crate) fn settings(dns: &DnsConfig, config: &Resolved) -> Result<lictor_dns::Settings, DomainError> {
    let domain = |name: &str| {
        // `lictor_dns::domain` refuses the root, which Consul allows.
        (if name == "." { name.parse().ok() } else { lictor_dns::domain(name) })
            .ok_or_else(|| DomainError(name.to_owned()))
    };

    Ok(lictor_dns::Settings {
        domain: domain(&dns.domain)?,
        alt_domain: if dns.alt_domain.is_empty() { None } else { Some(domain(&dns.alt_domain)?) },
        datacenter: config.datacenter.clone(),
        node: config.node_name.clone(),
        only_passing: dns.only_passing,
        node_ttl: dns.node_ttl,
        service_ttl: dns.service_ttl.clone(),
        adaptive_ttl: dns.adaptive_ttl,
        ages: Arc::default(),
        unhealthy: dns.unhealthy.clone(),
        near: dns.near.clone(),
        a_record_limit: dns.a_record_limit,
        udp_answer_limit: dns.udp_answer_limit,
        enable_truncate: dns.enable_truncate,
        enable_additional_node_meta_txt: dns.enable_additional_node_meta_txt,
        disable_compression: dns.disable_compression,
        soa: lictor_dns::Soa {
            refresh: dns.soa.refresh,
            retry: dns.soa.retry,
            expire: dns.soa.expire,
            min_ttl: dns.soa.min_ttl,
        },
        recursors: lictor_dns::Recursors {
            servers: dns.recursors.clone(),
            random: dns.recursors_shuffled,
            timeout: dns.recursor_timeout,
        },
        client_rate: dns.client_rate,
        cookies: RandomState::new(),
    })
}

/// Gives the DNS server the catalog's rows, from this server's replica or a client agent's cache.
#[derive(Debug)]
pub(crate) struct DnsSource {
    dispatcher: Arc<Dispatcher>,
    staleness: Arc<ArcSwap<Staleness>>,
}

impl DnsSource {
    pub(crate) fn new(dispatcher: Arc<Dispatcher>, staleness: Arc<ArcSwap<Staleness>>) -> Self {
        Self { dispatcher, staleness }
    }

    fn lookup(&self) -> DnsLookup<'_, Dispatcher> {
        DnsLookup::new(&self.dispatcher, &self.dispatcher.state, self.staleness.load().max_age())
    }
}

impl Source for DnsSource {
    type Held = DnsRows;

    fn load(&self, scope: &Scope) -> Result<Option<DnsRows>, Unavailable> {
        self.lookup().load(scope)
    }

    async fn fetch(&self, scope: Scope) -> Result<DnsRows, Unavailable> {
        self.lookup().fetch(&scope).await
    }

    fn load_remote(&self, datacenter: &str, scope: &Scope) -> Result<Option<DnsRows>, NoDatacenter> {
        self.lookup().load_remote(datacenter, scope)
    }

    async fn fetch_remote(&self, datacenter: &str, scope: &Scope) -> Result<Option<DnsRows>, Unavailable> {
        self.lookup().fetch_remote(datacenter, scope).await
    }

    fn provenance<'a>(&self, rows: &'a DnsRows) -> Option<Provenance<'a>> {
        self.lookup().provenance(rows)
    }

    fn version(&self, rows: &DnsRows) -> Option<u64> {
        // Stale rows have no version, which keeps their replies out of the reply cache: the metric counts each one.
        rows.fresh_version()
    }

    fn scope_version(&self, rows: &DnsRows, scope: &Scope) -> Option<u64> {
        rows.scope_version(scope)
    }

    fn unfiltered<'a>(&self, rows: &'a DnsRows) -> Option<(&'a Store, &'a dyn Authorizer)> {
        rows.unfiltered()
    }

    fn is_stale(&self, rows: &DnsRows) -> bool {
        let stale = rows.is_stale();
        if stale {
            self.dispatcher.handle.meter.count(Metric::StaleDomainQuery, 1);
        }
        stale
    }

    fn is_incomplete(&self, rows: &DnsRows) -> bool {
        rows.is_incomplete()
    }

    fn requires_port_name(&self) -> bool {
        !self.dispatcher.srv_default_port.load(Relaxed)
    }

    fn should_reconnect(&self) -> bool {
        self.dispatcher.is_behind_others()
    }

    fn now_unix(&self) -> u32 {
        u32::try_from(clock::unix_ms() / 1000).unwrap_or(u32::MAX)
    }

    fn moment(&self) -> u64 {
        clock::now().0
    }

    fn asked_by(&self, client: IpAddr) {
        self.dispatcher.handle.meter.clients.asked(client);
    }

    fn looked_up(&self, client: IpAddr, service: &str) {
        self.dispatcher.depends(client, service);
    }

    fn missed(&self, client: IpAddr, service: &str) {
        let Dispatcher { handle, dependencies, .. } = &*self.dispatcher;
        if handle.facts.config.ui.dependencies {
            dependencies.miss(&handle.local.load(), client, service, clock::now());
        }
    }

    fn answered(&self, messages: usize, since: u64) {
        if messages > 0 {
            self.dispatcher.handle.meter.took_each(Metric::DomainQuery, messages, clock::now().since(Instant(since)));
        }
    }
}
