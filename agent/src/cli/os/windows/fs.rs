//! File permissions, and the usual directories.

use lictor_base::os::private_file_options;
use std::fs::{self, Metadata};
use std::io;
use std::path::{Path, PathBuf};

/// The file that discards what is written to it.
pub(crate) const NULL_DEVICE: &str = "NUL";

fn program_data() -> PathBuf {
    std::env::var_os("ProgramData").map_or_else(|| r"C:\ProgramData".into(), PathBuf::from).join("lictor")
}

/// Where the installed agent has its configuration.
pub(crate) fn installed_config_dir() -> PathBuf {
    program_data().join("config")
}

pub(crate) use installed_config_dir as new_config_dir;

/// Where it has its data.
pub(crate) fn data_dir() -> PathBuf {
    program_data().join("data")
}

/// Fails unless this user may create files in the directory. Only an attempt shows that.
pub(crate) fn check_writable(directory: &Path) -> io::Result<()> {
    let path = directory.join(format!(".lictor-{}", lictor_runtime::storage::datadir::random_uuid()?));
    private_file_options().write(true).create_new(true).open(&path)?;
    fs::remove_file(path)
}

/// The new file stays private, which includes a service that runs as the system.
pub(crate) const fn inherit_permissions(_path: &Path, _model: &Metadata, _mode: u32) -> io::Result<()> {
    Ok(())
}

/// Only Envoy would need a file without a name.
pub(crate) enum InheritedFile {}

impl InheritedFile {
    pub(crate) fn new(_label: &str, _contents: &[u8]) -> io::Result<Self> {
        Err(io::ErrorKind::Unsupported.into())
    }

    pub(crate) const fn path(&self) -> PathBuf {
        match *self {}
    }
}
