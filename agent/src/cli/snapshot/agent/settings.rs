//! The saver's flags, and the keys of Consul's `snapshot_agent` block that correspond to them.

use super::config_file;
use crate::backup::Settings;
use crate::cli::args::{flag_values, text, texts};
use crate::cli::client;
use clap::{ArgMatches, Command};
use lictor_base::cause::cause;
use lictor_base::time::{ParseDurationError, parse_duration};
use lictor_config::flags::switch;
use lictor_config::{ConfigError, LogConfig, LogLevel, Rotation, Syslog};
use lictor_runtime::console;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

/// Each flag, and its key in the block.
const KEYS: &[(&str, &str)] = &[
    ("ca-file", "ca_file"),
    ("ca-path", "ca_path"),
    ("client-cert", "cert_file"),
    ("client-key", "key_file"),
    ("datacenter", "datacenter"),
    ("deregister-after", "snapshot.deregister_after"),
    ("http-addr", "http_addr"),
    ("interval", "snapshot.interval"),
    ("local-path", "backup_destinations.local_storage.path"),
    ("local-path", "local_storage.path"),
    ("local-scratch-path", "snapshot.local_scratch_path"),
    ("lock-key", "snapshot.lock_key"),
    ("log-json", "log.json"),
    ("log-level", "log.level"),
    ("max-failures", "snapshot.max_failures"),
    ("retain", "snapshot.retain"),
    ("service", "snapshot.service"),
    ("stale", "snapshot.stale"),
    ("syslog", "log.enable_syslog"),
    ("syslog-facility", "log.syslog_facility"),
    ("tls-server-name", "tls_server_name"),
    ("token", "token"),
    ("token-file", "token_file"),
];
/// Keys without an effect. Consul's sample configuration sets the prefix without using S3.
const IGNORED_KEYS: &[&str] =
    &["license_path", "aws_storage.s3_key_prefix", "backup_destinations.aws_storage.s3_key_prefix"];
const CLOUD_BLOCKS: &[&str] = &["aws_storage", "azure_blob_storage", "google_storage"];
/// Consul's flags that select cloud storage or accompany it.
const CLOUD_FLAGS: &[&str] = &[
    "aws-access-key-id",
    "aws-s3-bucket",
    "aws-s3-endpoint",
    "aws-s3-key-prefix",
    "aws-s3-region",
    "aws-secret-access-key",
    "azure-blob-account-key",
    "azure-blob-account-name",
    "azure-blob-container-name",
    "google-bucket",
];

pub(crate) fn arguments(command: Command) -> Command {
    let command = command
        .after_help(
            "Among snapshot agents with the same lock key, one is active and the others stand by. lictor troubles \
             reports one that fails, is overdue or has stopped. Flags take precedence over files, and files over the \
             environment.",
        )
        .args([
            text("interval", "DURATION", "Time between snapshots; 0 saves one and exits [default: 1h]"),
            text("local-path", "DIRECTORY", "Where snapshots are saved [default: .]"),
            text("retain", "N", "Number of snapshots to keep; 0 keeps all [default: 30]"),
            text(
                "lock-key",
                "KEY",
                "Key of the lock that elects the active snapshot agent [default: consul-snapshot/lock]",
            ),
            text("max-failures", "N", "Give up the lock after this many failures in a row; 0: never [default: 3]"),
            text(
                "service",
                "NAME",
                "Name of the service that reports the snapshot agent's health [default: consul-snapshot]",
            ),
            text(
                "deregister-after",
                "DURATION",
                "Deregister a snapshot agent that is down this long; 0: never [default: 0]",
            ),
            texts("config-file", "FILE", "Read the snapshot_agent block of this file (repeatable)"),
            texts("config-dir", "DIRECTORY", "Read every .hcl and .json file in this directory, before -config-file"),
            text("log-level", "LEVEL", "trace, debug, info, warn or error [default: info]"),
            switch("log-json", "Write the log as JSON"),
            switch("syslog", "Also log to syslog"),
            text("syslog-facility", "NAME", "Facility for -syslog [default: LOCAL0]"),
            text("local-scratch-path", "DIRECTORY", "").hide(true),
        ])
        .args(CLOUD_FLAGS.iter().map(|flag| text(flag, "VALUE", "").hide(true)));
    client::server_options(command)
}

#[derive(Debug, thiserror::Error)]
pub(super) enum SettingsError {
    #[error(transparent)]
    File(#[from] ConfigError),
    #[error(
        "no configuration file has a snapshot_agent block; add one, or use flags without -config-file and -config-dir"
    )]
    NoBlock,
    #[error(
        "{0}: cloud storage is not supported; save to a directory with -local-path, and copy or mount it from there"
    )]
    Cloud(String),
    #[error("{0}: logging in is not supported; run lictor login, and give its token with -token-file")]
    Login(String),
    #[error("{0} is unknown; the manual lists the keys under \"Scheduled backups\"")]
    Unknown(String),
    #[error("{0} has several values; run one snapshot agent for each directory, each with its own -lock-key")]
    Repeated(String),
    #[error("{origin}: {problem}")]
    Value { origin: String, problem: ValueError },
}

/// What is wrong with the text of one setting.
#[derive(Debug, thiserror::Error)]
pub(super) enum ValueError {
    #[error("{text:?} is {expectation}")]
    Unexpected { text: String, expectation: &'static str },
    #[error("{0}; write for example 30m or 1h")]
    Duration(#[from] ParseDurationError),
    #[error("must be at least 1s, or 0 to save once")]
    ShortInterval,
    #[error("{}", cause(.0))]
    Path(#[from] std::io::Error),
    #[error("name a key, such as consul-snapshot/lock")]
    EmptyKey,
}

fn unexpected(text: &str, expectation: &'static str) -> ValueError {
    ValueError::Unexpected { text: text.to_owned(), expectation }
}

struct Value {
    text: String,
    /// Where the value was set: the flag, or the file and key.
    origin: String,
}

/// The values from the command line and from files, by the name of their flag.
#[derive(Default)]
pub(super) struct RawSettings {
    values: BTreeMap<&'static str, Value>,
    pub(super) warnings: Vec<String>,
}

impl RawSettings {
    pub(super) fn read(matches: &ArgMatches) -> Result<Self, SettingsError> {
        if let Some(flag) = CLOUD_FLAGS.iter().find(|flag| matches.contains_id(flag)) {
            return Err(SettingsError::Cloud(format!("-{flag}")));
        }

        let mut given = Self::default();
        let paths = [flag_values(matches, "config-dir"), flag_values(matches, "config-file")].concat();
        let blocks = config_file::blocks(&paths, &mut given.warnings)?;
        if blocks.is_empty() && !paths.is_empty() {
            return Err(SettingsError::NoBlock);
        }
        let added: Vec<_> = blocks.into_iter().map(|block| given.add(block)).collect();

        for &(flag, _) in KEYS {
            let switch = || matches.try_get_one::<bool>(flag).ok().flatten().map(bool::to_string);
            if let Some(text) = flag_values(matches, flag).pop().or_else(switch).filter(|text| !text.is_empty()) {
                given.values.insert(flag, Value { text, origin: format!("-{flag}") });
            }
        }

        // Before any error is returned, so that the error is printed as JSON too.
        if given.text("log-json").as_deref() == Some("true") {
            console::use_json();
        }
        added.into_iter().collect::<Result<(), _>>()?;
        if let Some(Value { origin, .. }) = given.values.get("local-scratch-path") {
            given.warnings.push(format!("{origin} is ignored: a snapshot is written in the directory that keeps it"));
        }
        Ok(given)
    }

    /// Adds every valid key of the block, and returns the first error.
    fn add(&mut self, block: config_file::Block) -> Result<(), SettingsError> {
        let mut values = BTreeMap::new();
        let mut errors = Vec::new();
        for (key, text) in block.values.into_iter().filter(|(key, _)| !IGNORED_KEYS.contains(&key.as_str())) {
            let origin = format!("{}: snapshot_agent.{key}", block.file);
            match KEYS.iter().find(|(_, known)| *known == key) {
                Some((flag, _)) if values.contains_key(flag) => errors.push(SettingsError::Repeated(origin)),
                Some(&(flag, _)) => {
                    values.insert(flag, Value { text, origin });
                }
                None if key.split('.').any(|part| CLOUD_BLOCKS.contains(&part)) => {
                    errors.push(SettingsError::Cloud(origin));
                }
                None if key.starts_with("login.") => errors.push(SettingsError::Login(origin)),
                None => errors.push(SettingsError::Unknown(origin)),
            }
        }
        self.values.append(&mut values);
        errors.into_iter().next().map_or(Ok(()), Err)
    }

    pub(super) fn text(&self, flag: &str) -> Option<String> {
        self.values.get(flag).map(|value| value.text.clone())
    }

    fn get<T>(&self, flag: &str, default: &str, parse: fn(&str) -> Result<T, ValueError>) -> Result<T, SettingsError> {
        let value = self.values.get(flag);
        parse(value.map_or(default, |value| &value.text)).map_err(|problem| {
            let origin = value.map_or_else(|| format!("-{flag}"), |value| value.origin.clone());
            SettingsError::Value { origin, problem }
        })
    }
}

impl Settings {
    pub(super) fn new(given: &RawSettings) -> Result<Self, SettingsError> {
        let level = given.get("log-level", "info", |name| {
            LogLevel::named(name).ok_or_else(|| unexpected(name, "not trace, debug, info, warn or error"))
        })?;
        let facility = given.get("syslog-facility", "LOCAL0", |name| {
            Syslog::named(name).ok_or_else(|| unexpected(name, "not a syslog facility, such as LOCAL0 or DAEMON"))
        })?;
        let syslog = given.get("syslog", "false", boolean)?.then_some(facility);
        let json = given.get("log-json", "false", boolean)?;
        Ok(Self {
            interval: given.get("interval", "1h", interval)?,
            path: given.get("local-path", ".", directory)?,
            retain: given.get("retain", "30", number)?,
            stale: given.get("stale", "false", boolean)?,
            lock_key: given.get("lock-key", lictor_api::conditions::BackupSchedule::KEY, key)?,
            max_failures: given.get("max-failures", "3", number)?,
            service: given.text("service").unwrap_or_else(|| "consul-snapshot".to_owned()),
            deregister_after: given.get("deregister-after", "0", duration)?,
            log: LogConfig { level, json, file: None, rotation: Rotation::default(), syslog },
        })
    }
}

fn boolean(text: &str) -> Result<bool, ValueError> {
    text.parse().map_err(|_invalid| unexpected(text, "neither true nor false"))
}

fn number(text: &str) -> Result<usize, ValueError> {
    text.parse().map_err(|_invalid| unexpected(text, "not a whole number of at least 0"))
}

fn duration(text: &str) -> Result<Duration, ValueError> {
    Ok(parse_duration(text)?)
}

fn interval(text: &str) -> Result<Duration, ValueError> {
    match duration(text)? {
        short if !short.is_zero() && short.as_secs() == 0 => Err(ValueError::ShortInterval),
        interval => Ok(interval),
    }
}

fn directory(text: &str) -> Result<PathBuf, ValueError> {
    // Without a trailing slash, since the path is part of the service's ID.
    Ok(std::path::absolute(text)?.components().collect())
}

fn key(text: &str) -> Result<String, ValueError> {
    match text.trim_start_matches('/') {
        "" => Err(ValueError::EmptyKey),
        key => Ok(key.to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(config: &str, flags: &[&str]) -> Result<Settings, String> {
        let path = tempfile::NamedTempFile::with_suffix(".hcl").unwrap().into_temp_path();
        std::fs::write(&path, config).unwrap();
        let file = format!("--config-file={}", path.display());
        let matches = arguments(Command::new("agent")).get_matches_from([&["agent", &file], flags].concat());
        let settings = RawSettings::read(&matches).and_then(|given| Settings::new(&given));
        settings.map_err(|error| error.to_string())
    }

    #[test]
    fn flags_take_precedence_over_the_block_and_that_over_defaults() {
        let config = r#"{"server": true, "snapshot_agent": {"token": "", "login": {"auth_method": "", "meta": {}},
            "snapshot": {"interval": "5m", "retain": 7, "stale": true},
            "backup_destinations": {"local_storage": [{"path": "/b/"}],
                "aws_storage": [{"s3_bucket": "", "s3_key_prefix": "consul-snapshot", "s3_force_path_style": false}]}}}"#;
        let settings = read(config, &["--retain=2", "--stale=false"]).unwrap();
        assert_eq!((settings.interval.as_secs(), settings.retain, settings.stale), (300, 2, false));
        assert_eq!((settings.path.to_str(), settings.lock_key.as_str()), (Some("/b"), "consul-snapshot/lock"));
    }

    #[test]
    fn a_refusal_names_the_key_and_never_a_secret() {
        for (block, expected) in [
            (r#"aws_storage { secret_access_key = "hidden" }"#, "aws_storage.secret_access_key: cloud storage is not"),
            (r#"backup_destinations { google_storage = [{bucket = "b"}] }"#, "bucket: cloud storage is not"),
            (r#"login { bearer_token = "hidden" }"#, "login.bearer_token: logging in is not supported"),
            (r#"backup_destinations { local_storage = [{path = "a"}, {path = "b"}] }"#, "path has several values"),
            ("snapshot { retian = 3 }", "snapshot_agent.snapshot.retian is unknown"),
            (r#"snapshot { interval = "1ms" }"#, "snapshot.interval: must be at least 1s"),
            ("snapshot { retain = -1 }", "snapshot.retain: \"-1\" is not a whole number"),
        ] {
            let error = read(&format!("snapshot_agent {{ {block} }}"), &[]).unwrap_err();
            assert!(error.contains(expected) && !error.contains("hidden"), "{error}");
        }
        assert!(read("server = true", &[]).unwrap_err().starts_with("no configuration file has"));
    }
}
