//! Converts between check definitions in the catalog and the checks that a monitor (an agent) runs for other nodes.

use super::database::Database;
use super::protocol::InvalidProtocol;
use super::{CheckSpec, HttpCheck, Kind, TcpCheck, TlsOptions, UdpCheck, host_and_port};
use lictor_catalog::health::{EXTRA_HEADER, Test, is_mysql_url};
use lictor_catalog::model::{CheckDefinition, ServiceId};
use serde_json::{Map, Value};

const THRESHOLDS: &str = "Thresholds";

/// The kind of check that a definition describes; the first, if it has several. It is never a script.
pub fn kind(definition: &CheckDefinition) -> Result<Kind, InvalidProtocol> {
    let extra = definition.extra();
    let text = |name| extra.get(name).and_then(Value::as_str).unwrap_or_default().to_owned();
    let CheckDefinition { http: url, mut header, method, body, tcp, grpc, udp, .. } = definition.clone();
    header.remove(EXTRA_HEADER);
    let tls = TlsOptions { server_name: definition.tls_server_name.clone(), skip_verify: definition.tls_skip_verify };

    let kind = if !url.is_empty() {
        let disable_redirects = extra.contains_key("DisableRedirects");
        Kind::Http(HttpCheck { url, method, header, body, disable_redirects, tls })
    } else if !tcp.is_empty() {
        match Database::parse(&tcp) {
            Ok(Some(database)) if database.has_password() => return Err(InvalidProtocol::PublishedPassword),
            // Refuse an invalid database URL, since it may contain a password too.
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

/// The host and the port that a monitor would connect to.
pub fn endpoint(definition: &CheckDefinition) -> Option<(String, u16)> {
    kind(definition).ok()?.endpoint()
}

/// Converts a check to its definition in the catalog. Except for TTL checks, [`kind`] is the inverse.
///
/// # Errors
/// Why monitors would not run it.
pub fn definition(spec: &CheckSpec) -> Result<CheckDefinition, Unsupported> {
    let mut definition = CheckDefinition {
        interval: spec.interval,
        timeout: spec.timeout,
        deregister_after: spec.deregister_after.unwrap_or_default(),
        ..CheckDefinition::default()
    };

    let mut extra = Map::new();
    describe(spec.kind.clone(), &mut definition, &mut extra)?;
    let thresholds = [spec.success_before_passing, spec.failures_before_warning, spec.failures_before_critical];
    if thresholds != [0; 3] && !matches!(spec.kind, Kind::Ttl(_)) {
        extra.insert(THRESHOLDS.to_owned(), thresholds.into());
    }
    definition.set_extra(extra);

    if !matches!(spec.kind, Kind::Ttl(_)) {
        kind(&definition)?.validate_protocol()?;
    }
    Ok(definition)
}

fn describe(kind: Kind, definition: &mut CheckDefinition, extra: &mut Map<String, Value>) -> Result<(), Unsupported> {
    let tls = match kind {
        Kind::Ttl(ttl) => {
            extra.insert("TTL".to_owned(), u64::try_from(ttl.as_nanos()).unwrap_or(u64::MAX).into());
            return Ok(());
        }
        Kind::Expect { check, pattern } => {
            extra.insert("Expect".to_owned(), pattern.into());
            return describe(*check, definition, extra);
        }
        Kind::Http(HttpCheck { url, method, header, body, disable_redirects, tls }) => {
            definition.http = url;
            definition.method = method;
            definition.header = header;
            definition.body = body;
            extra.extend(disable_redirects.then(|| ("DisableRedirects".to_owned(), true.into())));
            tls
        }
        Kind::Tcp(TcpCheck { address, use_tls, tls }) => {
            definition.tcp = address;
            definition.tcp_use_tls = use_tls;
            tls
        }
        Kind::Grpc { target, use_tls, tls } => {
            definition.grpc = target;
            definition.grpc_use_tls = use_tls;
            tls
        }
        Kind::H2ping { target, use_tls, tls } => {
            extra.insert("H2PING".to_owned(), target.into());
            extra.extend(use_tls.then(|| ("H2PingUseTLS".to_owned(), true.into())));
            tls
        }
        _ => return Err(Unsupported::Kind),
    };

    definition.tls_server_name = tls.server_name;
    definition.tls_skip_verify = tls.skip_verify;
    Ok(())
}

/// The thresholds for passing, warning and critical, if the definition has any.
pub fn thresholds(definition: &CheckDefinition) -> Option<[u32; 3]> {
    serde_json::from_value(definition.extra().remove(THRESHOLDS)?).ok()
}

/// The check that performs a test, without thresholds. `name` is `NODE/CHECK`. Fails if monitors cannot run the test.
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

/// Why monitors cannot run a check.
#[derive(Debug, thiserror::Error)]
pub enum Unsupported {
    #[error("monitors run only HTTP, TCP, gRPC and H2PING checks, and use no unix sockets")]
    Kind,
    #[error(transparent)]
    Protocol(#[from] InvalidProtocol),
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn parse(mut fields: Value) -> CheckSpec {
        fields["Name"] = "a".into();
        fields["Interval"] = "2s".into();
        CheckSpec::parse(&fields).unwrap()
    }

    #[test]
    fn a_monitor_runs_the_check_that_was_registered() {
        for fields in [
            json!({"HTTP": "https://a/", "Method": "POST", "Body": "b", "Header": {"K": ["v"]}, "DisableRedirects": true}),
            json!({"HTTP": "https://a/", "Expect": "^ok", "TLSServerName": "n", "TLSSkipVerify": true}),
            json!({"TCP": "a:1", "TCPUseTLS": true}),
            json!({"GRPC": "a:1/s", "GRPCUseTLS": true}),
            json!({"H2PING": "a:1"}),
            json!({"H2PING": "a:1", "H2PingUseTLS": false}),
        ] {
            let spec = parse(fields);
            assert_eq!(kind(&definition(&spec).unwrap()).unwrap(), spec.kind);
        }
        for fields in [json!({"Args": ["true"]}), json!({"UDP": "a:1"}), json!({"TCP": "redis://:secret@a"})] {
            definition(&parse(fields)).unwrap_err();
        }
    }
}
