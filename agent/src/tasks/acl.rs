//! The leader's work for ACLs: creates the built-in rows and the configured tokens, and deletes expired tokens.

use super::leader;
use crate::acl::{Speakers, digest, draw, rules};
use crate::forward::Host;
use lictor_catalog::acl::PolicyTemplate;
use lictor_catalog::model::{AclPolicy, Grants, Secret, TemplatedPolicy, Token};
use lictor_catalog::store::Acl;
use lictor_catalog::{AclCommand, AclKey, AclRow, Command};
use std::sync::Arc;

/// The policy of the servers' agent token.
const SERVERS_POLICY: &str = "servers";
const SERVERS_RULES: &str = r#"node_prefix "" { policy = "write" } service_prefix "" { policy = "read" }"#;

pub(crate) async fn run<H: Host>(host: &H) {
    let mut configured_in = None;
    leader::maintain(host, |view| {
        // The leader raises the level as soon as all servers support it.
        if view.store.feature_level() < Acl::LEVEL {
            return None;
        }
        let (acl, now_ms) = (view.store.acl(), host.unix_ms());
        if !acl.is_founded() {
            return Some(Command::Acl(AclCommand::Found { anonymous: digest("anonymous"), now_ms }));
        }
        // A configured token that is deleted stays deleted until the next election or restore.
        let period = Some((view.epoch, view.store.last_restore()));
        if configured_in != period
            && let Some(mut command) = missing_row(host.speakers(), acl, now_ms)
        {
            draw(&mut command, || host.secret());
            return Some(Command::Acl(command));
        }
        configured_in = period;
        acl.ended(now_ms).next().map(|accessor| Command::Acl(AclCommand::Delete(AclKey::Token(accessor))))
    })
    .await;
}

/// The command that creates the first row which the configuration requires and the catalog lacks.
fn missing_row(speakers: &Speakers, acl: &Acl, now_ms: u64) -> Option<AclCommand> {
    let missing = |secret: &Secret, description: &str, grants| {
        let absent = !secret.reveal().is_empty() && acl.token_by(&digest(secret.reveal())).is_none();
        let (secret, description) = (secret.clone(), description.to_owned());
        absent.then(|| Arc::new(Token { secret, description, grants, created_ms: now_ms, ..Token::default() }))
    };
    let policy = |id| Grants { policies: vec![id], ..Grants::default() };
    let config = speakers.config();
    if let Some(token) = missing(&config.initial_management, "Initial Management Token", policy(AclPolicy::MANAGEMENT))
    {
        return Some(AclCommand::Bootstrap { token, reset: Some(acl.bootstrapped()) });
    }
    if !config.create_tokens {
        return None;
    }
    let Some(servers) = acl.policy_named(SERVERS_POLICY) else {
        let (name, text) = (SERVERS_POLICY.to_owned(), SERVERS_RULES.to_owned());
        let rules = rules::parse(SERVERS_RULES).expect("the built-in rules are valid");
        return Some(AclCommand::Create(AclRow::Policy(Arc::new(AclPolicy {
            name,
            text,
            rules,
            ..AclPolicy::default()
        }))));
    };
    let tokens = speakers.tokens();
    let dns = TemplatedPolicy { template: PolicyTemplate::Dns, name: String::new(), datacenters: Vec::new() };
    missing(&tokens.agent, "Nodes of the servers", policy(servers.id))
        .or_else(|| missing(&tokens.dns, "DNS", Grants { templates: vec![dns], ..Grants::default() }))
        .map(|token| AclCommand::Create(AclRow::Token(token)))
}
