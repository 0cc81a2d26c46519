//! ACL rules and their parts.

use serde::{Deserialize, Serialize};
use std::fmt;

/// The kinds of resources that rules apply to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Resource {
    /// Tokens, policies, roles, and backups, which hold them.
    Acl,
    /// An agent, by the name of its node.
    Agent,
    /// User events, by name.
    Event,
    /// Intentions, by their destination service.
    Intention,
    /// Keys.
    Key,
    /// The gossip keys.
    Keyring,
    /// The settings of the mesh.
    Mesh,
    /// Nodes, their own checks and their coordinates.
    Node,
    /// Operator tasks, such as managing the servers.
    Operator,
    /// Links to other clusters.
    Peering,
    /// Prepared queries, by name.
    Query,
    /// Services, by name.
    Service,
    /// Sessions, by the name of their node.
    Session,
}

impl Resource {
    /// Every resource, sorted by keyword.
    pub const ALL: [Self; 13] = [
        Self::Acl,
        Self::Agent,
        Self::Event,
        Self::Intention,
        Self::Key,
        Self::Keyring,
        Self::Mesh,
        Self::Node,
        Self::Operator,
        Self::Peering,
        Self::Query,
        Self::Service,
        Self::Session,
    ];

    /// The resource's keyword in rules and messages.
    pub const fn word(self) -> &'static str {
        match self {
            Self::Acl => "acl",
            Self::Agent => "agent",
            Self::Event => "event",
            Self::Intention => "intention",
            Self::Key => "key",
            Self::Keyring => "keyring",
            Self::Mesh => "mesh",
            Self::Node => "node",
            Self::Operator => "operator",
            Self::Peering => "peering",
            Self::Query => "query",
            Self::Service => "service",
            Self::Session => "session",
        }
    }

    /// The resource with this keyword.
    pub fn named(word: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|resource| resource.word() == word)
    }

    /// Whether rules for this kind of resource take a name, as `service "web"` does.
    pub const fn has_names(self) -> bool {
        !matches!(self, Self::Acl | Self::Keyring | Self::Mesh | Self::Operator | Self::Peering)
    }
}

/// What may be done with a resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Access {
    /// Reading the resource.
    Read,
    /// Listing the keys under a prefix.
    List,
    /// Changing the resource.
    Write,
    /// Changing all resources under a name prefix, including those that do not exist yet.
    WriteBelow,
}

impl Access {
    /// The keyword for this access in rules and messages.
    pub const fn word(self) -> &'static str {
        match self {
            Self::Read => "read",
            Self::List => "list",
            Self::Write | Self::WriteBelow => "write",
        }
    }
}

/// The access that a rule grants. Of two rules for the same resource, the higher level applies.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Level {
    /// Allows reading.
    Read,
    /// Allows reading, and listing keys.
    List,
    /// Allows every access.
    Write,
    /// Denies every access.
    Deny,
}

impl Level {
    /// The level with this keyword, ignoring case.
    pub fn named(word: &str) -> Option<Self> {
        [Self::Read, Self::List, Self::Write, Self::Deny]
            .into_iter()
            .find(|level| word.eq_ignore_ascii_case(level.word()))
    }

    /// The level's keyword in rules.
    pub(crate) const fn word(self) -> &'static str {
        match self {
            Self::Read => "read",
            Self::List => "list",
            Self::Write => "write",
            Self::Deny => "deny",
        }
    }

    /// Whether this level grants `access`.
    pub(crate) const fn allows(self, access: Access) -> bool {
        match self {
            Self::Deny => false,
            Self::Read => matches!(access, Access::Read),
            Self::List => matches!(access, Access::Read | Access::List),
            Self::Write => true,
        }
    }
}

/// Grants access to one resource, or to all whose names have a prefix.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Rule {
    /// The kind of resource that the rule applies to.
    pub resource: Resource,
    /// The resource's name or name prefix; empty for resources without names.
    pub name: String,
    /// Whether `name` is a prefix.
    pub prefix: bool,
    /// The access that the rule grants.
    pub level: Level,
}

impl Rule {
    /// A rule for one resource.
    pub fn exact(resource: Resource, name: &str, level: Level) -> Self {
        Self { resource, name: name.to_owned(), prefix: false, level }
    }

    /// A rule for all resources of a kind.
    pub const fn every(resource: Resource, level: Level) -> Self {
        Self { resource, name: String::new(), prefix: resource.has_names(), level }
    }
}

/// Formats the rule as it is written in a policy.
impl fmt::Display for Rule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let word = self.resource.word();
        let level = self.level.word();
        let suffix = if self.prefix { "_prefix" } else { "" };
        match self.resource {
            Resource::Intention => {
                write!(f, "service{suffix} \"{}\" {{ policy = \"read\" intentions = \"{level}\" }}", Quoted(&self.name))
            }
            resource if resource.has_names() => {
                write!(f, "{word}{suffix} \"{}\" {{ policy = \"{level}\" }}", Quoted(&self.name))
            }
            _ => write!(f, "{word} = \"{level}\""),
        }
    }
}

/// Displays a name for use between double quotes, escaping quotes, backslashes and control characters.
struct Quoted<'a>(&'a str);

impl fmt::Display for Quoted<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.chars().try_for_each(|c| match c {
            '"' | '\\' => write!(f, "\\{c}"),
            c if c.is_control() => write!(f, "\\u{:04x}", u32::from(c)),
            c => write!(f, "{c}"),
        })
    }
}

/// A permission that a request needs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Right {
    /// The access that is needed.
    pub access: Access,
    /// The kind of resource that is accessed.
    pub resource: Resource,
    /// The resource's name; empty for resources without names.
    pub name: String,
}

impl Right {
    /// The permission for this access to the named resource.
    pub fn new(access: Access, resource: Resource, name: &str) -> Self {
        Self { access, resource, name: name.to_owned() }
    }

    /// The rule that would grant this permission.
    pub fn rule(&self) -> Rule {
        let level = match self.access {
            Access::Read => Level::Read,
            Access::List => Level::List,
            Access::Write | Access::WriteBelow => Level::Write,
        };
        let prefix = matches!(self.access, Access::List | Access::WriteBelow);
        Rule { resource: self.resource, name: self.name.clone(), prefix, level }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rules_are_shown_as_they_are_written() {
        let right = |access, resource, name| Right::new(access, resource, name).rule().to_string();
        assert_eq!(right(Access::Write, Resource::Key, "a\"b\n"), r#"key "a\"b\u000a" { policy = "write" }"#);
        assert_eq!(right(Access::WriteBelow, Resource::Key, "a/"), r#"key_prefix "a/" { policy = "write" }"#);
        assert_eq!(right(Access::Read, Resource::Operator, ""), r#"operator = "read""#);
        assert_eq!(
            right(Access::Write, Resource::Intention, "web"),
            r#"service "web" { policy = "read" intentions = "write" }"#
        );
    }

    #[test]
    fn a_level_includes_those_below() {
        assert!(Level::Write.allows(Access::List) && Level::List.allows(Access::Read));
        assert!(!Level::Read.allows(Access::List) && !Level::List.allows(Access::Write));
        assert!(Level::Deny > Level::Write && Level::named("DENY") == Some(Level::Deny));
    }
}
