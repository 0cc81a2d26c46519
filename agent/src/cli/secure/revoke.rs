//! `secure revoke`: withdraws the access of an invitation or an invited machine, whose certificate is bound to its agent token.

use super::connection::{self, Connector};
use super::folder;
use super::invitations::{self, Inventory};
use crate::cli::args::{flag_value, is_on, repeated_flags, text};
use crate::cli::client::{self, Client};
use crate::cli::nodes;
use crate::cli::verb::{CommandError, Environment, Output};
use clap::{Arg, ArgMatches, Command};
use lictor_api::http::wire::enrolment::{WireInvitation, WireMachine};
use lictor_api::http::wire::read_rfc3339;
use lictor_base::list::short_list;
use lictor_catalog::enrolment::InvitationStatus;
use lictor_catalog::model::folded;
use lictor_client::Request;
use lictor_config::flags::switch;
use lictor_dispatch::authorize::{AGENT_TOKEN, DNS_TOKEN};
use lictor_gossip::MemberStatus;
use lictor_runtime::os::clock;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

/// How long a machine may take from its enrolment to its join.
const JOIN_TIME_MS: u64 = 60_000;
const KNOWS_KEY: &str =
    "==> The machine still knows the gossip key: cut it off the network, then replace the key with lictor keyring\n";
const GROUP_KNOWS_KEY: &str =
    "==> The others still know the gossip key: cut them off the network, then replace the key with lictor keyring\n";
const NO_KEY: &str =
    "==> The invitation gave no gossip key. If the machine gossiped before, replace the key with lictor keyring\n";
const REPEAT_FLAG: &str = "==> If you invite it again, repeat -no-gossip, or it gets the gossip key\n";
const REMAINING: &str =
    "==> If you gave it tokens for its services, replace them, and remove them with lictor acl token delete\n";
const REMAINING_OF_GROUP: &str = "\
==> Check the remaining instances and the config entries of their services, which they could change
==> Their certificates for the mesh are valid until they expire, by default after three days
";
const NO_MEMBERS: &str = "This agent has disable_gossip, and does not know the members: name a server with -http-addr";
const SHARED_DNS_TOKEN: &str = "\
==> It had no DNS token of its own, so it may know the servers': replace acl.tokens.dns. If an earlier release issued its
    certificate, that is accepted until it expires
";

pub(crate) fn arguments(command: Command) -> Command {
    let node = Arg::new("node").value_name("NODE").help("Name of the client agent");
    let command = command.args([
        node,
        switch("gone", "Instead of one node: all machines that neither the catalog nor gossip knows, unless invited with -group or -no-gossip"),
        switch("dry-run", "With -gone: only list them"),
        text("invitation", "ID", "Instead of one node: let no further machine use this invitation"),
        switch("machines", "With -invitation: also delete the tokens and nodes of its machines"),
        folder::datacenter_flag(),
        folder::flag(),
    ]);
    client::options(command).after_help(
        "Deletes the node's tokens, which invalidates its certificate, and removes it from the cluster. If the folder exists, \
         its servers, CA and management token are the defaults of the HTTP API options.",
    )
}

pub(crate) fn run(matches: &ArgMatches, environment: &Environment) -> Result<Output, CommandError> {
    let [gone, dry_run, machines] = ["gone", "dry-run", "machines"].map(|name| is_on(matches, name));
    let flags = repeated_flags(matches);
    let connector = Connector { matches, environment };
    // Only an agent in the node's datacenter can remove a member.
    let connect = || {
        let client = connector.open()?;
        connection::datacenter(&client, flag_value(matches, "datacenter").as_deref()).map(|name| (client, name))
    };
    match (flag_value(matches, "node"), flag_value(matches, "invitation"), gone) {
        (Some(node), None, false) if !dry_run && !machines => {
            let (client, datacenter) = connect()?;
            revoke_node(&client, &datacenter, &node, &flags)
        }
        (None, Some(id), false) if !dry_run => revoke_invitation(&connector.open()?, &id, machines, &flags),
        (None, None, true) if !machines => {
            let (client, datacenter) = connect()?;
            revoke_gone(&client, &datacenter, dry_run)
        }
        (None, None, false) if !dry_run && !machines => {
            Err(CommandError::usage("Name the node: lictor secure revoke NODE"))
        }
        _ => Err(CommandError::usage(
            "Give either a node, or -gone with or without -dry-run, or -invitation with or without -machines",
        )),
    }
}

fn revoke_invitation(client: &Client, id: &str, machines: bool, flags: &str) -> Result<Output, CommandError> {
    let all = invitations::list(client)?;
    // The message omits the ID, since it may be the secret invitation, given by mistake.
    let unknown =
        "-invitation names no stored invitation: give an ID from lictor secure invitations, and its -datacenter";
    let invitation = all.iter().find(|invitation| id.parse() == Ok(invitation.id));
    let invitation = invitation.ok_or_else(|| CommandError::Refused(unknown.to_owned()))?;

    invitations::revoke(client, invitation, machines)?;
    let remainder = if machines && !invitation.group.is_empty() {
        remainder_of_group(invitation, &all, &invitations::machines(client)?, flags)
    } else {
        String::new()
    };

    let consequence = match invitation.machines {
        0 => String::new(),
        count if machines => {
            let key = if invitation.no_gossip { NO_KEY } else { GROUP_KNOWS_KEY };
            format!(
                "==> Deleted the tokens and nodes of its {count} machine(s)\n\
                 ==> Those that have another valid invitation enrol again, at the latest after a restart\n{key}{REMAINING_OF_GROUP}"
            )
        }
        count => format!("==> Its {count} machine(s) keep their access. To end that, repeat this with -machines\n"),
    };
    Ok(Output::text(format!("==> Revoked the invitation {id}\n{consequence}{remainder}")))
}

/// Reports the access that a group keeps through its other invitations. `all` lists the invitations, the oldest first.
fn remainder_of_group(
    revoked: &WireInvitation,
    all: &[WireInvitation],
    machines: &[WireMachine],
    flags: &str,
) -> String {
    let mut report = String::new();
    let mut is_earlier = true;
    for invitation in all.iter().filter(|invitation| invitation.group == revoked.group) {
        let id = invitation.id;
        if id == revoked.id {
            is_earlier = false;
            continue;
        }
        let enrolled = machines.iter().filter(|machine| machine.invitation == id && !machine.accessors.is_empty());
        let names = Vec::from_iter(enrolled.map(|machine| &*machine.node));
        if is_earlier {
            let machines = if names.is_empty() { "none".to_owned() } else { names.join(", ") };
            report += &format!(
                "==> The earlier invitation {id} remains, and is {}. Its machines: {machines}\n    \
                 A stolen machine may be one of them, or have that invitation too. To end that access, run:\n    \
                 lictor secure revoke -invitation={id} -machines{flags}\n",
                invitation.status
            );
        } else if !names.is_empty() {
            report += &format!("==> The machines of the later invitation {id} remain: {}\n", short_list(names.iter()));
        }
    }
    report
}

/// Revokes the node's unused invitations. Returns the report.
fn revoke_unused(client: &Client, inventory: &Inventory, node: &str) -> Result<String, CommandError> {
    let mut report = String::new();
    for invitation in &inventory.invitations {
        if invitation.status == InvitationStatus::Valid.name() && folded(&invitation.node) == folded(node) {
            invitations::revoke(client, invitation, false)?;
            report += &format!("==> Revoked its unused invitation {}\n", invitation.id);
        }
    }
    Ok(report)
}

/// A warning that the node may hold other invitations of its group; empty if it belongs to no group.
fn group_warning(inventory: &Inventory, node: &str, flags: &str) -> String {
    let commands = inventory
        .of_group(node)
        .map(|invitation| format!("    lictor secure revoke -invitation={} -machines{flags}\n", invitation.id));
    let commands: String = commands.collect();
    if commands.is_empty() {
        return commands;
    }
    format!(
        "==> It may have any invitation of its group. If it was stolen, give the group a new one, and run:\n{commands}"
    )
}

fn revoke_node(client: &Client, datacenter: &str, node: &str, flags: &str) -> Result<Output, CommandError> {
    let inventory = Inventory::read(client)?;
    let warning = group_warning(&inventory, node, flags);
    // Invitations are revoked before the tokens are listed, so that no enrolment can create further tokens.
    let mut report = revoke_unused(client, &inventory, node)?;
    let machine = inventory.machines.iter().find(|machine| folded(&machine.node) == folded(node));
    let mut tokens: Vec<Value> =
        client.get("/v1/acl/tokens", &[]).map_err(CommandError::context("Error listing tokens"))?;
    tokens.retain(|token| !is_foreign(token, datacenter));
    let is_described = |token: &Value, kind: &str| is(&token["Description"], &format!("{kind} {node:?}"));
    // The agent token is also matched by its stored accessor, since an operator may have edited its description.
    let stored = machine.and_then(|machine| machine.accessors.first()).map(ToString::to_string);
    let is_stored = |token: &Value| stored.as_deref() == Some(accessor(token));
    let agent_tokens: Vec<_> =
        tokens.iter().filter(|token| is_described(token, AGENT_TOKEN) || is_stored(token)).collect();
    let dns_tokens: Vec<_> = tokens.iter().filter(|token| is_described(token, DNS_TOKEN)).collect();
    let registration: Value = client.get(&format!("/v1/catalog/node/{}", client::escape(node)), &[])?;
    let lacks_members = nodes::lacks_members(client);
    let members: Vec<Value> = if lacks_members { Vec::new() } else { client.get("/v1/agent/members", &[])? };
    let member = members.iter().find(|member| is(&member["Name"], node));
    if agent_tokens.is_empty() && dns_tokens.is_empty() {
        if registration.is_null() && member.is_none() {
            if !report.is_empty() {
                return Ok(Output::text(report));
            }
            let problem = format!("no node, member or token is named {node:?}: see lictor members\n{warning}");
            return Err(CommandError::Refused(problem.trim_end().to_owned()));
        }
        if !registration["Services"]["consul"].is_null() {
            return Err(CommandError::Refused(format!(
                "{node:?} is a server, whose certificate is valid until the CA is replaced: see \"A lost machine\" in the manual"
            )));
        }
    }

    // Tokens first, so that the agent cannot register again.
    for token in agent_tokens.iter().chain(&dns_tokens) {
        delete(client, token)?;
        report += &format!("==> Deleted token {}\n", accessor(token));
    }
    if agent_tokens.is_empty() && machine.is_none() {
        report += "==> It has no token from an invitation: if you gave it one by hand, delete that\n";
    }
    report += &remove(client, node, member)?;
    for token in tokens.iter().filter(|token| !agent_tokens.contains(token)) {
        if token["NodeIdentities"].as_array().into_iter().flatten().any(|identity| is(&identity["NodeName"], node)) {
            report += &format!("==> Token {} also has its node identity, and was not deleted\n", accessor(token));
        }
    }
    // An earlier token, or another invitation of its group, may have given the machine the gossip key.
    let lacks_key = machine.is_some_and(|machine| inventory.is_without_gossip(machine))
        && agent_tokens.iter().copied().all(is_stored)
        && inventory.of_group(node).all(|invitation| invitation.no_gossip);
    if lacks_members && !lacks_key {
        report += &format!("==> It may still be a member. {NO_MEMBERS}\n");
    }
    report += if lacks_key { NO_KEY } else { KNOWS_KEY };
    if machine.is_some_and(|machine| inventory.is_without_gossip(machine)) {
        report += REPEAT_FLAG;
    }
    report += REMAINING;
    report += &warning;
    if machine.is_none() && dns_tokens.len() < agent_tokens.len() {
        report += SHARED_DNS_TOKEN;
    }
    Ok(Output::text(report))
}

fn delete(client: &Client, token: &Value) -> Result<(), CommandError> {
    let path = format!("/v1/acl/token/{}", accessor(token));
    match client.send_ok(Request::delete(&path)) {
        // The servers delete a stored machine's other tokens with its agent token.
        Err(error) if !error.is_not_found() => Err(CommandError::context("Error deleting a token")(error)),
        _ => Ok(()),
    }
}

fn revoke_gone(client: &Client, datacenter: &str, dry_run: bool) -> Result<Output, CommandError> {
    if nodes::lacks_members(client) {
        return Err(CommandError::Refused(NO_MEMBERS.to_owned()));
    }

    let tokens: Vec<Value> =
        client.get("/v1/acl/tokens", &[]).map_err(CommandError::context("Error listing tokens"))?;
    let inventory = Inventory::read(client)?;
    let mut present = expected_back(&inventory);
    for (path, field) in [("/v1/catalog/nodes", "Node"), ("/v1/agent/members", "Name")] {
        let response = client.send_ok(Request::get(path).query("consistent", ""))?;
        if response.is_filtered() {
            return Err(CommandError::refused(
                "Hidden nodes would count as gone: use a token with node:read for all nodes",
            ));
        }
        let rows: Vec<Value> = response.json()?;
        present
            .extend(rows.iter().filter_map(|row| row[field].as_str()).map(|name| format!("{name:?}").to_lowercase()));
    }

    let gone = gone(&tokens, &present, datacenter, clock::unix_ms());
    let mut report = String::new();
    for (node, tokens) in &gone {
        if !dry_run {
            for token in tokens {
                delete(client, token)?;
            }
        }
        report +=
            &format!("{node}: tokens {}\n", tokens.iter().map(|token| accessor(token)).collect::<Vec<_>>().join(" "));
    }
    report += &repeated_enrolments(&tokens, &present);

    let done = if dry_run { "Would revoke" } else { "Revoked" };
    Ok(Output::text(format!("{report}==> {done} the tokens of {} machine(s)\n", gone.len())))
}

/// The quoted names of the machines that may return although they are absent: group members, which the servers forget,
/// and agents without gossip, which are neither a node nor a member while they reboot.
fn expected_back(inventory: &Inventory) -> BTreeSet<String> {
    inventory
        .machines
        .iter()
        .filter(|machine| inventory.is_without_gossip(machine) || inventory.of_group(&machine.node).next().is_some())
        .map(|machine| format!("{:?}", machine.node).to_lowercase())
        .collect()
}

/// A note on the present nodes that have several agent tokens. It is unknown which of the tokens is in use.
fn repeated_enrolments(tokens: &[Value], present: &BTreeSet<String>) -> String {
    let local = tokens.iter().filter(|token| token["Local"] == true);
    let mut counts = BTreeMap::<_, usize>::new();
    for node in local.filter_map(|token| described_node(token, AGENT_TOKEN)) {
        *counts.entry(node).or_default() += 1;
    }
    let mut report = String::new();
    for (node, count) in counts.iter().filter(|(node, count)| **count > 1 && present.contains(*node)) {
        report += &format!(
            "==> {node} has {count} valid agent tokens, as after a reinstallation: revoke that node, and invite it again\n"
        );
    }
    report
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
        let node = [AGENT_TOKEN, DNS_TOKEN].iter().find_map(|kind| described_node(token, kind));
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

/// The quoted, lower-case node name in a token's description, if that has the generated form `KIND "NODE"`.
fn described_node(token: &Value, kind: &str) -> Option<String> {
    let node = token["Description"].as_str()?.strip_prefix(kind)?.strip_prefix(' ')?;
    (node.starts_with('"') && node.ends_with('"')).then(|| node.to_lowercase())
}

/// Removes the node from the members and the catalog, and reports the result.
fn remove(client: &Client, node: &str, member: Option<&Value>) -> Result<String, CommandError> {
    if member.is_some() {
        let path = format!("/v1/agent/force-leave/{}", client::escape(node));
        let response = client.send_ok(Request::put(&path).query("prune", ""));
        response.map_err(CommandError::context("Error removing the member, after its tokens were deleted"))?;
    }
    nodes::deregister(client, node)
        .map_err(CommandError::context("Error deregistering the node, after its tokens were deleted"))?;
    Ok(if member.is_some_and(|member| member["Status"] == MemberStatus::Alive.code()) {
        format!(
            "==> Removed {node} from the catalog. It is a member while it gossips: run this again once it has failed, \
             unless you invite it again\n"
        )
    } else if member.is_some() {
        format!("==> Removed {node} from the catalog and the members\n")
    } else {
        format!("==> Removed {node} from the catalog\n")
    })
}

/// Whether a JSON string equals `text`, ignoring case as node names do.
fn is(value: &Value, text: &str) -> bool {
    value.as_str().is_some_and(|value| value.to_lowercase() == text.to_lowercase())
}

fn accessor(token: &Value) -> &str {
    token["AccessorID"].as_str().unwrap_or_default()
}

/// Whether a token is global and has node identities only in other datacenters, where a node may have the same name.
fn is_foreign(token: &Value, datacenter: &str) -> bool {
    let identities = token["NodeIdentities"].as_array().map_or(&[][..], Vec::as_slice);
    let is_elsewhere = |identity: &Value| !is(&identity["Datacenter"], datacenter);
    token["Local"] != true && !identities.is_empty() && identities.iter().all(is_elsewhere)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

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

    #[test]
    fn a_machine_without_gossip_is_never_gone() {
        let mut inventory = Inventory::default();
        for (id, node, no_gossip) in [(uuid::Uuid::nil(), "a", false), (uuid::Uuid::max(), "B", true)] {
            let row = json!({
                "ID": id, "Group": "", "Node": node, "Services": [], "NoGossip": no_gossip, "Status": "used",
                "Machines": 1, "CreateTime": "", "InvitationID": id, "AccessorIDs": [],
            });
            inventory.invitations.push(serde_json::from_value(row.clone()).unwrap());
            inventory.machines.push(serde_json::from_value(row).unwrap());
        }
        assert_eq!(expected_back(&inventory), [r#""b""#.to_owned()].into());
    }

    #[test]
    fn a_reinstalled_machine_is_named() {
        let tokens =
            ["a", "A", "b"].map(|node| json!({"Description": format!("{AGENT_TOKEN} {node:?}"), "Local": true}));
        let report = repeated_enrolments(&tokens, &["a", "b"].map(|node| format!("{node:?}")).into());
        assert!(report.starts_with(r#"==> "a" has 2 valid"#) && report.lines().count() == 1, "{report}");
    }
}
