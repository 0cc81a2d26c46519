//! `validate`: reads the configuration as the agent would, but starts nothing.

use super::os::{self, host};
use super::verb::{CommandError, Environment, Output, warning_lines};
use super::{agent, argv, watches};
use crate::cli::args::text;
use clap::{Arg, ArgAction, ArgMatches, Command, value_parser};
use lictor_base::cause::cause;
use lictor_config::flags::switch;
use lictor_config::{self as config, AgentArgs, Format, Host};
use lictor_runtime::preflight;
use std::path::PathBuf;

/// Minimal agent settings that are added when only service and check definitions are validated.
const DEFINITIONS_CONTEXT: &str = r#"data_dir = "." bind_addr = "127.0.0.1""#;
const ONLY_DEFINITIONS: &str =
    "Only definitions of services and checks were validated. An agent needs further settings, such as data_dir.\n";
const SCRIPT_CHECKS: &str = "enable_local_script_checks = true";

pub(crate) fn arguments(command: Command) -> Command {
    command.args_override_self(true).args([
        switch("quiet", "Print nothing if the configuration is valid"),
        text("pid", "PID", "Instead of paths, check the files and flags of this running agent (Linux)")
            .value_parser(value_parser!(u32))
            .conflicts_with_all(["paths", "config-format"]),
        Arg::new("config-format").long("config-format").value_name("FORMAT").help("Read all files as hcl or as json"),
        Arg::new("paths")
            .value_name("PATH")
            .help("Files, or directories of them")
            .action(ArgAction::Append)
            .value_parser(value_parser!(PathBuf)),
    ])
}

pub(crate) fn run(matches: &ArgMatches, _: &Environment) -> Result<Output, CommandError> {
    let quiet = matches.get_one::<bool>("quiet") == Some(&true);
    if let Some(&pid) = matches.get_one("pid") {
        return check_agent(pid).map(|()| valid(quiet));
    }

    let paths: Vec<PathBuf> = matches.get_many("paths").into_iter().flatten().cloned().collect();
    if paths.is_empty() {
        return Err(CommandError::usage("Must specify at least one config file or directory"));
    }
    let format = match matches.get_one::<String>("config-format").map(|name| (name, Format::named(name))) {
        Some((name, None)) => {
            return Err(CommandError::Usage(format!("-config-format={name}: there are only hcl and json")));
        }
        Some((_, format)) => format,
        None => None,
    };

    let args = AgentArgs { paths, format, ..AgentArgs::default() };
    if config::has_only_definitions(&args) {
        return check_definitions(args, &host::gather(), quiet);
    }
    check(&args, &host::gather(), quiet)
}

fn check_definitions(mut args: AgentArgs, here: &Host, quiet: bool) -> Result<Output, CommandError> {
    let mut notes = if quiet { String::new() } else { ONLY_DEFINITIONS.to_owned() };
    args.fragments.push(DEFINITIONS_CONTEXT.to_owned());
    if config::load(&args, &Host::any()).is_err() {
        args.fragments.push(SCRIPT_CHECKS.to_owned());
        notes += &format!("Warning: the agent needs {SCRIPT_CHECKS}\n");
    }
    let mut output = check(&args, here, quiet)?;
    output.stderr += &notes;
    Ok(output)
}

/// Validates the configuration of the running agent `pid`. A file or address that this machine lacks is an error.
fn check_agent(pid: u32) -> Result<(), CommandError> {
    let (_, resolved) = agent::load(arguments_of(pid)?).map_err(invalid)?;
    watches::read(&resolved).map_err(invalid)?;
    preflight::check(&resolved).map_err(invalid)
}

/// The arguments of a running agent. This process changes to the agent's directory, to which their paths are relative.
fn arguments_of(pid: u32) -> Result<AgentArgs, CommandError> {
    let unreadable =
        |error| CommandError::Refused(format!("-pid={pid}: cannot read the process in /proc: {}", cause(&error)));
    let command_line = os::process::command_line(pid).map_err(unreadable)?;
    // This may be forbidden, which matters only if the agent's paths are relative.
    let _ = os::process::enter_directory_of(pid);
    let root = super::root(|name| name == "agent");
    let argv = argv::normalise(&root, command_line.into_iter().skip(1));
    let matches = super::parse(&root, &argv).ok();
    let matches = matches.as_ref().and_then(|matches| matches.subcommand_matches("agent"));
    let matches =
        matches.ok_or_else(|| CommandError::Refused(format!("-pid={pid}: the process is not `lictor agent`")))?;
    Ok(config::flags::read(matches)?)
}

fn check(args: &AgentArgs, here: &Host, quiet: bool) -> Result<Output, CommandError> {
    let stderr = warning_lines(warnings(args, here)?);
    // An invalid bootstrap config entry is an error here, although an agent would start without the entry.
    let loaded = [&Host::any(), here].into_iter().find_map(|host| config::load(args, host).ok());
    if let Some(problem) = loaded.as_ref().and_then(|loaded| loaded.mesh_bootstrap.problems.first()) {
        return Err(invalid(problem));
    }
    Ok(Output { stderr, ..valid(quiet) })
}

/// Whether the configuration names members to join, whose route can select one of several local addresses.
fn names_members(config: &config::Resolved) -> bool {
    !config.join.names().is_empty() || config.auto_config.introduction.is_some()
}

fn valid(quiet: bool) -> Output {
    if quiet { Output::default() } else { Output::line("Configuration is valid!") }
}

fn invalid(cause: impl std::fmt::Display) -> CommandError {
    CommandError::Refused(format!("Config validation failed: {cause}"))
}

/// Validates a configuration for any machine, and returns the warnings, including settings that fail only `here`.
pub(super) fn warnings(args: &AgentArgs, here: &Host) -> Result<Vec<String>, CommandError> {
    let (resolved, local_error) = match (config::load(args, &Host::any()), config::load(args, here)) {
        // Looking the members up could run programs, so that is left to the agent.
        (Ok(resolved), Err(config::ConfigError::NoAddress { candidates, .. }))
            if candidates.len() > 1 && names_members(&resolved) =>
        {
            (resolved, None)
        }
        (Ok(resolved), local_result) => (resolved, local_result.err()),
        // An address template may fail for the placeholder host, and still work on this machine.
        (Err(_), Ok(resolved)) => (resolved, None),
        (Err(error), Err(_)) => return Err(invalid(error)),
    };

    watches::read(&resolved).map_err(invalid)?;
    let mut local = Vec::from_iter(local_error.map(|error| error.to_string()));
    match preflight::check(&resolved) {
        Err(error) if error.is_local() => local.push(error.to_string()),
        result => result.map_err(invalid)?,
    }

    let mut warnings = resolved.warnings.clone();
    warnings.extend(local.iter().map(|error| format!("on this machine no agent would start with it: {error}")));
    warnings.extend(lictor_runtime::tls::problems(&resolved.tls).iter().map(|problem| format!("TLS: {problem}")));
    Ok(warnings)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn validate(text: &str) -> Result<Output, CommandError> {
        let args = AgentArgs { fragments: vec![format!("data_dir = \"/d\"\n{text}")], ..AgentArgs::default() };
        check(&args, &Host::any(), true)
    }

    #[test]
    fn what_stops_every_start_is_invalid() {
        for (text, cause) in [
            ("auto_encrypt { tls = true }", "auto_encrypt.tls: verifying servers needs a CA"),
            ("verify_outgoing = true", "verify_outgoing: verifying servers needs a CA"),
            ("verify_incoming = true ca_file = \"missing\"", "needs a certificate"),
            ("ca_file = \"/dev/null\"", "holds no certificate"),
            ("watches = [{ type = \"key\" }]", "watches: number 1"),
            ("domain = \"a..b\" ca_file = \"missing\"", "domain"),
            (&format!("addresses {{ http = \"unix:///{}\" }}", "a".repeat(200)), "addresses.http"),
        ] {
            let failure = validate(text).map(drop).expect_err(text).to_string();
            assert!(failure.starts_with("Config validation failed: ") && failure.contains(cause), "{failure}");
        }
    }

    #[test]
    fn definitions_alone_are_not_taken_for_a_whole_configuration() {
        let args = AgentArgs { fragments: vec![r#"service { name = "web" }"#.to_owned()], ..AgentArgs::default() };
        let stderr = |quiet| check_definitions(args.clone(), &Host::any(), quiet).expect("valid").stderr;
        assert_eq!([false, true].map(stderr), [ONLY_DEFINITIONS, ""]);
    }

    #[test]
    fn a_file_that_this_machine_lacks_is_a_warning() {
        let warnings = validate("ca_file = \"missing\"").expect("valid").stderr;
        assert!(
            warnings.contains("on this machine no agent would start with it: missing: cannot be read"),
            "{warnings}"
        );
    }

    #[test]
    fn the_file_is_judged_and_not_the_machine() {
        let here = Host::new("box", &["10.0.0.7", "10.0.0.8"].map(|ip| ("eth0", ip.parse().expect("an address"))));
        let said = |text: &str| {
            let args = AgentArgs { fragments: vec![text.to_owned()], ..AgentArgs::default() };
            check(&args, &here, true).map(|output| output.stderr).map_err(|failure| failure.to_string())
        };
        let fine = said("data_dir = \"/d\"").expect("valid");
        assert!(fine.starts_with("Warning: on this machine no agent would start with it: bind_addr: "), "{fine}");
        let elsewhere = said("data_dir = \"/d\" bind_addr = \"{{ GetInterfaceIP \\\"ens5\\\" }}\"").expect("valid");
        assert!(elsewhere.contains("no interface \"ens5\""), "{elsewhere}");
        let bad = said("service { name = \"web\" prot = 1 }\ndatacentre = \"x\"").expect_err("refused");
        assert_eq!(
            bad,
            "Config validation failed: 2 errors occurred:\n  \
             * -hcl fragment 1: invalid config key \"datacentre\"; did you mean \"datacenter\"?\n  \
             * -hcl fragment 1: invalid config key \"service.prot\"; did you mean \"service.port\"?"
        );
    }
}
