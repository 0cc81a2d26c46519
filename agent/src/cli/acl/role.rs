//! `acl role`: manages named sets of policies and identities.

use super::objects::Role;
use super::show::{self, Printer};
use super::{Selector, delete_unused, flag_value, grants, is_on, put, required, resolve_id, text};
use crate::cli::apply::users;
use crate::cli::client::{self, Client, escape};
use crate::cli::verb::{CommandError, Environment, Output};
use clap::{ArgMatches, Command};
use lictor_config::flags::switch;

const ROLE: &str = "/v1/acl/role";

fn by_id(client: &Client, start: &str) -> Result<String, CommandError> {
    resolve_id(client, "/v1/acl/roles", "ID", "role", start)
}

pub(crate) fn create_arguments(command: Command) -> Command {
    let flags = [text("name", "NAME", "Name of the role"), text("description", "TEXT", "Description of the role")];
    let what = command.args(flags).args(grants::flags()).args(grants::template_flags());
    client::server_options(what.args(show::flags()))
}

pub(crate) fn create(matches: &ArgMatches, environment: &Environment) -> Result<Output, CommandError> {
    let show = Printer::read(matches)?;
    let mut role = Role {
        name: required(matches, "name")?,
        description: flag_value(matches, "description").unwrap_or_default(),
        grants: grants::read(matches, "")?,
        ..Role::default()
    };
    if role.grants.is_empty() {
        let text = "Cannot create a role without specifying -policy-name, -policy-id, -service-identity, \
                    -node-identity, -templated-policy-file or -templated-policy at least once";
        return Err(CommandError::usage(text));
    }
    let client = environment.client(matches)?;
    grants::complete(&client, &mut role.grants)?;
    let stored: Role = put(&client, ROLE, &role, "Failed to create new role")?;
    Ok(show.output(&stored))
}

pub(crate) fn read(matches: &ArgMatches, environment: &Environment) -> Result<Output, CommandError> {
    let show = Printer::read(matches)?;
    let (kind, given, path) = match Selector::read(matches)? {
        Selector::Id(start) => {
            ("ID", start.clone(), format!("{ROLE}/{}", by_id(&environment.client(matches)?, &start)?))
        }
        Selector::Name(name) => ("name", name.clone(), format!("{ROLE}/name/{}", escape(&name))),
    };
    let found: Option<Role> = environment
        .client(matches)?
        .find(&path, &[])
        .map_err(CommandError::context(format!("Error reading role {given:?}")))?;
    let found = found.ok_or_else(|| CommandError::Refused(format!("Role not found with {kind} {given:?}")))?;
    Ok(show.output(&found))
}

pub(crate) fn update_arguments(command: Command) -> Command {
    let flags = [
        text("id", "ID", "ID of the role, or a unique prefix"),
        text("name", "NAME", "New name of the role"),
        text("description", "TEXT", "Description of the role"),
        switch("no-merge", "Replace the description, policies and identities instead of merging them"),
    ];
    let what = command.args(flags).args(grants::flags()).args(grants::template_changes());
    client::server_options(what.args(show::flags()))
}

pub(crate) fn update(matches: &ArgMatches, environment: &Environment) -> Result<Output, CommandError> {
    let show = Printer::read(matches)?;
    let start = flag_value(matches, "id")
        .ok_or_else(|| CommandError::usage("Cannot update a role without specifying the -id parameter"))?;
    let client = environment.client(matches)?;
    let id = by_id(&client, &start)?;
    let path = format!("{ROLE}/{id}");
    let context = format!("Error updating role {id:?}");
    let mut role: Role = client.get(&path, &[]).map_err(CommandError::context(context.clone()))?;
    role.name = flag_value(matches, "name").unwrap_or(role.name);
    let description = flag_value(matches, "description");
    role.description = if is_on(matches, "no-merge") {
        description.unwrap_or_default()
    } else {
        description.unwrap_or(role.description)
    };
    grants::update_role(&client, &mut role, matches)?;
    let stored: Role = put(&client, &path, &role, context)?;
    Ok(show.output(&stored))
}

pub(crate) fn list(matches: &ArgMatches, environment: &Environment) -> Result<Output, CommandError> {
    show::list::<Vec<Role>>(matches, environment, "/v1/acl/roles", &[], "role list")
}

pub(crate) fn delete(matches: &ArgMatches, environment: &Environment) -> Result<Output, CommandError> {
    let selector =
        Selector::read(matches).map_err(|_unnamed| CommandError::usage("Must specify the -id or -name parameters"))?;
    let client = environment.client(matches)?;
    let id = match selector {
        Selector::Id(start) => by_id(&client, &start)?,
        Selector::Name(name) => {
            let context = "Error determining role ID";
            let found: Option<Role> =
                client.find(&format!("{ROLE}/name/{}", escape(&name)), &[]).map_err(CommandError::context(context))?;
            found.ok_or_else(|| CommandError::Refused(format!("{context}: No such role with name {name}")))?.id
        }
    };
    delete_unused(&client, matches, "role", &id, users::of_role)
}
