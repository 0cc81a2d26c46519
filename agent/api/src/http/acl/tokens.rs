//! `/v1/acl/token`, `/v1/acl/tokens` and `/v1/acl/bootstrap`: reads and writes tokens.

use super::grants::{self, Grantee};
use super::{
    RESERVED_ID_PREFIX, ZERO_TIME, id_parameter, invalid_request, is_ready_leader, parse_definition, parse_id,
    require_enabled, require_present,
};
use crate::acl::{Principal, digest};
use crate::call::{Call, Consistency, Encoding, Form, Plan, Reply, Shown, WriteAnswer};
use crate::http::handler::decode_body;
use crate::http::wire::{self, UNKNOWN_TOKEN, WireExpanded};
use crate::http::{Context, answer, options};
use lictor_base::json::decode_field;
use lictor_base::time::{format_duration, parse_duration};
use lictor_bodies::Span;
use lictor_bodies::acl::{BootstrapRequest, TokenDefinition};
use lictor_catalog::model::{AclPolicy, Grants, Secret, Token, TokenSpelling};
use lictor_catalog::query::{AclQuery, Linked, WantedTokens};
use lictor_catalog::store::Acl;
use lictor_catalog::{AclCommand, AclKey, AclRow, Command, Query};
use lictor_config::DownPolicy;
use std::sync::Arc;
use std::time::Duration;
use uuid::Uuid;

pub(super) const KIND: &str = "Token";
/// Minimum lifetime of a token that expires.
pub(super) const TOKEN_TTL_MIN: Duration = Duration::from_secs(60);

pub(crate) fn list(context: &Context<'_>, call: &Call, _: &str) -> Result<Plan, Reply> {
    require_enabled(context)?;
    let text = |name| call.params.get(name).filter(|text| !text.is_empty()).map(str::to_owned);
    let wanted = WantedTokens {
        policy: id_parameter(call, "policy", "token")?,
        role: id_parameter(call, "role", "token")?,
        method: text("authmethod"),
        service: text("servicename"),
        now_ms: context.unix_ms,
    };

    let filters = [wanted.policy.is_some(), wanted.role.is_some(), wanted.method.is_some(), wanted.service.is_some()];
    if filters.into_iter().filter(|is_set| *is_set).count() > 1 {
        let text = "can only filter by one of policy, role, serviceName, or methodName at a time";
        return Err(Reply::text(500, text));
    }

    read(context, call, AclQuery::Tokens(wanted))
}

pub(crate) fn get(context: &Context<'_>, call: &Call, text: &str) -> Result<Plan, Reply> {
    require_enabled(context)?;
    let accessor =
        parse_id(require_present(text, "token AccessorID")?).ok_or_else(|| super::invalid_id_error("token"))?;
    if call.params.has("expanded") {
        return expanded(context, call, accessor);
    }
    read(context, call, AclQuery::Token { accessor, now_ms: context.unix_ms })
}

fn read(context: &Context<'_>, call: &Call, query: AclQuery) -> Result<Plan, Reply> {
    let form = if options::switch(call, "holder")? { Form::Holders } else { Form::Plain };
    options::read_as(context, call, Query::Acl(query), Encoding { form, ..Encoding::default() })
}

/// A token with its roles and all its effective policies.
fn expanded(context: &Context<'_>, call: &Call, accessor: Uuid) -> Result<Plan, Reply> {
    if !is_ready_leader(context)? {
        return Ok(Plan::Leader);
    }

    let found = Query::Acl(AclQuery::Token { accessor, now_ms: context.unix_ms });
    let (_, found) = found.run(&context.view.store, &context.speaker.may);
    let lictor_catalog::Rows::Acl(found) = found else { return Err(unknown_token()) };
    let token = found.first().ok_or_else(unknown_token)?;
    let row = token.row.token().ok_or_else(unknown_token)?;

    let acl = context.view.store.acl();
    let config = &context.facts.config.acl;
    let roles = row.grants.roles.iter().filter_map(|id| acl.role(*id));
    let roles: Vec<Linked> = roles.map(|role| Linked::of(acl, AclRow::Role(Arc::clone(role)))).collect();
    let policies = acl.expanded(&row.grants, &context.facts.config.datacenter);

    let down_policy = match config.down {
        DownPolicy::ExtendCache => "extend-cache",
        DownPolicy::Deny => "deny",
        DownPolicy::Allow => "allow",
    };
    let default_policy = if config.open { "allow" } else { "deny" };
    let shown = WireExpanded::of(token, &roles, &policies, default_policy, down_policy, context.called_node(call))
        .ok_or_else(unknown_token)?;
    Ok(Plan::Answer(answer::dated(context, Consistency::Default, wire::reply(context, call, &shown))))
}

fn unknown_token() -> Reply {
    Reply::text(403, UNKNOWN_TOKEN)
}

/// The caller's token, including its secret.
pub(crate) fn own(context: &Context<'_>, call: &Call, _: &str) -> Result<Plan, Reply> {
    require_enabled(context)?;
    let Principal::Token(accessor) = context.speaker.who else { return Err(unknown_token()) };
    let acl = context.view.store.acl();
    let token = acl.token(accessor).ok_or_else(unknown_token)?;
    let linked = Linked::of(acl, AclRow::Token(Arc::clone(token)));
    let pretty = crate::http::pretty(context.facts, call);
    let reply = Reply::json(wire::acl_row(&linked, Shown::Plain, pretty));
    Ok(Plan::Answer(answer::dated(context, Consistency::Default, reply)))
}

/// Creates a token, or updates the one in the path.
pub(crate) fn put(context: &Context<'_>, call: &Call, text: &str) -> Result<Plan, Reply> {
    if !is_ready_leader(context)? {
        return Ok(Plan::Leader);
    }
    let body = parse_definition(call, KIND)?;
    let acl = context.view.store.acl();
    let command = if text.is_empty() {
        AclCommand::Create(new_token(context, acl, body)?)
    } else {
        AclCommand::Update(AclRow::Token(Arc::new(updated_token(context, acl, body, text)?)))
    };
    Ok(Plan::Write(Command::Acl(command), WriteAnswer::Acl(Shown::Plain)))
}

fn new_token(context: &Context<'_>, acl: &Acl, body: TokenDefinition) -> Result<AclRow, Reply> {
    let accessor = client_chosen_id(acl, &body.accessor, "AccessorID")?;
    client_chosen_id(acl, &body.secret, "SecretID")?;
    if !body.auth_method.is_empty() {
        return Err(invalid_request("AuthMethod field is disallowed outside of login"));
    }

    let token = Token {
        accessor: accessor.unwrap_or_default(),
        secret: Secret::from(body.secret.clone()),
        description: body.description.clone(),
        grants: grants::read(acl, &body, Grantee::Token { local: body.local })?,
        local: body.local,
        created_ms: context.unix_ms,
        expires_ms: expiry(&body, context.unix_ms)?,
        ..Token::default()
    };
    let expiry = expiration_time(&body).to_owned();
    let spelling = TokenSpelling { accessor: body.accessor, creation: String::new(), expiry };
    Ok(spelled(token, spelling))
}

/// The row of a token, with the client's spelling of its id and times where that differs from the canonical form.
pub fn spelled(token: Token, written: TokenSpelling) -> AclRow {
    /// Maximum length of a stored spelling, in bytes. RFC 3339 has no limit; Go writes at most 35 bytes.
    const TEXT_MAX: usize = 64;
    let unusual = |text: String, usual: Option<String>| match usual {
        Some(usual) if usual != text && text.len() <= TEXT_MAX => text,
        _ => String::new(),
    };
    let spelling = TokenSpelling {
        accessor: unusual(written.accessor, Some(token.accessor.to_string())),
        creation: unusual(written.creation, Some(wire::rfc3339(token.created_ms))),
        expiry: unusual(written.expiry, token.expires_ms.map(wire::rfc3339)),
    };
    AclRow::spelled(token, spelling)
}

/// Parses an accessor or secret that the client chose. Refuses an id that is reserved, or in use as either of them.
fn client_chosen_id(acl: &Acl, text: &str, name: &str) -> Result<Option<Uuid>, Reply> {
    if text.is_empty() {
        return Ok(None);
    }
    let given = parse_id(text).ok_or_else(|| invalid_request(format!("Invalid Token: {name} - not a valid UUID")))?;
    if given.to_string().starts_with(RESERVED_ID_PREFIX) {
        let why = format!("UUIDs with the prefix {RESERVED_ID_PREFIX:?} are reserved");
        return Err(invalid_request(format!("Invalid Token: {name} - {why}")));
    }
    let is_secret = |text: &str| acl.token_by(&digest(text)).is_some();
    if acl.token(given).is_some() || is_secret(text) || is_secret(&given.to_string()) {
        return Err(invalid_request(format!("Invalid Token: {name} is already in use")));
    }
    Ok(Some(given))
}

/// When a token expires, as Unix time in ms.
fn expiry(body: &TokenDefinition, now_ms: u64) -> Result<Option<u64>, Reply> {
    if let Some(negated) = body.expiration_ttl.as_str().and_then(|text| text.strip_prefix('-'))
        && let Ok(span) = parse_duration(negated)
    {
        return Err(invalid_request(format!("Token Expiration TTL '-{}' should be > 0", format_duration(span))));
    }

    let expires_at_ms = match (expiration_ttl(body)?, expiration_time(body)) {
        (None, "") => return Ok(None),
        (Some(ttl), "") => now_ms.saturating_add(u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX)),
        (Some(_), _) => return Err(invalid_request("Token Expiration TTL and Expiration Time cannot both be set")),
        (None, time) => parse_expiration(time)?,
    };

    if expires_at_ms < now_ms {
        return Err(invalid_request("ExpirationTime cannot be before CreateTime"));
    }
    let lifetime = Duration::from_millis(expires_at_ms - now_ms);
    if lifetime < TOKEN_TTL_MIN {
        let min = format_duration(TOKEN_TTL_MIN);
        let was = format_duration(lifetime);
        return Err(invalid_request(format!("ExpirationTime cannot be less than {min} in the future (was {was})")));
    }
    Ok(Some(expires_at_ms))
}

/// The body's `ExpirationTime`; empty if it is absent or Go's zero time.
fn expiration_time(body: &TokenDefinition) -> &str {
    if body.expiration_time == ZERO_TIME { "" } else { &body.expiration_time }
}

fn expiration_ttl(body: &TokenDefinition) -> Result<Option<Duration>, Reply> {
    decode_field("ExpirationTTL", &body.expiration_ttl)
        .map(Span::non_zero)
        .map_err(|bad| super::definition_error(KIND, bad))
}

fn parse_expiration(text: &str) -> Result<u64, Reply> {
    let bad =
        || super::definition_error(KIND, format!("ExpirationTime: {text:?} is no time, as 2030-01-31T12:00:00Z is"));
    wire::read_rfc3339(text).ok_or_else(bad)
}

/// An existing token with a new description and grants. Its secret, expiry and locality are immutable.
fn updated_token(context: &Context<'_>, acl: &Acl, body: TokenDefinition, text: &str) -> Result<Token, Reply> {
    let accessor = parse_id(text).ok_or_else(|| invalid_request("AccessorID is not a valid UUID"))?;
    if !body.accessor.is_empty() && !body.accessor.eq_ignore_ascii_case(text) {
        return Err(Reply::text(400, "Token Accessor ID in URL and payload do not match"));
    }

    let old = acl.token(accessor).filter(|token| !token.has_expired(context.unix_ms));
    let old = old.ok_or_else(|| invalid_request(format!("Cannot find token {text:?}")))?;

    let secret = &body.secret;
    // Earlier releases stored a secret in lower case, whatever its client wrote.
    if !secret.is_empty() && digest(secret) != old.digest && digest(&secret.to_lowercase()) != old.digest {
        return Err(invalid_request("Changing a token's SecretID is not permitted"));
    }
    if body.local != old.local {
        return Err(invalid_request(format!("Cannot toggle local mode of {text}")));
    }
    let time = expiration_time(&body);
    let given_ms = if time.is_empty() { old.expires_ms } else { Some(parse_expiration(time)?) };
    // Times are shown in whole seconds.
    if expiration_ttl(&body)?.is_some() || given_ms.map(|ms| ms / 1000) != old.expires_ms.map(|ms| ms / 1000) {
        return Err(invalid_request(format!("Cannot change expiration time of {text}")));
    }

    let grants = grants::read(acl, &body, Grantee::Token { local: old.local })?;
    Ok(Token { description: body.description, grants, ..(**old).clone() })
}

/// Creates a token with the grants of another.
pub(crate) fn clone(context: &Context<'_>, call: &Call, text: &str) -> Result<Plan, Reply> {
    if !is_ready_leader(context)? {
        return Ok(Plan::Leader);
    }

    let TokenDefinition { description, .. } = parse_definition(call, KIND)?;

    let found = parse_id(text).and_then(|accessor| context.view.store.acl().token(accessor));
    let old = found.filter(|token| !token.has_expired(context.unix_ms)).ok_or_else(unknown_token)?;
    if !old.method.is_empty() {
        return Err(invalid_request("Cannot clone a token created from an auth method"));
    }

    let token = Token {
        accessor: Uuid::nil(),
        secret: Secret::default(),
        description: if description.is_empty() { old.description.clone() } else { description },
        created_ms: context.unix_ms,
        ..(**old).clone()
    };
    let command = AclCommand::Create(AclRow::Token(Arc::new(token)));
    Ok(Plan::Write(Command::Acl(command), WriteAnswer::Acl(Shown::Plain)))
}

pub(crate) fn delete(context: &Context<'_>, _: &Call, text: &str) -> Result<Plan, Reply> {
    require_enabled(context)?;
    let accessor = parse_id(require_present(text, "token AccessorID")?)
        .ok_or_else(|| invalid_request("Accessor ID is missing or an invalid UUID"))?;
    if accessor == Token::ANONYMOUS {
        return Err(invalid_request("Delete operation not permitted on the anonymous token"));
    }
    if context.speaker.who == Principal::Token(accessor) {
        return Err(invalid_request("Deletion of the request's authorization token is not permitted"));
    }
    Ok(Plan::Write(Command::Acl(AclCommand::Delete(AclKey::Token(accessor))), WriteAnswer::Boolean))
}

/// Creates the bootstrap token, which has all permissions.
pub(crate) fn bootstrap(context: &Context<'_>, call: &Call, _: &str) -> Result<Plan, Reply> {
    if !is_ready_leader(context)? {
        return Ok(Plan::Leader);
    }

    let body = if call.body.is_empty() { Ok(BootstrapRequest::default()) } else { decode_body(call) };
    let secret = body.map_err(|error| super::decoding_error("Request decoding failed", error))?.bootstrap_secret;
    if !secret.is_empty() && parse_id(&secret).is_none() {
        let whole = secret.len() == uuid::fmt::Hyphenated::LENGTH;
        let why = if whole { "uuid is improperly formatted" } else { "uuid string is wrong length" };
        return Err(invalid_request(why));
    }

    let token = Token {
        secret: Secret::from(secret),
        description: "Bootstrap Token (Global Management)".to_owned(),
        grants: Grants { policies: vec![AclPolicy::MANAGEMENT], ..Grants::default() },
        created_ms: context.unix_ms,
        ..Token::default()
    };
    let command = AclCommand::Bootstrap { token: Arc::new(token), reset: None };
    Ok(Plan::Granted(Command::Acl(command), WriteAnswer::Acl(Shown::WithId)))
}
