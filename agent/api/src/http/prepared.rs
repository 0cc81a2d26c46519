//! `/v1/query/...`: prepared queries, and their execution.

use super::handler::{parse_body, parse_document};
use super::wire::WireQuery;
use super::{Context, kv, options, session};
use crate::call::{Call, Plan, Reply, WriteAnswer};
use lictor_base::boolean::parse_bool;
use lictor_base::time::parse_duration;
use lictor_bodies::query::{QueryDefinition, QueryTarget};
use lictor_catalog::model::Ttl;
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
    let body: QueryDefinition = parse_body(call)?;
    if !body.id.is_empty() {
        return Err(Reply::text(500, "ID must be empty when creating a new prepared query"));
    }
    let query = Box::new(definition(body)?);
    Ok(Plan::Write(Command::Prepared(PreparedCommand::Create(query)), WriteAnswer::Id))
}

/// Validates a definition as far as that needs no catalog, and returns it as a read would show it.
pub fn normalize(body: &Value) -> Result<Value, Reply> {
    let query = definition(parse_document(body)?)?;
    Ok(json!(WireQuery::from(&query)))
}

/// The id in the path is used; the one in the body is ignored.
pub(crate) fn update(context: &Context<'_>, call: &Call, rest: &str) -> Result<Plan, Reply> {
    options::here(context, call)?;
    let id = id_to_modify(rest)?;
    let query = Box::new(PreparedQuery { id, ..definition(parse_body(call)?)? });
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

/// Validates a definition without its id. The store checks whether it fits the rest of the catalog.
fn definition(body: QueryDefinition) -> Result<PreparedQuery, Reply> {
    super::expansion::template(&body)?;
    let QueryDefinition { name, session, token, template, service, dns, .. } = body;
    let template = template.unwrap_or_default();
    let kind = template.r#type.clone();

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
    validate_service(&service)?;

    let query = PreparedQuery {
        name,
        session: bound_session(&session)?,
        token,
        template: template.into(),
        service: service.into(),
        dns_ttl: dns_ttl(dns.ttl)?,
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

fn validate_service(service: &QueryTarget) -> Result<(), Reply> {
    let failover = &service.failover;
    let nearest = failover.nearest_n;
    if service.service.is_empty() {
        return Err(invalid("Must provide a Service name to query"));
    }
    if nearest < 0 {
        return Err(invalid(format!("Bad NearestN '{nearest}', must be >= 0")));
    }
    if (nearest != 0 || !failover.datacenters.is_empty()) && !failover.targets.is_empty() {
        return Err(invalid("Targets cannot be populated with NearestN or Datacenters"));
    }
    validate_meta(&service.node_meta, true).map_err(invalid)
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
