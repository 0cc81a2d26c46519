//! How to reach the agent: the flags and environment variables of all client commands.

use crate::cli::args::selector;
use clap::{Arg, ArgMatches, Command};
use lictor_api::http::bridge::Connection;
use lictor_base::boolean::parse_bool;
use lictor_base::cause::cause;
use lictor_catalog::model::Secret;
use lictor_client::ClientError;
use lictor_config::dial::with_host;
use lictor_config::encoding::read_text;
use lictor_config::flags::switch;
use lictor_pki::{ServerTrust, TrustStore};
use lictor_runtime::tls;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use rustls::sign::SingleCertAndKey;
use std::net::{SocketAddr, ToSocketAddrs};
use std::path::{Path, PathBuf};
use std::sync::Arc;

const FILE_NAME_ESCAPES: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.');

/// Adds the options of every client command.
pub(crate) fn options(command: Command) -> Command {
    let text = |name: &'static str, help: &'static str| Arg::new(name).long(name).help(help).value_name("VALUE");
    command.args_override_self(true).next_help_heading("HTTP API options").args([
        text("http-addr", "Address of the agent [env: CONSUL_HTTP_ADDR] [default: http://127.0.0.1:8500]"),
        text("token", "ACL token [env: CONSUL_HTTP_TOKEN]"),
        text("token-file", "File that holds the ACL token [env: CONSUL_HTTP_TOKEN_FILE]"),
        text("ca-file", "CA certificate to trust [env: CONSUL_CACERT]"),
        text("ca-path", "Directory of CA certificates to trust [env: CONSUL_CAPATH]"),
        text("client-cert", "Client certificate [env: CONSUL_CLIENT_CERT]"),
        text("client-key", "Key of the client certificate [env: CONSUL_CLIENT_KEY]"),
        text("tls-server-name", "Name expected in the server's certificate [env: CONSUL_TLS_SERVER_NAME]"),
        text("namespace", "Only the default namespace is supported [env: CONSUL_NAMESPACE]"),
        text("partition", "Only the default partition is supported [env: CONSUL_PARTITION]"),
    ])
}

/// Adds the options of commands that read the catalog.
pub(crate) fn server_options(command: Command) -> Command {
    leader_options(command).arg(switch("stale", "Let any server respond, not only the leader"))
}

/// Adds the options of commands that query the servers but cannot use a stale response.
pub(crate) fn leader_options(command: Command) -> Command {
    options(command).arg(selector("datacenter", "NAME", "Datacenter to query; the agent's own if not given"))
}

/// How to reach the agent, from flags and environment.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Options {
    /// `http://host:port`, with an optional path prefix and no slash at the end.
    pub(super) base: String,
    /// The servers to fail over between, beginning with `base`.
    pub(super) servers: Vec<reqwest::Url>,
    pub(super) unix: Option<PathBuf>,
    pub(super) token: Secret,
    pub(super) token_file: Option<PathBuf>,
    pub(super) user: Option<(String, Secret)>,
    pub(super) ca_files: Vec<PathBuf>,
    pub(super) identity: Option<(PathBuf, PathBuf)>,
    pub(super) tls_name: Option<String>,
    pub(super) verify: bool,
    /// Parameters of every request.
    pub(super) query: Vec<(&'static str, String)>,
    /// Warnings about settings that are ignored.
    pub(crate) warnings: Vec<String>,
}

impl Options {
    pub(crate) fn lacks_token(&self) -> bool {
        self.token().is_empty()
    }

    /// Reads the options from flags and from the variables that `env` looks up. `LICTOR_X` overrides `CONSUL_X`.
    pub(crate) fn read(matches: &ArgMatches, env: &dyn Fn(&str) -> Option<String>) -> Result<Self, ClientError> {
        let given = |flag: &str| matches.try_get_one::<String>(flag).ok().flatten().cloned();
        Self::resolve(&given, matches.try_get_one::<bool>("stale").ok().flatten() == Some(&true), env)
    }

    /// As [`Options::read`], but ignores every token: that of an earlier login may have ended, or its file may be gone.
    pub(crate) fn without_token(
        matches: &ArgMatches,
        env: &dyn Fn(&str) -> Option<String>,
    ) -> Result<Self, ClientError> {
        let given =
            |flag: &str| matches.try_get_one::<String>(flag).ok()?.filter(|_value| !flag.starts_with("token")).cloned();
        Self::resolve(&given, false, &|name| if name.contains("_HTTP_TOKEN") { None } else { env(name) })
    }

    /// The file for the token of a person's login at this agent. No command reads it unless it is named.
    pub(crate) fn login_file(&self) -> Option<PathBuf> {
        let name = utf8_percent_encode(&self.address(), FILE_NAME_ESCAPES).to_string();
        Some(login_directory()?.join(name))
    }

    /// Whether the token is in a file that [`Self::login_file`] has named.
    pub(super) fn has_login_file(&self) -> bool {
        self.token_file
            .as_ref()
            .is_some_and(|file| login_directory().is_some_and(|directory| file.starts_with(directory)))
    }

    /// As [`Options::read`]; `given` looks up the value of a flag.
    pub(crate) fn resolve(
        given: &dyn Fn(&str) -> Option<String>,
        stale: bool,
        env: &dyn Fn(&str) -> Option<String>,
    ) -> Result<Self, ClientError> {
        let flag_or_variable =
            |flag: &str, name: &str| given(flag).filter(|text| !text.is_empty()).or_else(|| variable(env, name));
        let mut warnings = Vec::new();
        let tls = boolean(env, "HTTP_SSL", &mut warnings).unwrap_or(false);
        let verify = boolean(env, "HTTP_SSL_VERIFY", &mut warnings).unwrap_or(true);

        let mut options = Self { verify, warnings, ..Self::default() };
        let address = flag_or_variable("http-addr", "HTTP_ADDR").unwrap_or_else(|| "127.0.0.1:8500".to_owned());
        options.set_address(&address, tls)?;

        options.token = flag_or_variable("token", "HTTP_TOKEN").unwrap_or_default().into();
        // As in Consul, both flags take precedence over both variables.
        let has_flag = |flag| given(flag).is_some_and(|text| !text.is_empty());
        if let Some(path) = flag_or_variable("token-file", "HTTP_TOKEN_FILE")
            && (has_flag("token-file") || !has_flag("token"))
        {
            let secret = read_token("-token-file", options.token_file.insert(PathBuf::from(&path)))?;
            if !secret.is_empty() {
                options.token = secret.into();
            } else if options.lacks_token() {
                options.warnings.push(format!("the token file {path} is ignored, since it is empty"));
            }
        }
        options.user = variable(env, "HTTP_AUTH").map(|text| match text.split_once(':') {
            Some((user, password)) => (user.to_owned(), password.to_owned().into()),
            None => (text, Secret::default()),
        });

        options.ca_files.extend(flag_or_variable("ca-file", "CACERT").map(PathBuf::from));
        if let Some(path) = flag_or_variable("ca-path", "CAPATH") {
            let path = PathBuf::from(path);
            options.ca_files.extend(tls::files_below(&path).map_err(|error| unreadable("-ca-path", &path, &error))?);
        }
        options.identity =
            match (flag_or_variable("client-cert", "CLIENT_CERT"), flag_or_variable("client-key", "CLIENT_KEY")) {
                (Some(certificate), Some(key)) => Some((certificate.into(), key.into())),
                (None, None) => None,
                _ => {
                    let problem = "a client certificate needs -client-cert and -client-key".to_owned();
                    return Err(ClientError::Option { option: "-client-cert", problem });
                }
            };
        options.tls_name = flag_or_variable("tls-server-name", "TLS_SERVER_NAME").map(without_port);
        if !has_flag("http-addr") && options.tls_name.is_none() {
            options.servers = super::failover::servers(&env("LICTOR_SERVERS").unwrap_or_default(), &options.base);
        }

        options.query.extend(given("datacenter").map(|dc| ("dc", dc)));
        if stale {
            options.query.push(("stale", String::new()));
        }
        options.query.extend(flag_or_variable("namespace", "NAMESPACE").map(|name| ("ns", name)));
        options.query.extend(flag_or_variable("partition", "PARTITION").map(|name| ("partition", name)));
        Ok(options)
    }

    /// The agent's host, if it was given by a name other than `localhost`.
    pub(crate) fn remote_name(&self) -> Option<String> {
        reqwest::Url::parse(&self.base).ok()?.domain().filter(|name| *name != "localhost").map(str::to_owned)
    }

    pub(crate) fn token(&self) -> &str {
        self.token.reveal()
    }

    pub(crate) fn ca_files(&self) -> &[PathBuf] {
        &self.ca_files
    }

    /// The files of the client certificate and its key.
    pub(crate) const fn identity(&self) -> Option<&(PathBuf, PathBuf)> {
        self.identity.as_ref()
    }

    pub(crate) fn tls_name(&self) -> Option<&str> {
        self.tls_name.as_deref()
    }

    /// Uses this token unless one was given.
    pub(crate) fn default_token(&mut self, token: &str) {
        if self.lacks_token() {
            self.token = token.to_owned().into();
        }
    }

    pub(crate) fn set_address(&mut self, address: &str, tls: bool) -> Result<(), ClientError> {
        self.servers.clear();
        if let Some(path) = address.strip_prefix("unix://") {
            self.unix = Some(PathBuf::from(path));
            self.base = "http://localhost".to_owned();
            return Ok(());
        }

        self.unix = None;
        let address = &*with_host(address);
        let base = match address.split_once("://") {
            Some(("http" | "https", _)) => address.to_owned(),
            Some((scheme, _)) => {
                let problem = format!("{scheme}:// is unknown; use host:port, http://, https:// or unix:///path");
                return Err(ClientError::Option { option: "-http-addr", problem });
            }
            None => format!("{}://{address}", if tls { "https" } else { "http" }),
        };
        if let Err(error) = reqwest::Url::parse(&base) {
            let address = lictor_base::redact::url(address);
            let problem = format!("{address:?}: {error}; use host:port, http://, https:// or unix:///path");
            return Err(ClientError::Option { option: "-http-addr", problem });
        }

        self.base = base.trim_end_matches('/').to_owned();
        Ok(())
    }

    /// Converts the options into a `Connection` with their token and certificates, for servers that connect to
    /// `addresses` by themselves.
    pub(crate) fn into_connection(mut self, addresses: &[String]) -> Result<Connection, ClientError> {
        let pem = |option, path: &PathBuf| {
            read_file(option, path).map(|pem| String::from_utf8_lossy(&pem).into_owned() + "\n")
        };
        let identity = self
            .identity
            .iter()
            .flat_map(|(certificate, key)| [pem("-client-cert", certificate), pem("-client-key", key)]);
        Ok(Connection {
            identity: identity.collect::<Result<_, _>>()?,
            ca: self.ca_files.iter().map(|path| pem("-ca-file", path)).collect::<Result<_, _>>()?,
            addresses: addresses
                .iter()
                .map(|address| self.set_address(address, false).map(|()| self.base.clone()))
                .collect::<Result<_, _>>()?,
            server_name: self.tls_name.unwrap_or_default(),
            token: self.token.reveal().to_owned(),
            index: 0,
        })
    }

    /// Reads the files for TLS.
    pub(super) fn tls(&self) -> Result<rustls::ClientConfig, ClientError> {
        let mut trusted = Vec::new();
        for path in &self.ca_files {
            trusted.extend(lictor_pki::certificates(&read_file("-ca-file", path)?));
        }
        if let Some(path) = self.ca_files.first()
            && trusted.is_empty()
            && self.verify
            && self.base.starts_with("https://")
        {
            let problem = format!("{} holds no certificate in PEM form, or a damaged one", path.display());
            return Err(ClientError::Option { option: "-ca-file", problem });
        }

        let trust = match (self.verify, self.ca_files.is_empty()) {
            (false, _) => ServerTrust::Anyone,
            (true, true) => ServerTrust::System,
            (true, false) => ServerTrust::Named(TrustStore::new(&trusted)),
        };
        let identity = self.identity.as_ref().map(tls::identity).transpose();
        let identity =
            identity.map_err(|error| ClientError::Option { option: "-client-cert", problem: error.to_string() })?;
        Ok(lictor_pki::client::config(
            trust,
            identity.map(|key| Arc::new(SingleCertAndKey::from(key))),
            lictor_pki::client::HTTP,
        ))
    }

    /// The address as shown in messages.
    pub(super) fn address(&self) -> String {
        match &self.unix {
            Some(path) => format!("unix://{}", path.display()),
            None => lictor_base::redact::url(&self.base),
        }
    }
}

fn login_directory() -> Option<PathBuf> {
    Some(std::env::home_dir()?.join(".lictor").join("logins"))
}

/// Removes the port from a TLS server name written as `host:port`.
fn without_port(name: String) -> String {
    match name.rsplit_once(':') {
        Some((host, port)) if port.parse::<u16>().is_ok() && (!host.contains(':') || host.ends_with(']')) => {
            host.to_owned()
        }
        _ => name,
    }
}

pub(crate) fn read_token(option: &'static str, path: &Path) -> Result<String, ClientError> {
    let token = read_text(path).map_err(|error| unreadable(option, path, &error))?.trim().to_owned();
    let problem = format!("{} must hold only the token, on one line", path.display());
    (!token.contains(['\r', '\n', '\0'])).then_some(token).ok_or(ClientError::Option { option, problem })
}

fn variable(env: &dyn Fn(&str) -> Option<String>, name: &str) -> Option<String> {
    ["LICTOR", "CONSUL"].iter().find_map(|prefix| env(&format!("{prefix}_{name}")).filter(|value| !value.is_empty()))
}

fn boolean(env: &dyn Fn(&str) -> Option<String>, name: &str, warnings: &mut Vec<String>) -> Option<bool> {
    let word = variable(env, name)?;
    let value = parse_bool(&word);
    if value.is_none() {
        warnings.push(format!("CONSUL_{name}={word} is ignored: write true or false"));
    }
    value
}

fn read_file(option: &'static str, path: &Path) -> Result<Vec<u8>, ClientError> {
    lictor_base::input::read_file(path).map_err(|error| unreadable(option, path, &error))
}

fn unreadable(option: &'static str, path: &Path, error: &std::io::Error) -> ClientError {
    ClientError::Option { option, problem: format!("cannot read {}: {}", path.display(), cause(error)) }
}

/// With `-tls-server-name`, the base URL contains that name, which resolves to the address that was given.
pub(super) struct NameOverride {
    pub(super) base: String,
    pub(super) name: String,
    pub(super) addresses: Vec<SocketAddr>,
}

/// The name and address for `-tls-server-name`; `None` unless that is set and HTTPS is used.
pub(super) fn name_override(options: &Options) -> Result<Option<NameOverride>, ClientError> {
    let (Some(name), Some(rest)) = (&options.tls_name, options.base.strip_prefix("https://")) else { return Ok(None) };
    let (authority, prefix) = rest.split_once('/').map_or((rest, ""), |(authority, prefix)| (authority, prefix));
    let has_port = authority.rsplit_once(':').is_some_and(|(_, port)| port.parse::<u16>().is_ok());
    let target = if has_port { authority.to_owned() } else { format!("{authority}:443") };
    let unreachable =
        |error: std::io::Error| ClientError::Unreachable { address: options.address(), cause: cause(&error) };
    let addresses: Vec<SocketAddr> = target.to_socket_addrs().map_err(unreachable)?.collect();
    let port = target.rsplit_once(':').map_or("443", |(_, port)| port);
    let base = format!("https://{name}:{port}/{prefix}");
    Ok(Some(NameOverride { base: base.trim_end_matches('/').to_owned(), name: name.clone(), addresses }))
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    pub(in crate::cli::client) fn options_of(argv: &[&str], env: &[(&str, &str)]) -> Result<Options, ClientError> {
        let argv = argv.iter().map(|word| (*word).to_owned());
        let matches = server_options(Command::new("x").no_binary_name(true)).try_get_matches_from(argv).expect("flags");
        let look_up = |name: &str| env.iter().find(|(key, _)| *key == name).map(|(_, value)| (*value).to_owned());
        Options::read(&matches, &look_up)
    }

    #[track_caller]
    fn check_base(argv: &[&str], env: &[(&str, &str)], expected: &str) {
        assert_eq!(options_of(argv, env).expect("options").address(), expected, "{argv:?} {env:?}");
    }

    #[test]
    fn the_token_of_a_flag_takes_precedence_over_the_file_of_a_variable() {
        assert_eq!(
            options_of(&["--token=narrow"], &[("CONSUL_HTTP_TOKEN_FILE", "/absent")]).expect("options").token(),
            "narrow"
        );
    }

    #[test]
    fn addresses_come_from_flags_then_environment() {
        check_base(&[], &[], "http://127.0.0.1:8500");
        check_base(&["--http-addr=:8501"], &[], "http://127.0.0.1:8501");
        check_base(&[], &[("CONSUL_HTTP_ADDR", "10.0.0.1:80")], "http://10.0.0.1:80");
        check_base(&[], &[("CONSUL_HTTP_ADDR", "a:1"), ("LICTOR_HTTP_ADDR", "b:2")], "http://b:2");
        check_base(&["--http-addr=https://c/prefix/"], &[("CONSUL_HTTP_ADDR", "a:1")], "https://c/prefix");
        check_base(&[], &[("CONSUL_HTTP_ADDR", "a:1"), ("CONSUL_HTTP_SSL", "true")], "https://a:1");
        check_base(&[], &[("CONSUL_HTTP_ADDR", "unix:///run/c.sock")], "unix:///run/c.sock");
        let error = options_of(&["--http-addr=tcp://x"], &[]).expect_err("scheme").to_string();
        assert!(error.starts_with("-http-addr: tcp:// is unknown"), "{error}");
        let error = options_of(&["--http-addr=127.0.0.1:x"], &[]).expect_err("port").to_string();
        assert_eq!(
            error,
            "-http-addr: \"127.0.0.1:x\": invalid port number; use host:port, http://, https:// or unix:///path"
        );
    }

    #[test]
    fn a_ca_file_without_a_certificate_does_not_mean_the_system() {
        let tls = |address: &str| options_of(&[address, "--ca-file=/dev/null"], &[]).expect("options").tls().map(drop);
        let error = tls("--http-addr=https://a:1").expect_err("no CA").to_string();
        assert!(error.starts_with("-ca-file: /dev/null holds no certificate"), "{error}");
        assert!(tls("--http-addr=a:1").is_ok());
    }

    #[test]
    fn everything_else_has_a_variable_too() {
        let env = [
            ("CONSUL_HTTP_TOKEN", "t"),
            ("CONSUL_HTTP_AUTH", "u:p:q"),
            ("CONSUL_HTTP_SSL_VERIFY", "false"),
            ("CONSUL_CACERT", "/ca"),
            ("CONSUL_CLIENT_CERT", "/c"),
            ("CONSUL_CLIENT_KEY", "/k"),
            ("CONSUL_TLS_SERVER_NAME", "n:8501"),
            ("CONSUL_NAMESPACE", "ns1"),
            ("CONSUL_PARTITION", "p1"),
        ];
        let options = options_of(&["--stale", "--datacenter=dc2"], &env).expect("options");
        assert_eq!(options.token(), "t");
        assert_eq!(options.user, Some(("u".to_owned(), "p:q".to_owned().into())));
        assert!(!options.verify);
        assert_eq!(options.ca_files, [PathBuf::from("/ca")]);
        assert_eq!(options.identity, Some(("/c".into(), "/k".into())));
        assert_eq!(options.tls_name.as_deref(), Some("n"));
        let query: Vec<String> = options.query.iter().map(|(key, value)| format!("{key}={value}")).collect();
        assert_eq!(query, ["dc=dc2", "stale=", "ns=ns1", "partition=p1"]);
        assert!(options_of(&["--token-file=/nowhere/at/all"], &[]).is_err());
        assert!(options_of(&["--client-cert=/c"], &[]).is_err());
        let options = options_of(&[], &[("CONSUL_HTTP_SSL", "no")]).expect("options");
        assert_eq!(options.address(), "http://127.0.0.1:8500");
        assert_eq!(options.warnings, ["CONSUL_HTTP_SSL=no is ignored: write true or false"]);
    }

    #[test]
    fn a_token_file_may_be_as_powershell_writes_it() {
        let path = tempfile::NamedTempFile::new().unwrap().into_temp_path();
        for saved in [&b"ab\n"[..], b"\xef\xbb\xbfab\r\n", b"\xff\xfea\0b\0\r\0\n\0"] {
            std::fs::write(&path, saved).unwrap();
            assert_eq!(read_token("-token-file", &path).unwrap(), "ab");
        }
        std::fs::write(&path, "\r\n").unwrap();
        let options = options_of(&[&format!("--token-file={}", path.display())], &[]).unwrap();
        assert!(options.warnings.concat().ends_with("since it is empty"), "{:?}", options.warnings);
    }
}
