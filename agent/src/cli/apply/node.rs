//! An external node with its services and checks: its document, and the requests that change one version into another.

use super::document::{InvalidDocument, check_fields};
use super::object::{is_empty, trim};
use crate::cli::services::external::{self, EXTERNAL};
use lictor_api::http::registration::{self, Bad};
use lictor_api::http::wire::{WireCheck, WireService};
use lictor_base::json::{Object, same};
use lictor_base::time::format_duration;
use lictor_catalog::health::PING_CHECK;
use lictor_catalog::mesh::Proxy;
use lictor_catalog::model::EXTERNAL_SOURCE_KEY;
use lictor_catalog::model::{SERF_HEALTH, Weights, folded};
use lictor_catalog::shared_node::is_shared_node;
use lictor_catalog::{Check, Node, Register, Service};
use lictor_client::Request;
use lictor_config::DefinitionKind;
use serde_json::{Map, Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// The keys of an agent's definitions that the catalog has no place for.
const AGENT_KEYS: [&str; 6] =
    ["args", "failures_before_critical", "failures_before_warning", "service_id", "success_before_passing", "token"];

/// A node without an agent. Rows are listed by their folded IDs.
#[derive(Clone, Debug)]
pub(super) struct ExternalNode {
    node: Node,
    services: BTreeMap<Arc<str>, Service>,
    /// Without those that lictor adds.
    checks: BTreeMap<Arc<str>, Check>,
}

impl ExternalNode {
    /// From its document.
    pub(super) fn decode(document: &Object<'_>) -> Result<Self, InvalidDocument> {
        check_fields(document, &["Kind", "Name", "Address", "TaggedAddresses", "Meta", "Services", "Checks"])?;
        let name = document.string("Name")?;
        let address = document.string("Address")?;
        if name.is_empty() || address.is_empty() {
            return Err(InvalidDocument::Missing("a Name and an Address"));
        }
        let mut meta = document.string_map("Meta")?;
        if meta.insert(EXTERNAL.to_owned(), "true".to_owned()).is_some_and(|value| value != "true") {
            return Err(InvalidDocument::Unsupported(format!("Meta.{EXTERNAL}")));
        }

        let checks = definitions(document, "Checks", DefinitionKind::Check)?.into_iter();
        let checks = checks.map(|definition| check_body(json!({"Definition": definition})));
        let head = validate(&json!({
            "Node": name, "Address": address, "NodeMeta": meta,
            "TaggedAddresses": document.string_map("TaggedAddresses")?,
            "Checks": checks.collect::<Result<Value, _>>()?,
        }))?;

        let mut node = Self { node: head.node.clone(), services: BTreeMap::new(), checks: BTreeMap::new() };
        node.add(head)?;
        for definition in definitions(document, "Services", DefinitionKind::Service)? {
            node.add(validate(&service_registration(&name, definition)?)?)?;
        }
        Ok(node)
    }

    fn add(&mut self, Register { service, checks, .. }: Register) -> Result<(), InvalidDocument> {
        if let Some(earlier) = service.and_then(|service| self.services.insert(service.id.folded(), service)) {
            return Err(InvalidDocument::Duplicate(format!("the service {:?}", &*earlier.id)));
        }
        for check in checks {
            let label = format!("the check {:?}", &*check.id);
            if is_added_by_lictor(&check) || folded(&check.id) == folded(SERF_HEALTH) {
                return Err(InvalidDocument::Unsupported(label));
            }
            if self.checks.insert(check.id.folded(), check).is_some() {
                return Err(InvalidDocument::Duplicate(label));
            }
        }
        Ok(())
    }

    /// From a response of `internal/ui/nodes`.
    pub(super) fn from_dump(dump: &Value) -> Result<Self, Bad> {
        let dump = Object::of(dump)?;
        let node = Node { id: registration::node_id(&dump)?, ..registration::read_node(&dump, "Meta")? };
        let services =
            dump.objects("Services")?.iter().map(registration::read_service).collect::<Result<Vec<_>, _>>()?;
        let checks = dump.objects("Checks")?.iter().map(registration::read_check).collect::<Result<Vec<_>, _>>()?;

        let checks = checks.into_iter().filter(|check| !is_added_by_lictor(check));
        Ok(Self {
            node,
            services: services.into_iter().map(|service| (service.id.folded(), service)).collect(),
            checks: checks.map(|check| (check.id.folded(), check)).collect(),
        })
    }

    pub(super) fn name(&self) -> &str {
        &self.node.name
    }

    /// False for the node of an agent, a mirror or the shared port.
    pub(super) fn is_external(&self) -> bool {
        self.node.meta.get(EXTERNAL).is_some_and(|value| value == "true")
            && !self.node.is_mirror()
            && !is_shared_node(self.name())
            && !self.checks.contains_key(&*folded(SERF_HEALTH))
    }

    pub(super) fn has_external_source(&self) -> bool {
        let mut metadata = self.services.values().map(|service| &service.meta).chain([&self.node.meta]);
        metadata.any(|meta| meta.contains_key(EXTERNAL_SOURCE_KEY))
    }

    pub(super) fn has_secrets(&self) -> bool {
        self.checks.values().filter_map(|check| check.definition.as_ref()).any(|definition| definition.has_secrets())
    }

    pub(super) fn without_secrets(&self) -> Self {
        let checks = self.checks.iter().map(|(id, check)| (Arc::clone(id), without_secrets(check)));
        Self { checks: checks.collect(), ..self.clone() }
    }

    /// What a stored node becomes by this declaration. `remarks` gets what stays although it may differ.
    pub(super) fn applied_to(&self, stored: &Self, prunes: bool, remarks: &mut Vec<String>) -> Self {
        let mut new = self.clone();
        new.node.name = stored.node.name.clone();
        new.node.id = stored.node.id;

        for (id, service) in stored.services.iter().filter(|(id, _)| !self.services.contains_key(*id)) {
            let is_foreign = service.meta.contains_key(EXTERNAL_SOURCE_KEY);
            if prunes && !is_foreign {
                continue;
            }
            if !is_foreign {
                remarks.push(format!("its service {:?} is not in the files; -prune deletes it", &*service.id));
            }
            new.services.insert(Arc::clone(id), service.clone());
            for check in stored.checks_of(id) {
                new.checks.entry(check.id.folded()).or_insert_with(|| check.clone());
            }
        }

        for check in stored.checks_of("").filter(|check| !prunes && !self.checks.contains_key(&check.id.folded())) {
            remarks.push(format!("its check {:?} is not in the files; -prune deletes it", &*check.id));
            new.checks.insert(check.id.folded(), check.clone());
        }

        for (id, check) in &mut new.checks {
            let Some(stored) = stored.checks.get(id).filter(|stored| !is_same_check(stored, check)) else { continue };
            if is_same_check(stored, &without_secrets(check)) {
                remarks
                    .push(format!("the secrets of its check {:?} are not compared; only writers see them", &*check.id));
                *check = stored.clone();
            }
        }
        new
    }

    pub(super) fn document(&self) -> Value {
        let mut document = self.head();
        if !self.services.is_empty() {
            document["Services"] = self.services.keys().filter_map(|id| self.service_document(id)).collect();
        }
        document
    }

    /// The document without the services.
    fn head(&self) -> Value {
        let Node { name, address, tagged_addresses, meta, .. } = &self.node;
        let meta = BTreeMap::from_iter(meta.iter().filter(|(key, _)| *key != EXTERNAL));
        let checks = Value::from_iter(self.checks_of("").map(check_document));
        let mut head = json!({"Name": &**name, "Address": address, "TaggedAddresses": tagged_addresses, "Meta": meta, "Checks": checks});
        trim(&mut head, &[]);
        head
    }

    fn service_document(&self, id: &str) -> Option<Value> {
        let service = self.services.get(id)?;
        let mut document = json!(WireService::of(service));
        document["Name"] = document["Service"].take();
        document["Checks"] = self.checks_of(id).map(check_document).collect();
        if service.weights == Weights::default() {
            document["Weights"].take();
        }
        trim(&mut document, &[]);
        Some(document)
    }

    /// The checks of the instance with this folded ID, or of the node if that is empty.
    fn checks_of<'a>(&'a self, id: &'a str) -> impl Iterator<Item = &'a Check> {
        self.checks.values().filter(move |check| folded(&check.service_id) == id)
    }
}

/// Two versions of a node; `None` where it does not exist.
#[derive(Clone, Copy)]
pub(super) struct NodeChange<'a> {
    pub(super) old: Option<&'a ExternalNode>,
    pub(super) new: Option<&'a ExternalNode>,
}

impl<'a> NodeChange<'a> {
    /// Whether the node itself or its own checks change.
    pub(super) fn changes_head(self) -> bool {
        self.old.map(ExternalNode::head) != self.new.map(ExternalNode::head)
    }

    fn changes_instance(self, id: &str) -> bool {
        self.old.and_then(|node| node.service_document(id)) != self.new.and_then(|node| node.service_document(id))
    }

    /// The services whose instances or proxies change.
    pub(super) fn services(self) -> BTreeSet<String> {
        let instances = self.old.into_iter().chain(self.new).flat_map(|node| &node.services);
        let changed = instances.filter(|(id, _)| self.changes_instance(id));
        changed
            .flat_map(|(_, service)| Proxy::destination_of(service).into_iter().chain([service.name.to_string()]))
            .collect()
    }

    /// Additions come first. An instance and its checks are written together, and unchanged checks are not written.
    pub(super) fn requests(self) -> Vec<Request> {
        let Some(new) = self.new else {
            return self.old.map(|old| deregistration(&json!({"Node": old.name()}))).into_iter().collect();
        };
        let name = new.name();

        let mut registrations = Vec::new();
        if self.changes_head() {
            let Node { id, address, tagged_addresses, meta, .. } = &new.node;
            registrations.push(json!({
                "ID": id, "Node": name, "Address": address, "TaggedAddresses": tagged_addresses, "NodeMeta": meta,
                "Checks": self.changed_checks(new, ""),
            }));
        }
        for (id, service) in new.services.iter().filter(|(id, _)| self.changes_instance(id)) {
            let checks = self.changed_checks(new, id);
            registrations.push(
                json!({"Node": name, "SkipNodeUpdate": true, "Service": WireService::of(service), "Checks": checks}),
            );
        }
        let mut requests =
            Vec::from_iter(registrations.iter().map(|body| Request::put("/v1/catalog/register").json(body)));

        let Some(old) = self.old else { return requests };
        for (_, service) in old.services.iter().filter(|(id, _)| !new.services.contains_key(*id)) {
            requests.push(deregistration(&json!({"Node": name, "ServiceID": &*service.id})));
        }
        // The checks of a deleted instance have gone with it.
        let has_owner =
            |check: &Check| check.service_id.is_empty() || new.services.contains_key(&check.service_id.folded());
        for (_, check) in old.checks.iter().filter(|(id, check)| !new.checks.contains_key(*id) && has_owner(check)) {
            requests.push(deregistration(&json!({"Node": name, "CheckID": &*check.id})));
        }
        requests
    }

    /// Each keeps its stored result, or it would turn critical.
    fn changed_checks(self, new: &'a ExternalNode, id: &str) -> Vec<Value> {
        let changed = new.checks_of(id).filter_map(|check| {
            let mut check = Check { node: new.node.name.clone(), ..check.clone() };
            if let Some(stored) = self.old.and_then(|old| old.checks.get(&check.id.folded())) {
                if is_same_check(stored, &check) {
                    return None;
                }
                check.status = stored.status;
                check.output.clone_from(&stored.output);
            }
            Some(json!(WireCheck::from(&check)))
        });
        changed.collect()
    }
}

fn deregistration(body: &Value) -> Request {
    Request::put("/v1/catalog/deregister").json(body)
}

fn is_added_by_lictor(check: &Check) -> bool {
    check.is_marker() || check.is_verdict() || check.id.is_maintenance() || *check.id == *PING_CHECK
}

fn is_same_check(first: &Check, second: &Check) -> bool {
    first.service_id.folded() == second.service_id.folded() && check_document(first) == check_document(second)
}

fn without_secrets(check: &Check) -> Check {
    let mut check = check.clone();
    check.definition.iter_mut().for_each(|definition| definition.hide_secrets());
    check
}

/// A check as an agent's files define it, without its result.
fn check_document(check: &Check) -> Value {
    let mut document = json!(WireCheck::from(check))["Definition"].take();
    // The API has nanoseconds, which in a file would be seconds.
    if let Some(nanos) = document["TTL"].as_u64() {
        document["TTL"] = format_duration(Duration::from_nanos(nanos)).into();
    }
    document["ID"] = check.id.as_str().into();
    document["Name"] = check.name.as_str().into();
    document["Notes"] = check.notes.as_str().into();
    document
}

/// The definitions in a list of the document, as bodies of requests. HCL cannot tell one block from a list of one.
fn definitions(
    document: &Object<'_>,
    list: &str,
    kind: DefinitionKind,
) -> Result<Vec<Map<String, Value>>, InvalidDocument> {
    let items = match document.get(list) {
        Some(block @ Value::Object(_)) => std::slice::from_ref(block),
        _ => document.list(list)?,
    };
    let body = |(position, item): (usize, &Value)| {
        let fields = item.as_object().ok_or(InvalidDocument::Missing("blocks in Services and Checks"))?;
        Ok(kind.request_body(&format!("{list}[{position}]"), fields).map_err(Box::new)?)
    };
    items.iter().enumerate().map(body).collect()
}

fn service_registration(node: &str, mut definition: Map<String, Value>) -> Result<Value, InvalidDocument> {
    let checks = definition.remove("checks").unwrap_or_default();
    let fields = Object::from(&definition);
    refuse_agent_keys(&fields)?;
    if fields.object("Connect")?.is_some_and(|connect| connect.get("SidecarService").is_some()) {
        return Err(InvalidDocument::Unsupported("Connect.SidecarService".to_owned()));
    }
    let name = fields.string("Name")?;
    if name.is_empty() {
        return Err(InvalidDocument::Missing("a Name for each of its Services"));
    }

    let id = Some(fields.string("ID")?).filter(|id| !id.is_empty()).unwrap_or_else(|| name.clone());
    let checks = checks.as_array().into_iter().flatten().zip(1..);
    let checks = checks.map(|(definition, number)| check_body(external::check(&id, number, definition)));
    let checks = checks.collect::<Result<Value, _>>()?;
    definition.insert("Service".to_owned(), name.into());
    Ok(json!({"Node": node, "SkipNodeUpdate": true, "Service": definition, "Checks": checks}))
}

/// Fills in the fields of a check that its `Definition` has.
fn check_body(mut body: Value) -> Result<Value, InvalidDocument> {
    let definition = body["Definition"].clone();
    let fields = Object::of(&definition)?;
    refuse_agent_keys(&fields)?;
    for (from, to) in
        [("ID", "CheckID"), ("CheckID", "CheckID"), ("Name", "Name"), ("Notes", "Notes"), ("Status", "Status")]
    {
        if let Some(value) = fields.get(from) {
            body[to] = value.clone();
        }
    }
    Ok(body)
}

fn refuse_agent_keys(fields: &Object<'_>) -> Result<(), InvalidDocument> {
    let found = fields.iter().find(|(name, value)| !is_empty(value) && AGENT_KEYS.iter().any(|key| same(key, name)));
    found.map_or(Ok(()), |(name, _)| Err(InvalidDocument::Unsupported(name.to_owned())))
}

fn validate(body: &Value) -> Result<Register, InvalidDocument> {
    Ok(registration::validate(&Object::of(body)?)?)
}
