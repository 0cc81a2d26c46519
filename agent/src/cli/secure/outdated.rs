//! Compares the folder of `secure init` with the running cluster, since an operator may use an outdated copy.
//!
//! Only evidence refuses a command. A cluster that does not respond may be the reason for running it.

use super::address::Address;
use super::certificates;
use super::connection::Connector;
use super::files::{self, CERTIFICATE};
use super::folder::Folder;
use super::handshake::{is_signed_by, resolve};
use crate::cli::args::is_on;
use crate::cli::tls::authority_files;
use crate::cli::verb::CommandError;
use clap::Arg;
use lictor_api::ca::agents;
use lictor_client::Request;
use lictor_config::flags::switch;
use lictor_gossip::MemberStatus;
use serde_json::Value;
use std::net::SocketAddr;

pub(super) const FORCE: &str = "force";

pub(super) fn flag() -> Arg {
    switch(FORCE, "Go on even if the directory lacks a CA or a server of the running cluster")
}

/// What a command is about to do to the folders.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Change<'a> {
    Renewal,
    NewServer(&'a Address),
    NewCa,
    OldCaRemoval,
}

/// Fails if a running datacenter shows that its folder is outdated. Returns a report of what could not be compared.
pub(super) fn refuse(connector: Connector<'_>, folders: &[Folder], change: Change<'_>) -> Result<String, CommandError> {
    if is_on(connector.matches, FORCE) {
        return Ok(String::new());
    }

    let mut report = String::new();
    for folder in folders {
        let path = folder.path.display();
        let outdated = |evidence: String| {
            CommandError::Refused(format!(
                "{path} is outdated, so nothing was changed: {evidence}. Use the current copy of the directory, or add -{FORCE}"
            ))
        };

        // A server that was off may still have a certificate of a CA that this folder has dropped.
        let [ca_name, _] = authority_files(&folder.cluster.domain);
        let known = folder.cluster.authority.clone() + &folder.copies_of(&ca_name);
        let presented = folder.presented();
        if let Some((server, _)) = presented.iter().find(|(_, certificate)| !is_signed_by(certificate, &known)) {
            return Err(outdated(format!("{server} has a certificate of a CA that it lacks")));
        }
        if change != Change::OldCaRemoval
            && folder.is_replacing_ca()
            && let Some(server) = renewed_elsewhere(folder)
        {
            return Err(outdated(format!("it still trusts an old CA, and another copy has renewed {server} since")));
        }

        // The chart decides which servers there are.
        if folder.cluster.secret.is_some() {
            continue;
        }
        let responding = Vec::from_iter(presented.iter().map(|(server, _)| server.clone()));
        // A datacenter that the folder lacks would not get the new CA.
        if matches!(change, Change::NewCa | Change::OldCaRemoval)
            && let Some(name) = unknown_datacenter(connector, folder, &responding, folders)
        {
            return Err(outdated(format!("it lacks the datacenter {name}")));
        }

        let added = if let Change::NewServer(address) = change { Some(address) } else { None };
        match unknown_voters(connector, folder, &responding, added) {
            Some(voters) if voters.is_empty() => {}
            Some(voters) => return Err(outdated(format!("it lacks these voters: {}", voters.join(", ")))),
            None => {
                let name = &folder.cluster.datacenter;
                report += &format!(
                    "==> The servers of {name} could not be read, so make sure that {path} is the current copy\n"
                );
            }
        }
    }
    Ok(report)
}

/// Finds a server whose certificate has the current CA but was not issued from this folder. That is the only sign that
/// another copy of the folder has dropped the old CA.
fn renewed_elsewhere(folder: &Folder) -> Option<&Address> {
    let signing = folder.ca().ok().and_then(|ca| agents::signing_certificate(&ca).ok()).unwrap_or_default();
    let current = folder
        .servers()
        .into_keys()
        .filter_map(|number| files::read(&folder.server_dir(number).join(CERTIFICATE)).ok());
    let issued: String = current.chain([folder.copies_of(CERTIFICATE)]).collect();
    let issued = certificates(&issued);
    let is_foreign = |certificate| is_signed_by(certificate, &signing) && !issued.contains(certificate);
    folder.presented().iter().find(|(_, certificate)| is_foreign(certificate)).map(|(server, _)| server)
}

/// The name of a datacenter that the folder's servers know, but that is missing from `all`.
fn unknown_datacenter(
    connector: Connector<'_>,
    folder: &Folder,
    responding: &[Address],
    all: &[Folder],
) -> Option<String> {
    let list = |server| connector.probe(folder, server, Request::get("/v1/catalog/datacenters"));
    let names: Vec<String> = serde_json::from_value(responding.iter().find_map(list)?).ok()?;
    names.into_iter().find(|name| !all.iter().any(|known| known.is_of(name)))
}

/// The names of the live voters that the folder does not list. `None` if that cannot be determined.
fn unknown_voters(
    connector: Connector<'_>,
    folder: &Folder,
    responding: &[Address],
    added: Option<&Address>,
) -> Option<Vec<String>> {
    let get = |server, request| connector.probe(folder, server, request);
    let (peers, members) = responding.iter().find_map(|server| {
        let peers = get(server, Request::get("/v1/operator/raft/configuration").query("stale", ""))?;
        Some((peers, get(server, Request::get("/v1/agent/members"))?))
    })?;

    // An operator may reach a server at another address than its peers do.
    let selves = Vec::from_iter(responding.iter().filter_map(|server| get(server, Request::get("/v1/agent/self"))));
    let listed = Vec::from_iter(folder.all_servers().into_values().chain(added.cloned()));
    let is_listed = |voter: &Value| {
        selves.iter().any(|agent| agent["Config"]["NodeID"] == voter["ID"])
            || listed.iter().any(|server| is_address_of(server, voter))
    };

    let mut voters = peers["Servers"].as_array()?.clone();
    voters.retain(|voter| voter["Voter"] == true && is_alive(&members, voter) && !is_listed(voter));
    // The unknown voters may be listed servers whose identity could not be read, as with an expired certificate.
    if (1..=responding.len() - selves.len()).contains(&voters.len()) {
        return None;
    }
    Some(voters.iter().map(|voter| voter["Node"].as_str().unwrap_or_default().to_owned()).collect())
}

fn is_alive(members: &Value, voter: &Value) -> bool {
    let mut members = members.as_array().into_iter().flatten();
    members.any(|member| member["Tags"]["id"] == voter["ID"] && member["Status"] == MemberStatus::Alive.code())
}

fn is_address_of(server: &Address, voter: &Value) -> bool {
    let address = voter["Address"].as_str().and_then(|address| address.parse::<SocketAddr>().ok());
    resolve(server).any(|resolved| address.is_some_and(|address| address.ip() == resolved.ip()))
}
