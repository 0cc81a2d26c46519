//! Finds Services whose default name, `NAME-NAMESPACE`, is too long for DNS or not unique. They are still synced.

use super::objects::ANNOTATION;
use lictor_cloud::k8s::Key;
use std::collections::{BTreeMap, BTreeSet};

/// The maximum length of a DNS label, in bytes.
const LABEL_MAX: usize = 63;

#[derive(Debug, thiserror::Error)]
pub(super) enum NameError {
    #[error("its name {0} is too long for DNS: give it the annotation {ANNOTATION}name")]
    TooLong(String),
    #[error("it shares the name {name} with {}/{}: give one the annotation {ANNOTATION}name", other.0, other.1)]
    Shared { name: String, other: Key },
}

pub(super) fn default_name((namespace, name): &Key) -> String {
    format!("{name}-{namespace}")
}

#[derive(Default)]
pub(super) struct DefaultNames {
    owners: BTreeMap<String, BTreeSet<Key>>,
    /// The error of each default name that has one, with the Service for which it is reported.
    errors: BTreeMap<String, (Key, NameError)>,
}

impl DefaultNames {
    /// Records whether a Service is synced under its default name.
    pub(super) fn set(&mut self, key: &Key, is_used: bool) {
        let name = default_name(key);
        let mut owners = self.owners.remove(&name).unwrap_or_default();
        owners.remove(key);
        owners.extend(is_used.then(|| key.clone()));
        self.errors.remove(&name);
        let Some(first) = owners.first() else { return };
        let error = match owners.iter().nth(1) {
            Some(other) => Some(NameError::Shared { name: name.clone(), other: other.clone() }),
            None => (name.len() > LABEL_MAX).then(|| NameError::TooLong(name.clone())),
        };
        self.errors.extend(error.map(|error| (name.clone(), (first.clone(), error))));
        self.owners.insert(name, owners);
    }

    pub(super) fn errors(&self) -> impl Iterator<Item = &(Key, NameError)> {
        self.errors.values()
    }
}
