//! `connect proxy`: the sidecar's proxy, with Consul's flags.

use super::envoy::{setting, sidecar_of};
use crate::cli::args::{flag_value, flag_values, is_on, text, texts};
use crate::cli::sidecar::{self, Flags};
use crate::cli::verb::{CommandError, Environment, Output};
use crate::cli::{client, os};
use clap::{ArgMatches, Command};
use lictor_catalog::mesh::{Proxy, Upstream};
use lictor_config::flags::switch;
use lictor_mesh::Registration;
use lictor_runtime::telemetry::log;
use lictor_sidecar::{Definition, MeshProxy, ServiceOptions, Settings, Sidecar};
use serde_json::{Map, json};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::time::Duration;

const KIND: &str = "connect-proxy";
/// At shutdown, how long a registered proxy drains, and how long any proxy waits for requests in progress.
const DRAIN: Duration = Duration::from_secs(2);
/// The flags that configure a proxy without an existing registration. They are ignored with one.
const DESCRIPTION_FLAGS: [&str; 5] = ["service", "upstream", "listen", "service-addr", "register-id"];
const EXAMPLE: &str = "Examples:\n  lictor connect proxy -sidecar-for web\n  \
    lictor connect proxy -service web -upstream db:5432";

pub(super) fn arguments(command: Command) -> Command {
    let command = command.args([
        text(
            "sidecar-for",
            "ID",
            "Run as the registered sidecar proxy of this local service [env: CONNECT_SIDECAR_FOR]",
        ),
        text("proxy-id", "ID", "Run as the proxy registered with this service ID [env: CONNECT_PROXY_ID]"),
        text("service", "NAME", "Act as this service, configured by the following flags"),
        texts(
            "upstream",
            "NAME:[IP:]PORT",
            "Forward a local port to a service, or to the prepared query NAME.query (repeatable)",
        ),
        text("listen", "[IP]:PORT", "Address for connections from other proxies"),
        text("service-addr", "HOST:PORT", "Address of the service, for -listen"),
        switch("register", "Register the proxy with the agent while it runs"),
        text("register-id", "SUFFIX", "Register it as NAME-proxy-SUFFIX"),
        text("log-level", "LEVEL", "trace, debug, info, warn or error [default: info]"),
        switch("log-json", "Log as JSON"),
        text("pprof-addr", "ADDRESS", "Ignored").hide(true),
    ]);
    client::server_options(command.args(sidecar::proxy_flags())).after_help(EXAMPLE)
}

pub(super) fn run(matches: &ArgMatches, environment: &Environment) -> Result<Output, CommandError> {
    os::require_unix("connect proxy")?;
    let flags = Flags { matches, env: |_| None };
    let settings = flags.proxy_settings()?;
    let log_config = flags.log()?;

    let given = |flag, variable| setting(matches, environment, flag, variable);
    let proxy_id = given("proxy-id", "CONNECT_PROXY_ID");
    let sidecar_for = given("sidecar-for", "CONNECT_SIDECAR_FOR");
    let is_registered = proxy_id.is_some() || sidecar_for.is_some();
    if is_on(matches, "register") && (is_registered || flag_value(matches, "listen").is_none()) {
        return Err(CommandError::usage("-register may only be specified with -service and -listen"));
    }

    let client = environment.client(matches)?;
    let (mesh, service) = match (proxy_id, sidecar_for) {
        (Some(id), _) => (MeshProxy::Registered(id), None),
        (None, Some(service)) => (MeshProxy::Registered(sidecar_of(&client, service)?), None),
        (None, None) => described(matches, settings.metrics)?,
    };

    let _log = log::start_on_stderr(&log_config).map_err(CommandError::refused)?;
    for flag in DESCRIPTION_FLAGS.iter().filter(|flag| is_registered && matches.contains_id(flag)) {
        tracing::warn!("-{flag} is ignored: the proxy's registration configures it");
    }

    // The proxy prefers no zone, like Envoy in this mesh.
    let settings = Settings {
        mesh: Some(mesh),
        service,
        timers: flags.timers(None)?,
        drain: DRAIN,
        zone: Some(String::new()),
        ..settings
    };
    sidecar::run_with(&Sidecar::new(settings)?, &client, None)
}

/// The proxy that `-service` and the related flags describe, and the definition to register for it, if any.
fn described(
    matches: &ArgMatches,
    metrics: Option<SocketAddr>,
) -> Result<(MeshProxy, Option<Definition>), CommandError> {
    let service = flag_value(matches, "service")
        .ok_or_else(|| CommandError::usage("give -sidecar-for, -proxy-id or -service"))?;
    let upstreams = flag_values(matches, "upstream").iter().map(|text| upstream(text)).collect::<Result<_, _>>()?;
    let name = format!("{service}-proxy");
    let mut proxy = Proxy { upstreams, ..Proxy::default() };
    proxy.destination_service_name = service;

    let mut address = String::new();
    let mut port = 0;
    match (flag_value(matches, "listen"), flag_value(matches, "service-addr")) {
        (Some(listen), Some(local)) => {
            (proxy.local_service_address, proxy.local_service_port) = host_and_port("service-addr", &local)?;
            let (host, listen_port) = host_and_port("listen", &listen)?;
            let ip = bind_ip("listen", &listen, &host, Ipv4Addr::UNSPECIFIED)?;
            proxy.config.insert("bind_address".to_owned(), ip.to_string().into());
            address = if ip.is_unspecified() { String::new() } else { ip.to_string() };
            port = listen_port;
        }
        (Some(_), None) => return Err(CommandError::usage("-listen needs -service-addr, where the service is")),
        (None, _) if proxy.upstreams.is_empty() => {
            return Err(CommandError::usage("Nothing to do: give -upstream or -listen"));
        }
        (None, _) => {}
    }

    let id = flag_value(matches, "register-id").map_or_else(|| name.clone(), |suffix| format!("{name}-{suffix}"));
    if !is_on(matches, "register") {
        let kind = KIND.to_owned();
        let registration = Registration { kind, id, service: name, address, port, proxy, ..Registration::default() };
        return Ok((MeshProxy::Unregistered(Box::new(registration)), None));
    }

    let fields = Map::from_iter([("Kind".to_owned(), KIND.into()), ("Proxy".to_owned(), json!(proxy))]);
    let options = ServiceOptions {
        name: Some(name),
        id: Some(id.clone()),
        address: Some(address),
        port: Some(port),
        checks: vec!["none".to_owned()],
        metrics,
        ..ServiceOptions::default()
    };
    let definition = Definition::new(fields, &options, "").map_err(CommandError::usage)?;
    Ok((MeshProxy::Registered(id), Some(definition)))
}

fn host_and_port(flag: &str, text: &str) -> Result<(String, u16), CommandError> {
    let (host, port) = text.rsplit_once(':').unwrap_or(("", text));
    let port = port.parse().ok().filter(|port| *port != 0);
    let port =
        port.ok_or_else(|| CommandError::Usage(format!("-{flag}: {text:?} does not end in a port from 1 to 65535")))?;
    Ok((host.trim_matches(['[', ']']).to_owned(), port))
}

fn bind_ip(flag: &str, text: &str, host: &str, default: Ipv4Addr) -> Result<IpAddr, CommandError> {
    match host {
        "" => Ok(default.into()),
        "localhost" => Ok(Ipv4Addr::LOCALHOST.into()),
        _ => host.parse().ok().ok_or_else(|| CommandError::Usage(format!("-{flag}={text}: {host:?} is no IP address"))),
    }
}

fn upstream(text: &str) -> Result<Upstream, CommandError> {
    let form = || CommandError::Usage(format!("-upstream={text}: write NAME:PORT, NAME:IP:PORT or NAME.query:PORT"));
    let (name, address) = text.split_once(':').ok_or_else(form)?;
    let (name, kind) = match name.rsplit_once('.') {
        Some((name, "" | "service")) => (name, Upstream::SERVICE),
        Some((name, "query")) => (name, "prepared_query"),
        _ => (name, Upstream::SERVICE),
    };
    if name.is_empty() {
        return Err(form());
    }
    let (host, port) = host_and_port("upstream", address)?;
    Ok(Upstream {
        destination_type: kind.to_owned(),
        destination_name: name.to_owned(),
        local_bind_address: bind_ip("upstream", text, &host, Ipv4Addr::LOCALHOST)?.to_string(),
        local_bind_port: port,
        ..Upstream::default()
    })
}

#[cfg(test)]
mod tests {
    #[test]
    fn an_upstream_has_a_name_an_optional_type_and_an_address() {
        let parse = |text| {
            let one = super::upstream(text).ok()?;
            Some(format!(
                "{} {} {} {}",
                one.destination_type, one.destination_name, one.local_bind_address, one.local_bind_port
            ))
        };
        assert_eq!(parse("db:1").unwrap(), "service db 127.0.0.1 1");
        assert_eq!(parse("db.query:[::1]:2").unwrap(), "prepared_query db ::1 2");
        assert_eq!(parse("user.rpc:1").unwrap(), "service user.rpc 127.0.0.1 1");
        for text in ["db", ":1", "db:0", ".query:1", "db:host:1"] {
            assert_eq!(parse(text), None, "{text}");
        }
    }
}
