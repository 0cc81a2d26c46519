//! The banner that a starting agent prints.

use lictor_config::{AclConfig, HttpAddr, Resolved, TlsConfig};
use std::fmt::Write as _;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

const BUILD_WARNING: &str = if cfg!(debug_assertions) {
    "==> This build is unoptimised and not for production: use cargo build --release\n"
} else {
    ""
};

/// The banner of a starting agent: its name, role and addresses, and a first command to try.
pub(crate) fn banner(resolved: &Resolved, node_id: uuid::Uuid) -> String {
    let mut out = format!(
        "==> lictor v{} (compatible with Consul {})\n{BUILD_WARNING}",
        lictor_core::view::VERSION,
        lictor_core::view::CONSUL_LEVEL
    );
    let mut line = |label: &str, value: &str| {
        let _ = writeln!(out, "    {label:>12}: {value}");
    };

    line("Node", &resolved.node_name);
    line("Node ID", &node_id.to_string());
    line("Datacenter", &resolved.datacenter);
    line("Role", &role(resolved));

    line("HTTP", &list(&resolved.addresses.http));
    if !resolved.addresses.https.is_empty() {
        line("HTTPS", &list(&resolved.addresses.https));
    }
    if resolved.ui.enabled
        && let Some(HttpAddr::Tcp(address)) = resolved.addresses.http.first()
    {
        line("Web UI", &format!("http://{}{}", local(*address), resolved.ui.path));
    }
    line("DNS", &list(&resolved.addresses.dns));
    line("Gossip", &gossip(resolved));
    if resolved.server {
        line("RPC", &reached(&resolved.addresses.cluster.rpc, resolved.ports.server, resolved.addresses.advertise));
    }

    if let Some(path) = &resolved.data_dir {
        line("Data", &path.display().to_string());
    }
    if !resolved.config_paths.is_empty() {
        let paths: Vec<_> = resolved.config_paths.iter().map(|path| path.display().to_string()).collect();
        line("Config", &paths.join(", "));
    }

    line("Log level", resolved.log.level.name());
    line("Encryption", encryption(resolved));
    line("TLS", &tls(&resolved.tls));
    line("ACLs", acls(&resolved.acl));

    out.push_str(&first_steps(resolved));
    out
}

/// Logs the banner's main facts as one event, for a log that a program reads.
pub(crate) fn log(resolved: &Resolved, node_id: uuid::Uuid) {
    let addresses = &resolved.addresses;
    tracing::info!(
        target: "lictor_agent",
        version = lictor_core::view::VERSION,
        optimised = !cfg!(debug_assertions),
        node = %resolved.node_name,
        %node_id,
        datacenter = %resolved.datacenter,
        role = role(resolved),
        http = list(&addresses.http),
        https = list(&addresses.https),
        dns = list(&addresses.dns),
        gossip = gossip(resolved),
        encryption = encryption(resolved),
        tls = tls(&resolved.tls),
        acls = acls(&resolved.acl),
        "lictor has started"
    );
}

fn gossip(resolved: &Resolved) -> String {
    let addresses = &resolved.addresses;
    if resolved.gossips {
        reached(&addresses.cluster.lan, resolved.ports.serf_lan, addresses.advertise)
    } else {
        "off".to_owned()
    }
}

fn encryption(resolved: &Resolved) -> &'static str {
    match resolved.encrypt.as_ref().map(|_| resolved.gossip_plaintext) {
        _ if !resolved.gossips => "no gossip to encrypt",
        None => "none",
        Some(plaintext) if plaintext.outgoing => "gossip has a key, but is sent in plain text",
        Some(plaintext) if plaintext.incoming => "gossip, but plain text is accepted",
        Some(_) => "gossip",
    }
}

/// Describes the TLS settings between agents, for the banner.
fn tls(tls: &TlsConfig) -> String {
    let settings = [
        (tls.rpc.verify_incoming, "verify_incoming"),
        (tls.verify_outgoing, "verify_outgoing"),
        (tls.server_name.is_some(), "verify_server_hostname"),
        (tls.auto_encrypt.take, "certificate from the servers"),
    ];
    let enabled: Vec<&str> = settings.into_iter().filter_map(|(on, name)| on.then_some(name)).collect();
    if enabled.is_empty() && (tls.rpc.own.is_some() || tls.rpc.has_authorities()) {
        return "optional between agents, not verified".to_owned();
    }
    list(&enabled)
}

const fn acls(acl: &AclConfig) -> &'static str {
    match (acl.enabled, acl.open) {
        (false, _) => "off",
        (true, true) => "enabled, default allow",
        (true, false) => "enabled, default deny",
    }
}

fn role(resolved: &Resolved) -> String {
    let memory = if resolved.dev { ", everything in memory" } else { "" };
    match (resolved.server, resolved.bootstrap, resolved.bootstrap_expect) {
        (false, ..) => "client".to_owned(),
        (true, true, _) => format!("server, forms a cluster alone{memory}"),
        (true, false, 0) => "server, joins a cluster".to_owned(),
        (true, false, expect) => format!("server, forms a cluster when {expect} have met"),
    }
}

fn list(addresses: &[impl ToString]) -> String {
    if addresses.is_empty() {
        return "off".to_owned();
    }
    addresses.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
}

fn reached(bound: &[IpAddr], port: u16, advertise: IpAddr) -> String {
    let listeners = list(&Vec::from_iter(bound.iter().map(|ip| SocketAddr::new(*ip, port))));
    if bound.contains(&advertise) {
        return listeners;
    }
    format!("{listeners}, advertised as {}", SocketAddr::new(advertise, port))
}

/// Commands that work as shown, with the actual addresses of this agent.
fn first_steps(resolved: &Resolved) -> String {
    let mut steps = Vec::new();
    match resolved.addresses.http.first() {
        Some(HttpAddr::Tcp(address)) => steps.push(format!("curl http://{}/v1/catalog/nodes", local(*address))),
        Some(HttpAddr::Unix(path)) => {
            steps.push(format!("curl --unix-socket {} http://localhost/v1/catalog/nodes", path.display()));
        }
        None => {}
    }
    if let Some(address) = resolved.addresses.dns.first() {
        let address = local(*address);
        let port = if address.port() == 53 { String::new() } else { format!(" -p {}", address.port()) };
        // consul.service exists wherever there is a server.
        let name = format!("consul.service.{}", resolved.dns_config.domain.trim_end_matches('.'));
        steps.push(format!("dig @{}{port} {name}", address.ip()));
    }
    if steps.is_empty() {
        return String::new();
    }
    format!("==> Try it:\n{}", steps.iter().fold(String::new(), |all, step| format!("{all}    {step}\n")))
}

/// The address at which the agent's own commands reach it.
pub fn own_address(resolved: &Resolved) -> Option<String> {
    resolved.addresses.http.first().map(|address| match address {
        HttpAddr::Tcp(address) => format!("http://{}", local(*address)),
        HttpAddr::Unix(path) => format!("unix://{}", path.display()),
    })
}

/// The address at which a listener is reached from this machine.
fn local(address: SocketAddr) -> SocketAddr {
    let ip = match address.ip() {
        IpAddr::V4(ip) if ip.is_unspecified() => Ipv4Addr::LOCALHOST.into(),
        IpAddr::V6(ip) if ip.is_unspecified() => Ipv6Addr::LOCALHOST.into(),
        ip => ip,
    };
    SocketAddr::new(ip, address.port())
}

#[cfg(test)]
mod tests {
    use super::*;
    use lictor_config::{AgentArgs, Host};

    #[track_caller]
    fn check(args: AgentArgs, expected: &str) {
        let host = Host::new("box", &[("eth0", [10, 0, 0, 7].into())]);
        let version = lictor_core::view::VERSION;
        let expected =
            format!("==> lictor v{version} (compatible with Consul 1.22.0)\n{BUILD_WARNING}{}", &expected[1..]);
        let config = lictor_config::load(&args, &host).expect("a configuration");
        assert_eq!(banner(&config, config.node_id.unwrap_or_default()), expected);
    }

    #[test]
    fn the_first_steps_fit_the_addresses() {
        check(
            AgentArgs { dev: true, ..AgentArgs::default() },
            "
            Node: box
         Node ID: 00000000-0000-0000-0000-000000000000
      Datacenter: dc1
            Role: server, forms a cluster alone, everything in memory
            HTTP: 127.0.0.1:8500
          Web UI: http://127.0.0.1:8500/ui/
             DNS: 127.0.0.1:8600
          Gossip: 127.0.0.1:8301
             RPC: 127.0.0.1:8300
       Log level: DEBUG
      Encryption: none
             TLS: off
            ACLs: off
==> Try it:
    curl http://127.0.0.1:8500/v1/catalog/nodes
    dig @127.0.0.1 -p 8600 consul.service.consul
",
        );
        let settings = r#"data_dir = "/d" domain = "example." addresses { http = "unix:///run/l.sock" dns = "0.0.0.0" }
            ports { dns = 53 } node_id = "8f246b77-f3e1-ff88-5b48-8ec93abf3e05" encrypt = "MDEyMzQ1Njc4OWFiY2RlZg==""#;
        check(
            AgentArgs { fragments: vec![settings.to_owned()], ..AgentArgs::default() },
            "
            Node: box
         Node ID: 8f246b77-f3e1-ff88-5b48-8ec93abf3e05
      Datacenter: dc1
            Role: client
            HTTP: unix:///run/l.sock
             DNS: 0.0.0.0:53
          Gossip: 10.0.0.7:8301
            Data: /d
       Log level: INFO
      Encryption: gossip
             TLS: off
            ACLs: off
==> Try it:
    curl --unix-socket /run/l.sock http://localhost/v1/catalog/nodes
    dig @127.0.0.1 consul.service.example
",
        );
    }
}
