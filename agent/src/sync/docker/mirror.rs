//! Computes the writes that make the agent's services equal to the containers.
//!
//! The agent's API shows neither a check's definition nor a registration's token. So each instance is registered again
//! when the sync starts or its token changes. That causes no catalog write if the instance is unchanged.

use super::Settings;
use super::checks::{Health, container_check_id, service_check_id};
use super::instances::Instance;
use super::marks::{AgentState, Origin};
use super::ownership::{Assignment, Claim, problem};
use lictor_base::time::Instant;
use lictor_catalog::Status;
use lictor_client::ClientError;
use lictor_client::bodies::check::CheckDefinition;
use lictor_client::bodies::service::ServiceDefinition;
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::rc::Rc;
use std::time::Duration;

const RETRY_DELAY: Duration = Duration::from_secs(4);
/// The TTL of a container's check with `-critical-when-stopped` (`SHORT_TTL`), and without (`ENDLESS_TTL`).
const SHORT_TTL: Duration = Duration::from_secs(30);
const ENDLESS_TTL: Duration = Duration::from_hours(87_600);
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(8);
/// For this long after an instance changes, its failing check is rerun early, as its program may be starting.
const STARTUP_PERIOD: Duration = Duration::from_secs(10);
/// Maximum number of `RunCheck` writes in one plan.
const RUNS_MAX: usize = 16;
/// How often an instance is registered again while its check of the node's address fails, in case that address changed.
const ADDRESS_INTERVAL: Duration = Duration::from_secs(30);
/// How long an instance in maintenance stays after its container is removed, so that a replacement inherits the mode.
const REPLACEMENT_TIME: Duration = Duration::from_secs(10);

/// One request to the agent. Writes that take an instance out of service sort first.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Write {
    pub(super) action: Action,
    /// The ID of the instance.
    pub(super) id: String,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Action {
    Deregister,
    SetHealth(Health),
    /// Removes the check that the labels define, which discards its status.
    RemoveCheck,
    Register(Registration),
    RunCheck,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Registration {
    pub(super) instance: Rc<Instance>,
    /// The address that the instance's check connects to; `None` if the agent fills in the node's address.
    pub(super) target: Option<IpAddr>,
    /// The initial status of the container check; `status` is that of the other check. Existing checks keep theirs.
    pub(super) health: Health,
    pub(super) status: Option<Status>,
    pub(super) origin: Origin,
}

impl Registration {
    pub(super) fn body(&self, settings: &Settings) -> ServiceDefinition {
        let Instance { id, name, port, tags, meta, check, .. } = &*self.instance;
        let ttl = if settings.critical_when_stopped { SHORT_TTL } else { ENDLESS_TTL };
        let mut checks = vec![Some(Box::new(CheckDefinition {
            check_id: container_check_id(id),
            name: "Container".to_owned(),
            notes: serde_json::to_string(&self.origin).unwrap_or_default(),
            ttl: ttl.into(),
            status: self.health.status().as_str().to_owned(),
            ..CheckDefinition::default()
        }))];
        if let Some(check) = check {
            let target = self.target.unwrap_or(IpAddr::V4(Ipv4Addr::LOCALHOST));
            let definition = check.definition((target, *port).into());
            let status = self.status.map_or("", Status::as_str).to_owned();
            checks.push(Some(Box::new(CheckDefinition { check_id: service_check_id(id), status, ..definition })));
        }

        ServiceDefinition {
            id: id.clone(),
            name: name.clone(),
            address: self.instance.address_text(),
            port: *port,
            tags: tags.clone(),
            meta: meta.clone(),
            checks,
            ..ServiceDefinition::default()
        }
    }
}

/// The registration and the health that the sync last wrote successfully for one instance.
#[derive(Default)]
struct Record {
    registration: Option<Registration>,
    has_current_token: bool,
    registered_at: Instant,
    health: Option<Health>,
    reported_at: Instant,
    /// When the instance's definition or health last changed.
    changed_at: Instant,
}

struct Failure {
    error: ClientError,
    retry_at: Instant,
}

#[derive(Default)]
pub(super) struct Mirror {
    /// What was last written for each instance, by lower-case ID.
    records: BTreeMap<String, Record>,
    failures: BTreeMap<Write, Failure>,
    token_version: u64,
}

impl Mirror {
    /// After a token change, schedules all registrations again, since the agent keeps using the old token for them.
    pub(super) fn set_token_version(&mut self, version: u64) {
        if std::mem::replace(&mut self.token_version, version) == version {
            return;
        }
        self.records.values_mut().for_each(|record| record.has_current_token = false);
        self.failures.values_mut().for_each(|failure| failure.retry_at = Instant::default());
    }

    /// Computes the writes that are due. They can run concurrently, and may make further writes necessary.
    pub(super) fn plan(
        &mut self,
        now: Instant,
        settings: &Settings,
        assignment: &Assignment<'_>,
        agent: &AgentState,
    ) -> Vec<Write> {
        self.records.retain(|key, _| assignment.claims.contains_key(key) || agent.services.contains_key(key));

        let mut writes = Vec::new();
        for (key, claim) in &assignment.claims {
            let actions = self.records.entry(key.clone()).or_default().actions(now, settings, claim, agent);
            writes.extend(actions.into_iter().map(|action| Write { action, id: claim.instance.id.clone() }));
        }
        for &id in &assignment.obsolete {
            writes.push(Write { action: Action::Deregister, id: id.to_owned() });
        }

        // Restart `REPLACEMENT_TIME` for an instance that is no longer in `drained`, as after a failure of the engine.
        for (key, record) in &mut self.records {
            if record.health == Some(Health::Removed)
                && !assignment.drained.iter().any(|(id, _)| id.eq_ignore_ascii_case(key))
            {
                record.health = None;
            }
        }
        for &(id, health) in &assignment.drained {
            let record = self.records.entry(id.to_lowercase()).or_default();
            let action = if record.health != Some(health) && agent.check(&container_check_id(id)).is_some() {
                Action::SetHealth(health)
            } else if health == Health::Removed && now.since(record.changed_at) >= REPLACEMENT_TIME {
                Action::Deregister
            } else {
                continue;
            };
            writes.push(Write { action, id: id.to_owned() });
        }

        writes.sort();
        writes.truncate(writes.partition_point(|write| write.action != Action::RunCheck) + RUNS_MAX);
        // Keep reporting a failure while its instance needs any write, even a different one from the one that failed.
        self.failures.retain(|failed, _| writes.iter().any(|write| write.id == failed.id));
        writes.retain(|write| self.failures.get(write).is_none_or(|failure| failure.retry_at <= now));
        writes
    }

    /// Records the result of a write. Returns whether it succeeded and differed from what the sync had sent before.
    pub(super) fn complete(&mut self, now: Instant, write: &Write, result: Result<(), ClientError>) -> bool {
        let kind = std::mem::discriminant(&write.action);
        self.failures.retain(|failed, _| failed.id != write.id || std::mem::discriminant(&failed.action) != kind);
        if let Err(error) = result {
            self.failures.insert(write.clone(), Failure { error, retry_at: now + RETRY_DELAY });
            return false;
        }
        self.records.get_mut(&write.id.to_lowercase()).is_none_or(|record| record.apply(now, &write.action))
    }

    pub(super) fn problems(&self, assignment: &Assignment<'_>) -> Vec<String> {
        let mut problems = Vec::from_iter(assignment.problems.iter().cloned());
        for (Write { action, id }, Failure { error, .. }) in &self.failures {
            let verb = match action {
                Action::Deregister => "deregister",
                Action::Register(_) => "register",
                Action::SetHealth(_) | Action::RemoveCheck | Action::RunCheck => "update",
            };
            let text = format!("cannot {verb} {id:?}: {}", error.message_with_missing_rule());
            problems.push(match assignment.claims.get(&id.to_lowercase()) {
                Some(claim) => problem(claim.container, text),
                None => text,
            });
        }
        problems
    }
}

impl Record {
    fn actions(&self, now: Instant, settings: &Settings, claim: &Claim<'_>, agent: &AgentState) -> Vec<Action> {
        let instance = &claim.instance;
        let health = claim.container.health;
        let container_check = agent.check(&container_check_id(&instance.id));
        let service_check = agent.check(&service_check_id(&instance.id));
        // Registering keeps the statuses of existing checks, so outdated ones are reset first. The notes, which reveal
        // that they are outdated, are replaced last, so that another sync process can resume after any step.
        if claim.has_outdated_health && container_check.is_some_and(|check| check.status != Status::Critical) {
            return vec![Action::SetHealth(Health::Stopped)];
        }
        if service_check.is_some() && (claim.has_outdated_health || instance.check.is_none()) {
            return vec![Action::RemoveCheck];
        }
        let is_registered =
            agent.services.get(&instance.id.to_lowercase()).is_some_and(|service| instance.equals(service))
                && container_check.is_some()
                && !claim.has_outdated_health
                && service_check.is_some() == instance.check.is_some();
        let is_failing = health == Health::Running
            && instance.check.as_ref().is_some_and(|check| check.is_periodic())
            && service_check.is_some_and(|check| check.status == Status::Critical);

        let mut actions = Vec::new();
        let target = if instance.check_needs_node_address() { agent.address } else { instance.address };
        let may_have_moved = is_failing && target.is_none() && now.since(self.registered_at) >= ADDRESS_INTERVAL;
        let is_current = is_registered
            && self.registration.as_ref().is_some_and(|sent| sent.origin == claim.origin)
            && self.has_sent(instance, target)
            && self.has_current_token
            && !may_have_moved;
        if claim.can_register && !is_current {
            let status = self.initial_status(claim, agent);
            actions.push(Action::Register(Registration {
                instance: Rc::clone(instance),
                target,
                health,
                status,
                origin: claim.origin.clone(),
            }));
        } else if is_failing && now.since(self.changed_at) < STARTUP_PERIOD {
            actions.push(Action::RunCheck);
        }
        // Never set the container check to passing while the registration is outdated.
        if let Some(check) = container_check
            && (is_registered || health != Health::Running)
        {
            let needs_heartbeat = settings.critical_when_stopped && now.since(self.reported_at) >= HEARTBEAT_INTERVAL;
            if check.status != health.status() || self.health != Some(health) || needs_heartbeat {
                actions.push(Action::SetHealth(health));
            }
        }
        actions
    }

    fn has_sent(&self, instance: &Rc<Instance>, target: Option<IpAddr>) -> bool {
        self.registration.as_ref().is_some_and(|sent| sent.instance == *instance && sent.target == target)
    }

    fn initial_status(&self, Claim { instance, origin, .. }: &Claim<'_>, agent: &AgentState) -> Option<Status> {
        if agent.services.get(&instance.id.to_lowercase()).is_some_and(|service| instance.can_adopt(service)) {
            // An instance adopted from registrator may lack a check. It stays in service until its new check has run.
            return Some(Status::Passing);
        }
        if self.registration.as_ref().is_some_and(|sent| sent.instance == *instance && sent.origin == *origin) {
            // The agent may have removed the instance for being critical, so the label's initial status must not apply.
            return None;
        }
        instance.check.as_ref()?.initial_status
    }

    fn apply(&mut self, now: Instant, action: &Action) -> bool {
        let is_change = match action {
            Action::Register(registration) => {
                let is_change = !self.has_sent(&registration.instance, registration.target);
                self.registration = Some(registration.clone());
                self.has_current_token = true;
                self.registered_at = now;
                is_change
            }
            Action::SetHealth(health) => {
                let is_change = self.health != Some(*health);
                self.health = Some(*health);
                self.reported_at = now;
                is_change
            }
            Action::Deregister => {
                *self = Self::default();
                true
            }
            Action::RemoveCheck | Action::RunCheck => false,
        };
        if is_change {
            self.changed_at = now;
        }
        is_change
    }
}
