//! Clusters and their endpoints.

use crate::generator::{Generator, is_http2, non_default};
use crate::proto::Named;
use crate::proto::cluster::{
    AggregateCluster, CircuitBreakers, Cluster, ClusterLoadAssignment, CommonLbConfig, CustomClusterType,
    EdsClusterConfig, Endpoint, HealthCheck, HttpVersions, LbEndpoint, LeastRequestLbConfig, LocalityLbEndpoints,
    OutlierDetection, RingHashLbConfig, Thresholds, UpstreamHttpOptions,
};
use crate::proto::core::{Address, ConfigSource, Percent};
use crate::resources::{EncodedResource, Kind};
use lictor_catalog::mesh::{Chain, ChainNode, ChainResolver, LoadBalancer, PassiveHealthCheck, UpstreamLimits};
use lictor_mesh::{Instance, Leaf, Outbound};
use std::net::IpAddr;
use std::time::Duration;

pub(crate) const STATIC: i32 = 0;
pub(crate) const STRICT_DNS: i32 = 1;
const LOGICAL_DNS: i32 = 2;
pub(crate) const EDS: i32 = 3;
pub(crate) const ORIGINAL_DST: i32 = 4;
const DNS_V4_PREFERRED: i32 = 3;
pub(crate) const CLUSTER_PROVIDED: i32 = 6;
pub(crate) const HEALTHY: i32 = 1;
const UNHEALTHY: i32 = 2;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// The circuit breakers and the outlier detection of an upstream.
#[derive(Default)]
pub(crate) struct Protection {
    pub(crate) limits: UpstreamLimits,
    pub(crate) passive_check: PassiveHealthCheck,
    pub(crate) failures: FailureCounts,
}

/// The settings of Consul's `PassiveHealthCheck` that the type [`PassiveHealthCheck`] lacks.
#[derive(Default, PartialEq, serde::Deserialize)]
#[serde(default)]
pub(crate) struct FailureCounts {
    consecutive_5xx: Option<u32>,
    consecutive_gateway_failure: Option<u32>,
    enforcing_consecutive_gateway_failure: Option<u32>,
}

impl Generator<'_> {
    /// Adds a cluster for each resolver of a chain. One with failover is an aggregate of one cluster for each target.
    pub(crate) fn chain_clusters(&mut self, outbound: &Outbound, leaf: &Leaf, protection: &Protection) {
        let chain = &outbound.chain;
        for (node, resolver) in chain.nodes.values().filter_map(|node| Some((node, node.resolver.as_ref()?))) {
            let name = cluster_name(chain, resolver);
            let Some(failover) = &resolver.failover else {
                self.target_cluster(name, &[&resolver.target], node, outbound, leaf, protection);
                continue;
            };
            let mut clusters = Vec::new();
            let targets: Vec<_> = [&resolver.target].into_iter().chain(&failover.targets).collect();
            for priority in 0..targets.len() {
                let member = format!("failover-target~{priority}~{name}");
                self.target_cluster(member.clone(), &targets[priority..], node, outbound, leaf, protection);
                clusters.push(member);
            }
            let typed_config = Some(AggregateCluster { clusters }.pack());
            let mut cluster = Cluster::new(name, resolver.connect_timeout.get());
            cluster.cluster_type =
                Some(CustomClusterType { name: "envoy.clusters.aggregate".to_owned(), typed_config });
            cluster.lb_policy = CLUSTER_PROVIDED;
            self.add_cluster(&cluster);
        }
    }

    /// Adds the cluster of the target `ids[0]`. The other `ids` are the targets that it fails over to.
    fn target_cluster(
        &mut self,
        name: String,
        ids: &[&String],
        node: &ChainNode,
        outbound: &Outbound,
        leaf: &Leaf,
        protection: &Protection,
    ) {
        let mut targets = ids.iter().map(|id| outbound.chain.targets.get(*id).zip(outbound.instances.get(*id)));
        let Some((target, instances)) = targets.next().flatten() else { return };

        let healthy: Vec<_> = targets
            .flatten()
            .filter(|(other, instances)| {
                instances.iter().any(|instance| instance.is_healthy(other.subset.only_passing))
            })
            .collect();
        let can_fail_over = !healthy.is_empty();
        let can_leave_datacenter = healthy.iter().any(|(other, _)| other.datacenter != target.datacenter);

        self.origin = format!("the service-resolver {:?} or this proxy's limits for it", target.service);
        let mut cluster = Cluster::new(name.clone(), target.connect_timeout.get());
        cluster.transport_socket = Some(self.outbound_tls(leaf, target));
        cluster.balance(node.load_balancer.as_ref());
        cluster.set_protection(protection);

        if can_leave_datacenter
            && protection.passive_check == PassiveHealthCheck::default()
            && protection.failures == FailureCounts::default()
        {
            // Eject only briefly if the instances are local, where health checks notice the same failures, or if the
            // failover targets' health is outdated, since they may be down too.
            let is_brief =
                target.datacenter == leaf.datacenter() || healthy.iter().all(|(_, others)| is_outdated(others));
            cluster.eject_all_unreachable(is_brief);
        }
        if can_fail_over && is_outdated(instances) {
            cluster.check_handshakes();
        }
        cluster.set_protocol(&outbound.chain.protocol);

        let only_passing = target.subset.only_passing;
        if outbound.unknown.contains(ids[0]) {
            self.add_eds_cluster(cluster, instances, only_passing);
            return self.resources.mark_provisional(&name);
        }
        // Fail over to a healthy target rather than use failing instances that were kept to meet a minimum.
        if can_fail_over && !instances.iter().any(|instance| instance.is_healthy(only_passing)) {
            let released: Vec<_> =
                instances.iter().map(|instance| Instance { is_retained: false, ..instance.clone() }).collect();
            return self.add_eds_cluster(cluster, &released, only_passing);
        }
        self.add_eds_cluster(cluster, instances, only_passing);
    }

    pub(crate) fn failure_counts(&mut self, check: &serde_json::Value) -> FailureCounts {
        let counts = lictor_notation::weak::decode(check).map(|(counts, _)| counts);
        counts
            .inspect_err(|error| self.warn(format!("a part of a PassiveHealthCheck is ignored: {}", error.cause)))
            .unwrap_or_default()
    }

    pub(crate) fn add_cluster(&mut self, cluster: &Cluster) {
        let endpoints = cluster.eds_cluster_config.iter().map(|_| cluster.name.clone()).collect();
        let mut encoded = EncodedResource::new(cluster);
        encoded.children = endpoints;
        self.add(Kind::Cluster, &cluster.name, encoded);
    }

    /// Adds a gateway's cluster: by EDS if all instances have IP addresses, otherwise by DNS.
    pub(crate) fn add_gateway_cluster(&mut self, mut cluster: Cluster, instances: &[Instance], only_passing: bool) {
        if instances.iter().all(|instance| is_ip(&instance.host)) {
            return self.add_eds_cluster(cluster, instances, only_passing);
        }
        // EDS cannot carry host names, and a logical DNS cluster has exactly one.
        let is_strict =
            instances.len() > 1 || self.settings.envoy_dns_discovery_type.eq_ignore_ascii_case("strict_dns");
        let endpoints = instances.iter().map(|instance| endpoint(instance, only_passing)).collect();
        cluster.assign(if is_strict { STRICT_DNS } else { LOGICAL_DNS }, endpoints);
        self.add_cluster(&cluster);
    }

    pub(crate) fn add_eds_cluster(&mut self, mut cluster: Cluster, instances: &[Instance], only_passing: bool) {
        cluster.discovery_type = Some(EDS);
        cluster.eds_cluster_config =
            Some(EdsClusterConfig { eds_config: Some(ConfigSource::ads(self.fetch_timeout())) });
        self.add_cluster(&cluster);
        self.add_endpoints(&cluster.name, instances, only_passing);
    }

    pub(crate) fn add_endpoints(&mut self, name: &str, instances: &[Instance], only_passing: bool) {
        // One host name would make Envoy reject the whole list.
        let (addressed, named): (Vec<_>, Vec<_>) = instances.iter().partition(|instance| is_ip(&instance.host));
        if let Some(Instance { host, .. }) = named.first() {
            self.warn(format!("the instance at {host:?} gets no traffic: register it with an IP address"));
        }
        let endpoints = addressed.into_iter().map(|instance| endpoint(instance, only_passing)).collect();
        self.add(Kind::Endpoints, name, EncodedResource::new(&assignment(name, endpoints)));
    }
}

impl Cluster {
    pub(crate) fn new(name: String, connect_timeout: Option<Duration>) -> Self {
        Self {
            alt_stat_name: name.clone(),
            name,
            connect_timeout: Some(connect_timeout.unwrap_or(CONNECT_TIMEOUT).into()),
            // Turn off panic mode, in which Envoy also uses unhealthy instances once half are unhealthy.
            common_lb_config: Some(CommonLbConfig { healthy_panic_threshold: Some(Percent::default()) }),
            ..Self::default()
        }
    }

    /// Puts the endpoints into the cluster itself, instead of sending them by EDS.
    pub(crate) fn assign(&mut self, discovery_type: i32, endpoints: Vec<LbEndpoint>) {
        self.discovery_type = Some(discovery_type);
        self.load_assignment = Some(assignment(&self.name, endpoints));
        if discovery_type != STATIC {
            self.dns_lookup_family = DNS_V4_PREFERRED;
        }
    }

    pub(crate) fn balance(&mut self, balancer: Option<&LoadBalancer>) {
        let Some(balancer) = balancer else { return };
        self.lb_policy = match &*balancer.policy {
            "least_request" => 1,
            "ring_hash" => 2,
            "random" => 3,
            "maglev" => 5,
            _ => 0,
        };

        let least_request = balancer.least_request_config.as_ref();
        self.least_request_lb_config =
            least_request.map(|config| LeastRequestLbConfig { choice_count: non_default(config.choice_count) });
        self.ring_hash_lb_config = balancer.ring_hash_config.as_ref().map(|config| RingHashLbConfig {
            minimum_ring_size: non_default(config.minimum_ring_size),
            maximum_ring_size: non_default(config.maximum_ring_size),
        });
    }

    pub(crate) fn set_protection(&mut self, Protection { limits, passive_check: check, failures }: &Protection) {
        let limit = |limit: Option<i64>| limit.map(|limit| u32::try_from(limit.max(0)).unwrap_or(u32::MAX));
        let thresholds = Thresholds {
            max_connections: limit(limits.max_connections),
            max_pending_requests: limit(limits.max_pending_requests),
            max_requests: limit(limits.max_concurrent_requests),
        };
        self.circuit_breakers =
            non_default(thresholds).map(|thresholds| CircuitBreakers { thresholds: vec![thresholds] });
        self.outlier_detection = Some(OutlierDetection {
            consecutive_5xx: failures.consecutive_5xx.or_else(|| non_default(check.max_failures)),
            consecutive_gateway_failure: failures.consecutive_gateway_failure,
            interval: check.interval.get().map(Into::into),
            base_ejection_time: check.base_ejection_time.and_then(|time| time.get()).map(Into::into),
            // Envoy's default of 10 % ejects nothing from fewer than ten instances.
            max_ejection_percent: check.max_ejection_percent.or(Some(50)),
            enforcing_consecutive_5xx: check.enforcing_consecutive_5xx,
            enforcing_consecutive_gateway_failure: failures.enforcing_consecutive_gateway_failure,
            ..OutlierDetection::default()
        });
    }

    /// Lets Envoy eject even the last instance, so that it fails over before a health check has failed. Only failed
    /// connections and 502 to 504 count, so that an application's own errors move no traffic. An ejection lasts 2 s if
    /// `is_brief`; otherwise 30 s or more (Envoy's default), since retrying a dead instance fails requests.
    fn eject_all_unreachable(&mut self, is_brief: bool) {
        self.outlier_detection = Some(OutlierDetection {
            max_ejection_percent: Some(100),
            base_ejection_time: is_brief.then(|| Duration::from_secs(2).into()),
            interval: is_brief.then(|| Duration::from_secs(1).into()),
            enforcing_consecutive_5xx: Some(0),
            enforcing_consecutive_gateway_failure: Some(100),
            ..OutlierDetection::default()
        });
    }

    /// Adds an active health check, so that Envoy can tell a lost datacenter from one that has only lost its servers.
    /// The check is a TLS handshake, so it passes through mesh gateways.
    fn check_handshakes(&mut self) {
        self.ignore_health_on_host_removal = true;
        // A handshake shows only that the instance's proxy runs, so it must not end an ejection.
        self.outlier_detection.get_or_insert_default().successful_active_health_check_uneject_host = Some(false);
        self.health_checks.push(HealthCheck {
            timeout: Some(CONNECT_TIMEOUT.into()),
            interval: Some(CHECK_INTERVAL.into()),
            no_traffic_interval: Some(CHECK_INTERVAL.into()),
            unhealthy_threshold: Some(2),
            healthy_threshold: Some(1),
            tcp: Some(()),
        });
    }

    /// Uses HTTP/2 towards the instances if the protocol needs it.
    pub(crate) fn set_protocol(&mut self, protocol: &str) {
        if is_http2(protocol) {
            let versions = HttpVersions { http2_protocol_options: Some(()), http_protocol_options: None };
            self.set_http(&UpstreamHttpOptions { explicit_http_config: Some(versions), ..Default::default() });
        }
    }

    pub(crate) fn set_http(&mut self, options: &UpstreamHttpOptions) {
        self.typed_extension_protocol_options.insert(UpstreamHttpOptions::NAME.to_owned(), options.pack());
    }
}

/// The cluster to which a resolver leads.
pub(crate) fn cluster_name(chain: &Chain, resolver: &ChainResolver) -> String {
    // A target in a peer has no name.
    let name = chain.targets.get(&resolver.target).map(|target| &target.name).filter(|name| !name.is_empty());
    let name = name.unwrap_or(&resolver.target);
    if chain.customization_hash.is_empty() { name.clone() } else { format!("{}~{name}", chain.customization_hash) }
}

fn is_outdated(instances: &[Instance]) -> bool {
    instances.iter().any(|instance| instance.is_outdated)
}

pub(crate) fn is_ip(host: &str) -> bool {
    host.parse::<IpAddr>().is_ok()
}

/// Converts an instance. An unusable one is marked unhealthy instead of omitted, so that Envoy lets its connections
/// finish and fails over in proportion.
fn endpoint(instance: &Instance, only_passing: bool) -> LbEndpoint {
    LbEndpoint {
        endpoint: Some(Endpoint { address: Some(Address::socket(&instance.host, instance.port)) }),
        health_status: if instance.is_usable(only_passing) { HEALTHY } else { UNHEALTHY },
        load_balancing_weight: Some(instance.weight.max(1).into()),
    }
}

fn assignment(cluster: &str, lb_endpoints: Vec<LbEndpoint>) -> ClusterLoadAssignment {
    ClusterLoadAssignment {
        cluster_name: cluster.to_owned(),
        endpoints: vec![LocalityLbEndpoints { lb_endpoints, ..Default::default() }],
    }
}
