//! Responses of `/v1/kv/...`.

use crate::http::wire::WireKv;
use schemars::JsonSchema;

/// Keys with their values, or with `?keys` only their names.
#[derive(JsonSchema)]
#[schemars(untagged)]
pub(in crate::http) enum Keys<'a> {
    Whole(Vec<WireKv<'a>>),
    Names(Vec<String>),
}

/// Whether the condition was met; with `?sequence`, the key that was written.
#[derive(JsonSchema)]
#[schemars(untagged)]
pub enum Written {
    Met(bool),
    Key(String),
}
