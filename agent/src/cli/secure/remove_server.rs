//! `secure remove-server`: retires a server from the folder that `secure init` has created.

use super::connection::Connector;
use super::{HTTPS_PORT, addresses, folder, operator, peers};
use crate::cli::args::text;
use crate::cli::verb::{CommandError, Environment, Output};
use clap::{ArgMatches, Command};

pub(crate) fn arguments(command: Command) -> Command {
    let server = text("server", "ADDRESS", "IP address or DNS name with which the server was added");
    command.args([server, folder::datacenter_flag(), folder::flag()]).after_help(
        "Leaves the server out of new invitations, renewals, and the files of the operator and the other servers. Its directory \
         stays, and the running cluster does not change.",
    )
}

pub(crate) fn run(matches: &ArgMatches, environment: &Environment) -> Result<Output, CommandError> {
    let [address] = &addresses(matches)?[..] else {
        return Err(CommandError::usage("Give the address of the server: -server=IP"));
    };
    let mut folder = Connector { matches, environment }.selected()?;
    folder.refuse_kubernetes()?;

    let numbers = Vec::from_iter(
        folder.all_servers().into_iter().filter(|(_, server)| server == address).map(|(number, _)| number),
    );
    if numbers.is_empty() {
        let known = Vec::from_iter(folder.servers().values().map(ToString::to_string)).join(", ");
        return Err(CommandError::Refused(format!(
            "{address} is not a server of {}, which has {known}",
            folder.cluster.datacenter
        )));
    }

    folder.cluster.removed.extend(numbers);
    if folder.servers().is_empty() {
        let add = folder.add_command("ADDRESS");
        return Err(CommandError::Refused(format!("{address} is the last server: first run {add}")));
    }
    folder.save()?;

    Ok(Output::text(format!(
        "==> Removed {address} from {}\n{}==> If it still runs: lictor leave -http-addr=https://{}\n\
         ==> If it has failed: lictor force-leave NAME\n",
        folder.path.display(),
        peers::update_all(&folder)? + &operator::update(&folder)?,
        address.with_port(HTTPS_PORT)
    )))
}
