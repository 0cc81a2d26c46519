//! The rules between config entries: no write leaves a chain that does not compile, or a gateway or an intention that
//! contradicts a service's protocol.

use super::{
    Chain, ChainRequest, ConfigEntries, ConfigEntry, Detail, IngressGateway, Invalid, Kind, WILDCARD, is_http,
};
use crate::cost::{Budget, CHAIN_MAX, ENTRY_MAX, Overrun, WRITE_MAX};
use crate::model::folded;
use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The kinds that a service's chain is compiled from, apart from `proxy-defaults`.
const CHAIN_KINDS: [Kind; 4] =
    [Kind::ServiceDefaults, Kind::ServiceResolver, Kind::ServiceRouter, Kind::ServiceSplitter];

/// Fixed `Budget` cost of following one reference between entries, in addition to the length of the referrer's name.
const REFERENCE_COST: usize = 128;
/// For [`work`](crate::Applied::work): the estimated µs per node or target of a chain.
const CHAIN_STEP_WORK: usize = 8;
/// For `Applied::work`: the estimated number of intention sources per µs.
const SOURCES_PER_WORK: usize = 16;

impl ConfigEntries {
    /// A copy of the table with an entry written or deleted (`None`). Fails if a leader would refuse that change.
    pub fn with_change(&self, kind: Kind, name: &str, entry: Option<Arc<ConfigEntry>>) -> Result<Self, Invalid> {
        self.check_cost(kind, name, entry.clone())?;
        let mut after = self.clone();
        after.set(kind, name, entry, self.index);
        after.check_change(self, kind, name).0?;
        Ok(after)
    }

    /// Validates the table after a change of the entry with this kind and name; `before` is the table until then. Also
    /// returns the estimated [time](crate::Applied::work) of the validation, in µs.
    pub(crate) fn check_change(&self, before: &Self, kind: Kind, name: &str) -> (Result<(), Invalid>, usize) {
        let mut checker = Checker::new(self, Budget::UNLIMITED);
        (checker.check_change(before, kind, name), checker.work)
    }

    /// Checks only the cost of writing or deleting an entry, and of reading the result.
    pub(crate) fn check_cost(&self, kind: Kind, name: &str, entry: Option<Arc<ConfigEntry>>) -> Result<(), Invalid> {
        if self.get(kind, name).map(|row| &row.entry) == entry.as_ref() {
            return Ok(());
        }

        let mut after = self.clone();
        after.set(kind, name, entry, self.index);
        // An earlier release may have stored an entry above the limit. Allow changes that do not make it larger.
        ensure!(
            after.weight(kind, name) <= ENTRY_MAX.max(self.weight(kind, name)),
            "{kind} {name:?} is too large: reading it would take more than {} MiB; use fewer or shorter values",
            ENTRY_MAX >> 20
        );

        let mut checker = Checker::new(&after, Budget::new(WRITE_MAX));
        let result = checker.check_change(self, kind, name);
        // Allow a deletion if a chain was already too large, or an earlier release's entries could not be removed.
        let is_cleanup = || {
            let mut earlier = Checker::new(self, Budget::new(WRITE_MAX));
            after.get(kind, name).is_none()
                && earlier.check_change(self, kind, name).is_err()
                && earlier.has_large_chain
        };
        if (checker.has_large_chain || checker.budget.is_overrun()) && !is_cleanup() { result } else { Ok(()) }
    }

    fn check_name_is_free(&self, kind: Kind, name: &str, other: Kind) -> Result<(), Invalid> {
        ensure!(
            self.get(other, name).is_none(),
            "cannot create a \"{kind}\" config entry with name {name:?}, a \"{other}\" config entry with that name already exists"
        );
        Ok(())
    }

    fn check_provider_is_unused(&self, provider: &str) -> Result<(), Invalid> {
        for intentions in
            self.of_kind(Kind::ServiceIntentions).filter_map(|row| self.service_intentions(row.entry.name()))
        {
            ensure!(
                !intentions.providers().any(|name| folded(name) == folded(provider)),
                "cannot delete jwt provider config entry referenced by an intention. Provider name: {provider}, intention name: {}",
                intentions.name
            );
        }
        Ok(())
    }
}

/// The protocols of a gateway's listeners, by the folded names of their services.
type Listeners<'a> = BTreeMap<Cow<'a, str>, Vec<&'a str>>;

/// Validates one write against the other config entries, within one cost budget.
struct Checker<'a> {
    entries: &'a ConfigEntries,
    budget: Budget,
    work: usize,
    /// Whether compiling any one chain has cost more than `CHAIN_MAX`.
    has_large_chain: bool,
    /// A cache of each gateway's listeners, by gateway name, so that it is not searched again for each of its services.
    gateways: BTreeMap<&'a str, Listeners<'a>>,
}

impl<'a> Checker<'a> {
    const fn new(entries: &'a ConfigEntries, budget: Budget) -> Self {
        Self { entries, budget, work: 0, has_large_chain: false, gateways: BTreeMap::new() }
    }

    fn charge(&mut self, cost: usize) -> Result<(), Invalid> {
        self.work += 1;
        let text = "the discovery chains that depend on this entry are too large together; \
                    first remove routes, splits, redirects or failover targets from them";
        self.budget.charge(|| cost).map_err(|Overrun| Invalid(text.to_owned()))
    }

    fn check_change(&mut self, before: &ConfigEntries, kind: Kind, name: &'a str) -> Result<(), Invalid> {
        let entries = self.entries;
        let entry = entries.get(kind, name).map(|row| &*row.entry);
        let was_permissive = before.get(kind, name).is_some_and(|row| is_permissive(&row.entry));
        let allowed = entries.settings().is_some_and(|mesh| mesh.allow_enabling_permissive_mutual_tls);
        ensure!(
            !entry.is_some_and(is_permissive) || was_permissive || allowed,
            "cannot set MutualTLSMode=permissive because AllowEnablingPermissiveMutualTLS=false in the mesh config entry"
        );

        match (kind, entry) {
            (_, Some(ConfigEntry::IngressGateway(gateway))) => {
                entries.check_name_is_free(kind, name, Kind::TerminatingGateway)?;
                let mut services = gateway.services().filter(|(_, service)| service.name != WILDCARD);
                services.try_for_each(|(listener, service)| {
                    require_protocol(&self.chain(&service.name)?, &listener.protocol)
                })
            }
            (Kind::TerminatingGateway, Some(_)) => entries.check_name_is_free(kind, name, Kind::IngressGateway),
            (_, Some(ConfigEntry::ServiceIntentions(intentions))) => {
                let missing: BTreeSet<_> =
                    intentions.providers().filter(|name| entries.get(Kind::JwtProvider, name).is_none()).collect();
                let problem = |name| format!("Referenced JWT Provider does not exist. Provider Name: {name}");
                Invalid::unless_empty(&missing.into_iter().map(problem).collect::<Vec<_>>())?;
                let chain = self.chain(name)?;
                self.check_permissions(&chain)
            }
            (Kind::JwtProvider, None) => entries.check_provider_is_unused(name),
            (Kind::ProxyDefaults, _) => {
                let kinds = CHAIN_KINDS.into_iter().chain([Kind::ServiceIntentions]);
                let named = kinds.flat_map(|kind| entries.of_kind(kind)).map(|row| row.entry.name());
                let offered = entries.of_kind(Kind::IngressGateway).flat_map(|row| row.entry.destinations());
                named.chain(offered).collect::<BTreeSet<_>>().into_iter().try_for_each(|name| self.check_service(name))
            }
            _ if CHAIN_KINDS.contains(&kind) => {
                self.dependents(name)?.into_iter().try_for_each(|name| self.check_service(name))
            }
            _ => Ok(()),
        }
    }

    /// This service, then all whose chains lead to it.
    fn dependents(&mut self, service: &'a str) -> Result<Vec<&'a str>, Invalid> {
        let mut seen = BTreeSet::from([folded(service)]);
        let mut found = vec![service];
        let mut next = 0;
        while let Some(name) = found.get(next) {
            for row in self.entries.referring_to(name) {
                let owner = row.entry.name();
                self.charge(REFERENCE_COST + owner.len())?;
                if CHAIN_KINDS.contains(&row.entry.kind()) && seen.insert(folded(owner)) {
                    found.push(owner);
                }
            }
            next += 1;
        }
        Ok(found)
    }

    /// Compiles a service's chain to validate it. The datacenter and the trust domain do not affect its validity.
    fn chain(&mut self, service: &str) -> Result<Chain, Invalid> {
        let request =
            ChainRequest { service: service.to_owned(), datacenter: "dc1".to_owned(), ..ChainRequest::default() };
        let mut budget = self.budget.part(CHAIN_MAX);
        let chain = self.entries.compile_within(&request, "", Detail::Outline, &mut budget);
        self.has_large_chain |= budget.is_overrun();
        let chain = chain?;
        self.work += CHAIN_STEP_WORK * (chain.nodes.len() + chain.targets.len());
        self.charge(budget.spent())?;
        Ok(chain)
    }

    fn check_service(&mut self, service: &str) -> Result<(), Invalid> {
        let chain = self.chain(service)?;
        if service != WILDCARD {
            for row in self.entries.referring_to(service) {
                self.charge(REFERENCE_COST + row.entry.name().len())?;
                if let ConfigEntry::IngressGateway(gateway) = &*row.entry {
                    self.check_listeners(gateway, &chain)?;
                }
            }
        }
        self.check_permissions(&chain)
    }

    /// Checks a service's protocol against the gateway's listeners for it. A TCP listener accepts any protocol while
    /// the service needs no routing; otherwise neither the service nor the listener could change its protocol first.
    fn check_listeners(&mut self, gateway: &'a IngressGateway, chain: &Chain) -> Result<(), Invalid> {
        if !self.gateways.contains_key(&*gateway.name) {
            self.charge(self.entries.weight(Kind::IngressGateway, &gateway.name))?;
            let listeners = self.gateways.entry(&gateway.name).or_default();
            for (listener, service) in gateway.services() {
                let protocols = listeners.entry(folded(&service.name)).or_default();
                if !protocols.contains(&&*listener.protocol) {
                    protocols.push(&listener.protocol);
                }
            }
        }
        let is_plain = chain.nodes.len() == 1;
        let protocols = self.gateways[&*gateway.name].get(&*folded(&chain.service_name)).into_iter().flatten();
        protocols
            .filter(|protocol| **protocol != "tcp" || !is_plain)
            .try_for_each(|protocol| require_protocol(chain, protocol))
    }

    fn check_permissions(&mut self, chain: &Chain) -> Result<(), Invalid> {
        let Chain { service_name, protocol, .. } = chain;
        let Some(intentions) = self.entries.service_intentions(service_name) else { return Ok(()) };
        self.work += intentions.sources.len() / SOURCES_PER_WORK;
        self.charge(intentions.sources.len())?;
        ensure!(
            is_http(protocol) || !intentions.has_permissions(),
            "service {service_name:?} has protocol {protocol:?}, which is incompatible with L7 intentions permissions"
        );
        Ok(())
    }
}

fn is_permissive(entry: &ConfigEntry) -> bool {
    match entry {
        ConfigEntry::ProxyDefaults(defaults) => defaults.mutual_tls_mode == "permissive",
        ConfigEntry::ServiceDefaults(defaults) => defaults.mutual_tls_mode == "permissive",
        _ => false,
    }
}

fn require_protocol(chain: &Chain, listener: &str) -> Result<(), Invalid> {
    let Chain { service_name, protocol, .. } = chain;
    ensure!(
        protocol == listener,
        "service {service_name:?} has protocol {protocol:?}, which does not match defined listener protocol {listener:?}"
    );
    Ok(())
}
