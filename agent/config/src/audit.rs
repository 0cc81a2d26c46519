//! `audit`: which requests are logged, and in which files.

use super::error::ConfigError;
use super::file::labelled;
use super::resolved::Rotation;
use super::settings::Settings;
use lictor_base::json::{BadField, Object};
use serde_json::{Map, Value};
use std::path::PathBuf;
use std::time::Duration;

/// What the audit log records.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum AuditConfig {
    #[default]
    Disabled,
    /// Only changes and denied requests are logged, in the data directory.
    Changes,
    /// Every request, in each of these files.
    Requests(Vec<AuditFile>),
}

/// A file of the audit log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AuditFile {
    pub path: PathBuf,
    pub rotation: Rotation,
}

pub(super) fn read(settings: &Settings<'_>) -> Result<AuditConfig, ConfigError> {
    if !settings.on("audit.enabled") {
        return Ok(AuditConfig::Disabled);
    }
    let mut files = Vec::new();
    for path in ["audit.sink", "audit.sinks"] {
        let Some(leaf) = settings.0.get(path) else { continue };
        let Some(blocks) = labelled(&leaf.value) else {
            return settings.refuse(path, "must be blocks with a name each, such as sink \"all\" { … }");
        };
        for (name, block) in blocks {
            match file(block) {
                Ok(file) => files.push(file),
                Err(problem) => return settings.refuse(path, format!("{name}: {problem}")),
            }
        }
    }
    Ok(if files.is_empty() { AuditConfig::Changes } else { AuditConfig::Requests(files) })
}

/// The keys of a `sink` block. `delivery_guarantee` has only one value in Consul.
const KEYS: [&str; 7] =
    ["delivery_guarantee", "format", "path", "rotate_bytes", "rotate_duration", "rotate_max_files", "type"];

/// Why a `sink` block is refused.
#[derive(Debug, thiserror::Error)]
enum SinkError {
    #[error(transparent)]
    Field(#[from] BadField),
    #[error("unknown key {0:?}; there are {keys}", keys = KEYS.join(", "))]
    UnknownKey(String),
    #[error("{key} must be {only:?}")]
    Unsupported { key: &'static str, only: &'static str },
    #[error("path must name a file")]
    NoPath,
}

fn file(block: &Map<String, Value>) -> Result<AuditFile, SinkError> {
    let block = Object::from(block);
    if let Some((key, _)) = block.iter().find(|(key, _)| !KEYS.contains(key)) {
        return Err(SinkError::UnknownKey(key.to_owned()));
    }
    for (key, only) in [("type", "file"), ("format", "json")] {
        let given = block.string(key)?;
        if !given.is_empty() && given != only {
            return Err(SinkError::Unsupported { key, only });
        }
    }

    let path = block.string("path")?;
    if path.is_empty() {
        return Err(SinkError::NoPath);
    }

    let old_files = block.number("rotate_max_files", u32::MAX.into())?;
    let rotation = Rotation {
        bytes: block.number("rotate_bytes", 1 << 50)?.unwrap_or_default(),
        span: block.duration("rotate_duration")?.unwrap_or(Duration::from_secs(24 * 3600)),
        old_files: old_files.and_then(|files| usize::try_from(files).ok()).filter(|files| *files > 0),
    };
    Ok(AuditFile { path: path.into(), rotation })
}
