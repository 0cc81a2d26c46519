//! Consul stores values that no client can use and that lictor cannot hold, such as a negative timeout. Skipping such a
//! check would make its service healthy, so the value is reset instead.

use lictor_api::http::registration;
use lictor_base::json::Object;
use lictor_catalog::model::ServiceKind;
use lictor_catalog::{Service, Status};
use lictor_local::extension;
use serde_json::Value;

/// Fields whose content is a client's own, or may be negative.
const OPAQUE: [&str; 7] = ["Config", "Coord", "Header", "Meta", "NodeMeta", "ServiceMeta", "State"];

/// Resets the values of a record that are out of range, and returns the names of their fields.
pub(crate) fn repair(record: &mut Value) -> Vec<String> {
    let mut repaired = Vec::new();
    reset_numbers(record, &mut repaired);
    let mut reset_word = |pointer: &str, is_known: fn(&str) -> bool| {
        if let Some(value) = record.pointer_mut(pointer)
            && value.as_str().is_some_and(|word| !word.is_empty() && !is_known(word))
        {
            *value = Value::Null;
            repaired.extend(pointer.rsplit('/').next().map(str::to_owned));
        }
    };
    reset_word("/Service/Kind", |word| ServiceKind::parse(word).is_some());
    reset_word("/Check/Status", |word| Status::parse(word).is_some());
    for duration in ["/Check/Interval", "/Check/Timeout"] {
        reset_word(duration, |text| lictor_base::time::parse_duration(text).is_ok());
    }
    repaired
}

fn reset_numbers(record: &mut Value, repaired: &mut Vec<String>) {
    let fields = record.as_object_mut().into_iter().flatten();
    for (name, value) in fields.filter(|(name, _)| !OPAQUE.contains(&name.as_str())) {
        let max = if name.ends_with("Port") { u16::MAX.into() } else { i64::MAX };
        if value.as_i64().is_some_and(|number| !(0..=max).contains(&number)) {
            *value = Value::Null;
            repaired.push(name.clone());
        }
        reset_numbers(value, repaired);
    }
}

/// Decodes a stored service. Its port is the default one of its named ports, unless those are invalid.
pub(crate) fn read_service(row: &Object<'_>) -> Result<Service, registration::Bad> {
    let service = registration::read_service(row.parse()?)?;
    let port = extension::port(service.port, &service.extension.ports).unwrap_or(service.port);
    Ok(Service { port, ..service })
}

/// The text of an error of the HTTP API, without its mention of a request.
pub(crate) fn cause(error: &impl std::fmt::Display) -> String {
    error.to_string().trim_start_matches("Request decode failed: ").to_owned()
}
