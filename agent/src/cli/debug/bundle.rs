//! The directory of a recording, and the archive made from it. Only their owner can read them.

use crate::cli::verb::CommandError;
use flate2::Compression;
use flate2::write::GzEncoder;
use lictor_base::cause::cause;
use lictor_base::os;
use std::ffi::OsString;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

/// A new directory, and the archive to be made from it.
pub(super) struct Bundle {
    directory: PathBuf,
    /// The directory's name, under which the archive holds its files.
    name: OsString,
    archive: Option<PathBuf>,
}

fn with_suffix(name: &OsString, suffix: &str) -> OsString {
    let mut name = name.clone();
    name.push(suffix);
    name
}

impl Bundle {
    /// Creates the directory. Existing files are never touched.
    ///
    /// # Errors
    /// [`CommandError::Refused`] with the reason.
    pub(super) fn create(output: &Path, archive: bool) -> Result<Self, CommandError> {
        let refused = |problem: String| CommandError::Refused(format!("Capture validation failed: {problem}"));
        let Some(given) = output.file_name() else {
            return Err(refused(format!("{} names no directory to be made", output.display())));
        };

        // Users may name the archive itself, too.
        let name = if archive { given.to_str().and_then(|name| name.strip_suffix(".tar.gz")) } else { None };
        let name = name.filter(|name| !name.is_empty()).map_or_else(|| given.to_owned(), OsString::from);
        let directory = output.with_file_name(&name);
        let archive = archive.then(|| output.with_file_name(with_suffix(&name, ".tar.gz")));
        if let Some(archive) = archive.as_ref().filter(|archive| archive.exists()) {
            return Err(refused(format!("output archive already exists: {}", archive.display())));
        }

        let parent = directory.parent().filter(|parent| !parent.as_os_str().is_empty());
        let made = parent.map_or(Ok(()), fs::create_dir_all);
        match made.and_then(|()| os::create_private_dir(&directory)) {
            Ok(()) => Ok(Self { directory, name, archive }),
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
                Err(refused(format!("output directory already exists: {}", directory.display())))
            }
            Err(error) => {
                Err(refused(format!("could not create output directory {}: {}", directory.display(), cause(&error))))
            }
        }
    }

    pub(super) fn directory(&self) -> &Path {
        &self.directory
    }

    /// The path of the result: the archive, or the directory if no archive is wanted.
    pub(super) fn output_path(&self) -> &Path {
        self.archive.as_ref().unwrap_or(&self.directory)
    }

    /// A new file in the directory.
    ///
    /// # Errors
    /// When it cannot be created.
    pub(super) fn file(&self, name: &str) -> io::Result<File> {
        os::private_file_options().write(true).create_new(true).open(self.directory.join(name))
    }

    /// If an archive is wanted, packs the directory into it, and removes the directory once the archive is safely on
    /// the disk.
    ///
    /// # Errors
    /// Errors of reading and writing. Then the directory stays, and there is no archive.
    pub(super) fn finish(&self) -> io::Result<()> {
        let Some(archive) = &self.archive else { return Ok(()) };
        let unfinished = archive.with_file_name(with_suffix(&self.name, ".tar.gz.unfinished"));
        let packed = self.pack(&unfinished).and_then(|()| fs::rename(&unfinished, archive));
        if let Err(error) = packed {
            let _ = fs::remove_file(&unfinished);
            return Err(error);
        }
        let parent = archive.parent().filter(|parent| !parent.as_os_str().is_empty());
        os::sync_directory(parent.unwrap_or_else(|| Path::new(".")))?;
        fs::remove_dir_all(&self.directory)
    }

    fn pack(&self, path: &Path) -> io::Result<()> {
        let file = os::private_file_options().write(true).create(true).truncate(true).open(path)?;
        let mut tar = tar::Builder::new(GzEncoder::new(file, Compression::default()));
        tar.append_dir_all(&self.name, &self.directory)?;
        tar.into_inner()?.finish()?.sync_all()
    }
}
