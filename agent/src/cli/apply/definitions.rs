//! The services and checks of an external node's document. The agent's code reads them, so they have its defaults, its
//! validation and its warnings.

use super::document::InvalidDocument;
use super::object::{is_empty, trim};
use lictor_api::http::registration;
use lictor_api::http::wire::{WireCheck, WireService};
use lictor_base::json::{Object, same};
use lictor_base::time::format_duration;
use lictor_catalog::health::{EXTRA_HEADER, Test};
use lictor_catalog::model::CheckDefinition;
use lictor_catalog::{Check, Register};
use lictor_config::{DefinitionKind, Spec};
use lictor_local::checks::{CheckSpec, DEREGISTER_AFTER_MIN, InvalidCheck, Kind, SpecError, monitored};
use serde_json::{Map, Value, json};

/// The keys of an agent's service and check definitions that the catalog cannot store.
const AGENT_KEYS: [&str; 5] =
    ["args", "failures_before_critical", "failures_before_warning", "success_before_passing", "token"];

/// The registrations that a document's `Checks` or `Services` make on this node.
pub(super) fn read(
    document: &Object<'_>,
    node: &str,
    kind: DefinitionKind,
    warnings: &mut Vec<String>,
) -> Result<Vec<Register>, InvalidDocument> {
    let list = if kind == DefinitionKind::Service { "Services" } else { "Checks" };
    // HCL cannot tell one block from a list of one.
    let items = match document.get(list) {
        Some(block @ Value::Object(_)) => std::slice::from_ref(block),
        _ => document.list(list)?,
    };

    let mut registrations = Vec::new();
    for (position, item) in items.iter().enumerate() {
        let origin = format!("{list}[{position}]");
        let fields = item.as_object().ok_or(InvalidDocument::Missing("blocks in Services and Checks"))?;
        let mut definition = kind.request_body(&origin, fields).map_err(Box::new)?;
        let checks = prepare(kind, &mut definition)?;

        let spec = Spec::read(kind, &origin, position + 1, &definition.into()).map_err(Box::new)?;
        warnings.extend(spec.warnings().into_iter().cloned());
        let checks = checks.into_iter().zip(spec.checks()).map(|(given, spec)| check_body(given, spec, warnings));
        let checks = checks.collect::<Result<Value, _>>()?;

        let service = spec.services().pop().map(|spec| json!(WireService::of(&spec.service)));
        let body = json!({"Node": node, "SkipNodeUpdate": true, "Service": service, "Checks": checks});
        registrations.push(registration::validate(Object::decode(&body)?)?);
    }
    Ok(registrations)
}

/// Adapts a definition for the agent's parser. Returns its checks as given, with `None` for a check without a target.
fn prepare(kind: DefinitionKind, definition: &mut Map<String, Value>) -> Result<Vec<Option<Value>>, InvalidDocument> {
    if kind == DefinitionKind::Check {
        return Ok(vec![prepare_check(definition)?]);
    }

    let fields = Object::from(&*definition);
    refuse_agent_keys(&fields)?;
    if fields.object("Connect")?.is_some_and(|connect| connect.get("SidecarService").is_some()) {
        return Err(InvalidDocument::Unsupported("Connect.SidecarService".to_owned()));
    }
    // An agent ignores an empty block.
    let checks = definition.get_mut("checks").and_then(Value::as_array_mut).into_iter().flatten();
    checks.filter_map(Value::as_object_mut).filter(|check| !check.is_empty()).map(prepare_check).collect()
}

/// Returns a check as given, or `None` if it has no target (a URL or address). Such a check is updated by another
/// program, and is rewritten as a TTL check so that the agent's parser accepts it.
fn prepare_check(check: &mut Map<String, Value>) -> Result<Option<Value>, InvalidDocument> {
    refuse_agent_keys(&Object::from(&*check))?;
    let given = Value::from(check.clone());
    if CheckSpec::parse_inner(&given) != Err(SpecError::Check(InvalidCheck::NoTtl)) {
        return Ok(Some(given));
    }

    let fields = Object::of(&given)?;
    if fields.get("Name").is_none_or(is_empty)
        && let Some(id) = fields.get("CheckID").or_else(|| fields.get("ID"))
    {
        set(check, "Name", id.clone());
    }
    set(check, "Interval", Value::Null);
    set(check, "TTL", "1h".into());
    Ok(None)
}

/// The check in a registration: its definition as given, with the agent's defaults and corrections.
fn check_body(given: Option<Value>, spec: &CheckSpec, warnings: &mut Vec<String>) -> Result<Value, InvalidDocument> {
    let id = &*spec.id;
    let mut body = json!({
        "CheckID": id, "Name": spec.name, "Notes": spec.notes, "ServiceID": &*spec.service_id,
        "Status": spec.status.map(|status| status.as_str()),
    });
    let Some(Value::Object(mut definition)) = given else {
        warnings
            .push(format!("check {id:?}: it has no target, so its status changes only if another program writes it"));
        return Ok(body);
    };

    let unsupported = |cause| InvalidDocument::Unmonitored { check: id.to_owned(), cause };
    let mut described = monitored::definition(spec).map_err(unsupported)?;
    if !is_monitored(&described) {
        return Err(unsupported(monitored::Unsupported::Kind));
    }
    set(&mut definition, "Interval", format_duration(spec.interval).into());
    set(&mut definition, "DeregisterCriticalServiceAfter", spec.deregister_after.map(format_duration).into());
    if !described.http.is_empty() {
        // Uses the parsed headers, since a definition may give a single value instead of a list.
        described.header.remove(EXTRA_HEADER);
        set(&mut definition, "Header", json!(described.header));
    }
    if let Kind::H2ping { use_tls, .. } = spec.kind {
        set(&mut definition, "H2PingUseTLS", use_tls.into());
    }
    body["Definition"] = definition.into();
    Ok(body)
}

/// Sets the field `name`, replacing any other spelling of that name.
fn set(fields: &mut Map<String, Value>, name: &str, value: Value) {
    fields.retain(|key, _| !same(key, name));
    fields.insert(name.to_owned(), value);
}

fn refuse_agent_keys(fields: &Object<'_>) -> Result<(), InvalidDocument> {
    let found = fields.iter().find(|(name, value)| !is_empty(value) && AGENT_KEYS.iter().any(|key| same(key, name)));
    found.map_or(Ok(()), |(name, _)| Err(InvalidDocument::Unsupported(name.to_owned())))
}

/// Whether monitors, the agents that check external nodes, can run a check with this definition.
fn is_monitored(definition: &CheckDefinition) -> bool {
    let CheckDefinition { http, tcp, grpc, .. } = definition;
    let is_remote = |target: &&String| !target.is_empty() && !target.starts_with("unix:");
    [http, tcp, grpc].iter().any(is_remote) || definition.extra().contains_key("H2PING")
}

pub(super) fn monitored_definition(check: &Check) -> Option<&CheckDefinition> {
    check.definition.as_deref().filter(|definition| is_monitored(definition))
}

/// Converts a check to the format of an agent's configuration, without its result. The definition is included only if
/// monitors run the check, and has the interval that they use.
pub(super) fn check_document(check: &Check) -> Value {
    let mut document = json!({});
    if let Some(definition) = monitored_definition(check) {
        document = json!(WireCheck::from(check))["Definition"].take();
        document["Interval"] = format_duration(Test::Check(Box::new(definition.clone())).timing().0).into();
        if !definition.deregister_after.is_zero() {
            let delay = definition.deregister_after.max(DEREGISTER_AFTER_MIN);
            document["DeregisterCriticalServiceAfter"] = format_duration(delay).into();
        }
    }

    // No document can declare `SessionName`, so including it keeps a node with a session check from being pruned.
    let session = check.definition.as_ref().and_then(|definition| definition.extra().remove("SessionName"));
    document["SessionName"] = session.into();
    document["ID"] = check.id.as_str().into();
    document["Name"] = lictor_catalog::mesh::or(&check.name, &check.id).into();
    document["Notes"] = check.notes.as_str().into();
    trim(&mut document, &[]);
    // The API omits `false`, which in a file would mean `true`.
    if document.get("H2PING").is_some() {
        document["H2PingUseTLS"] = (document["H2PingUseTLS"] == true).into();
    }
    document
}
