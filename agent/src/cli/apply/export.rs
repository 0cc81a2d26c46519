//! `export`: writes the documents that declare what the cluster stores.

use super::cluster::{self, Cluster, Connection, Protection};
use super::document::{KEYS, SCOPE};
use super::files::{Declaration, TOTAL_MIB_MAX};
use super::object::Kind;
use super::report::{counted, exemptions, hidden, short_hash};
use super::scope::Scope;
use crate::cli::args::{flag_values, selector};
use crate::cli::client;
use crate::cli::progress::Progress;
use crate::cli::verb::{CommandError, Environment, Output, warning_lines};
use clap::builder::NonEmptyStringValueParser;
use clap::{Arg, ArgAction, ArgMatches, Command};
use lictor_base::cause::cause;
use lictor_base::json::check_size;
use lictor_base::os::create_private_dir;
use lictor_config::encoding::base64;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

/// The characters that are percent-encoded in a file name.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.');
/// Maximum length of a file name in bytes. A longer name is shortened, and ends with a hash.
const NAME_MAX: usize = 128;
/// The names of devices on Windows, where a repository with such a file cannot be checked out.
const DEVICES: [&str; 6] = ["aux", "com", "con", "lpt", "nul", "prn"];

#[derive(Debug, thiserror::Error)]
enum ExportError {
    #[error("{} cannot be created: {}; name a new directory", .0.display(), cause(.1))]
    Directory(PathBuf, io::Error),
    #[error("{} cannot be written: {}", .0.display(), cause(.1))]
    Write(PathBuf, io::Error),
    #[error("{} would be too large for apply; export longer prefixes", .0.display())]
    TooLarge(PathBuf),
    #[error(
        "Nothing was exported, because ACLs hide the objects: give a token in -token, -token-file or CONSUL_HTTP_TOKEN"
    )]
    NoToken,
    #[error("Nothing was exported, because the token may not read all keys under {0:?}; export longer prefixes")]
    HiddenKeys(String),
    #[error(
        "Nothing was exported, because a program holds a lock in the folder of {0}. The export would omit that key, and a \
         later pruning would delete it. Wait until the lock is released, or export other folders"
    )]
    LockedFolder(String),
}

pub(crate) fn arguments(command: Command) -> Command {
    let command = command.args([
        selector(
            "owns",
            "PATTERN",
            "Export only the objects that match KIND/NAME, with a scope that owns them (repeatable)",
        )
        .action(ArgAction::Append),
        selector("keys", "PREFIX", "Also export the keys under this prefix (repeatable)").action(ArgAction::Append),
        Arg::new("directory")
            .value_name("DIRECTORY")
            .required(true)
            .value_parser(NonEmptyStringValueParser::new())
            .help("A new directory"),
    ]);
    client::leader_options(command)
}

pub(crate) fn run(matches: &ArgMatches, environment: &Environment) -> Result<Output, CommandError> {
    let directory = Path::new(matches.get_one::<String>("directory").expect("the argument is required"));
    let patterns = flag_values(matches, "owns");
    let mut scope = Scope::default();
    for pattern in patterns.iter().map(String::as_str).chain(patterns.is_empty().then_some("*/*")) {
        scope.add_pattern(pattern).map_err(CommandError::usage)?;
    }
    for prefix in flag_values(matches, "keys") {
        scope.add_prefix(&if prefix.ends_with('/') { prefix } else { prefix + "/" }).map_err(CommandError::usage)?;
    }

    let declaration = Declaration { scope, ..Declaration::default() };
    let connection = Connection::new(environment.client(matches)?)?;
    if connection.is_denied_anonymously {
        return Err(CommandError::refused(ExportError::NoToken));
    }
    let cluster = cluster::read(&connection, &declaration, false)?;
    // The document would own the hidden keys, and pruning with another token would delete them.
    if let Some(prefix) = cluster.filtered_prefixes.keys().next() {
        return Err(CommandError::refused(ExportError::HiddenKeys(prefix.clone())));
    }
    if let Some(stored) = cluster.objects.values().find(|stored| stored.protection == Some(Protection::LockedFolder)) {
        return Err(CommandError::refused(ExportError::LockedFolder(stored.object.label())));
    }

    let (mut documents, mut warnings) = documents(&cluster, &declaration.scope);
    let mut owns = patterns;
    if let Some(subjects) = hidden(&cluster, &declaration.scope) {
        warnings.push(format!("the export may be incomplete: {subjects}"));
        if !owns.is_empty() {
            warnings.push("its scope therefore owns only the exported objects, by their names".to_owned());
            owns = exported_names(&cluster, &declaration.scope);
        }
    }
    // The scope is written last, so that an interrupted export does not own objects whose documents are missing.
    if !owns.is_empty() {
        documents.push((format!("{SCOPE}.json").into(), json!({"Kind": SCOPE, "Owns": owns})));
    }
    write_all(directory, &documents).map_err(CommandError::refused)?;

    Ok(Output {
        stderr: warning_lines(warnings),
        ..Output::line(format_args!("Exported {} to {}", counted(documents.len(), "document"), directory.display()))
    })
}

/// One scope pattern for each exported object. Names with `*` are skipped, since they would match other objects too.
fn exported_names(cluster: &Cluster, scope: &Scope) -> Vec<String> {
    let objects = cluster.objects.values().filter(|stored| stored.exemption().is_none()).map(|stored| &stored.object);
    let named = objects.filter(|object| object.kind != Kind::Key && !object.name.contains('*'));
    let owned = named.filter(|object| scope.owns(object.kind, &object.name));
    owned.map(|object| format!("{}/{}", object.kind.as_str(), object.name)).collect()
}

/// The documents of all owned objects with their relative paths, and notes on what they omit.
pub(super) fn documents(cluster: &Cluster, scope: &Scope) -> (Vec<(PathBuf, Value)>, Vec<String>) {
    let keys_document = |prefix: &str| json!({"Kind": KEYS, "Prefix": written_prefix(prefix), "Values": {}});
    let mut keys = BTreeMap::from_iter(scope.prefixes().map(|prefix| (prefix, keys_document(prefix))));
    let mut documents = Vec::new();
    let mut exempt = Vec::new();
    let mut flagged = 0;

    for stored in cluster.objects.values().filter(|stored| scope.owns(stored.object.kind, &stored.object.name)) {
        let object = &stored.object;
        if let Some(reason) = stored.exemption() {
            exempt.push((object, reason));
        } else if object.kind != Kind::Key {
            documents.push((file_path(object.kind.as_str(), &object.name), object.document()));
        } else if let Some(prefix) = scope.prefix_of(&object.name)
            && let Some(document) = keys.get_mut(prefix)
        {
            let rest = &object.name[prefix.len()..];
            match base64(object.value()).map(String::from_utf8) {
                Ok(Ok(text)) => document["Values"][rest] = text.into(),
                _ => document["Base64"][rest] = object.value().into(),
            }
            flagged += usize::from(stored.flags != 0);
        }
    }

    let mut notes = exemptions("not exported", &exempt);
    if flagged > 0 {
        notes.push(format!(
            "the flags of {} are not exported; apply keeps those that are stored",
            counted(flagged, "key")
        ));
    }
    documents.extend(
        keys.into_iter().map(|(prefix, document)| (file_path(KEYS, prefix.strip_suffix('/').unwrap_or("/")), document)),
    );
    (documents, notes)
}

/// A key prefix as a document must spell it, given that decoding drops one leading slash.
fn written_prefix(prefix: &str) -> String {
    if prefix.is_empty() || prefix.starts_with('/') { format!("/{prefix}") } else { prefix.to_owned() }
}

/// The path `KIND/NAME.json` of a document. The name is escaped so that the file is not hidden and valid on any OS.
pub(super) fn file_path(kind: &str, name: &str) -> PathBuf {
    let mut escaped = utf8_percent_encode(name, ESCAPED).to_string();
    let stem = escaped.split('.').next().unwrap_or_default().trim_end_matches(|c: char| c.is_ascii_digit());
    if escaped.starts_with('.') || DEVICES.iter().any(|device| stem.eq_ignore_ascii_case(device)) {
        escaped = format!("%{:02X}{}", escaped.as_bytes()[0], &escaped[1..]);
    }
    if escaped.is_empty() || escaped.len() > NAME_MAX {
        escaped.truncate(NAME_MAX);
        escaped = format!("{escaped}-{}", short_hash(name));
    }
    Path::new(kind).join(escaped + ".json")
}

/// Writes all documents or none, into a directory that only its owner may read, since KV values may be secret.
fn write_all(directory: &Path, documents: &[(PathBuf, Value)]) -> Result<(), ExportError> {
    let parent = directory.parent().map_or(Ok(()), fs::create_dir_all);
    parent
        .and_then(|()| create_private_dir(directory))
        .map_err(|error| ExportError::Directory(directory.to_owned(), error))?;

    let progress = Progress::counted("exporting", documents.len());
    let result = documents.iter().try_for_each(|(path, document)| {
        progress.inc(1);
        write(&directory.join(path), document)
    });
    progress.finish();
    result.inspect_err(|_| _ = fs::remove_dir_all(directory))
}

fn write(path: &Path, document: &Value) -> Result<(), ExportError> {
    let text = format!("{document:#}\n");
    if text.len() as u64 > TOTAL_MIB_MAX << 20 || check_size(text.as_bytes()).is_err() {
        return Err(ExportError::TooLarge(path.to_owned()));
    }
    let parent = path.parent().map_or(Ok(()), fs::create_dir_all);
    let written = parent.and_then(|()| File::create_new(path)?.write_all(text.as_bytes()));
    written.map_err(|error| ExportError::Write(path.to_owned(), error))
}
