//! `/v1/connect/intentions`: single intentions, by their names or by ID.

use super::{document, invalid, read};
use crate::call::filter::shape;
use crate::call::{Call, Encoding, Form, Plan, Reply, WriteAnswer};
use crate::http::connect::enabled;
use crate::http::route::Permission;
use crate::http::{Context, acl, options, session, wire};
use lictor_catalog::acl::{Access, Resource};
use lictor_catalog::mesh::{Intention, IntentionChange, Side};
use lictor_catalog::query::bare_name;
use lictor_catalog::{Authorizer as _, Command, MeshCommand, MeshQuery, Query};
use std::sync::Arc;

/// Maximum number of service names in one request to `/v1/connect/intentions/match`.
const NAMES_MAX: usize = 256;
const BAD_ID: &str = "failed config entry lookup: index error: UUID must be 36 characters";

/// Lists all intentions, even if Connect is disabled.
pub(crate) fn list(context: &Context<'_>, call: &Call, _: &str) -> Result<Plan, Reply> {
    let filter = options::filter(call, shape::INTENTION)?.map(Arc::new);
    options::read_as(context, call, Query::Mesh(MeshQuery::Intentions), Encoding { filter, ..Encoding::default() })
}

/// Lists the intentions that apply to each service in `?name`.
pub fn matched(context: &Context<'_>, call: &Call, _: &str) -> Result<Plan, Reply> {
    let side = match required(call, "by")? {
        "source" => Side::Source,
        "destination" => Side::Destination,
        _ => return Err(invalid("'by' parameter must be one of 'source' or 'destination'")),
    };
    required(call, "name")?;
    let names: Vec<_> = call.params.all("name").map(str::to_owned).collect();
    if names.len() > NAMES_MAX {
        return Err(invalid(format!("at most {NAMES_MAX} names can be matched at once; send several requests")));
    }
    read(context, call, MeshQuery::Matches(side, names))
}

/// Whether one service may connect to another. As in Consul, `default_intention_policy` is ignored.
pub fn check(context: &Context<'_>, call: &Call, _: &str) -> Result<Plan, Reply> {
    let (source, destination) = names(call)?;
    if let Some(other) = call.params.get("source-type").filter(|name| !matches!(*name, "" | "consul")) {
        return Err(invalid(format!("unsupported SourceType: {other:?}")));
    }
    let form = Form::Decision { default: context.facts.config.acl.allows_by_default() };
    let query = Query::Mesh(MeshQuery::Decision(source, destination));
    options::read_as(context, call, query, Encoding { form, ..Encoding::default() })
}

pub(crate) fn get(context: &Context<'_>, call: &Call, _: &str) -> Result<Plan, Reply> {
    enabled(context)?;
    let (source, destination) = names(call)?;
    read(context, call, MeshQuery::Intention(source, destination))
}

pub(crate) fn put(context: &Context<'_>, call: &Call, _: &str) -> Result<Plan, Reply> {
    let (source_name, destination_name) = names(call)?;
    let body: Intention = document(call).map_err(crate::http::decode_error)?;
    let intention = Intention { source_name, destination_name, ..writable_fields(body).map_err(invalid)? };
    write(context, call, IntentionChange::Put(Box::new(intention)), WriteAnswer::Boolean)
}

pub(crate) fn delete(context: &Context<'_>, call: &Call, _: &str) -> Result<Plan, Reply> {
    let (source, destination) = names(call)?;
    write(context, call, IntentionChange::Delete { source, destination }, WriteAnswer::Boolean)
}

/// Creates an intention, whose ID the leader generates.
pub(crate) fn create(context: &Context<'_>, call: &Call, _: &str) -> Result<Plan, Reply> {
    options::here(context, call)?;
    let body: Intention = document(call).map_err(|cause| invalid(format!("Failed to decode request body: {cause}")))?;
    if !body.id.is_empty() {
        return Err(invalid("ID must be empty when creating a new intention"));
    }
    if body.destination_name.is_empty() {
        // As in Consul, where no rule can permit a write without a destination.
        return Err(Reply::text(403, "Permission denied"));
    }
    write(context, call, IntentionChange::Create(with_timestamps(context, body, String::new())?), WriteAnswer::Id)
}

pub(crate) fn get_by_id(context: &Context<'_>, call: &Call, id: &str) -> Result<Plan, Reply> {
    enabled(context)?;
    read(context, call, MeshQuery::IntentionById(canonical(id).ok_or_else(|| Reply::text(400, BAD_ID))?))
}

pub(crate) fn update(context: &Context<'_>, call: &Call, id: &str) -> Result<Plan, Reply> {
    let id = written_id(id)?;
    let body = document(call).map_err(crate::http::decode_error)?;
    write(context, call, IntentionChange::Update(with_timestamps(context, body, id)?), WriteAnswer::Id)
}

pub(crate) fn delete_by_id(context: &Context<'_>, call: &Call, id: &str) -> Result<Plan, Reply> {
    write(context, call, IntentionChange::DeleteById(written_id(id)?), WriteAnswer::Boolean)
}

fn write(context: &Context<'_>, call: &Call, change: IntentionChange, answer: WriteAnswer) -> Result<Plan, Reply> {
    options::here(context, call)?;
    enabled(context)?;
    // The command is authorized later too. This early check gives Consul's denial, which names no reason.
    if let Some(destination) = change.destination(context.view.store.config_entries())
        && let Err(right) = context.speaker.may.ask(Access::Write, Resource::Intention, destination)
        && context.view.leading
    {
        return Err(acl::denied(context.speaker, &right, Permission::ReadTersely(Resource::Intention)));
    }
    if let IntentionChange::Put(intention) | IntentionChange::Create(intention) | IntentionChange::Update(intention) =
        &change
    {
        crate::http::id_limit::entry(&intention.source_name)?;
        crate::http::id_limit::entry(&intention.destination_name)?;
    }
    if let IntentionChange::Put(intention) = &change {
        super::support::check(&intention.permissions).map_err(invalid)?;
    }
    Ok(Plan::Write(Command::Mesh(MeshCommand::Intention(change)), answer))
}

/// Clears the fields that the server sets. Refuses `JWT` and `SourcePeer`, as dropping them would widen the intention.
fn writable_fields(body: Intention) -> Result<Intention, &'static str> {
    if body.jwt.is_some() || !body.source_peer.is_empty() {
        return Err("JWT and SourcePeer cannot be set on a single intention; write a service-intentions config entry");
    }
    Ok(Intention { id: String::new(), created_at: String::new(), updated_at: String::new(), ..body })
}

/// Validates an intention that is written by ID, and sets its ID and timestamps.
fn with_timestamps(context: &Context<'_>, body: Intention, id: String) -> Result<Box<Intention>, Reply> {
    body.validate_with_id().map_err(invalid)?;
    let now = wire::rfc3339(context.unix_ms);
    Ok(Box::new(Intention { id, created_at: now.clone(), updated_at: now, ..writable_fields(body).map_err(invalid)? }))
}

fn canonical(id: &str) -> Option<String> {
    session::id(id).map(|id| id.to_string())
}

fn written_id(id: &str) -> Result<String, Reply> {
    canonical(id).ok_or_else(|| invalid(format!("Intention lookup failed: {BAD_ID}")))
}

fn names(call: &Call) -> Result<(String, String), Reply> {
    Ok((bare_name(required(call, "source")?).to_owned(), bare_name(required(call, "destination")?).to_owned()))
}

fn required<'c>(call: &'c Call, name: &str) -> Result<&'c str, Reply> {
    call.params.get(name).ok_or_else(|| invalid(format!("required query parameter '{name}' not set")))
}
