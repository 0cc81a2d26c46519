//! `kv delete`: removes a key, or all under a prefix.

use crate::cli::args::text;
use crate::cli::client;
use crate::cli::verb::{CommandError, Environment, Output};
use clap::{ArgMatches, Command, value_parser};
use lictor_client::Request;
use lictor_config::flags::switch;

pub(crate) fn arguments(command: Command) -> Command {
    client::server_options(command.args([
        switch("cas", "Remove only if the key is still at -modify-index"),
        text("modify-index", "N", "The index that -cas compares with").value_parser(value_parser!(u64)),
        switch("recurse", "Remove all keys under a prefix"),
        super::sequencer(),
        super::positional(),
    ]))
}

pub(crate) fn run(matches: &ArgMatches, environment: &Environment) -> Result<Output, CommandError> {
    let on = |name: &str| matches.get_one::<bool>(name) == Some(&true);
    let usage = |text: &str| Err(CommandError::Usage(text.to_owned()));
    let words = super::positional_args(matches, 1)?;
    let key = words.first().map_or("", |key| key.strip_prefix('/').unwrap_or(key));
    let index = matches.get_one::<u64>("modify-index").copied().filter(|index| *index != 0);
    match (on("cas"), on("recurse"), index) {
        // An empty key means the whole store with -recurse, and is an error without it.
        _ if key.is_empty() && !on("recurse") => return usage("Error! Missing KEY argument"),
        (true, true, _) => return usage("Cannot specify both -cas and -recurse!"),
        (true, _, None) => return usage("Must specify -modify-index with -cas!"),
        (false, _, Some(_)) => return usage("Cannot specify -modify-index without -cas!"),
        _ => {}
    }
    let mut query = Vec::new();
    query.extend(on("recurse").then(|| ("recurse", String::new())));
    query.extend(index.map(|index| ("cas", index.to_string())));
    query.extend(super::fence(matches));
    let client = environment.client(matches)?;
    let what = if on("recurse") { "prefix" } else { "key" };
    let context = || CommandError::context(format!("Error! Did not delete {what} {key}"));
    let response = client.send_ok(Request::delete(&super::path(key)).queries(query)).map_err(context())?;
    let done: bool = response.json().map_err(context())?;
    match (done, on("recurse")) {
        (true, true) => Ok(Output::line(format_args!("Success! Deleted keys with prefix: {key}"))),
        (true, false) => Ok(Output::line(format_args!("Success! Deleted key: {key}"))),
        (false, _) if on("cas") => Err(CommandError::Refused(format!("Error! Did not delete key {key}: CAS failed"))),
        (false, _) => Err(CommandError::Refused(format!("Error! Did not delete {what} {key}"))),
    }
}
