//! What a new secondary datacenter needs from its running primary.

use crate::cli::client::Client;
use crate::cli::verb::CommandError;
use lictor_client::Request;
use lictor_client::bodies::acl::{Link, PolicyDefinition, TokenDefinition};
use lictor_client::rows::Member;
use lictor_dispatch::authorize::REPLICATION_TOKEN;
use lictor_gossip::MemberStatus;
use serde::Serialize;
use serde_json::Value;
use std::net::SocketAddr;

const POLICY: &str = "datacenter-replication";
const RULES: &str = "acl = \"write\"";

/// The addresses and secrets with which a secondary joins its primary. Has no `Debug`, because of the secrets.
pub(super) struct Access {
    /// The WAN gossip addresses of the primary's servers.
    pub(super) join: Vec<SocketAddr>,
    pub(super) gossip_key: String,
    pub(super) replication_token: String,
}

/// Collects a new secondary's `Access` from the primary. The replication token is created last, after all reads.
pub(super) fn grant_access(client: &Client, primary: &str, secondary: &str) -> Result<Access, CommandError> {
    let replication = client.find::<Value>("/v1/operator/replication", &[]);
    match replication.map_err(CommandError::context("Error reading the state of replication"))? {
        None => {
            return Err(CommandError::Refused(format!("{primary} runs a release without WAN federation: upgrade it")));
        }
        Some(status) if status["Enabled"] == true => {
            return Err(CommandError::Refused(format!(
                "{primary} is itself a secondary: use the folder of its primary, or configure the servers by hand"
            )));
        }
        Some(_) => {}
    }
    let join = wan_addresses(client, primary, secondary)?;
    let rings = client.send_ok(keyring_request()).map_err(CommandError::context("Error reading the gossip key"))?;
    let gossip_key = gossip_key(&rings.json()?)?;
    let replication_token = replication_token(client, &replication_policy(client)?, secondary)?;
    Ok(Access { join, gossip_key, replication_token })
}

/// Recreates a stalled secondary's replication token with the same secret. Returns whether anything was missing.
pub(super) fn restore_access(client: &Client, secondary: &str, secret: &str) -> Result<bool, CommandError> {
    let tokens =
        client.get::<Vec<Value>>("/v1/acl/tokens", &[]).map_err(CommandError::context("Error listing tokens"))?;
    let existing = tokens.iter().find(|token| token["SecretID"] == secret);
    let has_rules = existing.is_some_and(|token| ["Policies", "Roles"].iter().any(|key| token[key].get(0).is_some()));
    // Only a refused secondary is repaired: a working one may have got another token because this secret leaked.
    if has_rules || !is_refused(client, secondary)? {
        return Ok(false);
    }
    let token =
        TokenDefinition { secret: secret.to_owned(), ..token_definition(secondary, &replication_policy(client)?) };
    create(
        client,
        &existing.map_or_else(|| "token".to_owned(), |old| format!("token/{}", text(&old["AccessorID"]))),
        &token,
    )?;
    Ok(true)
}

/// Whether the primary refuses a secondary's replication token. Polls for 12 s, since the primary reports it late.
fn is_refused(client: &Client, secondary: &str) -> Result<bool, CommandError> {
    for _ in 0..12 {
        let status: Value = client.get("/v1/operator/replication", &[])?;
        let mut all = status["Secondaries"].as_array().into_iter().flatten();
        // Servers report the problem only as text, which names the setting at fault.
        let blames_token = |report: &Value| text(&report["Problem"]).contains("acl.tokens.replication");
        if all.any(|report| report["Datacenter"] == secondary && blames_token(report)) {
            return Ok(true);
        }
        client.block_on(async { tokio::time::sleep(std::time::Duration::from_secs(1)).await });
    }
    Ok(false)
}

/// The replication token of a secondary. `policy` is the ID of the replication policy.
fn token_definition(secondary: &str, policy: &str) -> TokenDefinition {
    let policies = vec![Link { id: policy.to_owned(), ..Link::default() }];
    TokenDefinition { description: format!("{REPLICATION_TOKEN}{secondary}"), policies, ..TokenDefinition::default() }
}

fn wan_addresses(client: &Client, primary: &str, secondary: &str) -> Result<Vec<SocketAddr>, CommandError> {
    let members = client.get::<Option<Vec<Member>>>("/v1/agent/members", &[("wan", "1".to_owned())]);
    let mut members = members.map_err(CommandError::context("Error listing the WAN members"))?.unwrap_or_default();
    members.retain(|member| member.status != MemberStatus::Left.code());
    if members.iter().any(|member| member.tag("dc") == secondary) {
        return Err(CommandError::Refused(format!(
            "{primary} already knows a datacenter {secondary}: choose another name"
        )));
    }
    let address = |member: &Member| Some(SocketAddr::new(member.addr.parse().ok()?, member.port));
    let addresses: Vec<_> = members.iter().filter(|member| member.tag("dc") == primary).filter_map(address).collect();
    if addresses.is_empty() {
        return Err(CommandError::Refused(format!(
            "the agent lists no WAN member of {primary}: use a management token, and a server whose ports.serf_wan is open"
        )));
    }
    Ok(addresses)
}

pub(super) fn keyring_request() -> Request {
    Request::get("/v1/operator/keyring").query("local-only", "true")
}

/// The gossip key in use according to a keyring response. After a rotation, it differs from the key in the folder.
pub(super) fn gossip_key(rings: &Value) -> Result<String, CommandError> {
    let lan = rings
        .as_array()
        .into_iter()
        .flatten()
        .filter(|ring| ring["WAN"] == false)
        .filter_map(|ring| ring["PrimaryKeys"].as_object());
    match lan.flat_map(|keys| keys.keys()).collect::<Vec<_>>()[..] {
        [key] => Ok(key.clone()),
        _ => Err(CommandError::Refused("the members do not use one gossip key: run lictor keyring -rotate".to_owned())),
    }
}

/// The ID of the policy that all secondaries share. It applies everywhere, because another datacenter may become the primary.
fn replication_policy(client: &Client) -> Result<String, CommandError> {
    let existing = client.find::<Value>(&format!("/v1/acl/policy/name/{POLICY}"), &[]);
    let policy = match existing.map_err(CommandError::context("Error reading the replication policy"))? {
        Some(policy) => policy,
        None => {
            let policy = PolicyDefinition {
                name: POLICY.to_owned(),
                description: "Lets secondary datacenters copy this one".to_owned(),
                rules: RULES.to_owned(),
                ..PolicyDefinition::default()
            };
            create(client, "policy", &policy)?
        }
    };
    if text(&policy["Rules"]).trim() != RULES {
        return Err(CommandError::Refused(format!("the policy {POLICY} has other rules than {RULES}: rename it")));
    }
    Ok(text(&policy["ID"]))
}

/// The secret of the secondary's replication token, which is created unless an earlier attempt has done so.
fn replication_token(client: &Client, policy: &str, secondary: &str) -> Result<String, CommandError> {
    let definition = token_definition(secondary, policy);
    let tokens = client.get::<Vec<Value>>("/v1/acl/tokens", &[("policy", policy.to_owned())]);
    let tokens = tokens.map_err(CommandError::context("Error listing tokens"))?;
    let token = match tokens.iter().find(|token| token["Description"] == definition.description) {
        Some(token) => client
            .get(&format!("/v1/acl/token/{}", text(&token["AccessorID"])), &[])
            .map_err(CommandError::context("Error reading the replication token"))?,
        None => create(client, "token", &definition)?,
    };
    let secret = text(&token["SecretID"]);
    if secret.parse::<uuid::Uuid>().is_err() {
        return Err(CommandError::refused("the replication token's secret is hidden: use a management token"));
    }
    Ok(secret)
}

fn create(client: &Client, kind: &str, row: &impl Serialize) -> Result<Value, CommandError> {
    let created = client.send_ok(Request::put(&format!("/v1/acl/{kind}")).json(row));
    created
        .and_then(|response| response.json())
        .map_err(CommandError::context(format!("Error creating the replication {kind}")))
}

fn text(value: &Value) -> String {
    value.as_str().unwrap_or_default().to_owned()
}
