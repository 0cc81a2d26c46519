//! Fuzzes the file in which the client cache is persisted.

use super::{Seeds, Verdict, catalog};
use lictor_api::{acl, rpc};
use lictor_base::time::Instant;
use lictor_catalog::Scope;
use lictor_dispatch::cache::state::{Entries, Snapshot};

const UNIX_MS: u64 = 1_800_000_000_000;
/// The length in bytes of the magic and the format number, which precede the checksum.
const PROLOGUE: usize = 12;

/// Fuzzes the cache file, with its checksum corrected. A cache that loads must load again after it is saved.
pub(super) fn file(bytes: &[u8]) -> Verdict {
    let content = bytes.get(PROLOGUE + 4..).ok_or("too short")?;
    if let Some(saved) = saved_again(&sealed(&bytes[..PROLOGUE], content))? {
        saved_again(&saved).expect("what was saved is restored");
    }
    Ok(())
}

pub(super) fn files() -> Seeds {
    let chunks: Vec<u8> = catalog::small().chunks().flatten().collect();
    let content = rpc::encode(&(acl::digest(""), UNIX_MS, vec![(Scope::Prepared("web".into()), chunks)]));
    let first = sealed(b"lictorPT\x01\0\0\0", &content);
    let current = saved_again(&first).expect("a valid file").expect("a view");
    vec![("format_1", first), ("format_3", current)]
}

fn sealed(prologue: &[u8], content: &[u8]) -> Vec<u8> {
    [prologue, &crc32c::crc32c(content).to_le_bytes(), content].concat()
}

fn saved_again(file: &[u8]) -> Result<Option<Vec<u8>>, String> {
    let mut cache = Entries::default();
    cache.restore(file, Instant(0), UNIX_MS).map_err(|error| error.to_string())?;
    cache.mark_unsaved();
    Ok(cache.to_save(Instant(0), UNIX_MS).map(Snapshot::encode))
}
