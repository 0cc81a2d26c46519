//! The leader's work for ACLs: creates the built-in rows and the configured tokens, and removes what has expired. A
//! secondary datacenter leaves global tokens to its primary.

use super::machines::Absences;
use super::{LOG, date, leader};
use crate::authorize::dns_grants;
use crate::forward::CALL_TIMEOUT;
use crate::host::{Host, sleep};
use crate::wan;
use futures_util::future::{join, join_all};
use lictor_api::acl::{TokenResolver, digest, generate_ids, rules};
use lictor_catalog::enrolment::{EnrolmentCommand, Invitation};
use lictor_catalog::model::{AclPolicy, Grants, Secret, Token};
use lictor_catalog::store::Acl;
use lictor_catalog::{AclCommand, AclKey, AclRow, Command};
use std::sync::Arc;
use std::time::Duration;

const EXPIRY_INTERVAL: Duration = Duration::from_secs(2);
/// Maximum number of deletions in progress.
const DELETIONS_MAX: usize = 64;
/// The policy of the servers' agent token.
const SERVERS_POLICY: &str = "servers";
const SERVERS_RULES: &str = r#"node_prefix "" { policy = "write" } service_prefix "" { policy = "read" }"#;

/// A token that the leader creates from its configuration.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ConfiguredToken {
    pub description: &'static str,
    setting: &'static str,
}

impl ConfiguredToken {
    const MANAGEMENT: Self = Self { description: "Initial Management Token", setting: "acl.tokens.initial_management" };
    const AGENT: Self =
        Self { description: "Nodes of the servers", setting: "acl.tokens.agent (with acl.create_tokens)" };
    const DNS: Self = Self { description: "DNS", setting: "acl.tokens.dns (with acl.create_tokens)" };
    pub const ALL: [Self; 3] = [Self::MANAGEMENT, Self::AGENT, Self::DNS];

    pub fn deletion_warning(self) -> String {
        format!(
            "the deleted token returns at the next election or restore as long as a server has its secret in {}: replace \
             it there on every server, and restart them one at a time",
            self.setting
        )
    }
}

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

/// Expired tokens and invitations are refused anyway, so their deletion can wait until the date is certain.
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
        // The token may have been replaced meanwhile by another with the same accessor.
        let is_stored = |token: &&Arc<Token>| host.view().store.acl().token(token.accessor) == Some(token);
        let delete = |token: &Arc<Token>| write(Command::Acl(AclCommand::Delete(AclKey::Token(token.accessor))));
        let due = batch.iter().filter(|token| is_due(token.created_ms, token.expires_ms));
        let writes: Vec<_> = due.filter(is_stored).map(delete).collect();
        join_all(writes).await;
    }
    for invitation in invitations {
        if is_due(invitation.created_ms(), invitation.expires_ms()) {
            write(Command::Enrolment(EnrolmentCommand::Expire(invitation.id()))).await;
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
    let mut present = Vec::new();
    leader::maintain(host, |view| {
        let acl = view.store.acl();
        let now_ms = host.unix_ms();
        if !acl.is_founded() {
            return Some(Command::Acl(AclCommand::Found { anonymous: digest("anonymous"), now_ms }));
        }
        if wan::is_secondary(host, &view.store) {
            return None;
        }
        // A configured token that is deleted stays deleted until the next election or restore.
        let period = Some((view.epoch, view.store.last_restore()));
        if configured_in != period
            && let Some(mut command) = missing_row(host.resolver(), acl, now_ms)
        {
            generate_ids(&mut command, || host.secret());
            return Some(Command::Acl(command));
        }
        if configured_in != period {
            present.clear();
        }
        configured_in = period;
        warn_of_deletions(host.resolver(), acl, &mut present);
        None
    })
    .await;
}

/// Warns once of each configured token that was `present` at the last call, and no longer is.
fn warn_of_deletions(resolver: &TokenResolver, acl: &Acl, present: &mut Vec<Secret>) {
    let config = resolver.config();
    let tokens = resolver.tokens();
    let secrets = [&config.initial_management, &tokens.agent, &tokens.dns];
    let previous = std::mem::take(present);
    for (token, secret) in ConfiguredToken::ALL.into_iter().zip(secrets) {
        if secret.reveal().is_empty() || (token != ConfiguredToken::MANAGEMENT && !config.create_tokens) {
            continue;
        }
        if acl.token_by(&digest(secret.reveal())).is_some() {
            present.push(secret.clone());
        } else if previous.contains(secret) {
            tracing::warn!(target: LOG, "{}", token.deletion_warning());
        }
    }
}

/// The command that creates the first row which the configuration requires and the catalog lacks.
fn missing_row(resolver: &TokenResolver, acl: &Acl, now_ms: u64) -> Option<AclCommand> {
    let missing = |secret: &Secret, token: ConfiguredToken, grants| {
        let absent = !secret.reveal().is_empty() && acl.token_by(&digest(secret.reveal())).is_none();
        let secret = secret.clone();
        let description = token.description.to_owned();
        if absent {
            tracing::info!(target: LOG, "creating the token in {}", token.setting);
        }
        absent.then(|| Arc::new(Token { secret, description, grants, created_ms: now_ms, ..Token::default() }))
    };
    let policy = |id| Grants { policies: vec![id], ..Grants::default() };
    let config = resolver.config();
    if let Some(token) = missing(&config.initial_management, ConfiguredToken::MANAGEMENT, policy(AclPolicy::MANAGEMENT))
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
    missing(&tokens.agent, ConfiguredToken::AGENT, policy(servers.id))
        .or_else(|| missing(&tokens.dns, ConfiguredToken::DNS, dns_grants()))
        .map(|token| AclCommand::Create(AclRow::Token(token)))
}
