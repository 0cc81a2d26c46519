//! Decides which connections and requests a service accepts. What cannot be enforced is denied.

use super::matcher::{Matcher, RegexError};
use super::path::interpretations_for;
use http::request;
use lictor_catalog::mesh::{Intention, WILDCARD};
use lictor_mesh::Intentions;
use std::collections::HashMap;

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Denial {
    #[error("an intention denies it")]
    Intention,
    #[error("no intention allows it, and the default is to deny")]
    Default,
    #[error("its intention has permissions for HTTP, but the service's protocol is tcp")]
    NotHttp,
    #[error("the service might read the path as one that is not allowed")]
    AmbiguousPath,
    #[error(transparent)]
    Regex(RegexError),
}

type Decision = Result<(), Denial>;

enum Rule {
    Fixed(Decision),
    /// HTTP permissions, of which the first that matches decides.
    Permissions(Vec<(Matcher, Decision)>),
}

impl Rule {
    fn new(intention: &Intention) -> Self {
        let decide = |action: &str| if action == "allow" { Ok(()) } else { Err(Denial::Intention) };
        if intention.permissions.is_empty() {
            return Self::Fixed(decide(&intention.action));
        }
        let permissions = intention.permissions.iter().map(|permission| {
            let matcher = Matcher::of_permission(permission.http.clone().unwrap_or_default())?;
            let decision = decide(&permission.action);
            Ok((if decision.is_ok() { matcher } else { matcher.into_denial() }, decision))
        });
        permissions
            .collect::<Result<_, _>>()
            .map_or_else(|error| Self::Fixed(Err(Denial::Regex(error))), Self::Permissions)
    }
}

/// The intentions of one destination, with their conditions compiled.
pub(super) struct Policy {
    /// The rules, by source service or `*`.
    rules: HashMap<String, Rule>,
    default: Decision,
}

impl Policy {
    /// Maximum length, in bytes, of a path with escapes, dots or parameters. It bounds the memory of its
    /// interpretations.
    const AMBIGUOUS_PATH_MAX: usize = 8 << 10;

    pub(super) fn new(intentions: &Intentions) -> Self {
        Self {
            rules: intentions
                .by_source
                .iter()
                .map(|intention| (intention.source_name.clone(), Rule::new(intention)))
                .collect(),
            default: if intentions.allows_by_default { Ok(()) } else { Err(Denial::Default) },
        }
    }

    /// Warnings about the intentions that deny everything because they cannot be enforced.
    pub(super) fn problems(&self) -> impl Iterator<Item = String> {
        self.rules.iter().filter_map(|(source, rule)| match rule {
            Rule::Fixed(Err(Denial::Regex(error))) => Some(format!("all requests from {source:?} are denied: {error}")),
            _ => None,
        })
    }

    /// Whether a denial is deliberate: it comes from an enforceable intention that names exactly this source.
    pub(super) fn is_intended(&self, source: &str, denial: &Denial) -> bool {
        self.rules.contains_key(source) && !matches!(denial, Denial::NotHttp | Denial::Regex(_))
    }

    fn rule(&self, source: &str) -> Option<&Rule> {
        self.rules.get(source).or_else(|| self.rules.get(WILDCARD))
    }

    pub(super) fn authorize_connection(&self, source: &str) -> Decision {
        match self.rule(source) {
            Some(Rule::Fixed(decision)) => decision.clone(),
            Some(Rule::Permissions(_)) => Err(Denial::NotHttp),
            None => self.default.clone(),
        }
    }

    /// Authorizes an HTTP request. `head` must be normalized already, exactly as the service will receive it.
    pub(super) fn authorize_request(&self, source: &str, head: &request::Parts) -> Decision {
        let Some(Rule::Permissions(permissions)) = self.rule(source) else { return self.authorize_connection(source) };
        let decide = |matches: &dyn Fn(&Matcher) -> bool| {
            permissions.iter().find(|(matcher, _)| matches(matcher)).map_or(&self.default, |(_, decision)| decision)
        };
        decide(&|matcher| matcher.matches(head)).clone()?;
        let matchers = permissions.iter().map(|(matcher, _)| matcher);
        let interpretations =
            interpretations_for(head.uri.path(), matchers, Self::AMBIGUOUS_PATH_MAX).ok_or(Denial::AmbiguousPath)?;
        let is_allowed = |path: &String| decide(&|matcher| matcher.matches_interpretation(head, path)).is_ok();
        if interpretations.iter().all(is_allowed) { Ok(()) } else { Err(Denial::AmbiguousPath) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mesh::fixtures::{document, head};
    use serde_json::{Value, json};

    fn policy(intentions: Value, allows_by_default: bool) -> Policy {
        Policy::new(&Intentions::new(document(intentions), allows_by_default))
    }

    fn permissions(permissions: Value, allows_by_default: bool) -> Policy {
        policy(json!([{"SourceName": "web", "Permissions": permissions}]), allows_by_default)
    }

    #[test]
    fn the_highest_precedence_decides_alone() {
        let intentions = json!([
            {"SourceName": "old", "Action": "allow", "Precedence": 6},
            {"SourceName": "*", "Action": "deny", "Precedence": 8},
            {"SourceName": "web", "Action": "allow", "Precedence": 9},
            {"SourceName": "far", "SourcePeer": "other", "Action": "allow", "Precedence": 9},
        ]);
        let policy = policy(intentions, true);
        assert_eq!(policy.authorize_connection("web"), Ok(()));
        for source in ["old", "far", "WEB"] {
            assert_eq!(policy.authorize_connection(source), Err(Denial::Intention), "{source}");
        }
    }

    #[test]
    fn the_default_decides_what_nothing_matches() {
        for (allows, expected) in [(true, Ok(())), (false, Err(Denial::Default))] {
            let policy = permissions(json!([{"Action": "allow", "HTTP": {"Methods": ["GET"]}}]), allows);
            assert_eq!(policy.authorize_connection("other"), expected);
            assert_eq!(policy.authorize_request("web", &head("PUT /")), expected);
            assert_eq!(policy.authorize_request("web", &head("GET /")), Ok(()));
            assert_eq!(policy.authorize_connection("web"), Err(Denial::NotHttp));
        }
    }

    #[test]
    fn a_path_is_allowed_only_in_all_its_readings() {
        let denying = permissions(json!([{"Action": "deny", "HTTP": {"PathPrefix": "/admin/"}}]), true);
        for path in ["//admin/", "/admin%2F..%2Fx", "/x%2f..%2fadmin/", "/x/..;/admin/", "/admin;a/", "/x/../admin/"] {
            assert_eq!(
                denying.authorize_request("web", &head(&format!("GET {path}"))),
                Err(Denial::AmbiguousPath),
                "{path}"
            );
        }
        let escaped = permissions(json!([{"Action": "deny", "HTTP": {"PathPrefix": "/a%40b"}}]), true);
        assert_eq!(escaped.authorize_request("web", &head("GET /a@b")), Err(Denial::AmbiguousPath));
        let allowing = permissions(json!([{"Action": "allow", "HTTP": {"PathPrefix": "/my%20files/"}}]), false);
        assert_eq!(allowing.authorize_request("web", &head("GET /my%20files/a%2Fb//c;d")), Ok(()));
        assert_eq!(allowing.authorize_request("web", &head("GET /my%20files/..%2Fx")), Err(Denial::AmbiguousPath));
        let long = format!("GET /my%20files/{}", "a".repeat(Policy::AMBIGUOUS_PATH_MAX));
        assert_eq!(allowing.authorize_request("web", &head(&long)), Err(Denial::AmbiguousPath));
    }

    #[test]
    fn what_cannot_be_enforced_is_denied_and_reported() {
        let jwt = json!({"Providers": [{"Name": "issuer"}]});
        let other_path = json!({"Action": "allow", "HTTP": {"PathExact": "/other"}});
        for policy in [
            policy(json!([{"SourceName": "web", "Action": "allow", "JWT": jwt}]), true),
            policy(json!([{"SourceName": "*", "Permissions": [other_path], "JWT": jwt}]), true),
            permissions(json!([{"Action": "allow", "HTTP": {"PathPrefix": "/"}, "JWT": jwt}]), true),
        ] {
            assert_eq!(policy.authorize_request("web", &head("GET /")), Err(Denial::Intention));
        }
        let policy = permissions(json!([{"Action": "deny", "HTTP": {"PathRegex": "/\\p{Greek}"}}]), true);
        assert!(matches!(policy.authorize_request("web", &head("GET /")), Err(Denial::Regex(_))));
        assert_eq!(policy.problems().count(), 1);
    }
}
