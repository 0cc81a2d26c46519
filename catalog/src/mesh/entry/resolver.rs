//! `service-resolver`.

use crate::mesh::document::{is_default, or};
use crate::mesh::{Invalid, Meta, NanoDuration, TextDuration, WILDCARD};
use std::collections::BTreeMap;

document! {
    /// Selects the instances of a service, and the services to fail over to.
    ServiceResolver {
        name: String = "Name",
        default_subset: String = "DefaultSubset" omitempty,
        subsets: BTreeMap<String, Subset> = "Subsets" omitempty,
        redirect: Option<TargetReference> = "Redirect" omitempty,
        /// The failover for each subset, or for `*` (any subset).
        failover: BTreeMap<String, ResolverFailover> = "Failover" omitempty,
        prioritize_by_locality: Option<LocalityPriority> = "PrioritizeByLocality" omitempty,
        connect_timeout: TextDuration = "ConnectTimeout" omitempty,
        request_timeout: TextDuration = "RequestTimeout" omitempty,
        load_balancer: Option<LoadBalancer> = "LoadBalancer" omitempty,
        meta: Meta = "Meta" omitempty,
    }

    /// A named group of instances.
    Subset {
        filter: String = "Filter" omitempty,
        only_passing: bool = "OnlyPassing" omitempty,
    }

    /// The target of a redirect or a failover. Empty fields are inherited from the original target.
    TargetReference {
        service: String = "Service" omitempty,
        service_subset: String = "ServiceSubset" omitempty,
        datacenter: String = "Datacenter" omitempty,
        peer: String = "Peer" omitempty,
    }

    /// Where traffic goes when no instance is healthy.
    ResolverFailover {
        service: String = "Service" omitempty,
        service_subset: String = "ServiceSubset" omitempty,
        datacenters: Vec<String> = "Datacenters" omitempty,
        targets: Vec<TargetReference> = "Targets" omitempty,
        policy: Option<FailoverPolicy> = "Policy" omitempty,
        sameness_group: String = "SamenessGroup" omitempty,
    }

    /// A setting of Consul Enterprise, refused unless empty.
    FailoverPolicy {
        mode: String = "Mode" omitempty,
        regions: Vec<String> = "Regions" omitempty,
    }

    /// A setting of Consul Enterprise, refused unless empty.
    LocalityPriority {
        mode: String = "Mode" omitempty,
    }

    /// How a proxy chooses among instances.
    LoadBalancer {
        policy: String = "Policy" omitempty,
        ring_hash_config: Option<RingHashConfig> = "RingHashConfig" omitempty,
        least_request_config: Option<LeastRequestConfig> = "LeastRequestConfig" omitempty,
        hash_policies: Vec<HashPolicy> = "HashPolicies" omitempty,
    }

    /// Settings of the policy `ring_hash`.
    RingHashConfig {
        minimum_ring_size: u64 = "MinimumRingSize" omitempty,
        maximum_ring_size: u64 = "MaximumRingSize" omitempty,
    }

    /// Settings of the policy `least_request`.
    LeastRequestConfig {
        choice_count: u32 = "ChoiceCount" omitempty,
    }

    /// A part of a request that is hashed.
    HashPolicy {
        field: String = "Field" omitempty,
        field_value: String = "FieldValue" omitempty,
        cookie_config: Option<CookieConfig> = "CookieConfig" omitempty,
        source_ip: bool = "SourceIP" omitempty,
        terminal: bool = "Terminal" omitempty,
    }

    /// The cookie that a proxy sets when a request has none.
    CookieConfig {
        session: bool = "Session" omitempty,
        ttl: NanoDuration = "TTL" omitempty,
        path: String = "Path" omitempty,
    }
}

impl ServiceResolver {
    pub(super) fn destinations(&self) -> impl Iterator<Item = &str> {
        let targets = self.failover.values().flat_map(|failover| &failover.targets).chain(&self.redirect);
        targets.map(|target| &*target.service).chain(self.failover.values().map(|failover| &*failover.service))
    }

    pub(super) fn validate(&self) -> Result<(), Invalid> {
        for name in self.subsets.keys() {
            ensure!(!name.is_empty(), "Subset defined with empty name");
            let is_label = name.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-'));
            ensure!(
                is_label && name.len() <= 63 && !name.starts_with('-') && !name.ends_with('-'),
                "Subset {name:?} is invalid: must be 63 characters or fewer, begin or end with lower case alphanumeric \
                 characters, and contain lower case alphanumeric characters or '-' in between"
            );
        }
        ensure!(
            self.may_have("", &self.default_subset),
            "DefaultSubset {:?} is not a valid subset",
            self.default_subset
        );

        self.prioritize_by_locality.as_ref().map_or(Ok(()), LocalityPriority::validate)?;
        self.redirect.as_ref().map_or(Ok(()), |redirect| self.validate_redirect(redirect))?;
        for (subset, failover) in &self.failover {
            self.validate_failover(subset, failover).map_err(|e| e.after(format!("Bad Failover[{subset:?}]")))?;
        }

        ensure!(self.connect_timeout.0 >= 0, "Bad ConnectTimeout '{}', must be >= 0", self.connect_timeout);
        ensure!(self.request_timeout.0 >= 0, "Bad RequestTimeout '{}', must be >= 0", self.request_timeout);
        self.load_balancer.as_ref().map_or(Ok(()), LoadBalancer::validate)
    }

    /// Whether `subset` may exist. Only this resolver's own subsets are known here; the compiler checks the others.
    fn may_have(&self, service: &str, subset: &str) -> bool {
        subset.is_empty() || or(service, &self.name) != self.name || self.subsets.contains_key(subset)
    }

    fn validate_redirect(&self, redirect: &TargetReference) -> Result<(), Invalid> {
        let TargetReference { service, service_subset: subset, datacenter, peer } = redirect;
        ensure!(self.failover.is_empty(), "Redirect and Failover cannot both be set");
        ensure!(!is_default(redirect), "Redirect is empty");
        ensure!(peer.is_empty() || subset.is_empty(), "Redirect.Peer cannot be set with Redirect.ServiceSubset");
        ensure!(peer.is_empty() || datacenter.is_empty(), "Redirect.Peer cannot be set with Redirect.Datacenter");
        ensure!(subset.is_empty() || !service.is_empty(), "Redirect.ServiceSubset defined without Redirect.Service");
        ensure!(peer.is_empty() || !service.is_empty(), "Redirect.Peer defined without Redirect.Service");
        ensure!(
            self.may_have(service, subset),
            "Redirect.ServiceSubset {subset:?} is not a valid subset of {service:?}"
        );
        Ok(())
    }

    fn validate_failover(&self, key: &str, failover: &ResolverFailover) -> Result<(), Invalid> {
        let ResolverFailover { service, service_subset: subset, datacenters, targets, policy, sameness_group } =
            failover;
        ensure!(sameness_group.is_empty(), ": Setting SamenessGroup requires Consul Enterprise");
        ensure!(key == WILDCARD || self.subsets.contains_key(key), ": not a valid subset subset");
        ensure!(
            !(service.is_empty() && subset.is_empty() && datacenters.is_empty() && targets.is_empty()),
            ": one of Service, ServiceSubset, Namespace, Targets, SamenessGroup, or Datacenters is required"
        );
        ensure!(policy.as_ref().is_none_or(is_default), ": Setting failover policies requires Consul Enterprise");
        ensure!(self.may_have(service, subset), ": ServiceSubset {subset:?} is not a valid subset of {service:?}");

        ensure!(targets.is_empty() || datacenters.is_empty(), ": Targets cannot be set with Datacenters");
        ensure!(targets.is_empty() || subset.is_empty(), ": Targets cannot be set with ServiceSubset");
        ensure!(targets.is_empty() || service.is_empty(), ": Targets cannot be set with Service");
        for (at, TargetReference { service, service_subset: subset, datacenter, peer }) in targets.iter().enumerate() {
            ensure!(peer.is_empty() || subset.is_empty(), ".Targets[{at}]: Peer cannot be set with ServiceSubset");
            ensure!(peer.is_empty() || datacenter.is_empty(), ".Targets[{at}]: Peer cannot be set with Datacenter");
            ensure!(
                self.may_have(service, subset),
                ".Targets[{at}]: ServiceSubset {subset:?} is not a valid subset of {:?}",
                self.name
            );
        }

        ensure!(!datacenters.iter().any(String::is_empty), ".Datacenters: found empty datacenter");
        Ok(())
    }
}

impl ResolverFailover {
    /// The failover targets in order, whether they were written as `Datacenters`, as `Targets` or as one service.
    pub(in crate::mesh) fn references(&self) -> impl Iterator<Item = TargetReference> {
        let at = |datacenter: &str| TargetReference {
            service: self.service.clone(),
            service_subset: self.service_subset.clone(),
            datacenter: datacenter.to_owned(),
            peer: String::new(),
        };
        let targets = if self.datacenters.is_empty() { &*self.targets } else { &[] };
        let here = (self.datacenters.is_empty() && targets.is_empty()).then_some("");
        self.datacenters.iter().map(String::as_str).chain(here).map(at).chain(targets.iter().cloned())
    }
}

impl LocalityPriority {
    pub(super) fn validate(&self) -> Result<(), Invalid> {
        ensure!(matches!(&*self.mode, "" | "none"), "Prioritize-by-locality requires Consul Enterprise ");
        Ok(())
    }
}

impl LoadBalancer {
    /// Whether equal requests go to the same instance.
    pub fn is_hash_based(&self) -> bool {
        matches!(&*self.policy, "maglev" | "ring_hash")
    }

    fn validate(&self) -> Result<(), Invalid> {
        let policy = &*self.policy;
        ensure!(
            self.is_hash_based() || matches!(policy, "" | "random" | "round_robin" | "least_request"),
            "Bad LoadBalancer policy: {policy:?} is not supported"
        );

        for (key, is_set, its_policy) in [
            ("RingHashConfig", self.ring_hash_config.is_some(), "ring_hash"),
            ("LeastRequestConfig", self.least_request_config.is_some(), "least_request"),
        ] {
            ensure!(
                !is_set || policy == its_policy,
                "Bad LoadBalancer configuration. {key} specified for incompatible load balancing policy {policy:?}"
            );
        }

        ensure!(
            self.is_hash_based() || self.hash_policies.is_empty(),
            "Bad LoadBalancer configuration: HashPolicies specified for non-hash-based Policy: {policy:?}"
        );
        for (at, hash) in self.hash_policies.iter().enumerate() {
            hash.validate().map_err(|e| e.after(format!("Bad LoadBalancer HashPolicy[{at}]: ")))?;
        }
        Ok(())
    }
}

impl HashPolicy {
    fn validate(&self) -> Result<(), Invalid> {
        let Self { field, field_value: value, cookie_config, source_ip, terminal: _ } = self;
        ensure!(matches!(&**field, "" | "header" | "cookie" | "query_parameter"), "{field:?} is not a supported field");
        ensure!(
            !source_ip || field.is_empty(),
            "A single hash policy cannot hash both a source address and a {field:?}"
        );
        ensure!(!source_ip || value.is_empty(), "A FieldValue cannot be specified when hashing SourceIP");
        ensure!(field.is_empty() || !value.is_empty(), "Field {field:?} was specified without a FieldValue");
        ensure!(value.is_empty() || !field.is_empty(), "FieldValue requires a Field to apply to");
        if let Some(cookie) = cookie_config {
            ensure!(field == "cookie", "cookie_config provided for {field:?}");
            ensure!(!cookie.session || cookie.ttl.0 == 0, "a session cookie cannot have an associated TTL");
        }
        Ok(())
    }
}
