//! Configuration files and directories: which files are read, in which order and format.

use super::encoding::decode;
use super::error::ConfigError;
use super::hcl::{self, HclError, Limits};
use super::raw::Raw;
use super::tree::{Json, Repeated};
use lictor_base::json::{TooManyValues, check_size};
use serde::de::DeserializeSeed;
use serde_json::{Map, Value};
use std::borrow::Cow;
use std::collections::HashSet;
use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};

/// Maximum size of a configuration file in bytes.
const SIZE_MAX: u64 = 16 << 20;

/// Parser limits for policies and config entries: enough for 32,000 rules. No stored policy can exceed `values`.
const DOCUMENT_LIMITS: Limits = Limits { containers: 1 << 16, values: 1 << 20, ..Limits::NONE };

/// The name of a file in messages, and its content.
pub type Named = (String, Map<String, Value>);

/// The format of a configuration file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    Hcl,
    Json,
}

impl Format {
    /// The format with this name, as in `-config-format`.
    pub fn named(name: &str) -> Option<Self> {
        match name {
            "hcl" => Some(Self::Hcl),
            "json" => Some(Self::Json),
            _ => None,
        }
    }

    /// The format that the extension of a file names.
    pub fn of(path: &Path) -> Option<Self> {
        path.extension().and_then(|suffix| Self::named(&suffix.to_str()?.to_lowercase()))
    }
}

/// Parses a text into an object. An empty text is an empty object.
///
/// # Errors
/// [`ConfigError::Syntax`].
pub(crate) fn parse(
    name: &str,
    text: &str,
    format: Format,
    warnings: &mut Vec<String>,
) -> Result<Map<String, Value>, ConfigError> {
    let mut repeated = Repeated::new();
    let map =
        parse_bounded(text, format, &mut repeated, Limits::NONE).map_err(|HclError { line, column, message }| {
            ConfigError::Syntax { file: name.to_owned(), line, column, message }
        })?;
    warnings.extend(repeated.iter().map(|key| written_twice(name, key)));
    Ok(map)
}

/// As [`parse`], with limits for [`hcl::parse`].
fn parse_bounded(
    text: &str,
    format: Format,
    repeated: &mut Repeated,
    limits: Limits,
) -> Result<Map<String, Value>, HclError> {
    // HCL includes JSON.
    match if text.trim_start().starts_with('{') { Format::Json } else { format } {
        Format::Hcl => hcl::parse(text, repeated, limits),
        Format::Json if text.trim().is_empty() => Ok(Map::new()),
        Format::Json => match json(text, repeated) {
            Ok(Value::Object(map)) => Ok(map),
            Ok(_) => {
                let message = "a configuration file holds one JSON object, in braces".to_owned();
                Err(HclError { line: 1, column: 1, message })
            }
            Err(error) => {
                // The position is reported separately, so serde_json's own at the end of the message is cut off.
                let message = error.to_string();
                let message = message.split(" at line ").next().unwrap_or_default().to_owned();
                // Its column counts bytes, and is 0 after a line break.
                let line_start: usize =
                    text.split_inclusive('\n').take(error.line().saturating_sub(1)).map(str::len).sum();
                let at = text.floor_char_boundary((line_start + error.column()).saturating_sub(1));
                let (line, column) = hcl::line_and_column(text, at);
                Err(HclError { line, column, message })
            }
        },
    }
}

/// Why a policy, a config entry or a similar document is refused.
#[derive(Debug, thiserror::Error)]
pub enum DocumentError {
    #[error(transparent)]
    Size(#[from] TooManyValues),
    #[error("At {line}:{column}: {message}")]
    Syntax { line: usize, column: usize, message: String },
    #[error("there is text after the last brace")]
    TrailingText,
    #[error("{0} is written twice; the last one counts")]
    Repeated(String),
}

/// Parses a text in HCL, or in JSON if it begins with a brace, in which each key may be written once.
pub fn parse_once(text: &str) -> Result<Map<String, Value>, DocumentError> {
    let (map, tolerated) = parse_document(text, Limits { allows_open_interpolation: false, ..DOCUMENT_LIMITS })?;
    tolerated.map_or(Ok(map), Err)
}

/// As [`parse_once`], but accepts a key that is written twice, and text after the end of JSON. The first such mistake
/// is returned with the result.
pub fn parse_policy(text: &str) -> Result<(Map<String, Value>, Option<DocumentError>), DocumentError> {
    parse_document(text, DOCUMENT_LIMITS)
}

fn parse_document(text: &str, limits: Limits) -> Result<(Map<String, Value>, Option<DocumentError>), DocumentError> {
    let format = if text.trim_start().starts_with('{') { Format::Json } else { Format::Hcl };
    let mut tolerated = None;
    let mut text = Cow::Borrowed(text);
    if matches!(format, Format::Json) {
        text = strict_json(&text, &mut tolerated).into();
        check_size(text.as_bytes())?;
    }
    let mut repeated = Repeated::new();
    let map = parse_bounded(&text, format, &mut repeated, limits)
        .map_err(|HclError { line, column, message }| DocumentError::Syntax { line, column, message })?;
    Ok((map, tolerated.or_else(|| repeated.pop_first().map(DocumentError::Repeated))))
}

/// Converts HCL's lenient JSON to strict JSON, keeping offsets: drops trailing commas and text after the object.
fn strict_json(text: &str, tolerated: &mut Option<DocumentError>) -> String {
    let mut json = String::new();
    let mut depth = 0_usize;
    let mut in_string = false;
    let mut escaped = false;

    for (at, c) in text.char_indices() {
        let rest = &text[at + c.len_utf8()..];
        let is_surplus = !in_string && c == ',' && rest.trim_start().starts_with(['}', ']']);
        json.push(if is_surplus { ' ' } else { c });

        match c {
            '"' if !escaped => in_string = !in_string,
            '{' | '[' if !in_string => depth += 1,
            '}' | ']' if !in_string && depth > 1 => depth -= 1,
            '}' | ']' if !in_string => {
                if !rest.trim().is_empty() {
                    *tolerated = Some(DocumentError::TrailingText);
                }
                break;
            }
            _ => {}
        }
        escaped = in_string && c == '\\' && !escaped;
    }
    json
}

/// The blocks of one key, each with its label: `key "a" { … } key "b" { … }`. `None` if something else stands there.
pub fn labelled(value: &Value) -> Option<Vec<(&str, &Map<String, Value>)>> {
    fn all(value: &Value) -> &[Value] {
        value.as_array().map_or_else(|| std::slice::from_ref(value), Vec::as_slice)
    }
    let mut found = Vec::new();
    for block in all(value) {
        for (label, bodies) in block.as_object()? {
            for body in all(bodies) {
                found.push((label.as_str(), body.as_object()?));
            }
        }
    }
    Some(found)
}

fn json(text: &str, repeated: &mut Repeated) -> Result<Value, serde_json::Error> {
    let mut text = serde_json::Deserializer::from_str(text);
    let value = Json(repeated).deserialize(&mut text)?;
    text.end()?;
    Ok(value)
}

/// The warning about a repeated key: its earlier value is lost, which is rarely intended.
pub(super) fn written_twice(file: &str, key: &str) -> String {
    format!("{file}: {}", DocumentError::Repeated(key.to_owned()))
}

/// The file in which `secure install` names the data directory that may bootstrap a cluster only with a permit.
pub const BOOTSTRAP_ONCE: &str = "bootstrap-once";

/// A file, or every `.hcl` and `.json` file of a directory in alphabetical order (not its subdirectories).
///
/// # Errors
/// [`ConfigError::Read`]; [`ConfigError::Extension`] for a path to a file with another extension.
pub fn list(
    path: &Path,
    forced: Option<Format>,
    warnings: &mut Vec<String>,
) -> Result<Vec<(PathBuf, Format)>, ConfigError> {
    let failed = |source| ConfigError::Read { path: path.to_path_buf(), source };
    let format = |file: &Path| forced.or_else(|| Format::of(file));
    if !std::fs::metadata(path).map_err(failed)?.is_dir() {
        let format = format(path).ok_or_else(|| ConfigError::Extension { path: path.to_path_buf() })?;
        return Ok(vec![(path.to_path_buf(), format)]);
    }

    let mut files: Vec<PathBuf> = std::fs::read_dir(path)
        .and_then(|entries| entries.map(|entry| entry.map(|entry| entry.path())).collect())
        .map_err(failed)?;
    files.retain(|file| file.is_file());
    files.sort();

    let mut found = Vec::new();
    for file in files {
        match format(&file) {
            Some(format) => found.push((file, format)),
            // Certificates are often kept here, so they get no warning.
            None if file.extension().is_some_and(|extension| extension == "pem") => {}
            None if file.ends_with(BOOTSTRAP_ONCE) => {}
            None => warnings.push(format!(
                "skipping file {}, extension must be .hcl or .json, or config format must be set",
                file.display()
            )),
        }
    }
    Ok(found)
}

/// Reads one file.
///
/// # Errors
/// [`ConfigError::Read`], [`ConfigError::TooLarge`], [`ConfigError::Syntax`].
pub fn read(path: &Path, format: Format, warnings: &mut Vec<String>) -> Result<Named, ConfigError> {
    let name = path.display().to_string();
    let failed = |source| ConfigError::Read { path: path.to_path_buf(), source };
    let mut bytes = Vec::new();
    let size = File::open(path).and_then(|file| file.take(SIZE_MAX + 1).read_to_end(&mut bytes)).map_err(failed)?;
    if size as u64 > SIZE_MAX {
        return Err(ConfigError::TooLarge { path: path.to_path_buf(), size: size as u64, max: SIZE_MAX });
    }

    let text = decode(&bytes).map_err(|error| ConfigError::Syntax {
        file: name.clone(),
        line: error.line,
        column: 1,
        message: "this line is not UTF-8; save the file as UTF-8".to_owned(),
    })?;
    let map = parse(&name, &text, format, warnings)?;
    Ok((name, map))
}

/// The text of a file that was read before, if it is still there.
pub(super) fn text(path: &Path) -> Option<String> {
    // A pipe cannot be read twice.
    path.metadata().ok().filter(std::fs::Metadata::is_file)?;
    let mut bytes = Vec::new();
    File::open(path).and_then(|file| file.take(SIZE_MAX).read_to_end(&mut bytes)).ok()?;
    decode(&bytes).ok()
}

/// Reads every file in order, and returns its name with its settings or its errors. A path that cannot be listed is
/// returned with that error. A file that is named twice, for example by an image's entry point and its command, applies
/// once, at its last position.
pub(crate) fn read_each(
    paths: &[PathBuf],
    forced: Option<Format>,
    warnings: &mut Vec<String>,
) -> Vec<(String, Result<Raw, ConfigError>)> {
    let mut read_all = Vec::new();
    for path in paths {
        match list(path, forced, warnings) {
            Ok(files) => read_all.extend(files.into_iter().map(|(file, format)| {
                let raw = read(&file, format, warnings).and_then(|(name, map)| Raw::read(&name, &map));
                (file.display().to_string(), raw)
            })),
            Err(error) => read_all.push((path.display().to_string(), Err(error))),
        }
    }

    let mut names = HashSet::new();
    read_all.reverse();
    read_all.retain(|(name, _)| names.insert(PathBuf::from(name)));
    read_all.reverse();
    read_all
}
