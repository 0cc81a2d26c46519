//! Compares one unit of local state with the catalog, and delays changes that affect only the output of a check.

use super::diff::ServiceDiff;
use super::remote::{Remote, is_misplaced, same_check_but_output, same_node};
use super::{Sync, Unit, scale};
use crate::credential::Credential;
use crate::state::{Key, Local};
use lictor_base::rng::Rng;
use lictor_base::time::Instant;
use lictor_catalog::command::{Command, Register};
use lictor_catalog::health::is_refusal;
use lictor_catalog::{Check, Node, NodeCoordinate, Status};
use std::sync::Arc;
use std::time::Duration;

/// Between full syncs while the feature level is too low for the named ports of a service.
const LEVEL_INTERVAL: Duration = Duration::from_secs(2);
/// Maximum time until the catalog has the changed output of a check that fails; longer in large clusters.
const REASON_WITHIN: Duration = Duration::from_secs(10);

impl Sync {
    /// The next write that brings the catalog closer to the local state of one unit, and whose token it needs; `None` if they
    /// match, or if it has to wait for the next full sync.
    pub(super) fn difference(
        &mut self,
        now: Instant,
        unit: &Unit,
        local: &Local,
        remote: &Remote,
        rng: &mut Rng,
    ) -> Option<(Command, Credential)> {
        let node = local.node();
        let command = match unit {
            Unit::Node if remote.node.as_ref().is_some_and(|theirs| same_node(node, theirs)) => return None,
            Unit::Node => {
                let node = Node::clone(node);
                Command::Register(Box::new(Register {
                    node,
                    skip_node_update: false,
                    service: None,
                    checks: Vec::new(),
                }))
            }
            Unit::Place if !remote.has_node(node) => return None,
            Unit::Service(_) if !remote.has_node(node) && !self.is_blind(remote) => return None,
            Unit::Place => {
                let coordinate = self.place.filter(|place| is_misplaced(place, remote.place.as_ref()))?;
                Command::Coordinate(NodeCoordinate { node: node.name.clone(), coordinate })
            }
            Unit::Service(key) => {
                if local.services.get(key).is_some_and(|service| !remote.takes_whole(&service.row)) {
                    self.schedule_full(now + self.level_delay);
                    self.level_delay = LEVEL_INTERVAL;
                }
                let mut changed_checks = Vec::new();
                for check in local.checks_of(key) {
                    let ours = &local.checks[check];
                    let theirs = remote.checks.get(&(Arc::clone(key), Arc::clone(check)));
                    if self.differs(now, (key, check), &ours.row, theirs, rng) {
                        changed_checks.push(ours);
                    }
                }
                let denied = self.denied.get(unit).map(Vec::as_slice).unwrap_or_default();
                return ServiceDiff { key, local, remote, changed_checks: &changed_checks, denied }.next_write();
            }
        };
        (!self.denied.contains_key(unit)).then_some((command, Credential::Agent))
    }

    /// Whether a check must be pushed now. If only its output has changed, that may wait.
    fn differs(
        &mut self,
        now: Instant,
        (service, check): (&Key, &Key),
        ours: &Check,
        theirs: Option<&Arc<Check>>,
        rng: &mut Rng,
    ) -> bool {
        let at = (Arc::clone(service), Arc::clone(check));
        let Some(theirs) = theirs.filter(|theirs| same_check_but_output(ours, theirs)) else {
            return true;
        };
        if ours.output == theirs.output {
            self.waiting.remove(&at);
            return false;
        }
        // It decides whether the instance is retained.
        if is_refusal(&ours.kind, &ours.output) && !is_refusal(&theirs.kind, &theirs.output) {
            return true;
        }
        let interval = self.options.check_update_interval;
        match self.waiting.until.get(&at) {
            Some(until) => *until <= now,
            // The first one is what people look for after a registration.
            None if interval.is_zero() || theirs.output.is_empty() => true,
            None => {
                let pause = interval / 2 + rng.span(interval);
                let pause = match ours.status {
                    Status::Passing => pause,
                    // The reason of a failure is looked for.
                    _ => pause.min(REASON_WITHIN * scale(self.members)),
                };
                self.waiting.insert(at, now + pause);
                false
            }
        }
    }
}
