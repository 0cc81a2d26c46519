//! A small disk that can be filled: a tmpfs, in a mount namespace that ends with this program.

use lictor_harness::cluster::Result;
use nix::sys::statvfs::statvfs;
use std::fs::{self, File};
use std::io::{self, ErrorKind, Read as _};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

const BYTES: u64 = 96 << 20;
const BALLAST: &str = "ballast";

/// Replaces this process with the same program in a new mount namespace, unless that has happened.
pub fn enter_namespace() -> Result<()> {
    const MARK: &str = "LICTOR_DRILLS_NAMESPACE";
    if std::env::var_os(MARK).is_some() {
        return Ok(());
    }
    let unshare = || {
        let mut command = Command::new("unshare");
        command.arg("--mount").args((!nix::unistd::geteuid().is_root()).then_some("--map-root-user"));
        command
    };
    // Some systems allow the namespace, but no mount in it.
    run(unshare().args(["mount", "-t", "tmpfs", "none"]).arg(std::env::temp_dir()))?;
    Err(unshare().arg(std::env::current_exe()?).args(std::env::args_os().skip(1)).env(MARK, "1").exec().into())
}

/// Holds the files of a directory, and puts them back on the ordinary disk when it is dropped.
pub struct SmallDisk {
    dir: PathBuf,
}

impl SmallDisk {
    /// No agent may be using the directory.
    pub fn mount(dir: &Path) -> Result<Self> {
        let aside = dir.with_extension("moving");
        fs::rename(dir, &aside)?;
        fs::create_dir(dir)?;
        run(Command::new("mount").args(["-t", "tmpfs", "-o", &format!("size={BYTES}"), "none"]).arg(dir))?;
        let disk = Self { dir: dir.to_owned() };
        let found = statvfs(dir)?;
        if u128::from(found.blocks()) * u128::from(found.fragment_size()) != u128::from(BYTES) {
            return Err(format!("no small disk is mounted at {}", dir.display()).into());
        }
        copy(&aside, dir)?;
        fs::remove_dir_all(aside)?;
        Ok(disk)
    }

    pub fn fill(&self) -> Result<()> {
        match io::copy(&mut io::repeat(7).take(BYTES), &mut File::create(self.dir.join(BALLAST))?) {
            Err(error) if error.kind() == ErrorKind::StorageFull => Ok(()),
            other => Err(format!("cannot fill {}: {other:?}", self.dir.display()).into()),
        }
    }

    pub fn make_room(&self) -> Result<()> {
        Ok(fs::remove_file(self.dir.join(BALLAST))?)
    }

    fn unmount(&self) -> Result<()> {
        let aside = self.dir.with_extension("moving");
        copy(&self.dir, &aside)?;
        // After a violation the agent still runs.
        run(Command::new("umount").arg("--lazy").arg(&self.dir))?;
        Ok(fs::rename(aside, &self.dir)?)
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        if let Err(error) = self.unmount() {
            eprintln!("cannot move {} off its small disk: {error}", self.dir.display());
        }
    }
}

fn copy(from: &Path, to: &Path) -> Result<()> {
    run(Command::new("cp").arg("-aT").args([from, to]))
}

fn run(command: &mut Command) -> Result<()> {
    let output = command.output().map_err(|error| format!("{command:?}: {error}"))?;
    if !output.status.success() {
        return Err(format!("{command:?}: {}", String::from_utf8_lossy(&output.stderr).trim()).into());
    }
    Ok(())
}
