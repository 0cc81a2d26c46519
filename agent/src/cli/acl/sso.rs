//! `acl sso`: writes an auth method of the type `oidc`, and binds groups to the built-in policies.

use super::auth_method::{self, METHOD};
use super::binding_rule::RULE;
use super::objects::{AuthMethod, BindingRule};
use super::{flag_value, flag_values, holders, put, required, selector};
use crate::cli::args::shell_word;
use crate::cli::client::{self, Client};
use crate::cli::login;
use crate::cli::table::printable;
use crate::cli::verb::{CommandError, Environment, Output};
use clap::{ArgAction, ArgMatches, Command};
use lictor_base::cause::cause;
use lictor_catalog::model;
use lictor_client::Request;
use lictor_config::encoding::read_text;
use lictor_notation::same;
use reqwest::Url;
use serde_json::{Map, Value, json};
use std::collections::BTreeSet;
use std::path::Path;

/// The description by which the command recognizes its own binding rules.
const DESCRIPTION: &str = "Written by lictor acl sso";
/// The flags that name groups, and the policy that each grants.
const GRANTS: [(&str, &str); 2] = [("admins", "global-management"), ("readers", "builtin/global-read-only")];

pub(crate) fn arguments(command: Command) -> Command {
    let list = |name, value, help| selector(name, value, help).action(ArgAction::Append);
    let command = command.after_help("To change a setting, repeat the command with all of its flags.").args([
        selector("name", "NAME", "Name of the auth method"),
        selector("issuer", "URL", "The provider's issuer"),
        selector("issuer-ca-file", "FILE", "The CA of the provider, if the servers do not trust it"),
        selector("client-id", "ID", "The client ID at the provider"),
        selector("client-secret-file", "FILE", "File with the client's secret"),
        list("admins", "GROUP", "A group that may do everything; may be repeated"),
        list("readers", "GROUP", "A group that may read everything; may be repeated"),
        list("url", "URL", "An address at which people open the web UI; may be repeated"),
        list("scopes", "SCOPE", "Scopes beside profile and email, such as groups"),
        selector("claim", "CLAIM", "The claim with a person's groups, or email to admit single addresses")
            .default_value("groups"),
    ]);
    client::leader_options(command)
}

pub(crate) fn run(matches: &ArgMatches, environment: &Environment) -> Result<Output, CommandError> {
    let name = required(matches, "name")?;
    let claim = required(matches, "claim")?;
    let mut uris = vec![login::default_redirect_uri()];
    for url in flag_values(matches, "url") {
        uris.push(redirect_uri(&url)?);
    }
    let settings = settings(matches, &uris)?;

    let client = environment.client(matches)?;
    let primary = client.primary_datacenter().map_err(CommandError::context("Error finding the primary datacenter"))?;
    let client = client.with_datacenter(primary);
    write_method(&client, &name, settings, &claim)?;

    let mut text = format!("The auth method {name:?} is ready.\n");
    let mut rules = BTreeSet::new();
    for (flag, policy) in GRANTS {
        for group in flag_values(matches, flag) {
            text += &format!("  {claim} {:?}: {policy}\n", printable(&group));
            rules.insert((selector_of(&claim, &group), policy.to_owned()));
        }
    }
    if rules.is_empty() {
        text += "  No group is admitted by this command: add -admins or -readers.\n";
    }
    let has_withdrawn = replace_rules(&client, &name, rules)?;

    text += &format!("Allow these redirect URIs at the provider:\n  {}\n", uris.join("\n  "));
    text += &format!("People then sign in with:\n  eval \"$(lictor login -method={})\"\n", shell_word(&name));
    let stderr = if has_withdrawn { holders::remaining_note(&client, &name) } else { String::new() };
    Ok(Output { stderr, ..Output::text(text) })
}

/// The redirect URI of the web UI at an address, spelled as a browser spells it.
fn redirect_uri(address: &str) -> Result<String, CommandError> {
    let url = Url::parse(address).ok().filter(|url| matches!(url.scheme(), "http" | "https"));
    let url = url.ok_or_else(|| CommandError::usage("-url must begin with https:// or http://"))?;
    let path = if url.path() == "/" { "/ui" } else { url.path().trim_end_matches('/') };
    Ok(format!("{}{path}/oidc/callback", url.origin().ascii_serialization()))
}

/// The fields of the method's configuration that the flags replace.
fn settings(matches: &ArgMatches, uris: &[String]) -> Result<[(&'static str, Value); 6], CommandError> {
    let read = |path: String| {
        read_text(Path::new(&path)).map_err(|error| CommandError::Usage(format!("open {path}: {}", cause(&error))))
    };
    let given = flag_values(matches, "scopes");
    let scopes = given.iter().flat_map(|scopes| scopes.split([',', ' '])).filter(|scope| !scope.is_empty());
    Ok([
        ("OIDCDiscoveryURL", required(matches, "issuer")?.into()),
        (
            "OIDCDiscoveryCACert",
            flag_value(matches, "issuer-ca-file").map(read).transpose()?.unwrap_or_default().into(),
        ),
        ("OIDCClientID", required(matches, "client-id")?.into()),
        ("OIDCClientSecret", read(required(matches, "client-secret-file")?)?.trim().into()),
        ("OIDCScopes", json!(BTreeSet::from_iter(scopes.chain(["profile", "email"])))),
        ("AllowedRedirectURIs", json!(uris)),
    ])
}

/// Creates the method, or updates it. An update keeps what the flags do not cover, such as `MaxTokenTTL`.
fn write_method(client: &Client, name: &str, settings: [(&str, Value); 6], claim: &str) -> Result<(), CommandError> {
    let context = format!("Error writing the auth method {name:?}");
    let old: Option<AuthMethod> =
        client.find(&auth_method::path(name), &[]).map_err(CommandError::context(&context))?;
    let path = if old.is_some() { auth_method::path(name) } else { METHOD.to_owned() };
    let kind = model::AuthMethod::OIDC.to_owned();
    let method = old.unwrap_or_else(|| AuthMethod { name: name.to_owned(), kind, ..AuthMethod::default() });
    if method.kind != model::AuthMethod::OIDC {
        return Err(CommandError::Refused(format!("{context}: it has the type {}; choose another name", method.kind)));
    }

    let mut config = method.config.as_ref().and_then(Value::as_object).cloned().unwrap_or_default();
    for (field, value) in settings {
        take(&mut config, field);
        config.insert(field.to_owned(), value);
    }
    map_claim(&mut config, "ClaimMappings", "email", "email")?;
    map_claim(&mut config, "ClaimMappings", "email_verified", "email_verified")?;
    if claim != "email" {
        map_claim(&mut config, "ListClaimMappings", claim, "groups")?;
    }

    // A local token is anonymous in other datacenters.
    let method = AuthMethod { config: Some(config.into()), token_locality: "global".to_owned(), ..method };
    put::<_, AuthMethod>(client, &path, &method, context).map(drop)
}

/// Removes a field in any spelling, and returns its value.
fn take(config: &mut Map<String, Value>, field: &str) -> Option<Value> {
    let spelling = config.keys().find(|key| same(key, field))?.clone();
    config.remove(&spelling)
}

/// Maps a claim to a name, and keeps the mappings to other names.
fn map_claim(config: &mut Map<String, Value>, field: &str, claim: &str, name: &str) -> Result<(), CommandError> {
    let mut mappings = take(config, field).and_then(|old| old.as_object().cloned()).unwrap_or_default();
    mappings.retain(|_, target| target != name);
    if let Some(other) = mappings.insert(claim.to_owned(), name.into()) {
        let remedy =
            format!("map it to {name:?} with `lictor acl auth-method update`, and adjust the rules that use it");
        return Err(CommandError::Refused(format!("The auth method maps the claim {claim:?} to {other}: {remedy}")));
    }
    config.insert(field.to_owned(), mappings.into());
    Ok(())
}

fn selector_of(claim: &str, group: &str) -> String {
    let quoted = format!("\"{}\"", group.replace('\\', "\\\\").replace('"', "\\\""));
    match claim {
        // At some providers, a person can enter any address.
        "email" => format!("value.email == {quoted} and value.email_verified == \"true\""),
        _ => format!("{quoted} in list.groups"),
    }
}

/// Makes the command's own rules equal to `wanted`, each a selector and a policy. Returns whether it has deleted any.
fn replace_rules(client: &Client, method: &str, mut wanted: BTreeSet<(String, String)>) -> Result<bool, CommandError> {
    const CONTEXT: &str = "Error writing the binding rules; repeat the command";
    let query = [("authmethod", method.to_owned())];
    let mut outdated: Vec<BindingRule> =
        client.get("/v1/acl/binding-rules", &query).map_err(CommandError::context(CONTEXT))?;
    outdated.retain(|rule| {
        rule.description == DESCRIPTION && !wanted.remove(&(rule.selector.clone(), rule.bind_name.clone()))
    });

    for (selector, bind_name) in wanted {
        let [auth_method, description, bind_type] = [method, DESCRIPTION, "policy"].map(str::to_owned);
        let rule = BindingRule { auth_method, description, selector, bind_type, bind_name, ..BindingRule::default() };
        put::<_, BindingRule>(client, RULE, &rule, CONTEXT)?;
    }
    for rule in &outdated {
        client.send_ok(Request::delete(&format!("{RULE}/{}", rule.id))).map_err(CommandError::context(CONTEXT))?;
    }
    Ok(!outdated.is_empty())
}
