//! JSON objects as Go's decoder reads them: keys match regardless of case and underscores, `null` means absent (or
//! empty inside a list or a map), and a duration is a Go duration string or a number of nanoseconds. Used for request
//! bodies and for blocks of configuration files.

mod decode;
mod members;

pub use decode::{GoDuration, decode_field};
pub use lictor_notation::same;
pub use members::Members;

use crate::time::parse_duration;
use serde_json::{Map, Value};
use std::collections::BTreeMap;
use std::time::Duration;

/// A field with a wrong type or value.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadField {
    #[error("{field}: expected {want}, got {got}")]
    Type { field: String, want: &'static str, got: &'static str },
    #[error("{field}: {source}")]
    Duration { field: String, source: crate::time::ParseDurationError },
    #[error("{field}: {value} is out of range {min} to {max}")]
    Range { field: String, value: String, min: u64, max: u64 },
    #[error("expected a JSON object, got {0}")]
    NotObject(&'static str),
    /// The message of a type that decodes itself.
    #[error("{0}")]
    Invalid(String),
}

impl BadField {
    /// The name of the field, as the API spells it.
    #[doc(hidden)]
    pub fn field(&self) -> Option<&str> {
        match self {
            Self::Type { field, .. } | Self::Duration { field, .. } | Self::Range { field, .. } => Some(field),
            Self::NotObject(_) | Self::Invalid(_) => None,
        }
    }

    /// The error of a value that is part of a field.
    fn within(self, field: &str, want: &'static str) -> Self {
        match self {
            Self::NotObject(got) => Self::Type { field: field.to_owned(), want, got },
            other => other,
        }
    }

    /// The same error, with another name of the field.
    #[doc(hidden)]
    pub fn renamed(mut self, name: String) -> Self {
        match &mut self {
            Self::Type { field, .. } | Self::Duration { field, .. } | Self::Range { field, .. } => *field = name,
            Self::NotObject(_) | Self::Invalid(_) => {}
        }
        self
    }
}

/// A JSON object whose keys match regardless of case and underscores: `ServiceID` finds `service_id`.
#[derive(Clone, Copy, Debug)]
pub struct Object<'a>(
    /// `None` for `null`, which is an object without fields.
    Option<&'a Map<String, Value>>,
);

const fn kind(value: &Value) -> &'static str {
    match value {
        Value::Null => "null",
        Value::Bool(_) => "a boolean",
        Value::Number(_) => "a number",
        Value::String(_) => "a string",
        Value::Array(_) => "a list",
        Value::Object(_) => "an object",
    }
}

/// Go does not accept a number with a decimal point as an integer, not even `80.0`.
fn fraction(name: &str) -> BadField {
    BadField::Type { field: name.to_owned(), want: "a whole number", got: "one with a fraction or an exponent" }
}

/// A value, unless it is absent or null, and its name in errors.
struct Field<'a, 'n> {
    name: &'n str,
    value: Option<&'a Value>,
}

impl<'a> Field<'a, '_> {
    fn mismatch(&self, want: &'static str, got: &'static str) -> BadField {
        BadField::Type { field: self.name.to_owned(), want, got }
    }

    fn typed<T>(&self, want: &'static str, read: impl FnOnce(&'a Value) -> Option<T>) -> Result<Option<T>, BadField> {
        self.value.map(|value| read(value).ok_or_else(|| self.mismatch(want, kind(value)))).transpose()
    }

    fn number(&self, max: u64) -> Result<Option<u64>, BadField> {
        let Some(number) = self.typed("a number", Value::as_number)? else { return Ok(None) };
        match number.as_u64() {
            Some(value) if value <= max => Ok(Some(value)),
            // Integers beyond 64 bits are parsed as floats too: they are out of range, not fractions.
            None if number.as_f64().is_some_and(|value| number.is_f64() && value.abs() < 1e18) => {
                Err(fraction(self.name))
            }
            _ => Err(BadField::Range { field: self.name.to_owned(), value: number.to_string(), min: 0, max }),
        }
    }

    fn integer(&self) -> Result<Option<i64>, BadField> {
        let Some(number) = self.typed("a number", Value::as_number)? else { return Ok(None) };
        number.as_i64().map(Some).ok_or_else(|| self.mismatch("a whole number of 64 bits", "another number"))
    }

    fn duration(&self) -> Result<Option<Duration>, BadField> {
        match self.value {
            None => Ok(None),
            Some(Value::String(text)) if text.is_empty() => Ok(None),
            Some(Value::String(text)) => parse_duration(text)
                .map(Some)
                .map_err(|source| BadField::Duration { field: self.name.to_owned(), source }),
            Some(Value::Number(number)) => {
                let whole = number.as_f64().filter(|nanos| number.is_f64() && nanos.fract() == 0.0 && *nanos < 1e18);
                match whole.and_then(|nanos| Duration::try_from_secs_f64(nanos / 1e9).ok()) {
                    Some(span) => Ok(Some(span)),
                    None => Ok(self.number(i64::MAX as u64)?.map(Duration::from_nanos)),
                }
            }
            Some(other) => Err(self.mismatch("a duration such as \"10s\"", kind(other))),
        }
    }
}

impl<'a> From<&'a Map<String, Value>> for Object<'a> {
    fn from(fields: &'a Map<String, Value>) -> Self {
        Self(Some(fields))
    }
}

impl<'a> Object<'a> {
    /// # Errors
    /// [`BadField::NotObject`].
    pub fn of(value: &'a Value) -> Result<Self, BadField> {
        match value {
            Value::Null => Ok(Self(None)),
            Value::Object(fields) => Ok(Self(Some(fields))),
            other => Err(BadField::NotObject(kind(other))),
        }
    }

    /// The field, unless it is absent or null. An exact key wins over any other match.
    #[must_use]
    pub fn get(&self, name: &str) -> Option<&'a Value> {
        let fields = self.0?;
        fields
            .get(name)
            .or_else(|| fields.iter().find(|(key, _)| same(key, name)).map(|(_, value)| value))
            .filter(|value| !value.is_null())
    }

    /// All keys and values, as written.
    pub fn iter(&self) -> impl Iterator<Item = (&'a str, &'a Value)> {
        self.0.into_iter().flatten().map(|(key, value)| (key.as_str(), value))
    }

    fn field<'n>(&self, name: &'n str) -> Field<'a, 'n> {
        Field { name, value: self.get(name) }
    }

    /// # Errors
    /// [`BadField`] naming the field; likewise below. Absent strings are empty, absent booleans false.
    pub fn string(&self, name: &str) -> Result<String, BadField> {
        Ok(self.field(name).typed("a string", Value::as_str)?.unwrap_or_default().to_owned())
    }

    /// # Errors
    /// As [`Object::string`].
    pub fn boolean(&self, name: &str) -> Result<bool, BadField> {
        Ok(self.field(name).typed("a boolean", Value::as_bool)?.unwrap_or_default())
    }

    /// An integer between 0 and `max`.
    ///
    /// # Errors
    /// As [`Object::string`], and [`BadField::Range`].
    pub fn number(&self, name: &str, max: u64) -> Result<Option<u64>, BadField> {
        self.field(name).number(max)
    }

    /// An integer of either sign.
    ///
    /// # Errors
    /// As [`Object::number`].
    pub fn integer(&self, name: &str) -> Result<Option<i64>, BadField> {
        self.field(name).integer()
    }

    /// # Errors
    /// As [`Object::number`].
    pub fn port(&self, name: &str) -> Result<u16, BadField> {
        let number = self.number(name, u64::from(u16::MAX))?.unwrap_or_default();
        Ok(u16::try_from(number).expect("bounded just above"))
    }

    /// A Go duration string, or an integer of nanoseconds, which some languages write as `15.0`. An empty string is
    /// absent.
    ///
    /// # Errors
    /// As [`Object::string`], and [`BadField::Duration`].
    pub fn duration(&self, name: &str) -> Result<Option<Duration>, BadField> {
        self.field(name).duration()
    }

    /// # Errors
    /// As [`Object::string`].
    pub fn object(&self, name: &str) -> Result<Option<Self>, BadField> {
        Ok(self.field(name).typed("an object", Value::as_object)?.map(|fields| Self(Some(fields))))
    }

    /// # Errors
    /// As [`Object::string`]. An absent list is empty.
    pub fn list(&self, name: &str) -> Result<&'a [Value], BadField> {
        Ok(self.field(name).typed("a list", Value::as_array)?.map_or(&[], Vec::as_slice))
    }

    /// # Errors
    /// As [`Object::string`]. An absent list is empty.
    pub fn objects(&self, name: &str) -> Result<Vec<Self>, BadField> {
        let of = |value| Self::of(value).map_err(|bad| bad.within(name, "a list of objects"));
        self.list(name)?.iter().map(of).collect()
    }

    /// # Errors
    /// As [`Object::string`]. Keys are returned as written.
    pub fn named_objects(&self, name: &str) -> Result<Vec<(&'a str, Self)>, BadField> {
        let one = |(key, value)| {
            let object = Self::of(value).map_err(|bad| bad.within(&format!("{name}.{key}"), "an object"))?;
            Ok((key, object))
        };
        self.object(name)?.map_or_else(|| Ok(Vec::new()), |object| object.iter().map(one).collect())
    }

    /// # Errors
    /// As [`Object::string`].
    pub fn strings(&self, name: &str) -> Result<Vec<String>, BadField> {
        let one = |value: &Value| match value {
            Value::Null => Ok(String::new()),
            Value::String(text) => Ok(text.clone()),
            other => Err(BadField::Type { field: name.to_owned(), want: "a list of strings", got: kind(other) }),
        };
        self.list(name)?.iter().map(one).collect()
    }

    /// # Errors
    /// As [`Object::string`]. Keys are returned as written.
    pub fn string_map(&self, name: &str) -> Result<BTreeMap<String, String>, BadField> {
        let one = |(key, value): (&str, &Value)| match value {
            Value::Null => Ok((key.to_owned(), String::new())),
            Value::String(text) => Ok((key.to_owned(), text.clone())),
            other => Err(BadField::Type { field: format!("{name}.{key}"), want: "a string", got: kind(other) }),
        };
        self.object(name)?.map_or_else(|| Ok(BTreeMap::new()), |object| object.iter().map(one).collect())
    }
}

/// Memory in bytes that the tree of any document may take, and the addition for each byte of the document.
const TREE_BASE: usize = 16 << 20;
const TREE_PER_BYTE: usize = 4;

#[derive(Debug, thiserror::Error)]
#[error("the document has too many values for its size; split it into several requests")]
pub struct TooManyValues;

/// Refuses a document whose first value would take too much memory as a [`Value`]. Syntax is left to the parser.
pub fn check_size(document: &[u8]) -> Result<(), TooManyValues> {
    let mut budget = TREE_BASE + TREE_PER_BYTE * document.len();
    let (mut depth, mut quoted) = (0_usize, false);
    let mut bytes = document.iter();
    while let Some(byte) = bytes.next() {
        let mut cost = 0;
        match byte {
            b'"' => quoted = !quoted,
            b'\\' if quoted => _ = bytes.next(),
            _ if quoted => {}
            // The first allocation of a B-tree, and of a vector.
            b'{' => (cost, depth) = (640, depth + 1),
            b'[' => (cost, depth) = (128, depth + 1),
            b',' | b':' => cost = 64,
            b'}' | b']' if depth <= 1 => break,
            b'}' | b']' => depth -= 1,
            _ => {}
        }
        if cost > 0 {
            // A response may repeat the value with indentation.
            budget = budget.checked_sub(cost + 8 * depth).ok_or(TooManyValues)?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn keys_match_in_any_spelling_and_errors_name_the_field() {
        let body = json!({"serviceID": "web", "tls_skip_verify": true, "Interval": "10s", "Timeout": 5, "Port": 99999,
                          "Tags": ["a", 1], "Meta": {"Key_A": "v"}, "Token": null});
        let object = Object::of(&body).expect("an object");
        assert_eq!(object.string("ServiceID").as_deref(), Ok("web"));
        assert_eq!(object.boolean("TLSSkipVerify"), Ok(true));
        assert_eq!(object.duration("Interval"), Ok(Some(Duration::from_secs(10))));
        assert_eq!(object.duration("Timeout"), Ok(Some(Duration::from_nanos(5))));
        assert_eq!(object.string("Token").as_deref(), Ok(""));
        assert_eq!(object.string_map("meta").expect("a map")["Key_A"], "v");
        assert_eq!(object.port("Port").expect_err("too large").to_string(), "Port: 99999 is out of range 0 to 65535");
        for port in [json!(80.5), json!(80.0)] {
            let body = json!({"Port": port});
            let text = Object::of(&body).expect("an object").port("Port").expect_err("a fraction").to_string();
            assert_eq!(text, "Port: expected a whole number, got one with a fraction or an exponent");
        }
        assert_eq!(
            object.strings("Tags").expect_err("mixed").to_string(),
            "Tags: expected a list of strings, got a number"
        );
    }

    #[test]
    fn only_structure_counts_against_the_budget() {
        let dense = format!("[{}0]", r#"{"a":0},"#.repeat(100_000));
        assert!(check_size(dense.as_bytes()).is_err());
        assert!(check_size(json!([dense]).to_string().as_bytes()).is_ok());
        assert!(check_size(format!(r#"["\\","]",{dense}]"#).as_bytes()).is_err());
    }

    #[test]
    fn null_is_absent_or_empty_and_whole_spans_may_have_a_point() {
        let body = json!({"Tags": ["a", null], "Meta": {"a": null}, "Delay": 15.0, "Long": 1.5e9, "Far": 1e30, "Back": -1.0, "Half": 0.5});
        let object = Object::of(&body).expect("an object");
        assert_eq!(object.strings("Tags"), Ok(vec!["a".to_owned(), String::new()]));
        assert_eq!(object.string_map("Meta").expect("a map")["a"], "");
        assert_eq!(object.duration("Delay"), Ok(Some(Duration::from_nanos(15))));
        assert_eq!(object.duration("Long"), Ok(Some(Duration::from_millis(1500))));
        for bad in ["Far", "Back", "Half"] {
            assert!(object.duration(bad).is_err(), "{bad}");
        }
        assert_eq!(Object::of(&Value::Null).expect("no fields").string("Name").as_deref(), Ok(""));
    }
}
