//! Finds and reads the documents below some paths, and checks that they fit together.

use super::document::{self, Document, InvalidDocument};
use super::object::{Id, Object};
use super::scope::{Scope, ScopeError};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use lictor_api::http::id_limit::{self, LongId};
use lictor_base::cause::cause;
use lictor_base::{escape, input};
use lictor_config::Format;
use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fmt, io};
use walkdir::{DirEntry, WalkDir};

/// Maximum size of one file, and of all together, in MiB.
pub(super) const FILE_MIB_MAX: u64 = 64;
const TOTAL_MIB_MAX: usize = 512;
/// Maximum number of files and directories below one path.
const ENTRIES_MAX: usize = 200_000;
const DEPTH_MAX: usize = 32;
/// Maximum number of errors in a message.
const LISTED_MAX: usize = 20;

/// What all documents declare together.
#[derive(Debug, Default)]
pub(super) struct Declaration {
    pub(super) objects: BTreeMap<Id, Declared>,
    pub(super) scope: Scope,
}

/// An object with the file that declares it.
#[derive(Debug)]
pub(super) struct Declared {
    pub(super) object: Object,
    pub(super) file: Arc<Path>,
}

#[derive(Debug, thiserror::Error)]
enum Problem {
    #[error("{}", cause(.0))]
    Read(#[from] io::Error),
    #[error(transparent)]
    Document(#[from] InvalidDocument),
    #[error(transparent)]
    Scope(#[from] ScopeError),
    #[error(transparent)]
    LongKey(#[from] LongId),
    #[error("{0} is also declared in {path}; keep one of them", path = .1.display())]
    Duplicate(String, Arc<Path>),
    #[error("{0} is outside the scope; add a pattern for it to Owns")]
    Unowned(String),
    #[error("it has no document besides a scope; give the directory of the .hcl and .json files")]
    NoDocument,
    #[error("a key needs a name")]
    UnnamedKey,
    #[error("its Directory {0:?} has no files; correct it, or leave it out")]
    EmptyDirectory(String),
    #[error("it lies in a Directory, whose files are values; move the values into a directory of their own")]
    InDirectory,
    #[error("its Directory {0:?} is hidden, or lies outside the paths that are applied; move it below the document")]
    OuterDirectory(String),
    #[error("its Directory: {0}")]
    Directory(Box<FileError>),
    #[error("it is no regular file")]
    NotRegular,
    #[error("it is a symbolic link, which could publish any file; put the file itself there")]
    Link,
    #[error("it is a broken link, and may have led to documents; repair or remove it")]
    BrokenLink,
    #[error("its name is not UTF-8; rename it")]
    NotUtf8,
    #[error("it lies more than {DEPTH_MAX} directories deep, or in a loop of links")]
    TooDeep,
    #[error("it has more than {ENTRIES_MAX} files; apply its directories separately")]
    TooMany,
    #[error("the files have more than {TOTAL_MIB_MAX} MiB together; apply their directories separately")]
    TooLarge,
}

impl Problem {
    fn at(self, path: &Path) -> FileError {
        FileError { path: path.to_owned(), problem: self }
    }
}

#[derive(Debug, thiserror::Error)]
#[error("{}: {problem}", escape::line(&path.to_string_lossy()))]
struct FileError {
    path: PathBuf,
    problem: Problem,
}

/// The mistakes in the files, one on each line.
#[derive(Debug)]
pub(super) struct FileErrors(Vec<FileError>);

impl fmt::Display for FileErrors {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().take(LISTED_MAX).try_for_each(|error| writeln!(f, "{error}"))?;
        if self.0.len() > LISTED_MAX {
            writeln!(f, "and {} more", self.0.len() - LISTED_MAX)?;
        }
        f.write_str("Nothing was written.")
    }
}

impl From<FileError> for FileErrors {
    fn from(error: FileError) -> Self {
        Self(vec![error])
    }
}

pub(super) fn read(paths: &[PathBuf]) -> Result<Declaration, FileErrors> {
    let roots = paths.iter().map(|path| real_path(&if path.is_dir() { path.clone() } else { beside(path, ".") }));
    let mut reader = Reader { roots: roots.collect(), ..Reader::default() };
    let mut errors = Vec::new();
    for (file, document) in reader.documents(paths)? {
        let file = Arc::from(file);
        errors.extend(document.and_then(|document| reader.add(&file, document)).err().map(|problem| problem.at(&file)));
    }
    if !errors.is_empty() {
        return Err(FileErrors(errors));
    }

    let Declaration { objects, scope } = &reader.declaration;
    if objects.is_empty() && scope.prefixes().next().is_none() {
        errors.extend(paths.iter().map(|path| Problem::NoDocument.at(path)));
    }
    if scope.has_patterns() {
        let unowned = objects.values().filter(|Declared { object, .. }| !scope.owns(object.kind, &object.name));
        errors.extend(unowned.map(|Declared { object, file }| Problem::Unowned(object.label()).at(file)));
    }
    if errors.is_empty() { Ok(reader.declaration) } else { Err(FileErrors(errors)) }
}

type ParsedFile = (PathBuf, Result<Document, Problem>);

#[derive(Default)]
struct Reader {
    declaration: Declaration,
    /// The directories that are applied.
    roots: Vec<PathBuf>,
    /// Bytes read so far.
    size: usize,
}

impl Reader {
    /// Parses the files that no `Directory` contains.
    fn documents(&mut self, paths: &[PathBuf]) -> Result<Vec<ParsedFile>, FileError> {
        let mut files = BTreeMap::new();
        for path in paths {
            for file in document_files(path)? {
                let real = real_path(&file);
                // A `Directory` usually lies below its document, so its files need not be parsed.
                files.insert((real.components().count(), real), file);
            }
        }

        let mut directories = BTreeSet::new();
        let mut documents = Vec::new();
        for ((_, real), file) in files {
            if real.ancestors().any(|parent| directories.contains(parent)) {
                continue;
            }
            let document = self.load(&file).and_then(|bytes| Ok(document::parse(&bytes)?));
            if let Ok(Document::Keys { directory: Some(directory), .. }) = &document {
                directories.insert(real_path(&beside(&file, directory)));
            }
            documents.push((real, file, document));
        }

        let mut remaining = Vec::new();
        for (real, file, document) in documents {
            if !real.ancestors().any(|parent| directories.contains(parent)) {
                remaining.push((file, document));
            } else if matches!(document, Ok(Document::Keys { directory: Some(_), .. })) {
                return Err(Problem::InDirectory.at(&file));
            }
        }
        Ok(remaining)
    }

    fn load(&mut self, file: &Path) -> Result<Vec<u8>, Problem> {
        if self.size <= TOTAL_MIB_MAX << 20 {
            let bytes = input::read(File::open(file)?, FILE_MIB_MAX)?;
            self.size += bytes.len();
            return Ok(bytes);
        }
        Err(Problem::TooLarge)
    }

    fn add(&mut self, file: &Arc<Path>, document: Document) -> Result<(), Problem> {
        match document {
            Document::Object(object) => self.declare(file, object),
            Document::Scope(patterns) => {
                Ok(patterns.iter().try_for_each(|pattern| self.declaration.scope.add_pattern(pattern))?)
            }
            Document::Keys { prefix, mut values, directory } => {
                let prefix = self.declaration.scope.add_prefix(&prefix)?;
                if let Some(directory) = directory {
                    values.extend(self.directory(&beside(file, &directory), directory)?);
                }
                values.into_iter().try_for_each(|(rest, value)| self.declare(file, key(prefix, &rest, value)?))
            }
        }
    }

    fn declare(&mut self, file: &Arc<Path>, object: Object) -> Result<(), Problem> {
        let earlier = self.declaration.objects.insert(object.id(), Declared { object, file: Arc::clone(file) });
        earlier.map_or(Ok(()), |earlier| Err(Problem::Duplicate(earlier.object.label(), earlier.file)))
    }

    /// The values in a `Directory`. A document must not publish other files of the machine that applies it.
    fn directory(&mut self, path: &Path, written: String) -> Result<Vec<(String, String)>, Problem> {
        let real = real_path(path);
        let is_below = |root: &PathBuf| real.strip_prefix(root).is_ok_and(|rest| !rest.iter().any(is_hidden));
        if path.exists() && !self.roots.iter().any(is_below) {
            return Err(Problem::OuterDirectory(written));
        }
        let values = self.values(path).map_err(|error| Problem::Directory(Box::new(error)))?;
        if values.is_empty() { Err(Problem::EmptyDirectory(written)) } else { Ok(values) }
    }

    /// The files of a `Directory`: each relative path, and its content in base64.
    fn values(&mut self, directory: &Path) -> Result<Vec<(String, String)>, FileError> {
        let mut values = Vec::new();
        for entry in walk(WalkDir::new(directory).follow_root_links(false), directory)? {
            let mut value = || {
                if entry.path_is_symlink() {
                    return Err(Problem::Link);
                }
                if entry.depth() == 0 || !entry.file_type().is_file() {
                    return Err(if entry.depth() == 0 {
                        io::Error::from(io::ErrorKind::NotADirectory).into()
                    } else {
                        Problem::NotRegular
                    });
                }
                let parts = entry.path().strip_prefix(directory).into_iter().flatten().map(|part| part.to_str());
                let name = parts.collect::<Option<Vec<_>>>().ok_or(Problem::NotUtf8)?.join("/");
                Ok((name, STANDARD.encode(self.load(entry.path())?)))
            };
            values.push(value().map_err(|problem| problem.at(entry.path()))?);
        }
        Ok(values)
    }
}

fn key(prefix: &str, rest: &str, value: String) -> Result<Object, Problem> {
    let name = format!("{prefix}{rest}");
    id_limit::key(&name)?;
    if name.is_empty() { Err(Problem::UnnamedKey) } else { Ok(Object::key(name, value)) }
}

/// The file that a path names, or the `.hcl` and `.json` files below it.
fn document_files(path: &Path) -> Result<Vec<PathBuf>, FileError> {
    if !path.is_dir() {
        return Ok(vec![path.to_owned()]);
    }
    // Pruning would delete the objects of a linked document that is skipped.
    let entries = walk(WalkDir::new(path).follow_links(true), path)?;
    let documents = entries.into_iter().filter(|entry| Format::of(entry.path()).is_some());
    let regular = |entry: DirEntry| match entry.file_type().is_file() {
        true => Ok(entry.into_path()),
        false => Err(Problem::NotRegular.at(entry.path())),
    };
    documents.map(regular).collect()
}

/// All but the directories and what has a hidden name.
fn walk(walker: WalkDir, root: &Path) -> Result<Vec<DirEntry>, FileError> {
    let is_skipped = |path: &Path| path != root && path.file_name().is_some_and(is_hidden);
    let mut files = Vec::new();
    for (count, entry) in walker.into_iter().filter_entry(|entry| !is_skipped(entry.path())).enumerate() {
        match entry {
            _ if count > ENTRIES_MAX => return Err(Problem::TooMany.at(root)),
            Ok(entry) if entry.depth() > DEPTH_MAX + 1 => return Err(Problem::TooDeep.at(entry.path())),
            Ok(entry) if entry.file_type().is_dir() => {}
            Ok(entry) => files.push(entry),
            // Editors lock a file with a broken link.
            Err(error) if error.path().is_some_and(is_skipped) => {}
            Err(error) => {
                let path = error.path().unwrap_or(root).to_owned();
                let problem = match error.into_io_error() {
                    None => Problem::TooDeep,
                    Some(_) if path.is_symlink() && !path.exists() => Problem::BrokenLink,
                    Some(error) => Problem::Read(error),
                };
                return Err(problem.at(&path));
            }
        }
    }
    Ok(files)
}

fn is_hidden(name: &OsStr) -> bool {
    name.as_encoded_bytes().starts_with(b".")
}

/// A path that is relative to a document. It has no final slash, which would follow a link.
fn beside(file: &Path, path: &str) -> PathBuf {
    Path::new(".").join(file).with_file_name(path).components().collect()
}

/// One name for a file, however it was reached. Reading it has the better error if there is none.
fn real_path(path: &Path) -> PathBuf {
    path.canonicalize().unwrap_or_else(|_| path.to_owned())
}
