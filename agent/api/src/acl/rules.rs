//! Parses the rules of a policy, in HCL or JSON.

use lictor_catalog::acl::{Level, Resource, Rule};
use lictor_config as config;
use serde_json::{Map, Value};

/// Why a text is not a valid policy. The messages are Consul's wherever clients may match on them.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RulesError {
    #[error("Failed to parse ACL rules: {0}")]
    Syntax(String),
    #[error("Failed to parse ACL rules: there are no rules about {0:?}; known are {known}", known = known())]
    Kind(String),
    #[error("Failed to parse ACL rules: a rule for {kind} has no {field:?}, only policy{more}", more = if kind.starts_with("service") { " and intentions" } else { "" })]
    Field { kind: String, field: String },
    #[error("Failed to parse ACL rules: {0} takes {1}")]
    Shape(String, &'static str),
    #[error("Invalid {0} policy: {1:?}")]
    Word(&'static str, String),
    /// A named rule has an invalid level. The message prints the rule as Consul's Go struct.
    #[error("Invalid {kind} policy: &acl.{rule}{{{named}:{name:?}, Policy:{level:?}}}: use read, write or deny")]
    Named { kind: String, rule: &'static str, named: &'static str, name: String, level: String },
    #[error(
        "Invalid service intentions policy: &acl.ServiceRule{{Name:{name:?}, Intentions:{level:?}}}: use read, write or deny"
    )]
    Intentions { name: String, level: String },
}

fn known() -> String {
    let words = Resource::ALL.into_iter().filter(|resource| *resource != Resource::Intention);
    let words = words.map(|resource| {
        if resource.has_names() { format!("{0}, {0}_prefix", resource.word()) } else { resource.word().to_owned() }
    });
    words.collect::<Vec<_>>().join(", ")
}

/// Reads the rules of a policy, as [`Rules::parse`] does.
///
/// # Errors
/// [`RulesError`], at the first mistake.
pub fn parse(text: &str) -> Result<Vec<Rule>, RulesError> {
    Rules::parse(text).map(|parsed| parsed.rules)
}

/// Keywords that Consul's community edition ignores. They come from other editions, releases and Consul's guides.
const IGNORED_WORDS: [&str; 5] = ["coordinate", "identity", "namespace", "partition", "sentinel"];

/// A parsed policy.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Rules {
    pub rules: Vec<Rule>,
    pub ignored: Vec<Ignored>,
}

/// A part of a policy that grants and denies nothing.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Ignored {
    #[error("the {0:?} rules are ignored, as by Consul's community edition: they grant and deny nothing")]
    Kind(String),
    #[error("{field:?} in the {kind:?} rules is ignored, as by Consul's community edition")]
    Field { kind: String, field: String },
}

impl Rules {
    /// Reads a new policy. A word that no edition of Consul knows is refused: misspelt, it would protect nothing.
    pub fn parse(text: &str) -> Result<Self, RulesError> {
        let tree = config::file::parse_once(text).map_err(|error| RulesError::Syntax(error.to_string()))?;
        let parsed = Self::from_tree(&tree)?;
        let is_ignored_word = |word: &str| IGNORED_WORDS.contains(&word.to_lowercase().trim_end_matches("_prefix"));
        for ignored in &parsed.ignored {
            match ignored.clone() {
                Ignored::Kind(kind) if !is_ignored_word(&kind) => return Err(RulesError::Kind(kind)),
                Ignored::Field { kind, field } if !is_ignored_word(&field) => {
                    return Err(RulesError::Field { kind, field });
                }
                Ignored::Kind(_) | Ignored::Field { .. } => {}
            }
        }
        Ok(parsed)
    }

    /// Reads a policy that Consul has stored, as Consul does: unknown words are ignored, and of a key that is written
    /// twice the last one applies.
    pub fn parse_stored(text: &str) -> Result<Self, RulesError> {
        let (mut tree, _tolerated) =
            config::file::parse_policy(text).map_err(|error| RulesError::Syntax(error.to_string()))?;
        // Releases that did not know these words took any value for them.
        let is_valid = |value: &Value| value.as_str().and_then(|word| level_of(Resource::Mesh, word)).is_some();
        tree.retain(|kind, value| !matches!(kind.as_str(), "mesh" | "peering") || is_valid(value));
        for blocks in tree.values_mut() {
            match blocks {
                Value::Array(blocks) => blocks.iter_mut().for_each(label_by_field),
                block => label_by_field(block),
            }
        }
        Self::from_tree(&tree)
    }

    fn from_tree(tree: &Map<String, Value>) -> Result<Self, RulesError> {
        let mut parsed = Self::default();
        for (kind, value) in tree {
            let lower = kind.to_lowercase();
            let (word, prefix) = lower.strip_suffix("_prefix").map_or((lower.as_str(), false), |word| (word, true));
            let resource = Resource::named(word).filter(|resource| *resource != Resource::Intention);
            match resource.filter(|resource| resource.has_names() || !prefix) {
                Some(resource) if resource.has_names() => {
                    let blocks = config::file::labelled(value)
                        .ok_or_else(|| RulesError::Shape(kind.clone(), "a name and a block: { policy = \"read\" }"))?;
                    for (name, body) in blocks {
                        parsed.add_block(kind, resource, prefix, name, body)?;
                    }
                }
                Some(resource) => {
                    written_once(tree, word)?;
                    let level =
                        value.as_str().ok_or_else(|| RulesError::Shape(kind.clone(), "a text: read, write or deny"))?;
                    // An empty level means that there is no rule.
                    if !level.is_empty() {
                        let known = level_of(resource, level);
                        let level = known.ok_or_else(|| RulesError::Word(resource.word(), level.to_owned()))?;
                        parsed.rules.push(Rule::exact(resource, "", level));
                    }
                }
                None => parsed.ignored.push(Ignored::Kind(kind.clone())),
            }
        }
        Ok(parsed)
    }

    /// Adds the rule of one block such as `service "web" { … }`, and a service's `intentions` rule.
    fn add_block(
        &mut self,
        kind: &str,
        resource: Resource,
        prefix: bool,
        name: &str,
        body: &Map<String, Value>,
    ) -> Result<(), RulesError> {
        ["policy", "intentions"].into_iter().try_for_each(|field| written_once(body, field))?;

        let mut level = "";
        let mut intentions = "";
        for (field, value) in body {
            let text = value.as_str().unwrap_or_default();
            match field.to_lowercase().as_str() {
                "policy" => level = text,
                "intentions" if resource == Resource::Service => intentions = text,
                _ => self.ignored.push(Ignored::Field { kind: kind.to_owned(), field: field.clone() }),
            }
        }

        let known = level_of(resource, level);
        let level = known.ok_or_else(|| match self.ignored.last() {
            // The block has no `policy`, so the unknown field is probably a misspelling of it.
            Some(Ignored::Field { field, .. }) if level.is_empty() && body.contains_key(field) => {
                RulesError::Field { kind: kind.to_owned(), field: field.clone() }
            }
            _ => {
                let (rule, named) = consul_names(resource);
                RulesError::Named { kind: kind.to_owned(), rule, named, name: name.to_owned(), level: level.to_owned() }
            }
        })?;
        self.rules.push(Rule { resource, name: name.to_owned(), prefix, level });

        if !intentions.is_empty() {
            let known = level_of(Resource::Intention, intentions);
            let level =
                known.ok_or_else(|| RulesError::Intentions { name: name.to_owned(), level: intentions.to_owned() })?;
            self.rules.push(Rule { resource: Resource::Intention, name: name.to_owned(), prefix, level });
        }
        Ok(())
    }
}

/// Parses an access level such as `read`. `list` is valid only for keys.
fn level_of(resource: Resource, word: &str) -> Option<Level> {
    Level::named(word).filter(|level| *level != Level::List || resource == Resource::Key)
}

/// Consul reads `key { policy = "read" }`, which lacks its name, as a rule for the key `policy`.
fn label_by_field(block: &mut Value) {
    if block["policy"].is_string() {
        *block = serde_json::json!({"policy": block.take()});
    }
}

/// Refuses a key that is written twice in different case. Consul takes the last, but a map does not show which that
/// was.
fn written_once(map: &Map<String, Value>, word: &str) -> Result<(), RulesError> {
    match map.keys().filter(|key| key.to_lowercase() == word).count() {
        0 | 1 => Ok(()),
        _ => Err(RulesError::Syntax(format!("{word} is written twice, in different case"))),
    }
}

/// The Go type of a rule and the field that holds its name, as Consul's error messages print them.
const fn consul_names(resource: Resource) -> (&'static str, &'static str) {
    match resource {
        Resource::Agent => ("AgentRule", "Node"),
        Resource::Event => ("EventRule", "Event"),
        Resource::Key => ("KeyRule", "Prefix"),
        Resource::Node => ("NodeRule", "Name"),
        Resource::Query => ("PreparedQueryRule", "Prefix"),
        Resource::Session => ("SessionRule", "Node"),
        _ => ("ServiceRule", "Name"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(text: &str, expected: &[&str]) {
        let rules = parse(text).expect(text);
        assert_eq!(rules.iter().map(ToString::to_string).collect::<Vec<_>>(), expected, "{text}");
    }

    #[test]
    fn rules_are_read_in_both_languages() {
        check("", &[]);
        check(r#"acl = "read" operator = """#, &[r#"acl = "read""#]);
        let key = r#"key "a" { policy = "write" }"#;
        check(r#"key "a" { policy = "WRITE" } # a comment"#, &[key]);
        check(r#"{"key": {"a": {"policy": "write"}}}"#, &[key]);
        check(
            r#"node "a" { policy = "read" } node "a" { policy = "deny" }"#,
            &[r#"node "a" { policy = "read" }"#, r#"node "a" { policy = "deny" }"#],
        );
        check(
            r#"service_prefix "" { policy = "deny" intentions = "read" }"#,
            &[
                r#"service_prefix "" { policy = "deny" }"#,
                r#"service_prefix "" { policy = "read" intentions = "read" }"#,
            ],
        );
        for resource in Resource::ALL {
            let rule = Rule::every(resource, Level::Write);
            assert!(parse(&rule.to_string()).expect("its own text").contains(&rule), "{rule}");
        }
    }

    #[test]
    fn rules_of_other_editions_grant_nothing() {
        let text = r#"partition "a" { namespace_prefix "" { acl = "write" } } coordinate = "write"
            namespace_prefix "" { key_prefix "" { policy = "write" } } Node "a" { Policy = "read" sentinel { code = "" } }"#;
        let Rules { rules, ignored } = Rules::parse(text).expect("accepted");
        assert_eq!(rules, [Rule::exact(Resource::Node, "a", Level::Read)]);
        assert_eq!(ignored.len(), 4, "{ignored:?}");
        for near in ["keys", "key_prefx", "namespaces", "service_prefixes"] {
            assert_eq!(parse(&format!(r#"{near} "" {{ policy = "deny" }}"#)), Err(RulesError::Kind(near.to_owned())));
        }
    }

    #[test]
    fn a_stored_policy_means_what_it_meant_to_consul() {
        let text = r#"keys "" { policy = "write" } key "a" { policy = "write" policy = "deny" colour = "red" }"#;
        let Rules { rules, ignored } = Rules::parse_stored(text).expect("accepted");
        assert_eq!(rules, [Rule::exact(Resource::Key, "a", Level::Deny)]);
        assert_eq!(ignored.len(), 2, "{ignored:?}");
        for (text, key) in [
            (r#"{"key": {"a,}": {"policy": "deny",},},}}"#, "a,}"),
            (r#"key { policy = "deny" } mesh = "list" peering { policy = "read" }"#, "policy"),
        ] {
            assert_eq!(Rules::parse_stored(text).expect(text).rules, [Rule::exact(Resource::Key, key, Level::Deny)]);
            assert!(parse(text).is_err(), "{text}");
        }
        for text in [r#"key "" { policy = "write" Policy = "deny" }"#, r#"operator = "write" Operator = "read""#] {
            assert!(Rules::parse_stored(text).is_err() && parse(text).is_err(), "{text}");
        }
    }

    #[test]
    fn what_would_protect_nothing_is_refused() {
        let refused = |text: &str| parse(text).expect_err(text).to_string();
        assert_eq!(refused(r#"acl = "list""#), r#"Invalid acl policy: "list""#);
        assert!(refused(r#"key "a" { }"#).starts_with(r#"Invalid key policy: &acl.KeyRule{Prefix:"a", Policy:""}"#));
        assert!(refused(r#"service "a" { policy = "list" }"#).starts_with("Invalid service policy: &acl.ServiceRule{"));
        assert!(
            refused(r#"cake "a" { policy = "read" }"#)
                .contains(r#"no rules about "cake"; known are acl, agent, agent_prefix"#)
        );
        assert!(refused("acl_prefix = \"read\"").contains("no rules about"));
        assert!(refused(r#"key "a" { policy = "read" colour = "red" }"#).ends_with(r#"has no "colour", only policy"#));
        assert!(refused(r#"key "a" { policy = "read" policy = "write" }"#).contains("policy is written twice"));
        assert!(refused(r#"acl = "read" acl = "write""#).contains("acl is written twice"));
        for text in
            ["key = \"read\"", "acl { policy = \"read\" }", "[]", "7", "some words", "key \"a\" {", "{\"key\": 7}"]
        {
            assert!(refused(text).starts_with("Failed to parse ACL rules: "), "{text}");
        }
    }
}
