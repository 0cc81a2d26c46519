//! A service's settings, from the `Meta` of its `service-defaults`.

use crate::mesh::{ConfigEntry, Invalid};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The `Meta` key for the minimum of instances that discovery should include, as a count or a percentage.
pub const MINIMUM: &str = "lictor-min-available";
/// The `Meta` key that makes monitors test whether the service's instances are reachable.
pub const PROBE: &str = "lictor-probe";
/// The `Meta` key that lists the calling services whose failure reports may remove an instance from discovery.
pub const REPORTERS: &str = "lictor-reporters";

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Settings {
    minimum: u32,
    is_percent: bool,
    /// Whether monitors test that its instances are reachable.
    pub(crate) is_probed: bool,
}

impl Settings {
    pub(crate) fn parse(meta: &BTreeMap<String, String>) -> Result<Self, Invalid> {
        if let Some(key) = unknown_key(meta, |key| key.starts_with("lictor-min-av") || key == PROBE) {
            return Err(Invalid(format!("Meta key {key:?} is misspelt: use {MINIMUM}, {PROBE} or {REPORTERS}")));
        }
        let text = meta.get(MINIMUM).map_or("0", String::as_str);
        let (number, is_percent) = text.strip_suffix('%').map_or((text, false), |number| (number, true));
        let minimum = number.parse().ok().filter(|minimum| !is_percent || *minimum <= 100).ok_or_else(|| {
            Invalid(format!(r#"Meta {MINIMUM} = {text:?}: use a count such as "3", or a share up to "100%""#))
        })?;
        let text = meta.get(PROBE).map_or("false", String::as_str);
        let is_probed =
            text.parse().map_err(|_other| Invalid(format!(r#"Meta {PROBE} = {text:?}: use "true" or "false""#)))?;
        Ok(Self { minimum, is_percent, is_probed })
    }

    /// Whether the minimum is explicitly 0.
    pub(crate) fn declares_optional(meta: &BTreeMap<String, String>) -> bool {
        meta.contains_key(MINIMUM) && Self::parse(meta).is_ok_and(|settings| settings.minimum == 0)
    }

    pub(crate) const fn is_percent(self) -> bool {
        self.is_percent
    }

    /// The minimum if it is a count, and otherwise 0.
    pub(crate) const fn minimum_count(self) -> usize {
        if self.is_percent { 0 } else { self.minimum as usize }
    }

    /// The minimum as a count, for a service with this number of instances.
    pub(crate) fn minimum(self, instances: usize) -> usize {
        let minimum = self.minimum as usize;
        if self.is_percent { (instances * minimum).div_ceil(100) } else { minimum.min(instances) }
    }
}

impl ConfigEntry {
    /// The calling services whose failure reports may remove an instance of this service from discovery.
    pub(super) fn reporters(&self) -> impl Iterator<Item = &str> {
        self.meta().get(REPORTERS).into_iter().flat_map(|names| names.split(',')).map(str::trim)
    }

    /// Warnings, in ASCII, about `Meta` keys and values that look like health settings but have no effect.
    pub fn ignored_settings(&self) -> Vec<String> {
        let Self::ServiceDefaults(entry) = self else { return Vec::new() };
        let mut warnings = Vec::new();
        if let Some(name) = self.reporters().find(|name| name.is_empty() || name.contains(['*', ' ', ';'])) {
            let name = name.escape_default();
            warnings.push(format!(r#"Meta {REPORTERS} has the name "{name}": list services, as in "web,api""#));
        }
        // Keys with a colon are not settings: `mesh::additions` stores newer Consul fields under them.
        if let Some(key) = unknown_key(&entry.meta, |key| key.starts_with("lictor-") && !key.contains(':')) {
            let key = key.escape_default();
            warnings.push(format!(
                r#"Meta key "{key}" has no effect: the settings are {MINIMUM}, {PROBE} and {REPORTERS}"#
            ));
        }
        warnings
    }
}

/// The first key that is not a setting, but satisfies `is_similar` once it is in lower case and has `-` for `_`.
fn unknown_key(meta: &BTreeMap<String, String>, is_similar: impl Fn(&str) -> bool) -> Option<&String> {
    let mut others = meta.keys().filter(|key| ![MINIMUM, PROBE, REPORTERS].contains(&key.as_str()));
    others.find(|key| is_similar(&key.to_ascii_lowercase().replace('_', "-")))
}
