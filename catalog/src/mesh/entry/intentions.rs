//! `service-intentions`.

use crate::mesh::document::{META_VALUE_MAX, count_set, meta_problems, validate_methods, validate_path};
use crate::mesh::{HeaderMatch, Invalid, Meta, WILDCARD};
use std::cmp::Reverse;
use std::collections::BTreeSet;

/// Maximum number of sources of one destination. Single writes would otherwise let an entry grow without limit.
const SOURCES_MAX: usize = 10_000;

/// The only type of source.
const SOURCE_TYPE: &str = "consul";

document! {
    /// Which services may connect to the one that it is named after, or to any (`*`).
    ServiceIntentions {
        name: String = "Name",
        /// By precedence, the highest first.
        sources: Vec<Source> = "Sources",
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

    /// Drops the IDs and times of sources, as each write that does not go by ID does.
    pub fn forget_ids(&mut self) {
        for source in &mut self.sources {
            (source.legacy_id, source.legacy_create_time, source.legacy_update_time) = Default::default();
            source.legacy_meta.clear();
        }
    }

    /// The names of the JWT providers that it requires anywhere.
    pub(in crate::mesh) fn providers(&self) -> impl Iterator<Item = &str> {
        let permissions = self.sources.iter().flat_map(|source| &source.permissions);
        let requirements = permissions.filter_map(|permission| permission.jwt.as_ref()).chain(&self.jwt);
        requirements.flat_map(|jwt| &jwt.providers).map(|provider| &*provider.name)
    }

    pub(in crate::mesh) fn normalize(&mut self) {
        let highest = if self.name == WILDCARD { 6 } else { 9 };
        for source in &mut self.sources {
            source.precedence = highest - i64::from(source.name == WILDCARD);
            if source.source_type.is_empty() {
                SOURCE_TYPE.clone_into(&mut source.source_type);
            }
            let rules = source.permissions.iter_mut().filter_map(|permission| permission.http.as_mut());
            rules.flat_map(|http| &mut http.methods).for_each(|method| method.make_ascii_uppercase());
        }
        self.sources.sort_by_key(|source| Reverse(source.precedence));
    }

    pub(in crate::mesh) fn validate(&self) -> Result<(), Invalid> {
        validate_wildcard("Name", &self.name)?;
        ensure!(!self.providers().any(str::is_empty), "JWT provider name is required");
        ensure!(!self.sources.is_empty(), "At least one source is required");
        ensure!(self.sources.len() <= SOURCES_MAX, "a destination has at most {SOURCES_MAX} sources; use a wildcard");
        let mut seen = BTreeSet::new();
        for (at, source) in self.sources.iter().enumerate() {
            source.validate(&self.name).map_err(|e| e.after(format!("Sources[{at}].")))?;
            let Source { name, peer, .. } = source;
            if !seen.insert((peer, name)) {
                let peer = if peer.is_empty() { String::new() } else { format!("peer({peer:?}) ") };
                return Err(Invalid(format!("Sources[{at}] defines {peer}{name:?} more than once")));
            }
        }
        Ok(())
    }
}

impl Source {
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
