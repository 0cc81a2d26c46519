//! `services deregister`: by id, or by the definitions in files, at this agent or on any node.

use crate::cli::args::{selector, text};
use crate::cli::verb::{CommandError, Environment, Output};
use crate::cli::{client, maint, nodes};
use clap::{ArgMatches, Command};
use lictor_api::http::meta::OTHER_NODES;
use lictor_catalog::Status;
use lictor_client::Request;
use reqwest::Method;
use std::path::PathBuf;

pub(crate) fn arguments(command: Command) -> Command {
    client::options(command.args([
        text("id", "ID", "Id of the instance"),
        selector("node", "NAME", "Node of the instance, if that is not the agent's"),
        super::files_argument(),
    ]))
}

pub(crate) fn run(matches: &ArgMatches, environment: &Environment) -> Result<Output, CommandError> {
    let paths: Vec<PathBuf> = matches.get_many("files").into_iter().flatten().cloned().collect();
    let id = matches.get_one::<String>("id").filter(|id| !id.is_empty());
    let (ids, mut stderr) = match (id, paths.is_empty()) {
        (None, true) => {
            return Err(CommandError::usage("Service deregistration requires at least one file, or -id; see -help"));
        }
        (Some(_), false) => return Err(CommandError::usage("Give files or -id, not both")),
        (Some(id), true) => (vec![id.clone()], String::new()),
        (None, false) => {
            let id = |definition| super::text(definition, "id").or_else(|| super::text(definition, "name"));
            let missing = paths.iter().find(|path| path.extension().is_none() && !path.exists());
            let hint = missing.map(|path| format!("-id={}", path.display()));
            let (definitions, stderr) = super::read(&paths).map_err(|error| error.hint(hint))?;
            (definitions.iter().filter_map(|(_, definition)| id(definition)).collect(), stderr)
        }
    };

    let client = environment.client(matches)?;
    let node = matches.get_one::<String>("node");
    let mut lines = String::new();
    for id in ids {
        let escaped = client::escape(&id);
        let (method, path, query) = match node {
            Some(node) => (Method::DELETE, format!("/v1/catalog/instances/{escaped}"), vec![("node", node.clone())]),
            None => (Method::PUT, format!("/v1/agent/service/deregister/{escaped}"), Vec::new()),
        };
        let failed = || CommandError::context(format!("Error deregistering service {id:?}"));
        let response = client.send_blocking(Request::new(method, &path).queries(query)).map_err(failed())?;
        if response.status != 200 {
            let may_be_typo = response.status == 404 && node.is_none() && response.header(OTHER_NODES).is_none();
            let hint = if may_be_typo { maint::nearest_service(&client, &id) } else { None };
            return Err(failed()(response.into()).hint(hint));
        }
        lines.push_str(&format!("Deregistered service: {}\n", crate::cli::table::printable(&id)));
    }

    if let Some(node) = node.filter(|node| matches!(nodes::agent_status(&client, node), Ok(Some(Status::Critical)))) {
        stderr.push_str(&format!(
            "Warning: the agent of node {node:?} has failed. If it returns, it registers its services again.\n"
        ));
    }
    Ok(Output { stderr, ..Output::text(lines) })
}
