//! The language of rules: HCL or JSON, as policies have them.

use lictor_catalog::acl::{Level, Resource, Rule};
use lictor_config as config;
use serde_json::{Map, Value};

/// Why a text is no policy. Texts as Consul has them, as far as clients may look for them.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadRules {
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
    /// The rule is shown as Consul shows it.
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

/// Reads the rules of a policy.
///
/// # Errors
/// [`BadRules`], at the first mistake.
pub fn parse(text: &str) -> Result<Vec<Rule>, BadRules> {
    let tree = config::file::parse_once(text).map_err(BadRules::Syntax)?;
    let mut rules = Vec::new();
    for (kind, value) in &tree {
        let (word, prefix) = kind.strip_suffix("_prefix").map_or((kind.as_str(), false), |word| (word, true));
        let resource = Resource::named(word).filter(|resource| *resource != Resource::Intention);
        match resource.filter(|resource| resource.has_names() || !prefix) {
            Some(resource) if resource.has_names() => {
                let blocks = config::file::labelled(value)
                    .ok_or_else(|| BadRules::Shape(kind.clone(), "a name and a block: { policy = \"read\" }"))?;
                for (name, body) in blocks {
                    rules.extend(rule_of(kind, resource, prefix, name, body)?);
                }
            }
            Some(resource) => {
                let level =
                    value.as_str().ok_or_else(|| BadRules::Shape(kind.clone(), "a text: read, write or deny"))?;
                // An empty one counts as none.
                if !level.is_empty() {
                    let known = Level::named(level).filter(|level| *level != Level::List);
                    let level = known.ok_or_else(|| BadRules::Word(resource.word(), level.to_owned()))?;
                    rules.push(Rule::exact(resource, "", level));
                }
            }
            None => return Err(BadRules::Kind(kind.clone())),
        }
    }
    Ok(rules)
}

/// The rule in one block, and for services the one about intentions.
fn rule_of(
    kind: &str,
    resource: Resource,
    prefix: bool,
    name: &str,
    body: &Map<String, Value>,
) -> Result<Vec<Rule>, BadRules> {
    let of_service = resource == Resource::Service;
    if let Some(field) = body.keys().find(|field| *field != "policy" && !(of_service && *field == "intentions")) {
        return Err(BadRules::Field { kind: kind.to_owned(), field: field.clone() });
    }
    let text = |field: &str| body.get(field).and_then(Value::as_str).unwrap_or_default();
    let level = text("policy");
    let known = Level::named(level).filter(|level| *level != Level::List || resource == Resource::Key);
    let level = known.ok_or_else(|| {
        let (rule, named) = in_consul(resource);
        BadRules::Named { kind: kind.to_owned(), rule, named, name: name.to_owned(), level: level.to_owned() }
    })?;
    let mut rules = vec![Rule { resource, name: name.to_owned(), prefix, level }];
    let intentions = text("intentions");
    if !intentions.is_empty() {
        let known = Level::named(intentions).filter(|level| *level != Level::List);
        let level =
            known.ok_or_else(|| BadRules::Intentions { name: name.to_owned(), level: intentions.to_owned() })?;
        rules.push(Rule { resource: Resource::Intention, name: name.to_owned(), prefix, level });
    }
    Ok(rules)
}

/// What Consul's messages call a rule, and its name.
const fn in_consul(resource: Resource) -> (&'static str, &'static str) {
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
