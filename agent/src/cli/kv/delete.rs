//! `kv delete`: removes a key or a folder.

use crate::cli::args::{is_on, text};
use crate::cli::client::{self, Client, ClientError};
use crate::cli::verb::{CommandError, Environment, Output};
use clap::{ArgMatches, Command, value_parser};
use lictor_client::Request;
use lictor_config::flags::switch;

pub(crate) fn arguments(command: Command) -> Command {
    client::server_options(command.args([
        switch("cas", "Remove only if the key is still at -modify-index"),
        text("modify-index", "N", "The index that -cas compares with").value_parser(value_parser!(u64)),
        switch("recurse", "Remove a folder with all its keys"),
        switch("by-prefix", "With -recurse: remove every key that begins with KEY, such as apple/x for app"),
        switch("all", "With -recurse and without KEY: remove all keys"),
        super::sequencer(),
        super::positional(),
    ]))
}

pub(crate) fn run(matches: &ArgMatches, environment: &Environment) -> Result<Output, CommandError> {
    let words = super::positional_args(matches, 1)?;
    let key = words.first().map_or("", |key| key.strip_prefix('/').unwrap_or(key));
    let index = matches.get_one::<u64>("modify-index").copied().filter(|index| *index != 0);
    let [cas, recurse, by_prefix, all] = ["cas", "recurse", "by-prefix", "all"].map(|name| is_on(matches, name));

    let usage = |text: &str| Err(CommandError::usage(text));
    match (cas, recurse, index) {
        (_, false, _) if key.is_empty() => return usage("Error! Missing KEY argument"),
        (true, true, _) => return usage("Cannot specify both -cas and -recurse!"),
        (true, _, None) => return usage("Must specify -modify-index with -cas!"),
        (false, _, Some(_)) => return usage("Cannot specify -modify-index without -cas!"),
        (_, false, _) if by_prefix || all => return usage("-by-prefix and -all need -recurse"),
        _ if all && !key.is_empty() => return usage("-all takes no KEY"),
        _ if key.trim_matches('/').is_empty() && !all => {
            return usage("Error! KEY is empty; to remove all keys, add -all");
        }
        _ => {}
    }

    let client = environment.client(matches)?;
    let what = if recurse { "prefix" } else { "key" };
    let failure = format!("Error! Did not delete {what} {key}");
    let requests = if !recurse {
        vec![Request::delete("/v1/kv/").key(key).queries(index.map(|index| ("cas", index.to_string())))]
    } else if by_prefix || all || key.ends_with('/') {
        vec![delete_tree(key)]
    } else {
        delete_folder(&client, key).map_err(CommandError::context(&failure))?
    };
    for request in requests {
        let response = client.send_ok(request.queries(super::fence(matches)));
        if !response.and_then(|response| response.json::<bool>()).map_err(CommandError::context(&failure))? {
            return Err(CommandError::Refused(if cas { failure + ": CAS failed" } else { failure }));
        }
    }

    let what = if recurse { "keys with prefix" } else { "key" };
    Ok(Output::line(format_args!("Success! Deleted {what}: {key}")))
}

fn delete_tree(prefix: &str) -> Request {
    Request::delete("/v1/kv/").key(prefix).query("recurse", "")
}

/// The requests that delete the key `name` and the folder `name/`, but never other keys that begin with `name`.
fn delete_folder(client: &Client, name: &str) -> Result<Vec<Request>, ClientError> {
    let folder = format!("{name}/");
    let query = [("keys", String::new()), ("separator", "/".to_owned())];
    let found: Vec<String> = client.find(&format!("/v1/kv/{}", client::escape(name)), &query)?.unwrap_or_default();
    if let Some(neighbour) = found.iter().find(|key| *key != name && **key != folder) {
        return Err(ClientError::Invalid(super::ambiguity(name, neighbour)));
    }

    // The folder is deleted last, since it may contain the lock that `-sequencer` requires.
    let mut requests = Vec::new();
    requests.extend(found.iter().any(|key| key == name).then(|| Request::delete("/v1/kv/").key(name)));
    requests.push(delete_tree(&folder));
    Ok(requests)
}
