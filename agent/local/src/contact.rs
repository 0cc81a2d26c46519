//! Finds the port state (responding, silent or closed) of a failing instance whose service has a minimum of available
//! instances, and records it in the failing checks.
//!
//! The evidence comes from the checks that connect to the instance's own port. Without such a check, the agent tests the port
//! itself.

use super::effect::Effect;
use super::state::{Key, Local, LocalCheck};
use crate::checks::database::Database;
use crate::checks::{CheckSpec, Kind, UdpCheck, host_and_port, is_host_at, monitored};
use lictor_base::time::Instant;
use lictor_catalog::health::{Contact, Test};
use lictor_catalog::mesh::or;
use lictor_catalog::model::ServiceName;
use lictor_catalog::{Check, Service, Status};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Prefixes of the scheduler's keys for port tests. They cannot collide with check keys, which are in lower case.
const TCP_PREFIX: &str = "TCP:";
const UDP_PREFIX: &str = "UDP:";

#[derive(Debug, Default)]
pub(super) struct Contacts {
    /// The lower-case names of the services that have a minimum of available instances.
    minimums: BTreeSet<Key>,
    /// The port tests, by instance.
    tests: BTreeMap<Key, PortTest>,
    /// The instances that have changed since their checks were updated.
    pub(super) stale: BTreeSet<Key>,
}

/// The port state that the last runs of a check or a port test have found.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct LastContact {
    pub(super) contact: Option<Contact>,
    was_silent: bool,
}

impl LastContact {
    /// Records a port state; `true` if it changed. A single timeout is ignored, as each change moves traffic.
    fn update(&mut self, contact: Contact) -> bool {
        let was_silent = std::mem::replace(&mut self.was_silent, contact == Contact::Silent);
        let is_single_timeout = self.was_silent && !was_silent && self.contact == Some(Contact::Responds);
        !is_single_timeout && self.contact.replace(contact) != Some(contact)
    }
}

#[derive(Debug, Default)]
struct PortTest {
    endpoint: (String, u16),
    last: LastContact,
    has_responded: bool,
    /// The result for UDP, which is tested while the instance fails and the port has always refused TCP.
    udp: Option<Contact>,
    /// Whether the last port test has failed while the instance was passing.
    has_failed_while_passing: bool,
    /// Whether the instance has passed again after that failed test, so it probably listens on another address.
    is_misleading: bool,
}

fn test_key(prefix: &str, service: &str) -> Key {
    format!("{prefix}{service}").into()
}

impl LocalCheck {
    fn tests_role(&self) -> bool {
        let Some(Kind::Tcp(check)) = self.spec.as_ref().map(|spec| &spec.kind) else { return false };
        matches!(Database::parse(&check.address), Ok(Some(database)) if database.tests_role())
    }

    fn is_failing(&self) -> bool {
        self.row.status != Status::Passing && self.spec.is_some()
    }
}

impl Local {
    /// Sets the services that have a minimum of available instances.
    pub fn set_minimums(&mut self, now: Instant, services: &[ServiceName], effects: &mut Vec<Effect>) {
        self.contacts.minimums = services.iter().map(ServiceName::folded).collect();
        self.contacts.stale.extend(self.services.keys().cloned());
        self.settle(now, effects);
    }

    /// Whether discovery may have to omit an instance or the node. With a minimum, only maintenance counts.
    pub(super) fn is_withdrawn(&self, service: &Key) -> bool {
        if self.services.get(service).is_some_and(|entry| self.contacts.minimums.contains(&entry.row.name.folded())) {
            return self.checks_of(service).any(|check| self.is_maintenance(check));
        }
        self.status_of(service) != Status::Passing
    }

    /// Records the port state that a run of a check or a port test has found.
    pub(super) fn note_contact(&mut self, key: &str, contact: Contact) {
        if let Some(check) = self.checks.get_mut(key) {
            self.contacts.stale.extend(check.last_contact.update(contact).then(|| check.row.service_id.folded()));
            return;
        }

        if let Some(service) = key.strip_prefix(UDP_PREFIX).map(Key::from)
            && let Some(test) = self.contacts.tests.get_mut(&service)
        {
            test.is_misleading &= contact != Contact::Responds;
            self.contacts.stale.extend((test.udp.replace(contact) != Some(contact)).then_some(service));
            return;
        }

        let Some(service) = key.strip_prefix(TCP_PREFIX).map(Key::from) else { return };
        let is_failing = self.is_failing(&service);
        let Some(test) = self.contacts.tests.get_mut(&service) else { return };
        test.has_responded |= contact == Contact::Responds;
        test.has_failed_while_passing = contact != Contact::Responds && !is_failing;
        test.is_misleading &= contact != Contact::Responds;
        self.contacts.stale.extend(test.last.update(contact).then_some(service));
    }

    /// After a check's result: distrusts the instance's port test if that has failed although the instance passes.
    pub(super) fn verify_port_test(&mut self, check: &Key) {
        let service = self.service_of_check(check).filter(|service| self.contacts.tests.contains_key(service));
        if let Some(service) = service.filter(|service| !self.is_failing(service))
            && let Some(test) = self.contacts.tests.get_mut(&service)
        {
            test.is_misleading |= test.has_failed_while_passing;
        }
    }

    /// Marks all port tests for review after a proxy has changed, since the port to test may be different now.
    pub(super) fn review_port_tests(&mut self) {
        self.contacts.stale.extend(self.contacts.tests.keys().cloned());
    }

    pub(super) fn update_contacts(&mut self, now: Instant, effects: &mut Vec<Effect>) {
        for service in std::mem::take(&mut self.contacts.stale).iter().filter(|service| !service.is_empty()) {
            let instance = self.services.get(service).map(|entry| Arc::clone(&entry.row));
            let instance = instance.filter(|instance| self.contacts.minimums.contains(&instance.name.folded()));
            let found = self.find_contact(now, service, instance.as_deref(), effects);
            let changed = self.checks_of(service).filter_map(|key| {
                let check = self.checks.get(key)?;
                let own = self.contact_of(key);
                // Prefer a role check's own result: a pooler's port responds whatever the database's role is.
                let contact = if own == Some(Contact::Closed) && check.tests_role() { own } else { found.or(own) };
                let contact = if instance.is_some() && check.is_failing() { contact } else { None };
                (contact != check.row.typed_contact()).then(|| (Arc::clone(key), contact))
            });
            for (key, contact) in Vec::from_iter(changed) {
                self.set_contact(&key, contact);
            }
        }
        self.contacts.stale.clear();
    }

    fn set_contact(&mut self, key: &Key, contact: Option<Contact>) {
        let Some(check) = self.checks.get_mut(key) else { return };
        let row = Arc::new(Check::clone(&check.row).with_contact(contact));
        check.row = Arc::clone(&row);
        self.touch_check(&row);
    }

    /// The port state that a check last found. While it flaps, timeouts count as responses, to avoid writes.
    fn contact_of(&self, check: &Key) -> Option<Contact> {
        let contact = self.checks.get(check)?.last_contact.contact?;
        Some(if contact == Contact::Silent && self.flapping.contains(check) { Contact::Responds } else { contact })
    }

    fn is_failing(&self, service: &Key) -> bool {
        self.checks_of(service).any(|check| self.checks[check].is_failing())
    }

    /// The port state of an instance whose service has a minimum. Starts or stops its port test as needed.
    fn find_contact(
        &mut self,
        now: Instant,
        service: &Key,
        instance: Option<&Service>,
        effects: &mut Vec<Effect>,
    ) -> Option<Contact> {
        let has_checks = |_: &&Service| self.checks_of(service).any(|check| self.checks[check].spec.is_some());
        let target = instance.filter(has_checks).and_then(|instance| Some((instance, self.endpoint_of(instance)?)));
        let Some((instance, endpoint)) = target else {
            self.remove_port_test(service, effects);
            return None;
        };

        let is_direct = |key: &&Key| {
            let check = &self.checks[*key];
            // Ignore exposed checks: they connect to the proxy's port, not the instance's.
            let spec = if check.row.exposed_port == 0 { check.spec.as_ref() } else { None };
            spec.and_then(|spec| spec.kind.endpoint()).is_some_and(|(host, port)| {
                port == endpoint.1 && is_host_at(&host, [&endpoint.0, &instance.address, &self.node.address])
            })
        };
        let direct = Vec::from_iter(self.checks_of(service).filter(is_direct).map(|check| self.contact_of(check)));

        if direct.is_empty() {
            return self.schedule_port_test(now, instance, endpoint, effects);
        }
        self.remove_port_test(service, effects);
        direct.into_iter().flatten().min()
    }

    /// Where callers or its proxy connect to an instance.
    fn endpoint_of(&self, instance: &Service) -> Option<(String, u16)> {
        let (host, port) = match self.exposure.proxy_of(instance) {
            Some(proxy) => (or(&proxy.local_service_address, "127.0.0.1"), proxy.local_service_port),
            None => (or(&instance.address, &self.node.address), instance.port),
        };
        (port != 0).then(|| (host.to_owned(), port))
    }

    /// Tests a port until it has responded once, and then while the instance fails. Returns the last result.
    fn schedule_port_test(
        &mut self,
        now: Instant,
        instance: &Service,
        endpoint: (String, u16),
        effects: &mut Vec<Effect>,
    ) -> Option<Contact> {
        let service = instance.id.folded();
        if self.contacts.tests.get(&service).is_some_and(|test| test.endpoint != endpoint) {
            self.remove_port_test(&service, effects);
        }

        let is_failing = self.is_failing(&service);
        let [tcp_key, udp_key] = [TCP_PREFIX, UDP_PREFIX].map(|prefix| test_key(prefix, &service));
        let test = self.contacts.tests.entry(service).or_insert_with(|| PortTest { endpoint, ..PortTest::default() });
        let (host, port) = &test.endpoint;
        let spec = |key: &Key| monitored::spec(key, &Test::Connect(host.clone(), *port)).ok();

        if !is_failing && test.last.contact == Some(Contact::Responds) {
            effects.extend(self.scheduler.end(&tcp_key).map(Effect::Stop));
        } else if !self.scheduler.is_run(&tcp_key) {
            test.last = LastContact::default();
            self.scheduler.begin(instance.name.folded(), now, &tcp_key, Arc::new(spec(&tcp_key)?), None);
        }

        let may_serve_udp = is_failing && !test.has_responded && test.last.contact == Some(Contact::Closed);
        if !may_serve_udp {
            test.udp = None;
            effects.extend(self.scheduler.end(&udp_key).map(Effect::Stop));
        } else if !self.scheduler.is_run(&udp_key) {
            let spec =
                CheckSpec { kind: Kind::Udp(UdpCheck { address: host_and_port(host, *port) }), ..spec(&udp_key)? };
            self.scheduler.begin(instance.name.folded(), now, &udp_key, Arc::new(spec), None);
        }

        let contact = if may_serve_udp { test.udp } else { test.last.contact };
        Some(if test.is_misleading { Contact::default() } else { contact.unwrap_or_default() })
    }

    fn remove_port_test(&mut self, service: &Key, effects: &mut Vec<Effect>) {
        if self.contacts.tests.remove(service).is_some() {
            for prefix in [TCP_PREFIX, UDP_PREFIX] {
                effects.extend(self.scheduler.end(&test_key(prefix, service)).map(Effect::Stop));
            }
        }
    }
}
