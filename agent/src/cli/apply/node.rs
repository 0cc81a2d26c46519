//! An external node with its services and checks, and its document.

use super::definitions::{self, check_document};
use super::document::{InvalidDocument, check_fields};
use super::node_change::is_same_check;
use super::object::trim;
use crate::cli::services::external::EXTERNAL;
use lictor_api::http::registration::{self, Bad};
use lictor_api::http::wire::WireService;
use lictor_base::json::Object;
use lictor_catalog::health::PING_CHECK;
use lictor_catalog::mesh::or;
use lictor_catalog::model::{EXTERNAL_SOURCE_KEY, Weights, folded};
use lictor_catalog::shared_node::is_shared_node;
use lictor_catalog::{Check, Node, Register, Service};
use lictor_config::DefinitionKind;
use lictor_local::with_agent_defaults;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// A field that marks the document of a stored node without `external-node=true`, so that `apply` sees a difference.
pub(super) const UNADOPTED: &str = "Unadopted";
/// A node metadata key that every agent sets. It identifies an agent's node before the leader adds `serfHealth`.
const AGENT_META: &str = "consul-network-segment";

/// A node without an agent, with its services and checks. The maps are keyed by lower-case IDs.
#[derive(Clone, Debug)]
pub(super) struct ExternalNode {
    pub(super) node: Node,
    pub(super) services: BTreeMap<Arc<str>, Arc<Service>>,
    /// The checks by service ID (empty for a node check) and check ID, except those that lictor adds itself.
    pub(super) checks: BTreeMap<(String, String), Arc<Check>>,
    /// The check in which monitors record the result of pinging the node.
    pub(super) ping: Option<Arc<Check>>,
    /// What an agent would log about the definitions in its document.
    pub(super) warnings: Vec<String>,
}

impl ExternalNode {
    /// Decodes a node from its document.
    pub(super) fn decode(document: &Object<'_>) -> Result<Self, InvalidDocument> {
        check_fields(document, &["Kind", "Name", "Address", "TaggedAddresses", "Meta", "Services", "Checks"])?;
        let name = document.string("Name")?;
        let address = document.string("Address")?;
        if name.is_empty() || address.is_empty() {
            return Err(InvalidDocument::Missing("a Name and an Address"));
        }
        if name.contains(char::is_control) {
            return Err(InvalidDocument::Missing("a Name without control characters"));
        }
        let mut meta = document.string_map("Meta")?;
        if meta.insert(EXTERNAL.to_owned(), "true".to_owned()).is_some_and(|value| value != "true") {
            return Err(InvalidDocument::Unsupported(format!("Meta.{EXTERNAL}")));
        }

        let tagged_addresses = document.string_map("TaggedAddresses")?;
        let head = json!({"Node": name, "Address": address, "NodeMeta": meta, "TaggedAddresses": tagged_addresses});
        let node = registration::validate(Object::decode(&head)?)?.node;
        let mut warnings = Vec::new();
        let mut registrations = definitions::read(document, &name, DefinitionKind::Check, &mut warnings)?;
        registrations.extend(definitions::read(document, &name, DefinitionKind::Service, &mut warnings)?);
        let (services, checks): (Vec<_>, Vec<_>) =
            registrations.into_iter().map(|Register { service, checks, .. }| (service, checks)).unzip();
        let services = Vec::from_iter(services.into_iter().flatten());
        let checks = checks.concat();
        validate_ids(&services, &checks)?;
        Ok(Self { warnings, ..Self::new(node, services, checks) })
    }

    fn new(node: Node, services: Vec<Service>, checks: Vec<Check>) -> Self {
        let ping = checks.iter().find(|check| *check.id == *PING_CHECK).cloned().map(Arc::new);
        let checks = checks.into_iter().filter(|check| !is_added_by_lictor(check));
        Self {
            node,
            services: services.into_iter().map(|service| (service.id.folded(), Arc::new(service))).collect(),
            checks: checks.map(|check| (key_of(&check), Arc::new(check))).collect(),
            ping,
            warnings: Vec::new(),
        }
    }

    /// Decodes a node from a response of `internal/ui/nodes`.
    pub(super) fn from_dump(dump: &Value) -> Result<Self, Bad> {
        let dump = Object::of(dump)?;
        let node = registration::read_node(dump.parse()?)?;
        let services = dump.objects("Services")?.into_iter().map(|row| registration::read_service(row.parse()?));
        let services = services.collect::<Result<_, _>>()?;
        let checks = dump.objects("Checks")?.into_iter().map(|row| registration::read_check(row.parse()?));
        let checks = checks.collect::<Result<_, _>>()?;
        Ok(Self::new(node, services, checks))
    }

    pub(super) fn name(&self) -> &str {
        &self.node.name
    }

    /// Whether the node is not external: it belongs to an agent, the migration bridge or the servers' shared port.
    pub(super) fn is_of_agent(&self) -> bool {
        self.node.is_mirror()
            || is_shared_node(self.name())
            || self.checks_of("").any(Check::is_serf_health)
            || (!self.is_adopted() && self.node.meta.contains_key(AGENT_META))
    }

    /// Whether the node has the metadata `external-node=true`, which applying its document sets.
    pub(super) fn is_adopted(&self) -> bool {
        self.node.meta.get(EXTERNAL).is_some_and(|value| value == "true")
    }

    /// The number of the node's rows in the catalog: the node itself, its services and its checks.
    pub(super) fn rows(&self) -> usize {
        1 + self.services.len() + self.checks.len()
    }

    pub(super) fn is_pinged(&self) -> bool {
        self.node.meta.get("external-probe").is_some_and(|value| value == "true")
    }

    /// The address and port of the instance with this ID, or else the address of the node.
    pub(super) fn address_of(&self, id: &str) -> (&str, u16) {
        let instance = self.services.get(&*folded(id));
        instance.map_or((&self.node.address, 0), |instance| (or(&instance.address, &self.node.address), instance.port))
    }

    pub(super) fn has_external_source(&self) -> bool {
        let mut metadata = self.services.values().map(|service| &service.meta).chain([&self.node.meta]);
        metadata.any(|meta| meta.contains_key(EXTERNAL_SOURCE_KEY))
    }

    pub(super) fn has_secrets(&self) -> bool {
        self.checks.values().filter_map(|check| check.definition.as_ref()).any(|definition| definition.has_secrets())
    }

    pub(super) fn without_secrets(&self) -> Self {
        let checks = self.checks.iter().map(|(key, check)| (key.clone(), Arc::new(without_secrets(check))));
        Self { checks: checks.collect(), ..self.clone() }
    }

    /// The result of applying this declared node to `stored`. Adds to `remarks` what is kept although not declared.
    pub(super) fn applied_to(&self, stored: &Self, prunes: bool, remarks: &mut Vec<String>) -> Self {
        let mut new = self.clone();
        new.node.name = stored.node.name.clone();
        new.node.id = stored.node.id;
        let declared = self.checks_by_id();
        let undeclared = |owner| stored.checks_of(owner).filter(|check| !declared.contains_key(&*check.id.folded()));

        for (id, service) in stored.services.iter().filter(|(id, _)| !self.services.contains_key(*id)) {
            let is_foreign = service.meta.contains_key(EXTERNAL_SOURCE_KEY);
            if prunes && !is_foreign {
                continue;
            }
            let fate = if is_foreign { "it has an external-source, so it stays" } else { "-prune deletes it" };
            remarks.push(format!("its service {:?} is not in the files; {fate}", &*service.id));
            new.services.insert(Arc::clone(id), Arc::clone(service));
            new.checks.extend(undeclared(id).map(|check| (key_of(check), Arc::new(check.clone()))));
        }

        if !prunes {
            for check in undeclared("") {
                remarks.push(format!("its check {:?} is not in the files; -prune deletes it", &*check.id));
                new.checks.insert(key_of(check), Arc::new(check.clone()));
            }
        }

        for (key, check) in &mut new.checks {
            let Some(stored) = stored.checks.get(key).filter(|stored| !is_same_check(stored, check)) else { continue };
            if is_same_check(stored, &without_secrets(check)) {
                remarks
                    .push(format!("the secrets of its check {:?} are not compared; only writers see them", &*check.id));
                *check = Arc::clone(stored);
            }
        }
        new
    }

    /// Gives each instance with `enable_tag_override` the tags that the catalog has for it. `find` returns the instance that
    /// a new one replaces, by its service, address and port.
    pub(super) fn keep_overridden_tags<'a>(
        &mut self,
        stored: Option<&'a Self>,
        find: impl Fn(&str, (&str, u16)) -> Option<&'a Service>,
        remarks: &mut Vec<String>,
    ) {
        for (id, service) in self.services.iter_mut().filter(|(_, service)| service.enable_tag_override) {
            let address = (or(&service.address, &self.node.address), service.port);
            let same_id = stored.and_then(|node| node.services.get(id)).filter(|old| old.name == service.name);
            let predecessor = find(&service.name, address).or_else(|| same_id.map(AsRef::as_ref));
            let is_unmoved = same_id.is_some() && stored.is_some_and(|node| node.address_of(id) == address);
            let old = if is_unmoved { same_id.map(AsRef::as_ref) } else { predecessor };
            if let Some(old) = old.filter(|old| old.tags != service.tags) {
                remarks.push(format!(
                    "its service {:?} has enable_tag_override, and keeps the tags {:?}",
                    &*service.id, old.tags
                ));
                Arc::make_mut(service).tags.clone_from(&old.tags);
            }
        }
    }

    /// Finds a stored check that `declared` moves away from an undeclared instance that this node keeps. Without its
    /// check, that instance would count as passing.
    pub(super) fn check_taken_from<'a>(&self, stored: &'a Self, declared: &Self) -> Option<&'a Check> {
        let ids = declared.checks_by_id();
        let undeclared = self.services.keys().filter(|id| !declared.services.contains_key(*id));
        undeclared.flat_map(|id| stored.checks_of(id)).find(|check| ids.contains_key(&*check.id.folded()))
    }

    pub(super) fn document(&self) -> Value {
        let mut document = self.head();
        if !self.services.is_empty() {
            document["Services"] = self.services.keys().filter_map(|id| self.service_document(id)).collect();
        }
        document
    }

    /// The document without the services.
    pub(super) fn head(&self) -> Value {
        let Node { name, address, tagged_addresses, meta, .. } = &self.node;
        let meta = BTreeMap::from_iter(meta.iter().filter(|(key, _)| *key != EXTERNAL));
        let mut head = json!({"Name": &**name, "Address": address, "TaggedAddresses": tagged_addresses, "Meta": meta});
        head[UNADOPTED] = (!self.is_adopted()).into();
        trim(&mut head, &[]);
        insert_checks(&mut head, self.checks_of(""));
        head
    }

    pub(super) fn service_document(&self, id: &str) -> Option<Value> {
        let mut service = with_agent_defaults(Service::clone(self.services.get(id)?));
        // Default tagged addresses are omitted: in the file, they would not follow a change of the service's address.
        let defaults =
            with_agent_defaults(Service { address: service.address.clone(), port: service.port, ..Service::default() });
        service.tagged_addresses.retain(|tag, address| defaults.tagged_addresses.get(tag) != Some(address));

        let mut document = json!(WireService::of(&service));
        document["Name"] = document["Service"].take();
        if service.weights == Weights::default() {
            document["Weights"].take();
        }
        trim(&mut document, &[]);
        insert_checks(&mut document, self.checks_of(id));
        Some(document)
    }

    /// The checks of the instance with this lower-case ID, or of the node if the ID is empty.
    pub(super) fn checks_of(&self, id: &str) -> impl Iterator<Item = &Check> + use<'_> {
        let owner = id.to_owned();
        let from_owner = self.checks.range((owner.clone(), String::new())..);
        from_owner.take_while(move |((other, _), _)| *other == owner).map(|(_, check)| &**check)
    }

    pub(super) fn checks_by_id(&self) -> BTreeMap<String, &Check> {
        self.checks.iter().map(|((_, id), check)| (id.clone(), &**check)).collect()
    }
}

fn key_of(check: &Check) -> (String, String) {
    (folded(&check.service_id).into_owned(), folded(&check.id).into_owned())
}

fn validate_ids(services: &[Service], checks: &[Check]) -> Result<(), InvalidDocument> {
    let mut instances = BTreeSet::new();
    if let Some(service) = services.iter().find(|service| !instances.insert(service.id.folded())) {
        return Err(InvalidDocument::Duplicate(format!("the service {:?}", &*service.id)));
    }

    let mut ids = BTreeSet::new();
    for check in checks {
        let label = format!("the check {:?}", &*check.id);
        if is_added_by_lictor(check) || check.is_serf_health() {
            return Err(InvalidDocument::Unsupported(label));
        }
        if !ids.insert(check.id.folded()) {
            return Err(InvalidDocument::Duplicate(label));
        }
        if !check.service_id.is_empty() && !instances.contains(&check.service_id.folded()) {
            return Err(InvalidDocument::Refused(format!("{label} has a service_id that none of the Services has")));
        }
    }
    Ok(())
}

fn insert_checks<'a>(document: &mut Value, checks: impl Iterator<Item = &'a Check>) {
    let checks = Vec::from_iter(checks.map(check_document));
    if !checks.is_empty() {
        document["Checks"] = checks.into();
    }
}

fn is_added_by_lictor(check: &Check) -> bool {
    check.is_marker() || check.is_verdict() || check.id.is_maintenance() || *check.id == *PING_CHECK
}

fn without_secrets(check: &Check) -> Check {
    let mut check = check.clone();
    check.definition.iter_mut().for_each(|definition| definition.hide_secrets());
    check
}
