//! The order of changed intentions. The entry of a service and that of `*` decide together, and are written one after the
//! other. A caller that is denied before and after must be denied between the two.

use super::object::{Kind, Object};
use super::plan::Step;
use crate::cli::client::Client;
use lictor_catalog::mesh::{self, ConfigEntry, JwtRequirement, Permission, WILDCARD};
use lictor_client::Request;
use lictor_mesh::DEFAULT_POLICY_HEADER;
use std::collections::{BTreeMap, BTreeSet};

const KIND: Kind = Kind::Entry(mesh::Kind::ServiceIntentions);

/// No order keeps a caller denied.
#[derive(Debug, thiserror::Error)]
#[error(
    "Nothing was written, because the intentions of {service:?} and of \"*\" can change in no safe order: one would briefly \
     allow {early:?} to call {service:?}, and the other {late:?}. Apply in two steps: first only add the new denials to \
     {service:?}, and then apply the rest."
)]
pub(super) struct UnsafeOrder {
    service: String,
    early: String,
    late: String,
}

/// The services whose intentions must be written before those of `*`, and after them.
#[derive(Debug, Default)]
pub(super) struct IntentionOrder {
    before: BTreeSet<String>,
    after: BTreeSet<String>,
    is_wildcard_written: bool,
}

impl IntentionOrder {
    /// Computes a safe order. If `allows_by_default` is `None`, the order must be safe with either default.
    pub(super) fn new(steps: &[Step<'_>], allows_by_default: Option<bool>) -> Result<Self, UnsafeOrder> {
        let mut order = Self::default();
        let Some(wildcard) = steps.iter().find(|step| is_wildcard(step)).map(versions) else { return Ok(order) };
        let defaults = allows_by_default.map_or_else(|| vec![true, false], |allows| vec![allows]);

        for step in steps.iter().filter(|step| step.subject().kind == KIND && !is_wildcard(step)) {
            let service = step.subject().name.clone();
            let own = versions(step);
            let [early, late] = [(1, 0), (0, 1)].map(|interim| Interim::new(&own, &wildcard, interim, &defaults));
            match (early.exposed, late.exposed) {
                (Some(early), Some(late)) => {
                    return Err(UnsafeOrder { service, early: early.to_owned(), late: late.to_owned() });
                }
                _ if early.harm() < late.harm() => order.before.insert(service),
                _ if early.harm() > late.harm() => order.after.insert(service),
                _ => false,
            };
        }
        Ok(order)
    }

    pub(super) fn is_due(&self, step: &Step<'_>) -> bool {
        match step.subject() {
            Object { kind: KIND, name, .. } if name == WILDCARD => self.before.is_empty(),
            Object { kind: KIND, name, .. } => self.is_wildcard_written || !self.after.contains(name),
            _ => true,
        }
    }

    pub(super) fn record(&mut self, step: &Step<'_>) {
        if step.subject().kind == KIND {
            self.before.remove(&step.subject().name);
            self.is_wildcard_written |= is_wildcard(step);
        }
    }
}

fn is_wildcard(step: &Step<'_>) -> bool {
    step.subject().kind == KIND && step.subject().name == WILDCARD
}

/// Whether a caller that no intention matches is allowed. The agent is queried only if the order depends on that.
pub(super) fn allows_by_default(client: &Client, steps: &[Step<'_>]) -> Option<bool> {
    steps.iter().find(|step| is_wildcard(step))?;
    let request = Request::get("/v1/connect/intentions/match").query("by", "destination").query("name", WILDCARD);
    Some(client.send_ok(request).ok()?.header(DEFAULT_POLICY_HEADER)? == "allow")
}

#[derive(Clone, Copy, PartialEq)]
enum Decision<'a> {
    Allow,
    Deny,
    /// Some requests are allowed.
    Depends(&'a [Permission], Option<&'a JwtRequirement>),
}

/// The decisions of one entry, by source.
type Sources<'a> = BTreeMap<&'a str, Decision<'a>>;

/// The decisions of a step's intentions entry before and after the step.
fn versions<'a>(step: &'a Step<'_>) -> [Sources<'a>; 2] {
    [step.old().map(|old| &old.object), step.new_object()].map(|object| {
        let Some(ConfigEntry::ServiceIntentions(entry)) = object.and_then(Object::as_entry).map(AsRef::as_ref) else {
            return Sources::new();
        };
        let local = entry.sources.iter().filter(|source| source.peer.is_empty());
        let decisions = local.map(|source| match &*source.action {
            "deny" => (&*source.name, Decision::Deny),
            "allow" if entry.jwt.is_none() => (&*source.name, Decision::Allow),
            _ => (&*source.name, Decision::Depends(&source.permissions, entry.jwt.as_ref())),
        });
        decisions.collect()
    })
}

/// The effects on callers while only one of two entries, a service's own and that of `*`, has been written.
#[derive(Default)]
struct Interim<'a> {
    /// A caller that may send requests that neither version allows.
    exposed: Option<&'a str>,
    /// Whether a caller that both versions allow is restricted.
    interrupts: bool,
}

impl<'a> Interim<'a> {
    /// Evaluates the state `interim`, a pair of indexes into `own` and `wildcard`: 0 is the old entry, 1 the new one.
    fn new(own: &[Sources<'a>; 2], wildcard: &[Sources<'a>; 2], interim: (usize, usize), defaults: &[bool]) -> Self {
        let callers = own.iter().chain(wildcard).flat_map(Sources::keys).copied().chain([WILDCARD]);
        let mut state = Self::default();
        for (caller, allows) in callers.flat_map(|caller| defaults.iter().map(move |allows| (caller, *allows))) {
            let [old, between, new] = [(0, 0), interim, (1, 1)].map(|(of_own, of_wildcard)| {
                let entries = [&own[of_own], &wildcard[of_wildcard]];
                let decision = entries.iter().find_map(|sources| sources.get(caller).or_else(|| sources.get(WILDCARD)));
                decision.copied().unwrap_or(if allows { Decision::Allow } else { Decision::Deny })
            });
            if between == old || between == new {
                continue;
            }

            if between == Decision::Deny || old == Decision::Allow || new == Decision::Allow {
                state.interrupts = true;
            } else {
                state.exposed.get_or_insert(caller);
            }
        }
        state
    }

    const fn harm(&self) -> (bool, bool) {
        (self.exposed.is_some(), self.interrupts)
    }
}
