//! A small disk that can be filled: a tmpfs, in a mount namespace that ends with this program.

use crate::namespace::run;
use lictor_harness::cluster::Result;
use nix::sys::statvfs::statvfs;
use std::fs::{self, File};
use std::io::{self, ErrorKind, Read as _};
use std::path::{Path, PathBuf};
use std::process::Command;

const BYTES: u64 = 96 << 20;
const BALLAST: &str = "ballast";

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
