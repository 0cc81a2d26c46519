//! `acl role`: manages named sets of policies and identities.

use super::objects::Role;
use super::show::{self, Show};
use super::{by_flags, delete as delete_row, grants, is_on, put, required, text, whole_id, word};
use crate::cli::client::{self, Client, escape};
use crate::cli::verb::{Failure, Output, World};
use clap::{ArgMatches, Command};
use lictor_config::flags::switch;

const ROLE: &str = "/v1/acl/role";

fn by_id(client: &Client, start: &str) -> Result<String, Failure> {
    whole_id(client, "/v1/acl/roles", "ID", "role", start)
}

pub(crate) fn create_arguments(command: Command) -> Command {
    let flags = [text("name", "NAME", "Its name"), text("description", "TEXT", "What it is for")];
    let what = command.args(flags).args(grants::flags()).args(grants::template_flags());
    client::server_options(what.args(show::flags()))
}

pub(crate) fn create(matches: &ArgMatches, world: &World) -> Result<Output, Failure> {
    let show = Show::read(matches)?;
    let mut role = Role {
        name: required(matches, "name")?,
        description: word(matches, "description").unwrap_or_default(),
        grants: grants::read(matches, "")?,
        ..Role::default()
    };
    if role.grants.is_empty() {
        let text = "Cannot create a role without specifying -policy-name, -policy-id, -service-identity, \
                    -node-identity, -templated-policy-file or -templated-policy at least once";
        return Err(Failure::Usage(text.to_owned()));
    }
    let client = world.client(matches)?;
    grants::complete(&client, &mut role.grants)?;
    let made: Role = put(&client, ROLE, &role, "Failed to create new role")?;
    Ok(show.output(&made))
}

pub(crate) fn read_arguments(command: Command) -> Command {
    client::server_options(command.args(by_flags()).args(show::flags()))
}

pub(crate) fn read(matches: &ArgMatches, world: &World) -> Result<Output, Failure> {
    let show = Show::read(matches)?;
    let (kind, given, path) = match (word(matches, "id"), word(matches, "name")) {
        (Some(start), _) => ("ID", start.clone(), format!("{ROLE}/{}", by_id(&world.client(matches)?, &start)?)),
        (None, Some(name)) => ("name", name.clone(), format!("{ROLE}/name/{}", escape(&name))),
        (None, None) => {
            return Err(Failure::Usage("Must specify either the -id or -name parameters".to_owned()));
        }
    };
    let found: Option<Role> =
        world.client(matches)?.find(&path, &[]).map_err(Failure::doing(format!("Error reading role {given:?}")))?;
    let found = found.ok_or_else(|| Failure::Refused(format!("Role not found with {kind} {given:?}")))?;
    Ok(show.output(&found))
}

pub(crate) fn update_arguments(command: Command) -> Command {
    let flags = [
        text("id", "ID", "Its id, or the beginning of it"),
        text("name", "NAME", "Another name"),
        text("description", "TEXT", "What it is for"),
        switch("no-merge", "Replace what it gives, instead of adding to it"),
    ];
    let what = command.args(flags).args(grants::flags()).args(grants::template_changes());
    client::server_options(what.args(show::flags()))
}

pub(crate) fn update(matches: &ArgMatches, world: &World) -> Result<Output, Failure> {
    let show = Show::read(matches)?;
    let start = word(matches, "id")
        .ok_or_else(|| Failure::Usage("Cannot update a role without specifying the -id parameter".to_owned()))?;
    let client = world.client(matches)?;
    let id = by_id(&client, &start)?;
    let path = format!("{ROLE}/{id}");
    let doing = format!("Error updating role {id:?}");
    let mut role: Role = client.get(&path, &[]).map_err(Failure::doing(doing.clone()))?;
    role.name = word(matches, "name").unwrap_or(role.name);
    let description = word(matches, "description");
    role.description = if is_on(matches, "no-merge") {
        description.unwrap_or_default()
    } else {
        description.unwrap_or(role.description)
    };
    grants::update_role(&client, &mut role, matches)?;
    let made: Role = put(&client, &path, &role, doing)?;
    Ok(show.output(&made))
}

pub(crate) fn list(matches: &ArgMatches, world: &World) -> Result<Output, Failure> {
    show::list::<Vec<Role>>(matches, world, "/v1/acl/roles", &[], "role list")
}

pub(crate) fn delete_arguments(command: Command) -> Command {
    client::server_options(command.args(by_flags()))
}

pub(crate) fn delete(matches: &ArgMatches, world: &World) -> Result<Output, Failure> {
    let id = word(matches, "id");
    let name = word(matches, "name");
    if id.is_none() && name.is_none() {
        return Err(Failure::Usage("Must specify the -id or -name parameters".to_owned()));
    }
    let client = world.client(matches)?;
    let id = match (id, name) {
        (Some(start), _) => by_id(&client, &start)?,
        (None, name) => {
            let name = name.unwrap_or_default();
            let doing = "Error determining role ID";
            let found: Option<Role> =
                client.find(&format!("{ROLE}/name/{}", escape(&name)), &[]).map_err(Failure::doing(doing))?;
            found.ok_or_else(|| Failure::Refused(format!("{doing}: No such role with name {name}")))?.id
        }
    };
    delete_row(&client, &format!("{ROLE}/{id}"), "role", &id)
}
