//! `secure revoke`: withdraws the access of an invited machine. Its certificate is bound to its agent token.

use super::{connection, folder};
use crate::cli::args::flag_value;
use crate::cli::client::{self, Client};
use crate::cli::verb::{CommandError, Environment, Output};
use clap::parser::ValueSource;
use clap::{Arg, ArgMatches, Command};
use lictor_api::http::wire::read_rfc3339;
use lictor_client::Request;
use lictor_config::flags::switch;
use lictor_dispatch::authorize::DNS_TOKEN;
use lictor_dispatch::port::enrol::AGENT_TOKEN;
use lictor_gossip::MemberStatus;
use lictor_runtime::os::clock;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

/// How long a machine may take from its enrolment to its join.
const JOIN_TIME_MS: u64 = 60_000;
const REMAINING: &str = "\
==> The machine still knows the gossip key: cut it off the network, then replace the key with lictor keyring
==> It still knows the tokens of its services: replace them, and remove them with lictor acl token delete
";
const SHARED_DNS_TOKEN: &str = "\
==> It had no DNS token of its own, so it may know the servers': replace acl.tokens.dns. If an earlier release issued its
    certificate, that is accepted until it expires
";

pub(crate) fn arguments(command: Command) -> Command {
    let node = Arg::new("node").value_name("NODE").help("Name of the client agent");
    let gone = switch("gone", "Instead of one node: all invited machines that neither the catalog nor gossip knows");
    let dry_run = switch("dry-run", "With -gone: only list them");
    client::options(command.args([node, gone, dry_run, folder::datacenter_flag(), folder::flag()])).after_help(
        "Deletes the node's tokens, which invalidates its certificate, and removes it from the cluster. If the folder exists, \
         its servers, CA and management token are the defaults of the HTTP API options.",
    )
}

pub(crate) fn run(matches: &ArgMatches, environment: &Environment) -> Result<Output, CommandError> {
    let gone = matches.get_one::<bool>("gone") == Some(&true);
    let dry_run = matches.get_one::<bool>("dry-run") == Some(&true);
    if gone && flag_value(matches, "node").is_none() {
        let (client, datacenter) = connect(matches, environment)?;
        return revoke_gone(&client, &datacenter, dry_run);
    }
    if gone || dry_run {
        return Err(CommandError::Usage("Give either a node, or -gone with or without -dry-run".to_owned()));
    }
    let node = flag_value(matches, "node")
        .ok_or_else(|| CommandError::Usage("Name the node: lictor secure revoke NODE".to_owned()))?;
    let (client, datacenter) = connect(matches, environment)?;
    let mut tokens: Vec<Value> =
        client.get("/v1/acl/tokens", &[]).map_err(CommandError::context("Error listing tokens"))?;
    tokens.retain(|token| !is_foreign(token, &datacenter));
    let described = |kind: &str| -> Vec<&Value> {
        let description = format!("{kind} {node:?}");
        tokens.iter().filter(|token| is(&token["Description"], &description)).collect()
    };
    let agent_tokens = described(AGENT_TOKEN);
    let dns_tokens = described(DNS_TOKEN);
    let registration: Value = client.get(&format!("/v1/catalog/node/{}", client::escape(&node)), &[])?;
    let members: Vec<Value> = client.get("/v1/agent/members", &[])?;
    let member = members.iter().find(|member| is(&member["Name"], &node));
    if agent_tokens.is_empty() && dns_tokens.is_empty() {
        if registration.is_null() && member.is_none() {
            return Err(CommandError::Refused(format!(
                "no node, member or token is named {node:?}: see lictor members"
            )));
        }
        if !registration["Services"]["consul"].is_null() {
            return Err(CommandError::Refused(format!(
                "{node:?} is a server, whose certificate is valid until the CA is replaced: see \"A lost machine\" in the manual"
            )));
        }
    }

    // Tokens first, so that the agent cannot register again.
    let mut report = String::new();
    for token in agent_tokens.iter().chain(&dns_tokens) {
        delete(&client, token)?;
        report += &format!("==> Deleted token {}\n", accessor(token));
    }
    if agent_tokens.is_empty() {
        report += "==> It has no token from an invitation: if you gave it one by hand, delete that\n";
    }
    report += &remove(&client, &node, member)?;
    for token in tokens.iter().filter(|token| !agent_tokens.contains(token)) {
        if token["NodeIdentities"].as_array().into_iter().flatten().any(|identity| is(&identity["NodeName"], &node)) {
            report += &format!("==> Token {} also has its node identity, and was not deleted\n", accessor(token));
        }
    }
    report += REMAINING;
    if dns_tokens.len() < agent_tokens.len() {
        report += SHARED_DNS_TOKEN;
    }
    Ok(Output::text(report))
}

fn delete(client: &Client, token: &Value) -> Result<(), CommandError> {
    let path = format!("/v1/acl/token/{}", accessor(token));
    client.send_ok(Request::delete(&path)).map(drop).map_err(CommandError::context("Error deleting a token"))
}

fn revoke_gone(client: &Client, datacenter: &str, dry_run: bool) -> Result<Output, CommandError> {
    let tokens: Vec<Value> =
        client.get("/v1/acl/tokens", &[]).map_err(CommandError::context("Error listing tokens"))?;
    let mut present = BTreeSet::new();
    for (path, field) in [("/v1/catalog/nodes", "Node"), ("/v1/agent/members", "Name")] {
        let response = client.send_ok(Request::get(path).query("consistent", ""))?;
        if response.is_filtered() {
            return Err(CommandError::Refused(
                "Hidden nodes would count as gone: use a token with node:read for all nodes".to_owned(),
            ));
        }
        let rows: Vec<Value> = response.json()?;
        present
            .extend(rows.iter().filter_map(|row| row[field].as_str()).map(|name| format!("{name:?}").to_lowercase()));
    }
    let gone = gone(&tokens, &present, datacenter, clock::unix_ms());
    let mut report = String::new();
    for (node, tokens) in &gone {
        for token in tokens.iter().filter(|_| !dry_run) {
            delete(client, token)?;
        }
        report +=
            &format!("{node}: tokens {}\n", tokens.iter().map(|token| accessor(token)).collect::<Vec<_>>().join(" "));
    }
    let done = if dry_run { "Would revoke" } else { "Revoked" };
    Ok(Output::text(format!("{report}==> {done} the tokens of {} machine(s)\n", gone.len())))
}

/// The tokens of the invited machines that are not `present`, by their quoted names.
fn gone<'a>(
    tokens: &'a [Value],
    present: &BTreeSet<String>,
    datacenter: &str,
    now_ms: u64,
) -> BTreeMap<String, Vec<&'a Value>> {
    let mut gone = BTreeMap::<_, Vec<_>>::new();
    // A global token may be that of a machine in another datacenter.
    let is_own = |token: &&Value| {
        token["Local"] == true || (token["NodeIdentities"].is_array() && !is_foreign(token, datacenter))
    };
    for token in tokens.iter().filter(is_own) {
        let description = token["Description"].as_str().unwrap_or_default();
        let node = [AGENT_TOKEN, DNS_TOKEN].iter().find_map(|kind| description.strip_prefix(kind)?.strip_prefix(' '));
        let node = node.filter(|node| node.starts_with('"') && node.ends_with('"')).map(str::to_lowercase);
        let is_settled = token["CreateTime"]
            .as_str()
            .and_then(read_rfc3339)
            .is_some_and(|created_ms| created_ms + JOIN_TIME_MS < now_ms);
        if let Some(node) = node.filter(|node| is_settled && !present.contains(node)) {
            gone.entry(node).or_default().push(token);
        }
    }
    gone
}

/// Removes the node from the members and the catalog, and reports the result.
fn remove(client: &Client, node: &str, member: Option<&Value>) -> Result<String, CommandError> {
    if member.is_some() {
        let path = format!("/v1/agent/force-leave/{}", client::escape(node));
        let response = client.send_ok(Request::put(&path).query("prune", ""));
        response.map_err(CommandError::context("Error removing the member, after its tokens were deleted"))?;
    }
    let response = client.send_ok(Request::put("/v1/catalog/deregister").json(&json!({"Node": node})));
    response.map_err(CommandError::context("Error deregistering the node, after its tokens were deleted"))?;
    Ok(if member.is_some_and(|member| member["Status"] == MemberStatus::Alive.code()) {
        format!(
            "==> Removed {node} from the catalog. It is a member while it gossips: run this again once it has failed\n"
        )
    } else {
        format!("==> Removed {node} from the catalog and the members\n")
    })
}

/// Node names are not case-sensitive.
fn is(value: &Value, text: &str) -> bool {
    value.as_str().is_some_and(|value| value.to_lowercase() == text.to_lowercase())
}

fn accessor(token: &Value) -> &str {
    token["AccessorID"].as_str().unwrap_or_default()
}

/// A client in the node's datacenter, because only its agents can remove a member, and the name of that datacenter.
fn connect(matches: &ArgMatches, environment: &Environment) -> Result<(Client, String), CommandError> {
    let exists = flag_value(matches, "folder").is_some_and(|path| Path::new(&path).exists());
    let client = if !exists && matches.value_source("folder") == Some(ValueSource::DefaultValue) {
        environment.client(matches)?
    } else {
        connection::connect(matches, environment, &connection::selected(matches, environment)?)?
    };
    let datacenter = connection::datacenter(&client, flag_value(matches, "datacenter").as_deref())?;
    Ok((client, datacenter))
}

/// Whether it is a global token for nodes of other datacenters only, which may have a node of the same name.
fn is_foreign(token: &Value, datacenter: &str) -> bool {
    let identities = token["NodeIdentities"].as_array().map_or(&[][..], Vec::as_slice);
    let is_elsewhere = |identity: &Value| !is(&identity["Datacenter"], datacenter);
    token["Local"] != true && !identities.is_empty() && identities.iter().all(is_elsewhere)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_unedited_tokens_of_absent_machines_of_this_datacenter_are_gone() {
        let token = |kind: &str, node: &str, local: bool, minute: u8| json!({"Description": format!("{kind} {node}"), "Local": local, "CreateTime": format!("1970-01-01T00:0{minute}:00Z")});
        let tokens = [
            token(AGENT_TOKEN, r#""a""#, true, 0),
            token(DNS_TOKEN, r#""A""#, true, 0),
            token(AGENT_TOKEN, r#""Here""#, true, 0),
            token(AGENT_TOKEN, r#""new""#, true, 5),
            token(DNS_TOKEN, r#""far""#, false, 0),
            token(AGENT_TOKEN, r#""b", keep"#, true, 0),
        ];
        let gone = gone(&tokens, &[r#""here""#.to_owned()].into(), "dc1", 310_000);
        assert_eq!(gone, [(r#""a""#.to_owned(), vec![&tokens[0], &tokens[1]])].into());
    }
}
