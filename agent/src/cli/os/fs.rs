//! File permissions and ownership, and files without a name. Modes are Unix permission bits.

use super::{PACKAGE_CONFIG_DIR, PACKAGE_DATA_DIR};
use crate::cli::verb::CommandError;
use lictor_base::os::private_file_options;
use nix::fcntl::{FcntlArg, FdFlag, fcntl};
use nix::unistd::{AccessFlags, access, geteuid};
use std::fs::{self, File, Metadata, Permissions};
use std::io::{self, Seek as _, Write as _};
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, chown};
use std::path::{Path, PathBuf};

pub(crate) const NULL_DEVICE: &str = "/dev/null";

/// Where the installed agent has its configuration.
pub(crate) fn installed_config_dir() -> PathBuf {
    PACKAGE_CONFIG_DIR.into()
}

/// Where the configuration of a new agent goes.
pub(crate) fn new_config_dir() -> Result<PathBuf, CommandError> {
    let installed = installed_config_dir();
    Ok(if installed.is_dir() { installed } else { "/etc/lictor".into() })
}

/// The default data directory of an installed agent.
pub(crate) fn data_dir() -> PathBuf {
    PACKAGE_DATA_DIR.into()
}

/// Fails unless this user may create files in the directory.
pub(crate) fn check_writable(directory: &Path) -> io::Result<()> {
    Ok(access(directory, AccessFlags::W_OK | AccessFlags::X_OK)?)
}

/// Whether `path` is a directory that this user owns, and not a link to one.
pub(crate) fn is_own_directory(path: &Path) -> bool {
    fs::symlink_metadata(path).is_ok_and(|found| found.is_dir() && found.uid() == geteuid().as_raw())
}

/// Gives a new file the owner and group of `model`: the file that it will replace, or else its directory. It gets the
/// mode of the replaced file if that succeeds, and `mode` otherwise.
pub(crate) fn inherit_permissions(path: &Path, model: &Metadata, mode: u32) -> io::Result<()> {
    // Only root can give a file to another user.
    let has_same_owner = chown(path, Some(model.uid()), Some(model.gid())).is_ok();
    let mode = match model.mode() & 0o777 {
        existing if has_same_owner && model.is_file() => existing,
        // The package's directory is readable only by the agent's group, which must be able to read the file too.
        0o750 if has_same_owner => mode | 0o040,
        _ => mode,
    };
    fs::set_permissions(path, Permissions::from_mode(mode))
}

/// A file without a name, which passes a secret to a program that this process executes.
pub(crate) struct InheritedFile(File);

impl InheritedFile {
    /// Creates the file, in memory where the system supports that. `label` appears in lists of open files.
    pub(crate) fn new(label: &str, contents: &[u8]) -> io::Result<Self> {
        let file = match memory_file(label) {
            Err(error) if error.kind() == io::ErrorKind::Unsupported => unlinked_file(label),
            result => result,
        };
        Self::fill(file?, contents)
    }

    fn fill(mut file: File, contents: &[u8]) -> io::Result<Self> {
        file.write_all(contents)?;
        // On macOS, opening `/dev/fd/N` duplicates the descriptor, so the reader shares this offset.
        file.rewind()?;
        // Clears close-on-exec.
        fcntl(&file, FcntlArg::F_SETFD(FdFlag::empty()))?;
        Ok(Self(file))
    }

    /// Where the program can open the file.
    pub(crate) fn path(&self) -> PathBuf {
        format!("/dev/fd/{}", self.0.as_raw_fd()).into()
    }
}

#[cfg(target_os = "linux")]
fn memory_file(label: &str) -> io::Result<File> {
    use nix::sys::memfd::{MFdFlags, memfd_create};
    Ok(memfd_create(label, MFdFlags::empty())?.into())
}

#[cfg(not(target_os = "linux"))]
fn memory_file(_label: &str) -> io::Result<File> {
    Err(io::ErrorKind::Unsupported.into())
}

/// A private temporary file, whose name is removed before anything is written to it.
fn unlinked_file(label: &str) -> io::Result<File> {
    let id = lictor_runtime::storage::datadir::random_uuid()?;
    let path = std::env::temp_dir().join(format!("{label}-{id}"));
    let file = private_file_options().read(true).write(true).create_new(true).open(&path)?;
    fs::remove_file(&path)?;
    Ok(file)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_program_reads_an_inherited_file_that_has_no_name() {
        let preferred = InheritedFile::new("lictor-test", b"secret").expect("created");
        let portable = InheritedFile::fill(unlinked_file("lictor-test").expect("created"), b"secret").expect("written");
        assert_eq!(portable.0.metadata().expect("open").nlink(), 0);
        for mut file in [preferred, portable] {
            assert_eq!(file.0.stream_position().expect("open"), 0);
            let output = std::process::Command::new("cat").arg(file.path()).output().expect("cat runs");
            assert_eq!(output.stdout, b"secret");
        }
    }
}
