//! `service-intentions`.

use super::ROW_WEIGHT;
use crate::cost::weight;
use crate::mesh::document::{META_VALUE_MAX, count_set, meta_problems, validate_methods, validate_path};
use crate::mesh::{HeaderMatch, Invalid, Meta, WILDCARD};
use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::sync::Arc;

/// Maximum number of sources of one destination. Single writes would otherwise let an entry grow without limit.
const SOURCES_MAX: usize = 10_000;

/// The only type of source.
const SOURCE_TYPE: &str = "consul";

document! {
    /// The intentions of one destination service, or of all (`*`): which sources may connect to it.
    ServiceIntentions {
        name: String = "Name",
        /// By precedence, the highest first. Versions of an entry share the sources that have not changed.
        sources: Vec<Arc<Source>> = "Sources",
        jwt: Option<JwtRequirement> = "JWT" omitempty,
        meta: Meta = "Meta" omitempty,
    }

    /// The rule for one source. The `Legacy` fields belong to intentions that were created with an ID.
    Source {
        name: String = "Name",
        /// `allow` or `deny`; empty if there are permissions.
        action: String = "Action" omitempty,
        permissions: Vec<Permission> = "Permissions" omitempty,
        precedence: i64 = "Precedence",
        legacy_id: String = "LegacyID" omitempty,
        source_type: String = "Type",
        description: String = "Description" omitempty,
        legacy_meta: Meta = "LegacyMeta" omitempty,
        legacy_create_time: String = "LegacyCreateTime" omitempty,
        legacy_update_time: String = "LegacyUpdateTime" omitempty,
        peer: String = "Peer" omitempty,
    }

    /// A rule for single requests. The first one that matches decides.
    Permission {
        action: String = "Action",
        http: Option<HttpPermission> = "HTTP" omitempty,
        jwt: Option<JwtRequirement> = "JWT" omitempty,
    }

    /// Conditions that must all hold.
    HttpPermission {
        path_exact: String = "PathExact" omitempty,
        path_prefix: String = "PathPrefix" omitempty,
        path_regex: String = "PathRegex" omitempty,
        header: Vec<HeaderMatch> = "Header" omitempty,
        methods: Vec<String> = "Methods" omitempty,
    }

    /// Requests must carry a token from one of these providers.
    JwtRequirement {
        providers: Vec<JwtProviderReference> = "Providers" omitempty,
    }

    /// A `jwt-provider` entry, and the claims that its tokens must have.
    JwtProviderReference {
        name: String = "Name" omitempty,
        verify_claims: Vec<JwtClaim> = "VerifyClaims" omitempty,
    }

    /// A required claim.
    JwtClaim {
        path: Vec<String> = "Path" omitempty,
        value: String = "Value" omitempty,
    }
}

impl ServiceIntentions {
    /// Whether any source has rules for single requests.
    pub(crate) fn has_permissions(&self) -> bool {
        self.sources.iter().any(|source| !source.permissions.is_empty())
    }

    /// Clears the legacy IDs, times and metadata of all sources. A write of the whole entry does this.
    pub fn forget_ids(&mut self) {
        self.sources
            .iter_mut()
            .filter(|source| source.has_legacy_fields())
            .map(Arc::make_mut)
            .for_each(Source::forget_id);
    }

    /// The names of the JWT providers that it requires anywhere.
    pub(in crate::mesh) fn providers(&self) -> impl Iterator<Item = &str> {
        self.sources.iter().flat_map(|source| source.providers()).chain(self.jwt.iter().flat_map(JwtRequirement::names))
    }

    pub(in crate::mesh) fn normalize(&mut self) {
        let highest = if self.name == WILDCARD { 6 } else { 9 };
        for source in self.sources.iter_mut().filter(|source| !source.is_normal(highest)).map(Arc::make_mut) {
            source.precedence = source.precedence_below(highest);
            if source.source_type.is_empty() {
                SOURCE_TYPE.clone_into(&mut source.source_type);
            }
            let rules = source.permissions.iter_mut().filter_map(|permission| permission.http.as_mut());
            rules.flat_map(|http| &mut http.methods).for_each(|method| method.make_ascii_uppercase());
        }
        self.sources.sort_by_key(|source| Reverse(source.precedence));
    }

    /// The read cost (`cost::weight`) of the entry's fields other than `sources`.
    pub(super) fn head_weight(&self) -> usize {
        weight(&(&self.name, &self.meta, &self.jwt))
    }

    /// What `sources` add to the entry's [read cost](super::ConfigEntry::weight). Each one also repeats `head_weight`.
    pub(in crate::mesh) fn weight_of(&self, sources: &[Arc<Source>]) -> usize {
        let repeated = sources.len().saturating_mul(ROW_WEIGHT + self.head_weight());
        sources.iter().map(weight).fold(repeated, usize::saturating_add)
    }

    /// The sources that were removed since the version `old`, and those that were added. A source counts as unchanged
    /// only if both versions share its `Arc`. `None` if any other field has changed.
    pub(in crate::mesh) fn changes_since<'a>(&'a self, old: &'a Self) -> Option<[&'a [Arc<Source>]; 2]> {
        if (&self.name, &self.jwt, &self.meta) != (&old.name, &old.jwt, &old.meta) {
            return None;
        }

        let is_shared = |(old, new): &(&Arc<Source>, &Arc<Source>)| Arc::ptr_eq(old, new);
        let start = old.sources.iter().zip(&self.sources).take_while(is_shared).count();
        let rests = [&old.sources[start..], &self.sources[start..]];
        let shared_end = rests[0].iter().rev().zip(rests[1].iter().rev()).take_while(is_shared).count();
        Some(rests.map(|rest| &rest[..rest.len() - shared_end]))
    }

    /// As [`Self::validate`], but much faster if at most one source was added since the validated version `valid`.
    pub(in crate::mesh) fn validate_after(&self, valid: Option<&Self>) -> Result<(), Invalid> {
        let is_valid = |added: &Arc<Source>| {
            let twins = self.sources.iter().filter(|source| source.name == added.name && source.peer == added.peer);
            added.validate(&self.name).is_ok() && !added.providers().any(str::is_empty) && twins.count() == 1
        };
        match valid.and_then(|valid| self.changes_since(valid)) {
            Some([_, added @ ([] | [_])])
                if (1..=SOURCES_MAX).contains(&self.sources.len()) && added.iter().all(is_valid) =>
            {
                Ok(())
            }
            _ => self.validate(),
        }
    }

    pub(in crate::mesh) fn validate(&self) -> Result<(), Invalid> {
        validate_wildcard("Name", &self.name)?;
        ensure!(!self.providers().any(str::is_empty), "JWT provider name is required");
        ensure!(!self.sources.is_empty(), "At least one source is required");
        ensure!(self.sources.len() <= SOURCES_MAX, "a destination has at most {SOURCES_MAX} sources; use a wildcard");
        let mut seen = BTreeSet::new();
        for (at, source) in self.sources.iter().enumerate() {
            source.validate(&self.name).map_err(|e| e.after(format!("Sources[{at}].")))?;
            let Source { name, peer, .. } = &**source;
            if !seen.insert((peer, name)) {
                let peer = if peer.is_empty() { String::new() } else { format!("peer({peer:?}) ") };
                return Err(Invalid(format!("Sources[{at}] defines {peer}{name:?} more than once")));
            }
        }
        Ok(())
    }
}

impl JwtRequirement {
    fn names(&self) -> impl Iterator<Item = &str> {
        self.providers.iter().map(|provider| &*provider.name)
    }
}

impl Source {
    fn providers(&self) -> impl Iterator<Item = &str> {
        self.permissions.iter().flat_map(|permission| &permission.jwt).flat_map(JwtRequirement::names)
    }

    pub(in crate::mesh) fn forget_id(&mut self) {
        (self.legacy_id, self.legacy_create_time, self.legacy_update_time) = Default::default();
        self.legacy_meta.clear();
    }

    fn has_legacy_fields(&self) -> bool {
        let texts = [&self.legacy_id, &self.legacy_create_time, &self.legacy_update_time];
        count_set(&texts) > 0 || !self.legacy_meta.is_empty()
    }

    fn precedence_below(&self, highest: i64) -> i64 {
        highest - i64::from(self.name == WILDCARD)
    }

    /// Whether [`ServiceIntentions::normalize`] leaves it as it is.
    fn is_normal(&self, highest: i64) -> bool {
        let mut methods =
            self.permissions.iter().flat_map(|permission| &permission.http).flat_map(|http| &http.methods);
        self.precedence == self.precedence_below(highest)
            && !self.source_type.is_empty()
            && !methods.any(|method| method.bytes().any(|byte| byte.is_ascii_lowercase()))
    }

    fn validate(&self, destination: &str) -> Result<(), Invalid> {
        ensure!(!self.name.is_empty(), "Name is required");
        validate_wildcard("Name", &self.name)?;
        ensure!(!self.peer.contains(WILDCARD), "Peer: cannot use wildcard '*' in peer");
        ensure!(self.description.len() <= META_VALUE_MAX, "Description exceeds maximum length {META_VALUE_MAX}");
        if let Some(problem) = meta_problems(&self.legacy_meta).pop() {
            return Err(Invalid(problem));
        }

        if self.permissions.is_empty() {
            validate_action(&self.action)?;
        } else {
            ensure!(self.action.is_empty(), "Action must be omitted if Permissions are specified");
            ensure!(
                destination != WILDCARD,
                "Permissions cannot be specified on intentions with wildcarded destinations"
            );
        }

        ensure!(self.source_type == SOURCE_TYPE, "Type must be set to 'consul'");
        for (at, permission) in self.permissions.iter().enumerate() {
            permission.validate().map_err(|e| e.after(format!("Permissions[{at}].")))?;
        }
        Ok(())
    }
}

impl Permission {
    fn validate(&self) -> Result<(), Invalid> {
        validate_action(&self.action)?;
        let http = self.http.as_ref().ok_or_else(|| Invalid("HTTP is required".to_owned()))?;
        validate_path("HTTP.PathExact", &http.path_exact)?;
        validate_path("HTTP.PathPrefix", &http.path_prefix)?;
        let paths = count_set(&[&http.path_exact, &http.path_prefix, &http.path_regex]);
        ensure!(paths <= 1, "HTTP should only contain at most one of PathExact, PathPrefix, or PathRegex");

        for (at, header) in http.header.iter().enumerate() {
            ensure!(!header.name.is_empty(), "HTTP.Header[{at}] missing required Name field");
            ensure!(
                header.conditions() == 1,
                "HTTP.Header[{at}] should only contain one of Present, Exact, Prefix, Suffix, Contains, or Regex"
            );
            ensure!(
                !header.ignore_case || !header.present && header.regex.is_empty(),
                "HTTP.Header[{at}] should set one of Exact, Prefix, Suffix, or Contains when using IgnoreCase"
            );
        }

        validate_methods(&http.methods).map_err(|e| e.after("HTTP."))?;
        ensure!(paths + http.header.len() + http.methods.len() > 0, "HTTP should not be empty");
        Ok(())
    }
}

pub(in crate::mesh) fn validate_action(action: &str) -> Result<(), Invalid> {
    ensure!(matches!(action, "allow" | "deny"), "Action must be set to 'allow' or 'deny'");
    Ok(())
}

pub(in crate::mesh) fn validate_wildcard(key: &str, name: &str) -> Result<(), Invalid> {
    ensure!(
        name == WILDCARD || !name.contains('*'),
        "{key}: wildcard character '*' cannot be used with partial values"
    );
    Ok(())
}
