//! Why a configuration was refused. Each error names the key, the value, the place where it was written, and the
//! remedy.

use lictor_base::cause::cause;
use std::path::PathBuf;

/// Maximum number of errors in a list. Each costs a search for its position, and perhaps for a similar key.
const LISTED_MAX: usize = 100;

/// One error, or several.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    #[error("cannot read {}: {}", path.display(), cause(source))]
    Read { path: PathBuf, source: std::io::Error },
    #[error(
        "file {} has unknown extension; must be .hcl or .json, or config format must be set (-config-format)",
        path.display()
    )]
    Extension { path: PathBuf },
    #[error("{} is {size} bytes long; a configuration file may have {max}", path.display())]
    TooLarge { path: PathBuf, size: u64, max: u64 },
    #[error("{file}:{line}:{column}: {message}")]
    Syntax { file: String, line: usize, column: usize, message: String },
    #[error("{file}: invalid config key \"{key}\"{}", hint(nearest.as_deref()))]
    UnknownKey { file: String, key: String, nearest: Option<String> },
    #[error("{file}: {key}: expected {want}, got {got}")]
    Type { file: String, key: String, want: &'static str, got: String },
    /// The value has the right type but is invalid.
    #[error("{file}: {key} = {value}: {problem}")]
    Value { file: String, key: String, value: String, problem: String },
    /// The same key is set under two spellings.
    #[error("{file}: {key} is written twice, as {first:?} and as {second:?}; leave one of them out")]
    Twice { file: String, key: String, first: String, second: String },
    /// Two keys that exclude each other, or one that requires another.
    #[error("{0}")]
    Conflict(String),
    #[error("data_dir cannot be empty; set data_dir, give -data-dir=<path>, or use -dev to keep everything in memory")]
    NoDataDir,
    #[error(
        "{key}: no single {} address to advertise to the other members; set advertise_addr (-advertise) or \
         bind_addr (-bind) to one of: {}",
        if candidates.iter().any(|address| address.contains(':')) { "IPv6" } else { "private IPv4" },
        candidates.join(", ")
    )]
    NoAddress { key: &'static str, candidates: Vec<String> },
    #[error("{first} and {second} are both on {address}; give one of them another port, or -1 to switch it off")]
    PortTwice { first: String, second: String, address: String },
    /// An invalid service or check definition. `what` is its kind, with its ID, name or position.
    #[error("{file}: {what}: {problem}")]
    Definition { file: String, what: String, problem: String },
    #[error("{0}")]
    Arguments(String),
    /// Ends a list that is too long, with the number of errors that it leaves out.
    #[error("and {0} more")]
    Omitted(usize),
    /// Several errors. They are never nested.
    #[error("{} errors occurred:{}", .0.iter().map(Self::count).sum::<usize>(), listed(.0))]
    Several(Vec<Self>),
}

impl ConfigError {
    pub(crate) fn twice(file: &str, key: &str, first: &str, second: &str) -> Self {
        Self::Twice { file: file.into(), key: key.into(), first: first.into(), second: second.into() }
    }

    /// The message of this error, or one message for each error that it contains.
    pub fn texts(&self) -> Vec<String> {
        match self {
            Self::Several(errors) => errors.iter().map(ToString::to_string).collect(),
            error => vec![error.to_string()],
        }
    }

    /// The number of errors that an entry of a list stands for.
    const fn count(&self) -> usize {
        if let Self::Omitted(count) = self { *count } else { 1 }
    }

    /// Whether the error concerns the file with this name.
    pub(crate) fn names(&self, name: &str) -> bool {
        match self {
            Self::Read { path, .. } | Self::Extension { path } | Self::TooLarge { path, .. } => {
                path.display().to_string() == name
            }
            Self::Syntax { file, .. }
            | Self::UnknownKey { file, .. }
            | Self::Type { file, .. }
            | Self::Value { file, .. }
            | Self::Twice { file, .. }
            | Self::Definition { file, .. } => file == name,
            Self::Several(errors) => errors.iter().any(|error| error.names(name)),
            Self::Conflict(_)
            | Self::NoDataDir
            | Self::NoAddress { .. }
            | Self::PortTwice { .. }
            | Self::Omitted(_)
            | Self::Arguments(_) => false,
        }
    }
}

/// Collects errors, so that one run reports many of them.
#[derive(Debug, Default)]
pub(crate) struct Errors {
    listed: Vec<ConfigError>,
    omitted: usize,
}

impl Errors {
    pub(crate) fn add(&mut self, error: ConfigError) {
        match error {
            ConfigError::Several(several) => several.into_iter().for_each(|error| self.add(error)),
            ConfigError::Omitted(count) => self.omitted += count,
            _ if self.is_full() => self.omitted += 1,
            error => self.listed.push(error),
        }
    }

    /// Whether further errors are only counted.
    pub(crate) const fn is_full(&self) -> bool {
        self.listed.len() >= LISTED_MAX
    }

    /// The value, if it was read without an error; otherwise the error is collected.
    pub(crate) fn collect<T>(&mut self, read: Result<T, ConfigError>) -> Option<T> {
        read.map_err(|error| self.add(error)).ok()
    }

    /// Returns `value` if there were no errors.
    ///
    /// # Errors
    /// All collected errors, as one.
    pub(crate) fn into_result<T>(self, value: T) -> Result<T, ConfigError> {
        if self.is_empty() { Ok(value) } else { Err(self.into()) }
    }

    pub(crate) const fn is_empty(&self) -> bool {
        self.listed.is_empty()
    }
}

impl From<Errors> for ConfigError {
    /// A single error is returned as it is.
    fn from(Errors { mut listed, omitted }: Errors) -> Self {
        if omitted > 0 {
            listed.push(Self::Omitted(omitted));
        }
        if listed.len() == 1 { listed.remove(0) } else { Self::Several(listed) }
    }
}

fn listed(errors: &[ConfigError]) -> String {
    errors.iter().map(|error| format!("\n  * {error}")).collect()
}

fn hint(nearest: Option<&str>) -> String {
    nearest.map_or_else(String::new, |key| format!("; did you mean \"{key}\"?"))
}
