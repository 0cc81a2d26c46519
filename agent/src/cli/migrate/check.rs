//! `migrate check`: a dry run. It reads a snapshot of the running cluster as a restore would, and the configuration as an
//! agent would.

use super::KEEP_PRIMARY;
use crate::cli::args::{flag_values, texts};
use crate::cli::client::{self, Client, ClientError};
use crate::cli::format::{self, Format};
use crate::cli::os::host;
use crate::cli::progress::Progress;
use crate::cli::validate;
use crate::cli::verb::{CommandError, Environment, Output};
use clap::{Arg, ArgAction, ArgMatches, Command, value_parser};
use lictor_catalog::Store;
use lictor_catalog::mesh::Kind;
use lictor_client::Request;
use lictor_config::{AgentArgs, Host};
use lictor_migrate::report::Report;
use lictor_migrate::snapshot::{self, Snapshot, Target};
use serde::Serialize;
use serde_json::Value;
use std::fmt;
use std::io::Write as _;
use std::path::PathBuf;

/// A fallback data directory, since Consul often gets its own by a flag. An agent that lacks one reports that at start.
const ANY_DATA_DIR: &str = r#"default_data_dir = ".""#;

pub(super) fn arguments(command: Command) -> Command {
    let paths = Arg::new("paths")
        .value_name("PATH")
        .help("The configuration files or directories of one Consul agent")
        .action(ArgAction::Append)
        .value_parser(value_parser!(PathBuf));
    let settings = texts("hcl", "TEXT", "A setting that the agent gets as a flag, such as server=true (repeatable)");
    let help = "Reads a snapshot of Consul into memory, which needs a management token. Exits with 0 if everything moves, \
                2 if something does not, and 1 if the move would fail or could not be checked.";
    client::options(command.after_help(help).args([super::from_flag(), paths, settings, format::flag()]))
        .mut_arg("http-addr", |flag| flag.hide(true))
}

#[derive(Default, Serialize)]
#[serde(rename_all = "PascalCase")]
struct Findings {
    /// The release and the datacenter of the Consul cluster.
    source: String,
    moves: Vec<Rows>,
    #[serde(flatten)]
    report: Report,
    /// Settings without effect, and features of the cluster that lictor lacks.
    warnings: Vec<String>,
    /// What would make the move fail, or could not be read.
    errors: Vec<String>,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Rows {
    subject: &'static str,
    count: usize,
}

pub(super) fn run(matches: &ArgMatches, environment: &Environment) -> Result<Output, CommandError> {
    let format = Format::read(matches)?;
    let paths: Vec<PathBuf> = matches.get_many("paths").into_iter().flatten().cloned().collect();
    let consul = super::consul(matches, environment)?;
    if consul.is_none() && paths.is_empty() {
        return Err(CommandError::usage("Give -from ADDRESS, Consul's configuration files, or both"));
    }
    let mut findings = Findings::default();
    let mut fragments = flag_values(matches, "hcl");
    fragments.push(ANY_DATA_DIR.to_owned());
    let args = (!paths.is_empty()).then(|| AgentArgs { paths, fragments, ..AgentArgs::default() });
    let datacenter = args.and_then(|args| findings.configuration(&args));
    if let Some(consul) = consul {
        findings.cluster(&consul, Target { datacenter: datacenter.as_deref(), ..Target::default() })?;
    }
    let output = match format {
        Format::Json => format::json(&findings),
        Format::Pretty => Output::text(findings.to_string()),
    };
    Ok(Output { code: findings.verdict().0, ..output })
}

impl Findings {
    fn cluster(&mut self, consul: &Client, target: Target<'_>) -> Result<(), CommandError> {
        let datacenters: Vec<String> =
            consul.get("/v1/catalog/datacenters", &[]).map_err(super::reading("the datacenters"))?;
        // The list is sorted by distance, so the first datacenter is the agent's own.
        let (own, others) = datacenters.split_first().map_or(("", &[][..]), |(own, others)| (own, others));
        let agent = consul.get::<Value>("/v1/agent/self", &[]).unwrap_or_default();
        let release = agent["Config"]["Version"].as_str().unwrap_or("of an unknown release");
        self.source = format!("Consul {release}, datacenter {own}");

        if !others.is_empty() {
            let others = others.join(", ");
            self.warnings.push(format!(
                "lictor does not federate with Consul: this datacenter reaches {others} only once they have moved too. \
                 Move the primary datacenter first. {KEEP_PRIMARY}"
            ));
        }

        match download(consul, target) {
            Ok(Ok(Snapshot { store, report, .. })) => {
                self.moves = rows(&store);
                if report.is_none() {
                    self.source = format!("lictor, datacenter {own}");
                }
                self.report = report.unwrap_or_default();
            }
            Ok(Err(error)) => self.errors.push(error.to_string()),
            Err(error @ ClientError::Status { status: 403, .. }) => {
                self.errors
                    .push(format!("Consul's data was not checked: {error}; a snapshot needs a management token"));
            }
            Err(error) => return Err(super::reading("a snapshot")(error)),
        }
        Ok(())
    }

    /// Validates the agent's configuration, records its warnings and errors, and returns its datacenter.
    fn configuration(&mut self, args: &AgentArgs) -> Option<String> {
        match validate::warnings(args, &host::gather()) {
            Ok(warnings) => self.warnings.extend(warnings),
            Err(error) => self.errors.push(format!("{error}. Pass what Consul gets as flags with -hcl")),
        }
        lictor_config::load(args, &Host::any()).ok().map(|config| config.datacenter)
    }

    /// The exit code, and its meaning.
    fn verdict(&self) -> (u8, &'static str) {
        if !self.errors.is_empty() {
            (1, "Correct the errors before the move.")
        } else if self.warnings.is_empty() && self.report.notes.is_empty() {
            (0, "Everything that was checked will move.")
        } else {
            (2, "The move will work, except as listed.")
        }
    }
}

/// Reads a snapshot while it arrives. It holds secrets, so it is not stored.
fn download(consul: &Client, target: Target<'_>) -> Result<Result<Snapshot, snapshot::Error>, ClientError> {
    let (reader, mut writer) = match std::io::pipe() {
        Ok(pipe) => pipe,
        Err(error) => return Ok(Err(snapshot::Error::Archive(error.into()))),
    };
    std::thread::scope(|scope| {
        let unpacked = scope.spawn(|| snapshot::unpack(std::io::BufReader::new(reader), target));
        let progress = Progress::unbounded("reading");
        let mut is_refused = false;
        let fetched = consul.fetch(Request::get("/v1/snapshot"), |chunk| {
            progress.inc(chunk.len() as u64);
            writer.write_all(chunk).inspect_err(|_| is_refused = true)
        });
        progress.finish();
        drop(writer);
        let unpacked = unpacked.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
        if is_refused { Ok(unpacked) } else { fetched.map(|()| unpacked) }
    })
}

fn rows(store: &Store) -> Vec<Rows> {
    let sizes = store.sizes();
    let acl = store.acl();
    let counts = [
        ("keys", sizes.keys),
        ("nodes", sizes.nodes),
        ("service instances", sizes.instances),
        ("checks", sizes.checks),
        ("sessions", sizes.sessions),
        ("prepared queries", sizes.prepared),
        ("policies", acl.policies().count()),
        ("roles", acl.roles().count()),
        ("tokens", acl.tokens().count()),
        ("auth methods", acl.methods().count()),
        ("binding rules", acl.bindings().count()),
        ("config entries", Kind::ALL.iter().flat_map(|kind| store.config_entries().of_kind(*kind)).count()),
        ("CA roots", store.authority().iter().len()),
    ];
    counts.into_iter().filter(|(_, count)| *count > 0).map(|(subject, count)| Rows { subject, count }).collect()
}

impl fmt::Display for Findings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.source.is_empty() {
            writeln!(f, "{}", self.source)?;
        }
        let moves = self.moves.iter().map(|Rows { subject, count }| format!("{subject} ({count})"));
        section(f, "Moves:", &moves.collect::<Vec<_>>())?;
        write!(f, "{}", self.report)?;
        section(f, "Warnings:", &self.warnings)?;
        section(f, "Errors:", &self.errors)?;
        writeln!(f, "{}", self.verdict().1)
    }
}

fn section(f: &mut fmt::Formatter<'_>, heading: &str, items: &[String]) -> fmt::Result {
    if !items.is_empty() {
        writeln!(f, "{heading}")?;
    }
    items.iter().flat_map(|item| item.lines()).try_for_each(|line| writeln!(f, "  {line}"))
}
