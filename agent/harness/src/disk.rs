//! Small disks that can be filled: each is a tmpfs in a mount namespace.

use crate::cluster::Result;
use crate::namespace::{run, unshare};
use nix::sys::statvfs::statvfs;
use std::fs::{self, File};
use std::io::{self, ErrorKind, Read as _};
use std::path::{Path, PathBuf};
use std::process::Command;

const INODES: usize = 256;
const BALLAST: &str = "ballast";

/// A wrapper for [`Cluster::agent_within`](crate::cluster::Cluster::agent_within) that mounts 16 MiB at `dir` for one
/// run of an agent. Other processes see that disk below `/proc/PID/root`.
pub fn small_disk_wrapper(dir: &Path) -> Result<Vec<String>> {
    fs::create_dir_all(dir)?;
    let mut command = unshare(&["--mount"])?;
    command.args(["sh", "-c", r#"mount -t tmpfs -o size=16m none "$0" && exec "$@""#]).arg(dir);
    let words = std::iter::once(command.get_program()).chain(command.get_args());
    Ok(words.map(|word| word.to_string_lossy().into_owned()).collect())
}

/// Holds the files of a directory, and puts them back on the ordinary disk when it is dropped.
pub struct SmallDisk {
    dir: PathBuf,
    bytes: u64,
}

impl SmallDisk {
    /// This process must have its own mount namespace, and no agent may be using the directory.
    pub fn mount(dir: &Path, bytes: u64) -> Result<Self> {
        let aside = dir.with_extension("moving");
        fs::rename(dir, &aside)?;
        fs::create_dir(dir)?;
        let options = format!("size={bytes},nr_inodes={INODES}");
        run(Command::new("mount").args(["-t", "tmpfs", "-o", &options, "none"]).arg(dir))?;
        let disk = Self { dir: dir.to_owned(), bytes };
        let found = statvfs(dir)?;
        if u128::from(found.blocks()) * u128::from(found.fragment_size()) != u128::from(bytes) {
            return Err(format!("no small disk is mounted at {}", dir.display()).into());
        }
        copy(&aside, dir)?;
        fs::remove_dir_all(aside)?;
        Ok(disk)
    }

    pub fn fill(&self) -> Result<()> {
        self.fill_with(self.bytes)
    }

    /// Adds files of this size until one is refused. Empty files use up the inodes, and leave the blocks free.
    pub fn fill_with(&self, bytes: u64) -> Result<()> {
        let ballast = self.dir.join(BALLAST);
        fs::create_dir_all(&ballast)?;
        let add =
            |name: usize| io::copy(&mut io::repeat(7).take(bytes), &mut File::create(ballast.join(name.to_string()))?);
        match (fs::read_dir(&ballast)?.count()..INODES).find_map(|name| add(name).err()) {
            Some(error) if error.kind() == ErrorKind::StorageFull => Ok(()),
            other => Err(format!("cannot fill {}: {other:?}", self.dir.display()).into()),
        }
    }

    pub fn make_room(&self) -> Result<()> {
        Ok(fs::remove_dir_all(self.dir.join(BALLAST))?)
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
