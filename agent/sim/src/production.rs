//! A production cluster as `lictor secure init` makes it: default deny, certificates from the servers, and a narrow
//! token for each node and service.

use super::discovery::SERVICES;
use super::world::{SECOND, Setup, World};
use lictor_api::call::Method;
use lictor_catalog::model::Secret;
use lictor_config::{self as config, Authorization, DownPolicy, Resolved};
use serde_json::{Value, json};
use std::sync::LazyLock;
use std::time::Duration;
use uuid::Uuid;

/// `acl.token_ttl`: short enough to pass many times in a run.
pub(super) const TOKEN_TTL: Duration = Duration::from_secs(3);

/// The tokens of a simulated cluster.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Token {
    Management,
    Servers,
    Dns,
    /// A token that expires after a minute.
    Expiring,
    /// The token of the client agent with this number.
    Agent(usize),
    /// The token of the service at this position in [`SERVICES`].
    Service(usize),
    /// One of the tokens that the workload creates and deletes during the run.
    Temporary(usize),
}

impl Token {
    /// The tokens that the servers' configuration names.
    pub(super) const CONFIGURED: [Self; 3] = [Self::Management, Self::Servers, Self::Dns];

    pub(super) fn of_service(name: &str) -> Self {
        Self::Service(SERVICES.iter().position(|(service, _)| *service == name).expect("a simulated service"))
    }

    const fn number(self) -> u64 {
        match self {
            Self::Management => 1,
            Self::Servers => 2,
            Self::Dns => 3,
            Self::Expiring => 4,
            Self::Agent(node) => 0x1000 + node as u64,
            Self::Service(service) => 0x2000 + service as u64,
            Self::Temporary(number) => 0x3000 + number as u64,
        }
    }

    pub(super) fn secret(self) -> String {
        Uuid::from_u64_pair(1 << 60, self.number()).to_string()
    }

    pub(super) const fn accessor(self) -> Uuid {
        Uuid::from_u64_pair(2 << 60, self.number())
    }

    /// The body of a request that creates this token with `fields`.
    pub(super) fn definition(self, mut fields: Value) -> String {
        fields["SecretID"] = self.secret().into();
        fields["AccessorID"] = self.accessor().to_string().into();
        fields.to_string()
    }
}

/// What all nodes have in common, with a service that is defined in a file.
static CONFIG: LazyLock<Resolved> = LazyLock::new(|| {
    let dns = Token::Dns.secret();
    let db = Token::of_service("db").secret();
    let ttl = TOKEN_TTL.as_secs();
    config::of(&format!(
        r#"data_dir = "/" bind_addr = "127.0.0.1" connect {{ enabled = true }}
        acl {{ enabled = true default_policy = "deny" token_ttl = "{ttl}s" tokens {{ dns = "{dns}" }} }}
        service {{
          name = "db" port = 5432 token = "{db}"
          checks = [{{ ttl = "1h", status = "passing" }}, {{ ttl = "1h", status = "passing" }}]
        }}"#
    ))
});

/// The configuration of the node with this number.
pub(super) fn config(node: usize, server: bool) -> Resolved {
    let mut config = CONFIG.clone();
    config.auto_config.authorization = server.then(|| Authorization { trust: Value::Null, assertions: Vec::new() });
    config.tls.auto_encrypt.take = !server;
    config.tls.rpc.verify_incoming = server;
    config.acl.tokens.agent = Secret::from(if server { Token::Servers } else { Token::Agent(node) }.secret());
    if server {
        config.acl.initial_management = Secret::from(Token::Management.secret());
        config.acl.create_tokens = true;
    } else if node.is_multiple_of(5) {
        config.acl.down = DownPolicy::Deny;
    }
    config
}

impl World {
    /// A running production cluster, with the tokens of all its nodes and services.
    pub fn production(setup: Setup) -> Self {
        let mut world = Self::new(setup);
        world.start_production();
        world
    }

    pub(super) fn start_production(&mut self) {
        self.production = true;
        self.start_all();
        self.create("token", &Token::Expiring.definition(json!({"ExpirationTTL": "1m"})));
        for (name, _) in SERVICES {
            self.create(
                "token",
                &Token::of_service(name).definition(json!({"ServiceIdentities": [{"ServiceName": name}]})),
            );
        }
        for node in 0..self.nodes.len() {
            if self.nodes[node].server {
                continue;
            }
            let name = self.nodes[node].name.clone();
            // The prefix covers the names that the fault `rename` gives it.
            let rules =
                format!(r#"node "{name}" {{ policy = "write" }} node_prefix "node-{node}-" {{ policy = "write" }}"#);
            self.create("policy", &json!({"Name": name, "Rules": rules}).to_string());
            self.create("token", &Token::Agent(node).definition(json!({"Policies": [{"Name": name}]})));
        }
    }

    /// Creates an ACL object, as soon as the cluster has its management token.
    fn create(&mut self, kind: &str, body: &str) {
        let mut response = None;
        for _ in 0..100 {
            response = self.answer(0, Method::Put, &format!("/v1/acl/{kind}"), body, 10 * SECOND);
            if response.as_ref().is_some_and(|response| response.status == 200) {
                return;
            }
            self.run(SECOND / 4);
        }
        panic!("a new cluster does not create the {kind} {body}: {response:?}");
    }
}
