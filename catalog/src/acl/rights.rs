//! The rules of a token, merged and sorted for fast lookups.
//!
//! Of rules with equal names, the highest [`Level`] applies. A rule for the exact name takes precedence, then the one
//! with the longest prefix. The order of the rules does not matter.

use super::{Access, Authorizer, Level, Resource, Rule};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// What a token may do.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Rights {
    /// The default policy: whether to allow what no rule matches. It never applies to the `acl` resource.
    open: bool,
    /// The rules for exact names. Like `prefixes`, they are sorted by resource and name.
    exact: Vec<Entry>,
    prefixes: Vec<Entry>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
struct Entry {
    resource: Resource,
    name: Box<str>,
    level: Level,
}

impl Rights {
    /// Whether the default policy is `allow`.
    pub const fn is_open(&self) -> bool {
        self.open
    }

    /// The only service that the token may register, apart from its sidecar proxy; `None` unless there is exactly one.
    pub fn own_service(&self) -> Option<&str> {
        let writes = |entry: &&Entry| entry.resource == Resource::Service && entry.level == Level::Write;
        if self.prefixes.iter().any(|entry| writes(&entry)) {
            return None;
        }
        let mut names = self.exact.iter().filter(writes).map(|entry| &*entry.name);
        let first = names.next()?;
        names.all(|name| name.strip_prefix(first) == Some("-sidecar-proxy")).then_some(first)
    }

    /// Merges rules. `open` is the default policy: whether to allow what no rule matches.
    pub fn new<'a>(open: bool, rules: impl IntoIterator<Item = &'a Rule>) -> Self {
        let mut merged: [BTreeMap<(Resource, &str), Level>; 2] = Default::default();
        for rule in rules {
            let level = merged[usize::from(rule.prefix)].entry((rule.resource, &rule.name)).or_insert(rule.level);
            *level = rule.level.max(*level);
        }
        let [exact, prefixes] = merged.map(|mut merged| {
            // Reading a service implies reading its intentions, unless a rule for them says otherwise.
            let services: Vec<_> = merged
                .iter()
                .filter(|((of, _), _)| *of == Resource::Service)
                .map(|((_, name), level)| (*name, *level))
                .collect();
            for (name, level) in services {
                let implied = if level.allows(Access::Read) { Level::Read } else { Level::Deny };
                merged.entry((Resource::Intention, name)).or_insert(implied);
            }
            let entry =
                |((resource, name), level): ((Resource, &str), Level)| Entry { resource, name: name.into(), level };
            merged.into_iter().map(entry).collect()
        });
        Self { open, exact, prefixes }
    }

    /// The rule that applies to the named resource, if any. Rules with equal names are merged, with the highest level.
    pub fn decisive(&self, resource: Resource, name: &str) -> Option<Rule> {
        let (entry, prefix) = self.entry(resource, name)?;
        Some(Rule { resource: entry.resource, name: entry.name.to_string(), prefix, level: entry.level })
    }

    /// Whether some name of this resource may be read.
    pub fn reads_any(&self, resource: Resource) -> bool {
        self.decisions(resource, Access::Read).any(|allowed| allowed)
    }

    /// Whether every name of this resource may be read.
    pub fn reads_all(&self, resource: Resource) -> bool {
        self.decisions(resource, Access::Read).all(|allowed| allowed)
    }

    /// Whether each rule for `resource` allows `access`, and finally whether a name without a rule has that access.
    fn decisions(&self, resource: Resource, access: Access) -> impl Iterator<Item = bool> {
        let rest = self.longest_prefix(resource, "").map_or(self.open, |entry| entry.level.allows(access));
        self.entries_of(resource).map(move |entry| entry.level.allows(access)).chain([rest])
    }

    /// The entry that applies to the named resource, and whether it is a prefix rule.
    fn entry(&self, resource: Resource, name: &str) -> Option<(&Entry, bool)> {
        let own = position(&self.exact, resource, name).ok().and_then(|at| self.exact.get(at));
        let found = own.map(|entry| (entry, false)).or_else(|| Some((self.longest_prefix(resource, name)?, true)));
        found.or_else(|| match resource {
            Resource::Mesh | Resource::Peering => self.entry(Resource::Operator, ""),
            _ => None,
        })
    }

    /// The entry with the longest prefix of this name.
    fn longest_prefix(&self, resource: Resource, name: &str) -> Option<&Entry> {
        let mut rest = name;
        loop {
            let end = position(&self.prefixes, resource, rest).map_or_else(|end| end, |at| at + 1);
            let last = self.prefixes.get(end.checked_sub(1)?).filter(|entry| entry.resource == resource)?;
            if rest.starts_with(&*last.name) {
                return Some(last);
            }
            // Any earlier entry that is a prefix of the name is also a prefix of this entry, so continue with their
            // common prefix.
            let common = rest.bytes().zip(last.name.bytes()).take_while(|(a, b)| a == b).count();
            rest = &rest[..rest.floor_char_boundary(common)];
        }
    }

    /// All entries for `resource`, both exact and prefix rules.
    fn entries_of(&self, resource: Resource) -> impl Iterator<Item = &Entry> {
        self.exact.iter().chain(&self.prefixes).filter(move |entry| entry.resource == resource)
    }

    /// Whether a whole subtree is writable: the prefix must be, and no rule below it may grant less.
    fn allows_below(&self, resource: Resource, prefix: &str) -> bool {
        let writes = |level: Level| level.allows(Access::Write);
        let below = self.entries_of(resource).filter(|entry| entry.name.starts_with(prefix));
        self.longest_prefix(resource, prefix).map_or(self.open, |entry| writes(entry.level))
            && below.map(|entry| entry.level).all(writes)
    }

    /// Decides for the destination `*`: reading needs access to any one service's intentions, writing to those of all.
    fn allows_for_all(&self, access: Access) -> bool {
        let mut each = self.decisions(Resource::Intention, access);
        if access == Access::Read { each.any(|allowed| allowed) } else { each.all(|allowed| allowed) }
    }
}

/// The position of the entry with this name, or where it would be inserted.
fn position(entries: &[Entry], resource: Resource, name: &str) -> Result<usize, usize> {
    entries.binary_search_by(|entry| (entry.resource, &*entry.name).cmp(&(resource, name)))
}

impl Authorizer for Rights {
    fn allows(&self, access: Access, resource: Resource, name: &str) -> bool {
        if access == Access::WriteBelow {
            return self.allows_below(resource, name);
        }
        if resource == Resource::Intention && name == "*" {
            return self.allows_for_all(access);
        }
        let decided = self.entry(resource, name).map(|(entry, _)| entry.level.allows(access));
        decided.unwrap_or(self.open && resource != Resource::Acl)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rule(text: &str) -> Rule {
        let [kind, name, level] = text.split(' ').collect::<Vec<_>>()[..] else { panic!("{text}") };
        let (word, prefix) = kind.strip_suffix('*').map_or((kind, false), |word| (word, true));
        let resource = Resource::named(word).expect(text);
        let level = Level::named(level).expect(text);
        Rule { resource, name: name.trim_matches('-').to_owned(), prefix, level }
    }

    #[track_caller]
    fn check(open: bool, rules: &[&str], asked: &str, expected: bool) {
        let rules: Vec<Rule> = rules.iter().map(|text| rule(text)).collect();
        let [kind, name, access] = asked.split(' ').collect::<Vec<_>>()[..] else { panic!("{asked}") };
        let access = match access {
            "read" => Access::Read,
            "list" => Access::List,
            "write" => Access::Write,
            _ => Access::WriteBelow,
        };
        let allowed =
            Rights::new(open, &rules).allows(access, Resource::named(kind).expect(asked), name.trim_matches('-'));
        assert_eq!(allowed, expected, "{rules:?}: {asked}");
    }

    #[test]
    fn the_most_exact_rule_counts() {
        let rules = ["key* a deny", "key* a/b write", "key a/b/c read", "key* a/bc deny"];
        check(true, &rules, "key a/b/c write", false);
        check(true, &rules, "key a/b/c read", true);
        check(true, &rules, "key a/b/cd write", true);
        check(true, &rules, "key a/bcd read", false);
        check(true, &rules, "key a/bé write", true);
        check(true, &rules, "key a/a read", false);
        check(true, &rules, "key b write", true);
        check(false, &rules, "key b read", false);
    }

    #[test]
    fn the_rule_that_decides_is_named() {
        let rules = ["key* a read", "key* a write", "key a/b deny", "operator - read"].map(rule);
        let rights = Rights::new(false, &rules);
        let decisive = |resource, name| rights.decisive(resource, name).map(|rule| rule.to_string());
        assert_eq!(decisive(Resource::Key, "a/b").as_deref(), Some(r#"key "a/b" { policy = "deny" }"#));
        assert_eq!(decisive(Resource::Key, "ab").as_deref(), Some(r#"key_prefix "a" { policy = "write" }"#));
        assert_eq!(decisive(Resource::Mesh, "").as_deref(), Some(r#"operator = "read""#));
        assert_eq!(decisive(Resource::Key, "b"), None);
    }

    #[test]
    fn equal_names_are_merged_and_deny_wins() {
        check(false, &["node a write", "node a read"], "node a write", true);
        check(false, &["node a write", "node a deny"], "node a read", false);
        check(false, &["node* a write", "node a deny"], "node ab write", true);
    }

    #[test]
    fn some_have_a_rule_by_another() {
        check(true, &[], "acl - read", false);
        check(false, &["operator - write"], "mesh - write", true);
        check(false, &["operator - write", "mesh - read"], "mesh - write", false);
        check(false, &["service web write"], "intention web read", true);
        check(false, &["service web write"], "intention web write", false);
        check(true, &["service web deny"], "intention web read", false);
        check(false, &["service web read", "intention web write"], "intention web write", true);
        check(false, &["service web read"], "intention * read", true);
        check(true, &["service web read"], "intention * write", false);
    }

    #[test]
    fn a_whole_prefix_needs_all_that_a_rule_could_be_about() {
        check(false, &["key* a/ write"], "key a/ below", true);
        check(false, &["key* a/ write"], "key a below", false);
        check(false, &["key* a/ write", "key a/none deny"], "key a/ below", false);
        check(false, &["key* a write", "key* a/keep read"], "key a/ below", false);
        check(true, &[], "key - below", true);
        check(true, &["key* secret deny"], "key - below", false);
    }
}
