//! `secure join-token`: signs an invitation (an agent's credential) with the operator's key, or has servers store one.

use super::address::Address;
use super::connection::Connector;
use super::folder::{self, Cluster, Folder, INVITATION_KEY};
use super::invitation::Invitation;
use super::{certificates, files, invitations, no_randomness, random_uuid};
use crate::cli::args::{flag_value, flag_values, is_on, text, texts};
use crate::cli::client::{self, Client};
use crate::cli::tls::now;
use crate::cli::verb::{CommandError, Environment, Output};
use clap::{ArgMatches, Command};
use lictor_api::acl::invitation::ISSUER;
use lictor_api::acl::jwt;
use lictor_api::ca::pem;
use lictor_api::http::acl::invitations::is_plain_name;
use lictor_api::http::wire::enrolment::NewInvitation;
use lictor_base::time::{NOTATION, format_duration, parse_duration};
use lictor_client::Request;
use lictor_config::flags::switch;
use serde_json::json;
use std::time::Duration;

/// How long an invitation for one node is valid by default.
const NODE_VALIDITY: Duration = Duration::from_secs(3600);
/// Maximum bytes of CA certificates in an invitation, which must fit into one argument and into a cloud's user data.
const AUTHORITY_MAX: usize = 8 << 10;
const FIXED_ADDRESSES: &str = "Warning: the invitation has the addresses of the current servers, and fails once all of them \
                               are replaced. Give a lasting DNS name with -server\n";
const GIVES_KEY: &str = "Unlike another invitation of the group, this one would give its machines the gossip key. Add \
                         -no-gossip, or -with-gossip if that is intended.";

pub(crate) fn arguments(command: Command) -> Command {
    let command = command.args([
        text("node", "NAME", "Invite one machine under this name"),
        text("group", "NAME", "Invite any number of machines, which get names that begin with this"),
        texts("service", "NAME", "A service that the machines may register; once for each"),
        texts("server", "ADDRESS", "Host or host:port by which the machines reach the servers; once for each"),
        switch("no-gossip", "The machines run with disable_gossip, and never get the gossip key"),
        switch("with-gossip", "Give the machines the gossip key, although another invitation of their group does not"),
        text("valid", "DURATION", "How long the invitation is valid [default: 1h for a node, no limit for a group]"),
        folder::datacenter_flag(),
        folder::flag(),
    ]);
    client::options(command).after_help(
        "Prints a command to run on each new machine. The servers store the invitation, which needs acl:write and their \
         CA. If the folder exists, it provides the defaults of the HTTP API options, and signs an invitation for one node \
         without -service or -no-gossip by itself.",
    )
}

pub(crate) fn run(matches: &ArgMatches, environment: &Environment) -> Result<Output, CommandError> {
    let address = |server: &String| {
        Address::parse_with_port(server).ok_or_else(|| {
            CommandError::Usage(format!("-server={server}: give an IP address or a DNS name, with an optional port"))
        })
    };
    let mut servers: Vec<_> = flag_values(matches, "server").iter().map(address).collect::<Result<_, _>>()?;
    let parse = |valid: String| {
        parse_duration(&valid).map_err(|bad| CommandError::Usage(format!("-valid={valid}: {bad}; {NOTATION}")))
    };
    let validity = flag_value(matches, "valid").map(parse).transpose()?;
    let node = flag_value(matches, "node");
    if node.is_some() == flag_value(matches, "group").is_some() {
        return Err(CommandError::usage("Give either -node for one machine, or -group for many"));
    }

    let connector = Connector { matches, environment };
    let folder = connector.selected_if_any()?;
    // The pods of the chart's servers get new addresses at each restart, unlike its Services.
    if let Some(folder) = folder.as_ref().filter(|folder| servers.is_empty() && folder.cluster.secret.is_some()) {
        servers.extend(folder.cluster.servers.iter().map(lasting_service));
    }

    // A signed invitation names only its node.
    let is_plain = flag_values(matches, "service").is_empty() && !is_on(matches, "no-gossip");
    match (folder, node) {
        (Some(folder), Some(node)) if is_plain && folder.operator().join(INVITATION_KEY).exists() => {
            sign(folder, node, validity.unwrap_or(NODE_VALIDITY), servers)
        }
        (folder, node) => {
            let validity = validity.or_else(|| node.is_some().then_some(NODE_VALIDITY));
            store(matches, &connector.open_with(folder.as_ref())?, validity, servers)
        }
    }
}

/// Maps the Helm chart's Service `NAME` to `NAME-server`, which keeps the server port even if `NAME` is published.
fn lasting_service(address: &Address) -> Address {
    let Address::Name(name) = address else { return address.clone() };
    match name.split_once('.') {
        Some((service, rest)) if rest.split('.').nth(1) == Some("svc") && !service.ends_with("-server") => {
            Address::Name(format!("{service}-server.{rest}"))
        }
        _ => address.clone(),
    }
}

fn sign(folder: Folder, node: String, validity: Duration, mut servers: Vec<Address>) -> Result<Output, CommandError> {
    let key = folder.operator().join(INVITATION_KEY);
    let signer = jwt::Signer::read(&files::read(&key)?).ok_or_else(|| files::damaged(&key))?;
    let issued = now();
    let claims = json!({
        "iss": ISSUER, "aud": folder.audience(), "sub": node, "iat": issued, "exp": issued + validity.as_secs(), "jti": random_uuid()?,
    });
    let token = signer.sign(&claims).ok_or_else(no_randomness)?;

    if servers.is_empty() {
        servers = folder.servers().into_values().collect();
    }

    let mut stderr = String::new();
    if !is_plain_name(&node) {
        stderr = format!(
            "Warning: the servers will refuse {node:?}: use letters, digits, dots, - and _. For many machines, use -group\n"
        );
    }

    let Cluster { datacenter, domain, authority, .. } = folder.cluster;
    let invitation = Invitation {
        node: Some(node),
        token,
        no_gossip: false,
        cluster: Cluster::new(datacenter, domain, servers, authority),
    };
    Ok(Output { stderr, ..Output::line(invitation.command()) })
}

fn store(
    matches: &ArgMatches,
    client: &Client,
    validity: Option<Duration>,
    mut servers: Vec<Address>,
) -> Result<Output, CommandError> {
    let authority = authority(client)?;
    let node = flag_value(matches, "node");
    let no_gossip = is_on(matches, "no-gossip");
    let group = flag_value(matches, "group").unwrap_or_default();
    if !group.is_empty() && !no_gossip && !is_on(matches, "with-gossip") {
        let others = invitations::list(client)?;
        if others.iter().any(|other| other.group == group && other.no_gossip) {
            return Err(CommandError::Refused(GIVES_KEY.to_owned()));
        }
    }

    let definition = json!({
        "Group": group, "Node": node.as_deref().unwrap_or_default(),
        "Services": flag_values(matches, "service"), "ExpirationTTL": validity.map(format_duration).unwrap_or_default(),
        "NoGossip": no_gossip,
    });
    let response = client.send_ok(Request::put(invitations::PATH).json(&definition));
    let created: NewInvitation = response.map_err(CommandError::context("Error storing the invitation"))?.json()?;
    let mut stderr = format!("==> Stored the invitation {}\n", created.id);
    if servers.is_empty() {
        servers = created.servers.into_iter().map(Address::Name).collect();
        // An agent without gossip never learns other addresses.
        if node.is_none() || no_gossip {
            stderr += FIXED_ADDRESSES;
        }
    }
    let cluster = Cluster::new(created.datacenter, created.domain, servers, authority);
    Ok(Output { stderr, ..Output::line(Invitation { node, token: created.secret, no_gossip, cluster }.command()) })
}

/// The CAs that the operator trusts. Only the certificates are copied, since their files may also hold a key.
fn authority(client: &Client) -> Result<String, CommandError> {
    let mut authority = String::new();
    for path in client.ca_files() {
        authority += &pem::certificates(&certificates(&files::read(path)?));
    }
    if authority.is_empty() || authority.len() > AUTHORITY_MAX {
        return Err(CommandError::usage(
            "An invitation needs the servers' CA, and no others: name its file with -ca-file or CONSUL_CACERT",
        ));
    }
    Ok(authority)
}
