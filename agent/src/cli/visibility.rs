//! Explains an empty list that ACLs may have caused, and warns of keys that they have left out.

use super::args::{flag_value, is_on};
use super::client::{Client, Options};
use super::maint;
use super::verb::{Environment, Output};
use clap::ArgMatches;
use std::sync::atomic::Ordering::Relaxed;

/// The commands whose results ACLs filter, and what a token must read for them.
const LISTS: [(&str, &str); 11] = [
    ("catalog nodes", "node"),
    ("catalog services", "service"),
    ("changes", "node"),
    ("check votes", "service"),
    ("config list", "service"),
    ("intention list", "intention"),
    ("kv export", "key"),
    ("kv get", "key"),
    ("maint", "service"),
    ("members", "node"),
    ("watch", "node"),
];

/// Adds a note on standard error if ACLs may have hidden results of the command in `root`.
pub(super) fn explain_hidden(mut output: Output, root: &ArgMatches, environment: &Environment) -> Output {
    let commands = Vec::from_iter(std::iter::successors(root.subcommand(), |(_, matches)| matches.subcommand()));
    let path = Vec::from_iter(commands.iter().map(|(name, _)| *name)).join(" ");
    let Some((_, resource)) = LISTS.iter().find(|(list, _)| *list == path) else { return output };
    let Some((_, matches)) = commands.last() else { return output };

    let text = output.stdout.trim_ascii();
    let is_table_header = output.styled && !text.contains(&b'\n');
    let is_empty = is_table_header || matches!(text, b"" | b"[]" | b"{}");
    let is_key_list = path == "kv get" && (is_on(matches, "recurse") || is_on(matches, "keys"));
    // A watch of the services gives its own warning.
    let is_explained = output.stderr == maint::FILTERED
        || (path == "watch" && flag_value(matches, "type").as_deref() == Some("services"));
    if !(is_empty || is_key_list) || is_explained {
        return output;
    }

    let prefix = matches.try_get_one::<String>("words").ok().flatten().map_or("", |key| key.trim_start_matches('/'));
    // Responses do not tell an anonymous caller that they are filtered.
    let is_denied_without_token = || {
        // A token file may be a pipe, which cannot be read twice.
        if matches!(matches.try_contains_id("token-file"), Ok(true))
            || (environment.env)("CONSUL_HTTP_TOKEN_FILE").is_some_and(|path| !path.is_empty())
        {
            return None;
        }
        let options = Options::read(matches, &environment.env).ok().filter(Options::lacks_token)?;
        let client = Client::new(options).ok()?;
        client.block_on(client.may_read(&[(resource, prefix)])).ok().map(|is_allowed| !is_allowed)
    };

    if environment.saw_filtered.load(Relaxed) {
        output.stderr += "ACLs have hidden results that the token may not read.\n";
    } else if is_denied_without_token() == Some(true) {
        output.stderr += "ACLs may have hidden results: give a token in -token, -token-file or CONSUL_HTTP_TOKEN.\n";
    }
    output
}
