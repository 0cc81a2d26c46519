//! The command line, with Consul's commands, flags, texts and exit codes. A command is a file with `arguments` for clap
//! and a `run` that returns what to print. Only `verb.rs` prints, and `agent`, `apply`, `debug`, `health`, `lock`,
//! `monitor` and `watch`, which keep running. All of them escape what they print to a terminal. `sidecar`,
//! `connect proxy` and `snapshot agent` only log.
//!
//! Client commands reach an agent only over HTTP. They share its wire types, configuration parser and TLS code.

mod absent;
mod acl;
mod agent;
mod apply;
mod args;
mod argv;
mod audit;
mod catalog;
mod check;
mod child;
mod client;
mod completion;
mod config;
mod connect;
mod data;
mod debug;
mod doctor;
mod drain;
mod event;
mod explain;
mod force_leave;
mod format;
mod gateway;
mod health;
mod help;
mod info;
mod intention;
mod join;
mod json_log;
mod keygen;
mod keyring;
mod kv;
mod leave;
mod lock;
mod login;
mod maint;
#[cfg(feature = "malformed")]
pub(crate) mod malformed;
pub mod manual;
mod members;
mod migrate;
mod monitor;
mod nodes;
mod operator;
mod os;
mod progress;
mod reload;
mod rtt;
mod secure;
mod services;
mod sidecar;
mod snapshot;
mod sync;
mod table;
mod terminal;
mod tls;
mod traffic;
mod troubles;
mod validate;
mod verb;
mod version;
mod visibility;
mod votes;
mod watch;
mod watches;

use clap::{ArgMatches, Command};
use explain::explain;
use lictor_runtime::os::{init, service_manager};
use std::io::IsTerminal;
use std::path::Path;
use std::process::ExitCode;
use verb::{CommandError, Environment, Output};

type Run = fn(&ArgMatches, &Environment) -> Result<Output, CommandError>;

/// A command or a group of commands: its name and description.
enum Verb {
    Leaf(&'static str, &'static str, fn(Command) -> Command, Run),
    Group(&'static str, &'static str, &'static [Self]),
}

const VERBS: &[Verb] = &[
    Verb::Group("acl", "Manages ACL tokens, policies, roles and logins", acl::VERBS),
    Verb::Leaf("apply", "Makes the cluster's configuration match a directory", apply::arguments, apply::run),
    Verb::Leaf("audit", "Finds out who has changed what", audit::arguments, audit::run),
    Verb::Group(
        "catalog",
        "Lists datacenters, nodes and services",
        &[
            Verb::Leaf(
                "datacenters",
                "Lists the datacenters",
                catalog::datacenters::arguments,
                catalog::datacenters::run,
            ),
            Verb::Leaf("nodes", "Lists the nodes", catalog::nodes::arguments, catalog::nodes::run),
            Verb::Leaf("services", "Lists the services", catalog::services::arguments, catalog::services::run),
        ],
    ),
    Verb::Leaf("changes", "Lists recent changes", troubles::changes_arguments, troubles::changes),
    Verb::Group(
        "check",
        "Runs health checks and shows their history",
        &[
            Verb::Leaf(
                "history",
                "Shows the last changes of a check's status",
                check::history_arguments,
                check::history,
            ),
            Verb::Leaf("run", "Runs a check of the agent now", check::run_arguments, check::run),
            Verb::Leaf(
                "votes",
                "Shows the votes of monitors, and the failures that callers report",
                votes::arguments,
                votes::run,
            ),
        ],
    ),
    Verb::Leaf(
        "completion",
        "Prints a script that completes commands in a shell",
        completion::arguments,
        completion::run,
    ),
    Verb::Group("config", "Reads and writes the config entries of the service mesh", config::VERBS),
    Verb::Group("connect", "Runs the service mesh's proxies, and configures its CA", connect::VERBS),
    Verb::Leaf("debug", "Records the agent's logs, metrics and state in an archive", debug::arguments, debug::run),
    Verb::Leaf("doctor", "Finds out why this agent or a service does not work", doctor::arguments, doctor::run),
    Verb::Leaf(
        "drain",
        "Removes a service or the node from discovery, if enough instances remain",
        drain::arguments,
        drain::run,
    ),
    Verb::Leaf("event", "Fires a user event at every agent", event::arguments, event::run),
    Verb::Leaf(
        "export",
        "Writes the cluster's configuration into a directory, for apply",
        apply::export::arguments,
        apply::export::run,
    ),
    Verb::Leaf("force-leave", "Forces a failed member into the left state", force_leave::arguments, force_leave::run),
    Verb::Group("gateway", "Publishes services to visitors", gateway::VERBS),
    Verb::Leaf("health", "Shows where services run, and whether they are healthy", health::arguments, health::run),
    Verb::Leaf("info", "Shows the agent's statistics", info::arguments, info::run),
    Verb::Group("intention", "Controls which services of the mesh may connect", intention::VERBS),
    Verb::Leaf("join", "Makes the agent join the members at these addresses", join::arguments, join::run),
    Verb::Leaf("keygen", "Generates a gossip key", keygen::arguments, keygen::run),
    Verb::Leaf("keyring", "Shows and changes the gossip keys on all agents", keyring::arguments, keyring::run),
    Verb::Group(
        "kv",
        "Reads and writes keys",
        &[
            Verb::Leaf("delete", "Removes keys", kv::delete::arguments, kv::delete::run),
            Verb::Leaf(
                "export",
                "Shows all keys under a prefix as JSON, for kv import",
                kv::export::arguments,
                kv::export::run,
            ),
            Verb::Leaf("get", "Shows values", kv::get::arguments, kv::get::run),
            Verb::Leaf("import", "Imports the output of kv export", kv::import::arguments, kv::import::run),
            Verb::Leaf("put", "Writes a value", kv::put::arguments, kv::put::run),
        ],
    ),
    Verb::Leaf("leave", "Makes the agent leave the cluster and stop", leave::arguments, leave::run),
    Verb::Leaf("lock", "Runs a program while a lock is held", lock::arguments, lock::run),
    Verb::Leaf("login", "Signs in, or exchanges a credential for an ACL token", login::arguments, login::run),
    Verb::Leaf("logout", "Deletes the token of a login", login::logout_arguments, login::logout),
    Verb::Leaf("maint", "Enables or disables maintenance of the node or a service", maint::arguments, maint::run),
    Verb::Leaf("members", "Lists the members of the cluster", members::arguments, members::run),
    Verb::Group("migrate", "Prepares, runs and verifies a move from Consul", migrate::VERBS),
    Verb::Leaf("monitor", "Shows the agent's log as it is written, until Ctrl-C", monitor::arguments, monitor::run),
    Verb::Group(
        "operator",
        "Tools for cluster operators",
        &[
            Verb::Group(
                "autopilot",
                "Autopilot: automatic management of the servers",
                &[
                    Verb::Leaf(
                        "get-config",
                        "Shows the settings of Autopilot",
                        operator::autopilot::get_config_arguments,
                        operator::autopilot::get_config,
                    ),
                    Verb::Leaf(
                        "set-config",
                        "Changes the settings of Autopilot",
                        operator::autopilot::set_config_arguments,
                        operator::autopilot::set_config,
                    ),
                    Verb::Leaf(
                        "state",
                        "Shows the health of the servers",
                        operator::autopilot::state_arguments,
                        operator::autopilot::state,
                    ),
                ],
            ),
            Verb::Leaf(
                "notify",
                "Tests the servers' notifications",
                operator::notify::arguments,
                operator::notify::run,
            ),
            Verb::Group(
                "raft",
                "Manages the servers' consensus",
                &[
                    Verb::Leaf(
                        "list-peers",
                        "Lists the servers in the Raft configuration",
                        operator::raft::list_peers_arguments,
                        operator::raft::list_peers,
                    ),
                    Verb::Leaf(
                        "recover",
                        "Recovers the cluster after most servers were lost for good",
                        operator::raft::recover_arguments,
                        operator::raft::recover,
                    ),
                    Verb::Leaf(
                        "remove-peer",
                        "Removes a server from the Raft configuration",
                        operator::raft::remove_peer_arguments,
                        operator::raft::remove_peer,
                    ),
                    Verb::Leaf(
                        "transfer-leader",
                        "Transfers leadership to another server",
                        operator::raft::transfer_leader_arguments,
                        operator::raft::transfer_leader,
                    ),
                ],
            ),
            Verb::Group(
                "replication",
                "Manages replication from the primary datacenter",
                &[
                    Verb::Leaf(
                        "start",
                        "Starts replication although it deletes this datacenter's own ACLs and config entries",
                        operator::replication::start_arguments,
                        operator::replication::start,
                    ),
                    Verb::Leaf(
                        "status",
                        "Shows the progress of replication, and what blocks it",
                        operator::replication::status_arguments,
                        operator::replication::status,
                    ),
                    Verb::Leaf(
                        "stop",
                        "Makes this datacenter independent of its former primary, with the data that it has copied",
                        operator::replication::stop_arguments,
                        operator::replication::stop,
                    ),
                ],
            ),
            Verb::Group(
                "upgrade",
                "Manages the feature level, which determines whether servers can be rolled back",
                &[
                    Verb::Leaf(
                        "finish",
                        "Raises the feature level now",
                        operator::upgrade::finish_arguments,
                        operator::upgrade::finish,
                    ),
                    Verb::Leaf(
                        "hold",
                        "Prevents the feature level from rising automatically",
                        operator::upgrade::hold_arguments,
                        operator::upgrade::hold,
                    ),
                    Verb::Leaf(
                        "status",
                        "Shows the feature level, and which releases can still run",
                        operator::upgrade::status_arguments,
                        operator::upgrade::status,
                    ),
                ],
            ),
            Verb::Group(
                "usage",
                "Reports the size of the catalog",
                &[Verb::Leaf(
                    "instances",
                    "Counts instances of services",
                    operator::usage::instances_arguments,
                    operator::usage::instances,
                )],
            ),
        ],
    ),
    Verb::Leaf("reload", "Reloads the agent's configuration", reload::arguments, reload::run),
    Verb::Leaf("rtt", "Estimates the round-trip time between two nodes", rtt::arguments, rtt::run),
    Verb::Group(
        "secure",
        "Sets up a cluster with TLS, gossip encryption and ACLs",
        &[
            Verb::Leaf(
                "add-datacenter",
                "Generates the files of another datacenter",
                secure::add_datacenter::arguments,
                secure::add_datacenter::run,
            ),
            Verb::Leaf(
                "add-server",
                "Generates the files of another server",
                secure::add_server::arguments,
                secure::add_server::run,
            ),
            Verb::Leaf("init", "Generates all files of a new cluster", secure::init::arguments, secure::init::run),
            Verb::Leaf(
                "install",
                "Installs the files of a server on its machine",
                secure::install::arguments,
                secure::install::run,
            ),
            Verb::Leaf(
                "invitations",
                "Lists the invitations that the servers store",
                secure::invitations::arguments,
                secure::invitations::run,
            ),
            Verb::Leaf(
                "join",
                "Writes the configuration of an invited agent",
                secure::join::arguments,
                secure::join::run,
            ),
            Verb::Leaf(
                "join-token",
                "Invites a machine, or a group of any size",
                secure::join_token::arguments,
                secure::join_token::run,
            ),
            Verb::Leaf(
                "remove-server",
                "Retires a server from the folder",
                secure::remove_server::arguments,
                secure::remove_server::run,
            ),
            Verb::Leaf("renew", "Renews the certificates of the servers", secure::renew::arguments, secure::renew::run),
            Verb::Leaf(
                "revoke",
                "Revokes an invited agent or an invitation",
                secure::revoke::arguments,
                secure::revoke::run,
            ),
        ],
    ),
    Verb::Group(
        "services",
        "Registers services with the agent",
        &[
            Verb::Leaf(
                "configure",
                "Sets a service's minimum of instances, probes and reporters",
                services::configure::arguments,
                services::configure::run,
            ),
            Verb::Leaf(
                "deregister",
                "Deregisters services from the agent, or from any node",
                services::deregister::arguments,
                services::deregister::run,
            ),
            Verb::Leaf(
                "register",
                "Registers services with the agent",
                services::register::arguments,
                services::register::run,
            ),
        ],
    ),
    Verb::Leaf(
        "sidecar",
        "Runs and registers a program, and balances its requests to other services",
        sidecar::arguments,
        sidecar::run,
    ),
    Verb::Group(
        "snapshot",
        "Saves and restores the catalog",
        &[
            Verb::Leaf("agent", "Saves snapshots on a schedule", snapshot::agent::arguments, snapshot::agent::run),
            Verb::Leaf(
                "inspect",
                "Shows what a saved snapshot holds, without an agent",
                snapshot::inspect_arguments,
                snapshot::inspect,
            ),
            Verb::Leaf(
                "list",
                "Lists saved snapshots with their dates",
                snapshot::list::arguments,
                snapshot::list::run,
            ),
            Verb::Leaf(
                "restore",
                "Replaces the cluster's data with a snapshot's",
                snapshot::restore::arguments,
                snapshot::restore::run,
            ),
            Verb::Leaf("save", "Saves a snapshot of the catalog into a file", snapshot::save_arguments, snapshot::save),
        ],
    ),
    Verb::Group(
        "sync",
        "Copies services from another system into the catalog",
        &[
            Verb::Leaf(
                "docker",
                "Registers the containers of Docker or Podman with the agent",
                sync::docker::arguments,
                sync::docker::run,
            ),
            Verb::Leaf(
                "kubernetes",
                "Keeps the Services of a Kubernetes cluster in the catalog",
                sync::kubernetes::arguments,
                sync::kubernetes::run,
            ),
        ],
    ),
    Verb::Group(
        "tls",
        "Creates a CA and certificates for agents",
        &[
            Verb::Group("ca", "Manages the CA", &[Verb::Leaf("create", "Creates a CA", tls::ca_arguments, tls::ca)]),
            Verb::Group(
                "cert",
                "Manages certificates",
                &[Verb::Leaf("create", "Creates a certificate", tls::cert_arguments, tls::cert)],
            ),
        ],
    ),
    Verb::Leaf("traffic", "Shows the calls between services, and why they fail", traffic::arguments, traffic::run),
    Verb::Leaf("troubles", "Shows what is wrong, one line for each cause", troubles::arguments, troubles::run),
    Verb::Leaf("validate", "Checks configuration files", validate::arguments, validate::run),
    Verb::Leaf("version", "Prints the version", version::arguments, version::run),
    Verb::Leaf("watch", "Prints a query's result, or runs a program whenever it changes", watch::arguments, watch::run),
];

impl Verb {
    fn command(&self, named: &impl Fn(&str) -> bool) -> Command {
        match *self {
            Self::Leaf(name, about, arguments, _) => leaf(name, about, arguments, named),
            Self::Group(name, about, verbs) => Command::new(name)
                .about(about)
                .subcommand_required(true)
                .arg_required_else_help(true)
                .disable_help_subcommand(true)
                .subcommands(verbs.iter().map(|verb| verb.command(named))),
        }
    }
}

/// A command that is not named on the command line needs no arguments: it is only listed.
fn leaf(
    name: &'static str,
    about: &'static str,
    arguments: fn(Command) -> Command,
    named: &impl Fn(&str) -> bool,
) -> Command {
    let command = Command::new(name).about(about);
    if named(name) { arguments(command) } else { command }
}

/// All commands, with the arguments of only those that may be named: building all of them would take most of an agent's
/// memory.
pub(crate) fn root(named: impl Fn(&str) -> bool) -> Command {
    help::with_width(Command::new("lictor"))
        .about("Service discovery and health checks, speaking Consul's API. Begin with: lictor agent -dev")
        .after_help(
            "Flags take one dash or two, as in -dev. All commands but agent, completion, keygen, secure, snapshot inspect, tls, validate and version \
             call the agent at -http-addr or CONSUL_HTTP_ADDR, or else at 127.0.0.1:8500.",
        )
        .subcommand_required(true)
        .disable_help_subcommand(true)
        .disable_version_flag(true)
        .subcommand(leaf("agent", "Runs the agent", lictor_config::flags::arguments, &named))
        .subcommands(VERBS.iter().map(|verb| verb.command(&named)))
}

/// Runs the command line of this process. A link to the program called `consul` behaves the same, except that `version`
/// then shows Consul's level first.
pub fn main() -> ExitCode {
    let words: Result<Vec<String>, _> = std::env::args_os().skip(1).map(std::ffi::OsString::into_string).collect();
    let words = match words {
        Ok(words) => spelled_out(words),
        Err(word) => return Output::stderr_line(format!("the argument {word:?} is not UTF-8"), 1).print(),
    };
    let root = root(|name| words.iter().any(|word| word == name));
    let argv = argv::normalise(&root, words);
    json_log::apply(&argv);
    let matches = match parse(&root, &argv) {
        Ok(matches) => matches,
        Err(error) if error.use_stderr() && argv.first().is_some_and(|word| word == "agent") => {
            return service_manager::run(|| agent::refuse(&explain(&root, &argv, &error)));
        }
        Err(error) => return explain(&root, &argv, &error).print(),
    };
    if let Some(code) = matches!(matches.subcommand_name(), Some("agent" | "sidecar")).then(init::run).flatten() {
        return code;
    }
    if let Some(("agent", matches)) = matches.subcommand() {
        return service_manager::run(|| agent::run(matches));
    }
    let bold = std::io::stdout().is_terminal()
        && os::terminal_has_styles()
        && std::env::var_os("NO_COLOR").is_none_or(|value| value.is_empty());
    let consul = std::env::args_os().next().is_some_and(|path| os::is_program_named(Path::new(&path), "consul"));
    let world = Environment { env: |name| std::env::var(name).ok(), bold, consul, saw_filtered: Default::default() };
    let result = dispatch(VERBS, &matches, &world).map(|output| visibility::explain_hidden(output, &matches, &world));
    lictor_runtime::telemetry::queue::flush();
    result.unwrap_or_else(|failure| failed(&failure, &argv)).print()
}

/// What a failure prints.
fn failed(failure: &CommandError, argv: &[String]) -> Output {
    if let (CommandError::Usage(_), Some(hint)) = (failure, explain::quoting_hint(argv)) {
        return Output::stderr_line(format!("{failure}\n{hint}"), 1);
    }
    failure.output()
}

/// Rewrites `help kv get` to `kv get -h`, and `-v` to `version`.
fn spelled_out(mut words: Vec<String>) -> Vec<String> {
    if words.first().is_some_and(|word| word == "help") {
        words.remove(0);
        words.push("-h".to_owned());
    }
    if let Some(first) =
        words.first_mut().filter(|word| matches!(word.as_str(), "-v" | "--v" | "-version" | "--version"))
    {
        "version".clone_into(first);
    }
    words
}

/// clap expects the program's name first, and shows it in usage lines.
fn parse(root: &Command, argv: &[String]) -> Result<ArgMatches, clap::Error> {
    let name = root.get_name().to_owned();
    root.clone().try_get_matches_from(std::iter::once(&name).chain(argv))
}

fn dispatch(verbs: &[Verb], matches: &ArgMatches, world: &Environment) -> Result<Output, CommandError> {
    let Some((name, inner)) = matches.subcommand() else { return Err(CommandError::Usage("no command".to_owned())) };
    for verb in verbs {
        match verb {
            Verb::Group(group, _, verbs) if *group == name => return dispatch(verbs, inner, world),
            Verb::Leaf(leaf, _, _, run) if *leaf == name => return run(inner, world),
            _ => {}
        }
    }
    Err(CommandError::Usage(format!("no command {name:?}")))
}

#[cfg(test)]
mod tests;
