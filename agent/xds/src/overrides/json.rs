//! Converts Envoy's JSON to protobuf. `descriptors.py` generates the types.

use super::OverrideError;
use crate::proto::TYPE_PREFIX;
use lictor_base::sync::lock;
use prost_reflect::{DescriptorPool, DynamicMessage};
use serde_json::{Value, json};
use std::collections::HashMap;
use std::sync::{LazyLock, Mutex};

/// Total length of the cached JSON texts, in bytes, above which the cache is cleared.
const CACHE_MAX: usize = 8 << 20;

static TYPES: LazyLock<DescriptorPool> = LazyLock::new(|| {
    DescriptorPool::decode(&include_bytes!("envoy.binpb")[..]).expect("the descriptors are a constant")
});
/// Converted messages, by type and JSON text. Converting again would reorder maps, and so change a resource's version.
static CACHE: LazyLock<Mutex<HashMap<(&str, String), DynamicMessage>>> = LazyLock::new(Mutex::default);

pub(super) fn parse(name: &'static str, text: &str) -> Result<DynamicMessage, OverrideError> {
    let mut cache = lock(&CACHE);
    let key = (name, text.to_owned());
    if let Some(message) = cache.get(&key) {
        return Ok(message.clone());
    }

    let mut value: Value = serde_json::from_str(text)?;
    let named = value.as_object_mut().and_then(|fields| fields.remove("@type"));
    let has_type = named.is_some_and(|named| named == format!("{TYPE_PREFIX}{name}"));
    let descriptor = if has_type { TYPES.get_message_by_name(name) } else { None };
    wrap_unknown(&mut value);
    let message = DynamicMessage::deserialize(descriptor.ok_or(OverrideError::Type(name))?, value)?;

    if cache.keys().map(|(_, text)| text.len()).sum::<usize>() > CACHE_MAX {
        cache.clear();
    }
    cache.insert(key, message.clone());
    Ok(message)
}

pub(super) fn decode(name: &'static str, bytes: &[u8]) -> Result<DynamicMessage, OverrideError> {
    Ok(DynamicMessage::decode(TYPES.get_message_by_name(name).ok_or(OverrideError::Type(name))?, bytes)?)
}

/// Wraps extensions of unknown types in a `TypedStruct`, which Envoy converts itself.
fn wrap_unknown(value: &mut Value) {
    let name = value.get("@type").and_then(Value::as_str).and_then(|url| url.rsplit('/').next());
    let is_struct = name.is_some_and(|name| name.ends_with(".TypedStruct"));
    let is_known = name.is_none_or(|name| TYPES.get_message_by_name(name).is_some());
    match value {
        Value::Object(fields) if is_struct || !is_known => {
            let url = fields.remove("@type");
            if !is_struct {
                *value = json!({"type_url": url, "value": fields});
            }
            value["@type"] = format!("{TYPE_PREFIX}xds.type.v3.TypedStruct").into();
        }
        Value::Object(fields) => fields.values_mut().for_each(wrap_unknown),
        Value::Array(items) => items.iter_mut().for_each(wrap_unknown),
        _ => {}
    }
}
