//! Executes the plans that wait for the issuer of an auth method.
//!
//! These are logins and changes of auth methods. They run at the leader, which caches the keys of each issuer.

use super::write::write;
use crate::authorize::{self, Grant};
use crate::forward::RequestContext;
use crate::host::{Attempt, Host};
use lictor_api::acl::oidc::{Callback, OidcMethod, SignInError, Start};
use lictor_api::acl::{Identity, Issuers, LoginError, PERMISSION_DENIED, Validator};
use lictor_api::call::{Login, Reply, Shown, Verification, WriteAnswer};
use lictor_api::conditions::Source;
use lictor_api::http::acl::login;
use lictor_api::http::acl::oidc::AuthUrl;
use lictor_api::http::{self, wire};
use lictor_catalog::Command;
use lictor_catalog::model::{AuthMethod, Condition, ConditionKind};
use lictor_core::unserved::Unserved;
use std::collections::BTreeMap;
use std::sync::Arc;

pub(super) async fn verify<H: Host>(
    host: &H,
    request: &RequestContext<'_>,
    verification: Verification,
) -> Attempt<Reply> {
    let Some(issuers) = host.state().issuers.as_ref() else {
        return refusal("this agent cannot contact the issuers of auth methods");
    };
    let grant = if matches!(verification, Verification::Method(..)) { Grant::Token } else { Grant::Handler };
    let is_callback = matches!(verification, Verification::Callback(..));
    let command = match verification {
        Verification::Login(login) => login_command(host, issuers, &login).await,
        Verification::Callback(method, callback) => callback_command(host, issuers, &method, &callback).await,
        Verification::Method(source, command) => match issuers.load(&source).await {
            Ok(()) => Ok(*command),
            Err(error) => Err(refusal(format!("Invalid Auth Method: error checking {}: {error}", source.fields().0))),
        },
        Verification::AuthUrl(method, start) => {
            let pretty = http::pretty(host.facts(), request.call);
            return match auth_url(host, issuers, &method, start).await {
                Ok(url) => Attempt::Done(Reply::json(wire::shown(&AuthUrl { url }, pretty))),
                Err(attempt) => attempt,
            };
        }
    };
    let command = match command {
        Ok(command) => command,
        Err(attempt) => return attempt,
    };

    // The caller's token may have been deleted during the wait.
    let attempt = match authorize::route(host, host.view(), request).await {
        Ok((caller, _)) => write(host, command, grant, WriteAnswer::Acl(Shown::Plain), &caller, request).await,
        Err(attempt) => attempt,
    };
    if is_callback { without_retry(attempt) } else { attempt }
}

/// The command that creates the token of a login.
async fn login_command<H: Host>(host: &H, issuers: &Issuers, login: &Login) -> Result<Command, Attempt<Reply>> {
    let validator = Validator::of(&login.method).map_err(refusal)?;
    let identity = match issuers.identity(&validator, login.bearer.reveal(), host.unix_ms() / 1000).await {
        Ok(identity) => identity,
        Err(LoginError::Busy) => return Err(Attempt::Unserved(Unserved::Busy)),
        Err(error) => return Err(refusal(error)),
    };
    token(host, &login.method, &login.meta, &identity)?
        .ok_or_else(|| Attempt::Done(Reply::text(403, PERMISSION_DENIED)))
}

async fn auth_url<H: Host>(
    host: &H,
    issuers: &Issuers,
    method: &AuthMethod,
    start: Start,
) -> Result<String, Attempt<Reply>> {
    issuers.start_sign_in(&method.name, &*oidc(method)?, start).await.map_err(|error| failed_sign_in(host, &error))
}

/// The command that creates the token of a person.
async fn callback_command<H: Host>(
    host: &H,
    issuers: &Issuers,
    method: &Arc<AuthMethod>,
    callback: &Callback,
) -> Result<Command, Attempt<Reply>> {
    let config = oidc(method)?;
    let person = issuers.finish_sign_in(&method.name, &config, callback, host.unix_ms() / 1000).await;
    let person = person.map_err(|error| failed_sign_in(host, &error))?;
    let command = token(host, method, &person.meta, &person.identity).map_err(without_retry)?;
    command.ok_or_else(|| Attempt::Done(Reply::text(403, person.refusal())))
}

/// The command that creates a token by the present binding rules; `None` if they grant nothing.
fn token<H: Host>(
    host: &H,
    method: &Arc<AuthMethod>,
    meta: &BTreeMap<String, String>,
    identity: &Identity,
) -> Result<Option<Command>, Attempt<Reply>> {
    let view = host.view();
    // The method changed during the wait: the next attempt validates by the new one.
    if view.store.acl().method(&method.name) != Some(method) {
        return Err(Attempt::Unserved(Unserved::Busy));
    }
    Ok(login::token(&view.store, method, meta, identity, &host.facts().config.datacenter, host.unix_ms()))
}

fn oidc(method: &AuthMethod) -> Result<Box<OidcMethod>, Attempt<Reply>> {
    match Validator::of(method).map_err(refusal)? {
        Validator::Oidc(config) => Ok(config),
        Validator::Jwt(_) | Validator::Kubernetes(_) => Err(refusal("the auth method does not have the type oidc")),
    }
}

fn failed_sign_in<H: Host>(host: &H, error: &SignInError) -> Attempt<Reply> {
    if matches!(error, SignInError::Busy) {
        return Attempt::Unserved(Unserved::Busy);
    }
    if error.status() >= 500 {
        let condition = || Condition::new(ConditionKind::SignInFailed, error.to_string());
        host.state().conditions().note_event(Source::SignIns, condition, host.now());
    }
    Attempt::Done(Reply::text(error.status(), error.to_string()))
}

/// Ends a callback whose code has been redeemed, since another attempt would count as a replay.
fn without_retry(attempt: Attempt<Reply>) -> Attempt<Reply> {
    match attempt {
        Attempt::Unserved(reason) => refusal(format!("no token was created ({reason}); sign in again")),
        attempt => attempt,
    }
}

fn refusal(cause: impl ToString) -> Attempt<Reply> {
    Attempt::Done(Reply::text(500, cause.to_string()))
}
