//! Finds the rules that the token lacks for a plan, before its first write.

use super::cluster::Cluster;
use super::object::Kind;
use super::plan::{Plan, Step};
use super::scope::Scope;
use crate::cli::client::{Client, ClientError};
use crate::cli::verb::CommandError;
use lictor_catalog::acl::{Access, Level, Resource, Right, Rule};
use lictor_client::authorize;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

/// Maximum number of permissions in one request.
const BATCH_MAX: usize = 64;
/// Maximum number of keys of one prefix whose rules are listed one by one.
const KEYS_MAX: usize = 10;

/// The rules that a token lacks.
pub(super) struct MissingRules {
    rules: BTreeSet<Rule>,
    /// Whether read rules are missing too, so that an object that seems absent may only be hidden.
    pub(super) has_reads: bool,
}

impl MissingRules {
    pub(super) fn is_empty(&self) -> bool {
        self.rules.is_empty()
    }
}

impl fmt::Display for MissingRules {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the token lacks permissions. A policy with these rules would allow it:")?;
        self.rules.iter().try_for_each(|rule| write!(f, "\n  {rule}"))
    }
}

pub(super) fn missing(
    client: &Client,
    plan: &Plan<'_>,
    cluster: &Cluster,
    scope: &Scope,
) -> Result<MissingRules, CommandError> {
    let context = || CommandError::context("Error checking the token's permissions");
    let mut rules =
        denied(client, plan.steps.iter().flat_map(|step| needs(step, Access::Write)).collect()).map_err(context())?;

    // A token that may write an object may read it, except that an instance is hidden with its node.
    let is_doubtful = |step: &&Step<'_>| {
        step.subject().kind == Kind::Node
            || (!rules.is_empty() && needs(step, Access::Write).iter().any(|rule| rules.contains(rule)))
    };
    let mut reads =
        BTreeSet::from_iter(plan.steps.iter().filter(is_doubtful).flat_map(|step| needs(step, Access::Read)));
    let hidden = cluster.filtered_prefixes.iter().filter(|(_, is_hidden)| **is_hidden);
    reads.extend(hidden.map(|(prefix, _)| prefix_rule(prefix, Level::Read)));
    let reads = denied(client, reads).map_err(context())?;

    let has_reads = !reads.is_empty();
    rules.extend(reads);
    Ok(MissingRules { rules: shortened(rules, scope), has_reads })
}

/// The ACL rules needed to write a step, or to read its object, depending on `access`.
fn needs(step: &Step<'_>, access: Access) -> Vec<Rule> {
    let subject = step.subject();
    let rule = |resource, name: &str| Right::new(access, resource, name).rule();
    // Rules are case-sensitive, so the stored spelling of the name needs its own rule.
    let names = [subject].into_iter().chain(step.old().map(|old| &old.object)).map(|object| object.name.as_str());

    match subject.kind {
        Kind::Policy | Kind::Role => vec![rule(Resource::Acl, "")],
        Kind::Key => vec![rule(Resource::Key, &subject.name)],
        Kind::Query => names.map(|name| rule(Resource::Query, name)).collect(),
        Kind::Node => {
            let change = step.node_change();
            let node =
                (access == Access::Read || change.needs_node_write()).then(|| rule(Resource::Node, &subject.name));
            change.services().iter().map(|name| rule(Resource::Service, name)).chain(node).collect()
        }
        Kind::Entry(kind) => {
            let own = names.filter_map(|name| kind.resource(access, name)).map(|(resource, name)| rule(resource, name));
            let revealed = step
                .new_object()
                .and_then(|new| new.as_entry())
                .into_iter()
                .flat_map(|entry| entry.revealed_services());
            own.chain(revealed.map(|name| Rule::exact(Resource::Service, name, Level::Read))).collect()
        }
    }
}

fn denied(client: &Client, rules: BTreeSet<Rule>) -> Result<BTreeSet<Rule>, ClientError> {
    let (reads, writes): (Vec<_>, Vec<_>) = rules.into_iter().partition(|rule| rule.level == Level::Read);
    let mut denied = BTreeSet::new();
    for (access, rules) in [(Access::Read, reads), (Access::Write, writes)] {
        for batch in rules.chunks(BATCH_MAX) {
            let resources = Vec::from_iter(batch.iter().map(|rule| (rule.resource.word(), rule.name.as_str())));
            let decisions = client.block_on(authorize(client, access.word(), &resources))?;
            denied.extend(
                batch.iter().zip(decisions).filter(|(_, is_allowed)| !is_allowed).map(|(rule, _)| rule.clone()),
            );
        }
    }
    Ok(denied)
}

/// Drops the read rules that a write rule implies, and replaces the rules for many keys with one for their prefix.
fn shortened(mut rules: BTreeSet<Rule>, scope: &Scope) -> BTreeSet<Rule> {
    let writes = Vec::from_iter(rules.iter().filter(|rule| rule.level == Level::Write).cloned());
    for rule in writes {
        rules.remove(&Rule { level: Level::Read, ..rule });
    }

    let mut by_prefix = BTreeMap::<Rule, Vec<Rule>>::new();
    for rule in rules.iter().filter(|rule| rule.resource == Resource::Key) {
        let prefix = scope.prefix_of(&rule.name).unwrap_or_default();
        by_prefix.entry(prefix_rule(prefix, rule.level)).or_default().push(rule.clone());
    }
    for (prefix, keys) in by_prefix.into_iter().filter(|(_, keys)| keys.len() > KEYS_MAX) {
        for key in keys {
            rules.remove(&key);
        }
        rules.insert(prefix);
    }
    rules
}

fn prefix_rule(prefix: &str, level: Level) -> Rule {
    Rule { prefix: true, ..Rule::exact(Resource::Key, prefix, level) }
}
