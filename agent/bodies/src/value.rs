//! The types of fields that several bodies have.

use lictor_base::json::GoDuration;
use lictor_base::time::format_duration;
use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde::de::IgnoredAny;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::marker::PhantomData;
use std::time::Duration;

/// A map of strings, such as metadata or tagged addresses.
pub(crate) type Pairs = BTreeMap<String, String>;

/// A duration that may be absent: `"10s"`, `"1h30m"`, or a number of nanoseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(transparent)]
#[schemars(inline)]
pub struct Span(#[schemars(with = "schema::Span")] pub GoDuration);

impl Span {
    /// The duration, unless it is absent.
    pub const fn get(self) -> Option<Duration> {
        self.0.value
    }

    /// The duration, or zero if it is absent.
    pub fn or_zero(self) -> Duration {
        self.get().unwrap_or_default()
    }

    /// The duration, unless it is absent or zero.
    pub fn non_zero(self) -> Option<Duration> {
        self.get().filter(|duration| !duration.is_zero())
    }
}

impl From<Duration> for Span {
    fn from(duration: Duration) -> Self {
        Self(GoDuration { value: Some(duration), numeric: false })
    }
}

impl Serialize for Span {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.get().map(format_duration).serialize(serializer)
    }
}

/// A field without effect, such as one that clients send back from a response. Any value is accepted, and none is sent.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Ignored<T>(PhantomData<T>);

impl<'de, T> Deserialize<'de> for Ignored<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        IgnoredAny::deserialize(deserializer).map(|_| Self(PhantomData))
    }
}

impl<T: JsonSchema> JsonSchema for Ignored<T> {
    fn inline_schema() -> bool {
        true
    }

    fn schema_name() -> Cow<'static, str> {
        T::schema_name()
    }

    fn json_schema(generator: &mut SchemaGenerator) -> Schema {
        generator.subschema_for::<T>()
    }
}

/// The schemas of strings with a special form.
pub(crate) mod schema {
    schemas! {
        pub(crate) Span = {
            "description": "A Go duration string such as `10s`, or a number of nanoseconds.",
            "type": ["string", "integer"],
            "format": "go-duration",
            "minimum": 0,
            "maximum": i64::MAX,
            "examples": ["10s", "1h30m", 15_000_000_000_u64],
        };
        pub(crate) SpanText = {
            "description": "A Go duration string, such as `10s`.",
            "type": "string",
            "format": "go-duration",
            "examples": ["", "10s", "1h30m"],
        };
        pub(crate) Octets = {
            "description": "Bytes in base64 (RFC 4648, section 4).",
            "type": "string",
            "contentEncoding": "base64",
            "examples": ["", "bGljdG9y"],
        };
        pub(crate) Status = {
            "description": "The status of a check.",
            "type": "string",
            "enum": ["passing", "warning", "critical"],
        };
        pub(crate) Datacenter = {
            "description": "A datacenter; by default the agent's own.",
            "type": "string",
            "examples": [""],
        };
    }
}
