//! What a check does: exactly one kind, found from the fields that are set.

use super::address::Address;
use super::database::Database;
use super::http::HttpCheck;
use super::probe::{Outcome, Probe, Verdict};
use super::protocol::{InvalidProtocol, Pattern};
use super::script::ScriptCheck;
use super::tcp::TcpCheck;
use super::udp::UdpCheck;
use crate::os;
use lictor_base::json::{BadField, decode_field};
use lictor_bodies::check::CheckDefinition;
use lictor_catalog::Status;
use lictor_catalog::health::is_mysql_url;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use std::collections::BTreeMap;
use std::time::Duration;

pub(super) const UNIX: &str = "unix://";

/// How a peer's certificate is verified.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct TlsOptions {
    /// Requested and verified instead of the target's host name; empty means the host name.
    pub server_name: String,
    pub skip_verify: bool,
}

/// What a check does, with the settings that belong to that kind. A check has exactly one kind.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Kind {
    Ttl(Duration),
    Http(HttpCheck),
    Tcp(TcpCheck),
    Udp(UdpCheck),
    Script(ScriptCheck),
    Docker {
        container: String,
        shell: String,
        args: Vec<String>,
    },
    Grpc {
        target: String,
        use_tls: bool,
        tls: TlsOptions,
    },
    H2ping {
        target: String,
        use_tls: bool,
        tls: TlsOptions,
    },
    /// The name of a service of the operating system's service manager.
    OsService(String),
    Alias {
        node: String,
        service: String,
    },
    /// An HTTP or TCP check with `expect`.
    Expect {
        check: Box<Self>,
        pattern: String,
    },
    /// An ICMP echo to this host. Only monitors have this kind.
    Ping(String),
}

impl Kind {
    /// The kind that the fields name; `None` when they name none, in which case only a TTL makes a valid check.
    pub(super) fn of(given: CheckDefinition) -> Result<Option<Self>, BadField> {
        let tls = TlsOptions { server_name: given.tls_server_name, skip_verify: given.tls_skip_verify };
        let args = given.args.filter(|args| !args.is_empty()).or(given.script_args).unwrap_or_default();
        let header = parse_header(&given.header.unwrap_or_default())?;

        let kind = if !given.alias_node.is_empty() || !given.alias_service.is_empty() {
            Self::Alias { node: given.alias_node, service: given.alias_service }
        } else if !args.is_empty() && !given.docker_container_id.is_empty() {
            Self::Docker { container: given.docker_container_id, shell: given.shell, args }
        } else if !args.is_empty() {
            Self::Script(ScriptCheck { args })
        } else if !given.http.is_empty() {
            let CheckDefinition { http: url, method, body, disable_redirects, .. } = given;
            Self::Http(HttpCheck { url, method, header, body, disable_redirects, tls })
        } else if !given.tcp.is_empty() {
            Self::Tcp(TcpCheck { address: given.tcp, use_tls: given.tcp_use_tls, tls })
        } else if !given.udp.is_empty() {
            Self::Udp(UdpCheck { address: given.udp })
        } else if !given.grpc.is_empty() {
            Self::Grpc { target: given.grpc, use_tls: given.grpc_use_tls, tls }
        } else if !given.h2ping.is_empty() {
            Self::H2ping { target: given.h2ping, use_tls: given.h2ping_use_tls.unwrap_or(true), tls }
        } else if !given.os_service.is_empty() {
            Self::OsService(given.os_service)
        } else {
            return Ok(None);
        };
        Ok(Some(kind))
    }

    /// Adds `expect`, unless it is empty. A mistake that an earlier release accepted is not refused: the check fails
    /// with it instead.
    pub(super) fn with_expect(self, pattern: String) -> Result<Self, InvalidProtocol> {
        let is_mysql = matches!(&self, Self::Tcp(check) if is_mysql_url(&check.address));
        if !pattern.is_empty() && Pattern::validate_length(&pattern).is_ok() {
            Pattern::new(&pattern)?;
        }
        let kind = if pattern.is_empty() { self } else { Self::Expect { check: Box::new(self), pattern } };
        match kind.validate_protocol() {
            Ok(()) | Err(InvalidProtocol::Scheme | InvalidProtocol::Url | InvalidProtocol::Pattern(_)) => Ok(kind),
            Err(_) if is_mysql => Ok(kind),
            Err(invalid) => Err(invalid),
        }
    }

    /// Finds a mistake in the URL of a TCP check or in the use of `expect`, with which the check cannot run.
    pub(super) fn validate_protocol(&self) -> Result<(), InvalidProtocol> {
        match self {
            Self::Tcp(check) => match Database::parse(&check.address)? {
                Some(database) if check.use_tls && database.is_mysql() => Err(InvalidProtocol::Tls),
                None if check.address.contains("://") && !check.address.starts_with(UNIX) => {
                    Err(InvalidProtocol::Scheme)
                }
                _ => Ok(()),
            },
            Self::Expect { check, pattern } => {
                check.validate_protocol()?;
                let can_expect = match &**check {
                    Self::Tcp(check) => Database::parse(&check.address)?.is_none(),
                    other => matches!(other, Self::Http(_)),
                };
                if can_expect { Pattern::validate_length(pattern) } else { Err(InvalidProtocol::Unexpected) }
            }
            _ => Ok(()),
        }
    }

    /// The name of the kind, as a check's field `Type` shows it.
    pub const fn word(&self) -> &'static str {
        match self {
            Self::Ttl(_) => "ttl",
            Self::Http(_) => "http",
            Self::Tcp(_) => "tcp",
            Self::Udp(_) => "udp",
            Self::Script(_) => "script",
            Self::Docker { .. } => "docker",
            Self::Grpc { .. } => "grpc",
            Self::H2ping { .. } => "h2ping",
            Self::OsService(_) => "os_service",
            Self::Alias { .. } => super::alias::KIND,
            Self::Expect { check, .. } => check.word(),
            Self::Ping(_) => "ping",
        }
    }

    /// The host and the port that it connects to.
    pub(crate) fn endpoint(&self) -> Option<(String, u16)> {
        let address = match self {
            Self::Expect { check, .. } => return check.endpoint(),
            Self::Http(check) => {
                let uri = check.url.parse::<http::Uri>().ok()?;
                let default_port = if uri.scheme_str() == Some("https") { 443 } else { 80 };
                format!("{}:{}", uri.host()?, uri.port_u16().unwrap_or(default_port))
            }
            Self::Tcp(check) => {
                Database::parse(&check.address).ok()?.as_ref().map_or(&*check.address, Database::address).to_owned()
            }
            Self::Udp(check) => check.address.clone(),
            Self::Grpc { target, .. } => grpc_target(target).0.to_owned(),
            Self::H2ping { target, .. } => target.clone(),
            _ => return None,
        };
        let (host, port) = address.rsplit_once(':')?;
        Some((host.to_owned(), port.parse().ok()?))
    }

    /// A mistake in the address or the URL for which this check can never pass.
    pub(super) fn definition_problem(&self) -> Option<String> {
        if let Err(invalid) = self.validate_protocol() {
            return Some(invalid.to_string());
        }

        let (url, target) = match self {
            Self::Http(check) => (Some(&check.url), None),
            Self::Expect { check, .. } => return check.definition_problem(),
            Self::Tcp(check) if matches!(Database::parse(&check.address), Ok(Some(_))) => return None,
            Self::Tcp(check) => (None, Some(&*check.address)),
            Self::Udp(check) => (None, Some(&*check.address)),
            Self::Grpc { target, .. } => (None, Some(grpc_target(target).0)),
            Self::H2ping { target, .. } => (None, Some(&**target)),
            _ => (None, None),
        };

        let has_port = |target: &str| target.rsplit_once(':').is_some_and(|(_, port)| port.parse::<u16>().is_ok());
        if url.is_some_and(|url| !url.contains("://")) {
            return Some("its URL does not begin with http:// or https://".to_owned());
        }
        if target.is_some_and(|target| !has_port(target) && !target.starts_with(UNIX)) {
            return Some("its address has no port; write host:port".to_owned());
        }
        None
    }

    /// Whether the agent runs a program for this check, which its configuration must allow.
    pub const fn is_script(&self) -> bool {
        matches!(self, Self::Script(_) | Self::Docker { .. })
    }

    /// How long one run may take if the definition does not say.
    pub(crate) const fn default_timeout(&self) -> Duration {
        match self {
            Self::Script(_) | Self::Docker { .. } | Self::OsService(_) => Duration::from_secs(30),
            _ => Duration::from_secs(10),
        }
    }

    /// The probe for one run. `None` for a TTL check, and for an alias, whose probe also needs the check's token.
    pub(crate) fn probe(&self, timeout: Duration, output_max: usize) -> Option<Probe> {
        if let Err(invalid) = self.validate_protocol() {
            return Some(Probe::Invalid(invalid.to_string()));
        }
        match self {
            Self::Http(check) => Some(check.probe(timeout, output_max)),
            Self::Tcp(check) => Some(check.probe(timeout)),
            Self::Udp(check) => Some(check.probe(timeout)),
            Self::Script(check) => Some(check.probe(timeout, output_max)),
            Self::Grpc { target, use_tls, tls } => {
                // Hide credentials before splitting at the slash that begins the service: a password may contain one too.
                let target = if target.contains('@') { &Address::parse(target).to_string() } else { target };
                let (address, service) = grpc_target(target);
                let address = Address::parse(address).to_string();
                Some(Probe::Grpc { address, service: service.to_owned(), tls: use_tls.then(|| tls.clone()), timeout })
            }
            Self::H2ping { target, use_tls, tls } => Some(Probe::H2ping {
                address: Address::parse(target).to_string(),
                tls: use_tls.then(|| tls.clone()),
                timeout,
            }),
            Self::Docker { container, args, .. } => {
                Some(Probe::Docker { container: container.clone(), args: args.clone(), timeout, output_max })
            }
            Self::OsService(unit) => Some(os::service_probe(unit, timeout, output_max)),
            Self::Expect { check, pattern } => Some(check.probe(timeout, output_max)?.expecting(pattern)),
            Self::Ping(host) => Some(Probe::Ping { host: host.clone(), timeout }),
            Self::Ttl(_) | Self::Alias { .. } => None,
        }
    }

    /// The status and output for the outcome of a run; `None` if the run was cancelled or forbidden.
    pub(crate) fn judge(&self, outcome: &Outcome, timeout: Duration) -> Option<Verdict> {
        match outcome {
            Outcome::Stopped | Outcome::Forbidden(_) => return None,
            Outcome::Expiring { outcome, .. } => return self.judge(outcome, timeout),
            _ => {}
        }
        match self {
            Self::Expect { check, .. } => check.judge(outcome, timeout),
            // The words are consul-esm's.
            Self::Ping(_) => Some(match outcome {
                Outcome::Connected => Verdict::of(Status::Passing, "Node alive or reachable".to_owned()),
                _ => Verdict::of(Status::Critical, "Node not live or unreachable".to_owned()),
            }),
            Self::Http(check) => Some(check.judge(outcome)),
            Self::Tcp(check) => Some(check.judge(outcome)),
            Self::Udp(check) => Some(check.judge(outcome)),
            Self::Script(_) | Self::Docker { .. } => Some(ScriptCheck::judge(outcome, timeout)),
            Self::OsService(unit) => Some(match outcome {
                // `systemctl` prints the state in a word. In a chroot it ignores the command, and exits with 0.
                Outcome::Exited { code, output } => {
                    let state = String::from_utf8_lossy(&output.tail);
                    let is_active = state.lines().any(|line| matches!(line, "active" | "reloading" | "refreshing"));
                    let status = if *code == Some(0) && is_active { Status::Passing } else { Status::Critical };
                    Verdict::of(status, format!("Service {unit:?} is {}", state.trim()))
                }
                Outcome::Followed { status, output } => Verdict::of(*status, format!("Service {unit:?} is {output}")),
                other => ScriptCheck::judge(other, timeout),
            }),
            Self::Grpc { target, .. } => Some(judge_connection(outcome, || format!("gRPC check {target}: success"))),
            Self::H2ping { .. } => Some(judge_connection(outcome, || "HTTP2 ping was successful".to_owned())),
            Self::Alias { .. } => Some(match outcome {
                Outcome::Followed { status, output } => {
                    Verdict { certain: true, ..Verdict::of(*status, output.clone()) }
                }
                other => Verdict::failure(other),
            }),
            Self::Ttl(_) => Some(Verdict::failure(outcome)),
        }
    }
}

/// The address and the service of a gRPC check. The path of a unix socket leaves no place for a service.
pub(super) fn grpc_target(target: &str) -> (&str, &str) {
    if target.starts_with(UNIX) { (target, "") } else { target.split_once('/').unwrap_or((target, "")) }
}

/// Passing with this output if the probe has connected, and otherwise critical.
fn judge_connection(outcome: &Outcome, text: impl FnOnce() -> String) -> Verdict {
    if *outcome == Outcome::Connected { Verdict::of(Status::Passing, text()) } else { Verdict::failure(outcome) }
}

/// `Header`: a map of lists; a single string is read as a list of one.
fn parse_header(fields: &Map<String, Value>) -> Result<BTreeMap<String, Vec<String>>, BadField> {
    let entry = |(name, value): (&String, &Value)| {
        let values = match value {
            Value::String(text) => vec![text.clone()],
            list => decode_field(name, list)?,
        };
        Ok((name.clone(), values))
    };
    fields.iter().map(entry).collect()
}

#[cfg(test)]
mod tests {
    use super::super::capture::CapturedOutput;
    use super::*;
    use serde_json::json;

    fn kind(body: &Value) -> Kind {
        Kind::of(lictor_base::json::Object::decode(body).unwrap()).unwrap().unwrap()
    }

    fn output(text: &str, total: u64) -> CapturedOutput {
        CapturedOutput { tail: text.as_bytes().to_vec(), total }
    }

    fn check(definition: &Value, outcome: Outcome, status: Status, shown: &str) {
        let verdict = kind(definition).judge(&outcome, Duration::from_secs(30)).unwrap();
        assert_eq!((verdict.status, verdict.output.as_str()), (status, shown), "{definition} {outcome:?}");
    }

    #[test]
    fn outcomes_are_judged_in_consuls_words() {
        let http = json!({"HTTP": "http://x/"});
        let answer = |code, reason: &str| Outcome::Answered { code, reason: reason.to_owned(), body: output("ok", 2) };
        check(&http, answer(200, "OK"), Status::Passing, "HTTP GET http://x/: 200 OK Output: ok");
        check(
            &http,
            answer(429, "Too Many Requests"),
            Status::Warning,
            "HTTP GET http://x/: 429 Too Many Requests Output: ok",
        );
        check(&http, answer(302, "Found"), Status::Critical, "HTTP GET http://x/: 302 Found Output: ok");
        check(&http, Outcome::Failed("refused".into()), Status::Critical, "refused");
        check(&json!({"tcp": "a:1"}), Outcome::Connected, Status::Passing, "TCP connect a:1: Success");
        check(&json!({"udp": "a:1"}), Outcome::Connected, Status::Passing, "UDP connect a:1: Success");
        check(&json!({"grpc": "a:1/s"}), Outcome::Connected, Status::Passing, "gRPC check a:1/s: success");
        check(&json!({"h2ping": "a:1"}), Outcome::Connected, Status::Passing, "HTTP2 ping was successful");
        check(&json!({"h2ping": "a:1"}), Outcome::Failed("no".into()), Status::Critical, "no");
        let script = json!({"args": ["x"]});
        let exit = |code, out| Outcome::Exited { code, output: out };
        check(&script, exit(Some(0), output("fine", 4)), Status::Passing, "fine");
        check(&script, exit(Some(1), output("hm", 2)), Status::Warning, "hm");
        check(&script, exit(Some(2), output("no", 2)), Status::Critical, "no");
        check(&script, exit(None, output("", 0)), Status::Critical, "");
        check(&script, exit(Some(0), output("end", 9)), Status::Passing, "Captured 3 of 9 bytes\n...\nend");
        let hung = Outcome::TimedOut { output: output("part", 4) };
        check(&script, hung.clone(), Status::Critical, "Timed out (30s) running check\n\npart");
        check(&script, Outcome::TimedOut { output: output("", 0) }, Status::Critical, "Timed out (30s) running check");
        assert!(kind(&script).judge(&hung, Duration::ZERO).unwrap().certain);
        let unit = json!({"os_service": "nginx"});
        check(&unit, exit(Some(0), output("active\n", 7)), Status::Passing, "Service \"nginx\" is active");
        check(&unit, exit(Some(3), output("failed\n", 7)), Status::Critical, "Service \"nginx\" is failed");
        assert_eq!(kind(&http).judge(&Outcome::Stopped, Duration::ZERO), None);
    }

    #[test]
    fn every_spelling_names_its_kind() {
        for (body, word) in [
            (json!({"ScriptArgs": ["a"]}), "script"),
            (json!({"script_args": ["a"], "docker_container_id": "c"}), "docker"),
            (json!({"http": "http://a"}), "http"),
            (json!({"GRPC": "a:1/s", "grpc_use_tls": true}), "grpc"),
            (json!({"h2ping": "a:1"}), "h2ping"),
            (json!({"os_service": "s"}), "os_service"),
            (json!({"alias_service": "s"}), "alias"),
            (json!({"AliasNode": "n"}), "alias"),
        ] {
            assert_eq!(kind(&body).word(), word, "{body}");
        }
        let Kind::H2ping { use_tls, .. } = kind(&json!({"H2PING": "a:1"})) else { panic!("an h2ping check") };
        assert!(use_tls, "HTTP/2 ping uses TLS unless told otherwise");
        let Kind::Http(http) =
            kind(&json!({"HTTP": "http://a", "Header": {"X-A": ["1", "2"], "Host": "b"}, "tls_skip_verify": true}))
        else {
            panic!("an http check")
        };
        assert_eq!(http.header["X-A"], ["1", "2"]);
        assert_eq!(http.header["Host"], ["b"]);
        assert!(http.tls.skip_verify);
    }

    #[test]
    fn no_probe_gets_the_password_in_its_address() {
        for field in ["TCP", "UDP", "GRPC", "H2PING"] {
            for address in [
                "amqp://app:sword/fish@db:1",
                "redis://:sword@cache",
                "app:sword/fish@db:1",
                "Server=db;Password=sword",
            ] {
                let probe = kind(&json!({field: address})).probe(Duration::ZERO, 0).unwrap();
                assert!(!format!("{probe:?}").contains("sword"), "{probe:?}");
            }
        }
    }
}
