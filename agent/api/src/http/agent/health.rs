//! The health of the agent's own services, with status codes that load balancers understand.

use crate::call::{Call, Plan, Reply};
use crate::http::Context;
use crate::http::wire::{self, AgentService, WireCheck};
use lictor_catalog::acl::{Access, Resource};
use lictor_catalog::{Check, Service, Status};
use schemars::JsonSchema;
use serde::Serialize;
use std::collections::BTreeMap;

#[derive(JsonSchema, Serialize)]
#[schemars(rename = "ServiceHealth")]
#[serde(rename_all = "PascalCase")]
pub(in crate::http) struct Fare<'a> {
    aggregated_status: &'static str,
    service: Option<AgentService<'a>>,
    checks: Option<Vec<WireCheck<'a>>>,
}

/// The combined status of several checks; maintenance outweighs all others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Verdict {
    Checks(Status),
    Maintenance,
}

impl Verdict {
    fn of<'a>(checks: impl Iterator<Item = &'a Check>) -> Self {
        checks.fold(Self::Checks(Status::Passing), |worst, check| match worst {
            Self::Maintenance => worst,
            _ if check.id.is_maintenance() => Self::Maintenance,
            Self::Checks(status) => Self::Checks(status.max(check.status)),
        })
    }

    const fn word(self) -> &'static str {
        match self {
            Self::Checks(status) => status.as_str(),
            Self::Maintenance => "maintenance",
        }
    }

    const fn code(self) -> u16 {
        match self {
            Self::Checks(Status::Passing) => 200,
            Self::Checks(Status::Warning) => 429,
            Self::Checks(Status::Critical) | Self::Maintenance => 503,
        }
    }
}

/// The checks of these instances by their IDs, and those of the node under the empty one.
type ChecksByInstance<'a> = BTreeMap<&'a str, Vec<&'a Check>>;

fn checks_of<'a>(context: &Context<'a>, instances: impl Iterator<Item = &'a Service>) -> ChecksByInstance<'a> {
    let ids = instances.map(|instance| &*instance.id).chain([""]);
    let mut groups = ChecksByInstance::from_iter(ids.map(|id| (id, Vec::new())));
    for check in context.local.checks.values() {
        if let Some(group) = groups.get_mut(&*check.service_id) {
            group.push(check);
        }
    }
    groups
}

fn fare<'a>(context: &Context<'a>, service: &'a Service, groups: &ChecksByInstance<'a>) -> (Verdict, Fare<'a>) {
    let mut checks = Vec::from_iter(["", &service.id].into_iter().filter_map(|id| groups.get(id)).flatten().copied());
    checks.sort_unstable_by_key(|check| &check.id);
    let verdict = Verdict::of(checks.iter().copied());
    let fare = Fare {
        aggregated_status: verdict.word(),
        service: Some(AgentService::of(service, &context.facts.config.datacenter, "")),
        checks: Some(checks.into_iter().map(WireCheck::from).collect()),
    };
    (verdict, fare)
}

/// Whether the client wants plain text, by its `Accept` header or `?format=text`.
fn plain(call: &Call) -> bool {
    call.accept.starts_with("text/plain") || call.params.get("format") == Some("text")
}

/// The status code and its word; the whole answer as JSON unless the client wants plain text.
fn answer<T: Serialize>(context: &Context<'_>, call: &Call, code: u16, words: String, whole: &T) -> Plan {
    let mut reply = if plain(call) {
        Reply::empty(code).with("content-type", "text/plain").body(words.clone())
    } else {
        wire::reply(context, call, whole)
    };
    reply.status = code;
    Plan::Answer(reply.with("x-consul-reason", words))
}

pub(crate) fn by_id(context: &Context<'_>, call: &Call, id: &str) -> Result<Plan, Reply> {
    if id.is_empty() {
        return Err(Reply::text(400, "Missing serviceID"));
    }
    Ok(match context.local.services.get(id) {
        Some(service) => {
            context.require(Access::Read, Resource::Service, &service.name)?;
            let (verdict, fare) = fare(context, service, &checks_of(context, std::iter::once(&**service)));
            answer(context, call, verdict.code(), verdict.word().to_owned(), &fare)
        }
        None => {
            let fare = Fare { aggregated_status: Status::Critical.as_str(), service: None, checks: None };
            answer(context, call, 404, format!("ServiceId {id} not found"), &fare)
        }
    })
}

/// All instances of a service on this agent; the worst one decides the code.
pub(crate) fn by_name(context: &Context<'_>, call: &Call, name: &str) -> Result<Plan, Reply> {
    if name.is_empty() {
        return Err(Reply::text(400, "Missing service Name"));
    }
    let instances = context.local.services.values().map(|service| &**service).filter(|service| &*service.name == name);
    let checks = checks_of(context, instances.clone());
    let (verdicts, fares): (Vec<_>, Vec<_>) = instances.map(|service| fare(context, service, &checks)).unzip();
    // If several are equally bad, the first decides the word.
    let worst = verdicts.into_iter().reduce(|worst, next| if next.code() > worst.code() { next } else { worst });
    let (code, words) = match worst {
        Some(verdict) => (verdict.code(), verdict.word().to_owned()),
        None => (404, format!("ServiceName {name} Not Found")),
    };
    Ok(answer(context, call, code, words, &fares))
}
