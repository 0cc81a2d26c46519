//! Resolves what is given to `join` and `retry_join` to addresses.

use super::lookup::lookup;
use super::mdns::MdnsDiscovery;
use crate::os::clock;
use crate::os::process::Group;
use futures_util::future::join_all;
use lictor_base::rng::Rng;
use lictor_config::dial::split;
use lictor_config::facts::Facts;
use std::net::SocketAddr;
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::AsyncReadExt as _;
use tokio::process::Command;
use tokio::time::timeout;

/// Maximum number of addresses tried for one join.
const ADDRESSES_MAX: usize = 64;
/// Maximum time to resolve one name.
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(5);

/// Maximum time for a program to name the members.
const PROGRAM_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum number of bytes that are read of what it prints.
const PROGRAM_OUTPUT_MAX: u64 = 64 * 1024;

/// The names that a program prints, separated by blanks or commas.
async fn run_program(command: &str) -> Result<Vec<String>, String> {
    let mut words = command.split_whitespace();
    let program = words.next().ok_or("exec= needs a program")?;
    // Errors name only the program: its arguments may be credentials.
    let mut child_command = Command::new(program);
    child_command.args(words).stdin(Stdio::null()).stdout(Stdio::piped());
    let (mut child, group) =
        Group::spawn(&mut child_command).map_err(|error| format!("{program:?} cannot be started: {error}"))?;
    let mut printed = Vec::new();
    let ended = async {
        if let Some(output) = child.stdout.take() {
            output.take(PROGRAM_OUTPUT_MAX).read_to_end(&mut printed).await?;
        }
        child.wait().await
    };
    match timeout(PROGRAM_TIMEOUT, ended).await {
        Ok(Ok(status)) if status.success() => group.release(),
        Ok(Ok(status)) => return Err(format!("{program:?} failed: {status}")),
        Ok(Err(error)) => return Err(format!("{program:?} cannot be read: {error}")),
        Err(_late) => return Err(format!("{program:?} did not end within {PROGRAM_TIMEOUT:?}")),
    }
    let text = String::from_utf8_lossy(&printed);
    let names: Vec<String> =
        text.split([' ', '\t', '\r', '\n', ',']).filter(|name| !name.is_empty()).map(str::to_owned).collect();
    if names.is_empty() { Err(format!("{program:?} names no members")) } else { Ok(names) }
}

/// As [`resolve`], with `exec=PROGRAM ARGUMENTS` and `provider=…` among the names. Only for those of the configuration:
/// over HTTP, anyone could run programs or use the agent's cloud credentials.
///
/// # Errors
/// As [`resolve`]; also when a program or a provider fails.
pub async fn resolve_configured(
    names: &[String],
    facts: &Arc<Facts>,
    neighbours: &MdnsDiscovery,
) -> Result<Vec<SocketAddr>, String> {
    resolve(&discover(names, facts, neighbours).await?, facts.config.ports.serf_lan).await
}

/// Replaces programs and providers by the names that they find.
pub(crate) async fn discover(
    names: &[String],
    facts: &Arc<Facts>,
    neighbours: &MdnsDiscovery,
) -> Result<Vec<String>, String> {
    let mut hosts = Vec::new();
    let mut problems = Vec::new();
    for name in names {
        match name.strip_prefix("exec=") {
            None if name.split_whitespace().any(|word| word == "provider=mdns") => {
                match neighbours.find(name, facts).await {
                    Ok(found) => hosts.extend(found.iter().map(SocketAddr::to_string)),
                    Err(problem) => problems.push(problem),
                }
            }
            None if name.contains("provider=") => match lictor_cloud::discover(name).await {
                Ok(found) => hosts.extend(found),
                Err(error) => problems.push(format!("{:?}: {error}", lictor_base::redact::join_entry(name))),
            },
            None => hosts.push(name.clone()),
            Some(command) => match run_program(command).await {
                Ok(names) => hosts.extend(names),
                Err(problem) => problems.push(problem),
            },
        }
    }
    if hosts.is_empty() {
        return Err(problems.join("; "));
    }
    problems.iter().for_each(|problem| tracing::warn!("joining without {problem}"));
    Ok(hosts)
}

/// Turns `host`, `host:port`, `ip`, `ip:port`, `[v6]` and `[v6]:port` into addresses.
///
/// # Errors
/// A sentence that names every name that could not be resolved, when none could.
pub async fn resolve(names: &[String], port: u16) -> Result<Vec<SocketAddr>, String> {
    let mut found = Vec::new();
    let mut problems = Vec::new();
    for (name, result) in names.iter().zip(join_all(names.iter().map(|name| resolve_one(name, port))).await) {
        match result {
            Ok(addresses) => found.extend(addresses),
            Err(problem) => {
                problems.push(format!("{:?} does not resolve: {problem}", lictor_base::redact::join_entry(name)))
            }
        }
    }
    if found.len() > ADDRESSES_MAX {
        // Each attempt tries others, since most may run no agent yet.
        Rng::new(clock::now().0).shuffle(&mut found);
        found.truncate(ADDRESSES_MAX);
    }
    if found.is_empty() { Err(problems.join("; ")) } else { Ok(found) }
}

async fn resolve_one(name: &str, default_port: u16) -> Result<Vec<SocketAddr>, String> {
    let (host, port) =
        split(name).filter(|parts| *parts != ("", None)).ok_or("it is not a host with an optional port")?;
    let found = timeout(RESOLVE_TIMEOUT, lookup(host, port.unwrap_or(default_port), Duration::MAX)).await;
    found
        .map_err(|_late| format!("no name server answered within {RESOLVE_TIMEOUT:?}"))?
        .map_err(|error| error.to_string())
}
