//! The data directory: the node's identity, the lock that keeps other agents out, and the paths of all files.
//!
//! ```text
//! node-id              the node's UUID
//! starts               number of starts, so that a restarted node overrides what members knew of it before
//! peers                the cluster, and gossip addresses that were alive last, tried again at the next start
//! wan-peers            servers: the servers of other datacenters
//! lock                 held while an agent runs
//! raft/log.redb        servers: vote and snapshot, and the log below feature level 7
//! raft/*.segment       servers: the log
//! local.redb           what is registered with this agent, and the status of its checks
//! local.commits        how many batches that file must have
//! acl-tokens.json      the agent's own tokens that were set over the API
//! auto-config.json     settings from the servers
//! parts                client agents: the client cache
//! serf/local.keyring   the gossip keys, once they were changed
//! ```

use super::deferred;
use super::peers::Peers;
use crate::os::clock;
use lictor_base::os::{
    LockedFile, TemporaryFile, create_private_dir_all, is_full, private_file_options, sync_directory,
};
use lictor_consensus::file::{self, FileBackend};
use lictor_consensus::store::{OpenError, stored_node};
use ring::rand::{SecureRandom as _, SystemRandom};
use std::fs::{self, File, TryLockError};
use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use uuid::Uuid;

/// Why the directory cannot be used. Nothing in it was changed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum DataDirError {
    #[error("data directory {dir}: another agent is running in it; stop that one, or give this one its own data_dir")]
    InUse { dir: PathBuf },
    #[error("data directory: cannot {what} {path}: {cause}; {}, or choose another data_dir", remedy(cause))]
    Io { what: &'static str, path: PathBuf, cause: io::Error },
    #[error(
        "data directory: {path} holds {found:?}, which is not a node id (a UUID); is this a directory of another program? \
         Choose another data_dir, or remove the file: a server then takes the id in its log, and a client agent a new one"
    )]
    BadNodeId { path: PathBuf, found: String },
    #[error(
        "data directory: {path} says that this node is {kept}, the configuration says {given}; \
         remove node_id from the configuration, or the file if the node is really another one now"
    )]
    OtherNodeId { path: PathBuf, kept: Uuid, given: Uuid },
    /// The node id is missing, and the log cannot be read for it.
    #[error(transparent)]
    Log(#[from] OpenError),
}

fn remedy(cause: &io::Error) -> &'static str {
    if is_full(cause) { "free some space" } else { "make it writable for this user" }
}

/// The file that a running agent has locked.
const LOCK: &str = "lock";

const STARTS: &str = "starts";
const LOG_STORE: &str = "raft/log.redb";

/// [`DataDir::starts`] of the agent that has last opened this directory.
pub(crate) fn last_start(path: &Path) -> Option<u64> {
    fs::read_to_string(path.join(STARTS)).ok()?.trim().parse().ok()
}

/// Whether an agent runs in this data directory.
pub fn is_in_use(path: &Path) -> bool {
    File::open(path.join(LOCK)).is_ok_and(|lock| matches!(LockedFile::shared(lock), Err(TryLockError::WouldBlock)))
}

/// A data directory, locked for this process as long as this value lives.
#[derive(Debug)]
pub(crate) struct DataDir {
    path: PathBuf,
    _lock: LockedFile,
    pub node_id: Uuid,
    /// A number that is higher at each start of an agent in this directory.
    pub starts: u64,
}

impl DataDir {
    /// Creates the directory if necessary, and locks it.
    pub(crate) fn open(path: &Path, node_id: Option<Uuid>) -> Result<Self, DataDirError> {
        let io = |what: &'static str, path: &Path| {
            let path = path.to_owned();
            move |cause| DataDirError::Io { what, path, cause }
        };
        for dir in [path.to_owned(), path.join("raft")] {
            create_directory(&dir).map_err(io("create", &dir))?;
        }

        let lock_path = path.join(LOCK);
        let lock = private_file_options().create(true).write(true).truncate(false).open(&lock_path);
        let lock = lock.map_err(io("open", &lock_path))?;
        let lock = LockedFile::exclusive(lock).map_err(|error| match error {
            TryLockError::WouldBlock => DataDirError::InUse { dir: path.to_owned() },
            TryLockError::Error(cause) => io("lock", &lock_path)(cause),
        })?;

        // An earlier agent in this process may have left deferred writes for this directory.
        deferred::cancel(path);
        let node_id = load_or_create_node_id(&path.join("node-id"), node_id)?;

        let starts_path = path.join(STARTS);
        let stored = read(&starts_path)?.and_then(|text| text.trim().parse::<u64>().ok()).unwrap_or_default();
        // Use at least the wall clock, so that the number still rises after the directory was emptied.
        let starts = clock::unix_ms().max(stored.saturating_add(1));
        match deferred::replace(&starts_path, starts.to_string().as_bytes()) {
            // A full disk is no error here: the next start then takes its number from the clock.
            Err(cause) if is_full(&cause) => {}
            written => written.map_err(io("write", &starts_path))?,
        }

        Ok(Self { path: path.to_owned(), _lock: lock, node_id, starts })
    }

    pub(crate) fn log_store(&self) -> PathBuf {
        self.path.join(LOG_STORE)
    }

    pub(crate) fn records(&self) -> PathBuf {
        self.path.join("local.redb")
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// Gossip addresses of members that were alive last. If the file is damaged, only these addresses are lost.
    pub(crate) fn peers(&self) -> Vec<SocketAddr> {
        super::peers::addresses(&self.path)
    }

    /// Stores the gossip addresses of members.
    ///
    /// # Errors
    /// When the file cannot be written; the old one stays.
    pub(crate) fn keep_peers(path: &Path, peers: &[SocketAddr]) -> io::Result<()> {
        Peers::without_cluster(peers.to_vec()).write(path)
    }
}

fn read(path: &Path) -> Result<Option<String>, DataDirError> {
    match fs::read(path) {
        Ok(bytes) => Ok(Some(String::from_utf8_lossy(&bytes).into_owned())),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(cause) => Err(DataDirError::Io { what: "read", path: path.to_owned(), cause }),
    }
}

/// Whether a file exists and is not empty. If that cannot be found out, opening it reports why.
pub(super) fn has_content(path: &Path) -> bool {
    path.metadata().map_or_else(|error| error.kind() != io::ErrorKind::NotFound, |file| file.len() > 0)
}

/// Creates a private directory and its parents, so that they survive a power failure.
fn create_directory(path: &Path) -> io::Result<()> {
    let missing: Vec<_> = path.ancestors().take_while(|dir| !dir.as_os_str().is_empty() && !dir.exists()).collect();
    create_private_dir_all(path)?;
    missing.into_iter().try_for_each(|dir| match sync_directory(&dir.join("..")) {
        // A parent may be writable without being readable.
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => Ok(()),
        result => result,
    })
}

fn load_or_create_node_id(path: &Path, given: Option<Uuid>) -> Result<Uuid, DataDirError> {
    let log = path.with_file_name(LOG_STORE);
    if let Some(text) = read(path)?.filter(|text| !(text.trim().is_empty() && has_content(&log))) {
        let Ok(kept) = text.trim().parse() else {
            return Err(DataDirError::BadNodeId { path: path.to_owned(), found: text.trim().to_owned() });
        };
        return match given {
            Some(given) if given != kept => Err(DataDirError::OtherNodeId { path: path.to_owned(), kept, given }),
            _ => Ok(kept),
        };
    }

    let known = match given {
        None if has_content(&log) => stored_node(FileBackend::open(&log)?, &log)?,
        given => given,
    };
    let id = match known {
        Some(known) => known,
        None => random_uuid().map_err(|cause| DataDirError::Io {
            what: "generate a node id for",
            path: path.to_owned(),
            cause,
        })?,
    };

    let written = replace(path, id.to_string().as_bytes());
    written.map_err(|cause| DataDirError::Io { what: "write", path: path.to_owned(), cause })?;
    Ok(id)
}

/// Replaces a file atomically: after a crash it has the old or the new content, and the new one survives power loss. Its
/// directory is created if necessary.
///
/// # Errors
/// The system's error; the old file stays.
pub(crate) fn replace(path: &Path, content: &[u8]) -> io::Result<()> {
    if let Some(parent) = path.parent() {
        create_directory(parent)?;
    }
    replace_via(path, &path.with_extension("new"), content)?;
    sync_directory(&path.with_file_name("."))
}

/// As `replace`, through the temporary file `fresh` in the same directory, which must exist and is not synced.
/// Only its owner may read the file.
pub fn replace_via(path: &Path, fresh: &Path, content: &[u8]) -> io::Result<()> {
    TemporaryFile::write(fresh.to_owned(), content)?.rename(path)
}

/// Lets `create` make a database under a temporary name, so that an interrupted first start leaves nothing that looks damaged.
pub(super) fn create_database<T>(
    path: &Path,
    create: impl FnOnce(FileBackend, &Path) -> Result<T, OpenError>,
) -> Result<(), OpenError> {
    let unfinished = path.with_extension("unfinished");
    // An earlier start may have left this file. If it cannot be removed, creating the database reports why.
    let _ = fs::remove_file(&unfinished);
    drop(create(FileBackend::open(&unfinished)?, &unfinished)?);
    file::rename(&unfinished, path)
}

/// Randomness from the operating system.
///
/// # Errors
/// If the system cannot provide it.
pub fn random<const N: usize>() -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    SystemRandom::new().fill(&mut bytes).map_err(|_unspecified| io::Error::other("getrandom failed"))?;
    Ok(bytes)
}

/// A random UUID from the operating system's randomness.
///
/// # Errors
/// As [`random`].
pub fn random_uuid() -> io::Result<Uuid> {
    Ok(uuid::Builder::from_random_bytes(random()?).into_uuid())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_identity_is_kept_and_starts_rise() {
        let scratch = tempfile::tempdir().unwrap();
        let path = scratch.path().join("data");
        let first = DataDir::open(&path, None).expect("a fresh directory");
        let id = first.node_id;
        let starts = first.starts;
        let second = DataDir::open(&path, None).expect_err("it is in use").to_string();
        assert!(second.contains("another agent is running in it"), "{second}");
        drop(first);
        // The last start lies in the future, as if the clock had been set back since.
        fs::write(path.join("starts"), (starts + 1_000_000_000).to_string()).expect("writable");
        let third = DataDir::open(&path, None).expect("free again");
        assert_eq!((third.node_id, third.starts), (id, starts + 1_000_000_001));
        drop(third);
        fs::write(path.join("starts"), "rubbish").expect("writable");
        assert!(DataDir::open(&path, Some(id)).expect("the clock stands in").starts >= starts);
    }

    #[test]
    fn the_lock_ends_although_a_child_has_a_copy_of_its_descriptor() {
        let scratch = tempfile::tempdir().unwrap();
        let dir = DataDir::open(scratch.path(), None).unwrap();
        let _copy = dir._lock.try_clone().unwrap();
        assert!(is_in_use(scratch.path()));

        drop(dir);
        DataDir::open(scratch.path(), None).unwrap();
    }

    #[test]
    fn a_damaged_or_foreign_identity_is_refused_by_name() {
        let scratch = tempfile::tempdir().unwrap();
        let path = scratch.path().join("data");
        drop(DataDir::open(&path, None).expect("a fresh directory"));
        let other = Uuid::from_u128(7);
        let refused = DataDir::open(&path, Some(other)).expect_err("another node").to_string();
        assert!(refused.contains("node-id") && refused.contains(&other.to_string()), "{refused}");
        fs::write(path.join("node-id"), "not an id").expect("writable");
        let refused = DataDir::open(&path, None).expect_err("damaged").to_string();
        assert!(refused.contains("\"not an id\"") && refused.contains("remove the file"), "{refused}");
    }

    #[test]
    fn peers_are_remembered_and_damage_costs_only_the_memory() {
        let scratch = tempfile::tempdir().unwrap();
        let path = scratch.path().join("data");
        let dir = DataDir::open(&path, None).expect("a fresh directory");
        assert!(dir.peers().is_empty());
        let peers: Vec<SocketAddr> = (1..400).map(|port| SocketAddr::from(([10, 0, 0, 1], port))).collect();
        DataDir::keep_peers(dir.path(), &peers).expect("writable");
        assert_eq!(dir.peers(), peers[..lictor_dispatch::tasks::join::PEERS_MAX]);
        fs::write(path.join("peers"), b"10.0.0.1:1\nrubbish\n[::1]:2\n").expect("writable");
        assert_eq!(dir.peers().len(), 2);
        let lineage = |text: &str| {
            fs::write(path.join("peers"), text).expect("writable");
            assert_eq!(dir.peers().len(), 1);
            Peers::read(&path).lineage.map(|lineage| lineage.to_string())
        };
        assert_eq!(lineage("10.0.0.1:1"), None);
        assert_eq!(lineage("cluster=0123abcd-0000-4fff\n10.0.0.1:1").as_deref(), Some("0123abcd-0000-4fff"));
        assert_eq!(lineage("clus\0er=0123\n10.0.0.1:1"), None);
        assert_eq!(Peers::read(&path), Peers::default());
    }
}
