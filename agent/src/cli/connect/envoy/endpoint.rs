//! Where and how Envoy reaches the agent's gRPC port.

use super::{Error, setting};
use crate::cli::client::{Client, ClientError, Options};
use crate::cli::os;
use crate::cli::verb::{CommandError, Environment};
use clap::ArgMatches;
use lictor_api::acl::digest;
use lictor_base::cause::cause;
use lictor_runtime::tls::files_below;
use serde_json::{Value, json};
use std::net::{IpAddr, SocketAddr, TcpStream, ToSocketAddrs as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The address and TLS settings of the agent's xDS server, in Envoy's JSON.
pub(super) struct Xds {
    pub(super) address: Value,
    /// A `CommonTlsContext`.
    pub(super) tls: Option<Value>,
}

/// Timeout of the test connection to the gRPC port before Envoy starts.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

impl Xds {
    pub(super) fn find(
        matches: &ArgMatches,
        environment: &Environment,
        client: &Client,
        options: &Options,
    ) -> Result<Self, CommandError> {
        let mut own: Vec<PathBuf> =
            setting(matches, environment, "grpc-ca-file", "CONSUL_GRPC_CACERT").into_iter().map(Into::into).collect();
        if let Some(path) = setting(matches, environment, "grpc-ca-path", "CONSUL_GRPC_CAPATH") {
            own.extend(files_below(Path::new(&path)).map_err(|source| Error::File { path, source })?);
        }
        let authorities = if own.is_empty() { options.ca_files() } else { &own };
        let url = grpc_url(matches, environment, client, !authorities.is_empty(), !own.is_empty())?;
        let (address, is_encrypted) = match url.split_once("://") {
            Some(("unix", path)) => (json!({"pipe": {"path": path}}), !own.is_empty()),
            Some((scheme, address)) => (socket(resolve(address)?), scheme.eq_ignore_ascii_case("https")),
            None => (socket(resolve(&url)?), false),
        };
        let tls = if is_encrypted { Some(tls(authorities, options)?) } else { None };
        Ok(Self { address, tls })
    }

    /// A warning if the gRPC port is unreachable, since Envoy would wait for it silently.
    pub(super) fn warning(&self) -> Option<String> {
        let socket = &self.address["socket_address"];
        let port = u16::try_from(socket["port_value"].as_u64()?).ok()?;
        let address = SocketAddr::new(socket["address"].as_str()?.parse().ok()?, port);
        let error = TcpStream::connect_timeout(&address, CONNECT_TIMEOUT).err()?;
        Some(format!(
            "Warning: the agent's gRPC port {address} cannot be reached ({}), and Envoy will wait for it; set \
             ports.grpc in the agent's configuration, or correct -grpc-addr",
            cause(&error)
        ))
    }
}

/// The agent's gRPC URL: `-grpc-addr`, or else a port that the agent reports, preferring TLS if it can be verified.
pub(in crate::cli::connect) fn grpc_url(
    matches: &ArgMatches,
    environment: &Environment,
    client: &Client,
    has_authority: bool,
    wants_tls: bool,
) -> Result<String, CommandError> {
    if let Some(url) = setting(matches, environment, "grpc-addr", "CONSUL_GRPC_ADDR") {
        return Ok(url);
    }
    let host = client.ip().unwrap_or_else(|| [127, 0, 0, 1].into());
    let (plain, encrypted) = match client.get::<Value>("/v1/agent/self", &[]) {
        Ok(agent) => {
            let port = |name| agent["xDS"]["Ports"][name].as_u64();
            (port("Plaintext"), port("TLS"))
        }
        // A service token usually lacks `agent:read`. To protect the token, plaintext is assumed only on loopback.
        Err(ClientError::Status { status: 403, .. }) if host.is_loopback() && !wants_tls => (Some(8502), None),
        Err(ClientError::Status { status: 403, .. }) => (None, Some(8503)),
        Err(error) => return Err(CommandError::context("Error looking up the agent's gRPC port")(error)),
    };
    let host = if host.is_ipv6() { format!("[{host}]") } else { host.to_string() };
    match (plain, encrypted) {
        (_, Some(port)) if has_authority || plain.is_none() => Ok(format!("https://{host}:{port}")),
        (Some(port), _) => Ok(format!("{host}:{port}")),
        (None, _) => Err(Error::NoGrpcPort.into()),
    }
}

fn tls(authorities: &[PathBuf], options: &Options) -> Result<Value, Error> {
    if authorities.is_empty() {
        return Err(Error::NoAuthority);
    }

    // The files' contents are inlined, since Envoy may run on a machine without them.
    let read = |path: &PathBuf| {
        lictor_base::input::read_utf8(path).map_err(|source| Error::File { path: path.display().to_string(), source })
    };
    let trusted = authorities.iter().map(read).collect::<Result<Vec<_>, _>>()?.join("\n");
    let mut context = json!({
        "tls_params": {"tls_maximum_protocol_version": "TLSv1_3"},
        "validation_context": {"trusted_ca": {"inline_string": trusted}},
    });

    if let Some(name) = options.tls_name() {
        let kind = if name.parse::<IpAddr>().is_ok() { "IP_ADDRESS" } else { "DNS" };
        context["validation_context"]["match_typed_subject_alt_names"] =
            json!([{"san_type": kind, "matcher": {"exact": name}}]);
    }
    if let Some((certificate, key)) = options.identity() {
        context["tls_certificates"] = json!([{"certificate_chain": {"inline_string": read(certificate)?}, "private_key": {"inline_string": read(key)?}}]);
    }
    Ok(context)
}

pub(super) fn split(address: &str) -> Result<(&str, u16), Error> {
    let (host, port) = address.rsplit_once(':').ok_or_else(|| Error::NoPort(address.to_owned()))?;
    let invalid = |_| Error::Address { address: address.to_owned(), problem: format!("{port:?} is not a port") };
    Ok((host.trim_matches(['[', ']']), port.parse().map_err(invalid)?))
}

/// Resolves an address, since Envoy's bootstrap takes only IPs. Prefers IPv4, on which agents listen by default.
pub(super) fn resolve(address: &str) -> Result<SocketAddr, Error> {
    let (host, port) = split(address)?;
    let invalid = |problem| Error::Address { address: address.to_owned(), problem };
    let found = (if host.is_empty() { "0.0.0.0" } else { host }, port).to_socket_addrs();
    let found = found.map_err(|error| invalid(cause(&error)))?.min_by_key(SocketAddr::is_ipv6);
    found.ok_or_else(|| invalid("the host has no address".to_owned()))
}

/// The default address of the admin API. With a token it is a Unix socket, since the API reveals the token.
pub(super) fn default_admin(proxy_id: &str, token: &str) -> String {
    if token.is_empty() || !os::HAS_UNIX_SOCKETS {
        return "127.0.0.1:19000".to_owned();
    }

    // The name is truncated to fit a socket path. The hash separates the proxies of two agents that have the same ID.
    let name = proxy_id.replace(|c: char| !c.is_ascii_alphanumeric(), "-");
    let [a, b, c, d, ..] = digest(&format!("{proxy_id} {token}"));
    format!("unix:///tmp/envoy-{name:.64}-{:08x}.sock", u32::from_be_bytes([a, b, c, d]))
}

/// The admin API's address in Envoy's JSON. A Unix socket is restricted to Envoy's user.
pub(super) fn admin(address: &str) -> Result<Value, Error> {
    match address.strip_prefix("unix://") {
        Some(path) => Ok(json!({"pipe": {"path": path, "mode": 0o600}})),
        None => resolve(address).map(socket),
    }
}

pub(super) fn socket(address: SocketAddr) -> Value {
    json!({"socket_address": {"address": address.ip().to_string(), "port_value": address.port()}})
}
