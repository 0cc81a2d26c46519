//! The next write that brings one service in the catalog closer to local state, and the token to send it with.
//!
//! A service without checks counts as healthy. So a service is always written together with all its checks, even those
//! that the catalog is believed to have, and old checks are removed only after the new ones are written.

use super::remote::{RemoteState, same_service};
use crate::credential::Credential;
use crate::state::{Key, Local, LocalCheck};
use lictor_catalog::command::{Command, Deregister, Register};
use lictor_catalog::model::SERVERS_SERVICE;
use lictor_catalog::{Check, Index, Service, Status};
use std::sync::Arc;

/// Maximum number of checks in a write that does not include their service.
const CHECKS_MAX: usize = 64;

type Write = (Command, Credential);

/// One service in local state and in the catalog.
pub(super) struct ServiceDiff<'a> {
    /// The service's key; empty for the node's own checks.
    pub(super) key: &'a Key,
    pub(super) local: &'a Local,
    pub(super) remote: &'a RemoteState,
    /// The checks that are due to be written.
    pub(super) changed_checks: &'a [&'a LocalCheck],
    /// The tokens that must not be tried.
    pub(super) denied: &'a [Credential],
}

impl ServiceDiff<'_> {
    /// The next write and its token; `None` if nothing differs, or if no token is left to try.
    pub(super) fn next_write(&self) -> Option<Write> {
        if self.key.is_empty() {
            let write = self.update_checks().or_else(|| self.remove_moved_check());
            return write.or_else(|| self.report_health()).or_else(|| self.remove_extra_check());
        }
        let Some(entry) = self.local.services.get(self.key) else { return self.remove_service() };
        let local_row = Arc::clone(&entry.row);
        let write = match self.remote.services.get(self.key) {
            None => self.register_service(local_row),
            // To replace a service of another name, a token needs permission for both.
            Some(remote_row) if remote_row.name != local_row.name => {
                self.register_service(local_row).or_else(|| self.remove_service())
            }
            Some(remote_row)
                if !same_service(&local_row, remote_row)
                    || self.remote.unconfirmed_services.contains_key(self.key)
                    || self.local.denied().contains(self.key)
                    || entry.has_pending_tags() =>
            {
                self.register_service(local_row).or_else(|| self.update_checks())
            }
            Some(_) if self.changed_checks.is_empty() => self.remove_extra_check(),
            Some(_) => self.update_checks(),
        };
        write.or_else(|| self.remove_moved_check()).or_else(|| self.update_denied_service(&entry.row))
    }

    /// The write that would be next if no token had been denied; `None` if no token was denied.
    pub(super) fn denied_write(&self) -> Option<Command> {
        if self.denied.is_empty() {
            return None;
        }
        Self { denied: &[], ..*self }.next_write().map(|(command, _)| command)
    }

    /// If the next write takes the instance out of discovery under a name or tag, the lower-case name of its service.
    pub(super) fn withdraws_from(&self) -> Option<Key> {
        let listed = self.remote.services.get(self.key)?;
        let has_names = |row: &Service| row.name == listed.name && listed.tags.iter().all(|tag| row.tags.contains(tag));
        let keeps_names = self.local.services.get(self.key).is_some_and(|entry| has_names(&entry.row));
        (!keeps_names || self.local.status_of(self.key) == Status::Critical).then(|| listed.name.folded())
    }

    fn usable(&self, candidates: impl IntoIterator<Item = Credential>) -> Option<Credential> {
        candidates.into_iter().find(|credential| !self.denied.contains(credential))
    }

    fn register(&self, service: Option<Service>, checks: Vec<Check>) -> Command {
        let node = (**self.local.node()).clone();
        Command::Register(Box::new(Register { node, skip_node_update: true, service, checks }))
    }

    fn register_service(&self, service: Arc<Service>) -> Option<Write> {
        let credential = self.usable([self.local.credential_of(self.key)])?;
        let checks = self.local.checks_of(self.key).map(|check| (*self.local.checks[check].row).clone()).collect();
        Some((self.register(Some(Arc::unwrap_or_clone(service)), checks), credential))
    }

    /// Writes the changed checks that share a token.
    fn update_checks(&self) -> Option<Write> {
        let credential_of = |check: &LocalCheck| self.usable(self.local.credentials_of_check(check));
        let credential = self.changed_checks.iter().find_map(|check| credential_of(check))?;
        let batch = self.changed_checks.iter().filter(|check| credential_of(check).as_ref() == Some(&credential));
        let checks = batch.take(CHECKS_MAX).map(|check| (*check.row).clone()).collect();
        Some((self.register(None, checks), credential))
    }

    /// Removes the service with the agent's token, as Consul does: a service's token is often deleted with the service.
    fn remove_service(&self) -> Option<Write> {
        let service = self.remote.services.get(self.key)?;
        // Keep the servers' own service, which the leader manages. Compare the name too: any service could take its ID.
        if **self.key == *SERVERS_SERVICE && *service.name == *SERVERS_SERVICE {
            return None;
        }
        let removal = Deregister::Service(self.local.node().name.clone(), service.id.clone());
        Some((Command::Deregister(removal), self.usable([Credential::Agent])?))
    }

    /// Uses the agent's token for an instance that its own tokens cannot update. If the failure of the instance cannot be
    /// reported, it is removed, since the catalog would go on serving it.
    fn update_denied_service(&self, service: &Service) -> Option<Write> {
        if !matches!(self.denied_write(), Some(Command::Register(_))) {
            return None;
        }
        let is_same_instance =
            self.remote.confirmed_service(self.key).is_some_and(|listed| same_endpoint(service, listed));
        if !is_same_instance || self.denied.contains(&Credential::HealthReport) {
            return if self.local.status_of(self.key) == Status::Critical { self.remove_service() } else { None };
        }
        let is_unlisted =
            |check: &Check| !self.is_maintenance(check) && self.listed_check(&check.id.folded()).is_none();
        let mut changed = self.changed_checks.iter().map(|check| &*check.row);
        if let Some(failure) = changed.find(|check| check.status == Status::Critical && is_unlisted(check)) {
            return self.report_unlisted_failure(failure).or_else(|| self.report_health());
        }
        self.report_health().or_else(|| self.remove_extra_check())
    }

    /// Reports a failing check that the catalog lacks as maintenance, which the agent's token may add and remove.
    fn report_unlisted_failure(&self, failure: &Check) -> Option<Write> {
        let check = Check::unlisted_failure(failure);
        let key = check.id.folded();
        let check = match self.listed_check(&key) {
            Some(listed) if self.remote.unconfirmed_checks.contains_key(&key) => Check::clone(listed),
            Some(_) => return None,
            None => check,
        };
        Some((self.register(None, vec![check]), Credential::HealthReport))
    }

    /// Writes the results of the changed checks, and leaves their definitions as the catalog has them.
    fn report_health(&self) -> Option<Write> {
        let credential = self.usable([Credential::HealthReport])?;
        let reports = self.changed_checks.iter().filter_map(|check| self.report_of(&check.row));
        let checks: Vec<Check> = reports.take(CHECKS_MAX).collect();
        (!checks.is_empty()).then(|| (self.register(None, checks), credential))
    }

    /// The catalog's check with the local result; `None` if nothing differs or the agent's token cannot write it.
    fn report_of(&self, check: &Check) -> Option<Check> {
        let key = check.id.folded();
        let Some(listed) = self.listed_check(&key) else { return self.is_maintenance(check).then(|| check.clone()) };
        let report = listed.with_result_of(check);
        // A check with a denied definition always counts as changed, so its output alone is no reason to write.
        let is_due = check.equals_except_output(listed)
            || !report.equals_except_output(listed)
            || self.remote.unconfirmed_checks.contains_key(&key);
        is_due.then_some(report)
    }

    fn listed_check(&self, check: &Key) -> Option<&Arc<Check>> {
        self.remote.confirmed_check(check).filter(|listed| listed.service_id.folded() == *self.key)
    }

    fn is_maintenance(&self, check: &Check) -> bool {
        self.local.is_maintenance(&check.id.folded())
    }

    /// Removes a check that only the catalog has, unless it has moved to another service or still waits for the disk.
    /// The latter happens in a drain, whose check the servers write before the agent does.
    fn remove_extra_check(&self) -> Option<Write> {
        let is_extra = |key: &Key| !self.local.checks.contains_key(key) && !self.local.check_expected(key);
        let checks = self.remote.checks_of(self.key).filter(|(key, _)| is_extra(key));
        // Keep an old check until the catalog has its replacements, unless it is critical and hides the instance.
        let is_complete =
            || self.key.is_empty() || self.local.checks_of(self.key).all(|key| self.listed_check(key).is_some());
        checks.filter(|(_, check)| check.status == Status::Critical || is_complete()).find_map(|(key, check)| {
            let mut candidates = [self.local.credential_of(self.key), Credential::Agent];
            // Try the agent's token first if the check may not exist: only that token may remove a missing check.
            if self.remote.unconfirmed_checks.contains_key(key) {
                candidates.reverse();
            }
            self.remove_check(check, candidates)
        })
    }

    /// Removes a moved check from its former service, for which the new service's token may have no permission.
    fn remove_moved_check(&self) -> Option<Write> {
        let has_moved = |check: &&Check| self.remote.owner_of(&check.id.folded()).is_some_and(|key| key != self.key);
        let mut checks = self.changed_checks.iter().map(|check| &*check.row).filter(has_moved);
        checks.find_map(|check| self.remove_check(check, [Credential::Agent]))
    }

    fn remove_check(&self, check: &Check, candidates: impl IntoIterator<Item = Credential>) -> Option<Write> {
        // Keep a removal request while its sender awaits the response, that is, until the next read.
        let is_awaited = check.is_removal_request() && (check.output.is_empty() || check.modify_index == Index(0));
        if check.is_serf_health() || check.is_verdict() || is_awaited {
            return None;
        }
        let removal = Deregister::Check(self.local.node().name.clone(), check.id.clone());
        Some((Command::Deregister(removal), self.usable(candidates)?))
    }
}

/// Whether the checks of one version of an instance also apply to the other.
fn same_endpoint(local_row: &Service, remote_row: &Service) -> bool {
    local_row.name == remote_row.name
        && local_row.address == remote_row.address
        && local_row.port == remote_row.port
        && local_row.socket_path == remote_row.socket_path
}
