//! `acl bootstrap`: creates the bootstrap token, which has all permissions.

use super::objects::Token;
use super::put;
use super::show::{self, Show};
use crate::cli::client;
use crate::cli::data;
use crate::cli::verb::{Failure, Output, World};
use clap::{Arg, ArgMatches, Command};
use serde_json::json;

pub(crate) fn arguments(command: Command) -> Command {
    let file = Arg::new("file").value_name("FILE | -").help("Holds the secret; generated if not given");
    client::server_options(command.args(show::flags()).arg(file))
}

pub(crate) fn run(matches: &ArgMatches, world: &World) -> Result<Output, Failure> {
    let show = Show::read(matches)?;
    let body = match matches.get_one::<String>("file") {
        None => json!({}),
        Some(path) => {
            let secret = data::text_in_file(path)
                .map_err(|unread| Failure::Usage(format!("Error reading provided token: {unread}")))?;
            json!({ "BootstrapSecret": secret.trim() })
        }
    };
    let made: Token = put(&world.client(matches)?, "/v1/acl/bootstrap", &body, "Failed ACL bootstrapping")?;
    Ok(show.output(&made))
}
