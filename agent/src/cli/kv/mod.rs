//! `kv`: keys and their values.

pub(crate) mod batch;
pub(crate) mod delete;
pub(crate) mod export;
pub(crate) mod get;
pub(crate) mod import;
pub(crate) mod put;

use super::verb::{CommandError, warning_lines};
use super::{client, data};
use serde::Serialize;

/// One key in the format of `kv export`; the value is in base64.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
struct Entry<Text = String> {
    key: Text,
    flags: u64,
    value: Text,
}

/// The path of a key in the API: without a leading slash, and escaped.
pub(super) fn path(key: &str) -> String {
    format!("/v1/kv/{}", client::escape(key.strip_prefix('/').unwrap_or(key)))
}

/// The positional arguments, at most `most` of them.
fn positional_args(matches: &clap::ArgMatches, most: usize) -> Result<Vec<String>, CommandError> {
    let words: Vec<String> = matches.get_many("words").into_iter().flatten().cloned().collect();
    if words.len() > most {
        let flag = words.iter().skip(1).find(|word| word.starts_with('-') && word.len() > 1);
        let hint = flag.map_or_else(String::new, |flag| format!("; flags such as {flag} go before the key"));
        return Err(CommandError::Usage(format!("Too many arguments (expected {most}, got {}){hint}", words.len())));
    }
    Ok(words)
}

fn positional() -> clap::Arg {
    clap::Arg::new("words").value_name("KEY").help("Key or key prefix").action(clap::ArgAction::Append)
}

/// The flag `-sequencer`, which makes a write fail unless that lock is held. An empty value, probably from an unset
/// variable, is sent too, so that the write fails.
fn sequencer() -> clap::Arg {
    super::args::text(
        "sequencer",
        "SEQUENCER",
        "Apply only while this lock is held; lictor lock provides the value in LICTOR_LOCK_SEQUENCER",
    )
}

fn fence(matches: &clap::ArgMatches) -> Option<(&'static str, String)> {
    matches.get_one::<String>("sequencer").map(|sequencer| ("sequencer", sequencer.clone()))
}

/// The message for a folder name without a trailing slash that is also a prefix of the key `neighbour`.
fn ambiguity(name: &str, neighbour: &str) -> String {
    format!(
        "it also matches {neighbour:?}; write {:?} for only that folder, or add -by-prefix for both",
        format!("{name}/")
    )
}

/// A line for each of these locked keys, which says what was done with it.
fn lock_warning<'a>(effect: &str, keys: impl Iterator<Item = &'a str>) -> String {
    warning_lines(keys.map(|key| format!("{effect} {key:?}, since it belongs to a held lock")))
}

/// One line for each key.
fn key_lines<'a>(label: &str, keys: impl Iterator<Item = &'a str>) -> Vec<u8> {
    let mut lines = Vec::new();
    for key in keys {
        lines.extend_from_slice(label.as_bytes());
        lines.extend_from_slice(&super::terminal::within_line(key.as_bytes()));
        lines.push(b'\n');
    }
    lines
}

/// The data that an argument gives, up to `mib_max` MiB.
fn argument(word: &str, mib_max: u64) -> Result<Vec<u8>, CommandError> {
    data::given(word, mib_max).map_err(|error| CommandError::Usage(format!("Error! {error}")))
}
