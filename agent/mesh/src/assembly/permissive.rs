//! The targets whose instances are called directly while they have no proxy.

use super::{Assembly, AssemblyError, UpstreamContext};
use crate::data::{Data, Instances};
use crate::direct::has_permissive_mode;
use crate::resource::Resource;
use lictor_catalog::mesh::ChainTarget;
use std::sync::Arc;

impl Assembly<'_> {
    /// The instances of this target that are called without TLS.
    pub(super) fn direct_instances(
        &mut self,
        target: &ChainTarget,
        context: &UpstreamContext<'_>,
    ) -> Result<Instances, AssemblyError> {
        let datacenter = context.remote(&target.datacenter);
        // A mesh gateway routes by SNI, so it cannot carry connections without TLS.
        let has_gateway = datacenter.is_some() && !matches!(&*target.mesh_gateway.mode, "" | "none");
        let is_possible = self.allows_direct && !context.is_denied && target.peer.is_empty() && !has_gateway;
        if !is_possible || !self.is_permissive(&target.service)? {
            return Ok(Instances::default());
        }

        let service = target.service.clone();
        let resource = Resource::Direct { service, tag: None, filter: target.subset.filter.clone(), datacenter };
        let instances = read!(self, resource, Instances);
        Ok(self.optional(instances)?.unwrap_or_default())
    }

    /// Whether a service's mutual TLS mode is `permissive`. False if its defaults cannot be read.
    fn is_permissive(&mut self, service: &str) -> Result<bool, AssemblyError> {
        match read!(self, Resource::CentralDefaults(service.to_owned()), CentralDefaults) {
            Ok(defaults) => Ok(has_permissive_mode(&defaults)),
            Err(Some(_)) => Ok(false),
            Err(None) => Err(None),
        }
    }
}
