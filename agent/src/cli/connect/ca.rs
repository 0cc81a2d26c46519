//! `connect ca`: reads and replaces the configuration of the mesh's certificate authority.

use crate::cli::args::{is_on, text, word};
use crate::cli::verb::{Failure, Output, World};
use crate::cli::{Verb, client, format};
use clap::{ArgMatches, Command};
use lictor_base::cause::cause;
use lictor_base::json::same;
use lictor_config::flags::switch;
use reqwest::Method;
use serde_json::value::RawValue;
use serde_json::{Map, Value};

const PATH: &str = "/v1/connect/ca/configuration";
const FORCE: &str = "ForceWithoutCrossSigning";

pub(super) const VERBS: &[Verb] = &[
    Verb::Leaf("get-config", "Shows the configuration of the CA", client::server_options, get),
    Verb::Leaf("set-config", "Replaces the configuration of the CA, which may rotate its root", set_arguments, set),
];

fn get(matches: &ArgMatches, world: &World) -> Result<Output, Failure> {
    let doing = Failure::doing("Error querying CA configuration");
    let config: Box<RawValue> = world.client(matches)?.get(PATH, &[]).map_err(doing)?;
    Ok(Output::line(format::indented(config.get(), "\t")))
}

fn set_arguments(command: Command) -> Command {
    client::server_options(command.args([
        text("config-file", "FILE", "The configuration, as JSON"),
        switch(
            "force-without-cross-signing",
            "Rotate the root without cross-signing it; connections may fail until all proxies have the new root",
        ),
    ]))
}

fn set(matches: &ArgMatches, world: &World) -> Result<Output, Failure> {
    let path = word(matches, "config-file");
    let path = path.ok_or_else(|| Failure::Usage("The -config-file flag is required".to_owned()))?;
    let content = std::fs::read(&path)
        .map_err(|error| Failure::Usage(format!("Error reading config file: open {path}: {}", cause(&error))))?;
    let mut config: Map<String, Value> = serde_json::from_slice(&content)
        .map_err(|error| Failure::Usage(format!("Error parsing config file: {error}")))?;
    // Only the flag decides, so that a file from `get-config` does not repeat a forced rotation.
    config.retain(|key, _| !same(key, FORCE));
    config.insert(FORCE.to_owned(), is_on(matches, "force-without-cross-signing").into());
    let body = Value::from(config).to_string().into_bytes();
    let doing = Failure::doing("Error setting CA configuration");
    world.client(matches)?.expect(Method::PUT, PATH, &[], body).map_err(doing)?;
    Ok(Output::line("Configuration updated!"))
}
