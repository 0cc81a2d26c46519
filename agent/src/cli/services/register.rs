//! `services register`: from files, or from flags.

use crate::cli::args::{flag_values, selector, text, texts};
use crate::cli::client;
use crate::cli::sidecar::{Flags, check_flags};
use crate::cli::verb::{CommandError, Environment, Output};
use clap::{ArgMatches, Command, value_parser};
use lictor_client::Request;
use serde_json::{Map, Value, json};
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
        (true, true) => (vec![("the flags".to_owned(), from_flags(matches)?)], String::new()),
        // All of them are checked before the first is sent.
        (false, false) => super::read(&paths)?,
    };

    let client = environment.client(matches)?;
    let mut lines = String::new();
    for (file, definition) in &definitions {
        let name = super::text(definition, "name").unwrap_or_default();
        if let Some(node) = matches.get_one::<String>("node") {
            super::external::register(&client, node, definition.clone())?;
        } else {
            client
                .send_ok(Request::put("/v1/agent/service/register").json(&definition))
                .map_err(CommandError::context(format!("Error registering service {name:?} of {file}")))?;
        }
        lines.push_str(&format!("Registered service: {}\n", crate::cli::table::printable(&name)));
    }
    Ok(Output { stderr, ..Output::text(lines) })
}

fn from_flags(matches: &ArgMatches) -> Result<Value, CommandError> {
    let mut definition = Map::new();
    let texts = [("name", "Name"), ("id", "ID"), ("address", "Address"), ("kind", "Kind"), ("socket", "SocketPath")];
    for (flag, key) in texts {
        if let Some(value) = matches.get_one::<String>(flag) {
            definition.insert(key.to_owned(), value.as_str().into());
        }
    }
    if let Some(port) = matches.get_one::<u16>("port") {
        definition.insert("Port".to_owned(), (*port).into());
    }
    let tags = flag_values(matches, "tag");
    if !tags.is_empty() {
        definition.insert("Tags".to_owned(), json!(tags));
    }

    let bad = |flag: &str, value: &str, form: &str| CommandError::Usage(format!("-{flag}={value}: write {form}"));
    let mut meta = Map::new();
    for pair in &flag_values(matches, "meta") {
        let (key, value) = pair.split_once('=').ok_or_else(|| bad("meta", pair, "key=value"))?;
        meta.insert(key.to_owned(), value.into());
    }
    if !meta.is_empty() {
        definition.insert("Meta".to_owned(), meta.into());
    }

    let mut tagged = Map::new();
    for pair in &flag_values(matches, "tagged-address") {
        let wrong = || bad("tagged-address", pair, "tag=address:port");
        let (tag, address) = pair.split_once('=').ok_or_else(wrong)?;
        let (address, port) = address.rsplit_once(':').ok_or_else(wrong)?;
        let port: u16 = port.parse().map_err(|_not_a_port| wrong())?;
        let address = address.trim_start_matches('[').trim_end_matches(']');
        tagged.insert(tag.to_owned(), json!({"Address": address, "Port": port}));
    }
    if !tagged.is_empty() {
        definition.insert("TaggedAddresses".to_owned(), tagged.into());
    }

    // The sidecar's variables describe the sidecar's own service.
    let options = Flags { matches, env: |_| None }.check_options()?;
    let checks = options.check_definitions().map_err(CommandError::usage)?;
    if !checks.is_empty() {
        definition.insert("Checks".to_owned(), checks.into());
    }
    Ok(Value::Object(definition))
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
        assert_eq!(from_flags(&matches).expect("a definition"), expected);
        let matches =
            arguments(Command::new("register")).no_binary_name(true).try_get_matches_from(["--meta=k"]).expect("flags");
        assert_eq!(from_flags(&matches).expect_err("bad").to_string(), "-meta=k: write key=value");
    }
}
