//! Config entries in files: one for `lictor config write`, or several in `config_entries.bootstrap`.

use super::file::{self, DocumentError};
use super::raw::Raw;
use super::signing::CaSettings;
use lictor_base::json::Object;
use lictor_catalog::mesh::{ConfigEntry, DecodeError};
use serde_json::Value;

/// Why a text is not a config entry.
#[derive(Debug, thiserror::Error)]
pub enum EntryError {
    #[error(transparent)]
    Syntax(#[from] DocumentError),
    #[error(transparent)]
    Decode(#[from] DecodeError),
}

/// What the first leader of a cluster writes. It may hold private keys, so `DebugConfig` omits it.
#[derive(Clone, Debug, Default)]
pub struct MeshBootstrap {
    /// The valid entries of `config_entries.bootstrap`.
    pub entries: Vec<ConfigEntry>,
    /// The errors of invalid entries. Only `lictor validate` fails on them, as earlier releases accepted them.
    pub problems: Vec<String>,
    /// `connect.ca_config`, if it is set.
    pub ca: Option<CaSettings>,
}

impl MeshBootstrap {
    pub(crate) fn read(raw: &Raw) -> Self {
        let provider = raw.get("connect.ca_provider").and_then(|leaf| leaf.value.as_str()).unwrap_or_default();
        let ca = raw
            .get("connect.ca_config")
            .and_then(|leaf| CaSettings::read_file(provider, &Object::of(&leaf.value).ok()?).ok());
        let mut bootstrap = Self { ca, ..Self::default() };
        for (at, value) in listed(raw).iter().enumerate() {
            let entry = ConfigEntry::decode(value).map_err(|error| error.to_string());
            match entry.and_then(|entry| entry.validate().map(|()| entry).map_err(|invalid| invalid.0)) {
                Ok(entry) => bootstrap.entries.push(entry),
                Err(problem) => bootstrap.problems.push(format!("config_entries.bootstrap[{at}]: {problem}")),
            }
        }
        bootstrap
    }
}

/// The values of `config_entries.bootstrap`.
fn listed(raw: &Raw) -> &[Value] {
    raw.get("config_entries.bootstrap").map_or(&[], |leaf| match &leaf.value {
        Value::Array(list) => list,
        entry => std::slice::from_ref(entry),
    })
}

/// Decodes one entry from HCL, or from JSON if the text begins with a brace. It is not validated.
pub fn parse(text: &str) -> Result<ConfigEntry, EntryError> {
    let object = file::parse_once(text)?;
    Ok(ConfigEntry::decode(&Value::Object(object))?)
}
