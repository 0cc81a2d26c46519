//! The schemas of responses that have one of several forms, and therefore no type.

use super::mesh::Document;
use crate::http::wire::WireKv;

lictor_bodies::schemas! {
    pub(in crate::http) Keys(generator) = {
        "description": "Keys with their values, or with `?keys` only their names.",
        "anyOf": [generator.subschema_for::<Vec<WireKv<'_>>>(), generator.subschema_for::<Vec<String>>()],
    };
    pub(in crate::http) Written = {
        "description": "Whether the condition was met; with `?sequence`, the key that was written.",
        "anyOf": [{"type": "boolean"}, {"type": "string"}],
    };
    pub(in crate::http) ConfigEntries(generator) = {
        "description": "One config entry, or a list of them.",
        "anyOf": [generator.subschema_for::<Document>(), generator.subschema_for::<Vec<Document>>()],
    };
    pub(in crate::http) EntryDeletion(generator) = {
        "description": "`{}`, or with `cas` whether the entry was deleted.",
        "anyOf": [generator.subschema_for::<Document>(), {"type": "boolean"}],
    };
}
