//! Updates the retention table, which decides which failing instances stay in discovery, at the end of each log entry.
//! The cost depends only on the instances that the entry has changed.
//!
//! An instance's state comes from the typed result in its failing checks, which its agent
//! (`agent/local/src/contact.rs`) or a verdict of monitors records.

use super::apply::Change;
use super::key::Key;
use super::retention::{Liveness, NodeState, PoolKey, Row, State};
use super::{Store, Watch};
use crate::command::{FLEET_LEVEL, HEALTH_LEVEL, LIVENESS_LEVEL, SHARED_DEFINITIONS_LEVEL};
use crate::health::{Contact, Decision, HealthCommand, Settings, Subject, Verdict};
use crate::mesh::{Kind, Proxy};
use crate::model::{Check, SERF_HEALTH, Service, ServiceKind, ServiceName, Status, folded};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// An instance is flapping if it fails twice within this many ms of log time.
const FLAPPING_MS: u64 = 2 * 60 * 1000;

fn key_of(instance: &Arc<Service>) -> Key<2> {
    Key([instance.node.folded(), instance.id.folded()])
}

/// The folded ID of the instance that a proxy stands for.
fn destination_of(instance: &Service) -> Option<Arc<str>> {
    let proxy = Some(instance).filter(|instance| instance.kind == ServiceKind::ConnectProxy).and_then(Proxy::of)?;
    Some(folded(&proxy.destination_service_id).into())
}

impl Store {
    /// Whether this instance is exempt from deregistration for being critical: its service is below its minimum, and
    /// the instance may still recover.
    pub fn is_protected(&self, instance: &Service) -> bool {
        let row = self.retention.row(instance).filter(|row| self.retention.shortfall(&row.pool) > 0);
        row.is_some_and(|row| self.feature_level < LIVENESS_LEVEL || row.may_return(self.time_ms))
    }

    /// As [`Self::is_protected`], for the instance of a check, or for any on its node.
    pub fn protects_subject_of(&self, check: &Check) -> bool {
        match self.service(&check.node, &check.service_id) {
            Some(instance) => self.is_protected(instance),
            None => self.services_of(&check.node).any(|instance| self.is_protected(instance)),
        }
    }

    /// Whether the service of any instance on this node has a minimum.
    pub fn has_minimum_on(&self, node: &str) -> bool {
        super::key::under(&self.retention.rows, [&*folded(node)]).any(|row| self.has_minimum(row))
    }

    /// Whether the check's service has `-min-available`. For a node check, any service on the node counts.
    pub fn has_minimum_for(&self, check: &Check) -> bool {
        match self.service(&check.node, &check.service_id) {
            Some(instance) => self.retention.row(instance).is_some_and(|row| self.has_minimum(row)),
            None => self.has_minimum_on(&check.node),
        }
    }

    /// The services on this node to which a minimum applies.
    pub fn minimums_on(&self, node: &str) -> Vec<ServiceName> {
        if self.retention.rows.is_empty() {
            return Vec::new();
        }
        let has_minimum =
            |instance: &&Arc<Service>| self.retention.row(instance).is_some_and(|row| self.has_minimum(row));
        let names: BTreeSet<_> = self.services_of(node).filter(has_minimum).map(|instance| &instance.name).collect();
        names.into_iter().cloned().collect()
    }

    pub fn has_health_settings(&self) -> bool {
        !self.retention.settings.is_empty()
    }

    pub fn retained_count(&self) -> usize {
        self.retention.pools.values().map(|pool| pool.retained().len()).sum()
    }

    /// The command that ends retentions, if any has expired by this log time.
    pub fn retention_expiry(&self, now_ms: u64) -> Option<HealthCommand> {
        self.retention.next_expired(now_ms).map(|_| HealthCommand::Expire)
    }

    /// This partial store without the checks that monitors and callers decide, which the node's agent does not own.
    #[must_use]
    pub fn without_reachability(mut self) -> Self {
        for check in self.checks.clone().iter().filter(|check| check.is_verdict()) {
            self.checks.remove(&check.node.folded(), &check.id.folded());
        }
        self
    }
}

impl Store {
    fn has_minimum(&self, row: &Row) -> bool {
        self.retention.settings_of(&row.pool).minimum(1) > 0
    }

    /// The state that one check gives its instance.
    fn state_of(&self, check: &Check) -> State {
        let contact = || match self.feature_level {
            LIVENESS_LEVEL.. => check.contact(),
            _ => Contact::from_output(&check.kind, &check.output),
        };
        match check.status {
            Status::Passing => State::Passing,
            _ if check.id.is_maintenance() => State::Maintenance,
            // A refused node check does not mean that the instance's port is closed: it connects to something else.
            _ if !check.service_id.is_empty() && contact() == Contact::Closed => State::Closed,
            Status::Warning => State::Warning,
            Status::Critical => State::Critical,
        }
    }

    /// The row whose port monitors test: the instance's proxy, if any, as the instance may listen on loopback only.
    pub(crate) fn probed_row<'a>(&'a self, instance: &'a Service) -> Option<&'a Service> {
        let mut proxies = self.services.in_mesh_on(&instance.name.folded(), &instance.node.folded());
        let proxy = proxies.find(|proxy| destination_of(proxy) == Some(instance.id.folded()));
        let probed =
            if self.feature_level >= LIVENESS_LEVEL { proxy.map_or(instance, |proxy| proxy) } else { instance };
        (instance.port != 0 && probed.port != 0).then_some(probed)
    }

    pub(crate) fn marker(&self, instance: &Service) -> Option<Arc<Check>> {
        Some(Arc::new(Check::marker(instance, self.retention.row(instance)?.retained?)))
    }

    /// Queues an instance and its proxies for [`Self::update_retention`], after a change of it or its checks. An empty
    /// `id` queues all instances on the node.
    pub(super) fn health_changed(&self, node: &str, id: &str, service: &str, change: &mut Change) {
        if self.retention.settings.is_empty() {
            return;
        }
        let node = folded(node);
        if id.is_empty() {
            change.instances.extend(self.services.of_node(&node).map(key_of));
            return;
        }
        change.instances.extend(self.services.in_mesh_on(&folded(service), &node).map(key_of));
        change.instances.push(Key([node.into(), folded(id).into()]));
    }

    /// Applies the settings of all services, after a restore or a rise of the feature level.
    pub(super) fn load_health_settings(&mut self, change: &mut Change) {
        for row in self.config_entries().rows().clone().values().filter(|row| row.entry.kind() == Kind::ServiceDefaults)
        {
            self.update_health_settings(row.entry.name(), change);
        }
        if self.feature_level >= LIVENESS_LEVEL {
            change.instances.extend(self.retention.rows.keys().cloned());
        }
    }

    /// Queues the instances whose nodes have failed, since the times of those failures depend on the log's clock.
    pub(super) fn clock_changed(&self, change: &mut Change) {
        let affected = self.retention.rows.iter().filter(|(_, row)| row.node_state != NodeState::Live);
        change.instances.extend(affected.map(|(key, _)| key.clone()));
    }

    /// Sets the fields of a row that are not stored.
    pub(super) fn with_derived_fields(&self, key: &Key<2>, row: Row) -> Row {
        Row { liveness: self.liveness(key, &row), node_state: self.node_state(key, &row), ..row }
    }

    fn has_failed(&self, node: &str) -> bool {
        let gossip = self.checks.get(node, &folded(SERF_HEALTH)).filter(|check| check.service_id.is_empty());
        gossip.is_some_and(|check| check.status == Status::Critical)
    }

    fn node_state(&self, Key([node, _]): &Key<2>, row: &Row) -> NodeState {
        let is_failing = matches!(row.state, State::Critical | State::Closed);
        if self.feature_level < FLEET_LEVEL || !is_failing || !self.has_failed(node) {
            return NodeState::Live;
        }
        let since_ms = self.status_since_ms(node, SERF_HEALTH).map(|unix_ms| unix_ms.saturating_sub(self.clock()));
        // Take the later time: a clock jump can make the history's wall-clock time too early, but not the row's.
        NodeState::after_failure(since_ms.max(row.failed_ms).unwrap_or_default(), self.time_ms)
    }

    fn liveness(&self, Key([node, id]): &Key<2>, row: &Row) -> Liveness {
        let is_ranked = self.feature_level >= LIVENESS_LEVEL && matches!(row.state, State::Warning | State::Critical);
        let ranked = if is_ranked { self.services.get(node, id) } else { None };
        let Some(instance) = ranked else { return Liveness::default() };

        let own = self.checks.of_instance(node, id).iter().filter(|check| !check.is_reachability());
        // If only a node check fails, the instance's own passing checks show that it responds.
        let without_failure = if own.clone().next().is_some() { Contact::Responds } else { Contact::Unknown };
        // Use only checks of the proxy's destination service: changes of others do not queue the proxy for an update.
        let destination = Proxy::destination_of(instance).unwrap_or_default();
        let is_followed =
            |check: &&Arc<Check>| *check.service_name.folded() == *folded(&destination) && !check.is_reachability();
        let behind = self.destination_checks(instance).iter().filter(is_followed);
        let failing = own.chain(behind).filter(|check| check.status != Status::Passing);
        let contact = failing.map(|check| check.contact()).min().unwrap_or(without_failure);
        Liveness { has_live_node: !self.has_failed(node), contact }
    }

    /// The checks of the instance behind a proxy. The proxy's alias check does not show why they fail.
    pub(super) fn destination_checks(&self, proxy: &Service) -> &[Arc<Check>] {
        destination_of(proxy).map_or(&[], |id| self.checks.of_instance(&proxy.node.folded(), &id))
    }

    pub(super) fn update_health_settings(&mut self, name: &str, change: &mut Change) {
        let name: Arc<str> = folded(name).into();
        let has_settings = self.feature_level >= HEALTH_LEVEL;
        let entry = if has_settings { self.config_entries().get(Kind::ServiceDefaults, &name) } else { None };
        // Only an earlier release can have stored invalid values, which had no meaning there.
        let new =
            entry.and_then(|row| Settings::parse(row.entry.meta()).ok()).filter(|new| *new != Settings::default());
        if self.retention.settings.get(&name) == new.as_ref() {
            return;
        }

        match new {
            Some(new) => self.retention.settings.insert(Arc::clone(&name), new),
            None => self.retention.settings.remove(&name),
        };
        self.retention.index = change.index;
        // The troubles query depends on these settings, and waits on this watch.
        change.touch(Watch::Conditions);
        change.instances.extend(self.services.of_name(&name).chain(self.services.in_mesh(&name)).map(key_of));
        change.pools.extend([false, true].map(|of_proxies| PoolKey { service: Arc::clone(&name), of_proxies }));
    }

    /// Removes the monitors' check of an instance that they no longer test.
    fn remove_unused_probe(&mut self, key: &Key<2>, change: &mut Change) {
        let Key([node, id]) = key;
        let Some(probe) = self.checks.of_instance(node, id).iter().find(|check| check.is_reachability()) else {
            return;
        };
        let pool = self
            .services
            .get(node, id)
            .filter(|instance| self.probed_row(instance).is_some())
            .and_then(|instance| self.pool_of(instance));
        if !pool.is_some_and(|pool| self.retention.settings_of(&pool).is_probed) {
            self.remove_check(node, &probe.id.folded(), change);
            self.edit_row(key, change, |row| row.reachability = None);
        }
    }

    fn pool_of(&self, instance: &Service) -> Option<PoolKey> {
        let pool = |name: &str, of_proxies| {
            Some(PoolKey { service: Arc::clone(self.retention.settings.get_key_value(&*folded(name))?.0), of_proxies })
        };
        Proxy::destination_of(instance).and_then(|name| pool(&name, true)).or_else(|| pool(&instance.name, false))
    }

    /// The row of a removed instance. It is kept only if the node was removed too, so that the instance can be retained
    /// again when its agent returns.
    fn departed_row(&self, key: &Key<2>) -> Option<Row> {
        let Key([node, _]) = key;
        let mut row = self.retention.rows.get(key)?.clone();
        if row.has_departed() {
            return Some(row);
        }
        if matches!(row.state, State::Passing | State::Maintenance) {
            row.failed_ms = Some(self.time_ms);
            row.is_expired = false;
        }
        row.state = State::Departed(self.time_ms);
        row.reachability = None;
        (row.has_passed && self.node(node).is_none()).then_some(row)
    }

    /// Computes an instance's retention row from its checks and its previous row.
    fn compute_row(&self, key: &Key<2>, change: &Change) -> Option<Row> {
        let Key([node, id]) = key;
        let Some(instance) = self.services.get(node, id) else { return self.departed_row(key) };
        let pool = self.pool_of(instance)?;

        let own = self.checks.of_instance(node, id);
        let checks = || self.checks.of_instance(node, "").iter().chain(own);
        let mut state = checks().map(|check| self.state_of(check)).max().unwrap_or_default();
        if state != State::Passing {
            let states = self.destination_checks(instance).iter().map(|check| self.state_of(check));
            state = states.filter(|state| *state >= State::Closed).fold(state, State::max);
        }

        let mut row = match self.retention.rows.get(key) {
            Some(old) if old.pool == pool => old.clone(),
            _ => {
                // The instance is new to this pool: reconstruct its past from the history of its failing checks.
                let failing = checks().filter(|check| check.status != Status::Passing);
                let mut histories = failing.map(|check| self.history.of(node, &folded(&check.id)));
                let since_ms = histories.clone().filter_map(|history| Some(history.last()?.unix_ms)).min();
                let failed_ms = since_ms.map(|unix_ms| unix_ms.saturating_sub(self.clock()).min(self.time_ms));
                let has_passed = instance.create_index != change.index
                    && histories.all(|history| history.iter().any(|earlier| earlier.status == Status::Passing));
                Row { pool, state, has_passed, failed_ms, ..Row::default() }
            }
        };

        let has_returned = row.has_departed();
        match (std::mem::replace(&mut row.state, state), state) {
            (_, State::Passing | State::Maintenance) => row.reachability = None,
            (old @ (State::Passing | State::Maintenance), _) | (old @ State::Warning, State::Critical) => {
                if old != State::Warning {
                    row.is_flapping =
                        row.has_passed && row.failed_ms.is_some_and(|ms| self.time_ms.saturating_sub(ms) < FLAPPING_MS);
                }
                row.failed_ms = Some(self.time_ms);
                row.is_expired = false;
            }
            _ => {}
        }

        // Some clients register a service first and its checks later. The time without checks must not count as having
        // passed.
        let is_verdict = if self.feature_level >= LIVENESS_LEVEL { Check::is_verdict } else { Check::is_reachability };
        if !own.is_empty() && own.iter().all(|check| check.create_index == change.index && !is_verdict(check)) {
            row.has_passed &= has_returned;
        }
        if state == State::Passing && !row.has_passed {
            row.has_passed = true;
            row.failed_ms = None;
        }

        if self.retention.settings_of(&row.pool).is_probed {
            row.reachability = own.iter().find(|check| check.is_reachability()).map(|check| check.status);
        }
        if self.feature_level >= LIVENESS_LEVEL && row.reachability.is_some() && self.probed_row(instance).is_none() {
            row.reachability = None;
        }
        Some(row)
    }

    fn edit_row(&mut self, key: &Key<2>, change: &mut Change, edit: impl FnOnce(&mut Row)) {
        let mut row = self.retention.rows.get(key).cloned();
        if let Some(row) = &mut row {
            edit(row);
        }
        self.put_row(key, row, change);
    }

    fn put_row(&mut self, key: &Key<2>, new: Option<Row>, change: &mut Change) {
        let new = new.map(|row| self.with_derived_fields(key, row));
        let old = self.retention.rows.get(key);
        if old == new.as_ref() {
            return;
        }
        let was_retained = old.is_some_and(|old| old.retained.is_some());
        // No check changes when a failed node starts to count as lost, but a percentage minimum does.
        let changes_minimum = old.is_some_and(Row::is_lost) != new.as_ref().is_some_and(Row::is_lost);
        change.pools.extend(old.into_iter().chain(&new).map(|row| row.pool.clone()));
        self.retention.set(key, new);
        if was_retained || changes_minimum {
            self.retention_changed(key, change);
        }
    }

    fn retention_changed(&mut self, Key([node, id]): &Key<2>, change: &mut Change) {
        self.retention.index = change.index;
        if let Some(name) = self.services.get(node, id).map(|instance| instance.name.folded()) {
            self.bump_service(name, change);
            self.bump_node(node, change);
        }
    }

    /// Recomputes the rows of the queued instances, ends the retentions that are due, and rebalances the affected
    /// pools.
    pub(super) fn update_retention(&mut self, change: &mut Change) {
        let mut instances = std::mem::take(&mut change.instances);
        if self.feature_level >= LIVENESS_LEVEL {
            // Also update the instance behind a changed proxy: monitors test it at the proxy's port, if there is one.
            let proxies = instances.iter().filter_map(|Key([node, id])| self.services.get(node, id));
            let destinations = proxies.filter_map(|proxy| Some(Key([proxy.node.folded(), destination_of(proxy)?])));
            instances.extend(Vec::from_iter(destinations));
        }
        instances.sort_unstable();
        instances.dedup();

        // Note when each outage began: this entry may remove the last retained instance, which records that time.
        let retained =
            instances.iter().filter_map(|key| self.retention.rows.get(key)).filter(|row| row.retained.is_some());
        let outages: BTreeMap<_, _> =
            retained.map(|row| (row.pool.clone(), self.retention.outage_start(&row.pool, self.time_ms))).collect();

        for key in instances {
            self.remove_unused_probe(&key, change);
            self.put_row(&key, self.compute_row(&key, change), change);
        }
        while let Some(key) = self.retention.next_expired(self.time_ms).cloned() {
            let row = self.retention.rows.get(&key).filter(|row| !row.has_departed());
            self.put_row(&key, row.map(|row| Row { is_expired: true, ..row.clone() }), change);
        }

        for pool in std::mem::take(&mut change.pools) {
            self.rebalance(&pool, change);
            let outage = self.retention.outage_start(&pool, self.time_ms).or_else(|| *outages.get(&pool)?);
            while outage.and_then(|start_ms| self.retention.promote(&pool, start_ms)).is_some() {
                self.rebalance(&pool, change);
            }
        }
    }

    fn rebalance(&mut self, pool: &PoolKey, change: &mut Change) {
        while let Some(key) = self.retention.rebalance(pool, change.index) {
            self.retention_changed(&key, change);
        }
    }

    pub(super) fn apply_health(&mut self, command: &HealthCommand, change: &mut Change) {
        // `Expire` needs no work here: every entry ends the retentions that are due.
        let HealthCommand::Verdicts(verdicts) = command else { return };
        if !self.has_had_monitors() && (verdicts.is_empty() || !verdicts.iter().all(Verdict::is_of_callers)) {
            self.retention.first_verdict = change.index;
        }
        for verdict in verdicts {
            self.apply_verdict(verdict, change);
            self.update_retention(change);
        }
    }

    fn apply_verdict(&mut self, verdict: &Verdict, change: &mut Change) {
        let Verdict { node, subject, target: id, decision } = verdict;
        let target = self.target(node, subject.clone()).filter(|target| target.id() == *id && target.takes_verdicts());
        let Some(target) = target else { return };
        let check = target.check();
        let node = node.folded();
        let key = Key([Arc::clone(&node), check.service_id.folded()]);

        let is_probed = |row: &Row| self.retention.settings_of(&row.pool).is_probed;
        // Without `lictor-probe`, a verdict on an address only affects retention, and creates no check.
        if matches!(subject, Subject::Instance(_)) && !self.retention.rows.get(&key).is_some_and(is_probed) {
            let status = decision.result().map(|(status, ..)| status);
            self.edit_row(&key, change, |row| row.reachability = status);
            return self.bump_node(&node, change);
        }

        if let Some((status, output, contact)) = decision.result() {
            // Other instances may have failed since the leader has decided.
            if verdict.is_of_callers()
                && !self.service(&node, &check.service_id).is_some_and(|instance| self.is_removable(instance))
            {
                return;
            }

            let definition = self.check(&node, &check.id).and_then(|stored| stored.definition.clone());
            let confirms_initial_status =
                status == check.status && status != Status::Critical && check.output.is_empty();
            let check = Check { status, output: output.to_owned(), definition, ..check.clone() };
            // Record a result that only confirms the initial status, so the history shows that the instance has passed.
            if confirms_initial_status
                && check.has_private_definition()
                && self.feature_level >= SHARED_DEFINITIONS_LEVEL
            {
                self.history.record(&check, self.time_ms);
            }
            let check = if self.feature_level >= LIVENESS_LEVEL { check.with_contact(contact) } else { check };
            self.set_check(&check, change);
        } else if *decision == Decision::Unknown {
            self.remove_check(&node, &check.id.folded(), change);
        } else if target.status() == Some(Status::Critical) && !self.protects_subject_of(check) {
            match subject {
                Subject::Node => self.remove_node(&node, change),
                Subject::Check(_) | Subject::Instance(_) => {
                    self.remove_service(&node, &check.service_id.folded(), change)
                }
                Subject::Callers(_) => {}
            }
        }
    }
}
