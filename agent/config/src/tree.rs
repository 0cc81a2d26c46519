//! Builds the tree of a file's values, for HCL and JSON alike: repeated blocks are collected, and repeated keys are
//! recorded.

use serde::de::{DeserializeSeed, Deserializer, MapAccess, SeqAccess, Visitor};
use serde_json::{Map, Number, Value};
use std::collections::BTreeSet;
use std::fmt;

/// Keys whose earlier value was replaced by a later one.
pub(super) type Repeated = BTreeSet<String>;

/// Inserts a value under its key. Repeated objects become a list, and the schema decides whether that is one merged map
/// or a list. Of other values the last one wins.
pub(super) fn insert(map: &mut Map<String, Value>, key: String, value: Value, repeated: &mut Repeated) {
    match (map.get_mut(&key), value) {
        (Some(Value::Array(list)), value @ Value::Object(_)) if holds_objects(list) => list.push(value),
        (Some(Value::Array(list)), Value::Array(more)) if holds_objects(list) && holds_objects(&more) => {
            list.extend(more)
        }
        (Some(first @ Value::Object(_)), value @ Value::Object(_)) => {
            let earlier = first.take();
            *first = Value::Array(vec![earlier, value]);
        }
        (earlier, value) => {
            if earlier.is_some() {
                repeated.insert(key.clone());
            }
            map.insert(key, value);
        }
    }
}

fn holds_objects(list: &[Value]) -> bool {
    list.first().is_some_and(Value::is_object)
}

/// A number, as an integer where possible: programs without integers write `8500.0` and `8.5e3`.
pub(super) fn number(value: f64) -> Option<Number> {
    /// 2^53: up to this number, an `f64` represents every integer exactly.
    const EXACT: f64 = 9_007_199_254_740_992.0;
    if value.fract() == 0.0 && value.abs() <= EXACT {
        Some(Number::from(value as i64))
    } else {
        Number::from_f64(value)
    }
}

/// Reads a JSON value.
pub(super) struct Json<'a>(pub(super) &'a mut Repeated);

impl<'de> DeserializeSeed<'de> for Json<'_> {
    type Value = Value;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Value, D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Json<'_> {
    type Value = Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a value")
    }

    fn visit_unit<E>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_bool<E>(self, value: bool) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_i64<E>(self, value: i64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_u64<E>(self, value: u64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_f64<E>(self, value: f64) -> Result<Value, E> {
        Ok(number(value).map_or(Value::Null, Value::Number))
    }

    fn visit_str<E>(self, value: &str) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_string<E>(self, value: String) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut elements: A) -> Result<Value, A::Error> {
        let mut list = Vec::new();
        while let Some(value) = elements.next_element_seed(Json(&mut *self.0))? {
            list.push(value);
        }
        Ok(Value::Array(list))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<Value, A::Error> {
        let mut map = Map::new();
        while let Some(key) = entries.next_key()? {
            let value = entries.next_value_seed(Json(&mut *self.0))?;
            insert(&mut map, key, value, self.0);
        }
        Ok(Value::Object(map))
    }
}
