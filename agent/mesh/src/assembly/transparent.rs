//! Transparent proxies: the services that they reach without a registered upstream.

use super::{Assembly, AssemblyError, SnapshotError, or_default};
use crate::data::{Data, Registration};
use crate::resource::Resource;
use crate::snapshot::{Inbound, Outbound, Redirection, Sidecar, is_bound};
use lictor_catalog::mesh::{Upstream, UpstreamConfig};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Maximum number of implicit upstreams of a transparent proxy. Each costs two blocking queries.
const IMPLICIT_UPSTREAMS_MAX: usize = 1000;
/// Maximum number of Envoy clusters of a proxy. It is below the 4,096 names that an xDS reconnection may list.
const CLUSTERS_MAX: usize = 4000;

impl Assembly<'_> {
    pub(super) fn redirection(
        &mut self,
        own: &Registration,
        inbound: &Inbound,
        is_denied: bool,
        previous: Option<&Sidecar>,
    ) -> Result<Redirection, AssemblyError> {
        if is_denied {
            return Ok(Redirection::default());
        }

        let service = own.identity().to_owned();
        let allows_by_default = inbound.intentions.allows_by_default;
        let addresses = read!(self, Resource::ImplicitUpstreams { service, allows_by_default }, VirtualAddresses);
        let addresses = match (addresses, previous) {
            (Err(None), Some(previous)) => previous.redirection.clone().unwrap_or_default().addresses,
            (Err(Some(SnapshotError::Missing(_))), _) => {
                self.warnings.push("virtual addresses get no traffic until the servers are upgraded".to_owned());
                Arc::default()
            }
            (addresses, _) => self.optional(addresses)?.unwrap_or_default(),
        };

        let mesh = or_default(read!(self, Resource::MeshEntry, MeshEntry))?;
        Ok(Redirection { addresses, passes_through: !mesh.transparent_proxy.mesh_destinations_only })
    }

    /// Drops the newest implicit upstreams if there would be too many clusters.
    pub(super) fn limit_clusters(&mut self, upstreams: &mut Vec<(Upstream, UpstreamConfig, Outbound)>) {
        let before = upstreams.len();
        let mut clusters = 0;
        upstreams.retain(|(upstream, _, Outbound { chain, .. })| {
            // A resolver with a failover has a cluster besides those of its targets.
            clusters += chain.targets.len() + chain.nodes.len();
            clusters <= CLUSTERS_MAX || is_bound(upstream)
        });
        if upstreams.len() < before {
            self.warnings
                .push("the newest virtual addresses get no traffic; deny the unused services by intentions".to_owned());
        }
    }

    /// An upstream without a port for each virtual address that no registered upstream serves.
    pub(super) fn implicit_upstreams(
        &mut self,
        own: &Registration,
        redirection: &Redirection,
        is_running: bool,
    ) -> Result<Vec<Upstream>, AssemblyError> {
        let defaults = match read!(self, Resource::CentralDefaults(own.identity().to_owned()), CentralDefaults) {
            Err(None) if is_running => None,
            defaults => self.optional(defaults)?,
        };
        let Some(defaults) = defaults else { return Ok(Vec::new()) };

        // At the limit, the oldest services stay: virtual addresses are assigned in rising order.
        let mut names: BTreeMap<_, _> = redirection.addresses.iter().map(|(name, address)| (*address, name)).collect();
        for address in own.proxy.upstreams.iter().filter_map(|upstream| redirection.address_of(upstream)) {
            names.remove(&address);
        }
        if names.len() > IMPLICIT_UPSTREAMS_MAX {
            self.warnings.push(format!(
                "only the first {IMPLICIT_UPSTREAMS_MAX} virtual addresses get traffic; \
                 deny the unused services by intentions"
            ));
        }

        let upstream = |name: &String| Upstream { destination_name: name.clone(), ..Upstream::default() };
        let upstreams = names.into_values().take(IMPLICIT_UPSTREAMS_MAX).map(upstream).collect();
        Ok(own.merge_upstreams(upstreams, &defaults).unwrap_or_else(|invalid| {
            self.warnings.push(format!("only the registered upstreams get traffic: {invalid}"));
            Vec::new()
        }))
    }
}
