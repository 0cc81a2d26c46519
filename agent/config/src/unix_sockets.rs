//! `unix_sockets`: owner and permissions of the unix sockets that an agent listens on.

use super::address::HttpAddr;
use super::error::ConfigError;
use super::os;
use super::settings::Settings;
use std::io;
use std::path::Path;

/// The owner and permissions of unix sockets. A field that is `None` keeps the system's default.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct UnixSockets {
    mode: Option<u32>,
    user: Option<String>,
    group: Option<String>,
}

impl UnixSockets {
    pub(super) fn read(
        settings: &Settings<'_>,
        listeners: &[HttpAddr],
        warnings: &mut Vec<String>,
    ) -> Result<Self, ConfigError> {
        let key = "unix_sockets.mode";
        let mode = match settings.text(key).map(|text| u32::from_str_radix(text, 8)) {
            Some(Ok(mode)) if mode <= 0o7777 => Some(mode),
            Some(_) if listeners.iter().all(|address| matches!(address, HttpAddr::Tcp(_))) => {
                warnings.push(format!("{key} is not octal, and is ignored while there is no unix socket"));
                None
            }
            Some(_) => return settings.refuse(key, "must be octal, as in \"0770\""),
            None => None,
        };
        let name = |key| settings.text(key).map(str::to_owned);
        Ok(Self { mode, user: name("unix_sockets.user"), group: name("unix_sockets.group") })
    }

    /// Sets owner and permissions of the socket at this path.
    ///
    /// # Errors
    /// When the user or group is unknown, or the system refuses.
    pub fn apply(&self, path: &Path) -> io::Result<()> {
        let user = self.user.as_deref().map(|name| resolve_id(name, os::user_id)).transpose()?;
        let group = self.group.as_deref().map(|name| resolve_id(name, os::group_id)).transpose()?;
        if user.is_some() || group.is_some() {
            os::set_owner(path, user, group).map_err(|error| self.explain(error))?;
        }
        match self.mode {
            Some(mode) => os::set_mode(path, mode),
            None => Ok(()),
        }
    }

    /// Adds the remedy to a refused change of the owner.
    fn explain(&self, error: io::Error) -> io::Error {
        let remedy = match (&self.user, &self.group) {
            _ if error.kind() != io::ErrorKind::PermissionDenied => return error,
            (None, Some(group)) => format!("add the agent's user to the group {group:?}"),
            (_, None) => "only root can give it to another user".to_owned(),
            (_, Some(group)) => format!("name only the agent's own user, and add it to the group {group:?}"),
        };
        io::Error::new(error.kind(), format!("unix_sockets: the socket's owner cannot be changed; {remedy}"))
    }
}

/// The id of a user or group, which is given as a number or as a name for `look_up`.
fn resolve_id(name: &str, look_up: fn(&str) -> io::Result<Option<u32>>) -> io::Result<u32> {
    if let Ok(id) = name.parse() {
        return Ok(id);
    }
    look_up(name)?.ok_or_else(|| {
        io::Error::new(io::ErrorKind::NotFound, format!("unix_sockets: there is no user or group {name:?}"))
    })
}
#[cfg(unix)]
#[cfg(test)]
mod tests {
    use super::*;
    use nix::unistd::Uid;
    use std::os::unix::fs::PermissionsExt as _;

    #[test]
    fn a_file_gets_the_mode_and_an_unknown_name_is_told() {
        let path = tempfile::NamedTempFile::new().unwrap().into_temp_path();
        let nobody = UnixSockets { user: Some("no such user".to_owned()), ..UnixSockets::default() };
        let error = nobody.apply(&path).expect_err("unknown").to_string();
        assert_eq!(error, "unix_sockets: there is no user or group \"no such user\"");
        let own = Some(Uid::effective().to_string());
        UnixSockets { mode: Some(0o640), user: own, group: None }.apply(&path).expect("its owner may");
        let mode = std::fs::metadata(&path).expect("it is there").permissions().mode();
        assert_eq!(mode & 0o7777, 0o640);
    }
}
