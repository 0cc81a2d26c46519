//! Consul's error texts for commands and transactions that the catalog has refused.

use lictor_catalog::enrolment::EnrolmentRefusal;
use lictor_catalog::model::ServiceName;
use lictor_catalog::shared_node::SharedNodeRefusal;
use lictor_catalog::store::AclRefusal;
use lictor_catalog::{AclKey, Refusal, TxnFault, TxnTarget};

pub(super) const fn status(refusal: &Refusal) -> u16 {
    match refusal {
        Refusal::StaleSequencer { .. } | Refusal::TooFewInstances { .. } => 409,
        Refusal::Denied { .. } | Refusal::Acl(AclRefusal::Bootstrapped(_)) => 403,
        Refusal::Acl(AclRefusal::Missing(_)) | Refusal::Enrolment(EnrolmentRefusal::Unknown) => 404,
        Refusal::SharedNode(SharedNodeRefusal::Deregistered(_)) => 404,
        Refusal::Enrolment(_) | Refusal::SharedNode(_) => 409,
        _ => 500,
    }
}

/// The prefix that Consul puts before the error text of a refused command, outside of a transaction.
pub(super) const fn prefix(refusal: &Refusal) -> &'static str {
    match refusal {
        Refusal::MissingNode { .. }
        | Refusal::MissingCheck { .. }
        | Refusal::CriticalCheck { .. }
        | Refusal::SessionTaken { .. } => "apply failed: ",
        Refusal::MissingSession { .. }
        | Refusal::QueryTaken { .. }
        | Refusal::QueryNameTaken { .. }
        | Refusal::QueryNameIsId { .. } => "raft apply failed: ",
        _ => "",
    }
}

/// Consul's text for a command that conflicts with the state.
pub fn text(refusal: &Refusal) -> String {
    match refusal {
        Refusal::MissingService { node: _, service: _ } => "Missing service registration".to_owned(),
        Refusal::MissingNode { node: _ } => "Missing node registration".to_owned(),
        Refusal::IdTaken { id, node, holder } => {
            format!(
                "failed inserting node: node ID \"{id}\" for node {:?} aliases existing node {:?}",
                &**node, &**holder
            )
        }
        Refusal::NotStaged { id: _ } => {
            "another restore came in between, or this one took too long; nothing was changed, try again".to_owned()
        }
        Refusal::Unsound(damaged) => format!("{damaged}; nothing was changed"),
        Refusal::Level { needed, cluster } => format!(
            "this needs feature level {needed}, and the cluster is at {cluster}: upgrade all its servers, and then run \
             `lictor operator upgrade finish`; nothing was changed"
        ),
        Refusal::NameTaken { node, holder } => {
            format!("failed inserting node: Node name {node} is reserved by node {holder} with name {node}")
        }
        Refusal::NoAuthority => "CA is uninitialized: the leader has not made a root yet, try again".to_owned(),
        Refusal::MissingCheck { check } => format!("Missing check '{check}' registration"),
        Refusal::CriticalCheck { check } => format!("Check '{check}' is in critical state"),
        Refusal::SessionTaken { id } => format!("session \"{id}\" already exists"),
        Refusal::QueryTaken { id } => format!("prepared query '{id}' already exists"),
        Refusal::MissingQuery { id } => format!("Cannot modify non-existent prepared query: '{id}'"),
        Refusal::QueryNameTaken { name } if name.is_empty() => {
            "a query template with an empty name already exists".to_owned()
        }
        Refusal::QueryNameTaken { name } => format!("name '{name}' aliases an existing query name"),
        Refusal::QueryNameIsId { name } => format!("name '{name}' aliases an existing query ID"),
        Refusal::MissingSession { id } if id.is_nil() => "missing session".to_owned(),
        Refusal::MissingSession { id } => format!("invalid session \"{id}\""),
        Refusal::NumbersSpent => {
            "no sequential key can be created: all 10,000,000,000 numbers have been given".to_owned()
        }
        Refusal::Acl(refusal) => acl_text(refusal),
        Refusal::Enrolment(refusal) => refusal.to_string(),
        Refusal::SharedNode(refusal) => refusal.to_string(),
        Refusal::Denied { why, rule: _ } | Refusal::Mesh(why) => why.clone(),
        Refusal::Bridged => "only Consul may write this until `lictor migrate bridge finish`".to_owned(),
        Refusal::Secondary => "only the primary datacenter may write this; try again".to_owned(),
        Refusal::Unknown(TxnTarget::Service(_, id)) => format!("Unknown service ID '{id}'"),
        Refusal::Unknown(TxnTarget::Check(_, id)) => format!("Unknown check ID '{id}'"),
        Refusal::Unknown(thing) => format!("{} doesn't exist", describe(thing)),
        Refusal::StaleSequencer { key, holder: Some(holder) } => {
            format!("stale sequencer: the lock on {key:?} is now held under the sequencer {holder}")
        }
        Refusal::StaleSequencer { key, holder: None } => {
            format!("stale sequencer: the lock on {key:?} is no longer held")
        }
        Refusal::TooFewInstances { min_available, remaining } => too_few_instances(*min_available, remaining),
    }
}

fn too_few_instances(min_available: u64, remaining: &[(ServiceName, u64)]) -> String {
    /// Maximum number of services that the text names.
    const NAMED_MAX: usize = 10;
    let named = |(service, count): &(ServiceName, u64)| format!("service {:?} would keep {count}", &**service);
    let mut causes: Vec<String> = remaining.iter().take(NAMED_MAX).map(named).collect();
    if remaining.is_empty() {
        causes.push("a service that the token may not read would keep fewer".to_owned());
    } else if remaining.len() > NAMED_MAX {
        causes.push(format!("and {} more services", remaining.len() - NAMED_MAX));
    }
    format!(
        "too few healthy instances: {min_available} must remain, but {}; wait for more instances, or lower min-available",
        causes.join(", ")
    )
}

fn acl_text(refusal: &AclRefusal) -> String {
    match refusal {
        AclRefusal::PolicyNameTaken(name) => format!("Invalid Policy: A Policy with Name {name:?} already exists"),
        AclRefusal::RoleNameTaken(name) => format!("Invalid Role: A Role with Name {name:?} already exists"),
        AclRefusal::SecretTaken => "Invalid Token: SecretID is already in use".to_owned(),
        AclRefusal::Taken(AclKey::Token(_)) => "Invalid Token: AccessorID is already in use".to_owned(),
        AclRefusal::Taken(_) => "this id is in use; try again".to_owned(),
        AclRefusal::Missing(key) => match key {
            AclKey::Policy(_) => "Cannot find policy to delete".to_owned(),
            AclKey::Role(_) => "Cannot find role to delete".to_owned(),
            AclKey::Token(_) => "Cannot find token to delete".to_owned(),
            AclKey::Method(_) => "Cannot find auth method to delete".to_owned(),
            AclKey::Binding(_) => "Cannot find binding rule to delete".to_owned(),
        },
        AclRefusal::Bootstrapped(index) => {
            format!("Permission denied: ACL bootstrap no longer allowed (reset index: {index})")
        }
    }
}

/// Consul's words for an operation of a transaction that failed.
pub(crate) fn fault(fault: &TxnFault) -> String {
    match fault {
        TxnFault::Missing(thing) => format!("{} doesn't exist", describe(thing)),
        TxnFault::StaleSet(thing) => format!("failed to set {}, index is stale", describe(thing)),
        TxnFault::StaleRemove(thing) => format!("failed to delete {}, index is stale", describe(thing)),
        TxnFault::KeyExists(key) => format!("key {key:?} exists"),
        TxnFault::NoIndex(key) => format!("failed to check index, key {key:?} doesn't exist"),
        TxnFault::OtherIndex { key, found, wanted } => {
            format!("failed index check for key {key:?}, current modify index {found} != {wanted}")
        }
        TxnFault::NoHolder(key) => format!("failed to check session, key {key:?} doesn't exist"),
        TxnFault::OtherHolder { key, found, wanted } => {
            let found = found.map(|id| id.to_string()).unwrap_or_default();
            format!("failed session check for key {key:?}, current session {found:?} != {wanted:?}")
        }
        TxnFault::Locked(key) => format!("failed to lock key {key:?}, lock is already held"),
        TxnFault::LockDelayed(key) => format!("failed to lock key {key:?} due to lock delay"),
        TxnFault::NotHeld(key) => {
            format!("failed to unlock key {key:?}, lock isn't held, or is held by another session")
        }
        TxnFault::Refused(refusal) => text(refusal),
    }
}

fn describe(thing: &TxnTarget) -> String {
    match thing {
        TxnTarget::Key(key) => format!("key {key:?}"),
        TxnTarget::Node(name) => format!("node {:?}", &**name),
        TxnTarget::Service(node, id) => format!("service {:?} on node {:?}", id.as_str(), &**node),
        TxnTarget::Check(node, id) => format!("check {:?} on node {:?}", id.as_str(), &**node),
    }
}
