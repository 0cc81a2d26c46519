//! The entries of `/v1/health/troubles`.

use super::ServiceHealth;
use super::state::{address, truncate};
use lictor_base::date::rfc3339;
use lictor_base::list::examples;
use lictor_catalog::model::{Check, Condition, ConditionKind, Node, ServerState, Service, Status, folded};
use lictor_catalog::query::{Cause, ServiceConsumer, Trouble};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::sync::Arc;

/// Maximum length of an output, in bytes.
const OUTPUT_MAX: usize = 2048;
/// Maximum length of one check's output within another text, in bytes.
const EXCERPT_MAX: usize = 200;
/// Maximum number of services and callers in a trouble, if an earlier trouble of its node or service lists them all.
const REPEATED_MAX: usize = 20;

/// A problem, with its cause and what it affects.
#[derive(Clone, Debug, Default, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
#[schemars(rename = "Trouble")]
#[serde(rename_all = "PascalCase")]
pub struct WireTrouble {
    pub status: String,
    /// When the problem began; empty if unknown.
    pub since: String,
    /// Where the cause is: in a `service`, a `node`, a `server`, an `agent` or the `cluster`. `visibility` says that the list
    /// may be incomplete.
    pub kind: String,
    /// The node, server or agent. For the `cluster`, it is the server that has found the problem, if any.
    pub node: String,
    /// The affected service. For a proxy's trouble, this is the service behind the proxy.
    pub service: String,
    /// The name of the check, or a title; empty for a server.
    pub check: String,
    /// Whether the failing check belongs to the instances' proxies.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub of_proxies: bool,
    pub output: String,
    /// The instances that fail.
    pub instances: Vec<FailingInstance>,
    /// How many instances the service has.
    pub of: usize,
    /// The services on the node.
    pub touches: Vec<String>,
    /// The services that look up this service.
    pub asked_by: Vec<String>,
    /// The services in `AskedBy` that were only inferred: each was the only other service of a node from which an
    /// unidentified caller looked up this service.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub probably_asked_by: Vec<String>,
    /// The nodes from which unidentified callers look up this service.
    pub asked_from: Vec<String>,
    /// How many names `Touches`, `AskedBy` and `AskedFrom` omit. An earlier trouble of the node or service lists all.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub omitted: usize,
    /// The stable name of a condition, such as `disk-full`; empty for checks.
    #[serde(default)]
    pub condition: String,
    /// What an operator can do.
    #[serde(default)]
    pub remedy: String,
    /// The health of `Service`: `down`, `degraded`, `maintenance` or `missing`. For a node's trouble it is `degraded`,
    /// and applies to the services in `Touches` that have no worse trouble.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub health: String,
    /// Whether it is a condition of the agent that responds.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub local: bool,
}

/// A service instance that fails because of a trouble.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, JsonSchema, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct FailingInstance {
    pub node: String,
    #[serde(rename = "ID")]
    pub id: String,
    address: String,
    port: u16,
}

impl WireTrouble {
    pub const SERVICE: &str = "service";
    pub const NODE: &str = "node";
    pub const SERVER: &str = "server";
    pub const AGENT: &str = "agent";
    pub const CLUSTER: &str = "cluster";
    pub const VISIBILITY: &str = "visibility";
    /// The kinds that the leader's metrics count.
    pub const COUNTED_KINDS: [&str; 5] = [Self::SERVICE, Self::NODE, Self::SERVER, Self::AGENT, Self::CLUSTER];
    /// The condition of a service that has no usable instance because of maintenance.
    pub const MAINTENANCE: &str = "maintenance";
    /// The condition of a service below `lictor-min-available`. It lists the failing instances that stay in discovery.
    pub const BELOW_MINIMUM: &str = "below-minimum";
    /// The condition of an instance that fails for its callers, and is not removed.
    pub const CALLER_REPORTS: &str = "caller-reports";
    /// The condition of a service that fails to receive most of the calls from one caller.
    pub const CALLS_UNDELIVERED: &str = "calls-undelivered";
    /// The condition of a service whose calls fail, although most arrive.
    pub const CALLS_FAILING: &str = "calls-failing";
    /// The condition of an API gateway with an unbound route, a closed port, or a missing or expiring certificate.
    pub const GATEWAY_INCOMPLETE: &str = "gateway-incomplete";
    /// The condition of a database with more than one passing primary. The trouble lists those primaries.
    pub const SEVERAL_PRIMARIES: &str = "several-primaries";
    /// The condition of a service that is down, unless the trouble of one check lists all its instances.
    pub const SERVICE_DOWN: &str = "service-down";
    /// The condition of a service that has lost its last instance, and has a minimum or callers.
    pub const NO_INSTANCES: &str = "no-instances";
    /// The condition that warns that the list of troubles has no data from the catalog.
    pub const NO_CATALOG: &str = "no-catalog";
    /// The output of a condition whose detail the reader may not see.
    pub const DETAIL_HIDDEN: &str = "Details need a verified token with agent:read. On that machine, read the log or run `lictor doctor -config-dir=DIR`.";
    pub const END_MAINTENANCE: &str = "On each instance's agent, run `lictor maint -disable -service=ID`, or for a whole node `lictor maint -disable`.";

    /// The catalog's troubles, each with the health of its service.
    pub fn list(troubles: &[Trouble]) -> Vec<Self> {
        let mut services = HashMap::with_capacity(troubles.len());
        for Trouble { cause, status, .. } in troubles {
            if let Some((service, health)) = cause.service().zip(ServiceHealth::of_cause(cause, *status)) {
                let worst = services.entry(folded(service)).or_insert(health);
                *worst = health.max(*worst);
            }
        }

        let mut subjects = HashSet::new();
        let mut list = Vec::with_capacity(troubles.len());
        for trouble in
            troubles.iter().filter(|trouble| !matches!(trouble.cause, Cause::Down { is_explained: true, .. }))
        {
            let Trouble { cause, status, since_ms, touches, asked_by } = trouble;
            let health = match cause.service() {
                Some(service) => services.get(&*folded(service)).copied(),
                None => ServiceHealth::of_cause(cause, *status),
            };
            let mut shown = Self {
                status: status.as_str().to_owned(),
                since: since_ms.map(rfc3339).unwrap_or_default(),
                health: health.map_or("", ServiceHealth::as_str).to_owned(),
                ..Self::of_cause(trouble)
            };
            let lists_all = touches.len().max(asked_by.len()) <= REPEATED_MAX
                || subjects.insert([&shown.node, &shown.service].map(|name| folded(name).into_owned()));
            shown.add_affected(trouble, if lists_all { usize::MAX } else { REPEATED_MAX });
            list.push(shown);
        }
        list
    }

    /// A condition that the agent on `node` has found. An empty detail is one that the reader may not see.
    pub fn of_agent(node: &str, condition: &Condition) -> Self {
        let Condition { name, status, detail } = condition;
        let kind = condition.kind();
        Self {
            status: status.as_str().to_owned(),
            kind: if kind.is_some_and(ConditionKind::is_of_cluster) { Self::CLUSTER } else { Self::AGENT }.to_owned(),
            node: node.to_owned(),
            check: kind.map_or(name.as_str(), |kind| kind.title()).to_owned(),
            output: if detail.is_empty() { Self::DETAIL_HIDDEN } else { detail }.to_owned(),
            condition: name.clone(),
            remedy: kind.map_or("", |kind| kind.remedy()).to_owned(),
            ..Self::default()
        }
    }

    /// The trouble of an instance that fails for its callers. `of` is the number of instances of its service.
    pub fn of_callers(node: &Arc<Node>, instance: &Arc<Service>, of: usize, description: &str) -> Self {
        Self {
            status: Status::Warning.as_str().to_owned(),
            kind: Self::SERVICE.to_owned(),
            service: instance.owner().to_string(),
            check: "Fails for callers".to_owned(),
            output: format!("{} on {} {description}", instance.id, node.name),
            instances: instances(&[(Arc::clone(node), Arc::clone(instance))]),
            of,
            condition: Self::CALLER_REPORTS.to_owned(),
            health: ServiceHealth::Degraded.as_str().to_owned(),
            remedy: "`lictor check votes` shows what each caller sees. If the fault is the instance's, repair it, or take it out with `lictor maint -enable -service=ID`.".to_owned(),
            ..Self::default()
        }
    }

    /// The trouble of undelivered calls. `subject` is the called service, or the caller if that service is remote.
    pub fn of_undelivered(subject: &str, caller: &str, service: &str, output: String) -> Self {
        let remedy = if subject == service {
            format!("Run `lictor doctor -from={} {}` on a machine of the caller.", argument(caller), argument(service))
        } else {
            format!(
                "Check the datacenter's name, and run `lictor doctor {}` on one of its machines.",
                argument(service)
            )
        };
        Self {
            status: Status::Warning.as_str().to_owned(),
            kind: Self::SERVICE.to_owned(),
            service: subject.to_owned(),
            check: "Calls undelivered".to_owned(),
            output,
            asked_by: Vec::from_iter((subject != caller).then(|| caller.to_owned())),
            condition: Self::CALLS_UNDELIVERED.to_owned(),
            health: ServiceHealth::Degraded.as_str().to_owned(),
            remedy,
            ..Self::default()
        }
    }

    /// The trouble of failing calls. `subject` is the called service, or the caller if that service is remote.
    pub fn of_failing_calls(subject: &str, output: String) -> Self {
        Self {
            status: Status::Warning.as_str().to_owned(),
            kind: Self::SERVICE.to_owned(),
            service: subject.to_owned(),
            check: "Calls fail".to_owned(),
            output,
            condition: Self::CALLS_FAILING.to_owned(),
            health: ServiceHealth::Degraded.as_str().to_owned(),
            remedy: format!(
                "`lictor doctor {}` looks for the cause, also in the services that it calls.",
                argument(subject)
            ),
            ..Self::default()
        }
    }

    /// A trouble which warns that the list may be incomplete.
    pub fn of_visibility(condition: &str, title: &str, output: String, remedy: &str) -> Self {
        Self {
            status: Status::Warning.as_str().to_owned(),
            kind: Self::VISIBILITY.to_owned(),
            check: title.to_owned(),
            output,
            condition: condition.to_owned(),
            remedy: remedy.to_owned(),
            ..Self::default()
        }
    }

    pub fn is_critical(&self) -> bool {
        self.status == Status::Critical.as_str()
    }

    /// The services that this trouble affects.
    pub(crate) fn services(&self) -> impl Iterator<Item = &String> {
        (self.kind == Self::SERVICE).then_some(&self.service).into_iter().chain(&self.touches)
    }

    /// The health that this trouble implies for the services that it affects.
    pub fn health(&self) -> ServiceHealth {
        ServiceHealth::parse(&self.health)
    }

    fn of_check(kind: &str, check: &Check) -> Self {
        let output = truncate(explanation(check), OUTPUT_MAX).to_owned();
        let remedy = remedy_of_check(check).to_owned();
        Self { kind: kind.to_owned(), check: check.name.clone(), output, remedy, ..Self::default() }
    }

    fn of_cause(Trouble { cause, status, asked_by, .. }: &Trouble) -> Self {
        match cause {
            Cause::Node(check) => Self { node: check.node.to_string(), ..Self::of_check(Self::NODE, check) },
            Cause::Service { service, check, failing, of } => Self {
                service: service.to_string(),
                of_proxies: folded(&check.service_name) != folded(service),
                instances: instances(failing),
                of: *of,
                ..Self::of_check(Self::SERVICE, check)
            },
            Cause::Server(node, state) => Self {
                kind: Self::SERVER.to_owned(),
                node: node.to_string(),
                output: describe(*state),
                ..Self::default()
            },
            Cause::Agent(node, condition) => Self::of_agent(node, condition),
            Cause::BelowMinimum { service, of_proxies, retained, passing, minimum, of } => Self {
                kind: Self::SERVICE.to_owned(),
                service: service.to_string(),
                check: "Below its minimum".to_owned(),
                output: format!("{passing} of {of} {} pass, and the minimum is {minimum}; failing ones that are retained: {}", if *of_proxies { "proxies" } else { "instances" }, retained.len()),
                instances: instances(retained),
                of: *of,
                condition: Self::BELOW_MINIMUM.to_owned(),
                remedy: "Repair or add instances, and deregister those that are gone. A failing one is not retained if it is in maintenance, has never passed and replaces no other, refuses connections, is unreachable, or has failed for 10 minutes without monitors.".to_owned(),
                ..Self::default()
            },
            Cause::NoInstances { service, has_minimum, has_callers } => Self {
                kind: Self::SERVICE.to_owned(),
                service: service.to_string(),
                check: "No instance left".to_owned(),
                output: describe_loss(*status, *has_minimum, has_callers.then_some(&**asked_by)),
                condition: Self::NO_INSTANCES.to_owned(),
                remedy: remedy_of_loss(service, *status),
                ..Self::default()
            },
            Cause::Down { service, instances: critical, checks, .. } => Self {
                kind: Self::SERVICE.to_owned(),
                service: service.to_string(),
                check: "Service down".to_owned(),
                output: describe_outage(checks),
                instances: instances(critical),
                of: critical.len(),
                condition: Self::SERVICE_DOWN.to_owned(),
                remedy: "Repair an instance, or start one on another node.".to_owned(),
                ..Self::default()
            },
            Cause::Gateway { service, problems } => Self {
                kind: Self::SERVICE.to_owned(),
                service: service.to_string(),
                check: "Gateway incomplete".to_owned(),
                output: truncate(&problems.join(". Also, "), OUTPUT_MAX).to_owned(),
                condition: Self::GATEWAY_INCOMPLETE.to_owned(),
                remedy: format!("`lictor gateway status -gateway={}` lists what is served.", argument(service)),
                ..Self::default()
            },
            Cause::SeveralPrimaries { service, instances: primaries, of } => {
                let names =
                    Vec::from_iter(primaries.iter().map(|(node, primary)| format!("{} on {}", primary.id, node.name)));
                let output = format!("{} instances pass as the primary, so writes can be lost: {}", names.len(), names.join(", "));
                Self {
                    kind: Self::SERVICE.to_owned(),
                    service: service.to_string(),
                    check: "Several primaries".to_owned(),
                    output: truncate(&output, OUTPUT_MAX).to_owned(),
                    instances: instances(primaries),
                    of: *of,
                    condition: Self::SEVERAL_PRIMARIES.to_owned(),
                    remedy: "lictor does not choose between them. Ask the database's failover manager which one it has elected, and demote the others or take them out with `lictor maint -enable -service=ID`.".to_owned(),
                    ..Self::default()
                }
            }
            Cause::Maintenance { service, reasons, instances: affected, of } => {
                let reasons: Vec<&str> = reasons.iter().map(String::as_str).collect();
                Self {
                    kind: Self::SERVICE.to_owned(),
                    service: service.to_string(),
                    check: "Maintenance".to_owned(),
                    output: truncate(&reasons.join("; "), OUTPUT_MAX).to_owned(),
                    instances: instances(affected),
                    of: *of,
                    condition: Self::MAINTENANCE.to_owned(),
                    remedy: Self::END_MAINTENANCE.to_owned(),
                    ..Self::default()
                }
            }
        }
    }

    /// Lists up to `limit` of the services on its node, or of its service's callers.
    fn add_affected(&mut self, Trouble { touches, asked_by, .. }: &Trouble, limit: usize) {
        self.omitted = touches.len().saturating_sub(limit) + asked_by.len().saturating_sub(limit);
        self.touches = touches.iter().take(limit).map(|name| name.as_str().to_owned()).collect();
        for consumer in asked_by.iter().take(limit) {
            match consumer {
                ServiceConsumer::Service(name) => self.asked_by.push(name.to_string()),
                ServiceConsumer::ProbableService(name) => {
                    self.asked_by.push(name.to_string());
                    self.probably_asked_by.push(name.to_string());
                }
                ServiceConsumer::Node(name) => self.asked_from.push(name.to_string()),
            }
        }
    }
}

const fn is_zero(count: &usize) -> bool {
    *count == 0
}

fn instances(rows: &[(Arc<Node>, Arc<Service>)]) -> Vec<FailingInstance> {
    let instance = |(node, service): &(Arc<Node>, Arc<Service>)| FailingInstance {
        node: node.name.as_str().to_owned(),
        id: service.id.as_str().to_owned(),
        address: address(service, &node.address).to_owned(),
        port: service.port,
    };
    rows.iter().map(instance).collect()
}

/// The text that explains a check's status: its output, or for maintenance the reason in its notes.
fn explanation(check: &Check) -> &str {
    if check.id.is_maintenance() { &check.notes } else { &check.output }
}

/// Describes why a service is down, from the checks of those instances that the reader may see.
fn describe_outage(checks: &[Arc<Check>]) -> String {
    let mut causes = BTreeMap::new();
    for check in checks {
        let node = if check.service_id.is_empty() { &*check.node } else { "" };
        causes.entry((node, &check.name)).or_insert(check);
    }
    if causes.is_empty() {
        return "every instance is critical".to_owned();
    }
    examples(causes.into_iter().map(|((node, name), check)| {
        let line = explanation(check).lines().find(|line| !line.trim().is_empty());
        let output = truncate(line.unwrap_or("no output"), EXCERPT_MAX);
        match node {
            "" => format!("{name}: {output}"),
            node if check.is_serf_health() => format!("the agent on {node} has failed"),
            node => format!("{name} on {node}: {output}"),
        }
    }))
}

/// A name as an argument of a suggested shell command; a placeholder if the name is not safe to paste.
pub fn argument(name: &str) -> &str {
    let is_plain = !name.starts_with('-') && name.chars().all(|c| c.is_ascii_alphanumeric() || "._-:".contains(c));
    if is_plain { name } else { "NAME" }
}

/// The remedy for a failing check. Its commands have placeholders, so that the checks of many nodes share it.
fn remedy_of_check(check: &Check) -> &'static str {
    if check.is_serf_health() {
        "Start the node's agent, or repair its network. If the machine is gone for good, run `lictor force-leave -prune NODE`."
    } else if check.service_id.is_empty() {
        "Repair what the check reports on the node. `lictor check history -node=NODE ID` shows when it began."
    } else {
        "Repair what the check reports. Remove an instance that is gone for good with `lictor services deregister -node=NODE -id=ID`."
    }
}

fn remedy_of_loss(service: &str, status: Status) -> String {
    let name = argument(service);
    let optional = format!("If it may be empty, run `lictor services configure -min-available=0 {name}`.");
    if status == Status::Critical {
        return format!("Start an instance. {optional}");
    }
    format!(
        "If it is needed, start an instance, and run `lictor services configure -min-available=1 {name}`, which makes its \
         loss critical and retains one failing instance. {optional}"
    )
}

/// Describes a service that lost its last instance. `callers`: the visible ones, or `None` if it has no callers.
fn describe_loss(status: Status, has_minimum: bool, callers: Option<&BTreeSet<ServiceConsumer>>) -> String {
    let name = |caller: &ServiceConsumer| match caller {
        ServiceConsumer::Service(name) => name.to_string(),
        ServiceConsumer::ProbableService(name) => format!("{name} (probably)"),
        ServiceConsumer::Node(name) => format!("node {name}"),
    };
    let lookups = callers.map(|callers| match callers.len() {
        0 => "is still looked up".to_owned(),
        _ => format!("is still looked up by {}", examples(callers.iter().map(name))),
    });
    let reasons = Vec::from_iter(has_minimum.then(|| "has a minimum".to_owned()).into_iter().chain(lookups));
    let event = if status == Status::Critical && !has_minimum { "failed and is gone" } else { "is gone" };
    format!("its last instance {event}, but it {}", reasons.join(", and "))
}

fn describe(state: ServerState) -> String {
    match state {
        ServerState::Leads => "leads".to_owned(),
        ServerState::Follows => "follows its leader".to_owned(),
        ServerState::Trails { entries } => format!("trails its leader by {entries} entries of the log"),
        ServerState::Silent => "is not heard by its leader".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_first_trouble_of_a_subject_lists_all_that_it_affects() {
        let names = || (0..50).map(|number| format!("s{number}").into());
        let touches = Arc::new(names().collect());
        let asked_by = Arc::new(names().map(ServiceConsumer::Service).collect());
        let check = |name: &str| Arc::new(Check { node: name.into(), service_name: name.into(), ..Check::default() });
        let trouble =
            |cause, touches, asked_by| Trouble { cause, status: Status::Critical, since_ms: None, touches, asked_by };
        let of_node = |name| trouble(Cause::Node(check(name)), Arc::clone(&touches), Arc::default());
        let of_service = |name: &str| {
            trouble(
                Cause::Service { service: name.into(), check: check(name), failing: Vec::new(), of: 1 },
                Arc::default(),
                Arc::clone(&asked_by),
            )
        };

        let without_callers = Trouble { asked_by: Arc::default(), ..of_service("b") };

        let troubles = [of_service("a"), of_node("a"), of_service("A"), of_node("a"), without_callers, of_service("b")];
        let list = WireTrouble::list(&troubles);
        let counts = list.iter().map(|trouble| (trouble.asked_by.len() + trouble.touches.len(), trouble.omitted));
        assert_eq!(Vec::from_iter(counts), [(50, 0), (50, 0), (20, 30), (20, 30), (0, 0), (50, 0)]);
    }
}
