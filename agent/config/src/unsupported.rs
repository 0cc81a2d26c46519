//! Settings that Consul supports and lictor does not yet: the warnings about them, and mistakes in them.

use super::error::ConfigError;
use super::raw::Raw;
use super::rules;
use super::schema::{self, Effect, Found};
use super::settings::Settings;
use lictor_base::time::parse_duration;
use serde_json::Value;
use std::collections::BTreeMap;
use std::sync::Arc;

/// One warning for each source that uses unsupported settings.
pub(crate) fn warnings(raw: &Raw) -> Vec<String> {
    let mut sources: BTreeMap<&Arc<str>, Vec<&str>> = BTreeMap::new();
    for (path, leaf) in raw.iter() {
        if &*leaf.source != super::DEV_SOURCE && would_have_effect(path, &leaf.value) {
            sources.entry(&leaf.source).or_default().push(path);
        }
    }
    let warning =
        |(source, paths): (&Arc<str>, Vec<&str>)| format!("{source}: without effect so far: {}", paths.join(", "));
    sources.into_iter().map(warning).collect()
}

/// Whether the value asks for something that lictor does not do anyway.
fn would_have_effect(path: &str, value: &Value) -> bool {
    let Found::Key(_, key) = schema::find(path) else { return false };
    let Effect::Unused(default) = key.effect else { return false };
    match value {
        Value::Null => false,
        Value::String(text) => {
            let span = |text: &str| parse_duration(text).ok();
            !text.is_empty() && text != default && (span(text).is_none() || span(text) != span(default))
        }
        Value::Array(list) => !list.is_empty(),
        Value::Object(map) => !map.is_empty(),
        // Any port below 1 means switched off.
        Value::Number(number) if default == "-1" && path.starts_with("ports.") => {
            number.as_i64().is_none_or(|port| port > 0)
        }
        value => *value != key.default(),
    }
}

/// Checks the values of unsupported settings, so that mistakes are found before the settings take effect.
pub(crate) fn check(settings: &Settings<'_>) -> Result<(), ConfigError> {
    rules::networks(settings, "serf_wan_allowed_cidrs")?;
    if settings.text("segment").is_some() {
        return settings.refuse("segment", "network segments are not supported; leave it out");
    }
    if settings.0.get("segments").is_some_and(|leaf| leaf.value.as_array().is_none_or(|list| !list.is_empty())) {
        return settings.refuse("segments", "network segments are not supported; leave them out");
    }

    let path = "ui_config.metrics_proxy.base_url";
    if settings.text(path).is_some_and(|url| !url.starts_with("http://") && !url.starts_with("https://")) {
        return settings.refuse(path, "must be a valid http or https URL");
    }

    let path = "cache.entry_fetch_rate";
    if settings.0.get(path).and_then(|leaf| leaf.value.as_f64()).is_some_and(|rate| rate <= 0.0) {
        return settings.refuse(path, "must be strictly positive");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_that_asks_for_nothing_is_not_missed() {
        let check = |path: &str, value: Value, expected: bool| {
            assert_eq!(would_have_effect(path, &value), expected, "{path} = {value}")
        };
        check("disable_remote_exec", true.into(), false);
        check("disable_remote_exec", false.into(), true);
        check("telemetry.circonus_api_token", "".into(), false);
        check("telemetry.circonus_api_token", "x".into(), true);
        check("disable_update_check", true.into(), false);
        check("datacenter", "dc9".into(), false);
    }
}
