//! The rules between config entries: no write leaves a chain that does not compile, or a gateway or an intention that
//! contradicts a service's protocol.

use super::{Chain, ChainRequest, ConfigEntries, ConfigEntry, IngressGateway, Invalid, Kind, WILDCARD, is_http};
use crate::model::folded;
use std::collections::BTreeSet;

/// The kinds that a service's chain is compiled from, apart from `proxy-defaults`.
const CHAIN_KINDS: [Kind; 4] =
    [Kind::ServiceDefaults, Kind::ServiceResolver, Kind::ServiceRouter, Kind::ServiceSplitter];

impl ConfigEntries {
    /// Checks these entries, which differ from `before` in the one with this kind and name.
    pub(crate) fn check_change(&self, before: &Self, kind: Kind, name: &str) -> Result<(), Invalid> {
        let entry = self.get(kind, name).map(|row| &*row.entry);
        let was_permissive = before.get(kind, name).is_some_and(|row| is_permissive(&row.entry));
        let allowed = self.settings().is_some_and(|mesh| mesh.allow_enabling_permissive_mutual_tls);
        ensure!(
            !entry.is_some_and(is_permissive) || was_permissive || allowed,
            "cannot set MutualTLSMode=permissive because AllowEnablingPermissiveMutualTLS=false in the mesh config entry"
        );
        match (kind, entry) {
            (_, Some(ConfigEntry::IngressGateway(gateway))) => {
                self.check_name_is_free(kind, name, Kind::TerminatingGateway)?;
                let mut services = gateway.services().filter(|(_, service)| service.name != WILDCARD);
                services.try_for_each(|(listener, service)| {
                    require_protocol(&self.chain(&service.name)?, &listener.protocol)
                })
            }
            (Kind::TerminatingGateway, Some(_)) => self.check_name_is_free(kind, name, Kind::IngressGateway),
            (_, Some(ConfigEntry::ServiceIntentions(intentions))) => {
                let missing: BTreeSet<_> =
                    intentions.providers().filter(|name| self.get(Kind::JwtProvider, name).is_none()).collect();
                let problem = |name| format!("Referenced JWT Provider does not exist. Provider Name: {name}");
                Invalid::unless_empty(&missing.into_iter().map(problem).collect::<Vec<_>>())?;
                self.check_permissions(&self.chain(name)?)
            }
            (Kind::JwtProvider, None) => self.check_provider_is_unused(name),
            (Kind::ProxyDefaults, _) => {
                let kinds = CHAIN_KINDS.into_iter().chain([Kind::ServiceIntentions]);
                let named = kinds.flat_map(|kind| self.of_kind(kind)).map(|row| row.entry.name());
                let offered = self.of_kind(Kind::IngressGateway).flat_map(|row| row.entry.destinations());
                named.chain(offered).collect::<BTreeSet<_>>().into_iter().try_for_each(|name| self.check_service(name))
            }
            _ if CHAIN_KINDS.contains(&kind) => {
                self.dependents(name).into_iter().try_for_each(|name| self.check_service(name))
            }
            _ => Ok(()),
        }
    }

    /// This service, then all whose chains lead to it.
    fn dependents<'a>(&'a self, service: &'a str) -> Vec<&'a str> {
        let mut seen = BTreeSet::from([folded(service)]);
        let (mut found, mut next) = (vec![service], 0);
        while let Some(name) = found.get(next) {
            let owners = self.referring_to(name).filter(|row| CHAIN_KINDS.contains(&row.entry.kind()));
            found.extend(owners.map(|row| row.entry.name()).filter(|owner| seen.insert(folded(owner))));
            next += 1;
        }
        found
    }

    /// Whether a chain compiles depends neither on the datacenter nor on the trust domain.
    fn chain(&self, service: &str) -> Result<Chain, Invalid> {
        let request =
            ChainRequest { service: service.to_owned(), datacenter: "dc1".to_owned(), ..ChainRequest::default() };
        self.compile(&request, "")
    }

    fn check_service(&self, service: &str) -> Result<(), Invalid> {
        let chain = self.chain(service)?;
        for row in self.referring_to(service).filter(|_| service != WILDCARD) {
            if let ConfigEntry::IngressGateway(gateway) = &*row.entry {
                check_listeners(gateway, &chain)?;
            }
        }
        self.check_permissions(&chain)
    }

    fn check_permissions(&self, chain: &Chain) -> Result<(), Invalid> {
        let Chain { service_name, protocol, .. } = chain;
        ensure!(
            is_http(protocol) || !self.service_intentions(service_name).is_some_and(|entry| entry.has_permissions()),
            "service {service_name:?} has protocol {protocol:?}, which is incompatible with L7 intentions permissions"
        );
        Ok(())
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

fn is_permissive(entry: &ConfigEntry) -> bool {
    match entry {
        ConfigEntry::ProxyDefaults(defaults) => defaults.mutual_tls_mode == "permissive",
        ConfigEntry::ServiceDefaults(defaults) => defaults.mutual_tls_mode == "permissive",
        _ => false,
    }
}

/// A service behind a TCP listener may change its protocol, as long as it needs no routing. Otherwise neither could
/// ever change.
fn check_listeners(gateway: &IngressGateway, chain: &Chain) -> Result<(), Invalid> {
    let is_plain = chain.nodes.len() == 1;
    let listeners = gateway.services().filter(|(_, service)| folded(&service.name) == folded(&chain.service_name));
    let mut protocols =
        listeners.map(|(listener, _)| &listener.protocol).filter(|protocol| *protocol != "tcp" || !is_plain);
    protocols.try_for_each(|protocol| require_protocol(chain, protocol))
}

fn require_protocol(chain: &Chain, listener: &str) -> Result<(), Invalid> {
    let Chain { service_name, protocol, .. } = chain;
    ensure!(
        protocol == listener,
        "service {service_name:?} has protocol {protocol:?}, which does not match defined listener protocol {listener:?}"
    );
    Ok(())
}
