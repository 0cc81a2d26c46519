//! What a request changes, for the audit log: kinds and names, never values.
//!
//! The audited objects ("subjects") come from the request and its response alone, since an agent may have no catalog.

use super::{Action, Subject};
use crate::call::{Call, Reply};
use crate::http::handler::json;
use crate::http::properties::Property;
use crate::http::route::Route;
use crate::http::{options, txn};
use lictor_base::boolean::parse_bool;
use lictor_base::json::Object;
use lictor_catalog::mesh::IntentionChange;
use lictor_catalog::{AclCommand, AclKey, Command, MeshCommand, PreparedCommand, Store};
use percent_encoding::{NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use serde_json::Value;

/// The header of the response to a deletion by ID that holds the deleted object's percent-encoded name.
const DELETED: &str = "x-lictor-deleted";
/// Maximum number of subjects of one request: all operations of a transaction.
const SUBJECTS_MAX: usize = txn::OPS_MAX;
/// Maximum length of a kind, a name or an ID, in bytes.
pub(super) const TEXT_MAX: usize = 512;

/// The kind of object that a route changes, and where a request names that object.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Target {
    /// One object: its name is in the body, its ID in the path, body or response. An empty field name means none.
    Object {
        kind: &'static str,
        name_field: &'static str,
        id_field: &'static str,
    },
    /// The key or prefix in the path.
    Key,
    /// The maintenance mode of the node or of an instance. `?enable=false` is logged as a deletion.
    Maintenance,
    Transaction,
    Registration,
    Deregistration,
    /// The config entry in the body, or for a deletion in the path.
    ConfigEntry,
    /// The intention in the body, or that with the ID in the path.
    Intention,
    /// The intention between the services in the parameters.
    ExactIntention,
}

impl Target {
    /// An object with the fields `Name` and `ID`.
    pub(crate) const fn named(kind: &'static str) -> Self {
        Self::Object { kind, name_field: "Name", id_field: "ID" }
    }
}

/// The objects that one request writes or deletes. Empty if the path alone describes the change, as for a reload.
#[derive(Debug, Default)]
pub struct Subjects {
    pub subjects: Vec<Subject>,
    /// The number of objects that were left out because they exceed `SUBJECTS_MAX`.
    pub omitted: Option<usize>,
    /// The field of the response with the ID that the servers have generated.
    id_field: Option<&'static str>,
}

impl Subjects {
    /// Finds the objects that a request changes; `id` is the id in its path. `None` if the request is not audited.
    pub fn of(route: &Route, id: &str, call: &Call) -> Option<Self> {
        if route.only_reads() || route.has(Property::Routine) || route.has(Property::Report) {
            return None;
        }
        let mut subjects = Self::default();
        let Some((action, target)) = route.change else { return Some(subjects) };

        // The body is parsed only on demand, since that of a KV write is not JSON.
        let body = || json(call).unwrap_or_default();
        match target {
            Target::Object { kind, name_field, id_field } => {
                // A deletion ignores its body.
                let body = if action == Action::Delete { Value::Null } else { body() };
                let id = if id.is_empty() { text(&body, id_field) } else { id };
                subjects.add(action, kind, text(&body, name_field), id);
                subjects.id_field = Some(id_field);
            }
            Target::Key => {
                let has_prefix = ["recurse", "sequence"].iter().any(|name| options::switch(call, name) == Ok(true));
                subjects.add(action, if has_prefix { "key-prefix" } else { "key" }, id, "");
            }
            Target::Maintenance => {
                let is_ended = call.params.get("enable").and_then(parse_bool) == Some(false);
                subjects.add(if is_ended { Action::Delete } else { action }, "maintenance", "", id);
            }
            Target::Transaction => {
                body().as_array().into_iter().flatten().for_each(|operation| subjects.add_operation(operation));
                subjects.subjects.first()?;
            }
            Target::Registration => subjects.add_registration(&body()),
            Target::Deregistration => subjects.add_deregistration(&body()),
            Target::ConfigEntry if action == Action::Delete => {
                let (kind, name) = id.split_once('/').unwrap_or((id, ""));
                subjects.add(action, kind, name, "");
            }
            Target::ConfigEntry => {
                let body = body();
                subjects.add(action, text(&body, "Kind"), text(&body, "Name"), "");
            }
            Target::Intention => {
                let body = body();
                let name = intention(text(&body, "SourceName"), text(&body, "DestinationName"));
                subjects.add(action, "intention", &name, id);
                subjects.id_field = Some("ID");
            }
            Target::ExactIntention => {
                let [source, destination] =
                    ["source", "destination"].map(|name| call.params.get(name).unwrap_or_default());
                subjects.add(action, "intention", &intention(source, destination), "");
            }
        }
        Some(subjects)
    }

    /// Adds what only the servers know: the ID of a new object, or the name of a deleted one.
    pub fn complete(&mut self, reply: &Reply) {
        let Some(subject) = self.subjects.first_mut() else { return };
        if let Some(name) = reply.header(DELETED) {
            subject.name = truncated(&percent_decode_str(name).decode_utf8_lossy());
        }
        if let Some(field) = self.id_field
            && let Ok(body) = serde_json::from_slice(&reply.body)
            && !text(&body, field).is_empty()
        {
            subject.id = truncated(text(&body, field));
        }
    }

    fn add(&mut self, action: Action, kind: &str, name: &str, id: &str) {
        self.add_on_node(action, kind, name, id, "");
    }

    fn add_on_node(&mut self, action: Action, kind: &str, name: &str, id: &str, node: &str) {
        if self.subjects.len() == SUBJECTS_MAX {
            *self.omitted.get_or_insert(0) += 1;
        } else {
            let [kind, name, id, node] = [kind, name, id, node].map(truncated);
            self.subjects.push(Subject { action, kind, name, id, node });
        }
    }

    fn add_registration(&mut self, body: &Value) {
        self.add(Action::Write, "node", text(body, "Node"), "");
        let service = field(body, "Service");
        if service.is_object() {
            self.add(Action::Write, "service", text(service, "Service"), text(service, "ID"));
        }
        let checks = field(body, "Checks").as_array().into_iter().flatten().chain([field(body, "Check")]);
        for check in checks.filter(|check| check.is_object()) {
            self.add(Action::Write, "check", text(check, "Name"), text(check, "CheckID"));
        }
    }

    fn add_deregistration(&mut self, body: &Value) {
        let node = text(body, "Node");
        match (text(body, "ServiceID"), text(body, "CheckID")) {
            ("", "") => self.add(Action::Delete, "node", node, ""),
            ("", check) => self.add_on_node(Action::Delete, "check", "", check, node),
            (service, _) => self.add_on_node(Action::Delete, "service", "", service, node),
        }
    }

    /// Adds an operation of a transaction, unless it only reads.
    fn add_operation(&mut self, operation: &Value) {
        let present = |name| Some((name, field(operation, name))).filter(|(_, fields)| fields.is_object());
        let Some((table, fields)) = ["KV", "Node", "Service", "Check"].into_iter().find_map(present) else { return };
        let verb = text(fields, "Verb");
        let action = match verb {
            "set" | "cas" | "lock" | "unlock" => Action::Write,
            "delete" | "delete-cas" | "delete-tree" => Action::Delete,
            _ => return,
        };

        let row = field(fields, table);
        match table {
            "KV" => self.add(action, if verb == "delete-tree" { "key-prefix" } else { "key" }, text(fields, "Key"), ""),
            "Node" => self.add(action, "node", text(row, "Node"), ""),
            "Service" => {
                self.add_on_node(action, "service", text(row, "Service"), text(row, "ID"), text(fields, "Node"))
            }
            _ => self.add_on_node(action, "check", text(row, "Name"), text(row, "CheckID"), text(row, "Node")),
        }
    }
}

/// The name of the object that a command deletes by its ID.
pub fn deleted_name(command: &Command, store: &Store) -> Option<String> {
    match command {
        Command::Acl(AclCommand::Delete(AclKey::Policy(id))) => Some(store.acl().policy(*id)?.name.clone()),
        Command::Acl(AclCommand::Delete(AclKey::Role(id))) => Some(store.acl().role(*id)?.name.clone()),
        Command::Acl(AclCommand::Delete(AclKey::Token(id))) => Some(store.acl().holder(*id)?.name.clone()),
        Command::Prepared(PreparedCommand::Delete(id)) => Some(store.prepared(*id)?.name.clone()),
        Command::Mesh(MeshCommand::Intention(IntentionChange::DeleteById(id))) => {
            let deleted = store.config_entries().intention_by_id(id)?;
            Some(intention(&deleted.source_name, &deleted.destination_name))
        }
        _ => None,
    }
}

/// Adds the result of [`deleted_name`] as a header, for the audit log of the agent that forwarded the request.
pub fn with_deleted_name(reply: Reply, name: Option<&str>) -> Reply {
    match name {
        Some(name) if reply.status == 200 => {
            reply.with(DELETED, utf8_percent_encode(&truncated(name), NON_ALPHANUMERIC).to_string())
        }
        _ => reply,
    }
}

fn intention(source: &str, destination: &str) -> String {
    if destination.is_empty() { String::new() } else { format!("{source} => {destination}") }
}

/// Looks up a field in any spelling that the handlers accept; `null` if it is absent.
fn field<'a>(object: &'a Value, name: &str) -> &'a Value {
    // An empty `name` is not looked up, because it would match a key that consists of underscores.
    let found = if name.is_empty() { None } else { Object::of(object).ok().and_then(|object| object.get(name)) };
    found.unwrap_or(&Value::Null)
}

fn text<'a>(object: &'a Value, name: &str) -> &'a str {
    field(object, name).as_str().unwrap_or_default()
}

fn truncated(text: &str) -> String {
    if text.len() > TEXT_MAX { format!("{}...", &text[..text.floor_char_boundary(TEXT_MAX)]) } else { text.to_owned() }
}
