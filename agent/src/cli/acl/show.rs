//! How the objects of access control are shown: as text, or as the JSON that Consul's command line prints.

use crate::cli::client;
use crate::cli::format::{self, Format};
use crate::cli::table;
use crate::cli::verb::{CommandError, Environment, Output};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use clap::{Arg, ArgMatches, Command};
use lictor_config::flags::switch;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::ser::{PrettyFormatter, Serializer};

/// Prints ACL objects as the flags `-format` and `-meta` specify.
#[derive(Clone, Copy, Debug)]
pub(super) struct Printer {
    format: Format,
    meta: bool,
}

pub(super) fn flags() -> [Arg; 2] {
    [format::flag(), switch("meta", "Also show the hash and the indexes")]
}

/// An ACL object that can be printed as text or JSON.
pub(super) trait Printable: Serialize {
    /// The object as lines of text. With `meta`, they include the hash and the indexes.
    fn text(&self, meta: bool) -> String;

    /// The object as an entry of a list: by default its text and a blank line.
    fn entry(&self, meta: bool) -> String {
        self.text(meta) + "\n"
    }
}

impl<T: Printable> Printable for Vec<T> {
    fn text(&self, meta: bool) -> String {
        self.iter().map(|object| object.entry(meta)).collect()
    }
}

pub(super) fn list_arguments(command: Command) -> Command {
    client::server_options(command.args(flags()))
}

/// Prints the rows at this path. `what` names them in error messages.
pub(super) fn list<T: Printable + DeserializeOwned>(
    matches: &ArgMatches,
    environment: &Environment,
    path: &str,
    query: &client::Query,
    what: &str,
) -> Result<Output, CommandError> {
    let show = Printer::read(matches)?;
    let context = CommandError::context(format!("Failed to retrieve the {what}"));
    Ok(show.output(&environment.client(matches)?.get::<T>(path, query).map_err(context)?))
}

impl Printer {
    pub(super) fn read(matches: &ArgMatches) -> Result<Self, CommandError> {
        Ok(Self { format: Format::read(matches)?, meta: super::is_on(matches, "meta") })
    }

    pub(super) fn output<T: Printable>(self, value: &T) -> Output {
        match self.format {
            Format::Json => Output::line(json(value)),
            Format::Pretty => match value.text(self.meta) {
                text if text.is_empty() => Output::default(),
                text => Output::line(text),
            },
        }
    }
}

/// Formats a value as JSON, indented by four spaces as in Consul.
pub(super) fn json<T: Serialize>(value: &T) -> String {
    let mut text = Vec::new();
    let written = value.serialize(&mut Serializer::with_formatter(&mut text, PrettyFormatter::with_indent(b"    ")));
    written.expect("a value with text for keys, in memory");
    String::from_utf8_lossy(&text).into_owned()
}

/// A builder of text with a name and a value on each line. The values begin in the same column.
pub(super) struct Lines {
    text: String,
    indent: &'static str,
    column: usize,
}

impl Lines {
    /// Starts an empty text whose values begin `column` characters after the indent.
    pub(super) const fn new(indent: &'static str, column: usize) -> Self {
        Self { text: String::new(), indent, column }
    }

    pub(super) fn heading(mut self, name: &str) -> Self {
        self.text += &format!("{}:\n", table::printable(name));
        self
    }

    pub(super) fn line(mut self, name: &str, value: impl std::fmt::Display) -> Self {
        let indent = self.indent;
        let width = self.column;
        self.text += &format!("{indent}{:<width$}{}\n", format!("{name}:"), table::printable(&value.to_string()));
        self
    }

    /// As [`Self::line`], unless the value is empty.
    pub(super) fn line_if_set(self, name: &str, value: &str) -> Self {
        if value.is_empty() { self } else { self.line(name, value) }
    }

    /// If `shown`, adds lines for the hash (unless it is empty), the create index and the modify index.
    pub(super) fn meta(self, shown: bool, hash: &str, created: u64, modified: u64) -> Self {
        if !shown {
            return self;
        }
        let digest = STANDARD.decode(hash).unwrap_or_default();
        let digest: String = digest.iter().map(|byte| format!("{byte:02x}")).collect();
        self.line_if_set("Hash", &digest).line("Create Index", created).line("Modify Index", modified)
    }

    pub(super) fn then(mut self, text: &str) -> Self {
        self.text += text;
        self
    }

    pub(super) fn end(self) -> String {
        self.text
    }
}

/// Makes a text of several lines safe to print: no control character reaches the terminal.
pub(super) fn printable(text: &str) -> String {
    text.replace(|c| lictor_base::escape::is_control(c) && !matches!(c, '\n' | '\t'), " ")
}
