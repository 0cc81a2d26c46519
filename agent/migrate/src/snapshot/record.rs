//! Decodes Consul's msgpack: the old dialect, in which text and bytes are both "raw" and need not be UTF-8.

use serde::de::{self, DeserializeSeed, MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};
use serde_json::{Map, Value};
use std::cell::Cell;
use std::fmt;
use std::io::Read;
use time::format_description::well_known::Rfc3339;
use time::{Duration, OffsetDateTime, UtcOffset};

const DEPTH_MAX: usize = 64;
/// Maximum number of values in a record that is decoded into JSON, where each may take 100 times its encoded size.
const VALUES_MAX: usize = 1 << 18;
/// Seconds from the year 1 to 1970.
const UNIX_EPOCH_S: i64 = 62_135_596_800;
/// The fields that hold a time and are imported.
const TIMES: [&str; 7] =
    ["CreateTime", "ExpirationTime", "CreatedAt", "UpdatedAt", "LegacyCreateTime", "LegacyUpdateTime", "RotatedOutAt"];

pub(super) type DecodeError = rmp_serde::decode::Error;

/// Decodes the next value.
pub(super) fn typed<T: de::DeserializeOwned>(input: &mut dyn Read) -> Result<T, DecodeError> {
    decode(input, std::marker::PhantomData)
}

/// Decodes the next value into JSON. Text that is not UTF-8 gets replacement characters, and times become RFC 3339.
pub(super) fn json(input: &mut dyn Read) -> Result<Value, DecodeError> {
    decode(input, Json { budget: &Cell::new(VALUES_MAX), is_time: false })
}

fn decode<S: DeserializeSeed<'static>>(input: &mut dyn Read, seed: S) -> Result<S::Value, DecodeError> {
    let mut deserializer = rmp_serde::Deserializer::new(input);
    deserializer.set_max_depth(DEPTH_MAX);
    seed.deserialize(&mut deserializer)
}

/// Text or bytes; nil is empty.
#[derive(Debug, Default)]
pub(super) struct Raw(pub(super) Vec<u8>);

impl Raw {
    pub(super) fn lossy(&self) -> String {
        String::from_utf8_lossy(&self.0).into_owned()
    }
}

impl<'de> Deserialize<'de> for Raw {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(RawVisitor)
    }
}

struct RawVisitor;

impl Visitor<'_> for RawVisitor {
    type Value = Raw;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("text or bytes")
    }

    fn visit_unit<E>(self) -> Result<Raw, E> {
        Ok(Raw::default())
    }

    fn visit_str<E>(self, text: &str) -> Result<Raw, E> {
        Ok(Raw(text.into()))
    }

    fn visit_bytes<E>(self, bytes: &[u8]) -> Result<Raw, E> {
        Ok(Raw(bytes.into()))
    }
}

#[derive(Clone, Copy)]
struct Json<'a> {
    /// The number of values that may still be decoded before the record exceeds `VALUES_MAX`.
    budget: &'a Cell<usize>,
    is_time: bool,
}

impl<'de> DeserializeSeed<'de> for Json<'_> {
    type Value = Value;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Value, D::Error> {
        let left = self.budget.get().checked_sub(1);
        self.budget.set(left.ok_or_else(|| de::Error::custom(format_args!("it has over {VALUES_MAX} values")))?);
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Json<'_> {
    type Value = Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a value without extension types")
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

    /// Makes a whole float an integer. Go stores all numbers of a free-form map as floats, but prints `1.0` as `1`.
    fn visit_f64<E>(self, value: f64) -> Result<Value, E> {
        Ok(if value.fract() == 0.0 && value.abs() < 1e18 { (value as i64).into() } else { value.into() })
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<Value, E> {
        self.visit_bytes(text.as_bytes())
    }

    fn visit_bytes<E>(self, bytes: &[u8]) -> Result<Value, E> {
        let time = self.is_time.then(|| time(bytes)).flatten();
        Ok(time.unwrap_or_else(|| String::from_utf8_lossy(bytes).into()))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Value, A::Error> {
        let mut list = Vec::new();
        while let Some(item) = items.next_element_seed(Self { is_time: false, ..self })? {
            list.push(item);
        }
        Ok(list.into())
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<Value, A::Error> {
        let mut map = Map::new();
        while let Some(key) = entries.next_key::<Raw>()? {
            let key = String::from_utf8(key.0).unwrap_or_else(|error| Raw(error.into_bytes()).lossy());
            let value = entries.next_value_seed(Self { is_time: TIMES.contains(&key.as_str()), ..self })?;
            map.insert(key, value);
        }
        Ok(map.into())
    }
}

/// Converts a time from Go's binary encoding to RFC 3339 in its own time zone; null for an unset time.
fn time(bytes: &[u8]) -> Option<Value> {
    // Version 2 appends the seconds of the offset, which RFC 3339 cannot express.
    let [1 | 2, rest @ ..] = bytes else { return None };
    let (seconds, rest) = rest.split_first_chunk()?;
    let (nanos, rest) = rest.split_first_chunk()?;
    let seconds = i64::from_be_bytes(*seconds);
    let minutes = i16::from_be_bytes(*rest.first_chunk()?);
    if seconds == 0 {
        return Some(Value::Null);
    }
    let offset =
        if minutes == -1 { UtcOffset::UTC } else { UtcOffset::from_whole_seconds(i32::from(minutes) * 60).ok()? };
    let time = OffsetDateTime::from_unix_timestamp(seconds.checked_sub(UNIX_EPOCH_S)?).ok()?;
    let time = time.checked_add(Duration::nanoseconds(u32::from_be_bytes(*nanos).into()))?;
    time.checked_to_offset(offset)?.format(&Rfc3339).ok().map(Value::from)
}
