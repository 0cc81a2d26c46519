//! `agent`: reads the configuration and starts the runtime.

use super::os::{fs, host};
use super::secure::invitation::Invitation;
use super::verb::{CommandError, Output};
use super::watches::{self, Watches};
use clap::ArgMatches;
use lictor_client::ProblemLog;
use lictor_config::{AgentArgs, ConfigError, Host, LogLevel, Preview, Resolved, Sources, flags};
use lictor_core::order::Reloaded;
use lictor_runtime::assemble::address::{self, RouteError};
use lictor_runtime::console;
use lictor_runtime::os::{service_manager, signals};
use lictor_runtime::reload::ConfigSource;
use lictor_runtime::serve::http::local::LocalApi;
use std::net::IpAddr;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

const ROUTE_INTERVAL: Duration = Duration::from_secs(2);

pub(crate) fn run(matches: &ArgMatches) -> ExitCode {
    if let Err(error) = signals::survive_harmless() {
        return Output::stderr_line(format!("==> signals cannot be handled: {error}"), 1).print();
    }
    let refuse = |problem: CommandError| refuse(&Output::stderr_line(format!("==> {problem}"), 1));
    let args = match flags::read(matches).map_err(CommandError::from).and_then(with_invitation) {
        Ok(args) => args,
        Err(error) => return refuse(error),
    };
    match load_for_start(&args) {
        Ok((sources, resolved)) => match with_watches(sources, &resolved) {
            Ok(sources) => lictor_runtime::run(resolved, sources),
            Err(problem) => refuse(problem),
        },
        Err(error) => {
            let has_several_addresses =
                matches!(&error, ConfigError::NoAddress { candidates, .. } if candidates.len() > 1);
            let code = refuse(error.into());
            // If the configuration would be valid on another machine, it may become valid once this one gets an
            // address.
            service_manager::start_failed(|| {
                !has_several_addresses && lictor_config::load(&args, &Host::any()).is_ok()
            });
            code
        }
    }
}

/// Adds the configuration of an invitation in the environment. All other sources take precedence.
fn with_invitation(mut args: AgentArgs) -> Result<AgentArgs, CommandError> {
    let env = |name: &str| std::env::var(name).ok();
    let Some((variable, _)) = Invitation::variable(env) else { return Ok(args) };

    let settings = Preview::read(&with_environment(args.clone()));
    let has_own =
        ["auto_config.intro_token", "auto_config.intro_token_file"].iter().any(|key| settings.text(key).is_some());
    let obstacle = if args.dev {
        Some("-dev runs a server")
    } else if settings.is_on("server") {
        Some("servers need no invitation")
    } else {
        has_own.then_some("the configuration has an invitation already; replace that with lictor secure join")
    };
    if let Some(obstacle) = obstacle {
        console::write(LogLevel::Warn, &format!("==> Warning: {variable} is ignored: {obstacle}"));
        return Ok(args);
    }

    let data_dir = settings.text("data_dir").or_else(|| settings.text("default_data_dir"));
    let data_dir = data_dir.map_or_else(fs::data_dir, PathBuf::from);
    match Invitation::read(None, env) {
        Ok(Some(invitation)) => args.paths.insert(0, invitation.accept(&data_dir)?),
        Ok(None) => {}
        Err(error) => args.paths.insert(0, Invitation::last_accepted(Some(&data_dir), error)?),
    }
    Ok(args)
}

/// Prints why the agent cannot start, and returns the exit code.
pub(super) fn refuse(output: &Output) -> ExitCode {
    service_manager::report_failure(&output.stderr);
    output.print()
}

#[derive(Debug, thiserror::Error)]
enum LoadError {
    #[error(transparent)]
    Config(#[from] ConfigError),
    #[error(
        "this machine has several private addresses, and the one that leads to its cluster is not known yet: {0}; to start \
         at once, set bind_addr or advertise_addr"
    )]
    Route(#[from] RouteError),
}

/// Reads the configuration that the arguments and the environment name.
pub(crate) fn load(args: AgentArgs) -> Result<(Sources, Resolved), ConfigError> {
    load_here(with_environment(args)).map_err(|error| match error {
        LoadError::Config(error) => error,
        LoadError::Route(_) => ConfigError::Conflict(error.to_string()),
    })
}

/// As [`load`], but retries until the names that determine the agent's address resolve: at boot, DNS may start later.
pub(crate) fn load_for_start(args: &AgentArgs) -> Result<(Sources, Resolved), ConfigError> {
    let args = with_environment(args.clone());
    let problems = ProblemLog::default();
    loop {
        match load_here(args.clone()) {
            Ok(loaded) => return Ok(loaded),
            Err(LoadError::Config(error)) => return Err(error),
            Err(error) if problems.set(&error.to_string()) => {
                console::write(LogLevel::Warn, &format!("==> Waiting: {error}"))
            }
            Err(_) => {}
        }
        #[expect(clippy::disallowed_methods, reason = "nothing else runs yet")]
        std::thread::sleep(ROUTE_INTERVAL);
    }
}

fn with_environment(args: AgentArgs) -> AgentArgs {
    let args = match std::env::var("CONSUL_INTRO_TOKEN").ok().filter(|token| !token.is_empty()) {
        Some(token) => args.set("auto_config.intro_token", token, "CONSUL_INTRO_TOKEN"),
        None => args,
    };
    if lictor_config::wants_json_log(&args) {
        console::use_json();
    }
    args
}

/// Loads the configuration for this machine. Of several private addresses, picks the one that routes to the cluster.
fn load_here(args: AgentArgs) -> Result<(Sources, Resolved), LoadError> {
    let host = &host::gather();
    let loaded = Sources::load(args.clone(), host);
    if let Err(ConfigError::NoAddress { candidates, .. }) = &loaded
        && let candidates = Vec::from_iter(candidates.iter().filter_map(|address| address.parse::<IpAddr>().ok()))
        && let Some(&any) = candidates.first()
    {
        let sources = address::towards_members(&lictor_config::load(&args.clone().prefer_address(any), host)?)?;
        if let [address] = Vec::from_iter(candidates.into_iter().filter(|address| sources.contains(address)))[..] {
            return Ok(Sources::load(args.prefer_address(address), host)?);
        }
    }
    Ok(loaded?)
}

/// Validates the configured watches. They start with the agent, and end when the result is dropped.
pub(crate) fn with_watches(
    sources: Sources,
    resolved: &Resolved,
) -> Result<Box<dyn ConfigSource + Send>, CommandError> {
    watches::read(resolved)?;
    Ok(Box::new(AgentSources { sources, watches: None }))
}

/// The agent's configuration sources, and the watches that they define.
struct AgentSources {
    sources: Sources,
    /// `None` until the agent has started.
    watches: Option<Watches>,
}

impl ConfigSource for AgentSources {
    /// Reloads the configuration, and starts and stops watches to match. If a watch is invalid, no watch changes.
    fn read_again(&mut self) -> Result<(Resolved, Reloaded), Reloaded> {
        let refused = |refused| Reloaded { refused, ..Reloaded::default() };
        let mut read = self.sources.read_again(&host::gather()).map_err(|error| refused(error.texts()))?;
        let mut texts: Vec<String> = read.refused.iter().flat_map(ConfigError::texts).collect();
        if let Some(watches) = &mut self.watches
            && let Err(failure) = watches.update(&read.config)
        {
            texts.push(failure.to_string());
        }
        self.sources.accept(&mut read);
        Ok((read.config, Reloaded { applied: read.applied, needs_restart: read.restart, refused: texts }))
    }

    fn complete(&mut self, given: String) -> Result<Resolved, String> {
        self.sources.complete(given, &host::gather()).map_err(|error| error.to_string())
    }

    fn detect_address(&mut self) -> Option<Result<Resolved, String>> {
        self.sources.detects_address().then(|| {
            let loaded = load_here(self.sources.args().clone());
            let (sources, config) = loaded.map_err(|error| error.to_string())?;
            self.sources = sources;
            Ok(config)
        })
    }

    fn started(&mut self, config: &Resolved, api: LocalApi) {
        if let Err(failure) = self.watches.insert(Watches::new(api)).update(config) {
            tracing::error!("{failure}");
        }
    }
}
