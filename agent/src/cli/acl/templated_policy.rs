//! `acl templated-policy`: shows the built-in policy templates.

use super::objects::Policy;
use super::show::{self, Lines, Printable, Printer};
use super::{flag_value, grants, send, templates, text, texts};
use crate::cli::client::{self, escape};
use crate::cli::verb::{CommandError, Environment, Output};
use clap::{ArgMatches, Command};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Template {
    template_name: String,
    /// The JSON schema of the template's variables. Empty if the template has none.
    schema: String,
    template: String,
    description: String,
}

impl Printable for Template {
    fn text(&self, _: bool) -> String {
        Lines::new("", 13)
            .line("Name", &self.template_name)
            .line("Description", &self.description)
            .line("Variables", if self.schema.is_empty() { "" } else { "name" })
            .then("Rules:\n")
            .then(&self.template)
            .end()
    }
}

/// All templates, by name.
#[derive(Serialize, Deserialize)]
#[serde(transparent)]
struct All(Map<String, Value>);

impl Printable for All {
    fn text(&self, _: bool) -> String {
        self.0.keys().map(|name| format!("{name}\n")).collect()
    }
}

pub(crate) fn list(matches: &ArgMatches, environment: &Environment) -> Result<Output, CommandError> {
    show::list::<All>(matches, environment, "/v1/acl/templated-policies", &[], "templated policies list")
}

pub(crate) fn read_arguments(command: Command) -> Command {
    client::server_options(command.arg(text("name", "NAME", "Name of the template")).args(show::flags()))
}

pub(crate) fn read(matches: &ArgMatches, environment: &Environment) -> Result<Output, CommandError> {
    let show = Printer::read(matches)?;
    let name = flag_value(matches, "name").ok_or_else(|| CommandError::usage("Must specify the -name parameter"))?;
    let found: Template = environment
        .client(matches)?
        .get(&format!("/v1/acl/templated-policy/name/{}", escape(&name)), &[])
        .map_err(CommandError::context(format!("Error reading templated policy {name:?}")))?;
    Ok(show.output(&found))
}

pub(crate) fn preview_arguments(command: Command) -> Command {
    let flags = [
        text("name", "NAME", "Name of the template"),
        texts("var", "name:VALUE", "Variable of the template"),
        text(
            "file",
            "FILE | -",
            "File with the name and variables: TemplatedPolicy \"builtin/service\" { Name = \"web\" }",
        ),
    ];
    client::server_options(command.args(flags).args(show::flags()))
}

pub(crate) fn preview(matches: &ArgMatches, environment: &Environment) -> Result<Output, CommandError> {
    let show = Printer::read(matches)?;
    let mut all = flag_value(matches, "file").map_or(Ok(Vec::new()), |path| templates::in_file(&path))?;
    all.extend(grants::named_templates(matches, "name")?);
    let [template] = &all[..] else {
        let text = if all.is_empty() {
            "Cannot preview a templated policy without specifying -name or -file"
        } else {
            "Can only preview a single templated policy at a time."
        };
        return Err(CommandError::usage(text));
    };
    let path = format!("/v1/acl/templated-policy/preview/{}", escape(&template.template_name));
    let body = template.template_variables.clone().unwrap_or_default();
    let policy: Policy = send(&environment.client(matches)?, reqwest::Method::POST, &path, &body)
        .map_err(CommandError::context("Failed to generate the templated policy preview"))?;
    Ok(show.output(&policy))
}
