//! A service's settings, from the `Meta` of its `service-defaults`.

use crate::mesh::{ConfigEntry, Invalid};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The key of the minimum of instances.
pub const MINIMUM: &str = "lictor-min-available";
/// The key of the switch for tests of reachability.
pub const PROBE: &str = "lictor-probe";
/// The key of the services whose reports may remove an instance.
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

    /// How many of these instances discovery should include.
    pub(crate) fn minimum(self, instances: usize) -> usize {
        let minimum = self.minimum as usize;
        if self.is_percent { (instances * minimum).div_ceil(100) } else { minimum.min(instances) }
    }
}

impl ConfigEntry {
    /// The services whose reports may remove an instance.
    pub(super) fn reporters(&self) -> impl Iterator<Item = &str> {
        self.meta().get(REPORTERS).into_iter().flat_map(|names| names.split(',')).map(str::trim)
    }

    /// Warnings, in ASCII, about what looks like a setting and has no effect.
    pub fn ignored_settings(&self) -> Vec<String> {
        let Self::ServiceDefaults(entry) = self else { return Vec::new() };
        let mut warnings = Vec::new();
        if let Some(name) = self.reporters().find(|name| name.is_empty() || name.contains(['*', ' ', ';'])) {
            let name = name.escape_default();
            warnings.push(format!(r#"Meta {REPORTERS} has the name "{name}": list services, as in "web,api""#));
        }
        // Keys with a colon hold the entry's own newer fields.
        if let Some(key) = unknown_key(&entry.meta, |key| key.starts_with("lictor-") && !key.contains(':')) {
            let key = key.escape_default();
            warnings.push(format!(
                r#"Meta key "{key}" has no effect: the settings are {MINIMUM}, {PROBE} and {REPORTERS}"#
            ));
        }
        warnings
    }
}

/// `is_similar` gets each other key in lower case, and with dashes for underscores.
fn unknown_key(meta: &BTreeMap<String, String>, is_similar: impl Fn(&str) -> bool) -> Option<&String> {
    let mut others = meta.keys().filter(|key| ![MINIMUM, PROBE, REPORTERS].contains(&key.as_str()));
    others.find(|key| is_similar(&key.to_ascii_lowercase().replace('_', "-")))
}
