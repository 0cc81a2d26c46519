//! The services and checks of this agent: local state, its anti-entropy, and the requests that wait for either.
//!
//! A registration passes through three stages. `LocalRegistry::change` validates it and has it written to disk.
//! `LocalRegistry::persisted` applies it, and anti-entropy pushes it to the catalog. `LocalRegistry::finish`
//! responds once nothing is left to push for its service, or after a short timeout. Deregistrations and maintenance apply
//! in the first stage. Their responses still wait for the disk, but neither for long nor for its success.
//!
//! A drain with a minimum goes to the servers first, in order with the writes of anti-entropy. Its log entry decides
//! (`catalog/src/store/drain.rs`), and it is applied here only once it is accepted.

use crate::effect::{Answer, Effect, PushResult, Ticket};
use lictor_base::rng::Rng;
use lictor_base::time::Instant;
use lictor_catalog::model::GOSSIP_KEYS_META;
use lictor_catalog::model::{CheckId, ServiceId};
use lictor_catalog::{Check, Command, Coordinate, Node, Outcome as Applied, Refusal, Service, Store, TxnFault};
use lictor_local::checks::{CheckSpec, Outcome, Run};
use lictor_local::{
    Acceptance, AntiEntropy, Change, Credential, DeniedServices, Effect as LocalEffect, FetchResult, Key, Local,
    LocalOptions, Refused, ServiceSpec, SyncEffect, SyncError, SyncOptions, SyncTicket, WithdrawnServices,
};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// Configuration of local state and its anti-entropy.
#[derive(Clone, Debug)]
pub struct Settings {
    pub node: Node,
    pub local: LocalOptions,
    pub sync: SyncOptions,
    /// Definitions of the configuration files.
    pub services: Vec<ServiceSpec>,
    pub checks: Vec<CheckSpec>,
}

/// Maximum time that the answer to a change waits for the catalog to have it. The change is made either way.
const SYNC_TIMEOUT: Duration = Duration::from_secs(3);
/// Maximum number of answers that wait for the catalog; more are sent immediately.
const PENDING_MAX: usize = 1024;
/// Maximum time that a drain waits for the servers' decision. An earlier push and its own may each wait for a leader.
const DECISION_TIMEOUT: Duration = Duration::from_secs(20);

type Rows = (Arc<BTreeMap<ServiceId, Arc<Service>>>, Arc<BTreeMap<CheckId, Arc<Check>>>);

/// A request whose change is being written to disk.
struct UnpersistedRequest {
    ticket: Ticket,
    service: Key,
    received: Instant,
}

/// A change that is made, but not yet in the catalog. Its request is answered once servers have it, so that the client
/// finds what it registered (Consul's `syncChanges`).
struct PendingResponse {
    ticket: Ticket,
    service: Key,
    expires: Instant,
}

/// A drain that the servers must accept before it is applied here.
struct PendingDrain {
    ticket: Ticket,
    change: Change,
    expires: Instant,
}

/// This agent's services and checks, with their anti-entropy and the requests that wait for either.
pub struct LocalRegistry {
    local: Local,
    sync: AntiEntropy,
    rng: Rng,
    /// Requests whose change takes effect once it is on disk, by the ticket of that write.
    unpersisted: BTreeMap<lictor_local::Ticket, UnpersistedRequest>,
    /// Requests whose change is already in effect but not on disk yet, by the ticket of that write.
    applied: BTreeMap<lictor_local::Ticket, UnpersistedRequest>,
    /// Requests whose change is not in the catalog yet, the oldest first.
    unsynced: Vec<PendingResponse>,
    /// Drains by the ticket of their push, the oldest first.
    pending_drains: BTreeMap<SyncTicket, PendingDrain>,
    /// Requests that wait for the end of a check's run, with the check's key.
    awaited_runs: Vec<(Ticket, Key)>,
    local_effects: Vec<LocalEffect>,
    sync_effects: Vec<SyncEffect>,
    /// Responses that are ready to be sent.
    answers: Vec<(Ticket, Result<(), Refused>)>,
    /// The services or checks have changed in this turn.
    changed: bool,
    published_denied: DeniedServices,
    published_withdrawn: WithdrawnServices,
    /// Whether a server is reachable. Responses wait for the catalog only while one may be.
    servers: ServerReachability,
    /// The agent is leaving: nothing more is written to the catalog.
    is_sync_stopped: bool,
}

/// Whether anti-entropy can reach a server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ServerReachability {
    /// No server has been reached since the start. Responses wait for one until this time.
    Unknown(Instant),
    /// The last request to a server was answered.
    Reachable,
    /// The last request to a server failed.
    Unreachable,
}

impl LocalRegistry {
    /// Restores the local state from `records`, the files that the last process persisted, each with its name. `ports`
    /// replaces the default ranges of assigned ports.
    #[must_use]
    pub fn start(
        settings: Settings,
        ports: Option<lictor_local::PortRanges>,
        records: Vec<(String, Vec<u8>)>,
        rng: Rng,
        now: Instant,
    ) -> Self {
        let Settings { node, local, sync, services, checks } = settings;
        let mut registry = Self {
            local: Local::new(Arc::new(node), local),
            sync: AntiEntropy::new(sync),
            rng,
            unpersisted: BTreeMap::new(),
            applied: BTreeMap::new(),
            unsynced: Vec::new(),
            pending_drains: BTreeMap::new(),
            awaited_runs: Vec::new(),
            local_effects: Vec::new(),
            sync_effects: Vec::new(),
            answers: Vec::new(),
            changed: true,
            published_denied: DeniedServices::default(),
            published_withdrawn: WithdrawnServices::default(),
            servers: ServerReachability::Unknown(now + SYNC_TIMEOUT),
            is_sync_stopped: false,
        };

        if let Some(ports) = ports {
            registry.local.set_ports(ports, &records);
        }
        registry.define(now, services, checks);
        registry.local.restore(now, records, &mut registry.local_effects);
        registry
    }

    /// Sets the `deregister_critical_service_after` of services that are registered over HTTP without one.
    pub fn set_default_deregister_after(&mut self, now: Instant, limit: Option<Duration>) {
        self.local.set_default_deregister_after(now, limit);
    }

    /// Applies the services and checks of the configuration files.
    fn define(&mut self, now: Instant, services: Vec<ServiceSpec>, checks: Vec<CheckSpec>) {
        for (check, refused) in self.local.define(now, services, checks, &mut self.local_effects) {
            tracing::error!("check {:?} of the configuration is left out: {refused}", &*check);
        }
    }

    /// Applies settings that were read again. Registrations and statuses stay.
    pub(crate) fn configure(&mut self, now: Instant, settings: Settings) {
        let Settings { mut node, local, sync, services, checks } = settings;
        // Keep the current value of `disable_gossip`: changing it needs a restart.
        node.set_without_gossip(self.local.node().is_without_gossip());
        let keys = self.local.node().meta.get_key_value(GOSSIP_KEYS_META);
        node.meta.extend(keys.map(|(key, value)| (key.clone(), value.clone())));
        self.local.configure(local);
        self.set_node(node);
        self.sync.configure(sync);
        self.define(now, services, checks);
        self.changed = true;
    }

    fn set_node(&mut self, node: Node) {
        if self.local.set_node(node) {
            self.sync.node_changed();
            self.changed = true;
        }
    }

    /// Puts the fingerprints of the keys into the node's metadata, if this agent cannot be queried through gossip.
    pub(crate) fn set_gossip_keys(&mut self, keys: &[lictor_gossip::Key]) {
        if keys.is_empty() || !self.local.node().is_without_gossip() {
            return;
        }

        // Sorted, so that a new primary key causes no write.
        let mut fingerprints = Vec::from_iter(keys.iter().map(lictor_gossip::Key::fingerprint));
        fingerprints.sort_unstable();
        let mut node = Node::clone(self.local.node());
        node.meta.insert(GOSSIP_KEYS_META.to_owned(), fingerprints.join(","));
        self.set_node(node);
    }

    /// When [`Self::finish`] has something to do.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        let sync = if self.is_sync_stopped { None } else { self.sync.deadline() };
        let response = self.unsynced.first().map(|pending| pending.expires);
        let drain = self.pending_drains.values().next().map(|drain| drain.expires);
        let write = self.applied.values().next().map(|request| request.received + SYNC_TIMEOUT);
        [self.local.deadline(), sync, response, drain, write].into_iter().flatten().min()
    }

    /// The services and checks as readers see them.
    pub(crate) fn view(&mut self) -> Rows {
        self.local.view()
    }

    pub(crate) fn denied(&self) -> DeniedServices {
        Arc::clone(self.local.denied())
    }

    pub(crate) fn credentials(&self, check: &CheckId) -> Vec<Credential> {
        self.local.registered_credentials(&check.folded())
    }

    pub(crate) fn service_credentials(&self, service: &ServiceId) -> Vec<Credential> {
        Vec::from_iter(self.local.service_credential(&service.folded()))
    }

    pub(crate) fn tokens(&self) -> Vec<lictor_local::RegistrationToken> {
        self.local.registration_tokens()
    }

    pub(crate) fn node(&self) -> Arc<Node> {
        Arc::clone(self.local.node())
    }

    /// Handles a request to change a service or a check. A drain with a minimum goes to the servers first.
    pub(crate) fn change(&mut self, now: Instant, ticket: Ticket, change: Change) {
        if let Some(service_id) = change.resumes() {
            self.cancel_drains(&ServiceId::from(service_id));
        }
        let Change::Drain(drain) = &change else { return self.apply(now, ticket, change) };
        let Some(command) = self.local.drain_command(now, drain) else { return self.apply(now, ticket, change) };
        if self.is_sync_stopped || self.pending_drains.len() >= PENDING_MAX {
            self.answers.push((ticket, Err(Refused::DrainUnconfirmed)));
            return;
        }
        let push = self.sync.submit(now, drain.service_id.folded(), command, Credential::Given(drain.token.clone()));
        self.pending_drains.insert(push, PendingDrain { ticket, change, expires: now + DECISION_TIMEOUT });
        self.sync.local_changed(now, &mut self.local, &mut self.rng, &mut self.sync_effects);
    }

    /// Applies a drain that the servers accepted. If they accepted one that is not applied here, because the response
    /// was lost or late, anti-entropy removes its check.
    fn finish_drain(&mut self, now: Instant, drain: PendingDrain, pushed: &PushResult) {
        let refused = match pushed {
            PushResult::Applied(Applied::Refused(refusal)) => Refused::DrainRefused(Box::new(refusal.clone())),
            PushResult::Applied(_) => return self.apply(now, drain.ticket, drain.change),
            PushResult::Failed => Refused::DrainUnconfirmed,
        };
        self.answers.push((drain.ticket, Err(refused)));
    }

    /// Cancels the pending drains of a service, so that none begins after the request to end it.
    fn cancel_drains(&mut self, service_id: &ServiceId) {
        let key = service_id.folded();
        self.abandon_drains(
            |pending| matches!(&pending.change, Change::Drain(drain) if drain.service_id.folded() == key),
        );
    }

    fn abandon_drains(&mut self, is_abandoned: impl Fn(&PendingDrain) -> bool) {
        for (push, drain) in self.pending_drains.extract_if(.., |_, drain| is_abandoned(drain)) {
            self.sync.cancel(push);
            self.answers.push((drain.ticket, Err(Refused::DrainUnconfirmed)));
        }
    }

    /// Applies a change here: at once, or when it is on disk.
    fn apply(&mut self, now: Instant, ticket: Ticket, change: Change) {
        let service = self.local.service_of(&change);
        match self.local.apply(now, change, &mut self.local_effects) {
            Ok(Acceptance::Done) => self.respond_after_sync(now, ticket, service),
            Ok(Acceptance::Waiting(persisting)) => {
                let requests = if self.local.is_staged(persisting) { &mut self.unpersisted } else { &mut self.applied };
                requests.insert(persisting, UnpersistedRequest { ticket, service, received: now });
            }
            Err(refused) => self.answers.push((ticket, Err(refused))),
        }
    }

    /// Handles the end of a change's write to disk. `failed` has the error, if any.
    pub(crate) fn persisted(&mut self, now: Instant, persisted: lictor_local::Ticket, failed: Option<String>) {
        let result = self.local.persisted(now, persisted, failed.map_or(Ok(()), Err), &mut self.local_effects);
        if let Some(request) = self.applied.remove(&persisted) {
            return self.respond_after_sync(now, request.ticket, request.service);
        }
        // The agent's own changes, such as the removal of a critical service, have no request.
        let Some(request) = self.unpersisted.remove(&persisted) else { return };
        match result {
            Ok(()) => {
                self.sync.changed_since(&request.service, request.received);
                self.respond_after_sync(now, request.ticket, request.service);
            }
            Err(refused) => self.answers.push((request.ticket, Err(refused))),
        }
    }

    /// Delays the response to a successful request until the catalog has the changes of `service`, if it may get them
    /// soon.
    fn respond_after_sync(&mut self, now: Instant, ticket: Ticket, service: Key) {
        let expires = match self.servers {
            ServerReachability::Unknown(expires) => expires,
            ServerReachability::Reachable => now + SYNC_TIMEOUT,
            ServerReachability::Unreachable => now,
        };
        if now < expires && self.unsynced.len() < PENDING_MAX {
            self.unsynced.push(PendingResponse { ticket, service, expires });
        } else {
            self.answers.push((ticket, Ok(())));
        }
    }

    /// Answers requests whose change is in the catalog, or that have waited long enough.
    fn respond_to_synced(&mut self, now: Instant) {
        while let Some(oldest) = self.applied.first_entry()
            && oldest.get().received + SYNC_TIMEOUT <= now
        {
            self.answers.push((oldest.remove().ticket, Ok(())));
        }
        let sync = &self.sync;
        let cannot_sync = self.is_sync_stopped || self.servers == ServerReachability::Unreachable;
        let is_done =
            |pending: &mut PendingResponse| cannot_sync || pending.expires <= now || !sync.is_pending(&pending.service);
        self.answers.extend(self.unsynced.extract_if(.., is_done).map(|pending| (pending.ticket, Ok(()))));
    }

    /// Takes the outcome of an [`Effect::Probe`], and responds to the requests that wait for this run.
    pub(crate) fn probed(&mut self, now: Instant, run: Run, outcome: &Outcome) {
        let check = self.local.check_of_run(run);
        self.local.outcome(now, run, outcome, &mut self.local_effects);
        if self.awaited_runs.is_empty() {
            return;
        }

        let Some(check) = check else { return };
        let service = self.local.service_of_check(&check);
        // A cancelled run is followed by another, unless its check is gone.
        if service.is_none() || *outcome != Outcome::Stopped {
            let ended: Vec<_> = self.awaited_runs.extract_if(.., |(_, awaited)| *awaited == check).collect();
            for (ticket, _) in ended {
                self.respond_after_sync(now, ticket, service.clone().unwrap_or_default());
            }
        }
    }

    /// Runs a check now. The request is answered when the run has ended.
    pub(crate) fn run_check(&mut self, now: Instant, ticket: Ticket, id: &CheckId) {
        let scheduled = if self.awaited_runs.len() >= PENDING_MAX {
            Err(Refused::Busy(PENDING_MAX))
        } else {
            self.local.run_now(now, id, &mut self.local_effects)
        };
        match scheduled {
            Ok(check) => self.awaited_runs.push((ticket, check)),
            Err(refused) => self.answers.push((ticket, Err(refused))),
        }
    }

    pub(crate) fn check_endpoint(&self, id: &CheckId) -> Option<(String, u16)> {
        self.local.check_endpoint(id)
    }

    /// Fails the requests that wait for a check that was removed, or no longer runs.
    fn fail_removed_checks(&mut self) {
        for (ticket, check) in self.awaited_runs.extract_if(.., |(_, check)| !self.local.is_periodic(check)) {
            self.answers.push((ticket, Err(Refused::UnknownCheck(check.to_string()))));
        }
    }

    /// Sets the wall clock: the Unix time of `Instant(0)` in ms.
    pub(crate) const fn dated(&mut self, unix_ms_at_zero: u64) {
        self.local.set_wall_clock(unix_ms_at_zero);
    }

    /// Number of checks whose status keeps changing.
    pub(crate) fn flapping(&self) -> usize {
        self.local.flapping()
    }

    /// The result of an [`Effect::Fetch`]; `None` if no server responded.
    pub(crate) fn fetched(&mut self, now: Instant, ticket: SyncTicket, rows: Option<FetchResult>) {
        self.servers = if rows.is_some() { ServerReachability::Reachable } else { ServerReachability::Unreachable };
        if let Some(FetchResult::Rows(store)) = &rows
            && self.sync.awaits(ticket)
        {
            self.answer_removal_requests(now, store);
        }
        let rows = rows.ok_or_else(|| SyncError::Failed("no server could be asked".to_owned()));
        self.sync.fetched(now, ticket, rows, &mut self.local, &mut self.rng, &mut self.sync_effects);
        // Publishes the tags that were adopted from the catalog (`EnableTagOverride`).
        self.local.settle(now, &mut self.local_effects);
    }

    /// Handles the catalog's requests, made through other agents, to deregister local services. Refusals are pushed.
    fn answer_removal_requests(&mut self, now: Instant, store: &Store) {
        for request in store.removal_requests(&self.local.node().name) {
            let Some(listed) = store.service(&request.node, &request.service_id) else { continue };
            if let Some((refusal, credential)) =
                self.local.remove_on_request(now, request, listed, &mut self.local_effects)
            {
                self.sync.submit(now, request.service_id.folded(), refusal, credential);
            }
        }
    }

    /// The result of an [`Effect::Push`].
    pub(crate) fn pushed(&mut self, now: Instant, ticket: SyncTicket, pushed: PushResult) {
        self.servers =
            if pushed == PushResult::Failed { ServerReachability::Unreachable } else { ServerReachability::Reachable };
        // Apply the drain first. Otherwise anti-entropy would find its check only in the catalog, and remove it.
        if let Some(drain) = self.pending_drains.remove(&ticket) {
            self.finish_drain(now, drain, &pushed);
        }
        let result = match pushed {
            PushResult::Applied(Applied::Txn(Err(failures))) => Err(match failures.first().map(|first| &first.fault) {
                Some(TxnFault::Refused(Refusal::Denied { why, .. })) => SyncError::Denied(why.clone()),
                _ => SyncError::Failed("the node has changed".to_owned()),
            }),
            PushResult::Applied(Applied::Refused(Refusal::Denied { why, rule })) if rule.is_empty() => {
                Err(SyncError::Denied(why))
            }
            PushResult::Applied(Applied::Refused(Refusal::Denied { why, rule })) => {
                Err(SyncError::Denied(format!("{}; use a token with the rule {rule}", why.trim_end_matches('.'))))
            }
            PushResult::Applied(Applied::Refused(refusal)) => Err(SyncError::Refused(refusal)),
            PushResult::Applied(_) => Ok(()),
            PushResult::Failed => Err(SyncError::Failed("no server took it".to_owned())),
        };
        self.sync.pushed(now, ticket, result, &mut self.local, &mut self.rng, &mut self.sync_effects);
        // Persist that the servers have denied a service, or no longer do.
        self.local.settle(now, &mut self.local_effects);
    }

    pub(crate) fn conditions(&self, now: Instant) -> Vec<lictor_catalog::model::Condition> {
        self.sync
            .conditions()
            .into_iter()
            .chain(self.local.conditions())
            .chain(self.local.disk_condition(now))
            .chain(self.local.flapping_condition(now))
            .collect()
    }

    pub(crate) fn protect(&mut self, services: &[ServiceId]) {
        self.local.protect(services);
    }

    pub(crate) fn set_minimums(&mut self, now: Instant, services: &[lictor_catalog::model::ServiceName]) {
        self.local.set_minimums(now, services, &mut self.local_effects);
    }

    /// Notes that no server could be reached: changes are answered at once until one can.
    pub(crate) const fn note_servers_unreachable(&mut self) {
        self.servers = ServerReachability::Unreachable;
    }

    /// Notes that a server, perhaps a new one, is reachable, and lets anti-entropy resume.
    pub(crate) fn server_known(&mut self, now: Instant) {
        self.servers = ServerReachability::Reachable;
        self.sync.server_appeared(now, &mut self.rng);
        self.sync.leader_known(now, &mut self.local, &mut self.rng, &mut self.sync_effects);
    }

    /// Begins a full sync at once: a token has changed, or the catalog may have lost rows of this node.
    pub(crate) fn resync(&mut self, now: Instant) {
        self.sync.resync(now);
    }

    /// Whether the catalog may have tags that this agent has not adopted yet, and is about to read.
    pub(crate) fn awaits_tags(&self) -> bool {
        self.servers == ServerReachability::Reachable && self.sync.needs_read() && self.local.allows_tag_override()
    }

    /// Asks anti-entropy to remove this node from the catalog. Returns whether the removal is still pending.
    pub(crate) fn remove_node(&mut self, now: Instant) -> bool {
        self.sync.remove_node(now);
        !self.is_sync_stopped && self.sync.is_removal_pending(self.local.node())
    }

    /// From now on the catalog is neither read nor written.
    pub(crate) const fn stop_syncing(&mut self) {
        self.is_sync_stopped = true;
    }

    /// Updates the node's network coordinate.
    pub(crate) fn coordinate(&mut self, now: Instant, coordinate: Coordinate) {
        self.sync.set_coordinate(now, coordinate);
    }

    /// Sets the number of live members: the more there are, the less often each one runs a full sync.
    pub(crate) const fn cluster_size(&mut self, members: usize) {
        self.sync.set_members(members);
    }

    /// Ends a turn: runs the timers that are due, passes local changes to anti-entropy, and appends the effects of both.
    /// Returns `true` if what readers see has changed.
    pub(crate) fn finish(&mut self, now: Instant, effects: &mut Vec<Effect>) -> bool {
        if self.local.deadline().is_some_and(|deadline| deadline <= now) {
            self.local.timer(now, &mut self.local_effects);
        }

        self.fail_removed_checks();
        self.abandon_drains(|drain| drain.expires <= now);
        for effect in std::mem::take(&mut self.local_effects) {
            match effect {
                LocalEffect::Persist { ticket, writes } => effects.push(Effect::Persist { ticket, writes }),
                LocalEffect::Start { run, check: _, probe } => effects.push(Effect::Probe { run, probe }),
                LocalEffect::Stop(run) => effects.push(Effect::StopProbe { run }),
                LocalEffect::Changed => self.changed = true,
                LocalEffect::Warn(text) => tracing::warn!("{text}"),
            }
        }

        if self.published_denied != *self.local.denied() {
            self.published_denied = self.denied();
            effects.push(Effect::PublishDenied(self.denied()));
        }

        let changed = std::mem::take(&mut self.changed);
        if self.is_sync_stopped {
            self.sync_effects.clear();
            self.respond_to_synced(now);
            return changed;
        }

        if changed {
            self.sync.local_changed(now, &mut self.local, &mut self.rng, &mut self.sync_effects);
        }
        if self.sync.deadline().is_some_and(|deadline| deadline <= now) {
            self.sync.timer(now, &mut self.local, &mut self.rng, &mut self.sync_effects);
        }
        self.respond_to_synced(now);

        if self.published_withdrawn != *self.sync.withdrawn() {
            self.published_withdrawn = Arc::clone(self.sync.withdrawn());
            effects.push(Effect::PublishWithdrawn(Arc::clone(self.sync.withdrawn())));
        }

        let mut has_new_coordinate = false;
        for effect in self.sync_effects.drain(..) {
            match effect {
                SyncEffect::Fetch { ticket, known } => effects.push(Effect::Fetch { ticket, known }),
                SyncEffect::Push { ticket, command, credential } => {
                    // Readers see the coordinate that is written to the catalog.
                    has_new_coordinate |= matches!(command, Command::Coordinate(_));
                    effects.push(Effect::Push { ticket, command, credential });
                }
                SyncEffect::Told(after) => effects.push(Effect::Told { after }),
                SyncEffect::Info(text) => tracing::info!("{text}"),
                SyncEffect::Warn(text) => tracing::warn!("{text}"),
            }
        }
        changed || has_new_coordinate
    }

    /// Takes the responses to changes that were made or refused. They must be sent after the change is published.
    pub(crate) fn answers(&mut self) -> impl Iterator<Item = Effect> {
        self.answers.drain(..).map(|(ticket, result)| Effect::Answer { ticket, answer: Answer::Local(result) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use lictor_catalog::Index;
    use lictor_catalog::command::{Entry, Register};
    use lictor_catalog::shared_node::CheckReplacement;
    use serde_json::json;

    /// Ends a turn, and returns everything that the agent wants done.
    fn finish(registry: &mut LocalRegistry, now: Instant) -> Vec<Effect> {
        let mut effects = Vec::new();
        registry.finish(now, &mut effects);
        effects.extend(registry.answers());
        effects
    }

    fn answered(effects: &[Effect]) -> bool {
        effects.iter().any(|effect| matches!(effect, Effect::Answer { ticket: 1, answer: Answer::Local(Ok(())) }))
    }

    /// An agent that has not read the catalog yet and was asked to register a service.
    fn awaiting_sync() -> (LocalRegistry, Instant) {
        let node = Node { name: "n1".into(), address: "10.0.0.1".into(), ..Node::default() };
        let (local, sync) = Default::default();
        let settings = Settings { node, local, sync, services: Vec::new(), checks: Vec::new() };
        let now = Instant(1_000_000_000);
        let mut registry = LocalRegistry::start(settings, None, Vec::new(), Rng::new(7), now);
        let spec = ServiceSpec::parse(&json!({"Name": "web"})).expect("a service");
        registry.change(now, 1, Change::RegisterService { spec, replace_checks: CheckReplacement::None });
        assert!(!answered(&finish(&mut registry, now)), "no server was asked yet");
        (registry, now)
    }

    #[test]
    fn whoever_registers_is_answered_when_the_catalog_has_it() {
        let (mut registry, now) = awaiting_sync();
        registry.server_known(now);
        let effects = finish(&mut registry, now);
        let fetch = effects.iter().find_map(|effect| match effect {
            Effect::Fetch { ticket, .. } => Some(*ticket),
            _ => None,
        });
        registry.fetched(now, fetch.expect("what there is"), Some(FetchResult::Rows(Box::default())));
        for write in ["the node", "the service"] {
            let effects = finish(&mut registry, now);
            assert!(!answered(&effects), "{write} is on its way");
            for effect in &effects {
                if let Effect::Push { ticket, .. } = effect {
                    registry.pushed(now, *ticket, PushResult::Applied(Applied::Done));
                }
            }
        }
        assert!(answered(&finish(&mut registry, now)));
        assert_eq!(registry.unsynced.len(), 0);
    }

    #[test]
    fn what_no_server_takes_in_time_is_answered() {
        let (mut registry, now) = awaiting_sync();
        let expires = registry.deadline().expect("the end of the wait");
        assert_eq!(expires, now + SYNC_TIMEOUT);
        assert!(answered(&finish(&mut registry, expires)));
    }

    #[test]
    fn a_withdrawal_is_answered_once_its_write_has_ended_or_stalled() {
        for result in [Some(None), Some(Some("no space".to_owned())), None] {
            let local = LocalOptions { persist: true, ..LocalOptions::default() };
            let sync = SyncOptions::default();
            let settings = Settings { node: Node::default(), local, sync, services: Vec::new(), checks: Vec::new() };
            let mut now = Instant(1);
            let mut registry = LocalRegistry::start(settings, None, Vec::new(), Rng::new(7), now);
            registry.note_servers_unreachable();
            registry.change(now, 1, Change::NodeMaintenance(Some(String::new())));
            assert!(!answered(&finish(&mut registry, now)));
            assert_eq!(registry.view().1.len(), 1);
            match result.clone() {
                Some(failed) => registry.persisted(now, lictor_local::Ticket(1), failed),
                None => now = registry.deadline().expect("the end of the wait"),
            }
            assert!(answered(&finish(&mut registry, now)), "{result:?}");
            assert_eq!(registry.conditions(now + 10 * SYNC_TIMEOUT).len(), usize::from(result.is_none()));
        }
    }

    fn pass(registry: &mut LocalRegistry, now: Instant) -> bool {
        let change =
            Change::UpdateCheck { id: "ttl".into(), status: lictor_catalog::Status::Passing, output: String::new() };
        registry.change(now, 1, change);
        answered(&finish(registry, now))
    }

    #[test]
    fn without_servers_changes_are_answered_at_once() {
        let (mut registry, now) = awaiting_sync();
        registry.note_servers_unreachable();
        assert!(answered(&finish(&mut registry, now)), "the one that waited");
        let spec = || {
            ServiceSpec::parse(&json!({"Name": "api", "Check": {"CheckID": "ttl", "TTL": "10s"}})).expect("a service")
        };
        registry.change(now, 1, Change::RegisterService { spec: spec(), replace_checks: CheckReplacement::None });
        assert!(answered(&finish(&mut registry, now)), "the next one");
        assert!(pass(&mut registry, now), "and those of its checks");
        registry.server_known(now);
        assert!(!pass(&mut registry, now), "a server is there again");
        let long_after = now + SYNC_TIMEOUT * 2;
        let (mut alone, _) = awaiting_sync();
        alone.change(long_after, 1, Change::RegisterService { spec: spec(), replace_checks: CheckReplacement::None });
        assert!(answered(&finish(&mut alone, long_after)), "no server was ever reached");
    }

    #[test]
    fn tags_that_the_catalog_may_set_are_shown_once_they_are_taken_over() {
        let node = Node { name: "n1".into(), address: "10.0.0.1".into(), ..Node::default() };
        let web = ServiceSpec::parse(&json!({"Name": "web", "Tags": ["a"], "EnableTagOverride": true})).unwrap();
        let mut service = web.service.clone();
        service.tags = vec!["b".to_owned()];
        let settings = Settings {
            node: node.clone(),
            local: LocalOptions::default(),
            sync: SyncOptions::default(),
            services: vec![web],
            checks: Vec::new(),
        };
        let now = Instant(1);
        let mut registry = LocalRegistry::start(settings, None, Vec::new(), Rng::new(7), now);
        registry.server_known(now);
        let mut effects = Vec::new();
        assert!(registry.finish(now, &mut effects));
        let fetches = effects.into_iter().filter_map(|effect| match effect {
            Effect::Fetch { ticket, .. } => Some(ticket),
            _ => None,
        });
        let [ticket] = fetches.collect::<Vec<_>>()[..] else { panic!("one fetch") };
        let mut store = Store::default();
        let register = Register { node, skip_node_update: false, service: Some(service), checks: Vec::new() };
        store.apply(Index(1), &Entry { time_ms: 0, id: 0, command: Command::Register(Box::new(register)) });
        let tags = |registry: &mut LocalRegistry| {
            registry.view().0.values().flat_map(|row| row.tags.clone()).collect::<Vec<_>>()
        };
        assert_eq!(tags(&mut registry), ["a"]);
        registry.fetched(now, ticket, Some(FetchResult::Rows(Box::new(store))));
        assert!(registry.finish(now, &mut Vec::new()), "readers must see them");
        assert_eq!(tags(&mut registry), ["b"]);
        assert!(!registry.finish(now, &mut Vec::new()), "and once only");
    }
}
