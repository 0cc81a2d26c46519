//! The gossip keys in the data directory. Keys changed by `lictor keyring` take precedence over `encrypt`. A copy of
//! `encrypt` keeps gossip encrypted without that setting. It is a separate file, so that a wrong key can be corrected.
//!
//! The format is Consul's: a JSON list of keys in base64, the primary key first.

use super::deferred;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use lictor_config::Resolved;
use lictor_gossip::Key;
use std::io;
use std::path::{Path, PathBuf};

/// A keyring file that cannot be used.
#[derive(Debug, thiserror::Error)]
#[error("{}: {cause}; mend it, or remove it so that `encrypt` counts", path.display())]
pub struct KeyringFileError {
    path: PathBuf,
    cause: KeyringDefect,
}

/// Why a keyring file is unusable. The parsers' errors are left out, since they may quote a key.
#[derive(Debug, thiserror::Error)]
enum KeyringDefect {
    #[error("{0}")]
    Io(io::Error),
    #[error("it is no list of keys in JSON")]
    Syntax,
    #[error("a key is not 16, 24 or 32 bytes in base64")]
    Key,
}

/// The file with the copy of the `encrypt` key.
const CONFIGURED: &str = "serf/configured.keyring";

fn file(data_dir: &Path) -> PathBuf {
    data_dir.join("serf/local.keyring")
}

/// Removes the keys saved by `lictor keyring`, unless their first is `primary`, the cluster's primary key in base64.
pub(crate) fn discard_outdated(config: &Resolved, primary: &str) {
    let Some(dir) = &config.data_dir else { return };
    let is_outdated = |keys: Vec<Key>| keys.first().is_some_and(|key| STANDARD.encode(key.reveal()) != primary);
    if !primary.is_empty()
        && read(dir).is_ok_and(is_outdated)
        && let Err(error) = std::fs::remove_file(file(dir))
    {
        tracing::warn!("the outdated gossip keys in {} cannot be removed: {error}", file(dir).display());
    }
}

/// The value of `encrypt` at the last start, if it has changed since. Call it before [`load`], which reports errors.
pub(crate) fn replaced_key(config: &Resolved) -> Option<Key> {
    let former = read_file(&config.data_dir.as_ref()?.join(CONFIGURED)).ok()?.pop()?;
    (former != *config.encrypt.as_ref()?).then_some(former)
}

/// The keys that an agent starts with.
pub(crate) fn load(config: &Resolved) -> Result<Vec<Key>, KeyringFileError> {
    let configured: Vec<Key> = config.encrypt.iter().cloned().collect();
    // An agent that does not gossip and has no `encrypt` must hold no gossip key, so no saved key is loaded. A saved
    // key would let the agent fetch that key's replacement from the servers.
    if !config.gossips && configured.is_empty() {
        return Ok(configured);
    }

    let Some(dir) = &config.data_dir else { return Ok(configured) };
    let copy = dir.join(CONFIGURED);
    if config.disable_keyring_file {
        for path in [file(dir), copy].iter().filter(|path| path.exists()) {
            let effect = if configured.is_empty() { "gossip is not encrypted" } else { "only encrypt applies" };
            tracing::warn!("the keys in {} are ignored because of disable_keyring_file: {effect}", path.display());
        }
        return Ok(configured);
    }
    let changed = read(dir)?;
    if !changed.is_empty() {
        if configured.iter().any(|key| !changed.contains(key)) {
            tracing::warn!(
                "encrypt is ignored: the keys were changed with `lictor keyring`, and those in serf/local.keyring of the data \
                 directory count"
            );
        }
        return Ok(changed);
    }
    let saved = read_file(&copy)?;
    if configured.is_empty() && !saved.is_empty() {
        tracing::info!("encrypt is not set: gossip stays encrypted with the key in {}", copy.display());
        return Ok(saved);
    }
    if saved != configured {
        if !saved.is_empty() {
            tracing::warn!("encrypt has changed: it replaces the gossip key in {}", copy.display());
        }
        if let Err(error) = write_file(&copy, &configured) {
            tracing::error!("cannot write {}: {error}; keep encrypt in the configuration", copy.display());
        }
    }
    Ok(configured)
}

/// The keys that an agent would start with. Nothing is written or logged.
pub fn peek(config: &Resolved) -> Result<Vec<Key>, KeyringFileError> {
    let configured: Vec<Key> = config.encrypt.iter().cloned().collect();
    let dir = match &config.data_dir {
        Some(dir) if !config.disable_keyring_file => dir,
        _ => return Ok(configured),
    };

    match read(dir)? {
        changed if !changed.is_empty() => Ok(changed),
        _ if configured.is_empty() => read_file(&dir.join(CONFIGURED)),
        _ => Ok(configured),
    }
}

/// The persisted keys; none if they were never changed.
pub(crate) fn read(data_dir: &Path) -> Result<Vec<Key>, KeyringFileError> {
    read_file(&file(data_dir))
}

fn read_file(path: &Path) -> Result<Vec<Key>, KeyringFileError> {
    let unusable = |cause| KeyringFileError { path: path.to_owned(), cause };
    let text = match std::fs::read(path) {
        Ok(text) => text,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        Err(error) => return Err(unusable(KeyringDefect::Io(error))),
    };
    let keys: Vec<String> = serde_json::from_slice(&text).map_err(|_secret| unusable(KeyringDefect::Syntax))?;
    let key = |text: &String| Key::from(lictor_config::encoding::base64(text).ok()?).checked().ok();
    keys.iter().map(key).collect::<Option<_>>().ok_or_else(|| unusable(KeyringDefect::Key))
}

/// Persists these keys for the next start.
///
/// # Errors
/// When the file cannot be written; the old one stays.
pub(crate) fn write(data_dir: &Path, keys: &[Key]) -> io::Result<()> {
    write_file(&file(data_dir), keys)
}

fn write_file(path: &Path, keys: &[Key]) -> io::Result<()> {
    let keys: Vec<String> = keys.iter().map(|key| STANDARD.encode(key.reveal())).collect();
    deferred::replace(path, &serde_json::to_vec(&keys)?)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt as _;

    #[test]
    fn keys_are_kept_for_the_agent_alone() {
        let scratch = tempfile::tempdir().unwrap();
        let dir = scratch.path().join("data");
        let keys = [Key::from(vec![1; 16]), Key::from(vec![2; 32])];
        assert_eq!(read(&dir).expect("no file"), []);
        write(&dir, &keys).expect("written");
        assert_eq!(read(&dir).expect("readable"), keys);
        assert_eq!(std::fs::metadata(file(&dir)).expect("there").permissions().mode() & 0o777, 0o600);
        std::fs::write(file(&dir), "[\"c2VjcmV0\" 7").expect("written");
        let refused = read(&dir).expect_err("damaged").to_string();
        assert!(refused.contains("local.keyring") && !refused.contains("c2VjcmV0"), "{refused}");
    }
}
