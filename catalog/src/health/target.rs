//! The targets that monitors and callers vote on: external nodes (by consul-esm's conventions), the shared node's
//! checks, the addresses of instances, and the results of callers' requests.

use super::{CALLERS, Contact, Decision, REACHABLE, Verdict};
use crate::acl::{Access, Authorizer, Resource};
use crate::command::{FLEET_LEVEL, LIVENESS_LEVEL};
use crate::model::{Check, CheckDefinition, CheckId, Node, NodeName, SERF_HEALTH, Service, ServiceId, Status};
use crate::shared_node::is_shared_node;
use crate::store::{PoolKey, Store, mix, mix_encoded};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;

/// The ID of the check that monitors add to a node with `external-probe`.
pub const PING_CHECK: &str = "externalNodeHealth";
/// Lower bound for `DeregisterCriticalServiceAfter`, the same as for the checks that agents run.
const DEREGISTER_AFTER_MIN: Duration = Duration::from_secs(60);
/// How long an external node may fail its ping before it is removed.
const PING_FAILURE_MAX: Duration = Duration::from_secs(72 * 3600);

/// Which part of a node is checked.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Subject {
    /// The node itself.
    Node,
    /// A check with a definition.
    Check(CheckId),
    /// The address of an instance.
    Instance(ServiceId),
    /// The success of callers' requests to an instance.
    Callers(ServiceId),
}

/// What a monitor does for a target.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Test {
    /// Sends an ICMP echo to this host.
    Ping(String),
    /// Runs this check.
    Check(Box<CheckDefinition>),
    /// Opens a TCP connection to this host and port.
    Connect(String, u16),
    /// No active test: callers report the results of their own requests.
    Reports,
}

impl Test {
    /// The time between two runs, and the timeout of one.
    pub fn timing(&self) -> (Duration, Duration) {
        let seconds = Duration::from_secs;
        match self {
            Self::Ping(_) => (seconds(10), seconds(5)),
            Self::Connect(..) => (seconds(3), seconds(2)),
            Self::Reports => (seconds(5), Duration::ZERO),
            Self::Check(check) => {
                let interval = if check.interval.is_zero() { seconds(30) } else { check.interval.max(seconds(1)) };
                let timeout = if check.timeout.is_zero() { seconds(10) } else { check.timeout.min(seconds(60)) };
                (interval, timeout)
            }
        }
    }
}

/// One thing for monitors to check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Target {
    id: u64,
    subject: Subject,
    test: Test,
    check: Check,
    contact: Contact,
    is_recorded: bool,
    takes_verdicts: bool,
}

impl Target {
    /// A hash that identifies the target. It changes when the test changes or the subject is registered anew.
    pub const fn id(&self) -> u64 {
        self.id
    }

    /// The test that a monitor runs for this target.
    pub const fn test(&self) -> &Test {
        &self.test
    }

    /// The check that holds the target's result, without its definition. It may not be in the catalog yet.
    pub const fn check(&self) -> &Check {
        &self.check
    }

    /// The status of the target's check in the catalog; `None` if the catalog lacks that check.
    pub fn status(&self) -> Option<Status> {
        self.is_recorded.then_some(self.check.status)
    }

    /// The state of the target's port in the last result of its check.
    pub const fn contact(&self) -> Contact {
        self.contact
    }

    /// Whether verdicts apply to this target; not for a passing instance that is tested only as a control.
    pub const fn takes_verdicts(&self) -> bool {
        self.takes_verdicts
    }

    /// How long the target may stay critical before it is deregistered; `None` for no limit.
    pub fn deregister_after(&self) -> Option<Duration> {
        match &self.test {
            // The leader deregisters the shared node's instances separately, whether or not monitors run their checks.
            _ if is_shared_node(&self.check.node) => None,
            Test::Ping(_) => Some(PING_FAILURE_MAX),
            Test::Check(check) if !self.check.service_id.is_empty() => {
                (!check.deregister_after.is_zero()).then(|| check.deregister_after.max(DEREGISTER_AFTER_MIN))
            }
            Test::Check(_) | Test::Connect(..) | Test::Reports => None,
        }
    }

    /// Whether a monitor with these permissions may vote on it.
    pub fn permits(&self, permissions: &dyn Authorizer) -> bool {
        match &*self.check.service_name {
            "" => permissions.allows(Access::Write, Resource::Node, &self.check.node),
            service => permissions.allows(Access::Write, Resource::Service, service),
        }
    }

    /// A verdict that applies `decision` to this target.
    pub fn verdict(&self, decision: Decision) -> Verdict {
        Verdict { node: self.check.node.clone(), subject: self.subject.clone(), target: self.id, decision }
    }
}

/// The cluster-wide state that targets depend on. When it changes, all targets must be read again.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TargetBasis {
    has_esm: bool,
    pools: Vec<(PoolKey, bool)>,
}

fn has_flag(node: &Node, key: &str) -> bool {
    node.meta.get(key).is_some_and(|value| value == "true")
}

/// Whether the definition describes a test to run at intervals. Monitors refuse some of these kinds, and report that.
fn is_periodic(definition: &CheckDefinition) -> bool {
    let CheckDefinition { http, tcp, udp, grpc, os_service, .. } = definition;
    [http, tcp, udp, grpc, os_service].iter().any(|field| !field.is_empty())
        || definition.extra().keys().any(|name| name == "H2PING" || name == "ScriptArgs")
}

impl Store {
    pub(crate) fn target_basis(&self) -> TargetBasis {
        TargetBasis { has_esm: self.has_esm(), pools: self.retention.tested_pools() }
    }

    /// Whether monitors should be running: they have run in this cluster before, or a service sets `lictor-probe`.
    pub fn expects_monitors(&self) -> bool {
        self.has_had_monitors() || self.retention.settings.values().any(|settings| settings.is_probed)
    }

    pub const fn has_had_monitors(&self) -> bool {
        self.retention.first_verdict.0 > 0
    }

    /// Whether monitors set the status of this check of an external node.
    pub fn is_monitored(&self, check: &Check) -> bool {
        self.has_had_monitors() && self.target(&check.node, Subject::Check(check.id.clone())).is_some()
    }

    pub fn targets_on(&self, node: &str) -> Vec<Target> {
        self.targets_among(node, self.services_of(node), self.checks_of(node))
    }

    /// The targets of a node itself, and those of the given instances and checks on it.
    pub(super) fn targets_among<'a>(
        &self,
        node: &str,
        instances: impl Iterator<Item = &'a Arc<Service>>,
        checks: impl Iterator<Item = &'a Arc<Check>>,
    ) -> Vec<Target> {
        let Some(node) = self.node(node) else { return Vec::new() };
        let mut subjects = Vec::new();
        if self.is_external(node) {
            subjects.push(Subject::Node);
            subjects.extend(checks.map(|check| Subject::Check(check.id.clone())));
        }
        if !self.retention.settings.is_empty() {
            subjects.extend(instances.map(|instance| Subject::Instance(instance.id.clone())));
        }
        subjects.into_iter().filter_map(|subject| self.target(&node.name, subject)).collect()
    }

    /// Whether the target's test is a bare TCP connection to MySQL. MySQL blocks a host that opens many of them.
    pub fn is_mysql_address(&self, target: &Target) -> bool {
        let Target { test: Test::Connect(_, port), check: Check { node, service_id, .. }, .. } = target else {
            return false;
        };
        // In the mesh, the port is that of the proxy.
        self.service(node, service_id).is_some_and(|instance| instance.port == *port)
            && self.checks.of_instance(&node.folded(), &service_id.folded()).iter().any(|check| check.is_mysql())
    }

    fn has_esm(&self) -> bool {
        self.services.of_name("consul-esm").any(|instance| self.status_of(instance) == Status::Passing)
    }

    fn is_external(&self, node: &Node) -> bool {
        if is_shared_node(&node.name) {
            return self.feature_level() >= FLEET_LEVEL;
        }
        has_flag(node, "external-node")
            && !node.is_mirror()
            && self.check(&node.name, SERF_HEALTH).is_none()
            && !self.has_esm()
    }

    pub(crate) fn target(&self, node: &NodeName, subject: Subject) -> Option<Target> {
        let node = self.node(node)?;
        let named = |id: &str, name: &str| Check {
            node: node.name.clone(),
            id: id.into(),
            name: name.to_owned(),
            ..Check::default()
        };
        let of_instance = |instance: &Service, kind: &str, name: &str| Check {
            service_id: instance.id.clone(),
            service_name: instance.name.clone(),
            kind: kind.to_owned(),
            ..named(&format!("{kind}:{}", instance.id), name)
        };

        let mut takes_verdicts = true;
        let mut contact = Contact::Unknown;
        let (test, created, check, status) = match &subject {
            Subject::Node if has_flag(node, "external-probe") && self.is_external(node) => {
                let stored = self.check(&node.name, PING_CHECK).filter(|check| check.service_id.is_empty());
                let check =
                    stored.map_or_else(|| named(PING_CHECK, "External Node Status"), |check| Check::clone(check));
                (Test::Ping(node.address.clone()), node.create_index, check, stored.map(|check| check.status))
            }
            Subject::Check(id) if **id != *PING_CHECK && self.is_external(node) => {
                let mut check = Check::clone(self.check(&node.name, id)?);
                contact = check.contact();
                if self.feature_level() >= LIVENESS_LEVEL {
                    check = check.with_contact(None);
                }
                let created = check.create_index;
                let status = check.status;
                let definition = check.definition.take().filter(|definition| is_periodic(definition))?;
                (Test::Check(definition), created, check, Some(status))
            }
            Subject::Instance(id) => {
                let instance = self.service(&node.name, id)?;
                let probed = self.probed_row(instance)?;
                let (status, verdicts_apply) = self.retention.reachability(instance)?;
                takes_verdicts = verdicts_apply;
                let check = Check {
                    status: status.unwrap_or_default(),
                    ..of_instance(instance, REACHABLE, "Reachable by monitors")
                };
                if self.check(&node.name, &check.id).is_some_and(|other| !other.is_reachability()) {
                    return None;
                }
                let host = if probed.address.is_empty() { &node.address } else { &probed.address };
                (Test::Connect(host.clone(), probed.port), instance.create_index, check, status)
            }
            Subject::Callers(id) => {
                let instance = self.service(&node.name, id)?;
                let check = Check { status: Status::Critical, ..of_instance(instance, CALLERS, "Serves its callers") };
                let stored = self.check(&node.name, &check.id);
                if stored.is_some_and(|other| !other.is_verdict()) {
                    return None;
                }
                (Test::Reports, instance.create_index, check, stored.map(|check| check.status))
            }
            Subject::Node | Subject::Check(_) => return None,
        };

        let identity = (&node.name, &subject, &check.service_id, &check.service_name, &test);
        let id = mix_encoded(mix(0, created.0), &identity);
        Some(Target { id, subject, test, check, contact, is_recorded: status.is_some(), takes_verdicts })
    }
}
