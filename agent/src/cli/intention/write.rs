//! `intention create` and `delete`.

use super::{EXACT_PATH, Intention, PATH, id_path, pair_query};
use crate::cli::args::{flag_values, is_on, operands, texts};
use crate::cli::client::{self, Client};
use crate::cli::verb::{CommandError, Environment, Output};
use clap::{ArgMatches, Command};
use lictor_base::cause::cause;
use lictor_base::json::{BadField, Object};
use lictor_client::Request;
use lictor_config::flags::switch;
use serde_json::{Map, Value, json};

pub(super) fn create_arguments(command: Command) -> Command {
    client::server_options(command.args([
        switch("allow", "Allow the connections (the default)"),
        switch("deny", "Deny the connections"),
        switch("replace", "Replace an intention between the same services"),
        switch("file", "The arguments are files, each with one intention as JSON"),
        texts("meta", "KEY=VALUE", "Metadata (repeatable)"),
        operands("SOURCE DESTINATION | FILE", "The two services; * stands for all"),
    ]))
}

fn usage(problem: impl std::fmt::Display) -> CommandError {
    CommandError::Usage(format!("Error: {problem}"))
}

pub(super) fn create(matches: &ArgMatches, environment: &Environment) -> Result<Output, CommandError> {
    if is_on(matches, "allow") && is_on(matches, "deny") {
        return Err(CommandError::usage("Only one of -allow or -deny may be specified."));
    }
    let bodies = match &flag_values(matches, "operands")[..] {
        [] if is_on(matches, "file") => return Err(usage("-file needs at least one file")),
        paths if is_on(matches, "file") => paths.iter().map(|path| from_file(path)).collect::<Result<_, _>>()?,
        [source, destination] => vec![from_flags(matches, source, destination)?],
        _ => return Err(usage("Must specify two arguments: source and destination")),
    };
    let intentions: Vec<Intention> = bodies.iter().map(summary).collect::<Result<_, _>>().map_err(usage)?;

    let client = environment.client(matches)?;
    let mut created = String::new();
    for (intention, body) in intentions.iter().zip(bodies) {
        match store(&client, intention, &body, is_on(matches, "replace")) {
            Ok(true) => created += &format!("Created: {intention}\n"),
            Ok(false) => {}
            Err(failure) if created.is_empty() => return Err(failure),
            Err(failure) => return Ok(Output { stdout: created.into_bytes(), ..Output::stderr_line(failure, 1) }),
        }
    }
    Ok(Output::text(created))
}

/// Creates an intention, or with `replace` updates an existing one. Returns whether the intention is new.
fn store(client: &Client, intention: &Intention, body: &Value, replace: bool) -> Result<bool, CommandError> {
    let Intention { source_name: source, destination_name: destination, .. } = intention;
    let query = pair_query(source, destination);
    let context = |action| {
        CommandError::context(format!("Error {action} with source {source:?} and destination {destination:?}"))
    };
    let previous = if replace { client.find::<Intention>(EXACT_PATH, &query) } else { Ok(None) };
    let Some(previous) = previous.map_err(context("looking up intention for replacement"))? else {
        let context = CommandError::context(format!("Error creating intention {:?}", intention.to_string()));
        return client.send_ok(Request::post(PATH).json(&body)).map(|_| true).map_err(context);
    };
    // An intention that was written as a config entry has no id.
    let replaced = match previous.id.as_str() {
        "" => client.send_ok(Request::put(EXACT_PATH).queries(query).json(&body)),
        id => client.send_ok(Request::put(&id_path(id)).json(&body)),
    };
    replaced.map(|_| false).map_err(context("replacing intention"))
}

fn summary(body: &Value) -> Result<Intention, BadField> {
    let fields = Object::of(body)?;
    Ok(Intention {
        source_name: fields.string("SourceName")?,
        destination_name: fields.string("DestinationName")?,
        action: fields.string("Action")?,
        ..Intention::default()
    })
}

fn from_flags(matches: &ArgMatches, source: &str, destination: &str) -> Result<Value, CommandError> {
    let action = if is_on(matches, "deny") { "deny" } else { "allow" };
    let mut body = json!({"SourceType": "consul", "Action": action});
    for (side, target) in [("Source", source), ("Destination", destination)] {
        let mut parts = target.rsplit('/');
        for (field, part) in ["Name", "NS", "Partition"].into_iter().zip(&mut parts) {
            body[format!("{side}{field}")] = part.into();
        }
        if parts.next().is_some() {
            return Err(usage(format!("Invalid intention {}: input can contain at most two '/'", side.to_lowercase())));
        }
    }

    let pair = |text: &String| match text.split_once('=') {
        Some((key, value)) => Ok((key.to_owned(), Value::from(value))),
        None => Err(CommandError::Usage(format!("-meta={text}: write key=value"))),
    };
    let meta = flag_values(matches, "meta").iter().map(pair).collect::<Result<Map<_, _>, _>>()?;
    if !meta.is_empty() {
        body["Meta"] = meta.into();
    }
    Ok(body)
}

fn from_file(path: &str) -> Result<Value, CommandError> {
    let content =
        lictor_base::input::read_file(path).map_err(|error| usage(format!("open {path}: {}", cause(&error))))?;
    let body: Value = serde_json::from_slice(&content).map_err(|error| usage(format!("{path}: {error}")))?;
    if body.is_array() {
        return Err(usage("json: cannot unmarshal array into Go value of type api.Intention"));
    }
    if !Object::of(&body).and_then(|fields| fields.list("Permissions")).map_err(usage)?.is_empty() {
        return Err(usage(format!("{path:?} has permissions; write them with lictor config write")));
    }
    Ok(body)
}

pub(super) fn delete(matches: &ArgMatches, environment: &Environment) -> Result<Output, CommandError> {
    let (path, query) = match &flag_values(matches, "operands")[..] {
        [id] => (id_path(id), Vec::new()),
        [source, destination] => (EXACT_PATH.to_owned(), pair_query(source, destination).into()),
        _ => return Err(CommandError::usage("command requires exactly 1 or 2 arguments")),
    };
    let context = CommandError::context("Error deleting the intention");
    environment.client(matches)?.send_ok(Request::delete(&path).queries(query)).map_err(context)?;
    Ok(Output::line("Intention deleted."))
}
