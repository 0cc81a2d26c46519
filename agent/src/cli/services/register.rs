//! `services register`: from files, or from flags.

use crate::cli::args::{flag_value, flag_values, selector, text, texts};
use crate::cli::client;
use crate::cli::sidecar::{Flags, check_flags};
use crate::cli::verb::{CommandError, Environment, Output};
use clap::{ArgMatches, Command, value_parser};
use lictor_client::Request;
use lictor_client::bodies::service::{AddressGiven, ServiceDefinition};
use serde_json::json;
use std::path::PathBuf;

pub(crate) fn arguments(command: Command) -> Command {
    client::options(command.args(check_flags("none")).args([
        text("address", "ADDRESS", "Where the service listens; the node's address if not given"),
        text("id", "ID", "Id of this instance; its name if not given"),
        text("kind", "KIND", "connect-proxy, mesh-gateway, …"),
        texts("meta", "KEY=VALUE", "Metadata (repeatable)"),
        text("name", "NAME", "Name of the service"),
        selector("node", "NAME", "Register on this external node, which has no agent; monitors run the checks"),
        text("port", "PORT", "Port of the service").value_parser(value_parser!(u16)),
        text("socket", "PATH", "Unix socket of the service, instead of address and port"),
        texts("tag", "TAG", "Tag (repeatable)"),
        texts("tagged-address", "TAG=ADDRESS:PORT", "Address for a network (repeatable)"),
        super::files_argument(),
    ]))
}

pub(crate) fn run(matches: &ArgMatches, environment: &Environment) -> Result<Output, CommandError> {
    let paths: Vec<PathBuf> = matches.get_many("files").into_iter().flatten().cloned().collect();
    let named = matches.get_one::<String>("name").is_some();
    if !named && matches.contains_id("check") {
        return Err(CommandError::usage("-check needs -name; a file defines its own checks"));
    }
    if !named && matches.contains_id("node") {
        return Err(CommandError::usage("-node needs -name, and takes no file"));
    }
    if matches.contains_id("check-interval") && !matches.contains_id("check") {
        return Err(CommandError::usage("-check-interval needs -check"));
    }

    let (definitions, stderr) = match (paths.is_empty(), named) {
        (true, false) => {
            return Err(CommandError::usage("Service registration requires at least one file, or -name; see -help"));
        }
        (false, true) => return Err(CommandError::usage("Give files or flags, not both")),
        (true, true) => {
            let definition = from_flags(matches)?;
            if let Some(node) = matches.get_one::<String>("node") {
                let line = registered(&definition.name);
                super::external::register(&environment.client(matches)?, node, definition)?;
                return Ok(Output::text(line));
            }
            (vec![("the flags".to_owned(), json!(definition))], String::new())
        }
        // All files are validated before the first service is registered.
        (false, false) => super::read(&paths)?,
    };

    let client = environment.client(matches)?;
    let mut lines = String::new();
    for (file, definition) in &definitions {
        let name = super::text(definition, "name").unwrap_or_default();
        client
            .send_ok(Request::put("/v1/agent/service/register").json(&definition))
            .map_err(CommandError::context(format!("Error registering service {name:?} of {file}")))?;
        lines.push_str(&registered(&name));
    }
    Ok(Output { stderr, ..Output::text(lines) })
}

/// The line that reports a registration.
fn registered(name: &str) -> String {
    format!("Registered service: {}\n", crate::cli::table::printable(name))
}

fn malformed(flag: &str, value: &str, form: &str) -> CommandError {
    CommandError::Usage(format!("-{flag}={value}: write {form}"))
}

fn from_flags(matches: &ArgMatches) -> Result<ServiceDefinition, CommandError> {
    let given = |flag| flag_value(matches, flag).unwrap_or_default();
    let mut definition = ServiceDefinition {
        name: given("name"),
        id: given("id"),
        address: given("address"),
        kind: given("kind"),
        socket_path: given("socket"),
        port: matches.get_one("port").copied().unwrap_or_default(),
        tags: flag_values(matches, "tag"),
        ..ServiceDefinition::default()
    };

    for pair in &flag_values(matches, "meta") {
        let (key, value) = pair.split_once('=').ok_or_else(|| malformed("meta", pair, "key=value"))?;
        definition.meta.insert(key.to_owned(), value.into());
    }

    for pair in &flag_values(matches, "tagged-address") {
        let wrong = || malformed("tagged-address", pair, "tag=address:port");
        let (tag, address) = pair.split_once('=').ok_or_else(wrong)?;
        let (address, port) = address.rsplit_once(':').ok_or_else(wrong)?;
        let port: u16 = port.parse().map_err(|_not_a_port| wrong())?;
        let address = address.trim_start_matches('[').trim_end_matches(']');
        definition.tagged_addresses.insert(tag.to_owned(), AddressGiven { address: address.to_owned(), port });
    }

    // The environment is ignored here, since `LICTOR_SIDECAR_…` variables describe the sidecar's own service.
    let options = Flags { matches, env: |_| None }.check_options()?;
    let checks = options.check_definitions().map_err(CommandError::usage)?;
    definition.checks = checks.into_iter().map(|check| Some(check.into())).collect();
    Ok(definition)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flags_become_a_definition() {
        let argv = ["--name=web", "--port=80", "--tag=a", "--tag=b", "--meta=k=v=w", "--tagged-address=lan=[::1]:8080"];
        let matches =
            arguments(Command::new("register")).no_binary_name(true).try_get_matches_from(argv).expect("flags");
        let expected = json!({"Name": "web", "Port": 80, "Tags": ["a", "b"], "Meta": {"k": "v=w"},
                              "TaggedAddresses": {"lan": {"Address": "::1", "Port": 8080}}});
        assert_eq!(json!(from_flags(&matches).expect("a definition")), expected);
        let matches =
            arguments(Command::new("register")).no_binary_name(true).try_get_matches_from(["--meta=k"]).expect("flags");
        assert_eq!(from_flags(&matches).err().expect("bad").to_string(), "-meta=k: write key=value");
    }
}
