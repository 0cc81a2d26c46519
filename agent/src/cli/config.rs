//! `config`: writes, reads, lists and deletes the config entries of the service mesh.

use super::args::{flag_value, flag_values, is_on, operands, text};
use super::services::configure::{KIND, SETTINGS, at_primary};
use super::verb::{CommandError, Environment, Output, warning_lines};
use super::{Verb, client, data, format, table};
use clap::{Arg, ArgMatches, Command, value_parser};
use lictor_base::json::Members;
use lictor_client::{Request, Response};
use lictor_config::flags::switch;
use serde::Deserialize;
use serde_json::Value;
use serde_json::value::RawValue;
use std::fmt;

pub(super) const VERBS: &[Verb] = &[
    Verb::Leaf("delete", "Removes a config entry", delete_arguments, delete),
    Verb::Leaf("list", "Lists the config entries of a kind", list_arguments, list),
    Verb::Leaf("read", "Shows a config entry as JSON", read_arguments, read),
    Verb::Leaf("write", "Creates or replaces a config entry", write_arguments, write),
];

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct EntryId {
    kind: String,
    /// The entry's name. The single entry of the kind `mesh` has none.
    #[serde(default = "mesh_name")]
    name: String,
}

fn mesh_name() -> String {
    "mesh".to_owned()
}

impl EntryId {
    fn from_flags(matches: &ArgMatches) -> Result<Self, CommandError> {
        Ok(Self { kind: required(matches, "kind")?, name: required(matches, "name")? })
    }

    fn path(&self) -> String {
        format!("/v1/config/{}/{}", client::escape(&self.kind), client::escape(&self.name))
    }
}

impl fmt::Display for EntryId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.kind, self.name)
    }
}

fn required(matches: &ArgMatches, flag: &str) -> Result<String, CommandError> {
    flag_value(matches, flag).ok_or_else(|| CommandError::Usage(format!("Must specify the -{flag} parameter")))
}

fn kind_flag() -> Arg {
    text("kind", "KIND", "Kind of the entry, such as service-defaults")
}

fn name_flag() -> Arg {
    text("name", "NAME", "Name of the entry")
}

fn cas_flags(help: &'static str) -> [Arg; 2] {
    [
        switch("cas", help),
        text("modify-index", "N", "The index that -cas compares with").value_parser(value_parser!(u64)),
    ]
}

fn modify_index(matches: &ArgMatches) -> u64 {
    matches.get_one("modify-index").copied().unwrap_or_default()
}

fn cas_query(matches: &ArgMatches) -> Vec<(&'static str, String)> {
    is_on(matches, "cas").then(|| ("cas", modify_index(matches).to_string())).into_iter().collect()
}

/// The entry in a file, as JSON.
fn load(path: &str) -> Result<(EntryId, Value), CommandError> {
    let text =
        data::text_in_file(path).map_err(|error| CommandError::Usage(format!("Failed to load data: {error}")))?;
    let invalid =
        |error: &dyn fmt::Display| CommandError::Usage(format!("Failed to decode config entry input: {error}"));
    let entry = lictor_config::entries::parse(&text).map_err(|error| invalid(&error))?;
    let json = serde_json::to_value(&entry).map_err(|error| invalid(&error))?;
    Ok((EntryId::deserialize(&json).map_err(|error| invalid(&error))?, json))
}

fn write_arguments(command: Command) -> Command {
    let file = operands("FILE", "The entry in HCL or JSON; - for standard input");
    client::server_options(command.args(cas_flags("Write only if the entry is still at -modify-index")).arg(file))
}

fn write(matches: &ArgMatches, environment: &Environment) -> Result<Output, CommandError> {
    let [path] = &flag_values(matches, "operands")[..] else {
        let usage = "Must provide exactly one positional argument to specify the config entry to write";
        return Err(CommandError::usage(usage));
    };
    let (id, mut json) = load(path)?;
    let mut client = environment.client(matches)?;
    let mut notes = String::new();
    if id.kind == KIND {
        client = at_primary(client);
        let stored = client.find::<Value>(&id.path(), &[]);
        // A denied read is ignored: the write is then denied too, with a clearer error.
        let stored = stored.or_else(|error| if error.is_denied() { Ok(None) } else { Err(error) });
        let stored = stored.map_err(CommandError::context(format!("Error writing config entry {id}")))?;
        notes = keep_settings(&mut json, &stored.unwrap_or_default());
    }

    let response = client
        .send_ok(Request::put("/v1/config").queries(cas_query(matches)).json(&json))
        .and_then(|response| Ok((response.json()?, response)));
    if let (true, response) = response.map_err(CommandError::context(format!("Error writing config entry {id}")))? {
        let stderr = notes + &warning(&response);
        Ok(Output { stderr, ..Output::line(format_args!("Config entry written: {id}")) })
    } else {
        Err(CommandError::Refused(format!("Config entry not updated: {id}")))
    }
}

/// Adds the settings of `services configure` that the file does not name. Returns a note for each.
fn keep_settings(entry: &mut Value, stored: &Value) -> String {
    let mut notes = String::new();
    for key in SETTINGS {
        let value = &stored["Meta"][key];
        if value.is_string() && entry["Meta"].get(key).is_none() {
            entry["Meta"][key] = value.clone();
            notes += &format!("Kept {key} = {value}; \"lictor services configure\" removes it\n");
        }
    }
    notes
}

/// The line for standard error, if the agent has warned about a written entry.
pub(super) fn warning(response: &Response) -> String {
    warning_lines(response.header("x-lictor-warning"))
}

fn read_arguments(command: Command) -> Command {
    client::server_options(command.args([kind_flag(), name_flag()]))
}

fn read(matches: &ArgMatches, environment: &Environment) -> Result<Output, CommandError> {
    let id = EntryId::from_flags(matches)?;
    let context = CommandError::context(format!("Error reading config entry {id}"));
    let Members::<Box<RawValue>>(mut fields) = environment.client(matches)?.get(&id.path(), &[]).map_err(context)?;
    // Consul's command prints the durations of a resolver first.
    fields.sort_by_key(|(key, _)| !key.ends_with("Timeout"));
    let shown = fields.iter().filter(|(key, _)| key != "Hash");
    let shown: Vec<String> = shown.map(|(key, value)| format!("{}:{value}", Value::from(key.as_str()))).collect();
    Ok(Output::line(format::indented(&format!("{{{}}}", shown.join(",")), "    ")))
}

fn list_arguments(command: Command) -> Command {
    client::server_options(
        command.args([kind_flag(), text("filter", "EXPRESSION", "Only entries that match this expression")]),
    )
}

fn list(matches: &ArgMatches, environment: &Environment) -> Result<Output, CommandError> {
    let kind = required(matches, "kind")?;
    let query: Vec<_> = flag_value(matches, "filter").map(|filter| ("filter", filter)).into_iter().collect();
    let context = CommandError::context(format!("Error listing config entries for kind {kind:?}"));
    let path = format!("/v1/config/{}", client::escape(&kind));
    let entries: Vec<EntryId> = environment.client(matches)?.get(&path, &query).map_err(context)?;
    Ok(Output::text(entries.iter().map(|entry| table::printable(&entry.name) + "\n").collect::<String>()))
}

fn delete_arguments(command: Command) -> Command {
    let file = text("filename", "FILE", "Remove the entry that this file describes");
    let cas = cas_flags("Remove only if the entry is still at -modify-index");
    client::server_options(command.args([kind_flag(), name_flag(), file]).args(cas))
}

fn delete(matches: &ArgMatches, environment: &Environment) -> Result<Output, CommandError> {
    let is_named = flag_value(matches, "kind").or_else(|| flag_value(matches, "name")).is_some();
    let id = match (flag_value(matches, "filename"), is_named) {
        (Some(_), true) => return Err(CommandError::usage("filename can't be used with kind or name")),
        (None, false) => return Err(CommandError::usage("Must specify the -kind or -filename parameter")),
        (Some(path), false) => load(&path)?.0,
        (None, true) => EntryId::from_flags(matches)?,
    };
    match (is_on(matches, "cas"), modify_index(matches)) {
        (true, 0) => return Err(CommandError::usage("Must specify a -modify-index greater than 0 with -cas")),
        (false, 1..) => return Err(CommandError::usage("Cannot specify -modify-index without -cas")),
        _ => {}
    }

    let client = environment.client(matches)?;
    let response = client.send_ok(Request::delete(&id.path()).queries(cas_query(matches)));
    let context = CommandError::context(format!("Error deleting config entry {id}"));
    // Without -cas, the response is an empty object.
    if response.and_then(|response| response.json::<Value>()).map_err(context)? == false {
        return Err(CommandError::Refused(format!("Config entry not deleted: {id}")));
    }
    Ok(Output::line(format_args!("Config entry deleted: {id}")))
}
