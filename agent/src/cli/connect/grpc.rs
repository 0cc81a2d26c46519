//! `connect grpc-bootstrap`: the file with which gRPC clients resolve `xds:///` targets at an agent.

use super::envoy::{grpc_url, setting};
use crate::cli::args::text;
use crate::cli::client::{self, Client, Options};
use crate::cli::verb::{CommandError, Environment, Output};
use clap::{ArgMatches, Command};
use lictor_base::cause::cause;
use serde_json::{Value, json};
use std::path::{Path, PathBuf};

#[derive(Debug, thiserror::Error)]
enum Error {
    #[error(
        "The agent's gRPC port uses TLS, and gRPC takes one file of CAs; name it with -grpc-ca-file or CONSUL_GRPC_CACERT"
    )]
    Authority,
    #[error("Invalid gRPC address {0:?}; give -grpc-addr as HOST:PORT, https://HOST:PORT or unix:///PATH")]
    Address(String),
    #[error("Error finding {path}: {}; give an absolute path", cause(.source))]
    Path { path: PathBuf, source: std::io::Error },
}

pub(super) fn arguments(command: Command) -> Command {
    client::options(command.args([
        text(
            "grpc-addr",
            "ADDRESS",
            "The agent's gRPC port: HOST:PORT, https://… or, for Go, unix://… [env: CONSUL_GRPC_ADDR]",
        ),
        text("grpc-ca-file", "FILE", "CA certificate for gRPC [env: CONSUL_GRPC_CACERT] [default: -ca-file]"),
    ]))
}

pub(super) fn run(matches: &ArgMatches, environment: &Environment) -> Result<Output, CommandError> {
    let options = environment.client_options(matches)?;
    let own = setting(matches, environment, "grpc-ca-file", "CONSUL_GRPC_CACERT").map(PathBuf::from);
    let authorities = if own.is_some() { own.as_slice() } else { options.ca_files() };
    if let Some(name) = options.remote_name()
        && setting(matches, environment, "grpc-addr", "CONSUL_GRPC_ADDR").is_none()
    {
        return Err(CommandError::Usage(format!(
            "Give the agent's gRPC port too, as in -grpc-addr=https://{name}:8503"
        )));
    }

    let mut url =
        grpc_url(matches, environment, &Client::new(options.clone())?, !authorities.is_empty(), own.is_some())?;
    if own.is_some() && !url.contains("://") {
        url.insert_str(0, "https://");
    }
    let server = server(&url, authorities, &options).map_err(CommandError::usage)?;

    let mut node = json!({"id": "grpc-client"});
    if !options.token().is_empty() {
        // A bootstrap file cannot set a header, so the token goes into the node's metadata.
        node["metadata"] = json!({"token": options.token()});
    }
    Ok(Output::line(format!("{:#}", json!({"xds_servers": [server], "node": node}))))
}

fn server(url: &str, authorities: &[PathBuf], options: &Options) -> Result<Value, Error> {
    let (scheme, address) = url.split_once("://").unwrap_or(("http", url));
    let has_port = address.rsplit_once(':').is_some_and(|(_, port)| port.parse::<u16>().is_ok());
    let (uri, credentials) = match &*scheme.to_ascii_lowercase() {
        "unix" => (format!("unix://{}", absolute(Path::new(address))?), json!({"type": "insecure"})),
        "http" if has_port => (address.to_owned(), json!({"type": "insecure"})),
        "https" if has_port => (address.to_owned(), json!({"type": "tls", "config": tls(authorities, options)?})),
        _ => return Err(Error::Address(url.to_owned())),
    };
    Ok(json!({"server_uri": uri, "channel_creds": [credentials], "server_features": ["xds_v3"]}))
}

fn tls(authorities: &[PathBuf], options: &Options) -> Result<Value, Error> {
    let [authority] = authorities else { return Err(Error::Authority) };
    let mut config = json!({"ca_certificate_file": absolute(authority)?});
    if let Some((certificate, key)) = options.identity() {
        config["certificate_file"] = absolute(certificate)?.into();
        config["private_key_file"] = absolute(key)?.into();
    }
    Ok(config)
}

/// Makes a path absolute, since the gRPC client may run in another directory.
fn absolute(path: &Path) -> Result<String, Error> {
    let absolute = std::path::absolute(path).map_err(|source| Error::Path { path: path.to_owned(), source })?;
    Ok(absolute.display().to_string())
}
