//! Metadata that some responses have in their body as well as in the headers.

use super::shown;
use schemars::JsonSchema;
use serde::Serialize;

/// Consul's `QueryMeta`.
#[derive(Default, JsonSchema, Serialize)]
#[schemars(rename = "About")]
#[serde(rename_all = "PascalCase")]
pub(in crate::http) struct QueryMeta {
    pub(in crate::http) index: u64,
    /// The time since the last contact with the leader, in nanoseconds.
    pub(in crate::http) last_contact: u64,
    pub(in crate::http) known_leader: bool,
    pub(in crate::http) consistency_level: &'static str,
    pub(in crate::http) not_modified: bool,
    pub(in crate::http) backend: u8,
    #[serde(rename = "ResultsFilteredByACLs")]
    pub(in crate::http) results_filtered: bool,
}

impl QueryMeta {
    /// Adds this metadata to a JSON object that is already encoded.
    pub(in crate::http) fn added_to(&self, object: &[u8], pretty: bool) -> Vec<u8> {
        let end: &[u8] = if pretty { b"\n}\n" } else { b"}" };
        let Some(fields) = object.strip_suffix(end) else { return object.to_vec() };
        [fields, b",", &shown(self, pretty)[1..]].concat()
    }
}

/// The result of a prepared query, with its metadata.
#[derive(JsonSchema, Serialize)]
#[schemars(rename = "{T}")]
pub(in crate::http) struct WithQueryMeta<T> {
    #[serde(flatten)]
    pub(in crate::http) answer: T,
    #[serde(flatten)]
    pub(in crate::http) about: QueryMeta,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_follows_the_last_field() {
        let about = QueryMeta {
            index: 7,
            last_contact: 0,
            known_leader: true,
            consistency_level: "leader",
            not_modified: false,
            backend: 0,
            results_filtered: false,
        };
        let answer = serde_json::json!({"Nodes": []});
        for pretty in [false, true] {
            let whole = shown(&WithQueryMeta { answer: &answer, about: QueryMeta { ..about } }, pretty);
            assert_eq!(about.added_to(&shown(&answer, pretty), pretty), whole);
        }
    }
}
