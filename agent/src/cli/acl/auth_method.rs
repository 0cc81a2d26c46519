//! `acl auth-method`: manages the methods that verify logins.

use super::objects::AuthMethod;
use super::show::{self, Printer};
use super::{delete as delete_row, flag_value, is_on, put, required, selector, text};
use crate::cli::client::{self, escape};
use crate::cli::data;
use crate::cli::verb::{CommandError, Environment, Output};
use clap::{Arg, ArgMatches, Command};
use lictor_config::flags::switch;
use serde_json::Value;

pub(super) const METHOD: &str = "/v1/acl/auth-method";
/// The flags of the `kubernetes` type, and the fields of `Config` that they set.
const KUBERNETES_FLAGS: [(&str, &str); 3] = [
    ("kubernetes-host", "Host"),
    ("kubernetes-ca-cert", "CACert"),
    ("kubernetes-service-account-jwt", "ServiceAccountJWT"),
];

pub(super) fn path(name: &str) -> String {
    format!("{METHOD}/{}", escape(name))
}

fn content_flags() -> [Arg; 8] {
    [
        text("display-name", "TEXT", "Human-readable name"),
        text("description", "TEXT", "Description of the auth method"),
        selector("max-token-ttl", "DURATION", "Lifetime of the tokens that logins create"),
        text("token-locality", "WORD", "Scope of the tokens that logins create: local or global"),
        text("config", "JSON | @FILE | -", "Configuration: inline, from a file, or from standard input"),
        text("kubernetes-host", "URL", "The Kubernetes API server"),
        text("kubernetes-ca-cert", "PEM | @FILE", "The CA of the Kubernetes API server"),
        text(
            "kubernetes-service-account-jwt",
            "JWT | @FILE",
            "A token that may review tokens and get service accounts",
        ),
    ]
}

fn name() -> Arg {
    text("name", "NAME", "Name of the auth method")
}

/// The `old` configuration with the `-kubernetes-…` flags applied. Without `old`, all these flags are required.
fn kubernetes_config(matches: &ArgMatches, old: Option<&Value>) -> Result<Value, CommandError> {
    let mut config = old.and_then(Value::as_object).cloned().unwrap_or_default();
    for (flag, field) in KUBERNETES_FLAGS {
        let given = if old.is_some() { flag_value(matches, flag) } else { Some(required(matches, flag)?) };
        if let Some(given) = given {
            let text = data::text_given(&given)
                .map_err(|error| CommandError::Usage(format!("Invalid '-{flag}' value: {error}")))?;
            config.retain(|name, _| !name.eq_ignore_ascii_case(field));
            config.insert(field.to_owned(), text.into());
        }
    }
    Ok(config.into())
}

fn config(matches: &ArgMatches, old: &AuthMethod) -> Result<Option<Value>, CommandError> {
    let Some(word) = flag_value(matches, "config") else {
        let is_kubernetes = old.kind == "kubernetes";
        return if is_kubernetes {
            kubernetes_config(matches, old.config.as_ref()).map(Some)
        } else {
            Ok(old.config.clone())
        };
    };
    if KUBERNETES_FLAGS.iter().any(|(flag, _)| flag_value(matches, flag).is_some()) {
        return Err(CommandError::usage("Cannot use command line arguments with '-config' flags"));
    }
    let text = data::text_given(&word)
        .map_err(|error| CommandError::Usage(format!("Error loading configuration: {error}")))?;
    serde_json::from_str(&text)
        .map(Some)
        .map_err(|error| CommandError::Usage(format!("Error parsing JSON for auth method config: {error}")))
}

/// `old` with the flags applied.
fn apply_flags(matches: &ArgMatches, old: AuthMethod) -> Result<AuthMethod, CommandError> {
    let flag_or = |flag, old| flag_value(matches, flag).unwrap_or(old);
    Ok(AuthMethod {
        config: config(matches, &old)?,
        display_name: flag_or("display-name", old.display_name),
        description: flag_or("description", old.description),
        max_token_ttl: flag_or("max-token-ttl", old.max_token_ttl),
        token_locality: flag_or("token-locality", old.token_locality),
        ..old
    })
}

pub(crate) fn create_arguments(command: Command) -> Command {
    let flags = [name(), text("type", "TYPE", "jwt, kubernetes or oidc")];
    client::server_options(command.args(flags).args(content_flags()).args(show::flags()))
}

pub(crate) fn create(matches: &ArgMatches, environment: &Environment) -> Result<Output, CommandError> {
    let show = Printer::read(matches)?;
    let kind = required(matches, "type")?;
    let method = apply_flags(matches, AuthMethod { name: required(matches, "name")?, kind, ..AuthMethod::default() })?;
    let stored: AuthMethod = put(&environment.client(matches)?, METHOD, &method, "Failed to create new auth method")?;
    Ok(show.output(&stored))
}

pub(crate) fn read_arguments(command: Command) -> Command {
    client::server_options(command.arg(name()).args(show::flags()))
}

pub(crate) fn read(matches: &ArgMatches, environment: &Environment) -> Result<Output, CommandError> {
    let show = Printer::read(matches)?;
    let name = flag_value(matches, "name").ok_or_else(unnamed)?;
    let found: Option<AuthMethod> = environment
        .client(matches)?
        .find(&path(&name), &[])
        .map_err(CommandError::context(format!("Error reading auth method {name:?}")))?;
    let found = found.ok_or_else(|| CommandError::Refused(format!("Auth method not found with name {name:?}")))?;
    Ok(show.output(&found))
}

fn unnamed() -> CommandError {
    CommandError::usage("Must specify the -name parameter")
}

pub(crate) fn update_arguments(command: Command) -> Command {
    let no_merge = switch("no-merge", "Clear optional fields that are not specified");
    client::server_options(command.arg(name()).args(content_flags()).arg(no_merge).args(show::flags()))
}

pub(crate) fn update(matches: &ArgMatches, environment: &Environment) -> Result<Output, CommandError> {
    let show = Printer::read(matches)?;
    let name = flag_value(matches, "name").ok_or_else(unnamed)?;
    let client = environment.client(matches)?;
    let context = format!("Error updating auth method {name:?}");
    let old: Option<AuthMethod> = client.find(&path(&name), &[]).map_err(CommandError::context(context.clone()))?;
    let old = old.ok_or_else(|| CommandError::Refused(format!("Auth method not found with name {name:?}")))?;
    let base = if is_on(matches, "no-merge") {
        AuthMethod { name: old.name, kind: old.kind, ..AuthMethod::default() }
    } else {
        old
    };
    let stored: AuthMethod = put(&client, &path(&name), &apply_flags(matches, base)?, context)?;
    Ok(show.output(&stored))
}

pub(crate) fn list(matches: &ArgMatches, environment: &Environment) -> Result<Output, CommandError> {
    show::list::<Vec<AuthMethod>>(matches, environment, "/v1/acl/auth-methods", &[], "auth method list")
}

pub(crate) fn delete_arguments(command: Command) -> Command {
    client::server_options(command.arg(name()))
}

pub(crate) fn delete(matches: &ArgMatches, environment: &Environment) -> Result<Output, CommandError> {
    let name = flag_value(matches, "name").ok_or_else(unnamed)?;
    delete_row(&environment.client(matches)?, &path(&name), "auth method", &name)
}
