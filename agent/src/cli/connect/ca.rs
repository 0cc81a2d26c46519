//! `connect ca`: reads and replaces the configuration of the mesh's certificate authority.

use crate::cli::args::{flag_value, is_on, text};
use crate::cli::verb::{CommandError, Environment, Output};
use crate::cli::{Verb, client, format};
use clap::{ArgMatches, Command};
use lictor_base::cause::cause;
use lictor_base::json::same;
use lictor_base::nearest::nearest;
use lictor_client::Request;
use lictor_config::flags::switch;
use lictor_config::signing::VAULT;
use lictor_config::vault;
use serde_json::value::RawValue;
use serde_json::{Map, Value};

const PATH: &str = "/v1/connect/ca/configuration";
const FORCE: &str = "ForceWithoutCrossSigning";
/// The keys that `get-config` prints (`FIELDS`), and the keys of `Config` that the CA reads (`SETTINGS`).
const FIELDS: [&str; 6] = ["Provider", "Config", "State", FORCE, "CreateIndex", "ModifyIndex"];
const SETTINGS: [&str; 7] =
    ["LeafCertTTL", "IntermediateCertTTL", "RootCertTTL", "PrivateKey", "PrivateKeyType", "PrivateKeyBits", "RootCert"];

pub(super) const VERBS: &[Verb] = &[
    Verb::Leaf("get-config", "Shows the configuration of the CA", client::server_options, get),
    Verb::Leaf("set-config", "Replaces the configuration of the CA, which may rotate its root", set_arguments, set),
];

fn get(matches: &ArgMatches, environment: &Environment) -> Result<Output, CommandError> {
    let context = CommandError::context("Error querying CA configuration");
    let config: Box<RawValue> = environment.client(matches)?.get(PATH, &[]).map_err(context)?;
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

fn set(matches: &ArgMatches, environment: &Environment) -> Result<Output, CommandError> {
    let path = flag_value(matches, "config-file");
    let path = path.ok_or_else(|| CommandError::usage("The -config-file flag is required"))?;
    let content = lictor_base::input::read_file(&path)
        .map_err(|error| CommandError::Usage(format!("Error reading config file: open {path}: {}", cause(&error))))?;
    let mut config: Map<String, Value> = serde_json::from_slice(&content)
        .map_err(|error| CommandError::Usage(format!("Error parsing config file: {error}")))?;
    // Only the flag decides, so that a file from `get-config` does not repeat a forced rotation.
    config.retain(|key, _| !same(key, FORCE));
    config.insert(FORCE.to_owned(), is_on(matches, "force-without-cross-signing").into());
    let stderr = warnings(&config);
    let context = CommandError::context("Error setting CA configuration");
    environment.client(matches)?.send_ok(Request::put(PATH).json(&config)).map_err(context)?;
    Ok(Output { stderr, ..Output::line("Configuration updated!") })
}

/// Warnings about unknown keys. The API accepts them as Consul does, so a misspelt setting would be silently ignored.
fn warnings(document: &Map<String, Value>) -> String {
    let config = document.iter().filter(|(key, _)| same(key, "Config")).filter_map(|(_, value)| value.as_object());
    let keys = document.keys().map(|key| (key, &FIELDS[..]));
    let is_vault = document.iter().any(|(key, value)| same(key, "Provider") && value == VAULT);
    let settings = [&SETTINGS[..], if is_vault { &vault::KEYS } else { &[] }].concat();
    let keys = keys.chain(config.flat_map(Map::keys).map(|key| (key, &settings[..])));
    let unknown = keys.filter(|(key, known)| !known.iter().any(|known| same(key, known)));
    let warning = |(key, known): (&String, &[&str])| match nearest(key, known.iter().copied()) {
        Some(suggestion) => format!("Warning: the key {key:?} has no effect; did you mean {suggestion:?}?\n"),
        None => format!("Warning: the key {key:?} has no effect; remove it\n"),
    };
    unknown.map(warning).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_without_an_effect_are_named() {
        let config = serde_json::json!({"leaf_cert_ttl": "2h", "RootCertTLL": "1h", "Colour": 1});
        let document = serde_json::json!({"Provider": "consul", "ModifyIndex": 3, "Config": config});
        assert_eq!(
            warnings(document.as_object().unwrap()),
            "Warning: the key \"Colour\" has no effect; remove it\n\
             Warning: the key \"RootCertTLL\" has no effect; did you mean \"RootCertTTL\"?\n"
        );
    }
}
