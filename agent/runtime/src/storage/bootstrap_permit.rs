//! Lets a server that `secure install` has set up form a cluster once, so that it forms no second one after losing its data.
//!
//! The permit is a file in the data directory, which the server removes once it has a cluster. A file beside its
//! certificate names the data directory that needs a permit.

use lictor_config::{BOOTSTRAP_ONCE, Resolved};
use std::path::Path;
use std::{fs, io};

/// The name of the permit. Its content does not matter.
pub const PERMIT: &str = "may-bootstrap";

/// Whether this server needs a permit, and has none.
pub(crate) fn is_missing(config: &Resolved) -> bool {
    let Some(data_dir) = &config.data_dir else { return false };
    let Some((certificate, _)) = &config.tls.rpc.own else { return false };
    let named = fs::read_to_string(certificate.with_file_name(BOOTSTRAP_ONCE));
    named.is_ok_and(|named| Path::new(named.trim_end()) == data_dir) && !data_dir.join(PERMIT).exists()
}

pub(crate) fn remove(data_dir: &Path) -> io::Result<()> {
    let permit = data_dir.join(PERMIT);
    if permit.exists() { super::deferred::remove(&permit) } else { Ok(()) }
}
