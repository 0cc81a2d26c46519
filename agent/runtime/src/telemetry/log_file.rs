//! The log as a series of files, `name-<time>.log`. A new one begins at each start, and when the current one is full or
//! old enough.

use crate::os::clock;
use crate::os::fs::group_readable_file;
use lictor_base::os::is_full;
use lictor_base::time::Instant;
use lictor_config::Rotation;
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

/// A log file that rotates.
#[derive(Debug)]
pub(crate) struct LogFile {
    directory: PathBuf,
    /// The parts of a file's name before (`prefix`) and after (`suffix`) the time.
    prefix: String,
    suffix: String,
    rotation: Rotation,
    /// The current file, or its path while a full disk prevents its creation.
    file: Result<File, PathBuf>,
    bytes: u64,
    opened_at: Instant,
}

impl LogFile {
    /// Opens the file that `log_file` names. In a directory the files are called `consul`, as scripts expect.
    ///
    /// # Errors
    /// When it cannot be created, unless the disk is full.
    pub(crate) fn open(path: &Path, rotation: &Rotation) -> io::Result<Self> {
        let path = &std::path::absolute(path)?;
        let (directory, name) = match (path.parent(), path.file_name()) {
            (Some(directory), Some(name)) if !path.is_dir() => (directory.to_owned(), Path::new(name)),
            _ => (path.clone(), Path::new("consul.log")),
        };
        let prefix = format!("{}-", name.file_stem().unwrap_or_default().display());
        let suffix = format!(".{}", name.extension().unwrap_or_else(|| "log".as_ref()).display());

        let first = next_path(&directory, &prefix, &suffix);
        let file = match create_file(&first) {
            Err(error) if is_full(&error) => Err(first),
            created => Ok(created?),
        };

        let log = Self { file, directory, prefix, suffix, rotation: *rotation, bytes: 0, opened_at: clock::now() };
        log.remove_old_files();
        Ok(log)
    }

    /// Writes a line, after rotating the file if it is too large or too old.
    ///
    /// # Errors
    /// When the disk does not take it.
    pub(crate) fn append(&mut self, line: &[u8]) -> io::Result<()> {
        if self.needs_rotation() {
            // A failed attempt is repeated only after another full file's worth of lines, not for each line.
            self.bytes = 0;
            self.opened_at = clock::now();
            if let Ok(file) = create_file(&next_path(&self.directory, &self.prefix, &self.suffix)) {
                self.file = Ok(file);
                self.remove_old_files();
            }
        }
        self.bytes += line.len() as u64;
        match &mut self.file {
            Ok(file) => file.write_all(line),
            Err(path) => {
                let mut file = create_file(path)?;
                file.write_all(line)?;
                self.file = Ok(file);
                Ok(())
            }
        }
    }

    fn needs_rotation(&self) -> bool {
        let Rotation { bytes, span, old_files: _ } = self.rotation;
        (bytes > 0 && self.bytes >= bytes) || (!span.is_zero() && clock::now().since(self.opened_at) >= span)
    }

    fn remove_old_files(&self) {
        let Some(old_max) = self.rotation.old_files else { return };
        let logs = existing(&self.directory, &self.prefix, &self.suffix);
        let old = logs.len().saturating_sub(old_max.saturating_add(1));
        for (_, name) in &logs[..old] {
            let _ = fs::remove_file(self.directory.join(name));
        }
    }
}

/// The files of this log with the times in their names, oldest first.
fn existing(directory: &Path, prefix: &str, suffix: &str) -> Vec<(u128, String)> {
    let dated = |entry: fs::DirEntry| {
        let name = entry.file_name().into_string().ok()?;
        let time = name.strip_prefix(prefix)?.strip_suffix(suffix).filter(|time| !time.starts_with('+'))?;
        Some((time.parse().ok()?, name))
    };
    let mut logs: Vec<_> = fs::read_dir(directory).into_iter().flatten().flatten().filter_map(dated).collect();
    logs.sort_unstable();
    logs
}

/// Names a file by the time in nanoseconds, as Consul does. It sorts last even if the clock was set back.
fn next_path(directory: &Path, prefix: &str, suffix: &str) -> PathBuf {
    let after_newest = existing(directory, prefix, suffix).last().map_or(0, |(time, _)| time.saturating_add(1));
    directory.join(format!("{prefix}{:019}{suffix}", after_newest.max(u128::from(clock::unix_ms()) * 1_000_000)))
}

fn create_file(path: &Path) -> io::Result<File> {
    group_readable_file().create(true).append(true).open(path)
}

/// Never fails: a line that the disk does not take is on standard output.
impl Write for LogFile {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let _ = self.append(line);
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn texts(directory: &Path) -> Vec<String> {
        let entries = fs::read_dir(directory).expect("a folder").map(|entry| entry.expect("an entry").path());
        let mut paths: Vec<PathBuf> = entries.collect();
        paths.sort();
        paths.iter().map(|path| fs::read_to_string(path).expect("a text")).collect()
    }

    #[test]
    fn a_full_file_is_followed_by_another_and_old_ones_go() {
        let scratch = tempfile::tempdir().unwrap();
        let directory = scratch.path();
        fs::write(directory.join("a-1.log"), "old").expect("a file");
        fs::write(directory.join("a-b.log"), "another's").expect("a file");
        let mut rotation = Rotation { bytes: 4, ..Rotation::default() };
        let path = directory.join("a.log");
        let mut log = LogFile::open(&path, &rotation).expect("a log");
        log.write_all(b"one\n").expect("never fails");
        assert_eq!(texts(directory), ["old", "one\n", "another's"]);
        rotation.old_files = Some(0);
        let mut log = LogFile::open(&path, &rotation).expect("a log");
        log.write_all(b"two\n").expect("never fails");
        assert!(!texts(directory).contains(&"old".to_owned()));
        assert!(LogFile::open(&directory.join("none/a.log"), &rotation).is_err());
    }
}
