//! `/v1/operator/keyring`: lists and rotates the gossip keys of a running cluster.

use super::handler::parse_body;
use super::{Context, options, wan, wire};
use crate::call::{AgentAction, Call, Method, Plan, Reply, WanTopic};
use base64::engine::general_purpose::STANDARD;
use base64::{DecodeError, Engine as _};
use lictor_bodies::operator::GossipKey;
use lictor_config::facts::Facts;
use lictor_core::effect::KeyringReport;
use lictor_gossip::{Key, KeyringOperation};
use schemars::JsonSchema;
use serde::Serialize;
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::fmt::Display;

/// Consul's name for the gossip pool of the servers of all datacenters.
const WAN: &str = "WAN";

/// The keys of the servers or of all members of a datacenter, with how many have them.
#[derive(JsonSchema, Serialize)]
#[schemars(rename = "Keyring")]
#[serde(rename_all = "PascalCase")]
pub(super) struct Keyring {
    /// Whether this is the WAN keyring, which has the same keys but covers only servers.
    #[serde(rename = "WAN")]
    wan: bool,
    datacenter: String,
    segment: &'static str,
    keys: BTreeMap<String, usize>,
    primary_keys: BTreeMap<String, usize>,
    num_nodes: usize,
}

pub(crate) fn list(context: &Context<'_>, call: &Call, rest: &str) -> Result<Plan, Reply> {
    change(context, call, rest)
}

/// Lists the keys (GET), installs one (POST), makes it the primary key (PUT), or removes it (DELETE).
pub(crate) fn change(context: &Context<'_>, call: &Call, _: &str) -> Result<Plan, Reply> {
    if wan::is_federated(context) && !call.params.has("local-only") {
        return Ok(wan::topic(WanTopic::Keys));
    }
    options::here(context, call)?;
    Ok(Plan::Act(AgentAction::Keys(parse_operation(call, std::slice::from_ref(&context.facts.config.datacenter))?)))
}

/// Parses the key operation of a request. `datacenters` only appear in error texts.
pub fn parse_operation(call: &Call, datacenters: &[String]) -> Result<KeyringOperation, Reply> {
    relay_factor(call)?;
    if call.method == Method::Get {
        return Ok(KeyringOperation::List);
    }
    if call.params.has("local-only") {
        return Err(Reply::text(400, "Invalid use of local-only: local-only can only be set for list requests"));
    }

    let GossipKey { key: text } = parse_body(call)?;
    let key = lictor_config::encoding::base64(&text).map(Key::from).map_err(|error| {
        let problem = |pool| format!("{pool} error: illegal base64 data at input byte {}", error_offset(&error));
        let pools = std::iter::once(WAN.to_owned()).chain(datacenters.iter().map(|datacenter| lan(datacenter)));
        error_reply(&pools.map(problem).collect::<Vec<_>>())
    })?;

    Ok(match call.method {
        Method::Post => KeyringOperation::Install(key),
        Method::Delete => KeyringOperation::Remove(key),
        _ => KeyringOperation::Use(key),
    })
}

/// The offset that Go reports for invalid base64.
const fn error_offset(error: &DecodeError) -> usize {
    match *error {
        DecodeError::InvalidByte(offset, _) | DecodeError::InvalidLastSymbol { offset, .. } => offset,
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

/// Consul's name for the gossip pool of one datacenter.
fn lan(datacenter: &str) -> String {
    format!("{datacenter} (LAN)")
}

fn error_reply(errors: &[String]) -> Reply {
    let lines: String = errors.iter().map(|problem| format!("\n\t* {problem}")).collect();
    Reply::text(500, format!("{} errors occurred:{lines}\n\n", errors.len()))
}

/// The results of a key operation at the members of one datacenter, or why it could not be reached.
pub struct PoolResults<E> {
    pub datacenter: String,
    pub holders: Result<Vec<KeyringReport>, E>,
}

impl<E> PoolResults<E> {
    pub fn is_complete(&self) -> bool {
        self.holders.as_ref().is_ok_and(|holders| holders.iter().all(|holder| holder.keys.is_ok()))
    }
}

/// The response to a key operation: the keys if `listed`, an empty body otherwise, or the members that failed.
pub fn keyring_response(holders: &[KeyringReport], listed: bool, facts: &Facts, call: &Call) -> Reply {
    let own = PoolResults::<Infallible> { datacenter: facts.config.datacenter.clone(), holders: Ok(holders.to_vec()) };
    merged_response(&[own], listed, facts, call)
}

/// As [`keyring_response`]. A list leaves out the datacenters that could not be reached, and names them in a header.
pub fn merged_response(pools: &[PoolResults<impl Display>], listed: bool, facts: &Facts, call: &Call) -> Reply {
    let reached = pools.iter().filter_map(|pool| Some((pool.datacenter.as_str(), pool.holders.as_ref().ok()?)));
    let servers = reached.clone().flat_map(|(datacenter, holders)| {
        let in_wan = move |holder: &KeyringReport| KeyringReport {
            name: format!("{}.{datacenter}", holder.name).into(),
            ..holder.clone()
        };
        holders.iter().filter(|holder| holder.is_server).map(in_wan)
    });
    let servers: Vec<KeyringReport> = servers.collect();

    let has_wan = !call.params.has("local-only") && (!facts.config.server || facts.config.ports.serf_wan.is_some());
    let wan = has_wan.then_some((true, facts.config.datacenter.as_str(), &servers));
    let rings: Vec<_> =
        wan.into_iter().chain(reached.map(|(datacenter, holders)| (false, datacenter, holders))).collect();

    let mut errors: Vec<_> =
        rings.iter().flat_map(|(wan, datacenter, holders)| member_errors(*wan, datacenter, holders)).collect();
    let missing = pools.iter().filter_map(|pool| Some((pool.datacenter.as_str(), pool.holders.as_ref().err()?)));
    if !listed {
        errors.extend(missing.clone().map(|(datacenter, why)| format!("{} error: {why}", lan(datacenter))));
    }
    if !errors.is_empty() {
        return error_reply(&errors);
    }
    if !listed {
        return Reply::empty(200);
    }

    let rings: Vec<_> = rings.into_iter().map(|(wan, datacenter, holders)| ring(wan, datacenter, holders)).collect();
    let reply = Reply::json(wire::shown(&rings, super::pretty(facts, call)));
    wan::with_missing(reply, missing.map(|(datacenter, _)| datacenter))
}

fn member_errors(wan: bool, datacenter: &str, holders: &[KeyringReport]) -> Vec<String> {
    let mut lines: Vec<_> =
        holders.iter().filter_map(|holder| Some(format!("{}: {}", holder.name, holder.keys.as_ref().err()?))).collect();
    if !lines.is_empty() {
        let pool = if wan { WAN.to_owned() } else { lan(datacenter) };
        lines.insert(0, format!("{pool} error: {}/{} nodes reported failure", lines.len(), holders.len()));
    }
    lines
}

fn ring(wan: bool, datacenter: &str, holders: &[KeyringReport]) -> Keyring {
    let mut keys = BTreeMap::new();
    let mut primary_keys = BTreeMap::new();
    for (offset, key) in holders.iter().flat_map(|holder| holder.keys.iter().flatten().enumerate()) {
        let name = STANDARD.encode(key.reveal());
        if offset == 0 {
            *primary_keys.entry(name.clone()).or_default() += 1;
        }
        *keys.entry(name).or_default() += 1;
    }
    Keyring { wan, datacenter: datacenter.to_owned(), segment: "", keys, primary_keys, num_nodes: holders.len() }
}
