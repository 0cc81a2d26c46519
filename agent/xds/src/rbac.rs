//! Intentions as Envoy's RBAC rules.
//!
//! The rules always list what is allowed, so that anything unforeseen is denied.

use crate::generator::non_default;
use crate::path_patterns;
use crate::proto::core::StringMatcher;
use crate::proto::rbac::{
    Authenticated, PathMatcher, Permission, PermissionSet, Policy, Principal, PrincipalSet, Rules,
};
use crate::routes::header_matchers;
use lictor_catalog::mesh::{self, HeaderMatch, HttpPermission, Intention, WILDCARD};
use lictor_mesh::{Intentions, Roots};

const ALLOW: i32 = 0;

/// Converts intentions to RBAC rules. HTTP permissions become a denial if `is_http` is false or a regex is invalid.
pub(crate) fn rules(intentions: &Intentions, roots: &Roots, is_http: bool) -> Rules {
    let allowed = |intention: &Intention| match &*intention.permissions {
        [] => intention.allows_connection().then(any).into_iter().collect(),
        permissions if is_http && invalid_regex(intention).is_none() => {
            allowed_requests(permissions, intentions.allows_by_default)
        }
        _ => Vec::new(),
    };

    let (wildcard, named): (Vec<_>, Vec<_>) =
        intentions.by_source.iter().partition(|intention| intention.source_name == WILDCARD);
    let mut policies: Vec<_> = named
        .iter()
        .map(|intention| (intention.source_name.as_str(), source(roots, &intention.source_name), allowed(intention)))
        .collect();

    let unnamed =
        policies.iter().map(|(_, named, _)| Principal { not_id: Some(named.clone().into()), ..Default::default() });
    let ids = [source(roots, WILDCARD)].into_iter().chain(unnamed).collect();
    let permissions = match wildcard.first() {
        Some(intention) => allowed(intention),
        None => intentions.allows_by_default.then(any).into_iter().collect(),
    };
    policies.push((WILDCARD, Principal { and_ids: Some(PrincipalSet { ids }), ..Default::default() }, permissions));

    let policies = policies.into_iter().filter(|(.., permissions)| !permissions.is_empty());
    let policies = policies.map(|(name, principal, permissions)| {
        (format!("consul-intentions-{name}"), Policy { permissions, principals: vec![principal] })
    });
    Rules { action: ALLOW, policies: policies.collect() }
}

pub(crate) fn regexes(intention: &Intention) -> impl Iterator<Item = &String> {
    let conditions = intention.permissions.iter().filter_map(|permission| permission.http.as_ref());
    let all = conditions.flat_map(|http| http.header.iter().map(|header| &header.regex).chain([&http.path_regex]));
    all.filter(|regex| !regex.is_empty())
}

/// The first regular expression that does not compile. Envoy would reject all intentions of the service because of it.
pub(crate) fn invalid_regex(intention: &Intention) -> Option<&String> {
    regexes(intention).find(|regex| regex_lite::Regex::new(regex).is_err())
}

/// The principal that matches the certificates of a service in any datacenter.
fn source(roots: &Roots, service: &str) -> Principal {
    // The service's name is percent-encoded, so the dot is the only special character, and `*` cannot occur.
    let id = roots.spiffe_id(WILDCARD, if service == WILDCARD { "" } else { service });
    let regex = id.replace('.', r"\.").replace(WILDCARD, "[^/]+");
    let regex = if service == WILDCARD { format!("^{regex}[^/]+$") } else { format!("^{regex}$") };
    let authenticated = Some(Authenticated { principal_name: Some(StringMatcher::regex(regex)) });
    Principal { authenticated, ..Principal::default() }
}

/// The requests that are allowed, as alternatives. The first permission that matches decides, so each excludes the
/// denials before it.
fn allowed_requests(permissions: &[mesh::Permission], allows_by_default: bool) -> Vec<Permission> {
    let mut allowed = Vec::new();
    let mut not_denied = Vec::new();
    for permission in permissions {
        if permission.action == "allow" {
            allowed.push(all([&not_denied[..], &[permission.http.as_ref().map_or_else(any, permitted)]].concat()));
        } else {
            not_denied.push(not(permission.http.as_ref().map_or_else(any, denied)));
        }
    }
    allowed.extend(allows_by_default.then(|| all(not_denied)));
    allowed
}

/// Matches the requests that a permission allows, except for paths that a service might decode to a different path.
fn permitted(http: &HttpPermission) -> Permission {
    let mut rules = Vec::new();
    if let Some(path) = path_matcher(http).filter(|path| path.prefix.as_deref() != Some("/")) {
        rules.push(has_path(path));
        rules.push(not(matches_path(path_patterns::with_dot_segment())));
        rules.extend(non_default(&*http.path_regex).map(path_patterns::unambiguous).map(matches_path));
    }
    rules.extend(has_headers(&http.header, &http.methods));
    all(rules)
}

/// Matches the requests that a permission denies, in every spelling of the path.
fn denied(http: &HttpPermission) -> Permission {
    let mut rules = Vec::new();
    if let Some(path) = path_matcher(http) {
        let spellings = match (&path.exact, &path.prefix) {
            (Some(exact), _) => path_patterns::spellings_of_exact(exact),
            (_, Some(prefix)) => path_patterns::spellings_of_prefix(prefix),
            _ => path_patterns::spellings_of_regex(&http.path_regex),
        };
        let paths = vec![has_path(path), matches_path(spellings), matches_path(path_patterns::with_dot_segment())];
        rules.push(any_of(paths));
    }

    for header in &http.header {
        if header.invert {
            rules.push(inverted(header));
        } else {
            rules.extend(has_headers(&[in_any_line(header).unwrap_or_else(|| header.clone())], &[]));
        }
    }
    rules.extend(has_headers(&[], &http.methods));
    all(rules)
}

/// Matches an inverted header condition of a denial. Envoy's own inversion does not match a missing header, and it
/// joins repeated lines by commas, so that one matching line would hide the others.
fn inverted(header: &HeaderMatch) -> Permission {
    let mut rules = vec![not(all(has_headers(&[HeaderMatch { invert: false, ..header.clone() }], &[])))];
    let is_partial =
        [&header.prefix, &header.suffix, &header.contains, &header.regex].iter().any(|text| !text.is_empty());
    if is_partial && !header.name.starts_with(':') {
        let regex = r"\C*,(?:[^ ]\C*)?".to_owned();
        rules.extend(has_headers(&[HeaderMatch { name: header.name.clone(), regex, ..HeaderMatch::default() }], &[]));
    }
    any_of(rules)
}

fn path_matcher(http: &HttpPermission) -> Option<StringMatcher> {
    let exact = non_default(http.path_exact.clone()).map(StringMatcher::equal_to);
    let regex = non_default(http.path_regex.clone()).map(StringMatcher::regex);
    let prefix = non_default(StringMatcher { prefix: non_default(http.path_prefix.clone()), ..Default::default() });
    exact.or(regex).or(prefix)
}

fn has_path(path: StringMatcher) -> Permission {
    Permission { url_path: Some(PathMatcher { path: Some(path) }), ..Permission::default() }
}

fn matches_path(regex: String) -> Permission {
    has_path(StringMatcher::regex(regex))
}

fn has_headers(headers: &[HeaderMatch], methods: &[String]) -> Vec<Permission> {
    let matchers = header_matchers(headers, methods).into_iter();
    matchers.map(|header| Permission { header: Some(header), ..Permission::default() }).collect()
}

/// Rewrites a condition to match any line of a repeated header. Envoy 1.36 joins the lines by commas, so a second line
/// would otherwise evade a denial.
fn in_any_line(header: &HeaderMatch) -> Option<HeaderMatch> {
    let HeaderMatch { name, exact, prefix, suffix, regex, .. } = header;
    let literal = |text| format!("(?{}:{})", if header.ignore_case { "i" } else { "" }, regex_lite::escape(text));
    if name.starts_with(':') {
        return None;
    }

    let line = if !exact.is_empty() {
        literal(exact)
    } else if !prefix.is_empty() {
        literal(prefix) + r"\C*"
    } else if !suffix.is_empty() {
        r"\C*".to_owned() + &literal(suffix)
    } else if regex.ends_with(r"\$") {
        regex.trim_start_matches('^').to_owned()
    } else {
        non_default(regex.trim_start_matches('^').trim_end_matches('$').to_owned())?
    };
    Some(HeaderMatch { name: name.clone(), regex: format!(r"(?:\C*,)?(?:{line})(?:,\C*)?"), ..HeaderMatch::default() })
}

fn any() -> Permission {
    Permission { any: Some(true), ..Permission::default() }
}

fn not(rule: Permission) -> Permission {
    Permission { not_rule: Some(rule.into()), ..Permission::default() }
}

fn any_of(rules: Vec<Permission>) -> Permission {
    Permission { or_rules: Some(PermissionSet { rules }), ..Permission::default() }
}

fn all(mut rules: Vec<Permission>) -> Permission {
    match rules.len() {
        0 | 1 => rules.pop().unwrap_or_else(any),
        _ => Permission { and_rules: Some(PermissionSet { rules }), ..Permission::default() },
    }
}
