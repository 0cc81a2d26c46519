//! Types that several bodies contain.

use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use std::borrow::Cow;
use std::collections::BTreeMap;

/// A `null` in the list is an empty text.
pub(super) type Texts = Vec<Option<String>>;
pub(super) type Pairs = BTreeMap<String, Option<String>>;

// Fields of answers, which clients send back together with what they have read. They have no effect, except that
// transactions compare `ModifyIndex`.
#[derive(JsonSchema)]
#[schemars(rename_all = "PascalCase")]
pub(in crate::http::openapi) struct Returned {
    create_index: Option<u64>,
    modify_index: Option<u64>,
    peer_name: Option<String>,
}

/// A duration: `"10s"`, `"1h30m"`, or a number of nanoseconds.
pub(in crate::http::openapi) struct Span;

impl JsonSchema for Span {
    fn schema_name() -> Cow<'static, str> {
        "Span".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_schema!({
            "description": "A Go duration string such as `10s`, or a number of nanoseconds.",
            "type": ["string", "integer"],
            "format": "go-duration",
            "minimum": 0,
            "maximum": i64::MAX,
            "examples": ["10s", "1h30m", 15_000_000_000_u64],
        })
    }
}

/// A duration as Go writes one.
pub(super) struct SpanText;

impl JsonSchema for SpanText {
    fn schema_name() -> Cow<'static, str> {
        "SpanText".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_schema!({
            "description": "A Go duration string, such as `10s`.",
            "type": "string",
            "format": "go-duration",
            "examples": ["", "10s", "1h30m"],
        })
    }
}

/// Bytes in standard base64.
pub(super) struct Octets;

impl JsonSchema for Octets {
    fn schema_name() -> Cow<'static, str> {
        "Octets".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_schema!({
            "description": "Bytes in base64 (RFC 4648, section 4).",
            "type": "string",
            "contentEncoding": "base64",
            "examples": ["", "bGljdG9y"],
        })
    }
}

/// The status of a check.
#[derive(JsonSchema)]
#[schemars(rename_all = "lowercase")]
pub(super) enum Status {
    Passing,
    Warning,
    Critical,
}

/// The name of a datacenter; by default the agent's own.
pub(super) struct Datacenter;

impl JsonSchema for Datacenter {
    fn schema_name() -> Cow<'static, str> {
        "Datacenter".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_schema!({"description": "A datacenter; by default the agent's own.", "type": "string", "examples": [""]})
    }
}

/// A namespace; only the default one exists.
pub(super) struct Scope;

impl JsonSchema for Scope {
    fn schema_name() -> Cow<'static, str> {
        "Scope".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_schema!({
            "description": "A namespace; only the default one exists.",
            "type": "string",
            "examples": ["", "default"],
        })
    }
}
