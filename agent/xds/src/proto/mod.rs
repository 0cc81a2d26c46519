//! The messages of Envoy's v3 API, with only the fields that are used.
//!
//! They are declared with prost's derive macros, not generated at build time, so each tag must match Envoy's `.proto`
//! files. The members of a `oneof` are optional fields, which is the same on the wire: set at most one. An enumeration
//! is an `i32` with constants beside its user, and a message without used fields is `()`. This module never decides
//! what a proxy is sent: the rest of the crate fills in the messages.
//!
//! `discovery.rs` has the requests and responses of a stream. They carry the resources of `listener.rs`, `route.rs` and
//! `cluster.rs`, which embed the extensions of `tls.rs`, `rbac.rs`, `ext_authz.rs` and `access_log.rs`. `core.rs` has
//! the values that many messages contain. This file has their constructors, and `Named`, which packs a message into an
//! `Any`.

pub(crate) mod access_log;
pub(crate) mod cluster;
pub(crate) mod core;
pub(crate) mod discovery;
pub(crate) mod ext_authz;
pub(crate) mod listener;
pub(crate) mod rbac;
pub(crate) mod route;
pub(crate) mod tls;

use self::core::{Address, Any, ConfigSource, Duration, Pipe, RegexMatcher, SocketAddress, StringMatcher};
use prost::Message;

/// `envoy.config.core.v3.ApiVersion.V3`
pub(crate) const API_V3: i32 = 2;
pub(crate) const TYPE_PREFIX: &str = "type.googleapis.com/";

/// A message that is sent inside an [`Any`].
pub(crate) trait Named: Message + Sized {
    const NAME: &str;

    fn pack(&self) -> Any {
        Any { value: self.encode_to_vec().into(), ..Any::empty(Self::NAME) }
    }
}

impl Any {
    /// The message of this name with its defaults.
    pub(crate) fn empty(name: &str) -> Self {
        Self { type_url: format!("{TYPE_PREFIX}{name}"), ..Self::default() }
    }
}

impl From<std::time::Duration> for Duration {
    fn from(span: std::time::Duration) -> Self {
        /// 100 years: the longest duration that is sent, since Envoy refuses those that overflow its clock.
        const SECONDS_MAX: u64 = 100 * 365 * 24 * 3600;
        Self { seconds: span.as_secs().min(SECONDS_MAX).cast_signed(), nanos: span.subsec_nanos().cast_signed() }
    }
}

impl Address {
    pub(crate) fn socket(host: &str, port: u16) -> Self {
        let address =
            SocketAddress { address: host.to_owned(), port_value: Some(port.into()), ipv4_compat: host == "::" };
        Self { socket_address: Some(address), pipe: None }
    }

    pub(crate) fn pipe(path: &str, mode: u32) -> Self {
        Self { socket_address: None, pipe: Some(Pipe { path: path.to_owned(), mode }) }
    }
}

impl ConfigSource {
    /// The source that tells Envoy to request a resource on the same ADS stream.
    pub(crate) fn ads(timeout: Option<std::time::Duration>) -> Self {
        let initial_fetch_timeout = timeout.map(Duration::from);
        Self { ads: Some(()), initial_fetch_timeout, resource_api_version: API_V3, api_config_source: None }
    }
}

impl StringMatcher {
    pub(crate) fn equal_to(text: impl Into<String>) -> Self {
        Self { exact: Some(text.into()), ..Self::default() }
    }

    /// A matcher for texts that `regex` matches in full.
    pub(crate) fn regex(regex: impl Into<String>) -> Self {
        Self { safe_regex: Some(RegexMatcher { regex: regex.into() }), ..Self::default() }
    }
}
