//! Mesh gateways: the ones that a proxy connects to, and the snapshot of a mesh gateway itself.

use super::{Assembly, AssemblyError, all};
use crate::data::{Data, Extent, Health, Instance, Instances};
use crate::resource::Resource;
use crate::snapshot::{LocalTarget, MeshGateway, Role};
use lictor_catalog::mesh::{ServiceResolver, Subset};
use lictor_catalog::model::folded;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

/// A filter that selects mesh gateways by kind, since an ordinary service may have the same name.
const IS_GATEWAY: &str = r#"Service.Kind == "mesh-gateway""#;

impl Assembly<'_> {
    /// The mesh gateways of another datacenter at their WAN addresses, or those of this one.
    pub(super) fn gateways(&mut self, datacenter: Option<&str>) -> Result<Instances, AssemblyError> {
        let remote = || datacenter.map(str::to_owned);
        let names = self.names(Resource::MeshGateways(remote()))?;
        let lists: Vec<_> = all(names.iter().map(|name| self.instances(name, IS_GATEWAY, false, remote())))?;
        let mut gateways = lists.concat();
        gateways.sort();
        // Gateways behind one load balancer share their address. The healthiest stays.
        gateways.dedup_by(|a, b| (&a.host, a.port) == (&b.host, b.port));
        Ok(gateways.into())
    }

    /// As [`Self::gateways`], but returns `None`, without a warning, if the list may be incomplete.
    pub(super) fn known_gateways(&mut self, datacenter: &str) -> Result<Option<Instances>, AssemblyError> {
        let mut attempt = Assembly::new(self.data);
        let gateways = attempt.gateways(Some(datacenter));
        let is_known = attempt.needs.iter().all(|resource| {
            matches!(self.data.get(resource), Some(Data::Names(_, Extent::Whole) | Data::Instances(_, Extent::Whole)))
        });
        self.is_waiting |= attempt.is_waiting;
        self.needs.extend(attempt.needs);
        Ok(is_known.then_some(gateways?))
    }

    fn names(&mut self, resource: Resource) -> Result<Arc<BTreeSet<String>>, AssemblyError> {
        let names = read!(self, resource, Names);
        Ok(self.optional(names)?.unwrap_or_default())
    }

    pub(super) fn mesh_gateway(&mut self, own: &str, previous: Option<&Role>) -> Result<MeshGateway, AssemblyError> {
        let previous = if let Some(Role::MeshGateway(previous)) = previous { Some(previous) } else { None };
        let mut unknown = BTreeSet::new();
        let services = self.local_targets(previous);
        let datacenters = self.other_datacenters(own, previous, &mut unknown);
        Ok(MeshGateway { services: Arc::new(services?), datacenters: Arc::new(datacenters?), unknown })
    }

    fn local_targets(
        &mut self,
        previous: Option<&MeshGateway>,
    ) -> Result<BTreeMap<(String, String), LocalTarget>, AssemblyError> {
        let names = read!(self, Resource::Services, Names);
        let entries = read!(self, Resource::ResolverEntries, ResolverEntries)?;
        let names = names?;

        let resolvers: HashMap<_, _> = entries.iter().map(|entry| (folded(&entry.name), entry)).collect();
        let plain = ServiceResolver::default();
        let whole = Subset::default();

        let mut targets = Vec::new();
        for service in names.iter() {
            let resolver = resolvers.get(&folded(service)).copied().unwrap_or(&plain);
            for (name, subset) in resolver.subsets.iter().chain([(&String::new(), &whole)]) {
                let key = (service.clone(), name.clone());
                let only_passing = subset.only_passing;
                let connect_timeout = resolver.connect_timeout.get();
                let target = match (self.instances(service, &subset.filter, true, None), previous) {
                    (Ok(instances), _) if instances.is_empty() => None,
                    (Ok(instances), _) => Some(Ok(LocalTarget { instances, only_passing, connect_timeout })),
                    // Keep the previous target, so that updates of the other services do not wait for it.
                    (Err(_), Some(previous)) => previous.services.get(&key).cloned().map(Ok),
                    (Err(failure), None) => Some(Err(failure)),
                };
                targets.extend(target.map(|target| Ok((key, target?))));
            }
        }

        targets.into_iter().collect()
    }

    fn other_datacenters(
        &mut self,
        own: &str,
        previous: Option<&MeshGateway>,
        unknown: &mut BTreeSet<String>,
    ) -> Result<BTreeMap<String, Instances>, AssemblyError> {
        let listed = self.names(Resource::Datacenters)?;
        // A server that has just started lists no other datacenter until it has joined the WAN again.
        let known = previous.iter().flat_map(|previous| &*previous.datacenters);
        let known = known.filter(|(_, gateways)| !gateways.is_empty()).map(|(name, _)| name);
        let names: BTreeSet<_> = listed.iter().chain(known).filter(|name| *name != own).collect();
        all(names.into_iter().map(|name| {
            match (self.tracking_unknown(name, unknown, |this| this.gateways(Some(name))), previous) {
                (Err(_), Some(previous)) => {
                    unknown.extend(previous.unknown.get(name).cloned());
                    Ok((name.clone(), previous.datacenters.get(name).cloned().unwrap_or_default()))
                }
                (gateways, _) => Ok((name.clone(), gateways?)),
            }
        }))
    }
}

/// The gateways as stand-ins for a target's instances. They count as critical while the target has no healthy instance,
/// so that the proxy fails over.
pub(super) fn with_target_health(gateways: &[Instance], target: &[Instance], only_passing: bool) -> Instances {
    let is_served = target.iter().any(|instance| instance.is_healthy(only_passing));
    let is_usable = target.iter().any(|instance| instance.is_usable(only_passing));
    let is_outdated = target.iter().any(|instance| instance.is_outdated);
    let health = |gateway: &Instance| match gateway.health {
        _ if !is_served => Health::Critical,
        // `OnlyPassing` applies to the subset's instances, not to the gateways.
        Health::Warning => Health::Passing,
        health => health,
    };

    gateways
        .iter()
        .map(|gateway| Instance {
            health: health(gateway),
            is_retained: is_usable && gateway.is_usable(false) && health(gateway) != Health::Passing,
            is_outdated,
            ..gateway.clone()
        })
        .collect()
}
