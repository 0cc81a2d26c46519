//! `agent`: reads the configuration and starts the runtime.

use super::os::host;
use super::verb::{CommandError, Output};
use super::watches::{self, Watches};
use clap::ArgMatches;
use lictor_config::{AgentArgs, ConfigError, Host, Resolved, Sources, flags};
use lictor_core::order::Reloaded;
use lictor_runtime::assemble::address;
use lictor_runtime::console;
use lictor_runtime::os::{service_manager, signals};
use lictor_runtime::reload::ConfigSource;
use lictor_runtime::serve::http::local::LocalApi;
use std::net::IpAddr;
use std::process::ExitCode;

pub(crate) fn run(matches: &ArgMatches) -> ExitCode {
    if let Err(error) = signals::survive_harmless() {
        return Output::stderr_line(format!("==> signals cannot be handled: {error}"), 1).print();
    }
    let refuse = |problem: CommandError| refuse(&Output::stderr_line(format!("==> {problem}"), 1));
    let args = match flags::read(matches) {
        Ok(args) => args,
        Err(error) => return refuse(error.into()),
    };
    match load(args.clone()) {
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
            // With several, the names of its members may not resolve yet.
            let may_recover = |config: Resolved| !has_several_addresses || names_members(&config);
            service_manager::start_failed(|| lictor_config::load(&args, &Host::any()).is_ok_and(may_recover));
            code
        }
    }
}

/// Whether the route to its members can decide among several addresses.
pub(super) fn names_members(config: &Resolved) -> bool {
    !config.join.names().is_empty() || config.auto_config.introduction.is_some()
}

/// Reports why the agent does not start.
pub(super) fn refuse(output: &Output) -> ExitCode {
    service_manager::report_failure(&output.stderr);
    output.print()
}

/// Reads the configuration that the arguments and the environment name.
pub(crate) fn load(args: AgentArgs) -> Result<(Sources, Resolved), ConfigError> {
    let args = match std::env::var("CONSUL_INTRO_TOKEN").ok().filter(|token| !token.is_empty()) {
        Some(token) => args.set("auto_config.intro_token", token, "CONSUL_INTRO_TOKEN"),
        None => args,
    };
    if lictor_config::wants_json_log(&args) {
        console::use_json();
    }
    load_on(args, &host::gather())
}

/// Among several private addresses, chooses the one that leads to the agent's cluster.
fn load_on(args: AgentArgs, host: &Host) -> Result<(Sources, Resolved), ConfigError> {
    let loaded = Sources::load(args.clone(), host);
    let Err(ConfigError::NoAddress { candidates, .. }) = &loaded else { return loaded };
    let candidates: Vec<IpAddr> = candidates.iter().filter_map(|address| address.parse().ok()).collect();
    let Some(&any) = candidates.first() else { return loaded };
    let sources = address::towards_members(&lictor_config::load(&args.clone().prefer_address(any), host)?);
    match Vec::from_iter(candidates.into_iter().filter(|address| sources.contains(address)))[..] {
        [address] => Sources::load(args.prefer_address(address), host),
        _ => loaded,
    }
}

/// Validates the configured watches. They start with the agent, and end when the result is dropped.
pub(crate) fn with_watches(
    sources: Sources,
    resolved: &Resolved,
) -> Result<Box<dyn ConfigSource + Send>, CommandError> {
    watches::read(resolved)?;
    Ok(Box::new(AgentSources { sources, watches: None }))
}

/// The configuration, and the watches that it asks for.
struct AgentSources {
    sources: Sources,
    /// `None` until the agent has started.
    watches: Option<Watches>,
}

impl ConfigSource for AgentSources {
    /// Also starts and stops watches. If one of them is not valid, all stay as they are.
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
            let loaded = load_on(self.sources.args().clone(), &host::gather());
            let (sources, config) = loaded.map_err(|error| error.to_string())?;
            self.sources = sources;
            Ok(config)
        })
    }

    fn options(&self, _: &Resolved) -> lictor_config::Options {
        self.sources.options().clone()
    }

    fn started(&mut self, config: &Resolved, api: LocalApi) {
        if let Err(failure) = self.watches.insert(Watches::new(api)).update(config) {
            tracing::error!("{failure}");
        }
    }
}
