//! The client agent that `sidecar -join` runs in its own process.

use super::flags::Flags;
use super::temporary::TemporaryDir;
use crate::cli::agent;
use crate::cli::args::text;
use crate::cli::os::host;
use crate::cli::secure::invitation::Invitation;
use crate::cli::verb::CommandError;
use clap::Command;
use clap::parser::ValueSource;
use lictor_base::cause::cause;
use lictor_config::{Resolved, Sources, flags};
use lictor_runtime::banner::own_address;
use lictor_runtime::embedded::EmbeddedAgent;
use lictor_runtime::telemetry::log::LogHandle;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

/// The agent's flags that the help shows. The others work too.
const SHOWN: &[&str] = &["config-dir", "config-file", "data-dir", "node", "bind", "client", "log-level"];
/// The agent's flags that also apply to a sidecar without an embedded agent.
const SHARED: &[&str] = &["datacenter", "domain", "alt-domain", "partition", "log-level", "log-json"];

fn agent_flags() -> Command {
    flags::arguments(Command::new("agent"))
}

pub(super) fn arguments(command: Command) -> Command {
    let join = "Run a client agent in this process, and join this member (repeatable). All flags of lictor agent apply";
    let invitation = text(
        "invitation",
        "TEXT",
        "As -join, with an invitation from secure join-token; one for a node needs -data-dir [env: LICTOR_INVITATION, LICTOR_INVITATION_FILE]",
    );

    let mut command = command.next_help_heading("Embedded agent").arg(invitation);
    // Skips the agent's flags that the sidecar already has.
    for flag in agent_flags()
        .get_arguments()
        .filter(|flag| !matches!(flag.get_id().as_str(), "partition" | "domain" | "alt-domain"))
    {
        command = command.arg(
            match flag.get_id().as_str() {
                "join" => flag.clone().help(join).value_name("ADDRESS"),
                id => flag.clone().hide(!SHOWN.contains(&id)),
            }
            .help_heading("Embedded agent"),
        );
    }
    command
}

pub(super) fn is_requested(flags: &Flags<'_>) -> bool {
    let is_given = |flag| flags.matches.contains_id(flag);
    flags.one("join").is_some()
        || flags.one("invitation").is_some()
        || Invitation::variable(flags.env).is_some()
        || ["retry-join", "config-dir", "config-file"].into_iter().any(is_given)
}

pub(super) struct AgentConfig {
    pub(super) resolved: Resolved,
    sources: Sources,
    data_dir: Option<TemporaryDir>,
}

/// An embedded agent and its temporary data directory. The agent is declared first, so that it is dropped first.
pub(super) struct Embedded {
    pub(super) agent: EmbeddedAgent,
    pub(super) data_dir: Option<TemporaryDir>,
}

impl AgentConfig {
    /// Reads the embedded agent's configuration; `None` if the sidecar uses an external agent.
    pub(super) fn read(flags: &Flags<'_>) -> Result<Option<Self>, CommandError> {
        let is_given = |flag: &str| flags.matches.value_source(flag) == Some(ValueSource::CommandLine);
        if !is_requested(flags) {
            let agent = agent_flags();
            let mut ids = agent.get_arguments().map(|flag| flag.get_id().as_str());
            return match ids.find(|id| is_given(id) && !SHARED.contains(id)) {
                Some(id) => Err(CommandError::Usage(format!("-{id} configures the embedded agent: also give -join"))),
                None => Ok(None),
            };
        }
        if is_given("http-addr") {
            return Err(CommandError::usage("give -http-addr for an external agent or -join for an embedded one"));
        }

        let mut args = flags::read(flags.matches)?;
        let members = flags.many("join");
        if !members.is_empty() && !is_given("join") {
            args.fragments.push(format!("retry_join = {}", serde_json::Value::from(members)));
        }
        let invitation = match Invitation::read(flags.one("invitation"), flags.env) {
            Ok(invitation) => invitation,
            Err(error) => {
                let data_dir = flags.matches.get_one::<String>("data-dir").map(Path::new);
                args.paths.insert(0, Invitation::last_accepted(data_dir, error)?);
                None
            }
        };

        let is_temporary = !is_given("data-dir") && (args.paths.is_empty() || invitation.is_some());
        let data_dir = is_temporary.then(|| TemporaryDir::new(invitation.as_ref().map(purpose))).transpose()?;
        if let Some(invitation) = &invitation {
            args.paths.insert(0, accept(invitation, flags, data_dir.as_ref())?);
        } else if let Some(temporary) = &data_dir {
            let path = temporary.path().to_string_lossy();
            args.fragments.insert(0, format!("data_dir = {}", serde_json::Value::from(path)));
        }

        let (sources, resolved) = agent::load_for_start(&args)?;
        if resolved.server {
            return Err(CommandError::usage("the embedded agent cannot be a server: run lictor agent for that"));
        }
        Ok(Some(Self { resolved, sources, data_dir }))
    }

    /// Where the sidecar reaches the agent.
    pub(super) fn http_address(&self) -> Result<String, CommandError> {
        let remedy = "the embedded agent needs plain HTTP: set ports.http, or a unix socket in addresses.http";
        own_address(&self.resolved).ok_or_else(|| CommandError::usage(remedy))
    }

    pub(super) fn spawn(self, log: LogHandle) -> Result<Embedded, CommandError> {
        let sources = agent::with_watches(self.sources, &self.resolved)?;
        let agent = EmbeddedAgent::spawn(self.resolved, sources, log)
            .map_err(|error| CommandError::Refused(format!("cannot start the embedded agent: {}", cause(&error))))?;
        Ok(Embedded { agent, data_dir: self.data_dir })
    }
}

/// The key by which a restarted sidecar finds its temporary data directory: invitation, arguments and variables. The
/// host name and boot ID are included, since machines may share the directory, or start from an image with it.
fn purpose(invitation: &Invitation) -> String {
    let variables = std::env::vars_os().filter(|(name, _)| name.as_encoded_bytes().starts_with(b"LICTOR_SIDECAR_"));
    let arguments = Vec::from_iter(std::env::args_os());
    let machine = (host::name(), host::boot_id());
    format!("{} {arguments:?} {:?} {machine:?}", invitation.command(), BTreeSet::from_iter(variables))
}

/// Writes the invited agent's configuration into its data directory, and returns where it is.
fn accept(
    invitation: &Invitation,
    flags: &Flags<'_>,
    temporary: Option<&TemporaryDir>,
) -> Result<PathBuf, CommandError> {
    let remedy =
        "-invitation needs -data-dir: an invitation for one node works once, and the agent keeps its identity there";
    let data_dir = match (flags.matches.get_one::<String>("data-dir"), temporary) {
        (Some(path), _) => Path::new(path),
        (None, Some(temporary)) if invitation.is_for_group() => temporary.path(),
        (None, _) => return Err(CommandError::usage(remedy)),
    };
    invitation.accept(data_dir)
}
