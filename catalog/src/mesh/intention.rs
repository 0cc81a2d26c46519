//! Single intentions: the sources of `service-intentions` entries, read and written one at a time.

use super::entry::intentions::{validate_action, validate_wildcard};
use super::{
    ConfigEntries, ConfigEntry, ConfigRow, DEFAULT, Invalid, JwtRequirement, Kind, Meta, Permission, ServiceIntentions,
    Source, WILDCARD,
};
use crate::command::SINGLE_INTENTION_LEVEL;
use crate::cost::{Budget, Overrun, weight};
use std::cmp::Reverse;
use std::sync::Arc;

document! {
    /// Whether one service may connect to another.
    Intention {
        created_at: String = "CreatedAt" omitempty,
        updated_at: String = "UpdatedAt" omitempty,
        id: String = "ID" omitempty,
        description: String = "Description" omitempty,
        source_ns: String = "SourceNS",
        source_name: String = "SourceName",
        destination_ns: String = "DestinationNS",
        destination_name: String = "DestinationName",
        source_peer: String = "SourcePeer" omitempty,
        source_type: String = "SourceType",
        /// `allow` or `deny`; empty if there are permissions.
        action: String = "Action" omitempty,
        permissions: Vec<Permission> = "Permissions" omitempty,
        /// The JWT requirement of the `service-intentions` entry that contains this intention.
        jwt: Option<JwtRequirement> = "JWT" omitempty,
        meta: Meta = "Meta" omitempty,
        /// Among the intentions that match a connection, the one with the highest precedence decides.
        precedence: i64 = "Precedence",
        create_index: u64 = "CreateIndex",
        modify_index: u64 = "ModifyIndex",
    }
}

/// One end of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Side {
    /// The client.
    Source,
    /// The server.
    Destination,
}

/// A write of one intention.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum IntentionChange {
    /// Adds the source, or replaces the one with its name. It has no ID afterwards.
    Put(#[serde(with = "json_text")] Box<Intention>),
    /// Adds a source that has an ID.
    Create(#[serde(with = "json_text")] Box<Intention>),
    /// Replaces the source with this ID.
    Update(#[serde(with = "json_text")] Box<Intention>),
    /// Removes the source with this name, if there is one.
    Delete {
        /// The source.
        source: String,
        /// The destination.
        destination: String,
    },
    /// Removes the source with this ID.
    DeleteById(String),
}

/// Serializes an intention as JSON text, because binary formats cannot omit `omitempty` fields.
mod json_text {
    use super::Intention;
    use serde::{Deserialize, Deserializer, Serializer, de, ser};

    pub(super) fn serialize<S: Serializer>(intention: &Intention, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&serde_json::to_string(intention).map_err(ser::Error::custom)?)
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Box<Intention>, D::Error> {
        serde_json::from_str(&String::deserialize(deserializer)?).map_err(de::Error::custom)
    }
}

impl Intention {
    /// Whether it is about connections from this service of the same cluster.
    pub fn matches_source(&self, service: &str) -> bool {
        self.source_peer.is_empty() && (self.source_name == service || self.source_name == WILDCARD)
    }

    /// Whether it allows a connection without looking at its requests.
    pub fn allows_connection(&self) -> bool {
        self.action == "allow" && self.jwt.as_ref().is_none_or(|jwt| jwt.providers.is_empty())
    }

    /// Checks an intention that is written by ID.
    ///
    /// # Errors
    /// [`Invalid`], with all problems.
    pub fn validate_with_id(&self) -> Result<(), Invalid> {
        let mut problems = Vec::new();
        for (key, name) in [("SourceName", &self.source_name), ("DestinationName", &self.destination_name)] {
            problems.extend(name.is_empty().then(|| format!("{key} must be set")));
            problems.extend(validate_wildcard(key, name).err().map(|invalid| invalid.0));
        }
        problems.extend(validate_action(&self.action).err().map(|invalid| invalid.0));
        if !self.permissions.is_empty() {
            problems.push("Permissions must not be set when using the legacy APIs".to_owned());
        }
        Invalid::unless_empty(&problems)
    }

    fn of(IntentionRef { row, entry, source }: IntentionRef<'_>) -> Self {
        Self {
            created_at: source.legacy_create_time.clone(),
            updated_at: source.legacy_update_time.clone(),
            id: source.legacy_id.clone(),
            description: source.description.clone(),
            source_ns: DEFAULT.to_owned(),
            source_name: source.name.clone(),
            destination_ns: DEFAULT.to_owned(),
            destination_name: entry.name.clone(),
            source_peer: source.peer.clone(),
            source_type: source.source_type.clone(),
            action: source.action.clone(),
            permissions: source.permissions.clone(),
            jwt: entry.jwt.clone(),
            meta: if source.legacy_id.is_empty() { &entry.meta } else { &source.legacy_meta }.clone(),
            precedence: source.precedence,
            create_index: row.create_index.0,
            modify_index: row.modify_index.0,
        }
    }

    fn source(&self) -> Source {
        Source {
            name: self.source_name.clone(),
            action: self.action.clone(),
            permissions: self.permissions.clone(),
            precedence: 0,
            legacy_id: self.id.clone(),
            source_type: self.source_type.clone(),
            description: self.description.clone(),
            legacy_meta: self.meta.clone(),
            legacy_create_time: self.created_at.clone(),
            legacy_update_time: self.updated_at.clone(),
            peer: String::new(),
        }
    }
}

/// A borrowed intention. Reads filter these first, because building an [`Intention`] copies fields of the entry.
#[derive(Clone, Copy)]
pub(crate) struct IntentionRef<'a> {
    row: &'a ConfigRow,
    pub(crate) entry: &'a ServiceIntentions,
    pub(crate) source: &'a Source,
}

impl<'a> IntentionRef<'a> {
    /// Copies intentions, the highest precedence first.
    pub(crate) fn collect(all: impl Iterator<Item = Self>, budget: &mut Budget) -> Result<Vec<Intention>, Overrun> {
        sorted(all).map(|intention| budget.charge(|| weight(&intention)).map(|()| intention)).collect()
    }

    fn rank(&self) -> impl Ord + use<'a> {
        (Reverse(self.source.precedence), &self.source.peer, &self.source.name, &self.entry.name)
    }

    fn matches_source(&self, service: &str) -> bool {
        self.source.peer.is_empty() && [service, WILDCARD].contains(&&*self.source.name)
    }
}

fn intentions_of(row: &ConfigRow) -> impl DoubleEndedIterator<Item = IntentionRef<'_>> {
    row.entry
        .as_intentions()
        .into_iter()
        .flat_map(move |entry| entry.sources.iter().map(move |source| IntentionRef { row, entry, source }))
}

fn sorted<'a>(intentions: impl Iterator<Item = IntentionRef<'a>>) -> impl Iterator<Item = Intention> {
    let mut intentions: Vec<_> = intentions.collect();
    intentions.sort_by_key(IntentionRef::rank);
    intentions.into_iter().map(Intention::of)
}

impl ConfigEntries {
    /// Every intention, the highest precedence first.
    pub fn intentions(&self) -> Vec<Intention> {
        sorted(self.intention_refs()).collect()
    }

    pub(crate) fn intention_refs(&self) -> impl Iterator<Item = IntentionRef<'_>> {
        self.of_kind(Kind::ServiceIntentions).flat_map(intentions_of)
    }

    pub(crate) fn matching_refs<'a>(
        &'a self,
        side: Side,
        service: &'a str,
    ) -> Box<dyn Iterator<Item = IntentionRef<'a>> + 'a> {
        match side {
            Side::Source => Box::new(self.intention_refs().filter(|intention| intention.matches_source(service))),
            Side::Destination => {
                let names = [service].into_iter().chain((service != WILDCARD).then_some(WILDCARD));
                Box::new(names.filter_map(|name| self.get(Kind::ServiceIntentions, name)).flat_map(intentions_of))
            }
        }
    }

    /// The intention that decides about a connection.
    pub(crate) fn deciding_intention(&self, source: &str, destination: &str) -> Option<Intention> {
        sorted(self.matching_refs(Side::Destination, destination).filter(|intention| intention.matches_source(source)))
            .next()
    }

    /// Whether the entry named exactly `destination` may allow requests from `source`; `None` if no intention matches.
    pub(crate) fn may_call(&self, source: &str, destination: &str) -> Option<bool> {
        let row = self.get(Kind::ServiceIntentions, destination)?;
        let matching = intentions_of(row).filter(|intention| intention.matches_source(source));
        matching.min_by_key(IntentionRef::rank).map(|intention| intention.source.action != "deny")
    }

    /// The intention with exactly these names.
    pub(crate) fn intention(&self, source: &str, destination: &str) -> Option<Intention> {
        let row = self.get(Kind::ServiceIntentions, destination)?;
        intentions_of(row)
            .rfind(|intention| intention.source.peer.is_empty() && intention.source.name == source)
            .map(Intention::of)
    }

    /// The intention with this ID.
    pub fn intention_by_id(&self, id: &str) -> Option<Intention> {
        let row = self.get(Kind::ServiceIntentions, self.destination_of_intention(id)?)?;
        intentions_of(row).rfind(|intention| intention.source.legacy_id == id).map(Intention::of)
    }
}

impl IntentionChange {
    /// The name of the entry that it changes; `None` for an unknown ID.
    pub fn destination<'a>(&'a self, entries: &'a ConfigEntries) -> Option<&'a str> {
        match self {
            Self::Put(intention) | Self::Create(intention) => Some(&intention.destination_name),
            Self::Delete { destination, .. } => Some(destination),
            Self::Update(intention) => entries.destination_of_intention(&intention.id),
            Self::DeleteById(id) => entries.destination_of_intention(id),
        }
    }

    /// Applies the change to a copy of its config entry. Returns its name, and the copy unless no source is left.
    pub(crate) fn apply(
        &self,
        entries: &ConfigEntries,
        feature_level: u32,
    ) -> Result<(String, Option<Arc<ConfigEntry>>), Invalid> {
        let erases_others = feature_level < SINGLE_INTENTION_LEVEL;
        let name = self.destination(entries).ok_or_else(|| match self {
            Self::Update(intention) => Invalid(format!("Cannot modify non-existent intention: '{}'", intention.id)),
            Self::DeleteById(id) => Invalid(format!("Cannot delete non-existent intention: '{id}'")),
            _ => Invalid("Name is required".to_owned()),
        })?;
        let empty = || ServiceIntentions { name: name.to_owned(), ..ServiceIntentions::default() };
        let mut entry = entries.service_intentions(name).map_or_else(empty, Clone::clone);

        let is_named = |source: &Source, name: &str| source.peer.is_empty() && source.name == name;
        match self {
            Self::Put(intention) => {
                let old = entry.sources.iter_mut().find(|source| is_named(source, &intention.source_name));
                let old_meta = old.as_ref().map(|old| &old.legacy_meta);
                ensure!(
                    intention.meta.is_empty() || intention.meta == entry.meta || old_meta == Some(&intention.meta),
                    "Meta must not be specified, or should be unchanged during an update."
                );
                let mut source = intention.source();
                source.forget_id();
                match old {
                    Some(old) => *old = source.into(),
                    None => entry.sources.push(source.into()),
                }
                if erases_others {
                    entry.forget_ids();
                }
            }
            Self::Create(intention) => entry.sources.push(intention.source().into()),
            Self::Update(intention) => {
                ensure!(
                    intention.destination_name == entry.name,
                    "Cannot modify Destination partition/namespace/name for an intention once it exists."
                );
                for old in entry.sources.iter_mut().filter(|source| source.legacy_id == intention.id) {
                    *old = Source { legacy_create_time: old.legacy_create_time.clone(), ..intention.source() }.into();
                }
            }
            Self::Delete { source: name, .. } => {
                let count = entry.sources.len();
                entry.sources.retain(|source| !is_named(source, name));
                if erases_others && entry.sources.len() < count {
                    entry.forget_ids();
                }
            }
            Self::DeleteById(id) => entry.sources.retain(|source| source.legacy_id != *id),
        }

        entry.normalize();
        if entry.sources.is_empty() {
            return Ok((entry.name, None));
        }
        ensure!(!entry.name.is_empty(), "Name is required");
        entry.validate_after(entries.valid_intentions(name))?;
        Ok((entry.name.clone(), Some(Arc::new(ConfigEntry::ServiceIntentions(Box::new(entry))))))
    }
}
