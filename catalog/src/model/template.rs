//! Filling in the strings of a prepared query: the part of HashiCorp's interpolation language that queries are written in.
//!
//! `${name.full}` is the name that is asked for, `${name.prefix}` the template's own, `${name.suffix}` what follows that,
//! `${match(N)}` the Nth group of the template's regular expression (empty where there is none), `${agent.segment}` the
//! segment of the agent that was asked, which is always empty here. `$${` stands for `${`.

use super::prepared::{PreparedQuery, ServiceQuery, Template};
use regex_lite::{Regex, RegexBuilder};
use std::fmt;

/// Maximum size in bytes of a template's compiled regular expression, which is compiled again for each look-up.
const REGEXP_MAX: usize = 64 << 10;
/// Maximum number of groups in an expression: matching takes memory for each group at each position.
const GROUPS_MAX: usize = 32;

/// Why a query cannot be filled in. The texts are Consul's.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TemplateError {
    /// The regular expression is invalid or too large.
    Regexp(String),
    /// A string of `Service` has invalid syntax.
    Format {
        /// The string.
        text: String,
        /// The string's position in `Service`, such as `.Tags[0]`.
        path: String,
        /// What is wrong with it.
        cause: String,
    },
    /// A string of `Service` refers to an unknown variable or function.
    Evaluation {
        /// The string.
        text: String,
        /// The string's position in `Service`, such as `.Tags[0]`.
        path: String,
        /// The message that names the unknown variable or function.
        cause: String,
    },
}

impl fmt::Display for TemplateError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Regexp(cause) => write!(f, "Bad Regexp: {cause}"),
            Self::Format { text, path, cause } => write!(f, "Bad format '{text}' in Service{path}: {cause}"),
            Self::Evaluation { text, path, cause } => {
                write!(f, "Bad evaluation for '{text}' in Service{path}: {cause}")
            }
        }
    }
}

impl std::error::Error for TemplateError {}

impl PreparedQuery {
    /// A copy of the query, with its template, if any, filled in from `name`. Errors do not depend on `name`.
    pub fn rendered(&self, name: &str) -> Result<Self, TemplateError> {
        let mut query = self.clone();
        if !self.is_template() {
            return Ok(query);
        }

        let template = &self.template;
        let variables = Variables::new(template, &self.name, name)?;
        for (path, text) in strings(&mut query.service) {
            let filled =
                interpolate(text, |expression| variables.evaluate(expression)).map_err(|bad| bad.at(text, path))?;
            *text = filled;
        }
        if template.remove_empty_tags {
            query.service.tags.retain(|tag| !tag.is_empty());
        }
        Ok(query)
    }
}

/// The strings of a query that are interpolated, each with its path for error messages, such as `.Tags[0]`.
fn strings(service: &mut ServiceQuery) -> Vec<(String, &mut String)> {
    let ServiceQuery {
        service,
        failover,
        only_passing: _,
        ignore_checks,
        near,
        tags,
        node_meta,
        service_meta,
        connect: _,
    } = service;

    let mut found = vec![(".Service".to_owned(), service), (".Near".to_owned(), near)];
    let lists =
        [(".Failover.Datacenters", &mut failover.datacenters), (".IgnoreCheckIDs", ignore_checks), (".Tags", tags)];
    for (path, list) in lists {
        found.extend(list.iter_mut().enumerate().map(|(at, text)| (format!("{path}[{at}]"), text)));
    }
    for (at, target) in failover.targets.iter_mut().enumerate() {
        let path = format!(".Failover.Targets[{at}]");
        found.push((format!("{path}.Peer"), &mut target.peer));
        found.push((format!("{path}.Datacenter"), &mut target.datacenter));
    }
    for (path, map) in [(".NodeMeta", node_meta), (".ServiceMeta", service_meta)] {
        found.extend(map.iter_mut().map(|(key, text)| (format!("{path}[{key}]"), text)));
    }

    found
}

/// What is wrong with a text that is to be filled in. The texts are Consul's.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum InterpolationError {
    /// The text has invalid syntax.
    Format(String),
    /// The text refers to an unknown variable or function.
    Evaluation(String),
}

impl fmt::Display for InterpolationError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (Self::Format(cause) | Self::Evaluation(cause)) = self;
        f.write_str(cause)
    }
}

impl std::error::Error for InterpolationError {}

/// Replaces each `${…}` in a text by the value of its expression. `$${` stands for a literal `${`.
pub fn interpolate<'w>(
    text: &str,
    word: impl Fn(&str) -> Result<&'w str, InterpolationError>,
) -> Result<String, InterpolationError> {
    let mut filled = String::with_capacity(text.len());
    let mut rest = text;
    while let Some(at) = rest.find("${") {
        let before = &rest[..at];
        let after = &rest[at + 2..];
        if let Some(before) = before.strip_suffix('$') {
            filled.push_str(before);
            filled.push_str("${");
            rest = after;
            continue;
        }
        filled.push_str(before);

        let end = after.find('}').ok_or_else(|| {
            InterpolationError::Format(format!(
                "parse error at {}: expected \"}}\" but found end of string",
                position(text)
            ))
        })?;
        let expression = after[..end].trim();
        let before = &text[..text.len() - after.trim_start().len()];
        filled.push_str(word(expression).map_err(|bad| match bad {
            InterpolationError::Evaluation(cause) => {
                InterpolationError::Evaluation(format!("{}: {cause}", position(before)))
            }
            bad => bad,
        })?);
        rest = &after[end + 1..];
    }

    filled.push_str(rest);
    Ok(filled)
}

/// The line and column at the end of this text.
fn position(before: &str) -> String {
    let (line, rest) = before.split('\n').enumerate().last().unwrap_or_default();
    format!("{}:{}", line + 1, rest.chars().count() + 1)
}

impl InterpolationError {
    fn at(self, text: &str, path: String) -> TemplateError {
        let text = text.to_owned();
        match self {
            Self::Format(cause) => TemplateError::Format { text, path, cause },
            Self::Evaluation(cause) => TemplateError::Evaluation { text, path, cause },
        }
    }
}

/// The values of a template's variables.
struct Variables<'a> {
    name: &'a str,
    prefix: &'a str,
    groups: Vec<&'a str>,
}

impl<'a> Variables<'a> {
    fn new(template: &Template, prefix: &'a str, name: &'a str) -> Result<Self, TemplateError> {
        let mut groups = Vec::new();
        if !template.regexp.is_empty() {
            let compiled: Result<Regex, _> = RegexBuilder::new(&template.regexp).size_limit(REGEXP_MAX).build();
            let regexp = compiled.map_err(|bad| TemplateError::Regexp(bad.to_string()))?;
            if regexp.captures_len() > GROUPS_MAX + 1 {
                return Err(TemplateError::Regexp(format!("it has more than {GROUPS_MAX} groups")));
            }
            let found = regexp.captures(name);
            groups.extend(
                found.iter().flat_map(|found| found.iter()).map(|group| group.map_or("", |group| group.as_str())),
            );
        }
        Ok(Self { name, prefix, groups })
    }

    fn evaluate(&self, expression: &str) -> Result<&str, InterpolationError> {
        match expression {
            "name.full" => Ok(self.name),
            "name.prefix" => Ok(self.prefix),
            "name.suffix" => Ok(match self.name.get(..self.prefix.len()) {
                Some(start) if start.eq_ignore_ascii_case(self.prefix) => &self.name[self.prefix.len()..],
                _ => self.name,
            }),
            "agent.segment" => Ok(""),
            "" => Err(InterpolationError::Format("expected an expression between ${ and }".to_owned())),
            other => match other.strip_suffix(')').and_then(|call| call.split_once('(')) {
                Some((function, argument)) if function.trim() == "match" => {
                    let number = argument.trim().parse::<i64>();
                    let number = number.map_err(|_bad| {
                        InterpolationError::Format(format!("match takes a number, got {argument:?}"))
                    })?;
                    let group = usize::try_from(number).ok().and_then(|number| self.groups.get(number));
                    Ok(group.copied().unwrap_or_default())
                }
                Some((function, _)) => {
                    Err(InterpolationError::Evaluation(format!("unknown function called: {}", function.trim())))
                }
                None => Err(InterpolationError::Evaluation(format!("unknown variable accessed: {other}"))),
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(text: &str, expected: &str) {
        let template =
            Template { prefix_match: true, regexp: "^geo-(.*?)-([^-]+)(x)?$".to_owned(), remove_empty_tags: true };
        let service = ServiceQuery { service: text.to_owned(), ..ServiceQuery::default() };
        let query = PreparedQuery { name: "Geo-".to_owned(), template, service, ..PreparedQuery::default() };
        let found = match query.rendered("geo-db-v1") {
            Ok(query) => query.service.service,
            Err(bad) => bad.to_string(),
        };
        assert_eq!(found, expected, "{text}");
    }

    #[test]
    fn strings_are_filled_in_from_the_name() {
        check("plain $ {} $5", "plain $ {} $5");
        check("${name.full}|${name.prefix}|${ name.suffix }", "geo-db-v1|Geo-|db-v1");
        check("${match(0)}|${match(1)}|${match( 2 )}|${match(3)}|${match(9)}|${match(-1)}", "geo-db-v1|db|v1|||");
        check("a${agent.segment}b", "ab");
        check("$${name.full} $$${name.full} ${match(1)}", "${name.full} $${name.full} db");
        check(
            "${name.full",
            "Bad format '${name.full' in Service.Service: parse error at 1:12: expected \"}\" but found end of string",
        );
        check("${}", "Bad format '${}' in Service.Service: expected an expression between ${ and }");
        check("${match(x)}", "Bad format '${match(x)}' in Service.Service: match takes a number, got \"x\"");
        check(
            "${lower(x)}",
            "Bad evaluation for '${lower(x)}' in Service.Service: 1:3: unknown function called: lower",
        );
        check("${nope}", "Bad evaluation for '${nope}' in Service.Service: 1:3: unknown variable accessed: nope");
        check(
            "a\nb${ nope}",
            "Bad evaluation for 'a\nb${ nope}' in Service.Service: 2:5: unknown variable accessed: nope",
        );
    }

    #[test]
    fn every_string_of_the_service_is_filled_in() {
        let word = || "${name.suffix}".to_owned();
        let mut query = PreparedQuery {
            name: "p-".to_owned(),
            template: Template { prefix_match: true, regexp: String::new(), remove_empty_tags: true },
            ..PreparedQuery::default()
        };
        query.service = ServiceQuery {
            service: word(),
            near: word(),
            tags: vec!["${match(1)}".to_owned(), word()],
            ignore_checks: vec![word()],
            node_meta: [("${name.suffix}".to_owned(), word())].into(),
            service_meta: [("k".to_owned(), word())].into(),
            ..ServiceQuery::default()
        };
        query.service.failover.datacenters = vec![word()];
        let service = query.rendered("p-x").expect("sound").service;
        assert_eq!((&*service.service, &*service.near, &*service.tags), ("x", "x", &["x".to_owned()][..]));
        assert_eq!((&*service.ignore_checks[0], &*service.failover.datacenters[0]), ("x", "x"));
        assert_eq!(service.node_meta["${name.suffix}"], "x", "keys stay as they are");
        assert_eq!(service.service_meta["k"], "x");
        query.template = Template { prefix_match: true, regexp: "(".to_owned(), remove_empty_tags: false };
        assert!(query.rendered("p-x").expect_err("no expression").to_string().starts_with("Bad Regexp: "));
        query.template =
            Template { prefix_match: true, regexp: "((a{999}){999}){999}".to_owned(), remove_empty_tags: false };
        assert!(query.rendered("p-x").expect_err("too large").to_string().starts_with("Bad Regexp: "));
        query.template = Template::default();
        assert_eq!(query.rendered("p-x").expect("no template").service.service, "${name.suffix}");
    }
}
