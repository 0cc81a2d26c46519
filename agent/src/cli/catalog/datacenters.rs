//! `catalog datacenters`: lists the names of the datacenters.

use crate::cli::client;
use crate::cli::format::{self, Format};
use crate::cli::verb::{CommandError, Environment, Output};
use clap::{ArgMatches, Command};

pub(crate) fn arguments(command: Command) -> Command {
    client::server_options(command.arg(format::flag()))
}

pub(crate) fn run(matches: &ArgMatches, environment: &Environment) -> Result<Output, CommandError> {
    let format = Format::read(matches)?;
    let names: Vec<String> = environment
        .client(matches)?
        .get("/v1/catalog/datacenters", &[])
        .map_err(CommandError::context("Error listing datacenters"))?;
    if format == Format::Json {
        return Ok(format::json(&names));
    }
    Ok(Output::text(names.into_iter().fold(String::new(), |all, name| all + &name + "\n")))
}
