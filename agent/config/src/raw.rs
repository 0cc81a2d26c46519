//! The untyped settings of files and flags: a value for each path of the schema, and its origin. Each source is read
//! into one [`Raw`]. They are merged in order, and later ones override earlier ones.

use super::definition::{self, DefinitionKind};
use super::error::{ConfigError, Errors};
use super::file::written_twice;
use super::schema::{self, Effect, Found, Key, Kind};
use lictor_base::time::{NOTATION, parse_duration};
use serde_json::{Map, Value};
use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::net::IpAddr;
use std::sync::Arc;

/// A setting and its origin: a file, a flag, or `-dev`.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Leaf {
    pub(crate) value: Value,
    pub(crate) source: Arc<str>,
}

/// Fingerprints of the values of settings, by path.
#[derive(Clone, Debug, Default)]
pub(crate) struct Fingerprints(BTreeMap<String, u64>);

impl Fingerprints {
    /// The paths whose values differ in `later`.
    pub(crate) fn changed<'a>(&'a self, later: &'a Self) -> impl Iterator<Item = String> + use<'a> {
        let paths: BTreeSet<&String> = self.0.keys().chain(later.0.keys()).collect();
        paths.into_iter().filter(move |path| self.0.get(*path) != later.0.get(*path)).cloned()
    }
}

/// Settings by path (`dns_config.soa.refresh`), each of the type that the schema requires.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Raw {
    leaves: BTreeMap<String, Leaf>,
    /// Warnings about values that may not mean what was intended.
    pub(crate) warnings: Vec<String>,
    /// The address to advertise if the machine has it among several, and no setting names one.
    pub(crate) preferred_address: Option<IpAddr>,
}

/// Settings serialized as JSON, which takes a fraction of their memory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Packed(Box<str>);

impl Packed {
    pub(crate) fn unpack(&self) -> Raw {
        let (leaves, warnings): (Vec<(String, Value, Arc<str>)>, _) =
            serde_json::from_str(&self.0).expect("a text that was written here");
        let leaves = leaves.into_iter().map(|(path, value, source)| (path, Leaf { value, source }));
        Raw { leaves: leaves.collect(), warnings, preferred_address: None }
    }
}

impl Raw {
    pub(crate) fn has_only_definitions(&self) -> bool {
        !self.leaves.is_empty() && self.leaves.keys().all(|path| matches!(path.as_str(), "services" | "checks"))
    }

    pub(crate) fn packed(&self) -> Packed {
        let leaves: Vec<_> = self.leaves.iter().map(|(path, leaf)| (path, &leaf.value, &leaf.source)).collect();
        let text = serde_json::to_string(&(leaves, &self.warnings)).expect("values with text for keys, in memory");
        Packed(text.into())
    }

    /// Reads the object of one source according to the schema.
    ///
    /// # Errors
    /// The errors of the source: [`ConfigError::UnknownKey`], [`ConfigError::Type`] and [`ConfigError::Value`].
    pub(crate) fn read(source: &str, body: &Map<String, Value>) -> Result<Self, ConfigError> {
        let mut raw = Self::default();
        let mut errors = Errors::default();
        raw.read_block(&Arc::from(source), "", body, &mut errors);
        // As in Consul, setting the datacenter of access control switches access control on.
        if raw.leaves.contains_key("acl_datacenter") {
            raw.set("acl.enabled", Value::Bool(true), source);
        }
        errors.into_result(raw)
    }

    fn read_block(&mut self, source: &Arc<str>, prefix: &str, body: &Map<String, Value>, errors: &mut Errors) {
        let mut spellings = BTreeMap::new();
        for (key, value) in body {
            let written = if prefix.is_empty() { key.clone() } else { format!("{prefix}.{key}") };
            let path = written.to_lowercase();
            let first = *spellings.entry(key.to_ascii_lowercase()).or_insert(key);
            if first != key {
                errors.add(ConfigError::twice(source, &path, first, key));
            }

            match schema::find(&path) {
                _ if matches!(path.as_str(), "services" | "checks" | "service" | "check") && value.is_null() => {}
                Found::Key(path, key) if !value.is_null() => {
                    let Some(value) = errors.collect(normalise(source, path, key, value)) else { continue };
                    let path = match path {
                        "service" => "services",
                        "check" => "checks",
                        path => path,
                    };
                    // Lists are appended and maps are merged. Any other value that a repeated block sets again is lost,
                    // so there is a warning.
                    if !value.is_array() && !value.is_object() && self.leaves.contains_key(path) {
                        self.warnings.push(written_twice(source, path));
                    }
                    self.add(path.to_owned(), Leaf { value, source: Arc::clone(source) });
                }
                Found::Block if !value.is_null() => match parts(value) {
                    Ok(parts) => {
                        for part in parts {
                            self.read_block(source, &path, part, errors);
                        }
                    }
                    Err(other) => errors.add(type_error(source, &written, "a block", other)),
                },
                Found::Unknown if errors.is_full() => errors.add(ConfigError::Omitted(1)),
                Found::Unknown => errors.add(ConfigError::UnknownKey {
                    file: source.to_string(),
                    key: written,
                    nearest: schema::nearest(&path).map(str::to_owned),
                }),
                Found::Key(..) | Found::Block => {}
            }
        }
    }

    /// Merges a later source into this one: its scalars replace earlier ones, lists are appended, maps are merged by
    /// key.
    pub(crate) fn merge(&mut self, later: Self) {
        self.warnings.extend(later.warnings);
        self.preferred_address = later.preferred_address.or(self.preferred_address);
        for (path, leaf) in later.leaves {
            self.add(path, leaf);
        }
    }

    fn add(&mut self, path: String, leaf: Leaf) {
        match self.leaves.get_mut(&path) {
            Some(earlier) => {
                merge_value(&mut earlier.value, leaf.value);
                earlier.source = leaf.source;
            }
            None => {
                self.leaves.insert(path, leaf);
            }
        }
    }

    /// Sets the value of a flag, whose type has been checked.
    pub(crate) fn set(&mut self, path: &str, value: Value, source: &str) {
        self.add(path.to_owned(), Leaf { value, source: Arc::from(source) });
    }

    pub(crate) fn get(&self, path: &str) -> Option<&Leaf> {
        debug_assert!(matches!(schema::find(path), Found::Key(..)), "{path} is in the schema");
        self.leaves.get(path)
    }

    pub(crate) fn source(&self, path: &str) -> String {
        self.leaves.get(path).map_or_else(|| "default".to_owned(), |leaf| leaf.source.to_string())
    }

    /// Every setting with its path.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&str, &Leaf)> {
        self.leaves.iter().map(|(path, leaf)| (path.as_str(), leaf))
    }

    /// Hashes of the values, for detecting changes at a reload.
    pub(crate) fn fingerprints(&self) -> Fingerprints {
        let fingerprint = |value: &Value| {
            let mut hasher = DefaultHasher::new();
            value.to_string().hash(&mut hasher);
            hasher.finish()
        };
        Fingerprints(self.leaves.iter().map(|(path, leaf)| (path.clone(), fingerprint(&leaf.value))).collect())
    }

    /// The value of a setting without effect: as written, or Consul's default.
    pub(crate) fn value(&self, path: &str) -> Value {
        let default = || match schema::find(path) {
            Found::Key(_, key) => key.default(),
            Found::Block | Found::Unknown => Value::Null,
        };
        self.get(path).map_or_else(default, |leaf| leaf.value.clone())
    }
}

fn merge_value(earlier: &mut Value, later: Value) {
    match (earlier, later) {
        (Value::Array(list), Value::Array(more)) => list.extend(more),
        (Value::Object(map), Value::Object(more)) => {
            for (key, value) in more {
                match map.get_mut(&key) {
                    Some(slot) => merge_value(slot, value),
                    None => {
                        map.insert(key, value);
                    }
                }
            }
        }
        (slot, later) => *slot = later,
    }
}

/// The objects that make up a block: one object, or the list that repeated HCL blocks become.
///
/// # Errors
/// The value that is no object.
fn parts(value: &Value) -> Result<Vec<&Map<String, Value>>, &Value> {
    match value {
        Value::Array(list) => list.iter().map(|value| value.as_object().ok_or(value)).collect(),
        value => value.as_object().map(|map| vec![map]).ok_or(value),
    }
}

fn type_error(source: &Arc<str>, key: &str, want: &'static str, got: &Value) -> ConfigError {
    let got = match got {
        Value::Null => "nothing".to_owned(),
        Value::Bool(_) | Value::Number(_) => got.to_string(),
        // The text may be the URL of a webhook.
        Value::String(_) if key == super::notify::KEY => "a text".to_owned(),
        Value::String(text) => format!("the text {text:?}"),
        Value::Array(_) => "a list".to_owned(),
        Value::Object(_) => "a block".to_owned(),
    };
    ConfigError::Type { file: source.to_string(), key: key.to_owned(), want, got }
}

/// Checks the type of a value, and converts it to its normal form.
fn normalise(source: &Arc<str>, path: &str, key: Key, value: &Value) -> Result<Value, ConfigError> {
    let refuse = |want| Err(type_error(source, path, want, value));
    let parts_of = |want| parts(value).map_err(|other| type_error(source, path, want, other));
    match key.kind {
        Kind::Boolean if !value.is_boolean() => refuse("true or false"),
        Kind::Number if !value.is_number() => {
            match (key.effect, value.as_str().map(str::parse::<serde_json::Number>)) {
                // Accept a quoted number for a key without effect, because the first release did not check those.
                (Effect::Unused(_) | Effect::Irrelevant(_), Some(Ok(number))) => Ok(number.into()),
                _ => refuse("a number"),
            }
        }
        Kind::Text if !value.is_string() => refuse("a text"),
        Kind::Boolean | Kind::Number | Kind::Text | Kind::Anything => Ok(value.clone()),
        Kind::OneOf(words) => match value.as_str() {
            Some(text) if text.is_empty() || words.split(' ').any(|word| word == text) => Ok(value.clone()),
            Some(text) => Err(ConfigError::Value {
                file: source.to_string(),
                key: path.to_owned(),
                value: format!("{text:?}"),
                problem: format!("must be one of {}", words.replace(' ', ", ")),
            }),
            None => refuse("a text"),
        },
        Kind::Duration => match value.as_str() {
            Some(text) => match parse_duration(text) {
                Ok(_) => Ok(value.clone()),
                Err(bad) => Err(ConfigError::Value {
                    file: source.to_string(),
                    key: path.to_owned(),
                    value: format!("{text:?}"),
                    problem: format!("{bad}; {NOTATION}"),
                }),
            },
            None => refuse("a duration such as \"10s\""),
        },
        Kind::Texts => match value {
            Value::String(_) => Ok(Value::Array(vec![value.clone()])),
            Value::Array(list) => match list.iter().find(|value| !value.is_string()) {
                Some(other) => Err(type_error(source, path, "texts in this list", other)),
                None => Ok(value.clone()),
            },
            _ => refuse("a list of texts"),
        },
        Kind::TextMap => {
            let mut merged = Map::new();
            for (inner, value) in parts_of("a map of texts")?.into_iter().flatten() {
                let text = match value {
                    Value::Null => String::new(),
                    Value::String(text) => text.clone(),
                    _ => return Err(type_error(source, &format!("{path}.{inner}"), "a text", value)),
                };
                merged.insert(inner.clone(), text.into());
            }
            Ok(Value::Object(merged))
        }
        // Each block keeps the name of its file, for errors.
        Kind::Blocks if path == super::notify::KEY => {
            Ok(parts_of("a block")?.into_iter().map(|part| serde_json::json!([&**source, part])).collect())
        }
        Kind::Blocks => Ok(parts_of("a block")?.into_iter().cloned().map(Value::Object).collect()),
        Kind::Definitions => {
            let what = DefinitionKind::under(path);
            let mut errors = Errors::default();
            let mut found = Vec::new();
            for part in parts_of("a definition")? {
                for error in definition::key_errors(what, source, path, part) {
                    errors.add(error);
                }
                let mut definition = definition::to_request_body(what, part);
                definition.insert(ORIGIN.to_owned(), Value::String(source.to_string()));
                // Store the definition as JSON text, which takes a fraction of the memory; there may be thousands.
                found.push(Value::String(Value::Object(definition).to_string()));
            }
            errors.into_result(Value::Array(found))
        }
    }
}

/// Key under which a definition carries its origin until it is read. No definition has this key itself.
const ORIGIN: &str = "\u{0}origin";

/// Parses a definition that was stored as JSON text, and returns it with its origin.
pub(crate) fn parse_definition(text: &str) -> (Value, String) {
    let mut definition: Value = serde_json::from_str(text).expect("a text that was written here");
    let origin = definition.as_object_mut().and_then(|map| map.remove(ORIGIN));
    (definition, origin.as_ref().and_then(Value::as_str).unwrap_or_default().to_owned())
}
