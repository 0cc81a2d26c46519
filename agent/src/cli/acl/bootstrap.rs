//! `acl bootstrap`: creates the bootstrap token, which has all permissions.

use super::objects::Token;
use super::put;
use super::show::{self, Printer};
use crate::cli::client;
use crate::cli::data;
use crate::cli::verb::{CommandError, Environment, Output};
use clap::{Arg, ArgMatches, Command};
use lictor_client::bodies::acl::BootstrapRequest;

pub(crate) fn arguments(command: Command) -> Command {
    let file =
        Arg::new("file").value_name("FILE | -").help("File that contains the secret ID; one is generated if not given");
    client::server_options(command.args(show::flags()).arg(file))
}

pub(crate) fn run(matches: &ArgMatches, environment: &Environment) -> Result<Output, CommandError> {
    let show = Printer::read(matches)?;
    let body = match matches.get_one::<String>("file") {
        None => BootstrapRequest::default(),
        Some(path) => {
            let secret = data::text_in_file(path)
                .map_err(|error| CommandError::Usage(format!("Error reading provided token: {error}")))?;
            BootstrapRequest { bootstrap_secret: secret.trim().to_owned() }
        }
    };
    let stored: Token = put(&environment.client(matches)?, "/v1/acl/bootstrap", &body, "Failed ACL bootstrapping")?;
    Ok(show.output(&stored))
}
