//! `snapshot list`: the backups below a directory, with their dates.

use super::format_size;
use crate::cli::args::flag_value;
use crate::cli::format::{self, Format};
use crate::cli::os::PACKAGE_DATA_DIR;
use crate::cli::table;
use crate::cli::verb::{CommandError, Environment, Output};
use clap::{Arg, ArgMatches, Command};
use lictor_api::http::wire::rfc3339;
use lictor_base::cause::cause;
use lictor_runtime::os::clock;
use lictor_runtime::storage::backups::BackupFile;
use serde_json::json;
use std::path::{Path, PathBuf};
use std::{fs, io};

/// Maximum depth of subdirectories that are searched. A data directory has its daily backups three levels down.
const DEPTH_MAX: usize = 4;

pub(crate) fn arguments(command: Command) -> Command {
    let help = "A data directory, or a directory with backups [default: /var/lib/lictor/backups]";
    command
        .args([Arg::new("directory").value_name("DIRECTORY").help(help), format::flag()])
        .after_help("Lists the files named *.snap, also in subdirectories, the oldest first. Dates are in UTC.")
}

pub(crate) fn run(matches: &ArgMatches, environment: &Environment) -> Result<Output, CommandError> {
    let format = Format::read(matches)?;
    let dir =
        flag_value(matches, "directory").map_or_else(|| Path::new(PACKAGE_DATA_DIR).join("backups"), PathBuf::from);
    let mut files = find(&dir, DEPTH_MAX)?;
    files.sort_by(|a, b| (a.saved_ms(), a.path()).cmp(&(b.saved_ms(), b.path())));

    let date = |file: &BackupFile| rfc3339(file.saved_ms());
    let path = |file: &BackupFile| file.path().display().to_string();
    Ok(match format {
        Format::Json => {
            let rows = files.iter().map(|file| json!({"Date": date(file), "Size": file.size(), "File": path(file)}));
            format::json(&Vec::from_iter(rows))
        }
        Format::Pretty if files.is_empty() => Output::stderr_line(format_args!("{} has no backups", dir.display()), 0),
        Format::Pretty => {
            let rows = Vec::from_iter(files.iter().map(|file| vec![date(file), format_size(file.size()), path(file)]));
            Output::table(table::render(&["Date", "Size", "File"], &rows, environment.bold))
        }
    })
}

fn find(dir: &Path, depth: usize) -> Result<Vec<BackupFile>, CommandError> {
    let entries = fs::read_dir(dir).and_then(Iterator::collect::<io::Result<Vec<_>>>);
    let entries =
        entries.map_err(|error| CommandError::Refused(format!("cannot read {}: {}", dir.display(), cause(&error))))?;
    let mut files = Vec::new();
    for path in entries.iter().map(fs::DirEntry::path) {
        // A mounted disk has a `lost+found`, which only root can read.
        if path.is_dir() && depth > 0 && !path.ends_with("lost+found") {
            files.extend(find(&path, depth - 1)?);
        } else if path.extension().is_some_and(|extension| extension == "snap") {
            files.extend(BackupFile::read(path, clock::unix_ms()));
        }
    }
    Ok(files)
}
