//! Executes the plans that wait for the issuer of an auth method before they write.
//!
//! These are logins and changes of auth methods. They run at the leader, which caches the keys of each issuer.

use super::write::write;
use crate::authorize::{self, Grant};
use crate::forward::RequestContext;
use crate::host::{Attempt, Host};
use lictor_api::acl::{Issuers, LoginError, Validator};
use lictor_api::call::{Login, Reply, Shown, Verification, WriteAnswer};
use lictor_api::http::acl::login;
use lictor_catalog::Command;
use lictor_core::unserved::Unserved;

pub(super) async fn verify<H: Host>(
    host: &H,
    request: &RequestContext<'_>,
    verification: Verification,
) -> Attempt<Reply> {
    let Some(issuers) = host.state().issuers.as_ref() else {
        return refusal("this agent cannot contact the issuers of auth methods");
    };
    let (command, grant) = match verification {
        Verification::Login(login) => match login_command(host, issuers, &login).await {
            Ok(command) => (command, Grant::Handler),
            Err(attempt) => return attempt,
        },
        Verification::Method(source, command) => match issuers.load(&source).await {
            Ok(()) => (*command, Grant::Token),
            Err(error) => {
                return refusal(format!("Invalid Auth Method: error checking {}: {error}", source.fields().0));
            }
        },
    };
    // The caller's token may have been deleted during the wait.
    match authorize::route(host, host.view(), request).await {
        Ok((caller, _)) => write(host, command, grant, WriteAnswer::Acl(Shown::Plain), &caller, request).await,
        Err(attempt) => attempt,
    }
}

/// The command that creates the token of a login.
async fn login_command<H: Host>(host: &H, issuers: &Issuers, login: &Login) -> Result<Command, Attempt<Reply>> {
    let validator = Validator::of(&login.method).map_err(refusal)?;
    let identity = match issuers.identity(&validator, login.bearer.reveal(), host.unix_ms() / 1000).await {
        Ok(identity) => identity,
        Err(LoginError::Busy) => return Err(Attempt::Unserved(Unserved::Busy)),
        Err(error) => return Err(refusal(error)),
    };
    let view = host.view();
    let acl = view.store.acl();
    // The method changed during the wait: the next attempt validates by the new one.
    if acl.method(&login.method.name) != Some(&login.method) {
        return Err(Attempt::Unserved(Unserved::Busy));
    }
    login::token(acl, login, &identity, &host.facts().config.datacenter, host.unix_ms()).map_err(Attempt::Done)
}

fn refusal(cause: impl ToString) -> Attempt<Reply> {
    Attempt::Done(Reply::text(500, cause.to_string()))
}
