//! `/v1/acl/oidc/...`: signs people in through a browser, and lists the auth methods that can.

use super::login::find_method;
use super::{body_error, invalid_request, is_ready_leader, require_enabled};
use crate::acl::oidc::{Callback, Start};
use crate::call::{Call, Plan, Reply, Verification};
use crate::http::handler::decode_body;
use crate::http::{Context, options, wire};
use lictor_bodies::acl::{AuthUrlRequest, CallbackRequest};
use lictor_catalog::command::HOLDER_LEVEL;
use lictor_catalog::model::AuthMethod;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

pub const AUTH_URL: &str = "/v1/acl/oidc/auth-url";
pub const CALLBACK: &str = "/v1/acl/oidc/callback";

/// The address at which a person signs in.
#[derive(JsonSchema, Serialize, Deserialize)]
#[schemars(rename = "AclOidcAuthUrl")]
pub struct AuthUrl {
    #[serde(rename = "AuthURL")]
    pub url: String,
}

/// An auth method by which people sign in.
#[derive(JsonSchema, Serialize)]
#[schemars(rename = "AclOidcMethod")]
#[serde(rename_all = "PascalCase")]
pub(crate) struct PublicMethod<'a> {
    name: &'a str,
    display_name: &'a str,
}

pub(crate) fn auth_url(context: &Context<'_>, call: &Call, _: &str) -> Result<Plan, Reply> {
    options::here(context, call)?;
    if !is_ready_leader(context)? {
        return Ok(Plan::Leader);
    }
    let AuthUrlRequest { auth_method, redirect_uri, client_nonce, meta } = decode_body(call).map_err(body_error)?;
    let start = Start { redirect_uri, client_nonce: client_nonce.into(), meta };
    Ok(Plan::Verify(Box::new(Verification::AuthUrl(sign_in_method(context, &auth_method)?, start))))
}

pub(crate) fn callback(context: &Context<'_>, call: &Call, _: &str) -> Result<Plan, Reply> {
    options::here(context, call)?;
    if !is_ready_leader(context)? {
        return Ok(Plan::Leader);
    }
    let CallbackRequest { auth_method, state, code, client_nonce, iss } = decode_body(call).map_err(body_error)?;
    let callback = Callback { state: state.into(), code: code.into(), client_nonce: client_nonce.into(), issuer: iss };
    Ok(Plan::Verify(Box::new(Verification::Callback(sign_in_method(context, &auth_method)?, callback))))
}

/// Lists the methods for a page that has no token yet. Any server responds, so that the page loads without a leader.
pub(crate) fn methods(context: &Context<'_>, call: &Call, _: &str) -> Result<Plan, Reply> {
    require_enabled(context)?;
    options::here(context, call)?;
    if !context.view.caught_up && !context.view.leading {
        return Ok(Plan::Leader);
    }
    let methods = context.view.store.acl().methods().filter(|method| method.kind == AuthMethod::OIDC);
    let methods = methods.map(|method| PublicMethod { name: &method.name, display_name: &method.display_name });
    Ok(Plan::Answer(wire::reply(context, call, &Vec::from_iter(methods))))
}

fn sign_in_method(context: &Context<'_>, name: &str) -> Result<Arc<AuthMethod>, Reply> {
    let method = find_method(context, name)?;
    if method.kind != AuthMethod::OIDC {
        let remedy = "give `lictor login` a -bearer-token-file";
        return Err(Reply::text(400, format!("the auth method {name:?} has the type {}: {remedy}", method.kind)));
    }
    require_level(context).map(|()| method)
}

/// Refuses single sign-on while the tokens of logins cannot record their holders.
pub(super) fn require_level(context: &Context<'_>) -> Result<(), Reply> {
    if context.view.store.feature_level() >= HOLDER_LEVEL {
        return Ok(());
    }
    let remedy = "upgrade all servers, and run `lictor operator upgrade finish`";
    Err(invalid_request(format!("the type oidc needs feature level {HOLDER_LEVEL}: {remedy}")))
}
