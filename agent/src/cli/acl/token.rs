//! `acl token`: manages tokens.

use super::objects::{Expanded, Token};
use super::show::{self, Printer};
use super::{delete as delete_row, flag_value, grants, holders, is_on, put, resolve_id, selector, text};
use crate::cli::client::{self, Client};
use crate::cli::verb::{CommandError, Environment, Output};
use clap::{Arg, ArgMatches, Command};
use lictor_base::cause::cause;
use lictor_base::os::private_file_options;
use lictor_catalog::query::HIDDEN;
use lictor_config::flags::switch;
use std::io::Write as _;

const TOKEN: &str = "/v1/acl/token";
const DEPRECATED_FLAG_WARNING: &str = "Use the -accessor-id parameter to specify token by Accessor ID\n";

fn selector_flags() -> [Arg; 2] {
    [
        text("accessor-id", "ID", "Accessor ID of the token, or a unique prefix"),
        text("id", "ID", "Old name of -accessor-id").hide(true),
    ]
}

/// The accessor ID or its prefix from the flags, and a warning if the deprecated `-id` gave it.
fn accessor(matches: &ArgMatches) -> Option<(String, &'static str)> {
    let new = flag_value(matches, "accessor-id").map(|start| (start, ""));
    new.or_else(|| flag_value(matches, "id").map(|start| (start, DEPRECATED_FLAG_WARNING)))
}

/// As [`accessor`], but fails with the message `missing` if no flag gives the ID.
fn required(matches: &ArgMatches, missing: &str) -> Result<(String, &'static str), CommandError> {
    accessor(matches).ok_or_else(|| CommandError::usage(missing))
}

fn by_id(client: &Client, start: &str) -> Result<String, CommandError> {
    resolve_id(client, "/v1/acl/tokens", "AccessorID", "token", start)
}

pub(crate) fn create_arguments(command: Command) -> Command {
    let flags = [
        text("accessor", "UUID", "Accessor ID; generated if not given"),
        text("secret", "UUID", "Secret ID; generated if not given"),
        text("token-sink-file", "FILE", "Write the secret to this new file, for -token-file, instead of printing it"),
        text("description", "TEXT", "Description of the token"),
        selector("expires-ttl", "DURATION", "Lifetime of the token; unlimited if not given"),
        switch("local", "Make the token valid only in this datacenter"),
    ];
    let what = command.args(flags).args(grants::flags()).args(grants::template_flags()).args(grants::role_flags());
    client::server_options(what.args(show::flags()))
}

pub(crate) fn create(matches: &ArgMatches, environment: &Environment) -> Result<Output, CommandError> {
    let show = Printer::read(matches)?;
    let given = |name| flag_value(matches, name).unwrap_or_default();
    let mut token = Token {
        accessor: given("accessor"),
        secret: given("secret"),
        description: given("description"),
        ttl: given("expires-ttl"),
        local: is_on(matches, "local"),
        grants: grants::read(matches, "")?,
        ..Token::default()
    };
    if token.grants.is_empty() {
        let text = "Cannot create a token without specifying -policy-name, -policy-id, -role-name, -role-id, \
                    -service-identity, -node-identity, -templated-policy, or -templated-policy-file at least once";
        return Err(CommandError::usage(text));
    }

    let client = environment.client(matches)?;
    grants::complete(&client, &mut token.grants)?;
    let create = || put(&client, TOKEN, &token, "Failed to create new token");
    let stored = match matches.get_one::<String>("token-sink-file") {
        Some(path) => create_into(path, create)?,
        None => create()?,
    };
    Ok(show.output(&stored))
}

/// Creates a token and writes its secret to a new file. The file is opened first, so a wrong path creates no token.
fn create_into(path: &str, create: impl FnOnce() -> Result<Token, CommandError>) -> Result<Token, CommandError> {
    let file = private_file_options().write(true).create_new(true).open(path);
    let mut file = file.map_err(|error| CommandError::Refused(format!("cannot create {path:?}: {}", cause(&error))))?;
    let created = create().and_then(|token| match writeln!(file, "{}", token.secret).and_then(|()| file.sync_all()) {
        Ok(()) => Ok(Token { secret: HIDDEN.to_owned(), ..token }),
        Err(error) => Err(CommandError::Refused(format!(
            "cannot write {path}: {}. The token exists: lictor acl token read -accessor-id={}",
            cause(&error),
            token.accessor
        ))),
    });
    drop(file);
    if created.is_err() {
        let _ = std::fs::remove_file(path);
    }
    created
}

pub(crate) fn read_arguments(command: Command) -> Command {
    let flags = [
        switch("self", "Show the token that this command uses"),
        switch("expanded", "Also show the rules of its policies, roles and identities"),
    ];
    client::server_options(command.args(selector_flags()).args(flags).args(show::flags()))
}

pub(crate) fn read(matches: &ArgMatches, environment: &Environment) -> Result<Output, CommandError> {
    let show = Printer::read(matches)?;
    if is_on(matches, "self") {
        if is_on(matches, "expanded") {
            let text = "Cannot use both -expanded and -self. Instead, use -expanded and -accessor-id=<accessor id>.";
            return Err(CommandError::usage(text));
        }
        let own: Token = environment
            .client(matches)?
            .get("/v1/acl/token/self", &[])
            .map_err(CommandError::context("Error reading token"))?;
        return Ok(show.output(&own));
    }

    let (start, note) = required(matches, "Must specify the -accessor-id parameter")?;
    let client = environment.client(matches)?;
    let accessor = by_id(&client, &start)?;

    let path = format!("{TOKEN}/{accessor}");
    let context = CommandError::context(format!("Error reading token {accessor:?}"));
    let output = if is_on(matches, "expanded") {
        let expanded: Expanded = client.get(&path, &[("expanded", "true".to_owned())]).map_err(context)?;
        show.output(&expanded)
    } else {
        show.output(&client.get::<Token>(&path, &[holders::ALL]).map_err(context)?)
    };
    Ok(Output { stderr: note.to_owned(), ..output })
}

pub(crate) fn update_arguments(command: Command) -> Command {
    client::server_options(
        command
            .after_help("Policies, templated policies, roles and identities are kept unless you replace them.")
            .args(selector_flags())
            .arg(text("description", "TEXT", "Description of the token"))
            .args(grants::flags())
            .args(grants::template_changes())
            .args(grants::role_flags())
            .args(grants::added_flags())
            .arg(switch("clear-identities", "Remove the service and node identities that no other flag names"))
            .args(grants::merging_flags())
            .args(show::flags()),
    )
}

pub(crate) fn update(matches: &ArgMatches, environment: &Environment) -> Result<Output, CommandError> {
    let show = Printer::read(matches)?;
    let (start, note) = required(matches, "Cannot update a token without specifying the -accessor-id parameter")?;
    let client = environment.client(matches)?;
    let accessor = by_id(&client, &start)?;
    let path = format!("{TOKEN}/{accessor}");
    let context = format!("Failed to update token {accessor}");
    let mut token: Token = client.get(&path, &[]).map_err(CommandError::context(context.clone()))?;
    token.description = flag_value(matches, "description").unwrap_or(token.description);
    grants::update(&client, &mut token, matches)?;
    let stored: Token = put(&client, &path, &token, context)?;
    Ok(Output { stderr: note.to_owned(), ..show.output(&stored) })
}

pub(crate) fn clone_arguments(command: Command) -> Command {
    let description = text("description", "TEXT", "Description of the new token");
    client::server_options(command.args(selector_flags()).arg(description).args(show::flags()))
}

/// Creates a token with the grants of another.
pub(crate) fn clone(matches: &ArgMatches, environment: &Environment) -> Result<Output, CommandError> {
    let show = Printer::read(matches)?;
    let (start, note) = required(matches, "Cannot update a token without specifying the -accessor-id parameter")?;
    let client = environment.client(matches)?;
    let accessor = by_id(&client, &start)?;
    let copy = Token { description: flag_value(matches, "description").unwrap_or_default(), ..Token::default() };
    let stored: Token = put(&client, &format!("{TOKEN}/{accessor}/clone"), &copy, "Error cloning token")?;
    Ok(Output { stderr: note.to_owned(), ..show.output(&stored) })
}

fn holder_flags() -> [Arg; 2] {
    [
        selector("holder", "NAME", "The tokens of the logins with this name or subject"),
        selector("method", "NAME", "Only tokens of this auth method"),
    ]
}

pub(crate) fn list_arguments(command: Command) -> Command {
    show::list_arguments(command.args(holder_flags()))
}

pub(crate) fn list(matches: &ArgMatches, environment: &Environment) -> Result<Output, CommandError> {
    let show = Printer::read(matches)?;
    let mut tokens = holders::tokens(&environment.client(matches)?, flag_value(matches, "method"))?;
    if let Some(holder) = flag_value(matches, "holder") {
        tokens.retain(|token| holders::is_held_by(token, &holder));
    }
    Ok(show.output(&tokens))
}

pub(crate) fn delete_arguments(command: Command) -> Command {
    let [holder, method] = holder_flags();
    let holder = holder.conflicts_with_all(["accessor-id", "id"]);
    client::server_options(command.args(selector_flags()).args([holder, method.requires("holder")]))
}

pub(crate) fn delete(matches: &ArgMatches, environment: &Environment) -> Result<Output, CommandError> {
    if let Some(holder) = flag_value(matches, "holder") {
        return holders::delete(&environment.client(matches)?, &holder, flag_value(matches, "method"));
    }
    let (start, note) = required(matches, "Must specify the -accessor-id parameter")?;
    let client = environment.client(matches)?;
    let accessor = by_id(&client, &start)?;
    let path = format!("{TOKEN}/{accessor}");
    let output = delete_row(&client, &path, "token", &accessor)?;
    Ok(Output { stderr: note.to_owned(), ..output })
}
