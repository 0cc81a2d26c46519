//! Values for the tests of the mesh's decisions.

use http::{Request, request};
use serde::de::DeserializeOwned;
use serde_json::Value;

pub(super) fn document<T: DeserializeOwned>(json: Value) -> T {
    serde_json::from_value(json).unwrap()
}

/// Parses a request head from `METHOD URI name:value…`.
pub(super) fn head(text: &str) -> request::Parts {
    let mut words = text.split(' ');
    let builder = Request::builder().method(words.next().unwrap()).uri(words.next().unwrap());
    let headers = words.map(|header| header.split_once(':').unwrap());
    headers
        .fold(builder, |builder, (name, value)| builder.header(name, value.as_bytes()))
        .body(())
        .unwrap()
        .into_parts()
        .0
}
