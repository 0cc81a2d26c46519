//! Decodes a value as Consul decodes config entries.
//!
//! Keys match regardless of case and underscores, and `null` means absent. Numbers, booleans and strings are converted
//! to each other. As HCL cannot tell a block from a list of blocks, one value stands for a list of one, and a list of
//! objects for one merged object.

use crate::same;
use serde::de::value::{MapDeserializer, SeqDeserializer};
use serde::de::{DeserializeOwned, Error as _, IntoDeserializer, Visitor};
use serde::{Deserializer, forward_to_deserialize_any};
use serde_json::Value;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fmt::Display;

/// A value that does not fit its type.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("1 error(s) decoding:\n\n* error decoding '{}': {cause}", path.as_deref().unwrap_or_default())]
pub struct Error {
    /// Where the value is, such as `Routes[0].Match`.
    pub path: Option<String>,
    pub cause: String,
}

impl serde::de::Error for Error {
    fn custom<T: Display>(cause: T) -> Self {
        Self { path: None, cause: cause.to_string() }
    }
}

/// A key that the type does not have.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnknownKey<'a> {
    /// The path of the enclosing object, followed by the key as written.
    pub path: String,
    pub key: &'a str,
    pub value: &'a Value,
}

/// Returns the decoded value and the keys that were ignored. Structs need `#[serde(default)]`.
///
/// # Errors
/// The first value that does not fit.
pub fn decode<T: DeserializeOwned>(value: &Value) -> Result<(T, Vec<UnknownKey<'_>>), Error> {
    let unknown = RefCell::default();
    let decoded = T::deserialize(Decoder { value, path: String::new(), unknown: &unknown })?;
    Ok((decoded, unknown.into_inner()))
}

struct Decoder<'a, 'u> {
    value: &'a Value,
    path: String,
    unknown: &'u RefCell<Vec<UnknownKey<'a>>>,
}

impl<'a> Decoder<'a, '_> {
    fn child(&self, path: String, value: &'a Value) -> Self {
        Self { value, path, unknown: self.unknown }
    }

    fn path_of(&self, key: &str) -> String {
        if self.path.is_empty() { key.to_owned() } else { format!("{}.{key}", self.path) }
    }

    /// Adds this value's path to an error, unless the error has a deeper one already.
    fn locate(&self, error: Error) -> Error {
        Error { path: error.path.or_else(|| Some(self.path.clone())), ..error }
    }

    fn mismatch(&self, expected: &str) -> Error {
        let found = match self.value {
            Value::Array(_) => "a list".to_owned(),
            Value::Object(_) => "an object".to_owned(),
            Value::String(_) => "a string".to_owned(),
            scalar => scalar.to_string(),
        };
        self.locate(Error::custom(format_args!("expected {expected}, got {found}")))
    }

    /// The value, or each of its items.
    fn items(&self) -> &'a [Value] {
        match self.value {
            Value::Null => &[],
            Value::Array(items) => items,
            single => std::slice::from_ref(single),
        }
    }

    fn members(&self) -> Result<Vec<(&'a str, &'a Value)>, Error> {
        let mut members = Vec::new();
        for item in self.items() {
            let object = item.as_object().ok_or_else(|| self.mismatch("an object"))?;
            members.extend(object.iter().map(|(key, value)| (key.as_str(), value)));
        }
        Ok(members)
    }

    /// Matches the object's keys to the struct fields in `names`. Of several spellings, the exact one takes precedence.
    fn fields(&self, names: &'static [&'static str]) -> Result<Vec<(&'a str, Self)>, Error> {
        let mut fields = BTreeMap::new();
        for (key, value) in self.members()? {
            match names.iter().find(|name| same(name, key)) {
                None => self.unknown.borrow_mut().push(UnknownKey { path: self.path_of(key), key, value }),
                Some(name) if !value.is_null() && (*name == key || !fields.contains_key(name)) => {
                    fields.insert(*name, self.child(self.path_of(name), value));
                }
                Some(_) => {}
            }
        }
        Ok(fields.into_iter().collect())
    }

    fn integer(&self) -> Result<i64, Error> {
        let whole = |number: f64| (number.fract() == 0.0 && number.abs() < 9e15).then_some(number as i64);
        let integer = match self.value {
            Value::Null => Some(0),
            Value::Bool(flag) => Some(i64::from(*flag)),
            Value::Number(number) => number.as_i64().or_else(|| whole(number.as_f64()?)),
            Value::String(text) if text.is_empty() => Some(0),
            Value::String(text) => text.parse().ok(),
            Value::Array(_) | Value::Object(_) => None,
        };
        integer.ok_or_else(|| self.mismatch("a whole number"))
    }

    fn boolean(&self) -> Result<bool, Error> {
        match self.value {
            Value::Null => Ok(false),
            Value::Bool(flag) => Ok(*flag),
            Value::Number(number) => Ok(number.as_f64() != Some(0.0)),
            Value::String(text) if matches!(&*text.to_lowercase(), "1" | "t" | "true") => Ok(true),
            Value::String(text) if matches!(&*text.to_lowercase(), "" | "0" | "f" | "false") => Ok(false),
            _ => Err(self.mismatch("a boolean")),
        }
    }

    fn text(&self) -> Result<String, Error> {
        match self.value {
            Value::Null => Ok(String::new()),
            Value::Bool(flag) => Ok(u8::from(*flag).to_string()),
            Value::Number(number) => Ok(number.to_string()),
            Value::String(text) => Ok(text.clone()),
            Value::Array(_) | Value::Object(_) => Err(self.mismatch("a string")),
        }
    }
}

impl<'a> IntoDeserializer<'a, Error> for Decoder<'a, '_> {
    type Deserializer = Self;

    fn into_deserializer(self) -> Self {
        self
    }
}

macro_rules! integers {
    ($($method:ident)*) => {$(
        fn $method<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value, Error> {
            visitor.visit_i64(self.integer()?).map_err(|error| self.locate(error))
        }
    )*};
}

impl<'a> Deserializer<'a> for Decoder<'a, '_> {
    type Error = Error;

    fn deserialize_any<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value, Error> {
        self.value.deserialize_any(visitor).map_err(|error| self.locate(Error::custom(error)))
    }

    fn deserialize_option<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value, Error> {
        if self.value.is_null() { visitor.visit_none() } else { visitor.visit_some(self) }
    }

    fn deserialize_bool<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_bool(self.boolean()?)
    }

    integers!(deserialize_u16 deserialize_u32 deserialize_u64 deserialize_i32 deserialize_i64);

    fn deserialize_string<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_string(self.text()?)
    }

    fn deserialize_seq<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value, Error> {
        let item = |(at, value)| self.child(format!("{}[{at}]", self.path), value);
        visitor
            .visit_seq(SeqDeserializer::new(self.items().iter().enumerate().map(item).collect::<Vec<_>>().into_iter()))
    }

    fn deserialize_map<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value, Error> {
        let member = |(key, value)| (key, self.child(format!("{}[{key}]", self.path), value));
        visitor.visit_map(MapDeserializer::new(self.members()?.into_iter().map(member).collect::<Vec<_>>().into_iter()))
    }

    fn deserialize_struct<V: Visitor<'a>>(
        self,
        _: &'static str,
        names: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        visitor.visit_map(MapDeserializer::new(self.fields(names)?.into_iter())).map_err(|error| self.locate(error))
    }

    forward_to_deserialize_any! {
        <V: Visitor<'a>>
        i8 i16 u8 f32 f64 char str bytes byte_buf unit unit_struct newtype_struct tuple tuple_struct enum identifier
        ignored_any
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde::Deserialize;
    use serde_json::json;

    #[derive(Debug, Default, PartialEq, Deserialize)]
    #[serde(default, rename_all = "PascalCase")]
    struct Listener {
        bind_port: u16,
        name: String,
        enabled: bool,
        children: Vec<Self>,
        meta: BTreeMap<String, String>,
    }

    #[test]
    fn spellings_and_types_are_converted() {
        let value = json!({"bind_port": "80", "NAME": 7, "Enabled": "true", "children": {"name": "a", "colour": 1},
                           "meta": [{"Key_A": "b"}, {"c": 1}]});
        let (listener, unknown) = decode::<Listener>(&value).expect("convertible");
        assert_eq!((listener.bind_port, &*listener.name, listener.enabled), (80, "7", true));
        assert_eq!(listener.children, [Listener { name: "a".to_owned(), ..Listener::default() }]);
        assert_eq!(json!(listener.meta), json!({"Key_A": "b", "c": "1"}));
        assert_eq!(unknown.iter().map(|key| &*key.path).collect::<Vec<_>>(), ["Children[0].colour"]);
    }

    #[test]
    fn errors_name_the_innermost_field() {
        for (value, path, cause) in [
            (json!({"children": [{}, {"bind_port": 70000}]}), "Children[1].BindPort", "expected u16"),
            (json!({"bind_port": 1.5}), "BindPort", "expected a whole number, got 1.5"),
            (json!({"meta": {"a": []}}), "Meta[a]", "expected a string, got a list"),
            (json!({"children": ["x"]}), "Children[0]", "expected an object, got a string"),
        ] {
            let error = decode::<Listener>(&value).expect_err("refused");
            assert!(error.path.as_deref() == Some(path) && error.cause.contains(cause), "{value}: {error}");
        }
    }
}
