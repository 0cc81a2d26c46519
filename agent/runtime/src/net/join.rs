//! Resolves what is given to `join` and `retry_join` to addresses.

use super::lookup::lookup;
use super::mdns::{MdnsDiscovery, MdnsError};
use crate::os::clock;
use crate::os::group::Group;
use futures_util::future::join_all;
use lictor_base::redact;
use lictor_base::rng::Rng;
use lictor_config::dial::split;
use lictor_config::facts::Facts;
use lictor_dispatch::tasks::servers::ServerLookup;
use std::io;
use std::net::SocketAddr;
use std::process::{ExitStatus, Stdio};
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
/// Maximum number of bytes that are read from an `exec=` program's output.
const PROGRAM_OUTPUT_MAX: u64 = 64 * 1024;

/// No entry has led to an address. Has the reason for each.
#[derive(Debug, thiserror::Error)]
#[error("{}", .0.iter().map(EntryError::to_string).collect::<Vec<_>>().join("; "))]
pub struct ResolveError(Vec<EntryError>);

/// Why one entry leads to no address. An entry may hold credentials, so it is redacted, and a program is named without its
/// arguments.
#[derive(Debug, thiserror::Error)]
enum EntryError {
    #[error("exec= needs a program")]
    NoProgram,
    #[error("{program:?} {cause}")]
    Program { program: String, cause: ProgramError },
    #[error(transparent)]
    Mdns(#[from] MdnsError),
    #[error("{entry:?}: {cause}")]
    Provider { entry: String, cause: lictor_cloud::Error },
    #[error("{entry:?} does not resolve: {cause}")]
    Host { entry: String, cause: HostError },
}

#[derive(Debug, thiserror::Error)]
enum ProgramError {
    #[error("cannot be started: {0}")]
    Start(io::Error),
    #[error("cannot be read: {0}")]
    Read(io::Error),
    #[error("failed: {0}")]
    Status(ExitStatus),
    #[error("did not end within {PROGRAM_TIMEOUT:?}")]
    Timeout,
    #[error("names no members")]
    NoOutput,
}

#[derive(Debug, thiserror::Error)]
enum HostError {
    #[error("it is not a host with an optional port")]
    Syntax,
    #[error("no name server answered within {RESOLVE_TIMEOUT:?}")]
    Timeout,
    #[error(transparent)]
    Lookup(io::Error),
}

/// As [`resolve`], with `exec=PROGRAM ARGUMENTS` and `provider=…` among the entries. Only for those of the configuration:
/// over HTTP, anyone could run programs or use the agent's cloud credentials.
pub(crate) async fn resolve_configured(
    entries: &[String],
    facts: &Arc<Facts>,
    mdns: &MdnsDiscovery,
) -> Result<Vec<SocketAddr>, ResolveError> {
    resolve(&discover(entries, facts, mdns).await?, facts.config.ports.serf_lan).await
}

/// As [`resolve_configured`], for an agent without gossip, whose entries lead to the server port.
pub(crate) async fn resolve_servers(
    entries: &[String],
    facts: &Arc<Facts>,
    mdns: &MdnsDiscovery,
) -> Result<Vec<SocketAddr>, ResolveError> {
    resolve(&discover(entries, facts, mdns).await?, facts.config.ports.server).await
}

/// Runs the look-ups of `tasks::servers`.
pub(crate) struct ServerResolver {
    facts: Arc<Facts>,
    mdns: MdnsDiscovery,
}

impl ServerResolver {
    pub(crate) fn new(facts: &Arc<Facts>) -> Self {
        Self { facts: Arc::clone(facts), mdns: MdnsDiscovery::default() }
    }
}

impl ServerLookup for ServerResolver {
    type Error = ResolveError;

    async fn look_up(&self, entry: &str) -> Result<Vec<SocketAddr>, ResolveError> {
        let mut addresses = resolve_servers(&[entry.to_owned()], &self.facts, &self.mdns).await?;
        // Drop addresses without a route, such as those of an IP family that this machine lacks. If none has one, the
        // link is down, so keep them all.
        let has_route = |address: &SocketAddr| super::dial::udp(*address).is_ok();
        if addresses.iter().any(has_route) {
            addresses.retain(has_route);
        }
        Ok(addresses)
    }
}

/// Replaces programs and providers by the hosts that they find.
pub(crate) async fn discover(
    entries: &[String],
    facts: &Arc<Facts>,
    mdns: &MdnsDiscovery,
) -> Result<Vec<String>, ResolveError> {
    let mut hosts = Vec::new();
    let mut errors = Vec::new();
    for entry in entries {
        match discover_one(entry, facts, mdns).await {
            // A cloud provider returns gossip ports. An agent without gossip needs the server port instead.
            Ok(found) if entry.contains("provider=") && !facts.config.gossips => {
                hosts.extend(found.iter().map(|address| host_of(address).to_owned()));
            }
            Ok(found) => hosts.extend(found),
            Err(error) => errors.push(error),
        }
    }

    if hosts.is_empty() {
        return Err(ResolveError(errors));
    }
    for error in errors {
        tracing::warn!("joining without {error}");
    }
    Ok(hosts)
}

/// An address without its port and brackets.
pub(crate) fn host_of(server: &str) -> &str {
    split(server).map_or(server, |(host, _)| host)
}

async fn discover_one(entry: &str, facts: &Arc<Facts>, mdns: &MdnsDiscovery) -> Result<Vec<String>, EntryError> {
    if let Some(command) = entry.strip_prefix("exec=") {
        let mut words = command.split_whitespace();
        let program = words.next().ok_or(EntryError::NoProgram)?;
        let mut command = Command::new(program);
        command.args(words);
        let hosts = run_program(command).await;
        hosts.map_err(|cause| EntryError::Program { program: program.to_owned(), cause })
    } else if entry.split_whitespace().any(|word| word == "provider=mdns") {
        Ok(mdns.discover(entry, facts).await?.iter().map(SocketAddr::to_string).collect())
    } else if entry.contains("provider=") {
        lictor_cloud::discover(entry)
            .await
            .map_err(|cause| EntryError::Provider { entry: redact::join_entry(entry), cause })
    } else {
        Ok(vec![entry.to_owned()])
    }
}

/// The hosts that a program prints, separated by blanks or commas.
async fn run_program(mut command: Command) -> Result<Vec<String>, ProgramError> {
    command.stdin(Stdio::null()).stdout(Stdio::piped());
    let mut group = Group::spawn(command).map_err(ProgramError::Start)?;

    let mut printed = Vec::new();
    let ended = async {
        if let Some(output) = group.leader.take_stdout() {
            output.take(PROGRAM_OUTPUT_MAX).read_to_end(&mut printed).await?;
        }
        group.leader.wait().await
    };
    match timeout(PROGRAM_TIMEOUT, ended).await {
        Ok(Ok(status)) if status.success() => group.release(),
        Ok(Ok(status)) => return Err(ProgramError::Status(status)),
        Ok(Err(error)) => return Err(ProgramError::Read(error)),
        Err(_elapsed) => return Err(ProgramError::Timeout),
    }

    let text = String::from_utf8_lossy(&printed);
    let hosts: Vec<String> =
        text.split([' ', '\t', '\r', '\n', ',']).filter(|host| !host.is_empty()).map(str::to_owned).collect();
    if hosts.is_empty() { Err(ProgramError::NoOutput) } else { Ok(hosts) }
}

/// Turns `host`, `host:port`, `ip`, `ip:port`, `[v6]` and `[v6]:port` into addresses. Fails only if none resolves.
pub async fn resolve(entries: &[String], port: u16) -> Result<Vec<SocketAddr>, ResolveError> {
    let results = join_all(entries.iter().map(|entry| resolve_one(entry, port))).await;
    let mut found = Vec::new();
    let mut errors = Vec::new();
    for (entry, result) in entries.iter().zip(results) {
        match result {
            Ok(addresses) => found.extend(addresses),
            Err(cause) => errors.push(EntryError::Host { entry: redact::join_entry(entry), cause }),
        }
    }

    if found.len() > ADDRESSES_MAX {
        // Try a random sample each time, since most of the addresses may run no agent yet.
        Rng::new(clock::now().0).shuffle(&mut found);
        found.truncate(ADDRESSES_MAX);
    }
    if found.is_empty() { Err(ResolveError(errors)) } else { Ok(found) }
}

async fn resolve_one(entry: &str, default_port: u16) -> Result<Vec<SocketAddr>, HostError> {
    let (host, port) = split(entry).filter(|parts| *parts != ("", None)).ok_or(HostError::Syntax)?;
    let found = timeout(RESOLVE_TIMEOUT, lookup(host, port.unwrap_or(default_port), Duration::MAX)).await;
    found.map_err(|_elapsed| HostError::Timeout)?.map_err(HostError::Lookup)
}
