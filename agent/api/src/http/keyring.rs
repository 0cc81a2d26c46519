//! `/v1/operator/keyring`: the keys of gossip, which can be changed while all agents run.

use super::handler::body;
use super::openapi::body::GossipKey;
use super::{Context, options, wire};
use crate::call::{Act, Call, Method, Plan, Reply};
use base64::engine::general_purpose::STANDARD;
use base64::{DecodeError, Engine as _};
use lictor_base::json::Object;
use lictor_config::facts::Facts;
use lictor_core::effect::Holder;
use lictor_gossip::{Key, KeyOrder};
use schemars::JsonSchema;
use serde::Serialize;
use std::collections::BTreeMap;

/// The keys of the servers or of all members of a datacenter, with how many have them.
#[derive(JsonSchema, Serialize)]
#[schemars(rename = "Keyring")]
#[serde(rename_all = "PascalCase")]
pub(super) struct Ring {
    /// Whether these are the keys for other datacenters. They are the same, on servers alone.
    #[serde(rename = "WAN")]
    wan: bool,
    datacenter: String,
    segment: &'static str,
    keys: BTreeMap<String, usize>,
    primary_keys: BTreeMap<String, usize>,
    num_nodes: usize,
}

pub fn list(context: &Context<'_>, call: &Call, _: &str) -> Result<Plan, Reply> {
    options::here(context, call)?;
    relay_factor(call)?;
    Ok(Plan::Act(Act::Keys(KeyOrder::List)))
}

/// Installs a key (POST), seals with it (PUT), or removes it (DELETE).
pub fn change(context: &Context<'_>, call: &Call, _: &str) -> Result<Plan, Reply> {
    options::here(context, call)?;
    relay_factor(call)?;
    if call.params.has("local-only") {
        return Err(Reply::text(400, "Invalid use of local-only: local-only can only be set for list requests"));
    }
    let value = body::<GossipKey>(call)?;
    let text = Object::of(&value).and_then(|object| object.string("Key")).map_err(super::handler::undecodable)?;
    let key = lictor_config::encoding::base64(&text).map(Key::from).map_err(|error| {
        let problem = format!("illegal base64 data at input byte {}", place(&error));
        let pools =
            [true, false].map(|wan| format!("{} error: {problem}", pool(wan, &context.facts.config.datacenter)));
        failed(&pools)
    })?;
    Ok(Plan::Act(Act::Keys(match call.method {
        Method::Post => KeyOrder::Install(key),
        Method::Delete => KeyOrder::Remove(key),
        _ => KeyOrder::Use(key),
    })))
}

/// Where Go finds the mistake.
const fn place(error: &DecodeError) -> usize {
    match *error {
        DecodeError::InvalidByte(place, _) | DecodeError::InvalidLastSymbol { offset: place, .. } => place,
        DecodeError::InvalidLength(length) => length / 4 * 4,
        DecodeError::InvalidPadding => 0,
    }
}

/// `?relay-factor=` has no effect, as members are asked directly.
fn relay_factor(call: &Call) -> Result<(), Reply> {
    let Some(text) = call.params.get("relay-factor").filter(|text| !text.is_empty()) else { return Ok(()) };
    let bad =
        |_bad| Reply::text(400, format!("Error parsing relay factor: strconv.Atoi: parsing {text:?}: invalid syntax"));
    match text.parse::<i64>().map_err(bad)? {
        0..=5 => Ok(()),
        _ => Err(Reply::text(400, "Invalid relay-factor: Relay factor must be in range: [0, 5]")),
    }
}

/// What Consul calls the servers of all datacenters, and the members of one.
fn pool(wan: bool, datacenter: &str) -> String {
    if wan { "WAN".to_owned() } else { format!("{datacenter} (LAN)") }
}

fn failed(problems: &[String]) -> Reply {
    let lines: String = problems.iter().map(|problem| format!("\n\t* {problem}")).collect();
    Reply::text(500, format!("{} errors occurred:{lines}\n\n", problems.len()))
}

/// The answer to an order: the keys of a list, nothing, or who did not do it.
#[must_use]
pub fn told(holders: &[Holder], listed: bool, facts: &Facts, call: &Call) -> Reply {
    let datacenter = &facts.config.datacenter;
    let pools: &[bool] = if call.params.has("local-only") { &[false] } else { &[true, false] };
    let members = |wan: bool| holders.iter().filter(move |holder| !wan || holder.is_server);
    let mut problems = Vec::new();
    for wan in pools {
        let refused: Vec<String> = members(*wan)
            .filter_map(|holder| {
                let place = if *wan { format!(".{datacenter}") } else { String::new() };
                holder.keys.as_ref().err().map(|why| format!("{}{place}: {why}", holder.name))
            })
            .collect();
        if !refused.is_empty() {
            let (some, all) = (refused.len(), members(*wan).count());
            problems.push(format!("{} error: {some}/{all} nodes reported failure", pool(*wan, datacenter)));
            problems.extend(refused);
        }
    }
    if !problems.is_empty() {
        return failed(&problems);
    }
    if !listed {
        return Reply::empty(200);
    }
    let ring = |wan: &bool| {
        let mut ring = Ring {
            wan: *wan,
            datacenter: datacenter.clone(),
            segment: "",
            keys: BTreeMap::new(),
            primary_keys: BTreeMap::new(),
            num_nodes: members(*wan).count(),
        };
        for keys in members(*wan).filter_map(|holder| holder.keys.as_ref().ok()) {
            let mut names = keys.iter().map(|key| STANDARD.encode(key.reveal()));
            if let Some(first) = names.next() {
                *ring.primary_keys.entry(first.clone()).or_default() += 1;
                *ring.keys.entry(first).or_default() += 1;
            }
            names.for_each(|name| *ring.keys.entry(name).or_default() += 1);
        }
        ring
    };
    Reply::json(wire::shown(&pools.iter().map(ring).collect::<Vec<_>>(), super::pretty(facts, call)))
}
