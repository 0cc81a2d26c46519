//! The authoritative state of this agent's services and checks. Sans-IO: what must be written, run or logged is
//! returned as effects.
//!
//! A registration takes effect when it is on disk, not before: [`Local::apply`] checks it and returns the records with
//! a ticket, [`Local::persisted`] applies it. Deregistrations, maintenance and statuses take effect at once, so that
//! traffic can be taken off a machine whose disk has failed. They are stored as soon as it works.
//!
//! Ids are compared regardless of case, as in the catalog: two registrations that are one to the catalog must not fight
//! over its row.

use super::change::{Change, Refused};
use super::contact::{Contacts, LastContact};
use super::effect::{Effect, Ticket, Write};
use super::expose::Exposure;
use super::ports::Ports;
use super::publisher::Publisher;
use super::service_state::{DefinedTags, DeniedServices};
use super::validate::ChangePlan;
use crate::checks::{CheckResult, CheckSpec, Checks, Flaps, Kind, Outcome, Run, head};
use lictor_base::list::short_list;
use lictor_base::time::Instant;
use lictor_catalog::health::{Contact, REFUSALS};
use lictor_catalog::model::{CheckId, Condition, ConditionKind, ServiceId};
use lictor_catalog::{Check, Node, Service, Status};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// An ID in lower case, for comparison.
pub type Key = Arc<str>;

/// This agent's services, as readers see them.
pub type Services = Arc<BTreeMap<ServiceId, Arc<Service>>>;
/// This agent's checks, as readers see them.
pub type ChecksById = Arc<BTreeMap<CheckId, Arc<Check>>>;

/// Maximum number of changes that wait for the disk.
const STAGED_MAX: usize = 4096;

/// A disk counts as stalled once a change has waited for it this long.
const STALLED_AFTER: Duration = Duration::from_secs(10);

/// The half-life of the flap penalty if `check_flap_half_life` is not set.
const FLAP_HALF_LIFE: Duration = Duration::from_secs(60);
/// The output of a check that is flapping. It does not change, so that it causes no writes to the catalog.
const FLAPPING_OUTPUT: &str =
    "The status changes all the time (flapping). The check keeps its worst status of late until it is steady.";

/// Configuration of local state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LocalOptions {
    /// Whether there is a data directory; without one, changes take effect at once (`-dev`).
    pub persist: bool,
    /// `enable_script_checks`: allows scripts from the API and from files.
    pub scripts: bool,
    /// `enable_local_script_checks`: allows scripts from configuration files only.
    pub local_scripts: bool,
    /// `check_output_max_size`.
    pub output_max: usize,
    /// `discard_check_output`.
    pub discard_output: bool,
    /// `check_flap_half_life`: above zero, a flapping check keeps its worst recent status.
    pub flap_half_life: Duration,
    /// The Unix time of `Instant(0)` in ms, so that deadlines on disk have a meaning for the next process.
    pub unix_ms_at_zero: u64,
    /// Identifies this boot of the machine.
    pub boot: String,
}

impl Default for LocalOptions {
    fn default() -> Self {
        Self {
            persist: false,
            scripts: false,
            local_scripts: false,
            output_max: 4096,
            discard_output: false,
            flap_half_life: Duration::ZERO,
            unix_ms_at_zero: 0,
            boot: String::new(),
        }
    }
}

/// The result of a change that was not refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Acceptance {
    /// The change is in effect.
    Done,
    /// The change is complete when the writes of this ticket are on disk. A registration takes effect only then.
    Waiting(Ticket),
}

#[derive(Clone, Debug)]
pub(super) struct LocalService {
    pub(super) row: Arc<Service>,
    pub(super) token: String,
    /// Whether the service comes from a configuration file rather than the API. Such a service is not persisted.
    pub(super) from_file: bool,
    /// Whether this is a sidecar, which is registered and deregistered with its service.
    pub(super) is_sidecar: bool,
    /// The tags in the service's definition; `None` without `enable_tag_override`.
    pub(super) defined: Option<DefinedTags>,
    /// When the service was last registered again without a change, which the catalog does not show.
    pub(super) repeated_at: Option<Instant>,
}

#[derive(Clone, Debug)]
pub(super) struct LocalCheck {
    pub(super) row: Arc<Check>,
    /// The check's definition; `None` for a maintenance check, which is never run.
    pub(super) spec: Option<Arc<CheckSpec>>,
    pub(super) from_file: bool,
    pub(super) critical_since: Option<Instant>,
    pub(super) flaps: Flaps,
    pub(super) last_contact: LastContact,
}

/// This agent's services and checks.
#[derive(Debug)]
pub struct Local {
    pub(super) options: LocalOptions,
    pub(super) node: Arc<Node>,
    pub(super) services: BTreeMap<Key, LocalService>,
    pub(super) checks: BTreeMap<Key, LocalCheck>,
    /// The checks of each service, by their keys; checks of the node are under the empty key.
    pub(super) by_service: BTreeSet<(Key, Key)>,
    pub(super) scheduler: Checks,
    /// Changes that wait for the disk.
    pub(super) staged: BTreeMap<Ticket, Change>,
    /// When each outstanding disk write was requested, including those of changes that took effect without waiting.
    open_tickets: BTreeMap<Ticket, Instant>,
    last_ticket: u64,
    /// Services that changed, or whose checks did, since anti-entropy last looked; the empty key stands for the node's
    /// own checks.
    pub(super) touched: BTreeSet<Key>,
    /// Pairs of a service and an alias check that mirrors it.
    pub(super) aliases: BTreeSet<(Key, Key)>,
    /// Services that changed, or whose checks did, since their aliases were updated.
    pub(super) stale_alias_targets: BTreeSet<Key>,
    /// Checks whose status keeps changing.
    pub(super) flapping: BTreeSet<Key>,
    /// The maintenance checks that are drains, and when each ends by itself.
    pub(super) drains: BTreeMap<Key, Option<Instant>>,
    pub(super) denied: DeniedServices,
    /// Services whose tags from the catalog, or whose denial by the servers, have changed since they were persisted.
    pub(super) unsaved_services: BTreeSet<Key>,
    pub(super) ports: Ports,
    pub(super) exposure: Exposure,
    pub(super) contacts: Contacts,
    changed: bool,
    published: Published,
    pub(super) reap_at: Option<Instant>,
    /// The services that are exempt from `deregister_critical_service_after`.
    pub(super) protected: BTreeSet<Key>,
    pub(super) default_deregister_after: Option<Duration>,
    /// Whether the records on disk have been restored. Until then, initial check statuses must not overwrite them.
    pub(super) is_restored: bool,
}

/// The maps that readers have, reused until something in them changes.
#[derive(Debug, Default)]
struct Published {
    services: Publisher<ServiceId, Arc<Service>>,
    checks: Publisher<CheckId, Arc<Check>>,
}

impl Local {
    pub fn new(node: Arc<Node>, options: LocalOptions) -> Self {
        Self {
            options,
            node,
            services: BTreeMap::new(),
            checks: BTreeMap::new(),
            by_service: BTreeSet::new(),
            scheduler: Checks::default(),
            staged: BTreeMap::new(),
            open_tickets: BTreeMap::new(),
            last_ticket: 0,
            touched: BTreeSet::new(),
            aliases: BTreeSet::new(),
            stale_alias_targets: BTreeSet::new(),
            flapping: BTreeSet::new(),
            drains: BTreeMap::new(),
            denied: DeniedServices::default(),
            unsaved_services: BTreeSet::new(),
            ports: Ports::default(),
            exposure: Exposure::default(),
            contacts: Contacts::default(),
            changed: false,
            published: Published::default(),
            reap_at: None,
            protected: BTreeSet::new(),
            default_deregister_after: None,
            is_restored: false,
        }
    }

    /// Applies reloaded settings for check outputs.
    pub fn configure(&mut self, options: LocalOptions) {
        self.options = LocalOptions {
            output_max: options.output_max,
            discard_output: options.discard_output,
            flap_half_life: options.flap_half_life,
            ..std::mem::take(&mut self.options)
        };
    }

    /// Sets this agent's node, and returns whether it has changed.
    pub fn set_node(&mut self, node: Node) -> bool {
        let changed = *self.node != node;
        self.node = Arc::new(node);
        self.exposure.is_stale |= changed;
        changed
    }

    /// The service that a change affects; the empty key stands for the node. Call it before the change is applied.
    pub fn service_of(&self, change: &Change) -> Key {
        match change {
            Change::RegisterService { spec, .. } | Change::RegisterSidecar { spec, .. } => spec.service.id.folded(),
            Change::DeregisterService(id) | Change::ServiceMaintenance(id, _) | Change::EndDrain(id) => id.folded(),
            Change::Drain(drain) => drain.service_id.folded(),
            Change::InheritExposedChecks { proxy, .. } => proxy.folded(),
            Change::RegisterCheck(spec) => spec.service_id.folded(),
            Change::DeregisterCheck(id) | Change::UpdateCheck { id, .. } => {
                self.checks.get(&id.folded()).map(|entry| entry.row.service_id.folded()).unwrap_or_default()
            }
            Change::NodeMaintenance(_) => Key::default(),
        }
    }

    /// Checks a change, and either applies it or returns the records that must be on disk first.
    ///
    /// # Errors
    /// [`Refused`]; nothing was changed.
    pub fn apply(
        &mut self,
        now: Instant,
        mut change: Change,
        effects: &mut Vec<Effect>,
    ) -> Result<Acceptance, Refused> {
        if let Change::RegisterSidecar { spec, .. } = &mut change {
            self.assign_port(spec)?;
        }
        if let Change::UpdateCheck { id, status, output } = &change {
            self.update_ttl_check(now, id, *status, output, effects)?;
            self.settle(now, effects);
            return Ok(Acceptance::Done);
        }

        let writes = match self.validate(now, &change)? {
            ChangePlan::Nothing => return Ok(Acceptance::Done),
            ChangePlan::Writes(writes) => writes,
        };
        if !self.options.persist || writes.is_empty() {
            let done = self.commit(now, change, effects);
            self.settle(now, effects);
            return done.map(|()| Acceptance::Done);
        }

        if self.needs_disk(&change) {
            let ticket = self.request_write(now, writes, effects).ok_or(Refused::Busy(STAGED_MAX))?;
            self.staged.insert(ticket, change);
            return Ok(Acceptance::Waiting(ticket));
        }

        if let Change::DeregisterService(id) = &change {
            self.commit_staged(now, &id.folded(), effects);
        }
        self.commit(now, change, effects)?;
        // Without a ticket, failed writes are retried. The ticket requested below reports the first attempt.
        effects.push(Effect::Persist { ticket: None, writes });
        self.settle(now, effects);
        Ok(self.request_write(now, Vec::new(), effects).map_or(Acceptance::Done, Acceptance::Waiting))
    }

    /// Requests a disk write, and returns its ticket; `None` if too many changes wait for the disk.
    fn request_write(&mut self, now: Instant, writes: Vec<Write>, effects: &mut Vec<Effect>) -> Option<Ticket> {
        if self.open_tickets.len() >= STAGED_MAX {
            return None;
        }
        self.last_ticket += 1;
        let ticket = Ticket(self.last_ticket);
        self.open_tickets.insert(ticket, now);
        effects.push(Effect::Persist { ticket: Some(ticket), writes });
        Some(ticket)
    }

    /// Whether the change of this ticket has yet to take effect.
    pub fn is_staged(&self, ticket: Ticket) -> bool {
        self.staged.contains_key(&ticket)
    }

    /// The records of a ticket are on disk, or could not be written; the error names the path and the cause.
    ///
    /// # Errors
    /// [`Refused`]: the change did not take effect.
    pub fn persisted(
        &mut self,
        now: Instant,
        ticket: Ticket,
        result: Result<(), String>,
        effects: &mut Vec<Effect>,
    ) -> Result<(), Refused> {
        self.open_tickets.remove(&ticket);
        let Some(change) = self.staged.remove(&ticket) else { return Ok(()) };
        if let (Change::Drain(drain), Err(_)) = (&change, &result) {
            // The servers may have written the drain's check already, so anti-entropy must remove it.
            self.touch(&drain.service_id.folded());
            self.settle(now, effects);
        }
        result.map_err(Refused::NotPersisted)?;
        let done = self.commit(now, change, effects);
        self.settle(now, effects);
        done
    }

    /// Takes the outcome of a probe, and updates its check's status and output.
    pub fn outcome(&mut self, now: Instant, run: Run, outcome: &Outcome, effects: &mut Vec<Effect>) {
        if let Some((key, contact)) = self.scheduler.current_key_of(run).zip(outcome.contact()) {
            self.note_contact(&key, contact);
        }
        if let Some(CheckResult { key, status, output }) = self.scheduler.outcome(now, run, outcome) {
            let output = if self.options.discard_output { String::new() } else { output };
            let last = self.checks.get(&key).map(|check| check.row.status);
            match (status, last) {
                (Some(status), _) => {
                    let (status, output) = self.damp_flapping(now, &key, status, output);
                    self.set_status(now, &key, status, output, effects);
                    self.verify_port_test(&key);
                }
                // The probe could not be made: only the output changes.
                (None, Some(last)) => self.set_status(now, &key, last, output, effects),
                (None, None) => {}
            }
        }
        self.settle(now, effects);
    }

    /// Handles what is due: TTLs and drains that expire, checks to run, critical services to remove.
    pub fn timer(&mut self, now: Instant, effects: &mut Vec<Effect>) {
        for key in self.scheduler.expire(now) {
            self.flapping.remove(&key);
            let last = self.checks.get(&key).map_or("", |check| &check.row.output);
            let output = if self.options.discard_output { String::new() } else { crate::checks::ttl_expired(last) };
            self.set_status(now, &key, Status::Critical, output, effects);
        }
        self.end_due_drains(now, effects);
        if self.reap_at.is_some_and(|at| at <= now) {
            self.reap(now, effects);
        }
        self.settle(now, effects);
    }

    /// When [`Local::timer`] has something to do.
    pub fn deadline(&self) -> Option<Instant> {
        self.scheduler.deadline().into_iter().chain(self.reap_at).chain(self.drains.values().flatten().copied()).min()
    }

    /// The services and checks as readers see them; the same maps until something in them changes.
    pub fn view(&mut self) -> (Services, ChecksById) {
        // An ID that was registered again in another case is gone.
        let services = self.published.services.publish(|id| {
            let (key, entry) = self.services.get_key_value(&id.folded())?;
            (entry.row.id == *id).then(|| self.exposure.published(key, &entry.row))
        });
        let check =
            |id: &CheckId| self.checks.get(&id.folded()).map(|entry| &entry.row).filter(|row| row.id == *id).cloned();
        (services, self.published.checks.publish(check))
    }

    /// This agent's node as the catalog should have it.
    pub const fn node(&self) -> &Arc<Node> {
        &self.node
    }

    pub(super) fn touch_service(&mut self, id: &ServiceId) {
        self.touch(&id.folded());
        self.republish_service(id);
    }

    pub(super) fn republish_service(&mut self, id: &ServiceId) {
        self.published.services.invalidate(id);
        self.changed = true;
    }

    pub(super) fn touch_check(&mut self, row: &Check) {
        self.touch(&row.service_id.folded());
        self.published.checks.invalidate(&row.id);
    }

    /// Marks a service as changed, for readers, anti-entropy and the aliases that mirror it.
    fn touch(&mut self, service: &Key) {
        self.changed = true;
        self.touched.insert(Arc::clone(service));
        self.contacts.stale.insert(Arc::clone(service));
        if !self.aliases.is_empty() {
            self.stale_alias_targets.insert(Arc::clone(service));
        }
    }

    /// Finishes an operation: updates exposed checks, aliases and port states, starts the checks that are due, and
    /// reports if the view has changed.
    pub fn settle(&mut self, now: Instant, effects: &mut Vec<Effect>) {
        self.route_checks(effects);
        self.update_aliases(now, effects);
        self.update_contacts(now, effects);
        self.persist_service_states(effects);
        for start in self.scheduler.start_due(now, self.options.output_max) {
            let check = self.checks.get(&start.key).map_or_else(CheckId::default, |check| check.row.id.clone());
            effects.push(Effect::Start { run: start.run, check, probe: start.probe });
        }
        if std::mem::take(&mut self.changed) {
            effects.push(Effect::Changed);
        }
    }

    /// Handles the report of a TTL check.
    fn update_ttl_check(
        &mut self,
        now: Instant,
        id: &CheckId,
        status: Status,
        output: &str,
        effects: &mut Vec<Effect>,
    ) -> Result<(), Refused> {
        let key = id.folded();
        let check = self.checks.get(&key).ok_or_else(|| Refused::UnknownCheck(id.to_string()))?;
        let spec = check.spec.as_ref().filter(|spec| matches!(spec.kind, Kind::Ttl(_)));
        let spec = spec.ok_or_else(|| Refused::NotTtl(id.to_string()))?;
        let output = if self.options.discard_output {
            String::new()
        } else {
            head(output, spec.output_max.min(self.options.output_max))
        };

        let before = check.row.status;
        let (status, output) = self.damp_flapping(now, &key, status, output);
        self.scheduler.beat(now, &key);
        self.set_status(now, &key, status, output, effects);
        self.verify_port_test(&key);
        if before == status {
            // The status is the same, but the deadline has moved.
            self.persist_status(&key, effects);
        }
        Ok(())
    }

    /// The status and output that a result leads to: a check that is flapping may keep its worst recent status.
    fn damp_flapping(&mut self, now: Instant, key: &Key, status: Status, output: String) -> (Status, String) {
        let half_life = self.flap_half_life();
        let Some(check) = self.checks.get_mut(key) else { return (status, output) };
        let Some(worst) = check.flaps.count(now, status, half_life) else {
            self.flapping.remove(key);
            return (status, output);
        };
        self.flapping.insert(Arc::clone(key));
        if self.options.flap_half_life.is_zero() {
            return (status, output);
        }

        // A flapping check is not critical continuously, so the time until deregistration starts again.
        check.critical_since = check.critical_since.map(|_| now);
        // Feature level 13 recognizes a closed port only by the output.
        if check.last_contact.contact == Some(Contact::Closed) {
            (worst, format!("{FLAPPING_OUTPUT} Its last result: {}", REFUSALS[0]))
        } else {
            (worst, FLAPPING_OUTPUT.to_owned())
        }
    }

    /// The half-life of the flap penalty. With damping off the default applies, so that flapping is still reported.
    const fn flap_half_life(&self) -> Duration {
        if self.options.flap_half_life.is_zero() { FLAP_HALF_LIFE } else { self.options.flap_half_life }
    }

    /// Names the checks that are flapping. They pass in between, so their own status does not show it.
    pub fn flapping_condition(&self, now: Instant) -> Option<Condition> {
        let checks = self.flapping.iter().filter_map(|key| self.checks.get(key));
        let flapping = checks.filter(|check| check.flaps.is_flapping_at(now, self.flap_half_life()));
        let names = Vec::from_iter(flapping.map(|check| match &*check.row.service_name {
            "" => format!("check {:?}", &*check.row.id),
            service => format!("check {:?} of {service:?}", &*check.row.id),
        }));
        (!names.is_empty()).then(|| Condition::new(ConditionKind::CheckFlapping, short_list(names.iter())))
    }

    /// Sets the services that are exempt from `deregister_critical_service_after`.
    pub fn protect(&mut self, services: &[ServiceId]) {
        self.protected = services.iter().map(ServiceId::folded).collect();
    }

    pub fn conditions(&self) -> impl Iterator<Item = Condition> + use<> {
        self.scheduler.conditions()
    }

    /// The condition for a disk write that hangs. The runtime reports only writes that fail.
    pub fn disk_condition(&self, now: Instant) -> Option<Condition> {
        let (_, issued) = self.open_tickets.first_key_value()?;
        let detail = "a write of the agent's registrations does not complete";
        (now.since(*issued) >= STALLED_AFTER).then(|| Condition::new(ConditionKind::DiskFull, detail))
    }

    /// Number of checks that are flapping.
    pub fn flapping(&self) -> usize {
        self.flapping.len()
    }

    /// Whether a check runs at an interval, unlike a TTL check or a local alias.
    pub fn is_periodic(&self, key: &Key) -> bool {
        self.scheduler.is_run(key)
    }

    /// Sets the Unix time of `Instant(0)`.
    pub const fn set_wall_clock(&mut self, unix_ms_at_zero: u64) {
        self.options.unix_ms_at_zero = unix_ms_at_zero;
    }

    /// The check to which a run belongs.
    pub fn check_of_run(&self, run: Run) -> Option<Key> {
        self.scheduler.key_of(run)
    }

    /// The service of a check; `None` when there is no such check.
    pub fn service_of_check(&self, check: &Key) -> Option<Key> {
        self.checks.get(check).map(|entry| entry.row.service_id.folded())
    }

    /// Makes a check due now.
    ///
    /// # Errors
    /// [`Refused`] when it is unknown or never run.
    pub fn run_now(&mut self, now: Instant, id: &CheckId, effects: &mut Vec<Effect>) -> Result<Key, Refused> {
        let key = id.folded();
        if !self.checks.contains_key(&key) {
            return Err(Refused::UnknownCheck(id.to_string()));
        }
        if !self.scheduler.run_now(now, &key) {
            return Err(Refused::NotRun(id.to_string()));
        }
        self.settle(now, effects);
        Ok(key)
    }

    /// Sets the status of a check.
    pub(super) fn set_status(
        &mut self,
        now: Instant,
        key: &Key,
        status: Status,
        output: String,
        effects: &mut Vec<Effect>,
    ) {
        let Some(check) = self.checks.get_mut(key) else { return };
        if check.row.status == status && check.row.output == output {
            return;
        }
        let has_new_status = check.row.status != status;
        if has_new_status {
            check.critical_since = (status == Status::Critical).then_some(now);
        }
        check.row = Arc::new(Check { status, output, ..(*check.row).clone() });
        let row = Arc::clone(&check.row);
        self.touch_check(&row);
        if has_new_status {
            self.persist_status(key, effects);
        }
    }

    /// The worst status among the checks of an instance, or of the node. An instance that does not exist counts as critical.
    pub(super) fn status_of(&self, service: &Key) -> Status {
        if !service.is_empty() && !self.services.contains_key(service) {
            return Status::Critical;
        }
        self.checks_of(service).map(|check| self.checks[check].row.status).max().unwrap_or(Status::Passing)
    }

    pub(super) fn unix_ms(&self, at: Instant) -> u64 {
        at.unix_ms(self.options.unix_ms_at_zero)
    }

    pub(super) fn take_touched(&mut self) -> BTreeSet<Key> {
        std::mem::take(&mut self.touched)
    }
}
