//! A serde `Deserializer` with the rules and error messages of [`Object`].

use super::{BadField, Field, Object};
use serde::de::value::{MapDeserializer, SeqDeserializer};
use serde::de::{Error, IntoDeserializer, Visitor};
use serde::{Deserialize, Deserializer, forward_to_deserialize_any};
use serde_json::{Map, Value};
use std::borrow::Cow;
use std::fmt::Display;
use std::time::Duration;

impl Error for BadField {
    fn custom<T: Display>(message: T) -> Self {
        Self::Invalid(message.to_string())
    }
}

/// A duration field in Go's formats, a string such as `"10s"` or nanoseconds, as [`Object::duration`] reads it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename = "GoDuration")]
pub struct GoDuration {
    #[serde(deserialize_with = "nanoseconds")]
    pub value: Option<Duration>,
    /// Whether the duration was written as a number.
    pub numeric: bool,
}

fn nanoseconds<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Duration>, D::Error> {
    Ok(Option::deserialize(deserializer)?.map(Duration::from_nanos))
}

impl<'a> Object<'a> {
    /// Decodes an object into a struct. Fields are read in the order of their declaration, an absent one has its zero
    /// value, and unknown keys are ignored. Each part of a tuple is read from the same object. serde's `default`,
    /// `alias` and `flatten` are not supported, nor is any outermost type but a struct or a tuple.
    ///
    /// # Errors
    /// The error of the first invalid field.
    pub fn decode<T: Deserialize<'a>>(value: &'a Value) -> Result<T, BadField> {
        Self::of(value)?.parse()
    }

    /// Decodes this object into a struct, as [`Object::decode`] does.
    ///
    /// # Errors
    /// As [`Object::decode`].
    pub fn parse<T: Deserialize<'a>>(self) -> Result<T, BadField> {
        T::deserialize(Decoder { root: Some(self), ..Decoder::new("", None) })
    }
}

/// Decodes the value of one field by the rules of [`Object::decode`]. `name` appears in errors.
///
/// # Errors
/// As [`Object::decode`].
pub fn decode_field<'a, T: Deserialize<'a>>(name: &'a str, value: &'a Value) -> Result<T, BadField> {
    T::deserialize(Decoder::new(name, Some(value)))
}

#[derive(Clone)]
struct Decoder<'a> {
    name: Cow<'a, str>,
    value: Option<&'a Value>,
    /// The top-level object, which is decoded instead of `value`; `None` for a nested value.
    root: Option<Object<'a>>,
    /// Whether the value is an item of a list. Its errors then name the list.
    in_list: bool,
}

impl<'a> Decoder<'a> {
    fn new(name: impl Into<Cow<'a, str>>, value: Option<&'a Value>) -> Self {
        Self { name: name.into(), value: value.filter(|value| !value.is_null()), root: None, in_list: false }
    }

    fn field(&self) -> Field<'a, '_> {
        Field { name: &self.name, value: self.value }
    }

    fn object(&self) -> Result<Object<'a>, BadField> {
        let expected = if self.in_list { "a list of objects" } else { "an object" };
        self.root.map_or_else(|| self.field().typed(expected, Value::as_object).map(Object), Ok)
    }
}

impl<'a> IntoDeserializer<'a, BadField> for Decoder<'a> {
    type Deserializer = Self;

    fn into_deserializer(self) -> Self {
        self
    }
}

impl<'a> Deserializer<'a> for Decoder<'a> {
    type Error = BadField;

    fn deserialize_any<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value, BadField> {
        let decoded = self.value.unwrap_or(&Value::Null).deserialize_any(visitor);
        decoded.map_err(|error| BadField::Invalid(format!("{}: {error}", self.name)))
    }

    fn deserialize_option<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value, BadField> {
        // In a list, Go's clients write an unset object as `{}`.
        let is_unset = |value: &Value| self.in_list && value.as_object().is_some_and(Map::is_empty);
        if self.value.is_some_and(|value| !is_unset(value)) { visitor.visit_some(self) } else { visitor.visit_none() }
    }

    fn deserialize_bool<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value, BadField> {
        visitor.visit_bool(self.field().typed("a boolean", Value::as_bool)?.unwrap_or_default())
    }

    fn deserialize_u16<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value, BadField> {
        visitor.visit_u64(self.field().number(u16::MAX.into())?.unwrap_or_default())
    }

    fn deserialize_u32<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value, BadField> {
        visitor.visit_u64(self.field().number(u32::MAX.into())?.unwrap_or_default())
    }

    fn deserialize_u64<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value, BadField> {
        visitor.visit_u64(self.field().number(u64::MAX)?.unwrap_or_default())
    }

    fn deserialize_i64<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value, BadField> {
        visitor.visit_i64(self.field().integer()?.unwrap_or_default())
    }

    fn deserialize_string<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value, BadField> {
        let expected = if self.in_list { "a list of strings" } else { "a string" };
        visitor.visit_borrowed_str(self.field().typed(expected, Value::as_str)?.unwrap_or_default())
    }

    fn deserialize_seq<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value, BadField> {
        let items = self.field().typed("a list", Value::as_array)?.into_iter().flatten();
        let item = |value| Self { in_list: true, ..Self::new(self.name.clone(), Some(value)) };
        visitor.visit_seq(SeqDeserializer::new(items.map(item)))
    }

    fn deserialize_tuple<V: Visitor<'a>>(self, len: usize, visitor: V) -> Result<V::Value, BadField> {
        visitor.visit_seq(SeqDeserializer::new(std::iter::repeat_n(self, len)))
    }

    fn deserialize_map<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value, BadField> {
        let object = self.object()?;
        let entries = object.iter().map(|(key, value)| (key, Self::new(format!("{}.{key}", self.name), Some(value))));
        visitor.visit_map(MapDeserializer::new(entries))
    }

    fn deserialize_struct<V: Visitor<'a>>(
        self,
        name: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, BadField> {
        // A duration is parsed here, because only the decoder knows the field's name for an error.
        if name == "GoDuration" {
            let nanos = self.field().duration()?.map(|duration| u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX));
            let parts = [Value::from(nanos), self.value.is_some_and(Value::is_number).into()];
            return visitor.visit_seq(SeqDeserializer::new(parts.into_iter())).map_err(Error::custom);
        }
        let object = self.object()?;
        visitor.visit_seq(SeqDeserializer::new(fields.iter().map(|name| Self::new(*name, object.get(name)))))
    }

    forward_to_deserialize_any! {
        <V: Visitor<'a>>
        i8 i16 i32 u8 f32 f64 char str bytes byte_buf unit unit_struct newtype_struct tuple_struct enum identifier
        ignored_any
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;
    use std::collections::BTreeMap;

    #[derive(Deserialize)]
    #[serde(rename_all = "PascalCase")]
    struct Body {
        node_name: String,
        port: u16,
        tags: Vec<String>,
        meta: BTreeMap<String, String>,
        delay: GoDuration,
    }

    #[test]
    fn values_and_errors_match_those_of_the_accessors() {
        let by_hand = |value: &Value| -> Result<_, BadField> {
            let body = Object::of(value)?;
            Ok((
                body.string("NodeName")?,
                body.number("Port", 65535)?.unwrap_or_default(),
                body.strings("Tags")?,
                body.string_map("Meta")?,
                body.duration("Delay")?,
            ))
        };
        let values = json!([null, true, 80, 80.0, -1, 99999, "", "1s", "x", ["a", null], [1], {"a_B": null}, {"a": 1}]);
        for key in ["node_name", "PORT", "Tags", "meta", "Delay", "unknown"] {
            for value in values.as_array().expect("a list") {
                let value = json!({key: value});
                let derived = Object::decode(&value)
                    .map(|body: Body| (body.node_name, u64::from(body.port), body.tags, body.meta, body.delay.value));
                assert_eq!(
                    derived.map_err(|error| error.to_string()),
                    by_hand(&value).map_err(|error| error.to_string()),
                    "{value}"
                );
            }
        }
    }
}
