//! The crate's only use of Unix interfaces: users, groups, and the owner and mode of a file.

#[cfg(unix)]
pub(crate) use unix::*;
#[cfg(windows)]
pub(crate) use windows::*;

#[cfg(unix)]
mod unix {
    use nix::unistd::{Group, User};
    use std::fs::Permissions;
    use std::io;
    use std::os::unix::fs::{PermissionsExt as _, chown};
    use std::path::Path;

    /// The id of the user with this name; `None` if there is none.
    pub(crate) fn user_id(name: &str) -> io::Result<Option<u32>> {
        Ok(User::from_name(name)?.map(|user| user.uid.as_raw()))
    }

    /// The id of the group with this name; `None` if there is none.
    pub(crate) fn group_id(name: &str) -> io::Result<Option<u32>> {
        Ok(Group::from_name(name)?.map(|group| group.gid.as_raw()))
    }

    /// Changes the owner of a file. `None` leaves the user or the group unchanged.
    pub(crate) fn set_owner(path: &Path, user: Option<u32>, group: Option<u32>) -> io::Result<()> {
        chown(path, user, group)
    }

    pub(crate) fn set_mode(path: &Path, mode: u32) -> io::Result<()> {
        std::fs::set_permissions(path, Permissions::from_mode(mode))
    }
}

/// Stubs for Windows. Users, groups and modes are needed only for unix sockets, which an agent on Windows refuses.
#[cfg(windows)]
mod windows {
    pub(crate) use user_id as group_id;

    use std::io::{ErrorKind, Result};
    use std::path::Path;

    pub(crate) fn user_id(_name: &str) -> Result<Option<u32>> {
        Err(ErrorKind::Unsupported.into())
    }

    pub(crate) fn set_owner(_path: &Path, _user: Option<u32>, _group: Option<u32>) -> Result<()> {
        Err(ErrorKind::Unsupported.into())
    }

    pub(crate) fn set_mode(_path: &Path, _mode: u32) -> Result<()> {
        Err(ErrorKind::Unsupported.into())
    }
}
