//! What the rules would do to the listeners of a namespace, and to the agent's checks of them.

use super::rules::Rules;
use crate::cli::client::Client;
use crate::cli::os::netns::{Listener, Namespace, Publication};
use lictor_client::Request;
use lictor_client::rows::Check;
use lictor_mesh::Registration;
use serde::Deserialize;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr, ToSocketAddrs as _};

/// The types of checks that open a TCP connection.
const CONNECTING: [&str; 4] = ["http", "tcp", "grpc", "h2ping"];
const NOT_EXAMINED: &str = "only -proxy-id at the proxy's own agent shows which checks these rules fail; add \
                            -exclude-inbound-port for the ports of checks, also of exposed ones";
const EXPOSE: &str = "use an HTTP or gRPC check without TLS, and set Expose.Checks for the proxy";

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Endpoint {
    host: String,
    port: u16,
}

pub(super) struct Impact<'a> {
    rules: &'a Rules,
    namespace: &'a Namespace,
    /// The namespace's TCP listeners. This and `publications` are `None` if they cannot be read.
    listeners: Option<Vec<Listener>>,
    publications: Option<Vec<Publication>>,
}

impl<'a> Impact<'a> {
    pub(super) fn of(rules: &'a Rules, namespace: &'a Namespace) -> Self {
        Self { rules, namespace, listeners: namespace.listeners(), publications: namespace.publications() }
    }

    fn is_published(&self, address: SocketAddr) -> bool {
        self.publications.iter().flatten().any(|publication| publication.covers(address))
    }

    /// Warnings about the listeners that other machines no longer reach, and about those that NAT keeps open.
    pub(super) fn on_ports(&self) -> Vec<String> {
        let Some(listeners) = &self.listeners else {
            return vec!["the listening ports that these rules capture cannot be read".to_owned()];
        };

        let addresses = listeners.iter().map(|listener| listener.address);
        let public = addresses.filter(|address| !address.ip().is_loopback() && !self.is_published(*address));
        let exception = if self.publications.is_none() { ", unless a container engine publishes them" } else { "" };
        let captured = self.list(public.map(|address| address.port())).map(|ports| {
            format!(
                "these rules capture the listening ports {ports}{exception}; -exclude-inbound-port keeps one reachable, \
                 without intentions"
            )
        });

        let published = self.publications.iter().flatten().flat_map(|publication| publication.ports.clone()).flatten();
        let published = self.list(published).map(|ports| {
            format!(
                "NAT rules publish the ports {ports}, which other machines can still reach without intentions; stop \
                 publishing one to close it"
            )
        });

        captured.into_iter().chain(published).collect()
    }

    /// Lists the `ports` that the rules do not leave open, with three or more neighbours joined into a range. `None` if
    /// there are none.
    fn list(&self, ports: impl Iterator<Item = u16>) -> Option<String> {
        let ports = Vec::from_iter(BTreeSet::from_iter(ports.filter(|port| self.rules.captures(*port))));
        let runs = ports.chunk_by(|port, next| port + 1 == *next).map(|run| match run {
            [first, _, .., last] => format!("{first}:{last}"),
            few => Vec::from_iter(few.iter().map(u16::to_string)).join(", "),
        });
        (!ports.is_empty()).then(|| Vec::from_iter(runs).join(", "))
    }

    /// Warnings about checks that the rules would make fail or wrongly pass. Only the proxy's agent knows the targets.
    pub(super) fn on_checks(&self, own_agent: Option<&(Client, Registration)>) -> Vec<String> {
        let is_other_namespace = self.namespace.0.is_some();
        let Some((client, proxy)) = own_agent else {
            return Vec::from_iter(is_other_namespace.then(|| NOT_EXAMINED.to_owned()));
        };
        let addresses = client.addresses();
        // At a published port, the listener is the container engine's.
        let mut listeners = self.listeners.iter().flatten().filter(|listener| !self.is_published(listener.address));
        match listeners.find(|listener| addresses.iter().any(|address| listener.accepts(*address))) {
            // An agent in the namespace connects over loopback, which stays open.
            Some(agent) if self.rules.excluded_users.contains(&agent.user) => Vec::new(),
            Some(Listener { user, .. }) => vec![format!(
                "these rules redirect the agent's connections, so its TCP checks pass for dead programs; add -exclude-uid={user}"
            )],
            // The agent is reached at a Unix socket, so it counts as inside this namespace.
            None if addresses.is_empty() && !is_other_namespace => Vec::new(),
            None => self.on_outside_checks(client, proxy),
        }
    }

    /// Warnings about the checks that the rules would break, if the agent runs outside the namespace.
    fn on_outside_checks(&self, client: &Client, proxy: &Registration) -> Vec<String> {
        let mut checks: BTreeMap<String, Check> = match client.get("/v1/agent/checks", &[]) {
            Ok(checks) => checks,
            Err(error) => return vec![format!("the checks that these rules would fail cannot be read: {error}")],
        };
        checks.retain(|_, check| CONNECTING.contains(&&*check.kind) && check.service != proxy.id);
        if checks.is_empty() {
            return Vec::new();
        }
        let view = OutsideView {
            rules: self.rules,
            proxy,
            own_addresses: self.namespace.addresses(),
            entrances: self.namespace.0.as_ref().and_then(|_| Namespace(None).publications()).unwrap_or_default(),
        };
        let problems = checks.iter().filter_map(|(id, check)| Some((id, view.problem(check, targets(client, id))?)));
        problems.map(|(id, problem)| format!("the check {id:?} {problem}")).collect()
    }
}

/// What determines whether the checks of an agent outside the namespace still get through.
struct OutsideView<'a> {
    rules: &'a Rules,
    proxy: &'a Registration,
    own_addresses: Vec<IpAddr>,
    /// The published ports of the machine, which may lead into the namespace.
    entrances: Vec<Publication>,
}

impl OutsideView<'_> {
    /// Describes how the rules would break a check that connects to `targets`; `None` if they would not.
    fn problem(&self, check: &Check, targets: Option<Vec<SocketAddr>>) -> Option<String> {
        let proxy = self.proxy;
        let is_own = !check.service.is_empty() && check.service == proxy.proxy.destination_service_id;
        let is_entrance = |target: &&SocketAddr| self.entrances.iter().any(|entrance| entrance.covers(**target));
        if is_own && let Some(port) = targets.iter().flatten().find(is_entrance).map(SocketAddr::port) {
            return Some(format!(
                "will fail if the published port {port} leads into the namespace; check the namespace's own address and \
                 port, {EXPOSE}"
            ));
        }

        if check.exposed_port != 0 {
            let is_named = !proxy.address.is_empty() && proxy.address.parse::<IpAddr>().is_err();
            let remedy = "may be refused, because its proxy has a host name; register the proxy with an IP address";
            return (is_own && is_named).then(|| remedy.to_owned());
        }

        let port = match targets {
            Some(targets) => targets.iter().find(|target| self.own_addresses.contains(&target.ip()))?.port(),
            // The agent reveals the targets only to a token that may write the service, so assume its local port.
            None if is_own => proxy.proxy.local_service_port,
            None => return None,
        };
        self.rules.captures(port).then(|| {
            format!(
                "will fail, because these rules close its port {port}; {EXPOSE}, or add -exclude-inbound-port={port}"
            )
        })
    }
}

/// The addresses that a check connects to; `None` if the agent does not report them.
fn targets(client: &Client, id: &str) -> Option<Vec<SocketAddr>> {
    let response = client.send_ok(Request::get("/v1/agent/check/endpoint/").key(id)).ok()?;
    let Endpoint { host, port } = response.json().ok()?;
    Some(format!("{host}:{port}").to_socket_addrs().into_iter().flatten().collect())
}
