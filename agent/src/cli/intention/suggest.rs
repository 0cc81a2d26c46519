//! `intention suggest`: `service-intentions` entries that allow the dependencies that the agents have observed.

use crate::cli::args::{flag_value, flag_values, is_on, operands, text};
use crate::cli::client::{self, Client, ClientError};
use crate::cli::verb::{CommandError, Environment, Output};
use clap::{ArgMatches, Command};
use lictor_base::cause::cause;
use lictor_catalog::mesh::WILDCARD;
use lictor_catalog::model::ConditionKind;
use lictor_config::flags::switch;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;
use std::path::Path;

const KIND: &str = "service-intentions";
/// The origins of a dependency that prove real use. The other origins are derived from intentions.
const EVIDENCE: [&str; 2] = ["asked-for", "proxy-registration"];
/// Fields of a source that the servers set.
const COMPUTED: [&str; 5] = ["Precedence", "LegacyID", "LegacyMeta", "LegacyCreateTime", "LegacyUpdateTime"];
const FILE_NAME: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_');
const EXAMPLE: &str = "Nothing is written to the cluster. To apply a suggestion:\n  \
    lictor intention suggest db | lictor config write -";

pub(super) fn arguments(command: Command) -> Command {
    let directory = text("dir", "DIRECTORY", "Write each entry to NAME.json there, instead of printing it");
    let services = operands("SERVICE", "The destinations [default: all services]");
    let probable =
        switch("probable", "Also allow a service that was the only other one on a node with an unidentified look-up");
    client::server_options(command.args([directory, probable, services])).after_help(EXAMPLE)
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Topology {
    downstreams: Option<Vec<Dependent>>,
    #[serde(default)]
    unidentified_nodes: Vec<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Dependent {
    name: String,
    source: String,
    #[serde(default)]
    probable: bool,
}

/// The fields of an entry that are written.
#[derive(Debug, Default, Deserialize, Serialize)]
#[serde(rename_all = "PascalCase", default)]
struct Entry {
    kind: String,
    name: String,
    sources: Vec<Map<String, Value>>,
    #[serde(rename = "JWT", skip_serializing_if = "Option::is_none")]
    jwt: Option<Value>,
    #[serde(skip_serializing_if = "Option::is_none")]
    meta: Option<Value>,
}

impl Entry {
    fn load(client: &Client, name: &str) -> Result<Self, ClientError> {
        let stored = client.find(&format!("/v1/config/{KIND}/{}", client::escape(name)), &[])?;
        Ok(stored.unwrap_or_else(|| Self { kind: KIND.to_owned(), name: name.to_owned(), ..Self::default() }))
    }

    fn source(&self, name: &str) -> Option<&Map<String, Value>> {
        let is_local = |source: &Map<_, _>| source.get("Peer").is_none_or(|peer: &Value| peer == "");
        self.sources.iter().find(|source| is_local(source) && source.get("Name").is_some_and(|other| other == name))
    }

    /// The intention for the caller `name`, from this entry or that of `*`. `* => *` is ignored as a default.
    fn deciding<'a>(&'a self, name: &str, wildcard: &'a Self) -> Option<&'a Map<String, Value>> {
        self.source(name).or_else(|| self.source(WILDCARD)).or_else(|| wildcard.source(name))
    }

    /// Allows the dependents that have no intention. Returns those that an intention denies.
    fn allow(&mut self, dependents: &[String], wildcard: &Self) -> Vec<String> {
        let mut denied = Vec::new();
        for name in dependents {
            match self.deciding(name, wildcard) {
                Some(source) if source.get("Action").is_some_and(|action| action == "deny") => {
                    denied.push(name.clone())
                }
                Some(_) => {}
                None => self.sources.extend(json!({"Name": name, "Action": "allow"}).as_object().cloned()),
            }
        }
        self.sources.iter_mut().for_each(|source| source.retain(|key, _| !COMPUTED.contains(&key.as_str())));
        denied
    }
}

/// A note for each node whose dependencies are not all recorded.
fn gaps(client: &Client) -> String {
    let troubles = match client.get::<Vec<Value>>("/v1/health/troubles", &[]) {
        Ok(troubles) => troubles,
        Err(error) => return format!("The suggestions may be incomplete: {error}\n"),
    };
    let full = troubles.iter().filter(|trouble| trouble["Condition"] == ConditionKind::DependencyLimit.name());
    full.map(|trouble| {
        format!("The suggestions are incomplete: node {} has more dependencies than are recorded.\n", trouble["Node"])
    })
    .collect()
}

/// The entries that gain sources, and notes for the user.
fn suggestions(
    client: &Client,
    mut services: Vec<String>,
    allows_probable: bool,
) -> Result<(Vec<Entry>, String), ClientError> {
    if services.is_empty() {
        services = client.get::<BTreeMap<String, IgnoredAny>>("/v1/catalog/services", &[])?.into_keys().collect();
        services.retain(|name| name != "consul");
    }

    let wildcard = Entry::load(client, WILDCARD)?;
    let mut entries = Vec::new();
    let mut notes = gaps(client);
    for service in services {
        let path = format!("/v1/internal/ui/service-topology/{}", client::escape(&service));
        let Topology { downstreams, unidentified_nodes } = client.get(&path, &[("kind", String::new())])?;
        if !unidentified_nodes.is_empty() {
            let nodes = unidentified_nodes.join(", ");
            notes += &format!("{service:?} is also looked up by unidentified programs on: {nodes}\n");
        }

        let observed = downstreams.into_iter().flatten().filter(|caller| EVIDENCE.contains(&caller.source.as_str()));
        let (probable, accepted): (Vec<_>, Vec<_>) = observed.partition(|caller| caller.probable && !allows_probable);
        if probable.is_empty() && accepted.is_empty() {
            continue;
        }

        let mut entry = Entry::load(client, &service)?;
        for Dependent { name, .. } in probable.iter().filter(|caller| entry.deciding(&caller.name, &wildcard).is_none())
        {
            notes += &format!(
                "{name:?} probably uses {service:?}, which was looked up on its node. To allow it, add -probable.\n"
            );
        }

        let dependents = Vec::from_iter(accepted.into_iter().map(|dependent| dependent.name));
        let before = entry.sources.len();
        for source in entry.allow(&dependents, &wildcard) {
            notes += &format!("{source:?} uses {service:?}, which an intention denies; that is left as it is.\n");
        }
        if entry.sources.len() > before {
            entries.push(entry);
        }
    }
    Ok((entries, notes))
}

pub(super) fn run(matches: &ArgMatches, environment: &Environment) -> Result<Output, CommandError> {
    let found =
        suggestions(&environment.client(matches)?, flag_values(matches, "operands"), is_on(matches, "probable"));
    let (entries, mut notes) = found.map_err(CommandError::context("Error reading dependencies and intentions"))?;
    if entries.is_empty() {
        notes += "No identified dependency lacks an intention.\n";
    }

    let mut stdout = Vec::new();
    for entry in entries {
        let json = crate::cli::format::json(&entry).stdout;
        let Some(directory) = flag_value(matches, "dir") else {
            stdout.extend(json);
            continue;
        };
        let path = Path::new(&directory).join(format!("{}.json", utf8_percent_encode(&entry.name, FILE_NAME)));
        std::fs::create_dir_all(&directory)
            .and_then(|()| std::fs::write(&path, json))
            .map_err(|error| CommandError::Refused(format!("Error writing {}: {}", path.display(), cause(&error))))?;
        stdout.extend(format!("{}\n", path.display()).bytes());
    }
    Ok(Output { stdout, stderr: notes, ..Output::default() })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(sources: Value) -> Entry {
        serde_json::from_value(json!({"Kind": KIND, "Name": "db", "Sources": sources, "ModifyIndex": 7})).unwrap()
    }

    fn names(names: &[&str]) -> Vec<String> {
        names.iter().map(|name| (*name).to_owned()).collect()
    }

    #[test]
    fn existing_sources_stay_and_no_denial_is_overridden() {
        let mut db = entry(json!([
            {"Name": "old", "Action": "allow", "Precedence": 9, "LegacyID": "1"},
            {"Name": "bad", "Action": "deny"},
        ]));
        let wildcard = entry(json!([{"Name": "*", "Action": "deny"}, {"Name": "banned", "Action": "deny"}]));
        assert_eq!(db.allow(&names(&["bad", "banned", "old", "web"]), &wildcard), ["bad", "banned"]);
        let sources = json!([
            {"Name": "old", "Action": "allow"},
            {"Name": "bad", "Action": "deny"},
            {"Name": "web", "Action": "allow"},
        ]);
        assert_eq!(json!(db), json!({"Kind": KIND, "Name": "db", "Sources": sources}));
    }

    #[test]
    fn a_rule_for_all_sources_of_the_destination_is_not_overridden() {
        for (rule, denied) in
            [(json!({"Name": "*", "Action": "deny"}), 1), (json!({"Name": "*", "Permissions": [{}]}), 0)]
        {
            let mut db = entry(json!([rule]));
            assert_eq!(db.allow(&names(&["web"]), &Entry::default()).len(), denied);
            assert_eq!(db.sources.len(), 1);
        }
    }
}
