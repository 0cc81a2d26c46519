//! Access control on the request path: identifies the caller, and checks its permissions.
//!
//! The server that executes a request decides from its own state. A follower may not have applied a new token or rule
//! yet, so it confirms its state with a quorum before it refuses. Without a quorum it reports the age of its state, so
//! that a client agent can try another server.
//!
//! A route names the permission that it needs, and so does every `Command` and `Query` (`catalog/src/acl/needs.rs`).
//! Both are checked at execution, and again after a blocking query or a wait for an issuer. Callers' commands enter the
//! log through `execute`, and rows leave a server as `Filtered` values or from the hub.

mod execute;
mod filtered;
mod purpose;
mod unresolved;

pub(crate) use execute::{Grant, execute};
pub(crate) use filtered::Filtered;
pub use purpose::{AGENT_TOKEN, DNS_TOKEN, REPLICATION_TOKEN};
pub(crate) use purpose::{SERVICE_TOKEN, TokenPurpose};

use crate::bridge::consul;
use crate::forward::{RequestContext, Target, confirmed_view, place_write};
use crate::host::{Attempt, Host, with_timeout};
use crate::servers::state::READ_TIMEOUT;
use crate::servers::{self, Policy, Prefer, Urgency, Verdict};
use lictor_api::acl::{self, Caller, Permissions, TokenError};
use lictor_api::call::{AgentAction, Read, Reply, Subject};
use lictor_api::http::acl::{MISSING_RULE, denied, token_error};
use lictor_api::http::answer;
use lictor_api::http::route::Permission;
use lictor_api::rpc::TokenResolution;
use lictor_api::rpc::views::TokenLookup;
use lictor_api::rpc::wan::WanError;
use lictor_catalog::acl::{Access, Denied, PolicyTemplate, Resource, Right};
use lictor_catalog::model::{Grants, TemplatedPolicy};
use lictor_catalog::{AclCommand, Authorizer as _, Index, Query, Scope, Store, query};
use lictor_core::unserved::Unserved;
use lictor_core::view::View;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

/// The grants of the DNS token that the leader creates.
pub(crate) fn dns_grants() -> Grants {
    let dns = TemplatedPolicy { template: PolicyTemplate::Dns, name: String::new(), datacenters: Vec::new() };
    Grants { templates: vec![dns], ..Grants::default() }
}

/// Resolves a token from this server's own state.
pub fn identify_locally<H: Host>(host: &H, view: &View, secret: &str) -> Result<Arc<Caller>, TokenError> {
    let resolver = host.resolver();
    match resolver.without_catalog(secret)? {
        Some(known) => Ok(known),
        None => resolver.identify(view.store.acl(), secret, host.unix_ms()),
    }
}

/// The permissions with which a scope is read, from this server's own state. The token of a prepared query, if it has
/// one, takes the place of the caller's.
pub(crate) fn permissions_for_scope<H: Host>(
    host: &H,
    view: &View,
    scope: &Scope,
    token: &str,
) -> Result<Permissions, TokenError> {
    let own = match scope {
        Scope::Prepared(name) => prepared_query_token(&view.store, name),
        _ => None,
    };
    Ok(identify_locally(host, view, own.as_deref().unwrap_or(token))?.may.clone())
}

/// The token stored in a prepared query, which applies to everyone who executes it.
fn prepared_query_token(store: &Store, query: &str) -> Option<String> {
    query::resolve(store, query).map(|query| query.token).filter(|token| !token.is_empty())
}

/// Resolves a token from this server's state, the agent's cache or a server. If all fail, `down_policy` decides.
pub async fn identify<H: Host>(host: &H, view: &View, secret: &str) -> Result<Arc<Caller>, TokenError> {
    Ok(resolve(host, view, secret).await?.unwrap_or_else(|| by_down_policy(host, secret)))
}

/// The caller that `down_policy` assumes for this secret while no server can resolve it.
pub fn by_down_policy<H: Host>(host: &H, secret: &str) -> Arc<Caller> {
    let cached = host.resolver().told(secret, host.now(), host.unix_ms());
    host.resolver().without_servers(secret, cached.map(|(caller, _)| caller), host.unix_ms())
}

/// As [`identify`], but returns `None` instead of applying `down_policy` when no server can resolve the token.
pub async fn resolve<H: Host>(host: &H, view: &View, secret: &str) -> Result<Option<Arc<Caller>>, TokenError> {
    resolve_with(host, view, secret, Urgency::Caller).await
}

pub(crate) async fn resolve_with<H: Host>(
    host: &H,
    view: &View,
    secret: &str,
    urgency: Urgency,
) -> Result<Option<Arc<Caller>>, TokenError> {
    let resolver = host.resolver();
    if let Some(known) = resolver.without_catalog(secret)? {
        return Ok(Some(known));
    }
    if host.facts().config.server {
        if let Some(ahead) = servers_ahead(host, view)
            && let policy = (Policy { among: Some(&ahead), ..Policy::read(urgency) })
            && let Some((response, Duration::ZERO)) =
                Box::pin(freshest_identity(host, policy, secret, READ_TIMEOUT)).await
        {
            return Ok(Some(Arc::new(response?.into())));
        }
        let found = resolver.identify(view.store.acl(), secret, host.unix_ms());
        if found.is_err() && view.store.defers_to_consul() && Box::pin(consul::await_token(host, secret)).await {
            return identify_locally(host, &host.view(), secret).map(Some);
        }
        return found.map(Some);
    }
    if let Some((caller, true)) = resolver.told(secret, host.now(), host.unix_ms()) {
        return Ok(Some(caller));
    }
    // Boxed, so that a cache miss does not make every waiting query larger.
    Box::pin(refresh(host, secret, urgency, READ_TIMEOUT)).await.transpose()
}

/// On a client agent: resolves a token at a server, and caches the result. Each server may take `timeout`.
pub(crate) async fn refresh<H: Host>(
    host: &H,
    secret: &str,
    urgency: Urgency,
    timeout: Duration,
) -> Option<Result<Arc<Caller>, TokenError>> {
    let requested = host.now();
    let (response, age) = freshest_identity(host, Policy::read(urgency), secret, timeout).await?;
    host.resolver().admit(secret, response, requested, age, host.unix_ms())
}

/// Resolves a token at the presumed leader, unless that is this server.
pub async fn identify_at_leader<H: Host>(host: &H, secret: &str) -> Option<Caller> {
    host.resolver().without_catalog(secret).ok()?;
    let target = Target::of(host, place_write(&host.view()), 0).ok()?;
    if matches!(target, Target::Here) {
        return None;
    }
    let policy = Policy { prefer: Prefer::Leader, among: target.servers(), ..Policy::read(Urgency::Caller) };
    let (response, _age) =
        with_timeout(host, READ_TIMEOUT, freshest_identity(host, policy, secret, READ_TIMEOUT)).await??;
    response.ok().map(Caller::from)
}

/// The servers that should resolve tokens if this one may have missed changes, because it is catching up, has a full
/// disk, or has stalled.
fn servers_ahead<H: Host>(host: &H, view: &View) -> Option<Vec<SocketAddr>> {
    if view.caught_up && !view.is_outdated(host.now()) {
        return None;
    }
    let leader = view.leader.as_ref()?.rpc;
    // A leader that has stalled does not know its successor.
    Some(if view.leading {
        servers::addresses(host).into_iter().filter(|server| *server != leader).collect()
    } else {
        vec![leader]
    })
}

/// Resolves a token at the first server whose state a quorum confirms, else at the one whose state is least stale.
async fn freshest_identity<H: Host>(
    host: &H,
    policy: Policy<'_>,
    secret: &str,
    timeout: Duration,
) -> Option<(TokenResolution, Duration)> {
    let mut unconfirmed = Vec::new();
    let judge = |(token, age): (TokenResolution, Duration)| {
        if age.is_zero() {
            return Verdict::Accept((token, age));
        }
        unconfirmed.push((token, age));
        Verdict::Outdated
    };
    let confirmed = servers::request(host, policy, &TokenLookup(secret.to_owned().into()), timeout, judge).await;
    confirmed.ok().or_else(|| unconfirmed.into_iter().min_by_key(|(_, age)| *age))
}

/// Why a token does not have a permission.
#[derive(Debug, thiserror::Error)]
pub enum AccessError {
    #[error(transparent)]
    Token(#[from] TokenError),
    #[error("{}", .0.lacks(.1))]
    Lacks(Arc<Caller>, Right),
}

impl From<AccessError> for WanError {
    fn from(error: AccessError) -> Self {
        Self::Denied(error.to_string())
    }
}

/// Checks in this server's state that a token may save a backup. That needs `acl:write`, since a backup holds all
/// secrets.
pub fn authorize_backup<H: Host>(host: &H, view: &View, secret: &str) -> Result<(), AccessError> {
    require_write(host, view, secret, Resource::Acl, "")
}

/// Checks in this server's state that a token has `node:write` on this node.
pub(crate) fn authorize_node_write<H: Host>(
    host: &H,
    view: &View,
    secret: &str,
    node: &str,
) -> Result<(), AccessError> {
    require_write(host, view, secret, Resource::Node, node)?;
    // Rules are case-sensitive, and the catalog is not.
    require_write(host, view, secret, Resource::Node, view.store.node(node).map_or(node, |row| &row.name))
}

/// Checks in this server's state that a token may write a resource.
pub(crate) fn require_write<H: Host>(
    host: &H,
    view: &View,
    secret: &str,
    resource: Resource,
    name: &str,
) -> Result<(), AccessError> {
    if !host.resolver().enabled() {
        return Ok(());
    }
    let caller = identify_locally(host, view, secret)?;
    caller.may.ask(Access::Write, resource, name).map_err(|right| AccessError::Lacks(caller, right))
}

/// Identifies the caller and checks the route's permission. Also returns the view that decided, which may be newer than
/// the given one.
///
/// # Errors
/// The result of the attempt: a refusal, or unserved if this server has not caught up.
pub(crate) async fn route<H: Host>(
    host: &H,
    mut view: Arc<View>,
    request: &RequestContext<'_>,
) -> Result<(Arc<Caller>, Arc<View>), Attempt<Reply>> {
    if !host.resolver().enabled() || request.route.permission == Permission::Open {
        return Ok((host.resolver().anyone(), view));
    }
    // A follower may lag, so it confirms its state with a quorum once before it refuses.
    let mut is_confirmed = !host.facts().config.server || view.leading;
    loop {
        let identity = match resolve(host, &view, &request.secret).await.transpose() {
            Some(identity) => identity,
            // Boxed, so that this rare case does not make every waiting query larger.
            None => Box::pin(unresolved::identify(host, &view, request)).await,
        };
        let refused = match identity {
            Ok(caller) => {
                let node = &host.facts().node_name;
                match request.route.permission.permit(&caller.may, node, &request.rest) {
                    // The token may have been copied from Consul meanwhile.
                    Ok(()) if view.store.defers_to_consul() => return Ok((caller, host.view())),
                    Ok(()) => return Ok((caller, view)),
                    Err(right) => Attempt::Done(denied(&caller, &right, request.route.permission)),
                }
            }
            // If the bridge's token is invalid, its replacement cannot be copied from Consul. So ask Consul directly.
            Err(_)
                if view.store.defers_to_consul()
                    && request.call.path.starts_with("/v1/operator/bridge")
                    && Box::pin(consul::is_management_token(host, &request.secret)).await =>
            {
                return Ok((host.resolver().anyone(), view));
            }
            Err(TokenError::Unfounded) if is_about_to_be_created(host, &view, &request.secret) => {
                return Err(Attempt::Unserved(Unserved::NotCaughtUp));
            }
            Err(reason) => Attempt::Done(token_error(reason, request.route.permission)),
        };
        if is_confirmed {
            return Err(refused);
        }
        is_confirmed = true;
        match confirmed_view(host, request.deadline).await {
            Ok(newer) => view = newer,
            // No quorum has responded, but use the latest view: entries may have arrived during the wait.
            Err(_) if view.caught_up => view = host.view(),
            Err(reason) => return Err(Attempt::Unserved(reason)),
        }
    }
}

/// Whether this is the configured management token, which a new primary datacenter creates just after its first election.
fn is_about_to_be_created<H: Host>(host: &H, view: &View, secret: &str) -> bool {
    let config = &host.facts().config;
    let is_primary = lictor_api::http::wan::primary(config, &view.store) == config.datacenter;
    let configured = host.resolver().config().initial_management.reveal();
    config.server && is_primary && !view.store.defers_to_consul() && acl::digest(secret) == acl::digest(configured)
}

/// Checks that the caller may make this read, and sets the permissions by which its result is filtered.
pub(crate) async fn read<H: Host>(
    host: &H,
    view: &View,
    read: &mut Read,
    caller: &Caller,
    permission: Permission,
) -> Result<(), Reply> {
    let resolver = host.resolver();
    if !resolver.enabled() {
        return Ok(());
    }
    read.may = caller.may.clone();
    let Subject::Catalog(query) = &read.subject else { return Ok(()) };
    query
        .permit(&view.store, &caller.may, resolver.config().list_keys)
        .map_err(|refused| refused_read(refused, caller, permission))?;
    if let Query::Execute(execution) = query
        && let Some(token) = prepared_query_token(&view.store, &execution.name)
    {
        read.may = identify(host, view, &token).await.map_err(|reason| token_error(reason, permission))?.may.clone();
    }
    Ok(())
}

/// Authorizes a blocking read again after its wait, during which the token may have expired or changed. `Ok(false)`:
/// `read` now has other permissions, and must be evaluated again.
pub(crate) async fn after_wait<H: Host>(
    host: &H,
    view: &View,
    read: &mut Read,
    request: &RequestContext<'_>,
) -> Result<bool, Reply> {
    if !host.resolver().enabled() || request.route.permission == Permission::Open {
        return Ok(true);
    }
    let before = std::mem::take(&mut read.may);
    let caller =
        identify(host, view, &request.secret).await.map_err(|reason| token_error(reason, request.route.permission))?;
    self::read(host, view, read, &caller, request.route.permission).await?;
    Ok(read.may == before)
}

fn refused_read(refused: Denied, caller: &Caller, permission: Permission) -> Reply {
    match refused {
        Denied::Lacks(right) => denied(caller, &right, permission),
        Denied::Operations(lacking) => {
            let describe = |(position, right): (usize, Right)| (position, caller.lacks(&right));
            let rule = lacking.first().map(|(_, right)| right.rule().to_string()).unwrap_or_default();
            answer::refused_looks(lacking.into_iter().map(describe)).with(MISSING_RULE, rule)
        }
        Denied::Unknown(_) | Denied::Leader => Reply::text(403, "Permission denied"),
    }
}

/// Allows another ACL bootstrap if an operator has put the reset file into the leader's data directory.
///
/// # Errors
/// A refusal if the index in the file is not that of the last bootstrap.
pub(crate) fn bootstrap_reset<H: Host>(host: &H, command: &mut AclCommand) -> Result<(), Reply> {
    let since = host.view().store.acl().bootstrapped();
    let AclCommand::Bootstrap { reset, .. } = command else { return Ok(()) };
    match host.reset_file(since) {
        _ if since == Index(0) => *reset = None,
        Some(specified) if specified != since => {
            let reason = format!("Invalid bootstrap reset index (specified {specified}, reset index: {since})");
            return Err(Reply::text(500, reason));
        }
        specified => *reset = specified,
    }
    Ok(())
}

/// Checks that the caller may have this agent perform an action.
pub(crate) fn act<H: Host>(host: &H, act: &AgentAction, caller: &Caller, permission: Permission) -> Result<(), Reply> {
    if !host.resolver().enabled() {
        return Ok(());
    }
    let permitted = match act {
        AgentAction::Local(change) => acl::permit_change(change, &host.local(), &caller.may),
        AgentAction::RunCheck(check) | AgentAction::ShowCheckEndpoint(check) => {
            acl::permit_run(check, &host.local(), &caller.may)
        }
        // These need only the permission of their route, which has been checked.
        AgentAction::Fire(_)
        | AgentAction::Join(_)
        | AgentAction::JoinConfigured(_)
        | AgentAction::Rejoin(_)
        | AgentAction::Reload { .. }
        | AgentAction::Leave
        | AgentAction::LeaveUnconditionally
        | AgentAction::ForceLeave { .. }
        | AgentAction::JoinWan { .. }
        | AgentAction::ForceLeaveWan { .. }
        | AgentAction::Keys(_)
        | AgentAction::ListOwnKeys
        | AgentAction::AdoptKeys(_)
        | AgentAction::AdmitServer(_)
        | AgentAction::TransferLeadership(_)
        | AgentAction::RemoveServer(_)
        | AgentAction::Recover(_)
        | AgentAction::Upgrade(_)
        | AgentAction::SetToken { .. }
        | AgentAction::Resync
        | AgentAction::Protect(_)
        | AgentAction::SetMinimums(_)
        | AgentAction::ReportContacts { .. }
        | AgentAction::ReportSilence(_)
        | AgentAction::SetServers { .. }
        | AgentAction::CheckPromptness
        | AgentAction::ListCredentials(_)
        | AgentAction::ListServiceCredentials(_)
        | AgentAction::ListRegistrationTokens
        | AgentAction::AnnounceConditions(_)
        | AgentAction::EndSearch
        | AgentAction::Turn => Ok(()),
    };
    permitted.map_err(|right| denied(caller, &right, permission))
}
