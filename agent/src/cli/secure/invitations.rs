//! `secure invitations`, and the requests about stored invitations that other commands share.

use super::connection::Connector;
use super::folder;
use crate::cli::client::{self, Client};
use crate::cli::format::{self, Format};
use crate::cli::table;
use crate::cli::verb::{CommandError, Environment, Output};
use clap::{ArgMatches, Command};
use lictor_api::http::wire::enrolment::{WireInvitation, WireMachine};
use lictor_catalog::enrolment::Invitee;
use lictor_catalog::model::folded;
use lictor_client::Request;

pub(super) const PATH: &str = "/v1/acl/invitation";
const LIST: &str = "/v1/acl/invitations";
const MACHINES: &str = "/v1/acl/machines";
const LIST_FAILED: &str = "Error listing invitations";

pub(crate) fn arguments(command: Command) -> Command {
    client::options(command.args([format::flag(), folder::datacenter_flag(), folder::flag()])).after_help(
        "An invitation that has ended is listed as long as it has machines. Those that the folder has signed are not listed.",
    )
}

pub(crate) fn run(matches: &ArgMatches, environment: &Environment) -> Result<Output, CommandError> {
    let format = Format::read(matches)?;
    let client = Connector { matches, environment }.open()?;
    let invitations = list(&client)?;
    Ok(match format {
        Format::Json => format::json(&invitations),
        Format::Pretty if invitations.is_empty() => Output::stderr_line("No invitations are stored", 0),
        Format::Pretty => {
            let heads = ["ID", "For", "Services", "Gossip", "Status", "Machines", "Created", "Expires"];
            Output::table(table::render(&heads, &Vec::from_iter(invitations.into_iter().map(row)), environment.bold))
        }
    })
}

fn row(invitation: WireInvitation) -> Vec<String> {
    let WireInvitation { id, group, node, services, no_gossip, status, machines, create_time, expiration_time } =
        invitation;
    let invitee = if group.is_empty() { format!("node {node}") } else { format!("group {group}") };
    let services = if services.is_empty() { "-".to_owned() } else { services.join(",") };
    let expiry = expiration_time.unwrap_or_else(|| "never".to_owned());
    let gossip = if no_gossip { "no" } else { "yes" }.to_owned();
    vec![id.to_string(), invitee, services, gossip, status, machines.to_string(), create_time, expiry]
}

pub(super) fn list(client: &Client) -> Result<Vec<WireInvitation>, CommandError> {
    client.get(LIST, &[]).map_err(CommandError::context(LIST_FAILED))
}

pub(super) fn machines(client: &Client) -> Result<Vec<WireMachine>, CommandError> {
    client
        .get(MACHINES, &[])
        .map_err(CommandError::context("Error listing the remaining machines, after the revocation"))
}

pub(super) fn revoke(client: &Client, invitation: &WireInvitation, machines: bool) -> Result<(), CommandError> {
    let request = Request::delete(&format!("{PATH}/{}", invitation.id)).query("machines", machines.to_string());
    client.send_ok(request).map(drop).map_err(CommandError::context("Error revoking an invitation"))
}

/// The stored invitations and their machines.
#[cfg_attr(test, derive(Default))]
pub(super) struct Inventory {
    pub(super) invitations: Vec<WireInvitation>,
    pub(super) machines: Vec<WireMachine>,
}

impl Inventory {
    pub(super) fn read(client: &Client) -> Result<Self, CommandError> {
        let machines = client.get(MACHINES, &[]).map_err(CommandError::context(LIST_FAILED))?;
        Ok(Self { invitations: list(client)?, machines })
    }

    pub(super) fn is_without_gossip(&self, machine: &WireMachine) -> bool {
        self.invitations.iter().any(|invitation| invitation.id == machine.invitation && invitation.no_gossip)
    }

    /// The invitations of the node's group. The node may hold any of them, not only the one that it enrolled with.
    pub(super) fn of_group(&self, node: &str) -> impl Iterator<Item = &WireInvitation> {
        let groups = self.invitations.iter().filter(|invitation| !invitation.group.is_empty());
        groups.filter(move |invitation| Invitee::Group(invitation.group.clone()).includes(&folded(node)))
    }
}
