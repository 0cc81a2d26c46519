//! `/v1/query/...`: prepared queries, and their execution.

use super::handler::checked_object;
use super::openapi::body::QueryDefinition;
use super::wire::WireQuery;
use super::{Context, decode_error, kv, options, parse_body, session};
use crate::call::{Call, Plan, Reply, WriteAnswer};
use lictor_base::boolean::parse_bool;
use lictor_base::json::{BadField, Object};
use lictor_base::time::parse_duration;
use lictor_catalog::model::{Failover, FailoverTarget, ServiceQuery, Template, Ttl};
use lictor_catalog::{Command, Execution, PreparedCommand, PreparedQuery, Query};
use lictor_local::meta::validate_meta;
use serde_json::{Value, json};
use uuid::Uuid;

/// Shown instead of a token that the client may not see; never a real token.
const REDACTED_TOKEN: &str = "<hidden>";

pub(crate) fn list(context: &Context<'_>, call: &Call, _: &str) -> Result<Plan, Reply> {
    options::read(context, call, Query::PreparedQueries)
}

/// The leader generates the id.
pub(crate) fn create(context: &Context<'_>, call: &Call, _: &str) -> Result<Plan, Reply> {
    options::here(context, call)?;
    let value = parse_body::<QueryDefinition>(call)?;
    let object = Object::of(&value).map_err(decode_error)?;
    if !object.string("ID").map_err(decode_error)?.is_empty() {
        return Err(Reply::text(500, "ID must be empty when creating a new prepared query"));
    }
    let query = Box::new(definition(&object)?);
    Ok(Plan::Write(Command::Prepared(PreparedCommand::Create(query)), WriteAnswer::Id))
}

/// Validates a definition as far as that needs no catalog, and returns it as a read would show it.
pub fn normalize(body: &Value) -> Result<Value, Reply> {
    let query = definition(&checked_object::<QueryDefinition>(body)?)?;
    Ok(json!(WireQuery::from(&query)))
}

/// The id in the path is used; the one in the body is ignored.
pub(crate) fn update(context: &Context<'_>, call: &Call, rest: &str) -> Result<Plan, Reply> {
    options::here(context, call)?;
    let id = id_to_modify(rest)?;
    let value = parse_body::<QueryDefinition>(call)?;
    let object = Object::of(&value).map_err(decode_error)?;
    let query = Box::new(PreparedQuery { id, ..definition(&object)? });
    Ok(Plan::Write(Command::Prepared(PreparedCommand::Update(query)), WriteAnswer::Empty))
}

pub(crate) fn delete(context: &Context<'_>, call: &Call, rest: &str) -> Result<Plan, Reply> {
    options::here(context, call)?;
    let id = id_to_modify(rest)?;
    Ok(Plan::Write(Command::Prepared(PreparedCommand::Delete(id)), WriteAnswer::Empty))
}

pub(crate) fn get(context: &Context<'_>, call: &Call, id: &str) -> Result<Plan, Reply> {
    // No query has the nil id, so text that is not an id finds none.
    options::read(context, call, Query::PreparedQuery { id: session::id(require_id(id)?).unwrap_or_default() })
}

/// The query that would be executed.
pub(crate) fn explain(context: &Context<'_>, call: &Call, name: &str) -> Result<Plan, Reply> {
    reject_template_id(context, name)?;
    options::read_now(context, call, Query::Explain { name: require_id(name)?.to_owned() })
}

/// A template is filled in from the name in the request, so it cannot be executed by its id.
fn reject_template_id(context: &Context<'_>, name: &str) -> Result<(), Reply> {
    let query = session::id(name).and_then(|id| context.view.store.prepared(id));
    match query {
        Some(query) if query.template.prefix_match => {
            Err(Reply::text(500, "prepared query templates can only be resolved up by name, not by ID"))
        }
        _ => Ok(()),
    }
}

pub(crate) fn execute(context: &Context<'_>, call: &Call, name: &str) -> Result<Plan, Reply> {
    reject_template_id(context, name)?;
    let given = |name: &str| call.params.get(name).filter(|text| !text.is_empty());
    let execution = Execution {
        name: require_id(name)?.to_owned(),
        near: given("near").unwrap_or_default().to_owned(),
        agent: context.called_node(call).to_string(),
        source: options::client_address(call),
        connect: given("connect").map(connect).transpose()?.unwrap_or_default(),
        limit: given("limit").map(limit).transpose()?.unwrap_or_default(),
        // Generated when the query is executed.
        seed: 0,
    };
    options::read_now(context, call, Query::Execute(execution))
}

fn connect(text: &str) -> Result<bool, Reply> {
    let bad = || format!("Error parsing 'connect' value: strconv.ParseBool: parsing {text:?}: invalid syntax");
    parse_bool(text).ok_or_else(|| Reply::text(400, bad()))
}

/// Zero or less means no limit.
fn limit(text: &str) -> Result<usize, Reply> {
    let digits = text.strip_prefix(['+', '-']).unwrap_or(text);
    let cause = if !digits.is_empty() && digits.bytes().all(|byte| byte.is_ascii_digit()) {
        "value out of range"
    } else {
        "invalid syntax"
    };
    let bad = |_bad| Reply::text(500, format!("Bad limit: strconv.Atoi: parsing {text:?}: {cause}"));
    text.parse::<i64>().map(|limit| usize::try_from(limit).unwrap_or(0)).map_err(bad)
}

fn require_id(rest: &str) -> Result<&str, Reply> {
    if rest.is_empty() { Err(Reply::text(400, "Missing query ID")) } else { Ok(rest) }
}

/// The id of the query to change.
fn id_to_modify(rest: &str) -> Result<Uuid, Reply> {
    let missing = || Reply::text(500, format!("Cannot modify non-existent prepared query: '{rest}'"));
    session::id(require_id(rest)?).ok_or_else(missing)
}

fn invalid(cause: impl std::fmt::Display) -> Reply {
    Reply::text(500, format!("Invalid prepared query: {cause}"))
}

/// Reads and validates a definition without its id. The store checks whether it fits the rest of the catalog.
fn definition(object: &Object<'_>) -> Result<PreparedQuery, Reply> {
    super::expansion::template(object)?;
    let name = object.string("Name").map_err(decode_error)?;
    let session = object.string("Session").map_err(decode_error)?;
    let token = object.string("Token").map_err(decode_error)?;
    let (kind, template) = template(object).map_err(decode_error)?;
    let (service, nearest) = service(object).map_err(decode_error)?;
    let dns = object.object("DNS").map_err(decode_error)?;
    let ttl = dns.map_or_else(|| Ok(String::new()), |dns| dns.string("TTL")).map_err(decode_error)?;

    if name.is_empty() && kind.is_empty() && session.is_empty() {
        return Err(invalid("Must be bound to a session"));
    }
    if token == REDACTED_TOKEN {
        let what = "it looks like a query definition with a redacted token was submitted";
        return Err(invalid(format!("Bad Token '{token}', {what}")));
    }
    if name.len() > PreparedQuery::NAME_MAX {
        return Err(invalid(format!("Name is longer than {} bytes", PreparedQuery::NAME_MAX)));
    }
    let nearest = validate_service(&service, nearest)?;

    let query = PreparedQuery {
        name,
        session: bound_session(&session)?,
        token,
        template,
        service: ServiceQuery { failover: Failover { nearest, ..service.failover }, ..service },
        dns_ttl: dns_ttl(ttl)?,
        ..PreparedQuery::default()
    };

    if !kind.is_empty() && kind != "name_prefix_match" {
        return Err(kv::not_applied(format!("failed compiling template: Bad Template.Type '{kind}'")));
    }
    match query.rendered(&query.name) {
        Ok(_) => Ok(query),
        Err(bad) => Err(kv::not_applied(format!("failed compiling template: {bad}"))),
    }
}

/// Validates the service of a query; returns the number of nearest datacenters for failover.
fn validate_service(service: &ServiceQuery, nearest: i64) -> Result<u32, Reply> {
    if service.service.is_empty() {
        return Err(invalid("Must provide a Service name to query"));
    }
    if nearest < 0 {
        return Err(invalid(format!("Bad NearestN '{nearest}', must be >= 0")));
    }
    let failover = &service.failover;
    if (nearest != 0 || !failover.datacenters.is_empty()) && !failover.targets.is_empty() {
        return Err(invalid("Targets cannot be populated with NearestN or Datacenters"));
    }
    validate_meta(&service.node_meta, true).map_err(invalid)?;
    Ok(u32::try_from(nearest).unwrap_or(u32::MAX))
}

/// The type of the template, and its other settings.
pub fn template(object: &Object<'_>) -> Result<(String, Template), BadField> {
    let Some(object) = object.object("Template")? else { return Ok(Default::default()) };
    let regexp = object.string("Regexp")?;
    let remove_empty_tags = object.boolean("RemoveEmptyTags")?;
    let kind = object.string("Type")?;
    let template = Template { prefix_match: !kind.is_empty(), regexp, remove_empty_tags };
    Ok((kind, template))
}

/// The service, and `NearestN` as given.
pub fn service(object: &Object<'_>) -> Result<(ServiceQuery, i64), BadField> {
    let Some(object) = object.object("Service")? else { return Ok(Default::default()) };
    let (failover, nearest) = failover(&object)?;
    let service = ServiceQuery {
        service: object.string("Service")?,
        failover,
        only_passing: object.boolean("OnlyPassing")?,
        ignore_checks: object.strings("IgnoreCheckIDs")?,
        near: object.string("Near")?,
        tags: object.strings("Tags")?,
        node_meta: object.string_map("NodeMeta")?,
        service_meta: object.string_map("ServiceMeta")?,
        connect: object.boolean("Connect")?,
    };
    Ok((service, nearest))
}

fn failover(service: &Object<'_>) -> Result<(Failover, i64), BadField> {
    let Some(object) = service.object("Failover")? else { return Ok(Default::default()) };
    let target = |target: Object<'_>| {
        Ok(FailoverTarget { peer: target.string("Peer")?, datacenter: target.string("Datacenter")? })
    };
    let targets = object.objects("Targets")?.into_iter().map(target).collect::<Result<_, _>>()?;
    let failover = Failover { nearest: 0, datacenters: object.strings("Datacenters")?, targets };
    Ok((failover, object.integer("NearestN")?.unwrap_or_default()))
}

fn bound_session(session: &str) -> Result<Option<Uuid>, Reply> {
    if session.is_empty() {
        return Ok(None);
    }
    session::holder(session).map(Some).map_err(kv::not_applied)
}

fn dns_ttl(text: String) -> Result<Ttl, Reply> {
    if text.is_empty() {
        return Ok(Ttl::default());
    }
    if let Some(Ok(span)) = text.strip_prefix('-').map(parse_duration)
        && !span.is_zero()
    {
        return Err(invalid(format!("DNS TTL '-{}', must be >=0", span.as_nanos())));
    }
    let span = parse_duration(&text).map_err(|bad| invalid(format!("Bad DNS TTL '{text}': {bad}")))?;
    Ok(Ttl { span, text })
}
