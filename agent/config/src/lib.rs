//! The configuration. Files, directories, fragments and flags are each read into a `raw::Raw`, merged in Consul's
//! order, and resolved into one typed [`Resolved`].
//!
//! This module reads only configuration files: the data directory, the clock and the network belong to `runtime`, and
//! facts about the machine are passed in as a [`Host`].
//!
//! [`load`] reads a configuration once. An agent uses [`Sources::load`], and [`Sources::read_again`] for each reload.

mod address;
mod audit;
mod auto_config;
mod cluster_listeners;
mod debug;
mod definition;
pub mod dial;
mod dns;
pub mod encoding;
pub mod entries;
mod error;
pub mod facts;
pub mod file;
pub mod flags;
mod grpc;
mod hcl;
#[doc(hidden)]
pub mod malformed;
mod monitor;
mod no_gossip;
mod notify;
mod os;
mod position;
mod raw;
mod resolve;
mod resolved;
mod rules;
mod schema;
mod settings;
mod shared;
pub mod signing;
mod sources;
mod template;
#[cfg(test)]
mod tests;
mod tls;
mod tree;
mod ui;
mod unix_sockets;
mod unsupported;
pub mod vault;
mod wan;

pub use address::{Flag, Host, HttpAddr, Interface};
pub use audit::{AuditConfig, AuditFile};
pub use auto_config::{Authorization, AutoConfig, Introduction};
#[doc(hidden)]
pub use cluster_listeners::ClusterListeners;
pub use definition::{DefinitionKind, Spec};
pub use dns::{DnsConfig, Soa};
pub use error::ConfigError;
pub use file::{BOOTSTRAP_ONCE, Format};
pub use flags::AgentArgs;
pub use grpc::GrpcConfig;
pub use monitor::MonitorConfig;
pub use notify::{NotifyConfig, NotifyFormat};
pub use resolved::{
    AclConfig, Addresses, AgentToken, AgentTokens, BackupConfig, CheckConfig, DownPolicy, Enforcement, HttpConfig,
    JoinConfig, LeaveConfig, Limits, LogConfig, LogLevel, Ports, RaftConfig, Rate, RateLimits, Resolved, Rotation,
    Syslog,
};
#[doc(hidden)]
pub use shared::SharedListener;
pub use sources::{Reread, Sources};
pub use template::TemplateError;
pub use tls::{AutoEncrypt, ListenerTls, TlsConfig};
pub use ui::UiConfig;
pub use unix_sockets::UnixSockets;
#[doc(hidden)]
pub use wan::WanConfig;

use error::Errors;
use raw::Raw;
use serde_json::Value;
use settings::Settings;
use std::collections::BTreeMap;
use std::path::PathBuf;

/// The settings implied by `-dev`. Files and flags override them.
const DEV: &str = r#"
    bind_addr = "127.0.0.1"
    server = true
    bootstrap = true
    log_level = "DEBUG"
    enable_debug = true
    disable_keyring_file = true
    skip_leave_on_interrupt = true
    ui_config { enabled = true }
    connect { enabled = true }
    ports { grpc = 8502 }
    performance { raft_multiplier = 1 }
"#;
const DEV_SOURCE: &str = "-dev";
/// The settings that servers may give to an agent, and what they are called in messages.
const GIVEN: [&str; 10] = [
    "acl",
    "audit",
    "auto_encrypt",
    "disable_gossip",
    "encrypt",
    "node_meta",
    "node_name",
    "primary_datacenter",
    "retry_join",
    "tls",
];
const GIVEN_SOURCE: &str = "auto_config";

/// The agent's complete configuration: defaults, `-dev`, files, `-hcl` fragments and flags, merged and checked. Later
/// sources override earlier ones.
///
/// # Errors
/// Every [`ConfigError`] of the files. Of the remaining errors, all that do not just follow from others.
pub fn load(args: &AgentArgs, host: &Host) -> Result<Resolved, ConfigError> {
    read(args, host).map(|(_, _, resolved)| resolved).map_err(ConfigError::with_position)
}

/// Whether the arguments ask for a log in JSON, as far as they can be read. It decides how their errors are printed.
#[must_use]
pub fn wants_json_log(args: &AgentArgs) -> bool {
    Preview::read(args).is_on("log_json")
}

/// The settings as far as they can be read, for decisions that precede [`load`].
#[doc(hidden)]
pub struct Preview(Raw);

impl Preview {
    #[must_use]
    pub fn read(args: &AgentArgs) -> Self {
        let mut warnings = Vec::new();
        let paths = args.paths.iter().filter_map(|path| file::list(path, args.format, &mut warnings).ok());
        // A pipe can be read only once.
        let files: Vec<_> = paths.flatten().filter(|(path, _)| path.is_file()).collect();
        let files = files.iter().filter_map(|(path, format)| Some(file::read(path, *format, &mut Vec::new()).ok()?.1));
        let fragments = args.fragments.iter().filter_map(|text| file::parse("", text, Format::Hcl, &mut warnings).ok());
        let mut raw = Raw::default();
        // Each key by itself, so that a mistake in one does not hide the others.
        for (key, value) in files.chain(fragments).flatten() {
            raw.merge(Raw::read("", &[(key, value)].into_iter().collect()).unwrap_or_default());
        }
        raw.merge(args.settings.clone());
        Self(raw)
    }

    #[must_use]
    pub fn is_on(&self, key: &str) -> bool {
        Settings(&self.0).on(key)
    }

    #[must_use]
    pub fn text(&self, key: &str) -> Option<String> {
        Settings(&self.0).text(key).map(str::to_owned)
    }
}

/// The settings of each file, all settings together, and what they make.
fn read(args: &AgentArgs, host: &Host) -> Result<(BTreeMap<String, Raw>, Raw, Resolved), ConfigError> {
    let (mut warnings, mut faults) = (Vec::new(), Errors::default());
    let files = file::read_each(&args.paths, args.format, &mut warnings);
    let files: Vec<_> = files.into_iter().filter_map(|(name, raw)| Some((name, faults.collect(raw)?))).collect();
    let merged = merge(args, &files, faults, &mut warnings)?;
    let resolved = resolved(args, &merged, host, warnings)?;
    Ok((files.into_iter().collect(), merged, resolved))
}

fn resolved(args: &AgentArgs, merged: &Raw, host: &Host, warnings: Vec<String>) -> Result<Resolved, ConfigError> {
    Ok(Resolved { config_paths: args.paths.clone(), ..resolve::resolve(merged, args.dev, host, warnings)? })
}

/// The configuration of an agent for which only this text is set, for tests and the simulator.
///
/// # Panics
/// If the text is refused.
#[must_use]
pub fn of(text: &str) -> Resolved {
    let args = AgentArgs { fragments: vec![text.to_owned()], ..AgentArgs::default() };
    load(&args, &Host::any()).expect("a configuration of our own")
}

/// Merges the settings of `-dev`, those from servers, the files, `-hcl` fragments and flags.
fn merge(
    args: &AgentArgs,
    files: &[(String, Raw)],
    mut faults: Errors,
    warnings: &mut Vec<String>,
) -> Result<Raw, ConfigError> {
    let mut raw = Raw::default();
    if args.dev {
        raw.merge(Raw::read(DEV_SOURCE, &file::parse(DEV_SOURCE, DEV, Format::Hcl, warnings)?)?);
    }
    if let Some(given) = &args.given {
        let read = file::parse(GIVEN_SOURCE, given, Format::Json, warnings).and_then(|mut map| {
            map.retain(|key, _| GIVEN.contains(&key.as_str()));
            // Servers choose no paths on this machine.
            if let Some(Value::Object(audit)) = map.get_mut("audit") {
                audit.retain(|key, _| key == "enabled");
            }
            Raw::read(GIVEN_SOURCE, &map)
        });
        raw.merge(faults.collect(read).unwrap_or_default());
    }
    let given_name = Settings(&raw).text("node_name").map(str::to_owned);
    files.iter().for_each(|(_, file)| raw.merge(file.clone()));
    for (place, fragment) in args.fragments.iter().enumerate() {
        let name = format!("-hcl fragment {}", place + 1);
        let read = file::parse(&name, fragment, Format::Hcl, warnings).and_then(|map| Raw::read(&name, &map));
        raw.merge(faults.collect(read).unwrap_or_default());
    }
    raw.merge(args.settings.clone());
    if let Some(name) = given_name
        && Settings(&raw).text("node_name") != Some(&name)
    {
        let problem = format!("must be left out, since the servers name the machines of a group; this one is {name}");
        faults.collect(Settings(&raw).refuse::<()>("node_name", problem));
    }
    warnings.append(&mut raw.warnings);
    if !faults.is_empty() {
        // The other files may have mistakes that are found later only.
        let settings = Settings(&raw);
        settings.definitions(DefinitionKind::Service, &mut faults);
        settings.definitions(DefinitionKind::Check, &mut faults);
    }
    faults.into_result(raw)
}

/// The services defined in a file or a directory, each with the name of its file. They are checked as at the start of
/// an agent.
///
/// # Errors
/// As [`load`].
pub fn services(path: &PathBuf, warnings: &mut Vec<String>) -> Result<Vec<(String, Value)>, ConfigError> {
    let (mut faults, mut raw) = (Errors::default(), Raw::default());
    for (_, read) in file::read_each(std::slice::from_ref(path), None, warnings) {
        raw.merge(faults.collect(read).unwrap_or_default());
    }
    let mut faults = faults.into_result(Errors::default()).map_err(ConfigError::with_position)?;
    let settings = Settings(&raw);
    let found = settings.definitions(DefinitionKind::Service, &mut faults);
    faults
        .into_result(found.into_iter().map(|one| (one.file, raw::parse_definition(one.text).0)).collect())
        .map_err(ConfigError::with_position)
}

/// Whether these files define services or checks, and set nothing else.
#[doc(hidden)]
pub fn has_only_definitions(args: &AgentArgs) -> bool {
    let mut raw = Raw::default();
    for (_, read) in file::read_each(&args.paths, args.format, &mut Vec::new()) {
        raw.merge(read.unwrap_or_default());
    }
    raw.has_only_definitions()
}
