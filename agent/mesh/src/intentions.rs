//! The intentions of one destination, in the form in which proxies enforce them.

use lictor_catalog::mesh::{Intention, JwtRequirement, WILDCARD};
use std::cmp::Reverse;
use std::collections::BTreeSet;

/// Who may connect to a service. The default value denies everything.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Intentions {
    /// The intentions, at most one for each source, with the wildcard last. The first that matches a client decides.
    /// Rules that require a JWT have been turned into denials.
    pub by_source: Vec<Intention>,
    /// The decision for a client that no intention matches, and for a request that no permission matches.
    pub allows_by_default: bool,
    /// Whether a requirement of a JWT has been turned into a denial.
    pub requires_jwt: bool,
}

impl Intentions {
    pub fn new(mut list: Vec<Intention>, allows_by_default: bool) -> Self {
        list.retain(|intention| intention.source_peer.is_empty());
        list.sort_by_key(|intention| Reverse(intention.precedence));
        // A wildcard source hides everything of a lower precedence.
        if let Some(wildcard) = list.iter().position(|intention| intention.source_name == WILDCARD) {
            list.truncate(wildcard + 1);
        }
        let mut sources = BTreeSet::new();
        list.retain(|intention| sources.insert(intention.source_name.clone()));

        let mut requires_jwt = false;
        let mut deny_for = |jwt: &mut Option<JwtRequirement>, action: &mut String| {
            let is_required = jwt.take().is_some_and(|jwt| !jwt.providers.is_empty());
            if is_required {
                "deny".clone_into(action);
            }
            requires_jwt |= is_required;
            is_required
        };
        for intention in &mut list {
            if deny_for(&mut intention.jwt, &mut intention.action) {
                intention.permissions.clear();
            }
            for permission in &mut intention.permissions {
                deny_for(&mut permission.jwt, &mut permission.action);
            }
        }

        Self { by_source: list, allows_by_default, requires_jwt }
    }

    /// The intention that applies to a client service.
    pub fn of(&self, source: &str) -> Option<&Intention> {
        self.by_source.iter().find(|intention| intention.matches_source(source))
    }

    /// Whether `source` may connect over a protocol other than HTTP. An intention with HTTP permissions denies.
    pub fn allows_connection(&self, source: &str) -> bool {
        self.of(source).map_or(self.allows_by_default, Intention::allows_connection)
    }
}
