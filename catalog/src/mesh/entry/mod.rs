//! A config entry of any kind: decoding, validation, storage format and permissions.
//!
//! This module sees one entry at a time, and never reads the store or another entry. The rules between entries are in
//! `mesh/graph.rs`, and their table is in `mesh/entries.rs`.
//!
//! `ConfigEntry::decode` finds the `Kind`, decodes the fields in any spelling and fills in defaults.
//! `ConfigEntry::validate` then checks the rules of that kind, and `Kind::permit` the caller's permission. In the log
//! and in snapshots an entry is its JSON text, so that kinds and fields can be added without another layout.
//!
//! The `kinds!` table in this file names the type of each kind. Those types, with their defaults and rules, are in
//! `defaults.rs` (services and proxies), `routing.rs` and `resolver.rs` (the discovery chain), `intentions.rs`,
//! `gateway.rs` (ingress and terminating), `api_gateway.rs`, `jwt.rs` and `settings.rs` (the whole mesh).

pub(super) mod api_gateway;
pub(super) mod defaults;
pub(super) mod gateway;
pub(super) mod intentions;
pub(super) mod jwt;
pub(super) mod resolver;
pub(super) mod routing;
pub(super) mod settings;

use super::document::meta_problems;
use super::{DEFAULT, Invalid, Meta, additions};
use crate::acl::{Access, Authorizer, Resource, Right};
use crate::cost::{json_weight, weight};
use api_gateway::{ApiGateway, Certificate, HttpRoute, TcpRoute};
use defaults::{ProxyDefaults, ServiceDefaults};
use gateway::{IngressGateway, TerminatingGateway};
use intentions::ServiceIntentions;
use jwt::JwtProvider;
use lictor_notation::same;
use lictor_notation::weak::{self, UnknownKey};
use resolver::ServiceResolver;
use routing::{ServiceRouter, ServiceSplitter};
use serde::de::Error as _;
use serde::ser::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::Value;
use settings::{ExportedServices, MeshSettings};
use std::collections::BTreeSet;
use std::fmt;

/// Maximum nesting of the objects and lists of an entry.
const DEPTH_MAX: usize = 32;

/// Fixed read cost, in bytes, of the keys and indexes in each row for an intention or a gateway's service.
const ROW_WEIGHT: usize = 128;

macro_rules! kinds {
    ($($kind:ident($type:ty) = $word:literal,)*) => {
        /// The kind of a [`ConfigEntry`], in the order of the names. It is stored by name.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum Kind {
            $(#[doc = concat!("`", $word, "`")] $kind,)*
        }

        impl Kind {
            /// Every kind.
            pub const ALL: &[Self] = &[$(Self::$kind),*];

            /// The kind's name in the API, such as `service-defaults`.
            pub const fn as_str(self) -> &'static str {
                match self {
                    $(Self::$kind => $word,)*
                }
            }
        }

        /// A document that configures the mesh.
        #[derive(Clone, PartialEq, Eq, Hash)]
        pub enum ConfigEntry {
            $(#[doc = concat!("`", $word, "`")] $kind(Box<$type>),)*
        }

        impl ConfigEntry {
            /// The kind of this entry.
            pub const fn kind(&self) -> Kind {
                match self {
                    $(Self::$kind(_) => Kind::$kind,)*
                }
            }

            /// The entry's name, which is unique within its kind, ignoring case.
            pub fn name(&self) -> &str {
                match self {
                    $(Self::$kind(entry) => &entry.name,)*
                }
            }

            pub(crate) const fn meta(&self) -> &Meta {
                match self {
                    $(Self::$kind(entry) => &entry.meta,)*
                }
            }

            fn meta_mut(&mut self) -> &mut Meta {
                match self {
                    $(Self::$kind(entry) => &mut entry.meta,)*
                }
            }

            fn decode_as(kind: Kind, value: &Value) -> Result<(Self, Vec<UnknownKey<'_>>), weak::Error> {
                match kind {
                    $(Kind::$kind => weak::decode(value).map(|(entry, unknown)| (Self::$kind(entry), unknown)),)*
                }
            }

            fn stored_json(&self) -> String {
                let fields = match self {
                    $(Self::$kind(entry) => serde_json::to_string(entry),)*
                };
                let fields = fields.expect("the keys of documents are strings");
                format!("{{\"Kind\":\"{}\",{}", self.kind(), &fields[1..])
            }
        }
    };
}

kinds! {
    ApiGateway(ApiGateway) = "api-gateway",
    ExportedServices(ExportedServices) = "exported-services",
    FileSystemCertificate(Certificate) = "file-system-certificate",
    HttpRoute(HttpRoute) = "http-route",
    IngressGateway(IngressGateway) = "ingress-gateway",
    InlineCertificate(Certificate) = "inline-certificate",
    JwtProvider(JwtProvider) = "jwt-provider",
    Mesh(MeshSettings) = "mesh",
    ProxyDefaults(ProxyDefaults) = "proxy-defaults",
    ServiceDefaults(ServiceDefaults) = "service-defaults",
    ServiceIntentions(ServiceIntentions) = "service-intentions",
    ServiceResolver(ServiceResolver) = "service-resolver",
    ServiceRouter(ServiceRouter) = "service-router",
    ServiceSplitter(ServiceSplitter) = "service-splitter",
    TcpRoute(TcpRoute) = "tcp-route",
    TerminatingGateway(TerminatingGateway) = "terminating-gateway",
}

impl Kind {
    /// The kind with this name.
    ///
    /// # Errors
    /// [`DecodeError::Kind`].
    pub fn parse(word: &str) -> Result<Self, DecodeError> {
        Self::ALL.iter().copied().find(|kind| kind.as_str() == word).ok_or_else(|| DecodeError::Kind(word.to_owned()))
    }

    /// The permission for this access to the entry with this name; `None` if none is needed.
    pub const fn resource(self, access: Access, name: &str) -> Option<(Resource, &str)> {
        let reading = matches!(access, Access::Read);
        match self {
            Self::ServiceDefaults | Self::ServiceResolver | Self::ServiceRouter | Self::ServiceSplitter => {
                Some((Resource::Service, name))
            }
            Self::ServiceIntentions => Some((Resource::Intention, name)),
            Self::IngressGateway | Self::TerminatingGateway | Self::ApiGateway if reading => {
                Some((Resource::Service, name))
            }
            Self::ProxyDefaults | Self::Mesh if reading => None,
            _ => Some((Resource::Mesh, "")),
        }
    }

    /// Checks [`Self::resource`].
    ///
    /// # Errors
    /// The missing permission.
    pub(crate) fn permit(self, access: Access, name: &str, permissions: &dyn Authorizer) -> Result<(), Right> {
        self.resource(access, name).map_or(Ok(()), |(resource, name)| permissions.ask(access, resource, name))
    }
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl Serialize for Kind {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.as_str())
    }
}

impl<'de> Deserialize<'de> for Kind {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Self::parse(&String::deserialize(deserializer)?).map_err(D::Error::custom)
    }
}

/// Why a value is not a config entry.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    /// The value is not an object.
    #[error("'' expected a map, got '{0}'")]
    NotObject(&'static str),
    /// The object has no key `Kind`.
    #[error("Payload does not contain a kind/Kind key at the top level")]
    NoKind,
    /// The value of `Kind` names no known kind.
    #[error("invalid config entry kind: {0}")]
    Kind(String),
    /// A value has the wrong type.
    #[error(transparent)]
    Field(#[from] weak::Error),
    /// The object has keys that its kind does not define.
    #[error(transparent)]
    Keys(Invalid),
}

impl ConfigEntry {
    /// Decodes an entry in any spelling, and fills in defaults.
    pub fn decode(value: &Value) -> Result<Self, DecodeError> {
        let (entry, unknown) = Self::decode_known(value)?;
        let problems: Vec<_> = unknown.iter().filter_map(key_problem).collect();
        Invalid::unless_empty(&problems).map_err(DecodeError::Keys)?;
        Ok(entry)
    }

    /// As [`Self::decode`], but returns unknown keys instead of refusing them.
    pub fn decode_known(value: &Value) -> Result<(Self, Vec<UnknownKey<'_>>), DecodeError> {
        let object = value
            .as_object()
            .ok_or_else(|| DecodeError::NotObject(if value.is_array() { "slice" } else { "scalar" }))?;
        let (_, kind) = object.iter().find(|(key, _)| same(key, "Kind")).ok_or(DecodeError::NoKind)?;
        let kind = kind.as_str().map_or_else(|| Err(DecodeError::Kind(kind.to_string())), Kind::parse)?;
        let (mut entry, mut unknown) = Self::decode_as(kind, value)?;
        unknown.retain(|key| !additions::store(kind, entry.meta_mut(), key));
        entry.normalize();
        Ok((entry, unknown))
    }

    /// The JSON object, as the API shows it apart from the indexes.
    pub fn to_json(&self) -> String {
        let stored = self.stored_json();
        additions::restore(self.kind(), self.meta(), &stored).unwrap_or(stored)
    }

    /// Fills in defaults and canonical spellings. It must be idempotent, since stored entries are normalized again.
    fn normalize(&mut self) {
        match self {
            Self::ApiGateway(entry) => entry.normalize(),
            Self::HttpRoute(entry) => entry.normalize(),
            Self::IngressGateway(entry) => entry.normalize(),
            Self::JwtProvider(entry) => entry.normalize(),
            Self::Mesh(entry) => entry.normalize(),
            Self::ProxyDefaults(entry) => entry.normalize(),
            Self::ServiceDefaults(entry) => entry.normalize(),
            Self::ServiceIntentions(entry) => entry.normalize(),
            Self::ServiceRouter(entry) => entry.normalize(),
            Self::TcpRoute(entry) => entry.normalize(),
            Self::ExportedServices(_)
            | Self::FileSystemCertificate(_)
            | Self::InlineCertificate(_)
            | Self::ServiceResolver(_)
            | Self::ServiceSplitter(_)
            | Self::TerminatingGateway(_) => {}
        }
    }

    /// Checks the rules that need no other entry. The filters of subsets are left to the API, which parses them.
    pub fn validate(&self) -> Result<(), Invalid> {
        ensure!(!self.name().is_empty(), "Name is required");
        Invalid::unless_empty(&meta_problems(&additions::validate(self.kind(), self.meta())?))?;

        // Every server must be able to decode it from the log, and every proxy from within a larger response.
        let stored = serde_json::from_str(&self.to_json()).ok().filter(|value| depth(value) <= DEPTH_MAX);
        let stored = stored.ok_or_else(|| Invalid(format!("its values are nested more than {DEPTH_MAX} deep")))?;
        Self::decode(&stored).map_err(|error| Invalid(format!("it cannot be stored: {error}")))?;

        match self {
            Self::ApiGateway(entry) => entry.validate(),
            Self::ExportedServices(entry) => entry.validate(),
            Self::FileSystemCertificate(_) => Ok(()),
            Self::HttpRoute(entry) => entry.validate(),
            Self::IngressGateway(entry) => entry.validate(),
            Self::InlineCertificate(entry) => entry.validate_inline(),
            Self::JwtProvider(entry) => entry.validate(),
            Self::Mesh(entry) => entry.validate(),
            Self::ProxyDefaults(entry) => entry.validate(),
            Self::ServiceDefaults(entry) => crate::health::Settings::parse(&entry.meta).and_then(|_| entry.validate()),
            Self::ServiceIntentions(entry) => entry.validate(),
            Self::ServiceResolver(entry) => entry.validate(),
            Self::ServiceRouter(entry) => entry.validate(),
            Self::ServiceSplitter(entry) => entry.validate(),
            Self::TcpRoute(entry) => entry.validate(),
            Self::TerminatingGateway(entry) => entry.validate(),
        }
    }

    /// The estimated cost of reading the entry, in bytes. Each intention or gateway service repeats parts of the entry.
    pub(super) fn weight(&self) -> usize {
        let (rows, repeated) = match self {
            Self::ServiceIntentions(entry) => return entry.head_weight() + entry.weight_of(&entry.sources),
            Self::IngressGateway(entry) => (entry.services().count(), weight(&entry.name)),
            Self::TerminatingGateway(entry) => (entry.services.len(), weight(&entry.name)),
            _ => (0, 0),
        };
        json_weight(&self.stored_json()).saturating_add(rows.saturating_mul(ROW_WEIGHT + repeated))
    }

    pub(crate) fn as_intentions(&self) -> Option<&ServiceIntentions> {
        if let Self::ServiceIntentions(entry) = self { Some(entry) } else { None }
    }

    /// The services that the entry's writer must be allowed to read, because the discovery chain reveals them.
    pub fn revealed_services(&self) -> BTreeSet<&str> {
        let is_routing = matches!(self.kind(), Kind::ServiceResolver | Kind::ServiceRouter | Kind::ServiceSplitter);
        if is_routing { self.destinations() } else { BTreeSet::new() }
    }

    /// The other services that it sends traffic to. For a gateway, they may include the wildcard.
    pub(crate) fn destinations(&self) -> BTreeSet<&str> {
        let mut names: BTreeSet<&str> = match self {
            Self::ServiceRouter(entry) => entry.destinations().collect(),
            Self::ServiceSplitter(entry) => entry.splits.iter().map(|split| &*split.service).collect(),
            Self::ServiceResolver(entry) => entry.destinations().collect(),
            Self::IngressGateway(entry) => entry.services().map(|(_, service)| &*service.name).collect(),
            Self::TerminatingGateway(entry) => entry.services.iter().map(|service| &*service.name).collect(),
            _ => BTreeSet::new(),
        };
        names.remove("");
        names
    }
}

/// How deeply the objects and lists of a value are nested.
fn depth(value: &Value) -> usize {
    match value {
        Value::Array(items) => 1 + items.iter().map(depth).max().unwrap_or(0),
        Value::Object(fields) => 1 + fields.values().map(depth).max().unwrap_or(0),
        _ => 0,
    }
}

/// The error message for an unknown key. Keys that clients send back from a response, and those that name the only
/// namespace or partition, are accepted.
fn key_problem(unknown: &UnknownKey<'_>) -> Option<String> {
    let UnknownKey { path, key, value } = unknown;
    let is_top = path == key;
    if is_top && ["Kind", "Hash", "CreateIndex", "ModifyIndex", "Status"].iter().any(|known| same(known, key)) {
        return None;
    }
    match ["namespace", "partition"].into_iter().find(|scope| same(scope, key)) {
        Some(_) if value.is_null() || matches!(value.as_str(), Some("" | DEFAULT)) => None,
        Some(scope) => Some(format!("invalid config key {path:?}, {scope}s are a consul enterprise feature")),
        None => Some(format!("invalid config key {path:?}")),
    }
}

/// Shows only the kind and the name, because the content may include a private key.
impl fmt::Debug for ConfigEntry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.kind(), self.name())
    }
}

/// In binary formats an entry is its JSON text, so that kinds and fields can be added without another layout.
impl Serialize for ConfigEntry {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if !serializer.is_human_readable() {
            return serializer.serialize_str(&self.stored_json());
        }
        serde_json::value::RawValue::from_string(self.to_json()).map_err(S::Error::custom)?.serialize(serializer)
    }
}

/// Ignores unknown keys in JSON, which a newer server may have sent, but refuses them in the log and in snapshots.
impl<'de> Deserialize<'de> for ConfigEntry {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        if deserializer.is_human_readable() {
            let value = Value::deserialize(deserializer)?;
            return Self::decode_known(&value).map(|(entry, _)| entry).map_err(D::Error::custom);
        }
        let value = serde_json::from_str(&String::deserialize(deserializer)?).map_err(D::Error::custom)?;
        Self::decode(&value).map_err(D::Error::custom)
    }
}
