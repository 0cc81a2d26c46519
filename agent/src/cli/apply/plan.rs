//! Compares what the files declare with what the cluster stores. This is a pure function.

use super::cluster::{Cluster, Protection, Stored};
use super::files::{Declaration, Declared};
use super::node::ExternalNode;
use super::node_change::NodeChange;
use super::object::{Content, Id, Kind, Object};
use super::results::Results;
use super::users::{User, may_expand_to};
use crate::cli::services::configure::SETTINGS;
use lictor_catalog::Service;
use lictor_catalog::mesh::ConfigEntry;
use lictor_catalog::query::HIDDEN;
use serde_json::json;
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

/// The steps that make the cluster match the files.
#[derive(Debug, Default)]
pub(super) struct Plan<'a> {
    pub(super) steps: Vec<Step<'a>>,
    /// The number of declared objects without a step.
    pub(super) unchanged: usize,
    /// Notes on actual or possible differences from the files that the plan leaves in place.
    pub(super) remarks: Vec<(&'a Object, String)>,
    /// The owned objects that pruning skips.
    pub(super) exempt: Vec<(&'a Object, Protection)>,
    /// The stored check results of the nodes that the files declare or own.
    pub(super) results: Results<'a>,
}

/// The change of one object.
#[derive(Debug)]
pub(super) enum Step<'a> {
    Create(Cow<'a, Object>),
    Update(&'a Stored, Cow<'a, Object>),
    Delete(&'a Stored),
}

impl Step<'_> {
    pub(super) const fn old(&self) -> Option<&Stored> {
        match self {
            Self::Create(_) => None,
            Self::Update(old, _) | Self::Delete(old) => Some(old),
        }
    }

    pub(super) fn new_object(&self) -> Option<&Object> {
        match self {
            Self::Create(new) | Self::Update(_, new) => Some(new),
            Self::Delete(_) => None,
        }
    }

    /// The object that the step writes or deletes.
    pub(super) fn subject(&self) -> &Object {
        match self {
            Self::Create(new) | Self::Update(_, new) => new,
            Self::Delete(old) => &old.object,
        }
    }

    pub(super) fn node_change(&self) -> NodeChange<'_> {
        NodeChange {
            old: self.old().and_then(|old| old.object.as_node()),
            new: self.new_object().and_then(Object::as_node),
        }
    }
}

/// Why there is no plan.
#[derive(Debug, thiserror::Error)]
pub(super) enum PlanError {
    #[error("{}: {label} cannot be changed, because {reason}. Nothing was written.", file.display())]
    Protected { file: Arc<Path>, label: String, reason: Protection },
    #[error("{}: it would replace {label}, which is outside the scope. Nothing was written.", file.display())]
    Unowned { file: Arc<Path>, label: String },
    #[error(
        "{}: the check {check:?} belongs to a service that is not in the files, and that would stay without it. Use -prune, or \
         give the check another ID. Nothing was written.", file.display()
    )]
    TakenCheck { file: Arc<Path>, check: String },
    #[error("{label} cannot be deleted, because {user} uses it. Declare it, or remove that use. Nothing was written.")]
    InUse { label: String, user: String },
}

impl<'a> Plan<'a> {
    /// Compares the declared objects with the stored ones. The steps are not sorted yet.
    pub(super) fn new(declaration: &'a Declaration, cluster: &'a Cluster, prunes: bool) -> Result<Self, PlanError> {
        let is_own = |(id, old): &(&Id, &Stored)| {
            declaration.objects.contains_key(id) || declaration.scope.owns(old.object.kind, &old.object.name)
        };
        let nodes = Vec::from_iter(cluster.objects.iter().filter(is_own).filter_map(|(_, old)| old.object.as_node()));
        let instances = replaceable_instances(&nodes, declaration);
        let mut plan = Self { results: Results::of(nodes), ..Self::default() };

        for (id, declared) in &declaration.objects {
            let Declared { object, file } = declared;
            let old = cluster.objects.get(id);
            // Names are unique regardless of case, but patterns distinguish it.
            if let Some(old) = old
                && declaration.scope.has_patterns()
                && !declaration.scope.owns(object.kind, &old.object.name)
            {
                return Err(PlanError::Unowned { file: Arc::clone(file), label: old.object.label() });
            }

            let mut remarks = Vec::new();
            let stored = old.map(|old| &old.object);
            let new = match object.as_node() {
                Some(node) => {
                    let stored = stored.and_then(Object::as_node);
                    Cow::Owned(Object::node(applied_node(node, file, stored, &instances, prunes, &mut remarks)?))
                }
                None => stored
                    .and_then(|stored| with_omitted(object, stored, prunes, &mut remarks))
                    .map_or_else(|| with_spelled_links(object, declaration, cluster), Cow::Owned),
            };
            plan.remarks.extend(remarks.into_iter().map(|remark| (object, remark)));
            plan.add_write(declared, old, new)?;
        }

        let mut surplus = BTreeMap::new();
        for (id, old) in cluster.objects.iter().filter(|(id, _)| !declaration.objects.contains_key(id)) {
            if declaration.scope.owns(old.object.kind, &old.object.name) {
                match old.exemption() {
                    Some(reason) => plan.exempt.push((&old.object, reason)),
                    None if prunes => _ = surplus.insert(id, old),
                    None => plan.remarks.push((&old.object, "not in the files; -prune deletes it".to_owned())),
                }
            }
        }
        plan.spare_used_acls(&mut surplus, declaration, cluster)?;
        plan.steps.extend(surplus.into_values().map(Step::Delete));
        Ok(plan)
    }

    fn add_write(
        &mut self,
        declared: &Declared,
        old: Option<&'a Stored>,
        new: Cow<'a, Object>,
    ) -> Result<(), PlanError> {
        let Some(old) = old else {
            self.steps.push(Step::Create(new));
            return Ok(());
        };

        let is_unchanged = new.equals(&old.object);
        match old.protection {
            Some(Protection::Locked) if is_unchanged => self.unchanged += 1,
            Some(
                reason @ (Protection::Locked | Protection::BuiltIn | Protection::OfAgent | Protection::PrivateQuery),
            ) => {
                let Declared { object, file } = declared;
                return Err(PlanError::Protected { file: Arc::clone(file), label: object.label(), reason });
            }
            _ if is_unchanged => self.unchanged += 1,
            _ => self.steps.push(Step::Update(old, new)),
        }
        Ok(())
    }

    /// Fails if pruning would delete a policy or a role that is in use. If a binding rule may name it through a
    /// variable, it is removed from `surplus` instead, since no change of the files could end that use.
    fn spare_used_acls(
        &mut self,
        surplus: &mut BTreeMap<&'a Id, &'a Stored>,
        declaration: &Declaration,
        cluster: &Cluster,
    ) -> Result<(), PlanError> {
        let (patterns, users): (Vec<&User>, Vec<&User>) =
            cluster.users.iter().partition(|user| user.name.contains("${"));
        let mut uses = Vec::from_iter(users.iter().map(|user| (Id::new(user.kind, &user.name), user.label.clone())));
        let unowned =
            cluster.objects.iter().filter(|(id, _)| !surplus.contains_key(id) && !declaration.objects.contains_key(id));
        let remaining =
            declaration.objects.values().map(|declared| &declared.object).chain(unowned.map(|(_, old)| &old.object));
        for role in remaining {
            uses.extend(role.linked_policies().map(|name| (Id::new(Kind::Policy, name), role.label())));
        }
        if let Some((old, user)) = uses.into_iter().find_map(|(id, user)| Some((surplus.get(&id)?, user))) {
            return Err(PlanError::InUse { label: old.object.label(), user });
        }

        let mut spared = Vec::new();
        for Stored { object, .. } in surplus.values() {
            if let Some(rule) =
                patterns.iter().find(|rule| rule.kind == object.kind && may_expand_to(&rule.name, &object.name))
            {
                spared.push((object.id(), &rule.label));
                spared.extend(object.linked_policies().map(|name| (Id::new(Kind::Policy, name), &rule.label)));
            }
        }
        for (id, rule) in spared {
            let remark = format!("not in the files, but it stays: {rule} may use it");
            self.remarks.extend(surplus.remove(&id).map(|old| (&old.object, remark)));
        }
        Ok(())
    }
}

/// The instances that a new one may replace, by their service, address and port.
type Instances<'a> = BTreeMap<(&'a str, (&'a str, u16)), &'a Service>;

/// The stored instances that the files no longer declare with the same node, ID and address.
fn replaceable_instances<'a>(nodes: &[&'a ExternalNode], declaration: &Declaration) -> Instances<'a> {
    let mut instances = Instances::new();
    for node in nodes {
        let declared =
            declaration.objects.get(&Id::new(Kind::Node, node.name())).and_then(|found| found.object.as_node());
        let undeclared = node.services.iter().filter(|(id, _)| {
            declared.is_none_or(|own| !own.services.contains_key(*id) || own.address_of(id) != node.address_of(id))
        });
        instances.extend(undeclared.map(|(id, service)| ((service.name.as_str(), node.address_of(id)), &**service)));
    }
    instances
}

/// The node that results from applying `declared` to `stored`.
fn applied_node(
    declared: &ExternalNode,
    file: &Arc<Path>,
    stored: Option<&ExternalNode>,
    instances: &Instances<'_>,
    prunes: bool,
    remarks: &mut Vec<String>,
) -> Result<ExternalNode, PlanError> {
    let mut new = stored.map_or_else(|| declared.clone(), |stored| declared.applied_to(stored, prunes, remarks));
    if let Some(check) = stored.and_then(|stored| new.check_taken_from(stored, declared)) {
        return Err(PlanError::TakenCheck { file: Arc::clone(file), check: check.id.to_string() });
    }
    new.keep_overridden_tags(stored, |service, address| instances.get(&(service, address)).copied(), remarks);
    Ok(new)
}

/// Gives a role's policy links the letter case of the policies' names, as the servers do. Other objects are unchanged.
fn with_spelled_links<'a>(object: &'a Object, declaration: &Declaration, cluster: &Cluster) -> Cow<'a, Object> {
    let Content::Definition(fields) = &object.content else { return Cow::Borrowed(object) };
    let links =
        object.linked_policies().map(|name| json!({"Name": find_policy(name, declaration, cluster).unwrap_or(name)}));
    let mut fields = fields.clone();
    fields["Policies"] = links.collect();
    Cow::Owned(Object::definition(object.kind, fields))
}

/// The name of a declared or stored policy.
pub(super) fn find_policy<'a>(name: &str, declaration: &'a Declaration, cluster: &'a Cluster) -> Option<&'a str> {
    let id = Id::new(Kind::Policy, name);
    let declared = declaration.objects.get(&id).map(|declared| &declared.object);
    declared.or_else(|| cluster.objects.get(&id).map(|stored| &stored.object)).map(|policy| policy.name.as_str())
}

/// Merges into a declared config entry the stored parts that it does not replace; `None` if there are none.
fn with_omitted(declared: &Object, stored: &Object, prunes: bool, remarks: &mut Vec<String>) -> Option<Object> {
    if let ConfigEntry::InlineCertificate(certificate) = &**stored.as_entry()?
        && certificate.private_key == HIDDEN
        && declared.public_document() == stored.public_document()
    {
        remarks.push("its private key is not compared; only writers see it".to_owned());
        return Some(stored.clone());
    }

    let ConfigEntry::ServiceDefaults(declared) = &**declared.as_entry()? else { return None };
    let ConfigEntry::ServiceDefaults(stored) = &**stored.as_entry()? else { return None };
    let omitted = SETTINGS.iter().filter(|key| !prunes && !declared.meta.contains_key(**key));
    let mut new = None;
    for (key, value) in omitted.filter_map(|key| stored.meta.get_key_value(*key)) {
        remarks.push(format!("its setting {key} = {value:?} is not in the files; -prune removes it"));
        new.get_or_insert_with(|| declared.clone()).meta.insert(key.clone(), value.clone());
    }
    new.map(|defaults| Object::entry(ConfigEntry::ServiceDefaults(defaults)))
}
