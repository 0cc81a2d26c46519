//! `snapshot`: saves, inspects and restores backups of the catalog.

pub(super) mod agent;
pub(super) mod list;
pub(super) mod restore;

use super::client;
use super::format::{self, Format};
use super::progress::Progress;
use super::verb::{CommandError, Environment, Output, warning_lines};
use crate::backup::download;
use crate::cli::args::text;
use clap::{Arg, ArgMatches, Command};
use lictor_api::http::wire::rfc3339;
use lictor_base::cause::cause;
use lictor_client::rows::AgentSelf;
use lictor_config::flags::switch;
use lictor_core::archive;
use lictor_migrate::snapshot::{self, Snapshot, Target};
use std::collections::BTreeMap;
use std::fs::File;
use std::io::BufReader;
use std::path::{Path, PathBuf};

fn file_argument() -> Arg {
    Arg::new("file").value_name("FILE").help("The snapshot")
}

fn file(matches: &ArgMatches) -> Result<PathBuf, CommandError> {
    let file = matches.get_one::<String>("file").filter(|file| !file.is_empty());
    file.map(PathBuf::from).ok_or_else(|| CommandError::usage("Missing FILE argument"))
}

pub(crate) fn save_arguments(command: Command) -> Command {
    client::server_options(
        command
            .after_help(
                "Saves a point-in-time copy of keys, nodes, services and checks. The snapshot is verified before it \
                 is moved to FILE. If there is no leader, run this on a surviving server with -stale.",
            )
            .arg(file_argument())
            .arg(text(
                "append-filename",
                "LIST",
                "Adds any of version, dc, node and status to the file's name, separated by commas",
            )),
    )
}

/// The error for a file that cannot be used, with its name.
fn failed<'a>(context: &'a str, path: &'a Path) -> impl Fn(std::io::Error) -> CommandError + Copy + 'a {
    move |error| CommandError::Refused(format!("Error {context} snapshot file {}: {}", path.display(), cause(&error)))
}

/// The file to write. Links are followed; devices, pipes and directories are refused, since the snapshot would replace
/// them.
fn target(path: PathBuf) -> Result<PathBuf, CommandError> {
    let refuse =
        |problem: &str| Err(CommandError::Usage(format!("Error writing snapshot file {}: {problem}", path.display())));
    if path.as_os_str() == "-" {
        return refuse("a snapshot is read back before it counts, so it needs a file; one of this name is ./-");
    }
    match std::fs::metadata(&path) {
        Ok(metadata) if metadata.is_file() => std::fs::canonicalize(&path).map_err(failed("writing", &path)),
        Ok(metadata) if metadata.is_dir() => refuse("it is a directory; give the name of a file in it"),
        Ok(_) => refuse("it is no regular file; give the name of one, or of one that is to be made"),
        // A link to a file that does not exist yet.
        Err(_) if path.is_symlink() => {
            let leads = std::fs::read_link(&path).map_err(failed("writing", &path))?;
            Ok(path.with_file_name(leads))
        }
        Err(_) => Ok(path),
    }
}

/// Opens a regular file, and returns it with its size in bytes.
fn regular(path: &Path) -> Result<(File, u64), CommandError> {
    let found = std::fs::metadata(path).map_err(failed("opening", path))?;
    if !found.is_file() {
        return Err(failed("opening", path)(std::io::Error::other("it is no regular file")));
    }
    Ok((File::open(path).map_err(failed("opening", path))?, found.len()))
}

/// The file's name with the requested details added before its last extension.
fn named(file: &Path, words: &str, agent_self: &AgentSelf) -> Result<PathBuf, CommandError> {
    let mut stem = file.file_stem().unwrap_or_default().to_owned();
    for word in words.split(',').map(str::trim) {
        let value = match word {
            "version" => agent_self.config.version.as_str(),
            "dc" => agent_self.config.datacenter.as_str(),
            "node" => agent_self.config.node_name.as_str(),
            "status" => {
                let leads = agent_self.stats.get("consul").and_then(|stats| stats.get("leader"));
                if leads.is_some_and(|leads| leads == "true") { "leader" } else { "follower" }
            }
            other => {
                return Err(CommandError::Usage(format!(
                    "unsupported value {other:?} of -append-filename: it may be version, dc, node and status"
                )));
            }
        };
        stem.push("-");
        stem.push(value);
    }
    if let Some(extension) = file.extension() {
        stem.push(".");
        stem.push(extension);
    }
    Ok(file.with_file_name(stem))
}

pub(crate) fn save(matches: &ArgMatches, environment: &Environment) -> Result<Output, CommandError> {
    let mut path = file(matches)?;
    let client = environment.client(matches)?;
    if let Some(words) = matches.get_one::<String>("append-filename") {
        let agent_self = client.get("/v1/agent/self", &[]).map_err(CommandError::context("Error querying agent"))?;
        path = named(&path, words, &agent_self)?;
    }
    let path = target(path)?;
    let progress = Progress::unbounded("saving");
    let saved = client.block_on(download::save(&client, false, &path, |size| progress.inc(size)));
    progress.finish();
    let saved = saved.map_err(|error| match error {
        download::SaveError::Request(error) => CommandError::context("Error requesting snapshot")(error),
        other => CommandError::refused(other),
    })?;
    let stderr = warning_lines(saved.may_be_outdated.then_some(download::OUTDATED));
    Ok(Output { stderr, ..Output::line(format_args!("Saved and verified snapshot to index {}", saved.index)) })
}

pub(crate) fn inspect_arguments(command: Command) -> Command {
    command
        .arg(file_argument())
        .arg(switch("kvdetails", "Also count the keys under each prefix"))
        .arg(
            text("kvdepth", "N", "Number of path segments in a prefix")
                .default_value("2")
                .value_parser(clap::value_parser!(usize)),
        )
        .arg(Arg::new("kvfilter").long("kvfilter").value_name("PREFIX").help("Only keys with this prefix"))
        .arg(format::flag())
}

pub(crate) fn inspect(matches: &ArgMatches, _: &Environment) -> Result<Output, CommandError> {
    let backup = open(&file(matches)?)?;
    let kv = (matches.get_one::<bool>("kvdetails") == Some(&true)).then(|| {
        let depth = matches.get_one::<usize>("kvdepth").copied().unwrap_or(2).max(1);
        let filter = matches.get_one::<String>("kvfilter").map(String::as_str).unwrap_or_default();
        prefixes(&backup, depth, filter)
    });
    Ok(match Format::read(matches)? {
        Format::Json => format::json(&json(&backup, kv.as_ref())),
        Format::Pretty => Output::text(pretty(&backup, kv.as_ref())),
    })
}

pub(super) fn open(path: &Path) -> Result<Snapshot, CommandError> {
    read(File::open(path).map_err(failed("opening", path))?, path)
}

/// A snapshot's time in Unix milliseconds: that of the last write for lictor's, and that of the save for Consul's.
fn date_ms(backup: &Snapshot) -> Option<u64> {
    match (&backup.report, backup.store.clock()) {
        (Some(_), _) => backup.meta.id.rsplit('-').next()?.parse().ok(),
        (None, 0) => None,
        (None, clock) => clock.checked_add(backup.store.time_ms()),
    }
}

fn read(file: File, path: &Path) -> Result<Snapshot, CommandError> {
    let progress = Progress::of("reading", file.metadata().map_or(0, |metadata| metadata.len()));
    let snapshot = snapshot::unpack(BufReader::new(progress.reader(file)), Target::default());
    progress.finish();
    snapshot.map_err(|error| CommandError::Refused(format!("Error reading snapshot file {}: {error}", path.display())))
}

/// Number and total size of the keys under each prefix.
fn prefixes(backup: &Snapshot, depth: usize, filter: &str) -> BTreeMap<String, (u64, u64)> {
    let mut found = BTreeMap::<String, (u64, u64)>::new();
    for row in backup.store.keys_under(filter) {
        let entry = row.entry();
        let end = entry.key.match_indices('/').nth(depth - 1).map_or(entry.key.len(), |(at, _)| at);
        let (count, bytes) = found.entry(entry.key[..end].to_owned()).or_default();
        *count += 1;
        *bytes += (entry.key.len() + entry.value.len()) as u64;
    }
    found
}

fn pretty(backup: &Snapshot, kv: Option<&BTreeMap<String, (u64, u64)>>) -> String {
    let archive::Meta { version, id, index, term, size, .. } = &backup.meta;
    let mut text = format!(
        " ID           {id}\n Size         {size}\n Index        {index}\n Term         {term}\n Version      {version}\n\n"
    );

    let rows = |heads: [&str; 3], rows: &mut dyn Iterator<Item = (String, u64, u64)>| {
        let mut lines = vec![heads.map(str::to_owned), ["----"; 3].map(str::to_owned)];
        let mut total = 0;
        for (name, count, bytes) in rows {
            total += bytes;
            lines.push([name, count.to_string(), format_size(bytes)]);
        }
        lines.push(["----"; 3].map(str::to_owned));
        lines.push(["Total".to_owned(), String::new(), format_size(total)]);
        lines.iter().map(|[a, b, c]| format!(" {}\n", format!("{a:<28} {b:<10} {c}").trim_end())).collect::<String>()
    };

    let all = backup.census.iter().map(|count| (count.name.to_owned(), count.records, count.bytes));
    text += &rows(["Type", "Count", "Size"], &mut { all });
    if let Some(kv) = kv {
        text.push('\n');
        text += &rows(
            ["Key Name", "Count", "Size"],
            &mut kv.iter().map(|(name, (count, bytes))| (super::table::printable(name), *count, *bytes)),
        );
    }

    let datacenter = backup.source.datacenter.as_ref().map(|name| format!(" Datacenter   {}\n", name.escape_default()));
    let date = date_ms(backup).map(|unix_ms| format!(" Date         {}\n", rfc3339(unix_ms)));
    if datacenter.is_some() || date.is_some() {
        text.push('\n');
        text.extend(datacenter.into_iter().chain(date));
    }
    if let Some(report) = backup.report.as_ref().filter(|report| !report.notes.is_empty()) {
        text += &format!("\nA restore of this Consul snapshot differs from it.\n{report}");
    }
    text
}

fn format_size(bytes: u64) -> String {
    indicatif::BinaryBytes(bytes).to_string()
}

fn json(backup: &Snapshot, kv: Option<&BTreeMap<String, (u64, u64)>>) -> serde_json::Value {
    let row = |name: &str, count: u64, bytes: u64| serde_json::json!({"Name": name, "Count": count, "Sum": bytes});
    let stats: Vec<_> = backup.census.iter().map(|count| row(count.name, count.records, count.bytes)).collect();
    let of_keys: u64 = kv.into_iter().flatten().map(|(_, (_, bytes))| bytes).sum();
    let kv: Vec<_> = kv.into_iter().flatten().map(|(name, (count, bytes))| row(name, *count, *bytes)).collect();
    let total: u64 = backup.census.iter().map(|count| count.bytes).sum();
    let mut shown = serde_json::json!({
        "Meta": {
            "ID": backup.meta.id, "Size": backup.meta.size, "Index": backup.meta.index, "Term": backup.meta.term,
            "Version": backup.meta.version,
        },
        "Stats": stats,
        "StatsKV": kv,
        "TotalSize": total,
        "TotalSizeKV": of_keys,
    });
    if let Some(report) = &backup.report {
        shown["Notes"] = serde_json::json!(report.notes);
    }
    shown
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::symlink;

    #[test]
    fn a_snapshot_goes_where_a_link_leads_and_takes_the_place_of_files_alone() {
        let directory = tempfile::tempdir().expect("made");
        let root = std::fs::canonicalize(&directory).expect("there");
        let at = |name: &str| root.join(name);
        std::fs::write(at("old"), "").expect("written");
        symlink("old", at("link")).expect("linked");
        symlink("new", at("dangling")).expect("linked");
        nix::unistd::mkfifo(&at("pipe"), nix::sys::stat::Mode::S_IRWXU).expect("made");
        for (name, leads) in [("old", "old"), ("new", "new"), ("link", "old"), ("dangling", "new")] {
            assert_eq!(target(at(name)).expect("a file"), at(leads), "{name}");
        }
        let refused = |path: PathBuf| target(path).expect_err("refused").to_string();
        assert!(
            refused(at("pipe"))
                .ends_with("/pipe: it is no regular file; give the name of one, or of one that is to be made")
        );
        assert!(refused(root.clone()).ends_with("it is a directory; give the name of a file in it"));
        assert!(refused(PathBuf::from("-")).ends_with("one of this name is ./-"));
        assert!(regular(&at("pipe")).is_err(), "a pipe is refused without waiting");
    }
}
