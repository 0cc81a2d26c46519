//! Where credentials come from on this machine: variables, files and programs.

use crate::Error;
use lictor_base::cause::cause;
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;
use tokio::io::AsyncReadExt as _;
use tokio::process::Command;

/// Maximum size of a file, and of a program's output, in bytes.
const SIZE_MAX: u64 = 4 << 20;
const PROGRAM_TIMEOUT: Duration = Duration::from_secs(20);

/// An environment variable, unless it is empty.
pub(crate) fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

/// A path below the home directory.
pub(crate) fn in_home(path: &str) -> Option<PathBuf> {
    std::env::home_dir().map(|home| home.join(path))
}

pub(crate) async fn read(path: &Path) -> Result<Vec<u8>, Error> {
    read_bounded(path).await.map_err(|error| Error::File { path: path.to_owned(), cause: cause(&error) })
}

pub(crate) async fn read_bounded(path: &Path) -> io::Result<Vec<u8>> {
    let path = path.to_owned();
    let read = move || {
        let mut content = Vec::new();
        let size = std::fs::File::open(path)?.take(SIZE_MAX + 1).read_to_end(&mut content)?;
        if size as u64 > SIZE_MAX { Err(io::ErrorKind::FileTooLarge.into()) } else { Ok(content) }
    };
    tokio::task::spawn_blocking(read).await?
}

/// The standard output of a credential program. Its standard error is discarded, as it may show credentials.
pub(crate) async fn output(command: &mut Command) -> Result<Vec<u8>, Error> {
    let program = command.as_std().get_program().to_string_lossy().into_owned();
    // The program must not report to systemd in the agent's name.
    command.env_remove("NOTIFY_SOCKET");
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::null()).kill_on_drop(true);
    let mut printed = Vec::new();
    let run = async {
        let mut child = command.spawn()?;
        if let Some(stdout) = child.stdout.take() {
            stdout.take(SIZE_MAX).read_to_end(&mut printed).await?;
        }
        child.wait().await
    };
    let cause = match tokio::time::timeout(PROGRAM_TIMEOUT, run).await {
        Ok(Ok(status)) if status.success() => return Ok(printed),
        Ok(Ok(status)) => format!("failed ({status}): run it by hand to see why"),
        Ok(Err(error)) => format!("cannot be run: {}", cause(&error)),
        Err(_elapsed) => format!("did not finish within {PROGRAM_TIMEOUT:?}"),
    };
    Err(Error::Program { program, cause })
}
