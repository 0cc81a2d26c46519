//! The checks that a monitor runs for the catalog's targets.

use super::database::Database;
use super::protocol::InvalidProtocol;
use super::{CheckSpec, HttpCheck, Kind, TcpCheck, TlsOptions, UdpCheck, host_and_port};
use lictor_catalog::health::{EXTRA_HEADER, Test, is_mysql_url};
use lictor_catalog::model::{CheckDefinition, ServiceId};
use serde_json::Value;

/// The first kind that a definition names. It is never a script.
pub fn kind(definition: &CheckDefinition) -> Result<Kind, InvalidProtocol> {
    let extra = definition.extra();
    let text = |name| extra.get(name).and_then(Value::as_str).unwrap_or_default().to_owned();
    let CheckDefinition { http: url, mut header, method, body, tcp, grpc, udp, .. } = definition.clone();
    header.remove(EXTRA_HEADER);
    let tls = TlsOptions { server_name: definition.tls_server_name.clone(), skip_verify: definition.tls_skip_verify };
    let kind = if !url.is_empty() {
        Kind::Http(HttpCheck {
            url,
            method,
            header,
            body,
            disable_redirects: extra.contains_key("DisableRedirects"),
            tls,
        })
    } else if !tcp.is_empty() {
        match Database::parse(&tcp) {
            Ok(Some(database)) if database.has_password() => return Err(InvalidProtocol::PublishedPassword),
            // Such a URL may have a password too.
            Err(invalid) if !is_mysql_url(&tcp) => return Err(invalid),
            _ => {}
        }
        Kind::Tcp(TcpCheck { address: tcp, use_tls: definition.tcp_use_tls, tls })
    } else if !grpc.is_empty() {
        Kind::Grpc { target: grpc, use_tls: definition.grpc_use_tls, tls }
    } else if extra.contains_key("H2PING") {
        Kind::H2ping { target: text("H2PING"), use_tls: extra.contains_key("H2PingUseTLS"), tls }
    } else {
        Kind::Udp(UdpCheck { address: udp })
    };
    kind.with_expect(text("Expect"))
}

/// Without thresholds. `name` is `NODE/CHECK`. The error is why monitors do not run it.
pub fn spec(name: &str, test: &Test) -> Result<CheckSpec, Unsupported> {
    let kind = match test {
        Test::Ping(host) => Kind::Ping(host.clone()),
        Test::Check(definition) => {
            Some(kind(definition)?).filter(|kind| !matches!(kind, Kind::Udp(_))).ok_or(Unsupported::Kind)?
        }
        Test::Connect(host, port) => Kind::Tcp(TcpCheck { address: host_and_port(host, *port), ..TcpCheck::default() }),
        Test::Reports => return Err(Unsupported::Kind),
    };
    kind.validate_protocol()?;
    let (interval, timeout) = test.timing();
    Ok(CheckSpec {
        id: name.into(),
        name: String::new(),
        notes: String::new(),
        service_id: ServiceId::default(),
        status: None,
        token: String::new(),
        kind,
        interval,
        timeout,
        success_before_passing: 0,
        failures_before_warning: 0,
        failures_before_critical: 0,
        output_max: 0,
        deregister_after: None,
        warnings: Vec::new(),
    })
}

#[derive(Debug, thiserror::Error)]
pub enum Unsupported {
    #[error("monitors run only HTTP, TCP, gRPC and H2PING checks, and use no unix sockets")]
    Kind,
    #[error(transparent)]
    Protocol(#[from] InvalidProtocol),
}
