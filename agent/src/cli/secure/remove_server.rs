//! `secure remove-server`: retires a server from the folder.

use super::{addresses, connection, folder, operator};
use crate::cli::args::text;
use crate::cli::verb::{CommandError, Environment, Output};
use clap::{ArgMatches, Command};

pub(crate) fn arguments(command: Command) -> Command {
    let server = text("server", "ADDRESS", "IP address or DNS name with which the server was added");
    command.args([server, folder::datacenter_flag(), folder::flag()]).after_help(
        "Leaves the server out of new invitations, renewals and the operator's files. Its directory stays, and the running \
         cluster does not change.",
    )
}

pub(crate) fn run(matches: &ArgMatches, environment: &Environment) -> Result<Output, CommandError> {
    let [address] = &addresses(matches)?[..] else {
        return Err(CommandError::Usage("Give the address of the server: -server=IP".to_owned()));
    };
    let mut folder = connection::selected(matches, environment)?;
    if !folder.all_servers().values().any(|server| server == address) {
        let known = Vec::from_iter(folder.servers().values().map(ToString::to_string)).join(", ");
        return Err(CommandError::Refused(format!(
            "{address} is not a server of {}, which has {known}",
            folder.cluster.datacenter
        )));
    }
    folder.cluster.removed.insert(address.clone());
    if folder.servers().is_empty() {
        return Err(CommandError::Refused(format!("{address} is the last server: run lictor secure add-server first")));
    }
    folder.save()?;
    Ok(Output::text(format!(
        "==> Removed {address} from {}\n{}==> If it is still a member, run lictor leave on it, or lictor force-leave NAME if it has failed\n",
        folder.path.display(),
        operator::list_servers(&folder)?
    )))
}
