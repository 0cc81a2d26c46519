//! `kv import`: writes the output of `kv export` or of the HTTP API, to this or another cluster.
//!
//! Keys are written in batches, each completely or not at all. After a failure, the keys written before are reported
//! and stay. A key that is locked is skipped, since its value is the state of its holder.

use super::Entry;
use super::batch::{self, BatchError, Operation, Verb};
use crate::cli::client::{self, Client, ClientError};
use crate::cli::progress::Progress;
use crate::cli::verb::{CommandError, Environment, Output};
use clap::{Arg, ArgMatches, Command};
use lictor_base::json::{BadField, Object, same};
use lictor_base::nearest::nearest;
use lictor_catalog::model::SEMAPHORE_FLAGS;
use lictor_client::rows::Pair;
use lictor_config::encoding::base64;
use lictor_config::encoding::decode;
use serde_json::Value;
use std::collections::BTreeSet;
use std::path::Path;

pub(crate) fn arguments(command: Command) -> Command {
    client::server_options(
        command.args([
            Arg::new("prefix").long("prefix").value_name("PREFIX").help("Import the keys under this prefix"),
            super::positional()
                .value_name("DATA | @FILE | -")
                .help("JSON of kv export or /v1/kv/?recurse; standard input if not given"),
        ]),
    )
}

pub(crate) fn run(matches: &ArgMatches, environment: &Environment) -> Result<Output, CommandError> {
    let words = super::positional_args(matches, 1)?;
    let argument = words.first().map_or("-", String::as_str);
    let data = super::argument(argument, u64::MAX)?;
    let prefix = matches.get_one::<String>("prefix").map_or("", String::as_str);
    let entries = entries(&data, prefix).map_err(|error| {
        if Path::new(argument).is_file() {
            CommandError::Usage(format!("{error}; to import the file, write @{argument}"))
        } else {
            error
        }
    })?;

    let client = environment.client(matches)?;
    let operations =
        entries.iter().map(|Entry { key, flags, value }| Operation { verb: Verb::Set, key, flags: *flags, value });
    let operations = Vec::from_iter(operations);
    let progress = Progress::of("importing", operations.iter().map(Operation::size).sum::<usize>() as u64);
    let mut stdout = Vec::new();
    let mut stderr = String::new();
    let mut output = Output::default();
    for batch in batch::batches(&operations) {
        let locked = match write_unlocked(&client, batch) {
            Ok(locked) => locked,
            Err(BatchError { subject, cause }) => {
                output = CommandError::context(format!("Error! Failed writing data for {subject}"))(cause).output();
                break;
            }
        };
        progress.inc(batch.iter().map(Operation::size).sum::<usize>() as u64);
        let (skipped, written): (Vec<_>, Vec<_>) =
            batch.iter().map(|operation| operation.key).partition(|key| locked.contains(*key));
        stdout.extend(super::key_lines("Imported: ", written.into_iter()));
        stderr += &super::lock_warning("skipped", skipped.into_iter());
    }
    progress.finish();

    Ok(Output { stdout, stderr: stderr + &output.stderr, ..output })
}

/// Writes the keys of a batch that are not locked, and returns the others.
///
/// Check-and-set notices a lock that is taken between the read and the write. It would never succeed for a key that changes
/// all the time, so the second attempt does without.
fn write_unlocked(client: &Client, batch: &[Operation<'_>]) -> Result<BTreeSet<String>, BatchError> {
    match write_after_read(client, batch, Verb::Cas) {
        Err(BatchError { cause: ClientError::Status { status: 400..500, .. }, .. }) => {
            write_after_read(client, batch, |_index| Verb::Set)
        }
        result => result,
    }
}

/// Writes the batch's unlocked keys, and returns the locked ones. `verb` maps a `ModifyIndex` to the operation.
fn write_after_read(
    client: &Client,
    batch: &[Operation<'_>],
    verb: fn(u64) -> Verb,
) -> Result<BTreeSet<String>, BatchError> {
    let present = batch::read(client, batch)?;
    let is_locked =
        |pair: &&Pair| pair.session.as_ref().is_some_and(|id| !id.is_empty()) || pair.flags == SEMAPHORE_FLAGS;
    let locked = BTreeSet::from_iter(present.iter().filter(is_locked).map(|pair| pair.key.clone()));

    let unlocked = batch.iter().filter(|operation| !locked.contains(operation.key)).map(|operation| {
        let index = present.iter().find(|pair| pair.key == operation.key).map_or(0, |pair| pair.modify_index);
        Operation { verb: verb(index), ..*operation }
    });
    let operations = Vec::from_iter(unlocked);
    if !operations.is_empty() {
        batch::write(client, &operations)?;
    }
    Ok(locked)
}

/// The entries to write. All of them are checked before the first is written.
fn entries(data: &[u8], prefix: &str) -> Result<Vec<Entry>, CommandError> {
    let refuse = |problem: String| CommandError::Usage(format!("Cannot unmarshal data: {problem}"));
    let text = decode(data).map_err(|error| refuse(error.to_string()))?;
    let rows: Value = serde_json::from_str(&text).map_err(|error| refuse(error.to_string()))?;
    let Value::Array(rows) = rows else {
        return Err(refuse("it is no list of keys, such as kv export and /v1/kv/?recurse give".to_owned()));
    };

    let entry = |(position, row): (usize, &Value)| {
        let mut entry = entry(row).map_err(|problem| refuse(format!("entry {}: {problem}", position + 1)))?;
        match prefix.trim_matches('/') {
            "" => {}
            prefix => entry.key = format!("{prefix}/{}", entry.key.trim_start_matches('/')),
        }
        match base64(&entry.value) {
            Ok(_) => Ok(entry),
            Err(error) => {
                Err(CommandError::Usage(format!("Error base 64 decoding value for key {}: {error}", entry.key)))
            }
        }
    };
    rows.iter().enumerate().map(entry).collect()
}

/// The known fields of a key in an export or an API response. Only `key`, `flags` and `value` are imported.
const FIELDS: [&str; 9] =
    ["key", "flags", "value", "session", "lockindex", "createindex", "modifyindex", "namespace", "partition"];

#[derive(Debug, thiserror::Error)]
enum EntryError {
    #[error(transparent)]
    Field(#[from] BadField),
    #[error("unknown field {name:?}; did you mean {near:?}?")]
    Misspelt { name: String, near: &'static str },
    #[error("it has no key")]
    NoKey,
}

fn entry(row: &Value) -> Result<Entry, EntryError> {
    let fields = Object::of(row)?;
    // A misspelt field would lose the value, so it is refused. Other unknown fields are ignored.
    for (name, _) in fields.iter().filter(|(name, _)| !FIELDS.iter().any(|known| same(known, name))) {
        if let Some(near) = nearest(&name.to_lowercase(), FIELDS) {
            return Err(EntryError::Misspelt { name: name.to_owned(), near });
        }
    }
    let entry = Entry {
        key: fields.string("key")?,
        flags: fields.number("flags", u64::MAX)?.unwrap_or_default(),
        value: fields.string("value")?,
    };
    if entry.key.is_empty() { Err(EntryError::NoKey) } else { Ok(entry) }
}

/// Decodes arbitrary bytes as input from a file or pipe, for the tests of [`crate::malformed`].
#[cfg(feature = "malformed")]
pub(crate) fn data(bytes: &[u8]) -> lictor_base::malformed::Verdict {
    use lictor_base::malformed::assert_round_trip;
    let accepted = entries(bytes, "").map_err(|failure| failure.to_string())?;
    assert_round_trip(
        &accepted,
        |entries| super::export::to_json(entries).stdout,
        |bytes| entries(bytes, "").map_err(|failure| failure.to_string()),
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(data: &str, prefix: &str, expected: &str) {
        let text = match entries(data.as_bytes(), prefix) {
            Ok(entries) => {
                entries.iter().map(|e| format!("{}={} {}", e.key, e.value, e.flags)).collect::<Vec<_>>().join(", ")
            }
            Err(failure) => failure.to_string(),
        };
        assert!(text.starts_with(expected), "{data}: {text}");
    }

    #[test]
    fn what_is_wrong_is_told_before_anything_is_written() {
        check("[]", "", "");
        check(r#"[{"key":"a/","flags":7,"value":"MQ=="},{"key":"/b//c"}]"#, "", "a/=MQ== 7, /b//c= 0");
        check(r#"[{"key":"a"}]"#, "/x/y/", "x/y/a= 0");
        let response =
            r#"[{"LockIndex":0,"Key":"a","Flags":3,"Value":null,"CreateIndex":7,"ModifyIndex":9,"Session":"s"}]"#;
        check(response, "", "a= 3");
        check("\u{feff}[{\"key\":\"a\",\"comment\":\"mine\"}]", "", "a= 0");
        check("[{", "", "Cannot unmarshal data: EOF");
        check("{}", "", "Cannot unmarshal data: it is no list of keys");
        check(r#"["a"]"#, "", "Cannot unmarshal data: entry 1: expected a JSON object, got a string");
        check(r#"[{"flags":7}]"#, "", "Cannot unmarshal data: entry 1: it has no key");
        check(r#"[{"key":"a"},{"key":""}]"#, "", "Cannot unmarshal data: entry 2: it has no key");
        let slip = "Cannot unmarshal data: entry 1: unknown field \"valeu\"; did you mean \"value\"?";
        check(r#"[{"key":"a","valeu":"MQ=="}]"#, "", slip);
        check(r#"[{"key":"a","value":"?"}]"#, "x", "Error base 64 decoding value for key x/a: ");
        check(r#"[{"key":"a","flags":-1}]"#, "", "Cannot unmarshal data: entry 1: flags: -1 is out of range");
    }
}
