//! What all documents of the mesh share: their declaration, value types, and validation errors.

use lictor_notation::duration::{format_duration, parse_duration};
use serde::de::{Error, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::{self, Write as _};
use std::time::Duration;

/// Declares structs with the JSON key of each field. A field marked `omitempty` is left out while it has its default.
macro_rules! document {
    ($(
        $(#[$doc:meta])*
        $name:ident { $($(#[$field_doc:meta])* $field:ident: $type:ty = $key:literal $($omit:ident)?,)* }
    )*) => {$(
        $(#[$doc])*
        #[derive(Clone, Debug, Default, PartialEq, Eq, Hash, serde::Serialize, serde::Deserialize)]
        #[serde(default)]
        pub struct $name {$(
            #[doc = concat!("`", $key, $(",", stringify!($omit),)? "`.")]
            $(#[$field_doc])*
            #[serde(rename = $key)]
            $(#[serde(skip_serializing_if = "crate::mesh::document::is_default")] #[cfg_attr(any(), $omit)])?
            pub $field: $type,
        )*}
    )*};
}

/// Returns [`Invalid`] with this text unless the condition holds.
macro_rules! ensure {
    ($condition:expr, $($text:tt)+) => {
        let holds: bool = $condition;
        if !holds {
            return Err(crate::mesh::Invalid(format!($($text)+)));
        }
    };
}

pub(super) fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// Metadata from the author of a document.
pub type Meta = BTreeMap<String, String>;

/// Settings that only a proxy interprets.
pub type Opaque = BTreeMap<String, serde_json::Value>;

/// Why a document is refused, in Consul's words.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Invalid(pub String);

impl Invalid {
    /// Combines problems in the layout of Go's multierror.
    ///
    /// # Errors
    /// If there is any problem.
    pub(crate) fn unless_empty(problems: &[String]) -> Result<(), Self> {
        let mut text = match problems.len() {
            0 => return Ok(()),
            1 => "1 error occurred:\n".to_owned(),
            count => format!("{count} errors occurred:\n"),
        };
        for problem in problems {
            let _ = writeln!(text, "\t* {problem}");
        }
        Err(Self(text + "\n"))
    }

    pub(super) fn after(self, prefix: impl fmt::Display) -> Self {
        Self(format!("{prefix}{self}"))
    }
}

/// Limits of [`Meta`].
const META_PAIRS_MAX: usize = 64;
const META_KEY_MAX: usize = 128;
pub(super) const META_VALUE_MAX: usize = 512;

pub(super) fn meta_problems(meta: &Meta) -> Vec<String> {
    let mut problems = Vec::new();
    if meta.len() > META_PAIRS_MAX {
        problems.push(format!("Meta exceeds maximum element count {META_PAIRS_MAX}"));
    }
    for (key, value) in meta {
        if key.len() > META_KEY_MAX {
            problems.push(format!("Meta key {key:?} exceeds maximum length {META_KEY_MAX}"));
        }
        if value.len() > META_VALUE_MAX {
            problems.push(format!("Meta value for key {key:?} exceeds maximum length {META_VALUE_MAX}"));
        }
    }
    problems
}

/// The number of these strings that are set.
pub(super) fn count_set(texts: &[&String]) -> usize {
    texts.iter().filter(|text| !text.is_empty()).count()
}

/// The first item that equals an earlier one.
pub(super) fn first_repeat<T: Ord + Clone>(items: impl IntoIterator<Item = T>) -> Option<T> {
    let mut seen = BTreeSet::new();
    items.into_iter().find(|item| !seen.insert(item.clone()))
}

/// `text`, or the fallback if it is empty.
pub const fn or<'a>(text: &'a str, fallback: &'a str) -> &'a str {
    if text.is_empty() { fallback } else { text }
}

pub(super) fn is_domain_name(name: &str) -> bool {
    let labels = name.strip_suffix('.').unwrap_or(name);
    name.len() <= 254 && labels.split('.').all(|label| (1..=63).contains(&label.len()))
}

pub(super) fn validate_methods(methods: &[String]) -> Result<(), Invalid> {
    const METHODS: [&str; 9] = ["GET", "HEAD", "POST", "PUT", "PATCH", "DELETE", "CONNECT", "OPTIONS", "TRACE"];
    for (at, method) in methods.iter().enumerate() {
        ensure!(METHODS.contains(&&**method), "Methods contains an invalid method {method:?}");
        ensure!(!methods[..at].contains(method), "Methods contains {method:?} more than once");
    }
    Ok(())
}

pub(super) fn validate_path(key: &str, path: &str) -> Result<(), Invalid> {
    ensure!(path.is_empty() || path.starts_with('/'), "{key} doesn't start with '/': {path:?}");
    Ok(())
}

/// A signed duration in ns. It is read from a number or a Go duration string, and written as such a string if `TEXT`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct SignedDuration<const TEXT: bool>(pub i64);

/// A duration that Consul shows as text.
pub type TextDuration = SignedDuration<true>;

/// A duration that Consul shows as nanoseconds.
pub type NanoDuration = SignedDuration<false>;

impl<const TEXT: bool> SignedDuration<TEXT> {
    /// The value as a `Duration`; `None` unless it is positive.
    pub fn get(self) -> Option<Duration> {
        u64::try_from(self.0).ok().filter(|nanos| *nanos > 0).map(Duration::from_nanos)
    }
}

impl<const TEXT: bool> fmt::Display for SignedDuration<TEXT> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let sign = if self.0 < 0 { "-" } else { "" };
        write!(f, "{sign}{}", format_duration(Duration::from_nanos(self.0.unsigned_abs())))
    }
}

impl<const TEXT: bool> Serialize for SignedDuration<TEXT> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if TEXT { serializer.collect_str(self) } else { serializer.serialize_i64(self.0) }
    }
}

impl<'de, const TEXT: bool> Deserialize<'de> for SignedDuration<TEXT> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let parse = |text: &str| {
            let (sign, rest) = text.strip_prefix('-').map_or((1, text), |rest| (-1, rest));
            let span = parse_duration(or(rest, "0")).map_err(|_bad| NumberError::Duration(text.to_owned()))?;
            Ok(i64::try_from(span.as_nanos()).unwrap_or(i64::MAX) * sign)
        };
        // `i64::MIN` is excluded, because its text form could not be parsed back.
        deserializer.deserialize_any(Scaled { factor: 1, parse }).map(|nanos| Self(nanos.max(-i64::MAX)))
    }
}

/// A share of traffic in hundredths of a percent, written as a percentage.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Weight(pub i32);

impl Weight {
    /// All traffic.
    pub const FULL: Self = Self(10_000);
}

impl Serialize for Weight {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self.0 % 100 {
            0 => serializer.serialize_i32(self.0 / 100),
            _ => serializer.serialize_f64(f64::from(self.0) / 100.0),
        }
    }
}

impl<'de> Deserialize<'de> for Weight {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let parse = |text: &str| match text.parse::<f64>() {
            Ok(percent) => Ok((percent * 100.0).round() as i64),
            Err(_) => Err(NumberError::Percentage(text.to_owned())),
        };
        let hundredths = deserializer.deserialize_any(Scaled { factor: 100, parse })?;
        Ok(Self(i32::try_from(hundredths).unwrap_or(i32::MAX)))
    }
}

/// A string that does not stand for a number.
#[derive(Debug, thiserror::Error)]
enum NumberError {
    #[error("time: invalid duration {0:?}")]
    Duration(String),
    #[error("{0:?} is not a number")]
    Percentage(String),
}

/// A serde visitor that multiplies a number by `factor`, or converts a string with `parse`.
struct Scaled {
    factor: i32,
    parse: fn(&str) -> Result<i64, NumberError>,
}

impl Visitor<'_> for Scaled {
    type Value = i64;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a number or a string")
    }

    fn visit_i64<E>(self, number: i64) -> Result<i64, E> {
        Ok(number.saturating_mul(self.factor.into()))
    }

    fn visit_u64<E: Error>(self, number: u64) -> Result<i64, E> {
        self.visit_i64(i64::try_from(number).unwrap_or(i64::MAX))
    }

    fn visit_f64<E>(self, number: f64) -> Result<i64, E> {
        Ok((number * f64::from(self.factor)).round() as i64)
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<i64, E> {
        (self.parse)(text).map_err(E::custom)
    }
}
