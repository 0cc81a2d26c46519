//! The leader's work for ACLs: creates the built-in rows and the configured tokens, and removes what has expired. A
//! secondary datacenter leaves global tokens to its primary.

use super::machines::Absences;
use super::{date, leader};
use crate::authorize::dns_grants;
use crate::forward::CALL_TIMEOUT;
use crate::host::{Host, sleep};
use crate::wan;
use futures_util::future::{join, join_all};
use lictor_api::acl::{TokenResolver, digest, generate_ids, rules};
use lictor_catalog::enrolment::{EnrolmentCommand, Invitation};
use lictor_catalog::model::{AclPolicy, Grants, Secret, Token};
use lictor_catalog::{AclCommand, AclKey, AclRow, Command, Store};
use std::sync::Arc;
use std::time::Duration;

const EXPIRY_INTERVAL: Duration = Duration::from_secs(2);
/// Maximum number of deletions in progress.
const DELETIONS_MAX: usize = 64;
/// The policy of the servers' agent token.
const SERVERS_POLICY: &str = "servers";
const SERVERS_RULES: &str = r#"node_prefix "" { policy = "write" } service_prefix "" { policy = "read" }"#;

pub async fn run<H: Host>(host: &H) {
    let clean_up = async {
        let mut absences = Absences::default();
        loop {
            delete_expired(host).await;
            absences.forget_overdue(host).await;
            sleep(host, host.now().until_tick(EXPIRY_INTERVAL)).await;
        }
    };
    join(create_configured(host), clean_up).await;
}

/// Deletes expired tokens and invitations. They are refused anyway, so that can wait until the date is certain.
async fn delete_expired<H: Host>(host: &H) {
    let steady_ms = u64::try_from(date::steady_for(host).as_millis()).unwrap_or(u64::MAX);
    let steady_since_ms = host.unix_ms().saturating_sub(steady_ms);
    let tokens = expired_tokens(host);
    let invitations = expired_invitations(host);
    if tokens.is_empty() && invitations.is_empty() {
        return;
    }

    let confirmed_ms = date::confirmed_ms(host).await;
    let is_alone = host.view().servers.len() == 1;
    let is_due = |created_ms: u64, expires_ms: Option<u64>| match confirmed_ms {
        Some(now_ms) => expires_ms.is_some_and(|expiry| expiry <= now_ms),
        // A single server has measured the whole life of a recent row on its boot clock.
        None => is_alone && created_ms >= steady_since_ms,
    };

    let write = |command| host.write(command, host.now() + CALL_TIMEOUT);
    for batch in tokens.chunks(DELETIONS_MAX) {
        let mut writes = Vec::new();
        for token in batch.iter().filter(|token| is_due(token.created_ms, token.expires_ms)) {
            // The token may have been replaced meanwhile by another with the same accessor.
            if host.view().store.acl().token(token.accessor) == Some(token) {
                writes.push(write(Command::Acl(AclCommand::Delete(AclKey::Token(token.accessor)))));
            }
        }
        join_all(writes).await;
    }

    for invitation in invitations {
        if is_due(invitation.created_ms(), invitation.expires_ms()) {
            let _ = write(Command::Enrolment(EnrolmentCommand::Expire(invitation.id()))).await;
        }
    }
}

fn expired_invitations<H: Host>(host: &H) -> Vec<Arc<Invitation>> {
    let view = host.view();
    if !view.leading {
        return Vec::new();
    }
    let now_ms = host.unix_ms();
    view.store.enrolments().invitations().filter(|invitation| invitation.is_overdue(now_ms)).cloned().collect()
}

/// The tokens that this server would delete by its own date.
fn expired_tokens<H: Host>(host: &H) -> Vec<Arc<Token>> {
    let view = host.view();
    let acl = view.store.acl();
    let is_secondary = wan::is_secondary(host, &view.store);
    let tokens = acl
        .ended(host.unix_ms())
        .take_while(|_| view.leading && !view.store.defers_to_consul())
        .filter_map(|accessor| acl.token(accessor));
    tokens.filter(|token| token.local || !is_secondary).cloned().collect()
}

async fn create_configured<H: Host>(host: &H) {
    let mut configured_in = None;
    leader::maintain(host, |view| {
        let now_ms = host.unix_ms();
        if !view.store.acl().is_founded() {
            return Some(Command::Acl(AclCommand::Found { anonymous: digest("anonymous"), now_ms }));
        }
        if wan::is_secondary(host, &view.store) {
            return None;
        }

        // Create the configured rows once after each election and each restore.
        let period = Some((view.epoch, view.store.last_restore()));
        if configured_in != period {
            if let Some(mut command) = missing_row(host.resolver(), &view.store, now_ms) {
                generate_ids(&mut command, || host.secret());
                return Some(Command::Acl(command));
            }
            configured_in = period;
        }
        None
    })
    .await;
}

/// The command that creates the first row which the configuration requires and the catalog lacks.
fn missing_row(resolver: &TokenResolver, store: &Store, now_ms: u64) -> Option<AclCommand> {
    let acl = store.acl();
    let missing = |secret: &Secret, setting: &str, description: &str, grants| {
        let digest = digest(secret.reveal());
        if secret.reveal().is_empty() || acl.token_by(&digest).is_some() {
            return None;
        }
        if store.has_deleted_token(&digest) {
            tracing::info!("the token in acl.tokens.{setting} was deleted, and is not created again");
            return None;
        }
        tracing::info!("creating the token in acl.tokens.{setting}");
        let description = description.to_owned();
        Some(Arc::new(Token { secret: secret.clone(), description, grants, created_ms: now_ms, ..Token::default() }))
    };
    let policy = |id| Grants { policies: vec![id], ..Grants::default() };

    let config = resolver.config();
    let management = policy(AclPolicy::MANAGEMENT);
    if let Some(token) =
        missing(&config.initial_management, "initial_management", Token::MANAGEMENT_DESCRIPTION, management)
    {
        return Some(AclCommand::Bootstrap { token, reset: Some(acl.bootstrapped()) });
    }

    if !config.create_tokens {
        return None;
    }
    let Some(servers) = acl.policy_named(SERVERS_POLICY) else {
        let name = SERVERS_POLICY.to_owned();
        let text = SERVERS_RULES.to_owned();
        let rules = rules::parse(SERVERS_RULES).expect("the built-in rules are valid");
        return Some(AclCommand::Create(AclRow::Policy(Arc::new(AclPolicy {
            name,
            text,
            rules,
            ..AclPolicy::default()
        }))));
    };
    let tokens = resolver.tokens();
    missing(&tokens.agent, "agent", Token::SERVERS_DESCRIPTION, policy(servers.id))
        .or_else(|| missing(&tokens.dns, "dns", Token::DNS_DESCRIPTION, dns_grants()))
        .map(|token| AclCommand::Create(AclRow::Token(token)))
}
