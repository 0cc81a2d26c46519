//! On Windows, a private file inherits no permissions: only this user, the administrators and the system may use it.

use std::fs::{self, File, OpenOptions};
use std::io::{self, ErrorKind};
use std::os::windows::fs::OpenOptionsExt as _;
use std::path::Path;
use windows_permissions::constants::{SeObjectType, SecurityInformation};
use windows_permissions::utilities::current_process_sid;
use windows_permissions::wrappers::SetNamedSecurityInfo;
use windows_permissions::{LocalBox, SecurityDescriptor};

const FILE_FLAG_BACKUP_SEMANTICS: u32 = 0x0200_0000;
const ERROR_INVALID_FUNCTION: i32 = 1;

/// As [`OpenOptions`], which cannot give a new file its permissions.
#[derive(Debug)]
pub struct FileOptions {
    options: OpenOptions,
    is_private: bool,
}

macro_rules! setters {
    ($($name:ident),+) => {$(
        pub fn $name(&mut self, value: bool) -> &mut Self {
            self.options.$name(value);
            self
        }
    )+};
}

impl FileOptions {
    setters!(read, write, append, truncate, create, create_new);

    /// Opens the file. A private file is always created if it is missing.
    pub fn open(&self, path: impl AsRef<Path>) -> io::Result<File> {
        let path = path.as_ref();
        let mut options = self.options.clone();
        // Create the file unshared, so that no other process can open it before its inherited permissions are replaced.
        if self.is_private
            && let Ok(new) = OpenOptions::new().write(true).create_new(true).share_mode(0).open(path)
        {
            let restricted = restrict(path, "");
            drop(new);
            restricted.inspect_err(|_| drop(fs::remove_file(path)))?;
            options.create_new(false);
        }
        options.open(path)
    }
}

/// Options with which a new file is private if these Unix permission bits say so. Others inherit their permissions.
pub fn options_with_mode(mode: u32) -> FileOptions {
    FileOptions { options: OpenOptions::new(), is_private: mode & 0o077 == 0 }
}

/// Creates a private directory. Fails if it exists.
pub fn create_private_dir(path: &Path) -> io::Result<()> {
    fs::create_dir(path)?;
    restrict(path, "OICI").inspect_err(|_| drop(fs::remove_dir(path)))
}

/// Creates a private directory and its parents, where they are missing.
pub fn create_private_dir_all(path: &Path) -> io::Result<()> {
    if path.as_os_str().is_empty() || path.is_dir() {
        return Ok(());
    }
    path.parent().map_or(Ok(()), create_private_dir_all)?;
    // Another process may have been faster.
    create_private_dir(path).or_else(|error| if path.is_dir() { Ok(()) } else { Err(error) })
}

/// Restricts a path to this user, the administrators and the system. `inheritance`: each entry's flags, in SDDL.
fn restrict(path: &Path, inheritance: &str) -> io::Result<()> {
    let user = current_process_sid()?.to_string();
    let entries = ["SY", "BA", &user].map(|trustee| format!("(A;{inheritance};FA;;;{trustee})"));
    let descriptor: LocalBox<SecurityDescriptor> = format!("D:P{}", entries.concat()).parse()?;
    let parts = SecurityInformation::Dacl | SecurityInformation::ProtectedDacl;
    SetNamedSecurityInfo(path, SeObjectType::SE_FILE_OBJECT, parts, None, None, descriptor.dacl(), None)
}

/// Opens a directory for writing, which a sync requires.
pub(super) fn open_directory(path: &Path) -> io::Result<File> {
    OpenOptions::new().write(true).custom_flags(FILE_FLAG_BACKUP_SEMANTICS).open(path)
}

pub(super) fn sync(directory: &File) -> io::Result<()> {
    match directory.sync_all() {
        // Network shares cannot sync a directory.
        Err(error) if error.raw_os_error() == Some(ERROR_INVALID_FUNCTION) => Ok(()),
        result => result,
    }
}

/// The description of an error number. Common errors read as on Unix, whatever the language of the system.
pub(crate) fn error_text(number: i32) -> String {
    let error = io::Error::from_raw_os_error(number);
    match error.kind() {
        ErrorKind::NotFound => "no such file or directory".to_owned(),
        kind @ (ErrorKind::ConnectionRefused | ErrorKind::ConnectionReset | ErrorKind::PermissionDenied) => {
            kind.to_string()
        }
        _ => error.to_string().trim_end_matches(&format!(" (os error {number})")).trim_end_matches('.').to_owned(),
    }
}
