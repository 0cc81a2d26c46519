//! File permissions, and the usual directories.

use crate::cli::verb::CommandError;
use lictor_base::cause::cause;
use lictor_base::os::private_file_options;
use std::fs::{self, Metadata};
use std::io;
use std::path::{Path, PathBuf};
use windows_permissions::constants::{SeObjectType, SecurityInformation};
use windows_permissions::utilities::current_process_sid;
use windows_permissions::wrappers::GetNamedSecurityInfo;

pub(crate) const NULL_DEVICE: &str = "NUL";

fn program_data() -> PathBuf {
    std::env::var_os("ProgramData").map_or_else(|| r"C:\ProgramData".into(), PathBuf::from).join("lictor")
}

/// Where the installed agent has its configuration.
pub(crate) fn installed_config_dir() -> PathBuf {
    program_data().join("config")
}

/// The directory for a new agent's configuration. Fails if an untrusted user owns it, who could configure the service.
pub(crate) fn new_config_dir() -> Result<PathBuf, CommandError> {
    for path in [program_data(), installed_config_dir(), data_dir()].iter().filter(|path| path.exists()) {
        let problem = match has_trusted_owner(path) {
            Ok(true) => continue,
            Ok(false) => "belongs to another user".to_owned(),
            Err(error) => format!("has an unknown owner: {}", cause(&error)),
        };
        return Err(CommandError::Refused(format!("{} {problem}; remove it, or give -folder", path.display())));
    }
    Ok(installed_config_dir())
}

fn has_trusted_owner(path: &Path) -> io::Result<bool> {
    const SYSTEM: &str = "S-1-5-18";
    const ADMINISTRATORS: &str = "S-1-5-32-544";
    let user = current_process_sid()?.to_string();
    let descriptor = GetNamedSecurityInfo(path, SeObjectType::SE_FILE_OBJECT, SecurityInformation::Owner)?;
    Ok(descriptor.owner().is_some_and(|owner| [SYSTEM, ADMINISTRATORS, &user].contains(&owner.to_string().as_str())))
}

/// The default data directory of an installed agent.
pub(crate) fn data_dir() -> PathBuf {
    program_data().join("data")
}

/// Fails unless this user may create files in the directory. Only an attempt shows that.
pub(crate) fn check_writable(directory: &Path) -> io::Result<()> {
    let path = directory.join(format!(".lictor-{}", lictor_runtime::storage::datadir::random_uuid()?));
    private_file_options().write(true).create_new(true).open(&path)?;
    fs::remove_file(path)
}

/// Always false on Windows, where ownership is not checked.
pub(crate) const fn is_own_directory(_path: &Path) -> bool {
    false
}

/// Does nothing on Windows: a new file stays private, and a service that runs as the system can still read it.
pub(crate) const fn inherit_permissions(_path: &Path, _model: &Metadata, _mode: u32) -> io::Result<()> {
    Ok(())
}

/// A file without a name. It cannot be created on Windows, where only Envoy would need one.
pub(crate) enum InheritedFile {}

impl InheritedFile {
    pub(crate) fn new(_label: &str, _contents: &[u8]) -> io::Result<Self> {
        Err(io::ErrorKind::Unsupported.into())
    }

    pub(crate) const fn path(&self) -> PathBuf {
        match *self {}
    }
}
