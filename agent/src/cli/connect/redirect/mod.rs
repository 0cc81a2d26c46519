//! `connect redirect-traffic`: redirects the outbound TCP connections of a network namespace to a transparent proxy, and
//! refuses the inbound ones that would bypass it.

mod impact;
mod rules;

use crate::cli::args::{flag_value, is_on, text, texts};
use crate::cli::client::{self, Client};
use crate::cli::os::netns::{Namespace, port_range};
use crate::cli::verb::{CommandError, Environment, Output, warning_lines};
use clap::builder::NonEmptyStringValueParser;
use clap::{ArgMatches, Command, value_parser};
use impact::Impact;
use ipnet::IpNet;
use lictor_catalog::model::ServiceKind;
use lictor_client::Request;
use lictor_config::flags::switch;
use lictor_mesh::Registration;
use lictor_notation::weak;
use rules::{Ports, REMOVAL, Rules};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::net::{IpAddr, Ipv4Addr};

/// Why traffic cannot be redirected. The first three messages are Consul's.
#[derive(Debug, thiserror::Error)]
enum Error {
    #[error("-proxy-uid is required")]
    NoUser,
    #[error("either -proxy-id or -proxy-inbound-port are required")]
    NoProxy,
    #[error("-proxy-inbound-port or -proxy-outbound-port cannot be provided together with -proxy-id")]
    PortsWithId,
    #[error("No sidecar proxy with a port has the ID {0:?}; give the ID of the proxy, not that of its service")]
    NotProxy(String),
    #[error("The proxy's registration cannot be used: {0}; correct it")]
    Registration(weak::Error),
    #[error("The address {0:?} in the proxy's Config has no port; write it as HOST:PORT")]
    Address(String),
    #[error("give a port, or a range such as 8000:8100")]
    Ports,
    #[error("give an IP address, or a network such as 10.0.0.0/8")]
    Network,
}

impl From<Error> for CommandError {
    fn from(error: Error) -> Self {
        Self::Usage(error.to_string())
    }
}

/// The keys of `Proxy.Config` that name listeners.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Listeners {
    bind_port: u16,
    envoy_prometheus_bind_addr: String,
    envoy_stats_bind_addr: String,
}

pub(super) fn arguments(command: Command) -> Command {
    let port = |name, help| text(name, "PORT", help).value_parser(value_parser!(u16));
    let ports = |name, help| texts(name, "PORT[:PORT]", help).value_parser(parse_ports);
    let command = command.args([
        text("proxy-uid", "UID", "The user that runs the proxy, and no other program").value_parser(value_parser!(u32)),
        text("proxy-id", "ID", "The service ID of the proxy, whose registration has the ports"),
        text("node-name", "NAME", "Read -proxy-id from this node in the catalog, instead of the agent"),
        port("proxy-inbound-port", "The proxy's public port, without -proxy-id"),
        port("proxy-outbound-port", "The proxy's outbound port, without -proxy-id [default: 15001]"),
        text("consul-dns-ip", "IP", "Redirect DNS queries to this address").value_parser(value_parser!(Ipv4Addr)),
        port("consul-dns-port", "Redirect only the queries for -consul-dns-ip, or 127.0.0.1, to this port"),
        ports("exclude-inbound-port", "A local port that stays reachable without the proxy (repeatable)"),
        ports("exclude-outbound-port", "A remote port that is reached without the proxy (repeatable)"),
        texts("exclude-outbound-cidr", "CIDR", "A network that is reached without the proxy (repeatable)")
            .value_parser(parse_network),
        texts("exclude-uid", "UID", "A user that connects without the proxy (repeatable)")
            .value_parser(value_parser!(u32)),
        // An unset variable in a script must not select the machine's own network.
        text("netns", "PATH", "The network namespace [default: that of this command]")
            .value_parser(NonEmptyStringValueParser::new()),
        switch("print", "Print the rules instead of applying them"),
        switch("remove", "Remove the rules"),
    ]);
    client::options(command.after_help(
        "Replaces the table `inet lictor` of nftables. On a machine's own network, exclude SSH and the agent, or they \
         become unreachable. UDP, outbound IPv6 and forwarded traffic, as of containers, do not pass through the proxy.",
    ))
}

fn parse_ports(text: &str) -> Result<Ports, Error> {
    port_range(text).ok_or(Error::Ports)
}

fn parse_network(text: &str) -> Result<IpNet, Error> {
    text.parse().or_else(|_| text.parse::<IpAddr>().map(IpNet::from)).or(Err(Error::Network))
}

pub(super) fn run(matches: &ArgMatches, environment: &Environment) -> Result<Output, CommandError> {
    let namespace = Namespace(flag_value(matches, "netns"));
    let execute = |script: String, effect: &str| -> Result<Output, CommandError> {
        if is_on(matches, "print") {
            return Ok(Output::text(script));
        }
        namespace.apply(&script).map_err(CommandError::refused)?;
        Ok(Output::line(format!("Successfully {effect} traffic redirection rules")))
    };
    if is_on(matches, "remove") {
        return execute(REMOVAL.to_owned(), "removed");
    }

    let mut rules = read_flags(matches)?;
    let mut warnings = Vec::new();
    let mut own_agent = None;
    if let Some(id) = flag_value(matches, "proxy-id") {
        let client = environment.client(matches)?;
        let node = flag_value(matches, "node-name");
        let proxy = registration(&client, &id, node.as_deref())?;
        use_ports_of(&proxy, &mut rules)?;
        if !proxy.is_transparent() {
            warnings.push("outbound connections fail until the proxy has the mode \"transparent\"".to_owned());
        }
        own_agent = node.is_none().then_some((client, proxy));
    }

    let impact = Impact::of(&rules, &namespace);
    warnings.extend(impact.on_checks(own_agent.as_ref()));
    warnings.extend(impact.on_ports());
    let stderr = warning_lines(warnings);
    Ok(Output { stderr, ..execute(rules.to_string(), "applied")? })
}

fn read_flags(matches: &ArgMatches) -> Result<Rules, Error> {
    fn values<T: Clone + Send + Sync + 'static>(matches: &ArgMatches, name: &str) -> Vec<T> {
        matches.get_many(name).into_iter().flatten().cloned().collect()
    }

    let port = |name| matches.get_one::<u16>(name).copied().filter(|port| *port != 0);
    let mut excluded_users = values(matches, "exclude-uid");
    excluded_users.push(*matches.get_one("proxy-uid").ok_or(Error::NoUser)?);
    let default_port = Registration::default().outbound_port();
    let inbound_port = port("proxy-inbound-port").unwrap_or(0);
    let outbound_port = port("proxy-outbound-port").unwrap_or(default_port);

    match flag_value(matches, "proxy-id") {
        None if inbound_port == 0 => Err(Error::NoProxy),
        Some(_) if inbound_port != 0 || outbound_port != default_port => Err(Error::PortsWithId),
        _ => Ok(Rules {
            inbound_port,
            registered_port: inbound_port,
            outbound_port,
            dns_ip: matches.get_one("consul-dns-ip").copied(),
            dns_port: port("consul-dns-port"),
            excluded_users,
            excluded_inbound: values(matches, "exclude-inbound-port"),
            excluded_outbound: values(matches, "exclude-outbound-port"),
            excluded_networks: values(matches, "exclude-outbound-cidr"),
        }),
    }
}

fn registration(client: &Client, id: &str, node: Option<&str>) -> Result<Registration, CommandError> {
    let read = |path, name: &str| {
        let response = client.send_ok(Request::get(path).name(name).query("merge-central-config", ""));
        response.and_then(|response| response.json::<Value>()).map_err(CommandError::context("Error reading the proxy"))
    };
    let Some(node) = node else { return Ok(decode(&read("/v1/agent/service/", id)?)?) };
    let listing = read("/v1/catalog/node-services/", node)?;
    let service = listing["Services"].as_array().into_iter().flatten().find(|service| service["ID"] == id);
    Ok(decode(service.ok_or_else(|| Error::NotProxy(id.to_owned()))?)?)
}

fn decode<T: DeserializeOwned>(value: &Value) -> Result<T, Error> {
    weak::decode(value).map(|(decoded, _)| decoded).map_err(Error::Registration)
}

/// Sets the rules' ports from the proxy's registration, and excludes the ports that the proxy serves without TLS.
fn use_ports_of(registration: &Registration, rules: &mut Rules) -> Result<(), Error> {
    let proxy = &registration.proxy;
    let listeners: Listeners = decode(&proxy.config.clone().into_iter().collect())?;
    rules.inbound_port = if listeners.bind_port == 0 { registration.port } else { listeners.bind_port };
    rules.registered_port = registration.port;
    rules.outbound_port = registration.outbound_port();
    if registration.kind != ServiceKind::ConnectProxy.as_str() || rules.inbound_port == 0 {
        return Err(Error::NotProxy(registration.id.clone()));
    }
    let paths = proxy.expose.paths.iter().chain(proxy.exposed_checks.iter().flat_map(|checks| &checks.paths));
    rules.excluded_inbound.extend(paths.map(|path| path.listener_port..=path.listener_port));
    for address in [listeners.envoy_prometheus_bind_addr, listeners.envoy_stats_bind_addr] {
        if !address.is_empty() {
            let port =
                address.rsplit_once(':').and_then(|(_, port)| port.parse().ok()).ok_or(Error::Address(address))?;
            rules.excluded_inbound.push(port..=port);
        }
    }
    Ok(())
}
