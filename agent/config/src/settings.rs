//! Reads merged settings by path and type.

use super::address::{Host, HttpAddr};
use super::error::ConfigError;
use super::raw::Raw;
use lictor_base::time::parse_duration;
use serde_json::Value;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

/// The merged settings. Errors name key, value and origin.
pub(crate) struct Settings<'a>(pub(super) &'a Raw);

impl Settings<'_> {
    pub(super) fn refuse<T>(&self, path: &str, problem: impl Into<String>) -> Result<T, ConfigError> {
        let value = self.0.get(path).map_or(Value::Null, |leaf| leaf.value.clone());
        let is_secret = ["encrypt", "monitor.logins"].contains(&path)
            || (path == "connect.ca_config" && (value.is_object() || value.is_array()));
        let value = if is_secret { "(hidden)".to_owned() } else { super::debug::redacted(path, value).to_string() };
        Err(ConfigError::Value { file: self.0.source(path), key: path.to_owned(), value, problem: problem.into() })
    }

    /// A text; an empty one counts as not set.
    pub(super) fn text(&self, path: &str) -> Option<&str> {
        self.0.get(path).and_then(|leaf| leaf.value.as_str()).filter(|text| !text.is_empty())
    }

    pub(super) fn path(&self, path: &str) -> Option<PathBuf> {
        self.text(path).map(PathBuf::from)
    }

    pub(super) fn flag(&self, path: &str) -> Option<bool> {
        self.0.get(path).and_then(|leaf| leaf.value.as_bool())
    }

    pub(super) fn on(&self, path: &str) -> bool {
        self.flag(path).unwrap_or_default()
    }

    pub(super) fn integer(&self, path: &str) -> Option<i64> {
        self.0.get(path).and_then(|leaf| leaf.value.as_i64())
    }

    pub(super) fn number(&self, path: &str, default: u64, min: u64, max: u64) -> Result<u64, ConfigError> {
        match self.0.get(path) {
            None => Ok(default),
            Some(leaf) => match leaf.value.as_u64() {
                Some(number) if (min..=max).contains(&number) => Ok(number),
                _ => self.refuse(path, format!("must be a whole number from {min} to {max}")),
            },
        }
    }

    pub(super) fn number32(&self, path: &str, default: u32, min: u32) -> Result<u32, ConfigError> {
        let number = self.number(path, u64::from(default), u64::from(min), u64::from(u32::MAX))?;
        Ok(u32::try_from(number).expect("bounded just above"))
    }

    pub(super) fn size(&self, path: &str, default: usize, min: u64) -> Result<usize, ConfigError> {
        let number = self.number(path, default as u64, min, 1 << 40)?;
        Ok(usize::try_from(number).unwrap_or(usize::MAX))
    }

    /// Reads a limit, for which 0 and negative numbers mean no limit.
    pub(super) fn limit(&self, path: &str, default: u32) -> Result<u32, ConfigError> {
        match self.integer(path) {
            Some(number) => Ok(u32::try_from(number.max(0)).unwrap_or(u32::MAX)),
            None => self.number32(path, default, 0),
        }
    }

    pub(super) fn duration(&self, path: &str, default: Duration) -> Duration {
        self.text(path).and_then(|text| parse_duration(text).ok()).unwrap_or(default)
    }

    /// A port; 0 and negative numbers switch it off.
    pub(super) fn port(&self, path: &str, default: Option<u16>) -> Result<Option<u16>, ConfigError> {
        let Some(leaf) = self.0.get(path) else { return Ok(default) };
        match leaf.value.as_i64() {
            Some(-1..=0) => Ok(None),
            Some(number) if u16::try_from(number).is_ok() => Ok(u16::try_from(number).ok()),
            _ => self.refuse(path, "must be a port from 1 to 65535, or -1 to switch it off"),
        }
    }

    pub(super) fn required_port(&self, path: &str, default: u16) -> Result<u16, ConfigError> {
        match self.port(path, Some(default))? {
            Some(port) => Ok(port),
            None => self.refuse(path, "cannot be switched off; give a port from 1 to 65535"),
        }
    }

    pub(super) fn texts(&self, path: &str) -> Vec<String> {
        let list = self.0.get(path).and_then(|leaf| leaf.value.as_array());
        list.into_iter().flatten().filter_map(Value::as_str).map(str::to_owned).collect()
    }

    pub(super) fn map(&self, path: &str) -> BTreeMap<String, String> {
        let map = self.0.get(path).and_then(|leaf| leaf.value.as_object());
        let pair = |(key, value): (&String, &Value)| Some((key.clone(), value.as_str()?.to_owned()));
        map.into_iter().flatten().filter_map(pair).collect()
    }

    pub(super) fn address(&self, host: &Host, path: &str) -> Result<Option<IpAddr>, ConfigError> {
        self.text(path).map(|text| host.address(text).or_else(|error| self.refuse(path, error.to_string()))).transpose()
    }

    /// The addresses in `addresses.http` or a similar key, or in `client_addr` if that is not set.
    pub(super) fn listeners(
        &self,
        host: &Host,
        own: &'static str,
        port: Option<u16>,
        unix: bool,
    ) -> Result<Vec<HttpAddr>, ConfigError> {
        let Some(port) = port else { return Ok(Vec::new()) };
        let path = if self.text(own).is_some() { own } else { "client_addr" };
        let text = self.text(path).unwrap_or("127.0.0.1");
        let mut found = host.addresses(text, port, unix).or_else(|error| self.refuse(path, error.to_string()))?;
        found.sort();
        found.dedup();
        // `::` covers both families, and no other socket can share its port.
        let all = HttpAddr::Tcp((std::net::Ipv6Addr::UNSPECIFIED, port).into());
        if found.contains(&all) {
            found.retain(|address| *address == all || matches!(address, HttpAddr::Unix(_)));
        }
        Ok(found)
    }
}
