//! Reads and writes files, so that the agent's user can read them and no other user can read a secret.

use crate::cli::os;
use crate::cli::verb::CommandError;
use lictor_base::cause::cause;
use lictor_base::os::{TemporaryFile, create_private_dir_all};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::path::{Path, PathBuf};
use std::{fs, io};

/// The names of the files in an agent's configuration directory.
pub(super) const CONFIG: &str = "agent.json";
pub(super) const CA: &str = "authority.pem";
pub(super) const CERTIFICATE: &str = "certificate.pem";
pub(super) const KEY: &str = "key.pem";

pub(super) const PUBLIC: u32 = 0o644;
pub(super) const PRIVATE: u32 = 0o600;

/// For `map_err`: converts an I/O error to the message "cannot VERB PATH: CAUSE".
pub(super) fn cannot(verb: &str, path: &Path) -> impl FnOnce(io::Error) -> CommandError {
    move |error| CommandError::Refused(format!("cannot {verb} {}: {}", path.display(), cause(&error)))
}

pub(super) fn absolute(path: &str) -> Result<PathBuf, CommandError> {
    std::path::absolute(path).map_err(cannot("find", Path::new(path)))
}

pub(super) fn read(path: &Path) -> Result<String, CommandError> {
    lictor_base::input::read_utf8(path)
        .map_err(|error| CommandError::Refused(format!("{} cannot be read: {}", path.display(), cause(&error))))
}

pub(super) fn read_json<T: DeserializeOwned>(path: &Path) -> Result<T, CommandError> {
    serde_json::from_str(&read(path)?).map_err(|_may_show_secrets| damaged(path))
}

pub(super) fn damaged(path: &Path) -> CommandError {
    CommandError::Refused(format!("{} is damaged", path.display()))
}

pub(super) fn json<T: Serialize>(value: &T) -> String {
    serde_json::to_string_pretty(value).expect("a value with text for keys, in memory") + "\n"
}

/// Creates a directory for its owner alone, unless it exists.
pub(super) fn make_dir(dir: &Path) -> Result<(), CommandError> {
    create_private_dir_all(dir).map_err(cannot("make", dir))
}

/// Removes a file, if it exists.
pub(super) fn remove(path: &Path) -> Result<(), CommandError> {
    if path.exists() { fs::remove_file(path).map_err(cannot("remove", path)) } else { Ok(()) }
}

/// Creates or atomically replaces a file. An existing one keeps its owner and mode; a new one belongs to the owner and
/// the group of its directory.
pub(super) fn write(dir: &Path, name: &str, mode: u32, text: &str) -> Result<(), CommandError> {
    let path = dir.join(name);
    // An unchanged file is not written: a sidecar saves its invitation at every start, even on a full disk.
    if fs::read_to_string(&path).is_ok_and(|old| old == text) {
        return Ok(());
    }
    let model = fs::metadata(&path).or_else(|_| fs::metadata(dir)).map_err(cannot("write into", dir))?;
    let temporary =
        TemporaryFile::write(dir.join(format!(".new.{name}")), text.as_bytes()).map_err(cannot("write", &path))?;
    os::fs::inherit_permissions(temporary.path(), &model, mode)
        .and_then(|()| temporary.rename(&path))
        .map_err(cannot("write", &path))
}
