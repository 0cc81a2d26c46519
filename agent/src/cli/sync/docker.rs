//! `sync docker`: its flags, and the output of `-dry-run`.

use crate::cli::args::{flag_value, flag_values, is_on, required, text, texts};
use crate::cli::verb::{CommandError, Environment, Output, stop_signals};
use crate::cli::{client, table};
use crate::sync::docker::dry_run::{self, Preview};
use crate::sync::docker::engine::Engine;
use crate::sync::docker::{Settings, runner};
use clap::{ArgMatches, Command};
use lictor_config::flags::switch;
use lictor_runtime::os::{machine, signals};
use std::net::IpAddr;

pub(crate) fn arguments(command: Command) -> Command {
    let command = command.args([
        switch("all", "Also register ports without a SERVICE_NAME, under the name of their image"),
        text("ip", "IP", "Address of published ports [default: the one they are bound to, or else the node's]"),
        switch("internal", "Register the containers' own addresses and ports instead of the published ones"),
        text("tags", "TAG,...", "Tags of all instances"),
        texts("tag-labels", "PREFIX", "Copy labels with this prefix as KEY=VALUE tags; may be repeated"),
        text(
            "source",
            "NAME",
            "Identifies this sync's instances; must differ for each engine [default: the engine's identity]",
        ),
        switch("no-tcp-check", "Add no TCP check to ports whose labels define no check"),
        switch("critical-when-stopped", "Make all instances critical while no sync runs"),
        switch("dry-run", "Print what would be registered or skipped, and which checks cannot connect or are redirected; change nothing"),
    ]);
    client::options(command.args(super::log_arguments())).after_help(
        "Runs until it is stopped, and registers each container that has the label or variable SERVICE_NAME. \
         DOCKER_HOST names the engine's socket.",
    )
}

impl Settings {
    fn read(matches: &ArgMatches) -> Result<Self, CommandError> {
        let tags = flag_value(matches, "tags").unwrap_or_default();
        if tags.contains("{{") {
            return Err(CommandError::usage("-tags: templates are not supported; use SERVICE_TAGS or -tag-labels"));
        }
        Ok(Self {
            host_name: machine::host_name(),
            all: is_on(matches, "all"),
            ip: flag_value(matches, "ip").as_deref().map(parse_ip).transpose()?,
            internal: is_on(matches, "internal"),
            tags: crate::sync::tags(&tags),
            tag_labels: flag_values(matches, "tag-labels"),
            source: matches.contains_id("source").then(|| required(matches, "source")).transpose()?,
            no_tcp_check: is_on(matches, "no-tcp-check"),
            critical_when_stopped: is_on(matches, "critical-when-stopped"),
        })
    }
}

fn parse_ip(text: &str) -> Result<IpAddr, CommandError> {
    let ip = text.parse().ok().filter(|ip: &IpAddr| !ip.is_unspecified());
    ip.ok_or_else(|| CommandError::Usage(format!("-ip: {text:?} is not an IP address that clients can connect to")))
}

pub(crate) fn run(matches: &ArgMatches, environment: &Environment) -> Result<Output, CommandError> {
    let settings = Settings::read(matches)?;
    let engine = Engine::from_environment().map_err(CommandError::refused)?;
    if is_on(matches, "dry-run") {
        let client = environment.client(matches)?;
        let list = client.block_on(engine.list()).map_err(CommandError::refused)?;
        return Ok(render(&client.block_on(dry_run::run(&client, &engine, &settings, list))?, environment.bold));
    }
    let _log = super::start_log(matches)?;
    signals::survive_harmless().map_err(CommandError::no_signals)?;
    let client = environment.client(matches)?;
    client.block_on(async {
        runner::run(&client, &engine, &settings, stop_signals()?).await.map_err(CommandError::refused)?;
        Ok(Output::default())
    })
}

fn render(Preview { rows, notes }: &Preview, bold: bool) -> Output {
    let mut text = if rows.is_empty() {
        "No container would be registered.\n".to_owned()
    } else {
        table::render(&Preview::COLUMNS, rows, bold)
    };
    if !notes.is_empty() {
        text.push('\n');
    }
    text.extend(notes.iter().map(|note| table::printable(note) + "\n"));
    Output::table(text)
}
