//! What a directory owns: objects by patterns of their kinds and names, and keys by their prefixes.

use super::object::Kind;
use std::collections::BTreeSet;
use std::ops::Bound::{Included, Unbounded};

/// Why a pattern or a prefix is refused.
#[derive(Debug, thiserror::Error)]
pub(super) enum ScopeError {
    #[error("{0:?} is no pattern: write KIND/NAME, where each part may end in *")]
    Syntax(String),
    #[error("the pattern {0:?} matches no kind; keys belong to the prefix of their keys document")]
    NoKind(String),
    #[error("the prefix {0:?} must end in /, and have no control characters")]
    Prefix(String),
    #[error("the prefixes {0:?} and {1:?} overlap; give each key one owner")]
    Overlap(String, String),
}

/// The objects that pruning may delete.
#[derive(Debug, Default)]
pub(super) struct Scope {
    /// Pairs of patterns: one for an object's kind, and one for its name.
    patterns: Vec<(String, String)>,
    /// The owned key prefixes. No prefix begins with another.
    prefixes: BTreeSet<String>,
}

impl Scope {
    pub(super) fn add_pattern(&mut self, pattern: &str) -> Result<(), ScopeError> {
        let is_valid = |part: &str| !part.is_empty() && !part.strip_suffix('*').unwrap_or(part).contains('*');
        let parts = pattern.split_once('/').filter(|(kind, name)| is_valid(kind) && is_valid(name));
        let (kind, name) = parts.ok_or_else(|| ScopeError::Syntax(pattern.to_owned()))?;
        if !Kind::documents().any(|known| matches(kind, known.as_str())) {
            return Err(ScopeError::NoKind(pattern.to_owned()));
        }
        self.patterns.push((kind.to_owned(), name.to_owned()));
        Ok(())
    }

    /// Adds a key prefix, and returns it without its leading slash. `/` therefore stands for all keys.
    pub(super) fn add_prefix<'a>(&mut self, written: &'a str) -> Result<&'a str, ScopeError> {
        if !written.ends_with('/') || written.contains(char::is_control) {
            return Err(ScopeError::Prefix(written.to_owned()));
        }
        let prefix = written.strip_prefix('/').unwrap_or(written);
        let longer = self.prefixes.range::<str, _>((Included(prefix), Unbounded)).next();
        let longer = longer.map(String::as_str).filter(|other| other.starts_with(prefix));
        if let Some(other) = self.prefix_of(prefix).or(longer) {
            return Err(ScopeError::Overlap(other.to_owned(), prefix.to_owned()));
        }
        self.prefixes.insert(prefix.to_owned());
        Ok(prefix)
    }

    pub(super) fn prefixes(&self) -> impl Iterator<Item = &str> {
        self.prefixes.iter().map(String::as_str)
    }

    /// The prefix that owns a key.
    pub(super) fn prefix_of(&self, key: &str) -> Option<&str> {
        let previous = self.prefixes.range::<str, _>((Unbounded, Included(key))).next_back();
        previous.map(String::as_str).filter(|prefix| key.starts_with(prefix))
    }

    pub(super) const fn has_patterns(&self) -> bool {
        !self.patterns.is_empty()
    }

    pub(super) fn owns(&self, kind: Kind, name: &str) -> bool {
        if kind == Kind::Key {
            return self.prefix_of(name).is_some();
        }
        self.patterns.iter().any(|pattern| matches(&pattern.0, kind.as_str()) && matches(&pattern.1, name))
    }

    /// Whether a pattern owns any objects of this kind.
    pub(super) fn owns_kind(&self, kind: Kind) -> bool {
        self.patterns.iter().any(|pattern| matches(&pattern.0, kind.as_str()))
    }
}

fn matches(part: &str, text: &str) -> bool {
    part.strip_suffix('*').map_or(part == text, |start| text.starts_with(start))
}
