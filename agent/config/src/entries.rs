//! Config entries in files: one for `lictor config write`, or several in `config_entries.bootstrap`.

use super::file;
use lictor_catalog::mesh::{ConfigEntry, DecodeError};
use serde_json::Value;

/// Why a text is not a config entry.
#[derive(Debug, thiserror::Error)]
pub enum EntryError {
    #[error("{0}")]
    Syntax(String),
    #[error(transparent)]
    Decode(#[from] DecodeError),
}

/// Decodes one entry from HCL, or from JSON if the text begins with a brace. It is not validated.
///
/// # Errors
/// [`EntryError`].
pub fn parse(text: &str) -> Result<ConfigEntry, EntryError> {
    let object = file::parse_once(text).map_err(EntryError::Syntax)?;
    Ok(ConfigEntry::decode(&Value::Object(object))?)
}
