//! Compares the desired instances with those on the sync's catalog node, and computes the operations that align them.

use super::annotations::AnnotationError;
use super::instances::{Instance, Registration, ServiceError, Skip};
use super::names::DefaultNames;
use lictor_client::bodies::catalog::CheckGiven;
use lictor_client::bodies::txn::{CheckOperation, Operation};
use lictor_cloud::k8s::Key;
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};

pub(super) const CHECK_TYPE: &str = "kubernetes-readiness";
/// Maximum number of operations in one transaction.
const OPERATIONS_MAX: usize = 128;
/// Maximum size of one transaction in bytes: half of the servers' default limit.
const SIZE_MAX: usize = 256 << 10;

/// The ID of an instance in lower case, as the catalog compares it.
type Id = String;

/// An instance as stored in the catalog. Most fields are reduced to a digest, since a copy would double the memory.
#[derive(Debug, Deserialize)]
#[serde(from = "Registration")]
pub(super) struct Row {
    pub(super) id: Id,
    owner: Key,
    address: String,
    digest: u64,
    /// The IDs of the instance's checks of [`CHECK_TYPE`], and whether each passes.
    pub(super) checks: Vec<(String, bool)>,
}

impl From<Registration> for Row {
    fn from(row: Registration) -> Self {
        let digest = BuildHasherDefault::<DefaultHasher>::new().hash_one(&row);
        Self { id: row.id.to_lowercase(), owner: row.owner(), address: row.address, digest, checks: Vec::new() }
    }
}

/// The operations for one instance, which are applied together.
pub(super) struct Change {
    id: Id,
    owner: Key,
    result: Option<Row>,
    /// The transaction operations, each encoded as JSON.
    pub(super) operations: Vec<String>,
}

#[derive(Default)]
pub(super) struct Mirror {
    node: String,
    /// The desired instances. Several Services can yield the same ID (same name and address); the first one applies.
    wanted: BTreeMap<Id, Vec<(Key, Instance)>>,
    ids: BTreeMap<Key, Vec<Id>>,
    skipped: BTreeMap<Key, Skip>,
    ignored: BTreeMap<Key, Vec<AnnotationError>>,
    pub(super) default_names: DefaultNames,
    /// The namespaces that cannot be read, each with its error. Their instances are not deleted.
    unknown: BTreeMap<String, String>,
    stored: BTreeMap<Id, Row>,
    /// The instances that may need a write. Deletions (`true`) sort last, so that a service is not empty in between.
    pending: BTreeSet<(bool, Id)>,
    /// The instances that could not be written, each with its Service and the reason.
    refusals: BTreeMap<Id, (Key, String)>,
}

impl Mirror {
    pub(super) fn new(node: &str) -> Self {
        Self { node: node.to_owned(), ..Self::default() }
    }

    /// Replaces the known state of the catalog. All instances are compared again, so refused ones are retried.
    pub(super) fn set_stored(&mut self, rows: BTreeMap<Id, Row>) {
        self.stored = rows;
        self.mark(self.stored.keys().chain(self.wanted.keys()).chain(self.refusals.keys()).cloned().collect());
    }

    pub(super) fn set_service(&mut self, key: &Key, converted: Result<Vec<Instance>, Skip>) {
        let mut changed = Vec::new();
        if self.skipped.remove(key).is_some() || converted.is_err() {
            changed.extend(self.stored.values().filter(|row| is_of(row, key)).map(|row| row.id.clone()));
        }

        let mut former = BTreeMap::new();
        for id in self.ids.remove(key).into_iter().flatten() {
            let mut claims = self.wanted.remove(&id).unwrap_or_default();
            former.extend(claims.extract_if(.., |(owner, _)| owner == key).map(|(_, instance)| (id.clone(), instance)));
            if !claims.is_empty() {
                self.wanted.insert(id, claims);
            }
        }

        let instances = converted.unwrap_or_else(|skip| {
            self.skipped.insert(key.clone(), skip);
            Vec::new()
        });
        for instance in instances {
            let id = instance.registration.id.to_lowercase();
            if former.remove(&id).as_ref() != Some(&instance) {
                changed.push(id.clone());
            }
            self.ids.entry(key.clone()).or_default().push(id.clone());
            let claims = self.wanted.entry(id).or_insert_with(|| Vec::with_capacity(1));
            claims.insert(claims.partition_point(|(owner, _)| owner < key), (key.clone(), instance));
        }

        changed.extend(former.into_keys());
        self.mark(changed);
    }

    pub(super) fn set_ignored(&mut self, key: &Key, errors: Vec<AnnotationError>) {
        self.ignored.remove(key);
        self.ignored.extend((!errors.is_empty()).then(|| (key.clone(), errors)));
    }

    pub(super) fn set_unknown(&mut self, namespaces: BTreeMap<String, String>) {
        let former = std::mem::replace(&mut self.unknown, namespaces);
        if !former.keys().eq(self.unknown.keys()) {
            let rows = self.stored.values().filter(|row| former.contains_key(&row.owner.0));
            self.mark(rows.map(|row| row.id.clone()).collect());
        }
    }

    fn mark(&mut self, ids: Vec<Id>) {
        for id in ids {
            let is_deletion = !self.wanted.contains_key(&id);
            self.pending.remove(&(!is_deletion, id.clone()));
            self.pending.insert((is_deletion, id));
        }
    }

    /// The next transaction's changes; empty if nothing differs. On an unknown outcome, call [`Self::set_stored`].
    pub(super) fn next_batch(&mut self) -> Vec<Change> {
        let mut batch = Vec::new();
        let mut count = 0;
        let mut size = 0;
        while let Some((is_deletion, id)) = self.pending.pop_first() {
            self.refusals.remove(&id);
            self.refusals.extend(self.conflict(&id).map(|conflict| (id.clone(), conflict)));
            let change = if is_deletion { self.deletion(&id) } else { self.registration(&id) };
            let Some(change) = change else { continue };
            count += change.operations.len();
            size += change.operations.iter().map(String::len).sum::<usize>();
            if (count > OPERATIONS_MAX || size > SIZE_MAX) && !batch.is_empty() {
                self.pending.insert((is_deletion, id));
                break;
            }
            batch.push(change);
        }
        batch
    }

    /// Records the outcome of a transaction. `errors` is keyed by operation index; if it has any, nothing was applied.
    pub(super) fn complete(&mut self, batch: Vec<Change>, errors: &BTreeMap<usize, String>) {
        let mut first = 0;
        for Change { id, owner, result, operations } in batch {
            if errors.is_empty() {
                self.stored.remove(&id);
                self.stored.extend(result.map(|row| (id, row)));
            } else if let Some((_, error)) = errors.range(first..first + operations.len()).next() {
                // An instance whose check could not be made critical would stay passing, so it is deleted instead.
                // Write permission for the node suffices for that.
                if self.stored.contains_key(&id)
                    && result.is_some_and(|row| row.checks.iter().any(|(_, passes)| !passes))
                {
                    self.pending.insert((true, id.clone()));
                }
                self.refusals.insert(id, (owner, error.clone()));
            } else {
                self.mark(vec![id]);
            }
            first += operations.len();
        }
    }

    /// The messages about namespaces and Services that are not synced as intended, the most severe first.
    pub(super) fn problems(&self) -> Vec<String> {
        let refused = self.refusals.values().map(|(key, error)| (key, error as &dyn std::fmt::Display));
        let failed: BTreeMap<_, _> =
            refused.chain(self.skipped.iter().map(|(key, skip)| (key, &skip.error as _))).collect();
        let ignored = self.ignored.iter().flat_map(|(key, errors)| errors.iter().map(move |error| (key, error as _)));
        let misnamed = self.default_names.errors().map(|(key, error)| (key, error as _));
        let services = failed.into_iter().chain(misnamed).chain(ignored);
        let services = services.map(|((namespace, name), error)| format!("Service {namespace}/{name}: {error}"));
        self.unknown
            .iter()
            .map(|(namespace, error)| format!("namespace {namespace}: {error}"))
            .chain(services)
            .collect()
    }

    pub(super) fn len(&self) -> usize {
        self.stored.len()
    }

    fn conflict(&self, id: &Id) -> Option<(Key, String)> {
        let (((namespace, name), first), others) = self.wanted.get(id)?.split_first()?;
        let (key, _) = others.iter().find(|(_, other)| other.registration.port != first.registration.port)?;
        Some((key.clone(), format!("{namespace}/{name} has the same name and address with another port")))
    }

    fn registration(&self, id: &Id) -> Option<Change> {
        let (owner, Instance { registration, passes }) = self.wanted.get(id)?.first()?;
        let checks = Vec::from_iter(passes.map(|passes| (registration.check_id(), passes)));
        let row = Row { checks, ..registration.clone().into() };
        let stored = self.stored.get(id);
        let is_new = stored.is_none_or(|stored| stored.digest != row.digest);

        let mut operations = Vec::from_iter(is_new.then(|| self.on_service("set", &json!(registration))));
        let check_with_id =
            |id: &str| CheckGiven { node: self.node.clone(), check_id: id.to_owned(), ..CheckGiven::default() };
        let stored = stored.map_or(&[][..], |stored| &stored.checks);
        for (check, _) in stored.iter().filter(|old| !row.checks.iter().any(|new| new.0 == old.0)) {
            operations.push(on_check("delete", check_with_id(check)));
        }
        for (check, passes) in row.checks.iter().filter(|new| is_new || !stored.contains(new)) {
            let (status, output) = match passes {
                true => ("passing", "Kubernetes health checks passing"),
                false => ("critical", registration.failure()),
            };
            let check = CheckGiven {
                name: "Kubernetes Readiness Check".to_owned(),
                r#type: CHECK_TYPE.to_owned(),
                service_id: registration.id.clone(),
                service_name: registration.service.clone(),
                status: status.to_owned(),
                output: output.to_owned(),
                ..check_with_id(check)
            };
            operations.push(on_check("set", check));
        }

        (!operations.is_empty()).then(|| Change { id: id.clone(), owner: owner.clone(), result: Some(row), operations })
    }

    fn deletion(&self, id: &Id) -> Option<Change> {
        let row = self.stored.get(id).filter(|row| !self.unknown.contains_key(&row.owner.0))?;
        let mut skipped = self.skipped.range(&row.owner..).take_while(|(key, _)| is_of(row, key));
        let may_serve = |skip: &Skip| match (&skip.serving, &skip.error) {
            (Some(serving), _) => serving.contains(&row.address),
            // A NodePort's instances are Nodes, which have no check. A row with a check is thus obsolete.
            (None, ServiceError::Nodes(_)) => row.checks.is_empty(),
            (None, _) => true,
        };
        if skipped.any(|(_, skip)| may_serve(skip)) {
            return None;
        }
        let operations = vec![self.on_service("delete", &json!({"ID": id}))];
        Some(Change { id: id.clone(), owner: row.owner.clone(), result: None, operations })
    }

    fn on_service(&self, verb: &str, service: &Value) -> String {
        json!({"Service": {"Verb": verb, "Node": self.node, "Service": service}}).to_string()
    }
}

pub(super) fn on_check(verb: &str, check: CheckGiven) -> String {
    let check = Some(CheckOperation { verb: verb.to_owned(), check: Some(check) });
    json!(Operation { check, ..Operation::default() }).to_string()
}

/// Whether `row` may belong to this Service. A row from consul-k8s matches every Service in its namespace.
fn is_of(row: &Row, (namespace, name): &Key) -> bool {
    row.owner.0 == *namespace && (row.owner.1.is_empty() || row.owner.1 == *name)
}
