//! `drain`: maintenance of a service or the node, with a deadline and a minimum of instances that remain.

use super::args::{flag_value, is_on, text};
use super::verb::{CommandError, Environment, Output};
use super::{client, maint};
use clap::{ArgMatches, Command};
use lictor_client::Request;
use lictor_config::flags::switch;
use reqwest::Method;

/// The flags that are parameters of the request. The agent validates them, empty ones too.
const PARAMS: [&str; 3] = ["reason", "for", "min-available"];

pub(crate) fn arguments(command: Command) -> Command {
    client::options(command.after_help("A drain is maintenance: \"lictor maint\" shows it.").args([
        text("service", "ID", "Drain this service of the agent"),
        switch("node", "Drain the agent's node, with all its services"),
        text("reason", "TEXT", "Reason to be shown"),
        text("for", "DURATION", "End the drain after this time, such as 10m"),
        text("min-available", "N", "Refuse if a service would keep fewer than N healthy instances"),
        switch("undo", "End the drain now"),
    ]))
}

pub(crate) fn run(matches: &ArgMatches, environment: &Environment) -> Result<Output, CommandError> {
    let service = flag_value(matches, "service");
    let (path, subject) = match (&service, is_on(matches, "node")) {
        (Some(id), false) => (format!("/v1/agent/drain/service/{}", client::escape(id)), format!("service {id:?}")),
        (None, true) => ("/v1/agent/drain/node".to_owned(), "the node".to_owned()),
        _ => return Err(CommandError::usage("Exactly one of -service or -node must be provided")),
    };

    let given = |name: &'static str| Some((name, matches.get_one::<String>(name)?.clone()));
    let query: Vec<_> = PARAMS.into_iter().filter_map(given).collect();
    let (method, action, done) = match (is_on(matches, "undo"), query.first()) {
        (true, Some((name, _))) => return Err(CommandError::Usage(format!("-{name} may not be provided with -undo"))),
        (true, None) => (Method::DELETE, "ending the drain of", "Ended the drain of"),
        (false, _) => (Method::PUT, "draining", "Drained"),
    };

    let client = environment.client(matches)?;
    if let Err(error) = client.send_ok(Request::new(method, &path).queries(query)) {
        let unknown = if error.is_not_found() { service } else { None };
        let suggestion =
            unknown.and_then(|id| maint::nearest_service(&client, &id).filter(|suggestion| *suggestion != id));
        return Err(CommandError::context(format!("Error {action} {subject}"))(error).hint(suggestion));
    }

    let span = flag_value(matches, "for").map(|span| format!(" for {span}")).unwrap_or_default();
    Ok(Output::line(format!("{done} {subject}{span}")))
}
