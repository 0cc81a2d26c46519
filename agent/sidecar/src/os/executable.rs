//! Finds programs by the rules of `exec`.

use nix::errno::Errno;
use nix::unistd::{AccessFlags, access};
use std::fs::File;
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};

/// Whether a command names its program by a path, so that `PATH` does not apply.
pub(crate) fn is_path(name: &str) -> bool {
    name.contains('/')
}

/// The first executable file of this name in the directories of `PATH`.
pub(crate) fn search(name: &str) -> Option<PathBuf> {
    // Without PATH, this is where the C library looks.
    let directories = std::env::var_os("PATH").unwrap_or_else(|| "/bin:/usr/bin".into());
    std::env::split_paths(&directories).map(|directory| directory.join(name)).find(|path| check(path).is_ok())
}

/// Fails unless this user may execute the file.
pub(crate) fn check(path: &Path) -> io::Result<()> {
    // `exec` accepts only regular files.
    if !path.metadata()?.is_file() {
        return Err(Errno::EACCES.into());
    }
    Ok(access(path, AccessFlags::X_OK)?)
}

/// The program in a script's `#!` line. A carriage return is part of that name, as it is for the kernel.
pub(crate) fn interpreter(script: &Path) -> Option<String> {
    let mut start = [0; 256];
    let length = File::open(script).ok()?.read(&mut start).ok()?;
    let line = start[..length].strip_prefix(b"#!")?.split(|byte| *byte == b'\n').next()?;
    let name = line.split(|byte| b" \t".contains(byte)).find(|word| !word.is_empty())?;
    String::from_utf8(name.to_vec()).ok()
}
