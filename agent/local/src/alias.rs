//! Alias checks that mirror the health of another local service, or of the node.

use super::effect::Effect;
use super::state::{Key, Local, LocalCheck};
use super::validate::values_of_key;
use crate::checks::{CheckSpec, Kind, alias};
use lictor_base::time::Instant;
use lictor_catalog::Status;
use lictor_catalog::model::ServiceId;
use std::collections::BTreeSet;

/// The service that an alias check follows.
pub(super) fn target_of(spec: &CheckSpec) -> Option<Key> {
    match &spec.kind {
        Kind::Alias { node, service } if node.is_empty() => Some(ServiceId::from(service.as_str()).folded()),
        _ => None,
    }
}

impl Local {
    pub(super) fn remove_alias(&mut self, key: &Key, check: &LocalCheck) {
        if let Some(target) = check.spec.as_deref().and_then(target_of) {
            self.aliases.remove(&(target, Key::clone(key)));
        }
    }

    /// Updates the alias checks whose target has changed, and then the aliases of those.
    pub(super) fn update_aliases(&mut self, now: Instant, effects: &mut Vec<Effect>) {
        // Aliases that follow each other settle within as many rounds as there are of them.
        for _ in 0..=self.aliases.len() {
            let stale_alias_targets = std::mem::take(&mut self.stale_alias_targets);
            if stale_alias_targets.is_empty() {
                return;
            }
            // The node's own checks, under the empty key, affect every alias.
            let due: Vec<Key> = if stale_alias_targets.contains("") {
                self.aliases.iter().map(|(_, check)| Key::clone(check)).collect()
            } else {
                stale_alias_targets.iter().flat_map(|target| values_of_key(&self.aliases, target)).cloned().collect()
            };
            for check in due {
                if let Some((status, output)) = self.alias_status(&check) {
                    let output = if self.options.discard_output { String::new() } else { output };
                    self.set_status(now, &check, status, output, effects);
                }
            }
        }
    }

    /// The status of what an alias follows, and why, in Consul's words.
    fn alias_status(&self, check: &Key) -> Option<(Status, String)> {
        let spec = self.checks.get(check)?.spec.as_ref()?;
        let Kind::Alias { service, .. } = &spec.kind else { return None };
        let target = target_of(spec)?;
        if !self.services.contains_key(&target) {
            return Some((Status::Critical, format!("Service {service} could not be found on node ")));
        }
        let followed: BTreeSet<&Key> = self.checks_of(&Key::default()).chain(self.checks_of(&target)).collect();
        let rows = followed.into_iter().filter(|key| *key != check).filter_map(|key| self.checks.get(key));
        Some(alias::follow(rows.map(|entry| &*entry.row)))
    }
}
