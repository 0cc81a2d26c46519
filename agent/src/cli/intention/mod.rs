//! `intention`: which services of the mesh may connect to which.

mod read;
mod suggest;
mod write;

use super::Verb;
use super::table::printable;
use serde::Deserialize;
use serde_json::value::RawValue;
use std::collections::BTreeMap;
use std::fmt;

const PATH: &str = "/v1/connect/intentions";
const EXACT_PATH: &str = "/v1/connect/intentions/exact";

pub(super) const VERBS: &[Verb] = &[
    Verb::Leaf("check", "Shows whether one service may connect to another", read::check_arguments, read::check),
    Verb::Leaf("create", "Allows or denies connections between two services", write::create_arguments, write::create),
    Verb::Leaf("delete", "Removes an intention", selection_arguments, write::delete),
    Verb::Leaf("get", "Shows an intention", selection_arguments, read::get),
    Verb::Leaf("list", "Lists all intentions", super::client::server_options, read::list),
    Verb::Leaf("match", "Lists the intentions that apply to a service", read::match_arguments, read::matching),
    Verb::Leaf("suggest", "Prints intentions for the observed dependencies", suggest::arguments, suggest::run),
];

fn selection_arguments(command: clap::Command) -> clap::Command {
    let selection = super::args::operands("SOURCE DESTINATION | ID", "The two services, or the intention's id");
    super::client::server_options(command.arg(selection))
}

/// The fields that the commands show.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Intention {
    #[serde(rename = "ID")]
    id: String,
    source_name: String,
    destination_name: String,
    action: String,
    permissions: Option<Vec<Box<RawValue>>>,
    description: String,
    meta: Option<BTreeMap<String, String>>,
    precedence: u8,
    created_at: String,
}

impl fmt::Display for Intention {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} => {} ", printable(&self.source_name), printable(&self.destination_name))?;
        match self.permissions.as_ref().map_or(0, Vec::len) {
            0 => write!(f, "({})", self.action),
            1 => write!(f, "(1 permission)"),
            count => write!(f, "({count} permissions)"),
        }
    }
}

fn pair_query(source: &str, destination: &str) -> [(&'static str, String); 2] {
    [("source", source.to_owned()), ("destination", destination.to_owned())]
}

fn id_path(id: &str) -> String {
    format!("{PATH}/{}", super::client::escape(id))
}
