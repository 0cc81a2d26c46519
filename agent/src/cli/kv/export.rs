//! `kv export`: keys with their values, in the format of `kv import`.

use super::Entry;
use crate::cli::args::{is_on, text};
use crate::cli::client::{self, BODY_MAX, Client, ClientError, HiddenRows};
use crate::cli::progress::Progress;
use crate::cli::snapshot;
use crate::cli::verb::{CommandError, Environment, Output};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use clap::{ArgMatches, Command};
use lictor_catalog::acl::{Level, Resource, Rule};
use lictor_catalog::model::{KvEntry, KvRow, is_in_folder};
use lictor_client::Request;
use lictor_config::flags::switch;
use serde::{Deserialize, Serialize};
use std::borrow::Cow;
use std::path::Path;
use std::sync::atomic::Ordering::Relaxed;

/// A key that borrows from the response, since copies of all keys would take most of the time of a large export.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Row<'a> {
    #[serde(borrow)]
    key: Cow<'a, str>,
    #[serde(default)]
    flags: u64,
    value: Option<&'a str>,
}

pub(crate) fn arguments(command: Command) -> Command {
    client::server_options(command.args([
        super::positional().value_name("PREFIX").help("Key prefix; all keys if not given"),
        text("snapshot", "FILE", "Read the keys from this snapshot, without an agent"),
        switch("by-prefix", "With -snapshot: export every key that begins with PREFIX, such as apple/x for app"),
        switch("partial", "Export the keys that the token may read, even if it may not read all"),
    ]))
}

pub(crate) fn run(matches: &ArgMatches, environment: &Environment) -> Result<Output, CommandError> {
    let words = super::positional_args(matches, 1)?;
    let prefix = words.first().map_or("", String::as_str);
    // An empty `-snapshot`, as from an unset variable, counts as given, so that live keys are not exported instead.
    match matches.get_one::<String>("snapshot") {
        Some(file) => from_snapshot(Path::new(file), prefix, is_on(matches, "by-prefix")),
        None if is_on(matches, "by-prefix") => Err(CommandError::usage("-by-prefix needs -snapshot")),
        None => from_agent(&environment.client(matches)?, prefix, is_on(matches, "partial")),
    }
}

/// Exports keys from a snapshot file. Locks are left out: their values are the outdated state of their holders.
fn from_snapshot(path: &Path, prefix: &str, by_prefix: bool) -> Result<Output, CommandError> {
    let backup = snapshot::open(path)?;
    let prefix = prefix.strip_prefix('/').unwrap_or(prefix);
    let rows = backup.store.keys_under(prefix).map(KvRow::entry);
    let (locks, rows): (Vec<_>, Vec<_>) = rows.partition(KvEntry::is_live);
    if !by_prefix
        && !prefix.is_empty()
        && let Some(neighbour) = rows.iter().find(|row| !is_in_folder(row.key, prefix))
    {
        return Err(CommandError::Refused(format!(
            "Error! Did not export {prefix}: {}",
            super::ambiguity(prefix, neighbour.key)
        )));
    }

    let entries =
        rows.iter().map(|row| Entry { key: row.key.to_owned(), flags: row.flags, value: STANDARD.encode(row.value) });
    let entries = Vec::from_iter(entries);
    Ok(match locks.is_empty() {
        true => export(prefix, &entries),
        false => {
            Output { stderr: super::lock_warning("omitted", locks.iter().map(|row| row.key)), ..to_json(&entries) }
        }
    })
}

fn from_agent(client: &Client, prefix: &str, allows_partial: bool) -> Result<Output, CommandError> {
    let progress = Progress::unbounded("exporting");
    let mut body = Vec::new();
    let fetched = client.fetch(Request::get(&super::path(prefix)).query("recurse", ""), |chunk| {
        if body.len() + chunk.len() > BODY_MAX {
            let text = format!("it is longer than {BODY_MAX} bytes: export by longer prefixes, or use snapshot save");
            return Err(std::io::Error::other(text));
        }
        progress.inc(chunk.len() as u64);
        body.extend_from_slice(chunk);
        Ok(())
    });
    progress.finish();
    let context = || CommandError::context("Error querying Consul agent");
    let rows: Vec<Row<'_>> = match fetched {
        Ok(()) => client.parse(&body).map_err(context())?,
        Err(ClientError::Status { status: 404, .. }) => Vec::new(),
        Err(error) => return Err(context()(error)),
    };

    let prefix = prefix.strip_prefix('/').unwrap_or(prefix);
    if !allows_partial {
        let reason = format!("the token may not read all keys under {prefix:?}; add -partial to export the others");
        match client.block_on(client.hidden_rows(client.saw_filtered.load(Relaxed), &[("key", prefix)])) {
            HiddenRows::None => {}
            // No missing rule is suggested, since adding a rule would not override an explicit denial.
            HiddenRows::Some => return Err(CommandError::Refused(reason)),
            HiddenRows::All => {
                let missing_rule = Rule { prefix: true, ..Rule::exact(Resource::Key, prefix, Level::Read) }.to_string();
                return Err(ClientError::Filtered { reason, missing_rule }.into());
            }
        }
    }

    let entries =
        rows.iter().map(|row| Entry { key: &*row.key, flags: row.flags, value: row.value.unwrap_or_default() });
    Ok(export(prefix, &Vec::from_iter(entries)))
}

/// Warns of a prefix without keys, which is probably mistyped.
fn export<Text: Serialize>(prefix: &str, entries: &[Entry<Text>]) -> Output {
    let is_unmatched = entries.is_empty() && !prefix.is_empty();
    let stderr = if is_unmatched { format!("Warning: no key begins with {prefix:?}\n") } else { String::new() };
    Output { stderr, ..to_json(entries) }
}

/// The entries as JSON, indented with tabs.
pub(super) fn to_json<Text: Serialize>(entries: &[Entry<Text>]) -> Output {
    let mut stdout = Vec::new();
    let format = serde_json::ser::PrettyFormatter::with_indent(b"\t");
    let mut serializer = serde_json::Serializer::with_formatter(&mut stdout, format);
    entries.serialize(&mut serializer).expect("entries are plain values and memory is the only sink");
    stdout.push(b'\n');
    Output { stdout, ..Output::default() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_layout_is_consuls() {
        let entry = Entry { key: "a/b".to_owned(), flags: 42, value: "aGVsbG8=".to_owned() };
        let text = "[\n\t{\n\t\t\"key\": \"a/b\",\n\t\t\"flags\": 42,\n\t\t\"value\": \"aGVsbG8=\"\n\t}\n]\n";
        assert_eq!(String::from_utf8_lossy(&to_json(&[entry]).stdout), text);
        assert_eq!(to_json::<&str>(&[]).stdout, b"[]\n");
    }
}
