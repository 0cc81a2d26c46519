//! The agent's flags. Most are another way to set a key, and are typed by the same schema.

use super::error::ConfigError;
use super::file::Format;
use super::raw::Raw;
use super::schema::{self, Found, Key, Kind};
use clap::builder::StyledStr;
use clap::{Arg, ArgAction, ArgMatches, Command};
use lictor_base::boolean::parse_bool;
use lictor_base::time::parse_duration;
use serde_json::{Map, Value};
use std::path::PathBuf;

/// The command line of `agent`.
#[derive(Clone, Debug, Default)]
pub struct AgentArgs {
    pub dev: bool,
    /// Files and directories in the order they were given.
    pub paths: Vec<PathBuf>,
    pub format: Option<Format>,
    /// Fragments of HCL (`-hcl`).
    pub fragments: Vec<String>,
    /// The settings that the servers have sent, in JSON.
    pub given: Option<String>,
    pub settings: Raw,
}

impl AgentArgs {
    /// Sets a key, overriding the files. `source` names its origin in errors.
    #[must_use]
    pub fn set(mut self, path: &str, text: String, source: &str) -> Self {
        self.settings.set(path, text.into(), source);
        self
    }

    /// Sets the address to advertise if the machine has several private ones, and no setting selects one.
    #[must_use]
    pub const fn prefer_address(mut self, address: std::net::IpAddr) -> Self {
        self.settings.preferred_address = Some(address);
        self
    }
}

/// Each flag with the key that it sets, whose description is its help text.
const FLAGS: &[(&str, &str)] = &[
    ("advertise", "advertise_addr"),
    ("advertise-wan", "advertise_addr_wan"),
    ("allow-write-http-from", "http_config.allow_write_http_from"),
    ("alt-domain", "alt_domain"),
    ("auto-reload-config", "auto_reload_config"),
    ("bind", "bind_addr"),
    ("bootstrap", "bootstrap"),
    ("bootstrap-expect", "bootstrap_expect"),
    ("check_output_max_size", "check_output_max_size"),
    ("client", "client_addr"),
    ("data-dir", "data_dir"),
    ("datacenter", "datacenter"),
    ("default-query-time", "default_query_time"),
    ("disable-host-node-id", "disable_host_node_id"),
    ("disable-keyring-file", "disable_keyring_file"),
    ("dns-port", "ports.dns"),
    ("domain", "domain"),
    ("enable-local-script-checks", "enable_local_script_checks"),
    ("enable-script-checks", "enable_script_checks"),
    ("encrypt", "encrypt"),
    ("grpc-port", "ports.grpc"),
    ("grpc-tls-port", "ports.grpc_tls"),
    ("http-port", "ports.http"),
    ("https-port", "ports.https"),
    ("join", "start_join"),
    ("join-wan", "start_join_wan"),
    ("log-file", "log_file"),
    ("log-json", "log_json"),
    ("log-level", "log_level"),
    ("log-rotate-bytes", "log_rotate_bytes"),
    ("log-rotate-duration", "log_rotate_duration"),
    ("log-rotate-max-files", "log_rotate_max_files"),
    ("max-query-time", "max_query_time"),
    ("node", "node_name"),
    ("node-id", "node_id"),
    ("node-meta", "node_meta"),
    ("non-voting-server", "non_voting_server"),
    ("partition", "partition"),
    ("pid-file", "pid_file"),
    ("primary-datacenter", "primary_datacenter"),
    ("primary-gateway", "primary_gateways"),
    ("protocol", "protocol"),
    ("raft-protocol", "raft_protocol"),
    ("read-replica", "read_replica"),
    ("recursor", "recursors"),
    ("rejoin", "rejoin_after_leave"),
    ("retry-interval", "retry_interval"),
    ("retry-interval-wan", "retry_interval_wan"),
    ("retry-join", "retry_join"),
    ("retry-join-wan", "retry_join_wan"),
    ("retry-max", "retry_max"),
    ("retry-max-wan", "retry_max_wan"),
    ("segment", "segment"),
    ("serf-lan-allowed-cidrs", "serf_lan_allowed_cidrs"),
    ("serf-lan-bind", "serf_lan"),
    ("serf-lan-port", "ports.serf_lan"),
    ("serf-wan-allowed-cidrs", "serf_wan_allowed_cidrs"),
    ("serf-wan-bind", "serf_wan"),
    ("serf-wan-port", "ports.serf_wan"),
    ("server", "server"),
    ("server-port", "ports.server"),
    ("syslog", "enable_syslog"),
    ("ui", "ui_config.enabled"),
    ("ui-content-path", "ui_config.content_path"),
    ("ui-dir", "ui_config.dir"),
];

fn key(path: &str) -> Key {
    match schema::find(path) {
        Found::Key(_, key) => key,
        Found::Block | Found::Unknown => unreachable!("the key of each flag is in the schema"),
    }
}

/// A switch as Go's flag package reads it: `-f`, `-f=true`, `-f=0`.
pub fn switch(name: &'static str, help: impl Into<StyledStr>) -> Arg {
    Arg::new(name)
        .long(name)
        .help(help.into())
        .action(ArgAction::Set)
        .num_args(0..=1)
        .require_equals(true)
        .default_missing_value("true")
        .hide_possible_values(true)
        .value_name("BOOL")
        .value_parser(|text: &str| parse_bool(text).ok_or_else(|| format!("{text:?} is neither true nor false")))
}

/// Gives `agent` all its flags.
pub fn arguments(command: Command) -> Command {
    let path = |name: &'static str, help: &'static str| {
        Arg::new(name)
            .long(name)
            .help(help)
            .value_name("PATH")
            .action(ArgAction::Append)
            .value_parser(clap::value_parser!(PathBuf))
    };
    let fixed = [
        switch("dev", "Development mode: a single in-memory server on 127.0.0.1"),
        path("config-file", "File to read, HCL or JSON (repeatable)"),
        path("config-dir", "Directory whose .hcl and .json files are read in alphabetical order (repeatable)"),
        Arg::new("config-format").long("config-format").value_name("FORMAT").help("Read all files as hcl or as json"),
        Arg::new("hcl").long("hcl").value_name("HCL").help("Settings in HCL (repeatable)").action(ArgAction::Append),
    ];

    let keys = FLAGS.iter().map(|&(flag, path)| {
        let key = key(path);
        match key.kind {
            Kind::Boolean => switch(flag, key.help()),
            Kind::Texts | Kind::TextMap => {
                let help = format!("{} Repeatable.", key.help());
                Arg::new(flag).long(flag).help(help).value_name("VALUE").action(ArgAction::Append)
            }
            Kind::Number => Arg::new(flag).long(flag).help(key.help()).value_name("N").allow_negative_numbers(true),
            Kind::Duration => Arg::new(flag).long(flag).help(key.help()).value_name("DURATION"),
            _ => Arg::new(flag).long(flag).help(key.help()).value_name("VALUE"),
        }
    });

    command.args_override_self(true).args(fixed).args(keys)
}

/// # Errors
/// [`ConfigError::Arguments`] for a value of the wrong type.
pub fn read(matches: &ArgMatches) -> Result<AgentArgs, ConfigError> {
    let format = match matches.get_one::<String>("config-format") {
        None => None,
        Some(name) => Some(
            Format::named(name)
                .ok_or_else(|| ConfigError::Arguments(format!("-config-format={name}: there are only hcl and json")))?,
        ),
    };

    let mut args = AgentArgs {
        dev: matches.get_one::<bool>("dev").copied().unwrap_or_default(),
        paths: ordered_paths(matches),
        format,
        fragments: matches.get_many::<String>("hcl").into_iter().flatten().cloned().collect(),
        settings: Raw::default(),
        ..AgentArgs::default()
    };

    for &(flag, path) in FLAGS {
        if let Some(value) = flag_value(matches, flag, key(path).kind)? {
            args.settings.set(path, value, &format!("-{flag}"));
        }
    }
    Ok(args)
}

/// The paths of `-config-file` and `-config-dir`, in the order of the command line.
fn ordered_paths(matches: &ArgMatches) -> Vec<PathBuf> {
    let mut found: Vec<(usize, PathBuf)> = Vec::new();
    for name in ["config-file", "config-dir"] {
        let positions = matches.indices_of(name).into_iter().flatten();
        found.extend(positions.zip(matches.get_many::<PathBuf>(name).into_iter().flatten().cloned()));
    }
    found.sort();
    found.into_iter().map(|(_, path)| path).collect()
}

fn flag_value(matches: &ArgMatches, flag: &str, kind: Kind) -> Result<Option<Value>, ConfigError> {
    let refuse = |text: &str, problem: String| Err(ConfigError::Arguments(format!("-{flag}={text}: {problem}")));
    if kind == Kind::Boolean {
        return Ok(matches.get_one::<bool>(flag).map(|on| Value::Bool(*on)));
    }

    let mut texts = matches.get_many::<String>(flag).into_iter().flatten();
    match kind {
        Kind::Texts => {
            let list: Vec<Value> = texts.cloned().map(Value::String).collect();
            Ok((!list.is_empty()).then_some(Value::Array(list)))
        }
        Kind::TextMap => {
            let mut map = Map::new();
            for text in texts {
                let Some((key, value)) = text.split_once(':') else {
                    return refuse(text, "write key:value".to_owned());
                };
                map.insert(key.to_owned(), Value::String(value.to_owned()));
            }
            Ok((!map.is_empty()).then_some(Value::Object(map)))
        }
        _ => match (texts.next_back(), kind) {
            (None, _) => Ok(None),
            (Some(text), Kind::Number) => match text.parse::<i64>() {
                Ok(number) => Ok(Some(number.into())),
                Err(_) => refuse(text, "not a whole number".to_owned()),
            },
            (Some(text), Kind::Duration) => match parse_duration(text) {
                Ok(_) => Ok(Some(Value::String(text.clone()))),
                Err(bad) => refuse(text, format!("{bad}; write a number and a unit, such as 10s")),
            },
            (Some(text), _) => Ok(Some(Value::String(text.clone()))),
        },
    }
}
