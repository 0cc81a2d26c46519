//! Built-in policy templates, for services, nodes and well-known programs.

use super::{Level, Resource, Rule};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// A built-in set of rules. Some take the name of a service or node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum PolicyTemplate {
    /// A service and its proxy, which can discover all services and nodes.
    Service,
    /// An agent.
    Node,
    /// A DNS server.
    Dns,
    /// A Nomad server.
    NomadServer,
    /// A gateway.
    ApiGateway,
    /// A Nomad client.
    NomadClient,
}

impl PolicyTemplate {
    /// Every template, sorted by name.
    pub const ALL: [Self; 6] =
        [Self::ApiGateway, Self::Dns, Self::Node, Self::NomadClient, Self::NomadServer, Self::Service];

    /// The template's name in the API, such as `builtin/service`.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Service => "builtin/service",
            Self::Node => "builtin/node",
            Self::Dns => "builtin/dns",
            Self::NomadServer => "builtin/nomad-server",
            Self::ApiGateway => "builtin/api-gateway",
            Self::NomadClient => "builtin/nomad-client",
        }
    }

    /// The template's fixed id, which is the same as in Consul.
    pub const fn id(self) -> Uuid {
        Uuid::from_u128(match self {
            Self::Service => 3,
            Self::Node => 4,
            Self::Dns => 5,
            Self::NomadServer => 6,
            Self::ApiGateway => 8,
            Self::NomadClient => 9,
        })
    }

    /// A one-line description of the template's purpose.
    pub const fn description(self) -> &'static str {
        match self {
            Self::Service => "A service and its sidecar proxy, which find all services and nodes",
            Self::Node => "An agent, which registers its own node and finds all services",
            Self::Dns => "DNS: everything that can be looked up",
            Self::NomadServer => "A server of Nomad, which registers services and makes tokens for workloads",
            Self::ApiGateway => "An API gateway, which finds all services and nodes",
            Self::NomadClient => "A client of Nomad, which registers services and reads keys",
        }
    }

    /// Whether the template needs the name of a service or node.
    pub const fn takes_name(self) -> bool {
        matches!(self, Self::Service | Self::Node | Self::ApiGateway)
    }

    /// The rules that the template grants to the service or node with this name.
    pub fn rules(self, name: &str) -> Vec<Rule> {
        let every = Rule::every;
        match self {
            Self::Service => vec![
                Rule::exact(Resource::Service, name, Level::Write),
                Rule::exact(Resource::Service, &format!("{name}-sidecar-proxy"), Level::Write),
                every(Resource::Service, Level::Read),
                every(Resource::Node, Level::Read),
            ],
            Self::Node => {
                vec![Rule::exact(Resource::Node, name, Level::Write), every(Resource::Service, Level::Read)]
            }
            Self::Dns => vec![
                every(Resource::Node, Level::Read),
                every(Resource::Service, Level::Read),
                every(Resource::Query, Level::Read),
            ],
            Self::NomadServer => vec![
                every(Resource::Acl, Level::Write),
                every(Resource::Agent, Level::Read),
                every(Resource::Node, Level::Read),
                every(Resource::Service, Level::Write),
            ],
            Self::ApiGateway => vec![
                every(Resource::Mesh, Level::Read),
                every(Resource::Node, Level::Read),
                every(Resource::Service, Level::Read),
                Rule::exact(Resource::Service, name, Level::Write),
            ],
            Self::NomadClient => vec![
                every(Resource::Agent, Level::Read),
                every(Resource::Node, Level::Read),
                every(Resource::Service, Level::Write),
                every(Resource::Key, Level::Read),
            ],
        }
    }
}

/// Whether this is a valid name of a service or node identity: lower-case letters, digits, `-` and `_`, with a letter
/// or digit at both ends.
pub fn is_identity_name(name: &str) -> bool {
    let plain = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit();
    (1..=256).contains(&name.len())
        && name.starts_with(plain)
        && name.ends_with(plain)
        && name.chars().all(|c| plain(c) || matches!(c, '-' | '_'))
}
