//! The file `upgrade-hold`: the feature level at which the operator has held an upgrade.

use super::deferred;
use lictor_catalog::command::FEATURE_LEVEL;
use std::path::Path;
use std::{fs, io};

const FILE: &str = "upgrade-hold";

/// The held level. An unreadable file still counts as a hold, since raising the feature level cannot be undone.
pub(crate) fn read(dir: &Path) -> Option<u32> {
    match fs::read_to_string(dir.join(FILE)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => None,
        text => Some(text.ok().and_then(|text| text.trim().parse().ok()).unwrap_or(FEATURE_LEVEL - 1)),
    }
}

pub(crate) fn write(dir: &Path, level: Option<u32>) -> io::Result<()> {
    match level {
        Some(level) => deferred::replace(&dir.join(FILE), format!("{level}\n").as_bytes()),
        None => deferred::remove(&dir.join(FILE)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_damaged_hold_still_holds() {
        let dir = tempfile::tempdir().unwrap();
        write(dir.path(), Some(13)).unwrap();
        assert_eq!(fs::read_to_string(dir.path().join(FILE)).unwrap(), "13\n");
        assert_eq!(read(dir.path()), Some(13));
        fs::write(dir.path().join(FILE), b"\xff").unwrap();
        assert_eq!(read(dir.path()), Some(FEATURE_LEVEL - 1));
        write(dir.path(), None).unwrap();
        assert_eq!(read(dir.path()), None);
    }
}
