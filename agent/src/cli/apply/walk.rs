//! Lists the files below a directory, with limits on their number and depth.

use ignore::{DirEntry, WalkBuilder};
use lictor_base::cause::cause;
use lictor_base::input;
use std::ffi::OsStr;
use std::path::{Path, PathBuf};

/// The name of the file that lists, in `.gitignore` syntax, the files that are not documents.
pub(super) const IGNORE_FILE: &str = ".lictorignore";
/// Maximum number of files and directories below one path.
const ENTRIES_MAX: usize = 200_000;
const DEPTH_MAX: usize = 32;

/// Why the files below a path cannot be listed.
#[derive(Debug, thiserror::Error)]
pub(super) enum WalkError {
    #[error("{0}")]
    Read(String),
    #[error("it is a broken link, and may have led to documents; repair or remove it")]
    BrokenLink,
    #[error("it lies more than {DEPTH_MAX} directories deep, or in a loop of links")]
    TooDeep,
    #[error("it has more than {ENTRIES_MAX} files; apply its directories separately")]
    TooMany,
}

/// What the files are listed for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Purpose {
    /// Finding documents. Symbolic links are followed, since pruning would delete the objects of a skipped document.
    Documents,
    /// Reading KV values. Ignore patterns do not apply, since one such as `*.yaml` would make pruning delete keys.
    Values,
}

/// Lists the files below `root` that are neither hidden nor ignored. An error comes with the path that it concerns.
pub(super) fn files(root: &Path, purpose: Purpose) -> Result<Vec<DirEntry>, (PathBuf, WalkError)> {
    let mut walker = WalkBuilder::new(root);
    walker.standard_filters(false).filter_entry(|entry| !is_hidden(entry.file_name()));
    if purpose == Purpose::Documents {
        walker.follow_links(true).add_custom_ignore_filename(IGNORE_FILE);
    }

    let mut files = Vec::new();
    for (count, entry) in walker.build().enumerate() {
        match entry {
            _ if count > ENTRIES_MAX => return Err((root.to_owned(), WalkError::TooMany)),
            Ok(entry) if entry.depth() > DEPTH_MAX + 1 => return Err((entry.into_path(), WalkError::TooDeep)),
            Ok(entry) if entry.file_type().is_some_and(|kind| kind.is_dir()) => {
                if purpose == Purpose::Documents {
                    check_patterns(&entry)?;
                }
            }
            Ok(entry) => files.push(entry),
            Err(error) => match explain(root, &error) {
                // Editors lock a file with a broken link.
                (path, _) if path != root && path.file_name().is_some_and(is_hidden) => {}
                problem => return Err(problem),
            },
        }
    }
    Ok(files)
}

/// Fails if the directory's ignore file is unreadable. The walker would skip it, and ignored files would be applied.
fn check_patterns(directory: &DirEntry) -> Result<(), (PathBuf, WalkError)> {
    let file = directory.path().join(IGNORE_FILE);
    if file.is_file()
        && let Err(error) = input::read_utf8(&file)
    {
        return Err((file, WalkError::Read(cause(&error))));
    }
    directory.error().map_or(Ok(()), |error| Err(explain(&file, error)))
}

/// Converts an error of the walker, and pairs it with the path that it names, or else with `path`.
fn explain(path: &Path, error: &ignore::Error) -> (PathBuf, WalkError) {
    let problem = match error {
        ignore::Error::WithPath { path, err } => return explain(path, err),
        ignore::Error::WithDepth { err, .. } => return explain(path, err),
        ignore::Error::Loop { child, .. } => return (child.clone(), WalkError::TooDeep),
        _ if path.is_symlink() && !path.exists() => WalkError::BrokenLink,
        other => WalkError::Read(other.io_error().map_or_else(|| other.to_string(), cause)),
    };
    (path.to_owned(), problem)
}

pub(super) fn is_hidden(name: &OsStr) -> bool {
    name.as_encoded_bytes().starts_with(b".")
}
