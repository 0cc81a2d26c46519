//! Examines what an agent would start with: configuration, certificates, data directory, ports, tokens, and the members
//! that it would join.

use super::agent::NO_AGENT;
use super::report::{Finding, Report};
use super::target::is_own;
use crate::cli::os::{self, host};
use crate::cli::{agent, watches};
use lictor_api::http::wire::WireTrouble;
use lictor_base::cause::cause;
use lictor_catalog::model::{Condition, ConditionKind};
use lictor_config::{AgentArgs, ConfigError, HttpAddr, Resolved};
use lictor_core::conditions::of_join;
use lictor_gossip::{CompatibilityProbe, JoinError, KeyLengthError};
use lictor_runtime::background::{conditions, enrol};
use lictor_runtime::net::sockets::{BindError, Sockets};
use lictor_runtime::net::{gossip, join};
use lictor_runtime::storage::{datadir, keyring, tokens};
use lictor_runtime::tls::{self, Tls, TlsError};
use std::fmt::Display;
use std::io::ErrorKind::PermissionDenied;
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;
use tokio::io::AsyncReadExt as _;
use tokio::task::JoinSet;

/// Maximum number of members that are contacted.
const MEMBERS_MAX: usize = 8;
const TIMEOUT: Duration = Duration::from_secs(3);

/// Loads the agent's configuration, including the settings that it received from the servers at an earlier start.
pub(super) fn load(args: AgentArgs, report: &mut Report) -> Option<Resolved> {
    let loaded = agent::load(args).and_then(|(mut sources, config)| match enrol::saved_settings(&config) {
        Some(given) => sources.complete(given, &host::gather()),
        None => Ok(config),
    });
    let failed = |error| match &error {
        ConfigError::Read { source, .. } if source.kind() == PermissionDenied => {
            denied("The configuration", &error, report)
        }
        _ => report.add(refused(&error)),
    };
    let config = loaded.map_err(failed).ok()?;
    if let Err(error) = watches::read(&config) {
        report.add(refused(&error));
    }
    report.notes.extend(config.warnings.iter().map(|warning| format!("Configuration: {warning}")));
    Some(config)
}

/// Records `subject` as unexamined after a permission error, since the agent's user may have more privileges.
fn denied(subject: &str, error: &impl Display, report: &mut Report) {
    report.unexamined(format!(
        "{subject}: {error}. Run this with the agent's user and privileges; if you did, the agent fails too."
    ));
}

fn refused(error: &impl ToString) -> Finding {
    let kind = ConditionKind::ConfigRefused;
    Finding::critical(kind.name(), kind.title(), error.to_string(), "Correct it. No agent starts with it.")
}

/// Examines this machine. With a running agent, most checks are skipped: it holds the ports and reports problems.
pub(super) async fn examine(config: &Resolved, is_running: bool, report: &mut Report) {
    lictor_pki::install_provider();
    report.node.clone_from(&config.node_name);
    let tls = certificates(config, report);

    let dir = config.data_dir.as_deref();
    if let Some(condition) = dir.and_then(conditions::of_disk) {
        report.confirm(condition);
    }
    let used_dir = dir.filter(|dir| datadir::is_in_use(dir));
    for condition in dir.map(conditions::saved).unwrap_or_default() {
        if condition.kind() != Some(ConditionKind::Enrolment) {
            if used_dir.is_some() {
                report.confirm(condition);
            }
        } else if !is_running {
            // A failed enrolment explains why no agent responds, so it replaces that finding.
            report.findings.retain(|finding| finding.name != NO_AGENT);
            report.confirm(condition);
        }
    }

    if is_running {
        if used_dir.is_none() && report.findings.iter().any(|finding| finding.cause == WireTrouble::DETAIL_HIDDEN) {
            report.unexamined("The details in the agent's data directory: name it, and run this as the agent's user.");
        }
        return;
    }

    if used_dir.is_some() {
        report.notes.push("An agent runs in the data directory. Its HTTP API may have another address.".to_owned());
    } else {
        if let Some(dir) = dir {
            data_directory(dir, report);
        }
        ports(config, report);
    }

    advertised_address(config, report);
    agent_tokens(config, report);
    let members = if config.gossips { members(config, report).await } else { Vec::new() };
    if let Some(tls) = tls {
        servers(config, &tls, members, report).await;
    }
}

fn certificates(config: &Resolved, report: &mut Report) -> Option<Tls> {
    let unusable = |error| Finding::critical("tls-files", "TLS files unusable", error, "Correct the files in `tls`.");
    let failed = |error| match &error {
        TlsError::Read { source, .. } if source.kind() == PermissionDenied => denied("TLS", &error, report),
        _ => report.add(unusable(error)),
    };
    let tls = Tls::of_agent(config).map_err(failed).ok()?;
    let conditions = tls.conditions();
    // Other defects are reported only without conditions, or an expired certificate would be reported twice.
    if conditions.is_empty() {
        for defect in tls::problems(&config.tls) {
            report.add(unusable(defect));
        }
    }
    for condition in conditions {
        report.confirm(condition);
    }
    Some(tls)
}

fn data_directory(dir: &Path, report: &mut Report) {
    report.unexamined("Whether the files in the data directory are intact. The agent checks them when it starts, and logs the remedy.");
    // The agent creates what is missing.
    let existing = dir.ancestors().find(|path| path.exists()).unwrap_or_else(|| Path::new("."));
    let problem = match os::fs::check_writable(existing) {
        _ if !existing.is_dir() => "is not a directory".to_owned(),
        Err(error) => format!("is not writable for this user: {}", cause(&error)),
        Ok(()) => return,
    };
    let remedy =
        "Make it a directory of the agent's user, or set another `data_dir`. Run `lictor doctor` as that user.";
    report.add(Finding::critical(
        "data-dir",
        "Data directory unusable",
        format!("{} {problem}", existing.display()),
        remedy,
    ));
}

fn ports(config: &Resolved, report: &mut Report) {
    // Unix sockets are not tested, since binding one would create a file.
    let mut config = config.clone();
    config.addresses.http.retain(|address| matches!(address, HttpAddr::Tcp(_)));
    let Err(error) = Sockets::bind(&config) else { return };
    match &error {
        BindError::Port { cause, .. } | BindError::Dns(cause) if cause.kind() == PermissionDenied => {
            denied("The ports", &error, report);
        }
        _ => report.add(Finding::critical(
            "port",
            "Port not available",
            error,
            "Free the port, or configure another one.",
        )),
    }
}

fn advertised_address(config: &Resolved, report: &mut Report) {
    let address = config.addresses.advertise;
    let bind = config.addresses.serf_lan.ip();
    let problem = if !is_own(address) {
        format!("{address} is not an address of this machine")
    } else if config.gossips && !bind.is_unspecified() && bind != address {
        format!("the agent advertises {address}, but listens on {bind}")
    } else {
        return;
    };
    let kind = ConditionKind::Unreachable;
    let remedy = "Correct `advertise_addr`, unless NAT forwards that address here.";
    report.add(Finding::warning(kind.name(), kind.title(), problem, remedy));
}

fn agent_tokens(config: &Resolved, report: &mut Report) {
    if config.acl.allows_by_default() {
        return;
    }

    report.unexamined("Whether the servers accept the agent's tokens. A running agent reports that.");
    let mut own = config.acl.tokens.clone();
    let dir = if config.acl.persist { config.data_dir.as_deref() } else { None };
    match dir.map(tokens::TokenFile::load).transpose() {
        Ok(Some(saved)) => saved.apply(&mut own),
        Ok(None) => {}
        Err(problem) => return report.unexamined(format!("The agent's tokens: {problem}")),
    }

    if own.for_agent().reveal().is_empty() {
        report.add(Condition::new(
            ConditionKind::AgentToken,
            "the default policy is deny, and acl.tokens.agent is not set",
        ));
    }
    if own.dns.reveal().is_empty() && own.default.reveal().is_empty() && !config.addresses.dns.is_empty() {
        report
            .add(Condition::new(ConditionKind::DnsToken, "the default policy is deny, and acl.tokens.dns is not set"));
    }
}

/// Tests the gossip key and the datacenter at the members in `retry_join`, and returns those that accept both.
async fn members(config: &Resolved, report: &mut Report) -> Vec<SocketAddr> {
    let names = static_names(config.join.names(), report);
    if names.is_empty() {
        return Vec::new();
    }

    let mut addresses = join::resolve(&names, config.ports.serf_lan).await.unwrap_or_else(|error| {
        report.confirm(Condition::new(ConditionKind::NoServers, error.to_string()));
        Vec::new()
    });
    addresses.retain(|address| *address != SocketAddr::new(config.addresses.advertise, config.ports.serf_lan));

    let mut inquiries = JoinSet::new();
    for member in addresses.into_iter().take(MEMBERS_MAX) {
        let mut inquiry = match inquiry(config) {
            Ok(inquiry) => inquiry,
            Err(problem) => {
                report.unexamined(format!("The gossip key: {problem}"));
                return Vec::new();
            }
        };
        let source = Some(config.addresses.serf_lan.ip());
        inquiries.spawn(async move {
            let response = gossip::exchange(source, member, &inquiry.request(), TIMEOUT, || {}).await;
            (member, response.map_err(JoinError::Dial).and_then(|response| inquiry.read(&response)))
        });
    }

    let mut results = inquiries.join_all().await;
    results.sort_by_key(|(member, _)| *member);
    let responds = results.iter().any(|(_, result)| !matches!(result, Err(JoinError::Dial(_))));
    for (member, result) in &results {
        match result {
            Err(error @ JoinError::Dial(_)) if responds => report.notes.push(format!("Member {member}: {error}")),
            Err(error) => report.confirm(of_join(*member, error)),
            Ok(()) => {}
        }
    }
    results.into_iter().filter_map(|(member, result)| result.ok().map(|()| member)).collect()
}

fn static_names(entries: Vec<String>, report: &mut Report) -> Vec<String> {
    let (dynamic, names): (Vec<_>, Vec<_>) = entries.into_iter().partition(|entry| entry.contains('='));
    if !dynamic.is_empty() {
        report.unexamined("The members that cloud auto-join or a program would name.");
    }
    names
}

/// Why the members cannot be asked with this configuration's gossip key.
#[derive(Debug, thiserror::Error)]
enum InquiryError {
    #[error("{}", cause(.0))]
    Randomness(#[from] std::io::Error),
    #[error(transparent)]
    Keyring(#[from] keyring::KeyringFileError),
    #[error(transparent)]
    Key(#[from] KeyLengthError),
}

fn inquiry(config: &Resolved) -> Result<CompatibilityProbe, InquiryError> {
    let seed = datadir::random()?;
    let keys = if config.gossip_plaintext.outgoing { Vec::new() } else { keyring::peek(config)? };
    Ok(CompatibilityProbe::new(&keys, &config.datacenter, seed)?)
}

/// Connects to the server port of these members, or to the addresses that an agent uses before or without gossip.
async fn servers(config: &Resolved, tls: &Tls, members: Vec<SocketAddr>, report: &mut Report) {
    let port = config.ports.server;
    let mut servers: Vec<_> = members.iter().map(|member| SocketAddr::new(member.ip(), port)).collect();
    let is_direct = !config.gossips || (config.auto_config.introduction.is_some() && config.join.retry_join.is_empty());
    let names = if is_direct { static_names(config.server_names(), report) } else { Vec::new() };
    if !names.is_empty() {
        match join::resolve(&names, port).await {
            Ok(addresses) => servers = addresses,
            Err(error) => return report.confirm(Condition::new(ConditionKind::NoServers, error.to_string())),
        }
    }
    servers.truncate(MEMBERS_MAX);

    for server in &servers {
        match tokio::time::timeout(TIMEOUT, tls.connect_from(Some(config.addresses.bind), *server, false)).await {
            Ok(Ok(mut stream)) => {
                // With TLS 1.3, a server refuses a certificate only after the client's handshake.
                if let Ok(Err(error)) = tokio::time::timeout(TIMEOUT, stream.read_u8()).await
                    && let Some(error) = lictor_pki::tls_error(&error)
                {
                    let detail = format!("no TLS with the server at {server}: {}", lictor_pki::describe(error));
                    report.confirm(Condition::new(ConditionKind::ServerRefused, detail));
                }
                return;
            }
            Ok(Err(tls::ConnectError::Unreachable(_))) | Err(_) => {}
            Ok(Err(error)) => return report.confirm(Condition::new(ConditionKind::ServerRefused, error.to_string())),
        }
    }

    if let Some(first) = servers.first() {
        let detail = format!("no configured address accepts connections on the server port, for example {first}");
        report.confirm(Condition::new(ConditionKind::ServerConnection, detail));
    }
}
