//! `debug`: records the agent's activity for a while, to find a fault later or on another machine. It prints by itself
//! while it runs.
//!
//! The layout is that of Consul's archives, without Go's profiles.

mod bundle;
mod record;

use super::client;
use super::terminal;
use super::verb::{CommandError, Environment, Output};
use crate::cli::args::text;
use bundle::Bundle;
use clap::parser::ValueSource;
use clap::{ArgAction, ArgMatches, Command};
use lictor_api::http::wire::rfc3339;
use lictor_base::cause::cause;
use lictor_base::time::{format_duration, parse_duration};
use lictor_client::rows::AgentSelf;
use lictor_config::flags::switch;
use lictor_runtime::os::clock;
use record::{Recorder, Target};
use std::fmt::Display;
use std::io::Write as _;
use std::path::PathBuf;
use std::time::Duration;

const DURATION_MIN: Duration = Duration::from_secs(10);
const INTERVAL_MIN: Duration = Duration::from_secs(5);

pub(crate) fn arguments(command: Command) -> Command {
    client::options(
        command
            .after_help(
                "Captures the agent's log at trace level, its metrics at each interval (covering the previous ten \
                 seconds), and information about the agent, its host, the members and the servers. Ctrl-C stops early \
                 and keeps what was captured. Tokens and keys are redacted, but review the archive before you share \
                 it.",
            )
            .args([
                text("duration", "DURATION", "How long to record, at least 10s")
                    .value_parser(parse_duration)
                    .default_value("5m"),
                text(
                    "interval",
                    "DURATION",
                    "How often to capture the metrics, at least 5s and no longer than -duration",
                )
                .value_parser(parse_duration)
                .default_value("30s"),
                text("output", "PATH", "Output path; consul-debug-<time> in the current directory if not given"),
                switch("archive", "Write a .tar.gz instead of a directory; enabled by default"),
                text("capture", "WHAT", "metrics, logs, host, agent or members (repeatable); all of them if not given")
                    .action(ArgAction::Append),
            ]),
    )
}

#[derive(Debug, PartialEq, Eq)]
struct Settings {
    duration: Duration,
    interval: Duration,
    output: Option<PathBuf>,
    archive: bool,
    targets: Vec<Target>,
    /// Whether Go's profiles were requested too.
    profiles: bool,
}

impl Settings {
    fn read(matches: &ArgMatches) -> Result<Self, CommandError> {
        let invalid = |problem: String| CommandError::Usage(format!("Capture validation failed: {problem}"));
        let span = |name: &str| matches.get_one::<Duration>(name).copied().unwrap_or_default();
        let duration = span("duration");
        let mut interval = span("interval");
        if matches.value_source("interval") == Some(ValueSource::DefaultValue) {
            interval = interval.min(duration).max(INTERVAL_MIN);
        }
        for (name, span, least) in [("duration", duration, DURATION_MIN), ("interval", interval, INTERVAL_MIN)] {
            if span < least {
                return Err(invalid(format!("{name} must be at least {}", format_duration(least))));
            }
        }
        if duration < interval {
            let duration = format_duration(duration);
            let interval = format_duration(interval);
            return Err(invalid(format!("duration ({duration}) must be longer than interval ({interval})")));
        }

        let names: Vec<&String> = matches.get_many("capture").into_iter().flatten().collect();
        let profiles = names.iter().any(|name| *name == "pprof");
        let mut targets = Vec::new();
        for name in names.into_iter().filter(|name| *name != "pprof") {
            let target = Target::named(name)
                .ok_or_else(|| invalid(format!("target not found: {name}; there are {}", list(&Target::ALL))))?;
            if !targets.contains(&target) {
                targets.push(target);
            }
        }
        match (targets.is_empty(), profiles) {
            (true, true) => return Err(invalid(NO_PROFILES.to_owned())),
            (true, false) => targets.extend(Target::ALL),
            (false, _) => {}
        }

        Ok(Self {
            duration,
            interval,
            output: matches.get_one::<String>("output").filter(|path| !path.is_empty()).map(PathBuf::from),
            archive: matches.get_one::<bool>("archive") != Some(&false),
            targets,
            profiles,
        })
    }
}

const NO_PROFILES: &str = "pprof is the profiler of Go programs, and lictor is none; on the agent's machine, \
                           \"perf record -g -p <pid>\" shows what it spends its time on";

fn list(targets: &[Target]) -> String {
    targets.iter().map(|target| target.name()).collect::<Vec<_>>().join(", ")
}

pub(crate) fn run(matches: &ArgMatches, environment: &Environment) -> Result<Output, CommandError> {
    let settings = Settings::read(matches)?;
    let client = environment.client(matches)?;
    let agent_self: AgentSelf = client
        .get("/v1/agent/self", &[])
        .map_err(CommandError::context("Capture validation failed: error querying target agent"))?;

    let output = settings
        .output
        .clone()
        .unwrap_or_else(|| PathBuf::from(format!("consul-debug-{}", rfc3339(clock::unix_ms()).replace(':', "-"))));
    let bundle = Bundle::create(&output, settings.archive)?;

    if settings.profiles {
        print_warning(format_args!("[WARN] Unable to capture pprof: {NO_PROFILES}"));
    }
    print_step("Starting debugger and capturing static information...");
    for (label, value) in [
        ("Agent Version", agent_self.config.version.clone()),
        ("Interval", format_duration(settings.interval)),
        ("Duration", format_duration(settings.duration)),
        ("Output", bundle.output_path().display().to_string()),
        ("Capture", list(&settings.targets)),
    ] {
        print_detail(format_args!("{label:>14}: '{value}'"));
    }

    let recorder =
        Recorder { client: &client, bundle: &bundle, settings: &settings, version: &agent_self.config.version };
    let recorded = client.block_on(recorder.record()).and_then(|ended| {
        if ended == record::RecordingEnd::Early {
            print_warning("Interrupted: what was captured until now is kept");
        }
        bundle.finish()
    });
    recorded.map_err(|error| {
        let left = bundle.directory().display();
        let cause = cause(&error);
        CommandError::Refused(format!(
            "Error writing what was captured: {cause}; what there is of it is left in {left}"
        ))
    })?;

    print_detail(format_args!("Saved debug archive: {}", bundle.output_path().display()));
    Ok(Output::default())
}

/// Prints a top-level progress line.
fn print_step(line: impl Display) {
    let _ = writeln!(terminal::stdout(), "==> {line}");
}

/// Prints a detail of the previous progress line.
fn print_detail(line: impl Display) {
    let _ = writeln!(terminal::stdout(), "    {line}");
}

fn print_warning(line: impl Display) {
    let _ = writeln!(terminal::stderr(), "==> {line}");
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::argv;

    fn settings(line: &str) -> Result<Settings, String> {
        let root = Command::new("lictor").subcommand(arguments(Command::new("debug")));
        let argv = argv::normalise(&root, format!("debug {line}").split_whitespace().map(str::to_owned));
        let matches = root.try_get_matches_from(std::iter::once("lictor".to_owned()).chain(argv)).expect("flags");
        Settings::read(matches.subcommand_matches("debug").expect("debug")).map_err(|failure| failure.to_string())
    }

    #[test]
    fn what_is_wanted_is_checked_before_anybody_is_asked() {
        let all = settings("").expect("defaults");
        assert_eq!((all.duration, all.interval), (Duration::from_secs(300), Duration::from_secs(30)));
        assert_eq!((all.targets, all.archive, all.profiles, all.output), (Target::ALL.to_vec(), true, false, None));
        let some =
            settings("-capture=logs -capture pprof -capture cluster -capture members -archive=false").expect("some");
        assert_eq!((some.targets, some.archive, some.profiles), (vec![Target::Logs, Target::Members], false, true));
        let short = settings("-duration=10s").expect("the least there is");
        assert_eq!((short.duration, short.interval), (Duration::from_secs(10), Duration::from_secs(10)));
        for (line, complaint) in [
            ("-duration=9s", "duration must be at least 10s"),
            ("-interval=4s", "interval must be at least 5s"),
            ("-duration=10s -interval=11s", "duration (10s) must be longer than interval (11s)"),
            ("-capture=heap", "target not found: heap; there are metrics, logs, host, agent, members"),
            ("-capture=pprof", NO_PROFILES),
        ] {
            assert_eq!(settings(line), Err(format!("Capture validation failed: {complaint}")), "{line}");
        }
    }
}
