//! `agent`: reads the configuration and starts the runtime.

use super::host;
use super::verb::Output;
use super::watches::Watches;
use clap::ArgMatches;
use lictor_config::{ConfigError, Resolved, Sources, flags};
use lictor_core::order::Reloaded;
use lictor_runtime::reload::Configured;
use std::process::ExitCode;

pub(crate) fn run(matches: &ArgMatches) -> ExitCode {
    let refuse = |problem: &dyn std::fmt::Display| Output::complaint(format!("==> {problem}"), 1).print();
    let introduction = std::env::var("CONSUL_INTRO_TOKEN").ok().filter(|token| !token.is_empty());
    let args = flags::read(matches).map(|args| match introduction {
        Some(token) => args.set("auto_config.intro_token", token, "CONSUL_INTRO_TOKEN"),
        None => args,
    });
    let (sources, resolved) = match args.and_then(|args| Sources::load(args, &host::gather())) {
        Ok(read) => read,
        Err(error) => return refuse(&error),
    };
    let mut watches = Watches::default();
    if let Err(failure) = watches.follow(&resolved) {
        return refuse(&failure);
    }
    lictor_runtime::run(resolved, Box::new(Followed { sources, watches }))
}

/// The configuration, and the watches that it asks for.
struct Followed {
    sources: Sources,
    watches: Watches,
}

impl Configured for Followed {
    /// Also starts and stops watches. If one of them is not valid, all stay as they are.
    fn read_again(&mut self) -> Result<(Resolved, Reloaded), Reloaded> {
        let refused = |refused| Reloaded { refused, ..Reloaded::default() };
        let mut read = self.sources.read_again(&host::gather()).map_err(|error| refused(error.texts()))?;
        let mut texts: Vec<String> = read.refused.iter().flat_map(ConfigError::texts).collect();
        texts.extend(self.watches.follow(&read.config).err().map(|failure| failure.to_string()));
        self.sources.accept(&mut read);
        Ok((read.config, Reloaded { applied: read.applied, needs_restart: read.restart, refused: texts }))
    }

    fn complete(&mut self, given: String) -> Result<Resolved, String> {
        self.sources.complete(given, &host::gather()).map_err(|error| error.to_string())
    }
}
