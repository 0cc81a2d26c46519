//! The definition of a service.

use crate::checks::{CheckSpec, SpecError};
use crate::extension;
use crate::meta::{InvalidService, validate_meta, validate_weights};
use lictor_base::json::{Object, decode_field};
use lictor_base::time::parse_duration;
use lictor_bodies::check::CheckDefinition;
use lictor_bodies::service::{ServiceDefinition, WeightsGiven};
use lictor_catalog::Service;
use lictor_catalog::mesh::{Proxy, or};
use lictor_catalog::model::{Connect, Locality, ServiceAddress, ServiceKind, Weights};
use serde_json::Value;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

/// A service definition from the API or a configuration file, validated.
#[derive(Clone, Debug, PartialEq)]
pub struct ServiceSpec {
    pub service: Service,
    pub checks: Vec<CheckSpec>,
    pub token: String,
    /// Corrections made while reading, and features that will not work everywhere. For the log.
    pub warnings: Vec<String>,
}

impl ServiceSpec {
    /// The same service where this agent is, unless it says where it is itself.
    #[must_use]
    pub fn located(mut self, agent: Option<&Locality>) -> Self {
        let own = &mut self.service.extension.locality;
        *own = own.take().or_else(|| agent.cloned());
        self
    }

    /// Reads one service definition, from a request's body or a configuration file's block: every field of
    /// Consul's registration in every spelling, with its `Check` and `Checks`. The node's name is filled in by `local`.
    /// [`Self::sidecar`] reads its `SidecarService`.
    ///
    /// # Errors
    /// [`SpecError`]; its text is what the API answers with 400.
    pub fn parse(definition: &Value) -> Result<Self, SpecError> {
        let spec = Self::parse_sidecar(definition)?;
        if spec.needs_port() {
            return Err(SpecError::Service(InvalidService::NoPort("connect-proxy")));
        }
        Ok(spec)
    }

    /// As [`Self::parse`], but a proxy may lack a port.
    pub(super) fn parse_sidecar(definition: &Value) -> Result<Self, SpecError> {
        let given: ServiceDefinition = Object::decode(definition)?;
        if given.name.is_empty() {
            return Err(SpecError::MissingServiceName);
        }
        let kind = ServiceKind::parse(&given.kind).ok_or(SpecError::Service(InvalidService::Kind(given.kind)))?;
        let extension = extension::from_given(given.locality, given.ports);
        let proxy = given.proxy.map(Value::Object);
        let service = Service {
            id: or(&given.id, &given.name).into(),
            name: given.name.into(),
            kind,
            tags: given.tags,
            address: given.address,
            port: extension::port(given.port, &extension.ports).map_err(SpecError::Ports)?,
            socket_path: given.socket_path,
            tagged_addresses: given.tagged_addresses.into_iter().map(|(tag, tagged)| (tag, tagged.into())).collect(),
            meta: given.meta,
            weights: given.weights.as_ref().map(weights).transpose()?.unwrap_or_default(),
            enable_tag_override: given.enable_tag_override || given.enable_tag_override_alias,
            proxy: proxy.as_ref().map(Value::to_string).unwrap_or_default(),
            connect: Connect { native: given.connect.native },
            extension,
            ..Service::default()
        };
        validate(&service, &proxy.unwrap_or_default())?;
        let service = with_agent_defaults(service);
        // Some clients send every field, including `"TTL": "0s"`. Unknown keys count, so that no misspelt check is dropped.
        let has_values = |check: Object<'_>| !check.iter().all(|(_, value)| is_blank(value));
        let has_check = Object::of(definition)?.object("Check")?.is_some_and(has_values);
        let single = if has_check { given.check.map(Box::new) } else { None };
        let all = Vec::from_iter(single.into_iter().chain(given.checks.into_iter().flatten()));
        let checks = inner_checks(all.into_iter().map(|check| *check), &service, &given.token)?;
        let mut warnings = name_warnings(&service);
        warnings.extend(
            proxy_problems(&service).iter().map(|problem| format!("Proxy {:?} will not work: {problem}", service.id)),
        );
        warnings.extend(checks.iter().flat_map(|check| check.warnings.iter().cloned()));
        Ok(Self { service, checks, token: given.token, warnings })
    }
}

fn validate(service: &Service, proxy: &Value) -> Result<(), SpecError> {
    let bare = service.address.trim_start_matches('[').trim_end_matches(']');
    if bare.parse::<IpAddr>().is_ok_and(|ip| ip.is_unspecified()) {
        return Err(SpecError::AnyAddress);
    }
    validate_meta(&service.meta, service.kind == ServiceKind::MeshGateway).map_err(SpecError::Meta)?;
    let invalid = |fault| Err(SpecError::Service(fault));
    let nowhere = service.port == 0 && service.socket_path.is_empty();
    if service.kind == ServiceKind::ConnectProxy && Object::of(proxy)?.string("DestinationServiceName")?.is_empty() {
        return invalid(InvalidService::NoDestination);
    }
    let gateway = matches!(service.kind, ServiceKind::MeshGateway | ServiceKind::TerminatingGateway);
    if gateway && service.port == 0 {
        return invalid(InvalidService::NoGatewayPort(service.kind.as_str()));
    }
    if service.connect.native && nowhere {
        return invalid(InvalidService::NoPort("Connect native service."));
    }
    Ok(())
}

/// Consul refuses a proxy for these, but earlier releases did not.
fn proxy_problems(service: &Service) -> Vec<String> {
    match Proxy::of(service) {
        Some(proxy) => [proxy.problems(service.kind), shared_ports(service, &proxy)].concat(),
        None if service.kind == ServiceKind::Typical => Vec::new(),
        None => vec!["a value in Proxy has the wrong type".to_owned()],
    }
}

/// Listeners of one proxy that need the same port.
fn shared_ports(service: &Service, proxy: &Proxy) -> Vec<String> {
    let has_own_binding = ["bind_address", "bind_port"].iter().any(|key| proxy.config.contains_key(*key));
    let public = (!has_own_binding).then(|| (service.port, "the public listener".to_owned()));
    let paths = proxy.expose.paths.iter().map(|path| (path.listener_port, format!("the exposed path {:?}", path.path)));
    let mut owners = BTreeMap::new();
    let conflict = |port, first: &String, second: &String| format!("{first} and {second} both use port {port}");
    let ports = public.into_iter().chain(paths).filter(|(port, _)| *port != 0);
    let mut problems: Vec<_> =
        ports.filter_map(|(port, name)| Some(conflict(port, &owners.insert(port, name.clone())?, &name))).collect();
    for upstream in proxy.upstreams.iter().filter(|_| !has_own_binding) {
        let host = or(&upstream.local_bind_address, "127.0.0.1");
        let port = upstream.local_bind_port;
        let owner = owners.get(&port).filter(|_| ["", host].contains(&&*service.address));
        problems
            .extend(owner.map(|owner| conflict(port, owner, &format!("the upstream {:?}", upstream.destination_name))));
    }
    problems
}

/// The service with what an agent adds to a definition, and the catalog's API does not.
#[must_use]
pub fn with_agent_defaults(service: Service) -> Service {
    let mut service = with_default_tagged_addresses(service);
    if let Some(proxy) = Proxy::of(&service).filter(|proxy| !proxy.upstreams.is_empty()) {
        service.proxy = proxy.with_upstream_types().to_json();
    }
    service
}

/// A service with an IP address offers it under `lan_ipv4` and `wan_ipv4` (or `_ipv6`), as Consul's agent does.
fn with_default_tagged_addresses(mut service: Service) -> Service {
    let tags = match service.address.parse::<IpAddr>() {
        Ok(IpAddr::V4(_)) => ["lan_ipv4", "wan_ipv4"],
        Ok(IpAddr::V6(_)) => ["lan_ipv6", "wan_ipv6"],
        Err(_) => return service,
    };
    for tag in tags {
        service
            .tagged_addresses
            .entry(tag.to_owned())
            .or_insert_with(|| ServiceAddress { address: service.address.clone(), port: service.port });
    }
    service
}

fn weights(given: &WeightsGiven) -> Result<Weights, SpecError> {
    let number = |name, value: &Value| match value {
        // Anything but a 64-bit integer is out of every range.
        Value::Number(number) => Ok(number.as_i64().unwrap_or(i64::MAX)),
        other => decode_field(name, other),
    };
    validate_weights(number("Passing", &given.passing)?, number("Warning", &given.warning)?).map_err(SpecError::Weights)
}

/// The checks of a service, with the ids and names that Consul gives them. `token` is for those without their own.
pub(super) fn inner_checks(
    given: impl ExactSizeIterator<Item = CheckDefinition>,
    service: &Service,
    token: &str,
) -> Result<Vec<CheckSpec>, SpecError> {
    let count = given.len();
    let mut checks = Vec::with_capacity(count);
    for (at, definition) in given.enumerate() {
        let mut check = CheckSpec::from_inner(definition)?;
        if check.id.is_empty() {
            check.id = match count {
                1 => format!("service:{}", service.id),
                _ => format!("service:{}:{}", service.id, at + 1),
            }
            .into();
        }
        if check.name.is_empty() {
            check.name = format!("Service '{}' check", service.name);
        }
        check.service_id = service.id.clone();
        if check.token.is_empty() {
            token.clone_into(&mut check.token);
        }
        check.sign_warnings();
        checks.push(check);
    }
    Ok(checks)
}

/// Whether a value equals that of an absent field.
fn is_blank(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::Bool(flag) => !flag,
        Value::Number(number) => number.as_f64() == Some(0.0),
        Value::String(text) => text.is_empty() || parse_duration(text) == Ok(Duration::ZERO),
        Value::Array(_) | Value::Object(_) => false,
    }
}

/// Warns of names that DNS cannot ask for; they still work over HTTP.
fn name_warnings(service: &Service) -> Vec<String> {
    let safe = |name: &str| !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-');
    let mut warnings = Vec::new();
    if !safe(&service.name) {
        warnings.push(format!(
            "Service name {:?} will not be discoverable via DNS due to invalid characters. Valid characters include all alpha-numerics and dashes.",
            service.name
        ));
    } else if service.name.len() > 63 {
        warnings.push(format!(
            "Service name {:?} will not be discoverable via DNS due to it being too long. Valid lengths are between 1 and 63 bytes.",
            service.name
        ));
    }
    for tag in service.tags.iter().filter(|tag| !safe(tag)) {
        warnings.push(format!(
            "Service tag {tag:?} will not be discoverable via DNS due to invalid characters. Valid characters include all alpha-numerics and dashes."
        ));
    }
    warnings
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn parsed(body: &Value) -> ServiceSpec {
        ServiceSpec::parse(body).expect("accepted")
    }

    #[test]
    fn every_field_is_read_in_both_spellings() {
        let camel = json!({"ID": "web-1", "Name": "web", "Tags": ["a"], "Address": "10.0.0.1", "Port": 80,
            "TaggedAddresses": {"lan": {"Address": "10.1.0.1", "Port": 81}}, "Meta": {"k": "v"},
            "Weights": {"Passing": 10, "Warning": 2}, "EnableTagOverride": true, "Token": "t",
            "Connect": {"Native": true}, "Locality": {"Region": "r", "Zone": "z"},
            "Check": {"TTL": "10s", "DeregisterCriticalServiceAfter": "2m"}});
        let snake = json!({"id": "web-1", "name": "web", "tags": ["a"], "address": "10.0.0.1", "port": 80,
            "tagged_addresses": {"lan": {"address": "10.1.0.1", "port": 81}}, "meta": {"k": "v"},
            "weights": {"passing": 10, "warning": 2}, "enable_tag_override": true, "token": "t",
            "connect": {"native": true}, "locality": {"region": "r", "zone": "z"},
            "checks": [{"ttl": "10s", "deregister_critical_service_after": "2m"}]});
        let spec = parsed(&camel);
        assert_eq!(spec, parsed(&snake));
        assert_eq!((&*spec.service.id, &*spec.service.name, spec.service.port), ("web-1", "web", 80));
        assert_eq!(spec.service.tagged_addresses["lan"].port, 81);
        assert_eq!(spec.service.tagged_addresses["wan_ipv4"].address, "10.0.0.1");
        assert_eq!((spec.service.weights.passing, spec.service.connect.native), (10, true));
        assert_eq!((spec.token.as_str(), spec.warnings.len()), ("t", 0));
        assert_eq!((&*spec.checks[0].id, &*spec.checks[0].service_id), ("service:web-1", "web-1"));
        assert_eq!(spec.checks[0].name, "Service 'web' check");
        assert_eq!(parsed(&json!({"Name": "x"})).service.id.as_str(), "x");
    }

    #[test]
    fn checks_are_numbered_in_order_and_empty_ones_ignored() {
        let ids = |body: &Value| parsed(body).checks.iter().map(|check| check.id.to_string()).collect::<Vec<_>>();
        let ttl = json!({"TTL": "1m"});
        assert_eq!(ids(&json!({"Name": "a", "Check": {}})), Vec::<String>::new());
        assert_eq!(ids(&json!({"Name": "a", "Check": {}, "Checks": [ttl]})), ["service:a"]);
        assert_eq!(
            ids(&json!({"Name": "a", "Check": ttl, "Checks": [{"CheckID": "mine", "TTL": "1m"}, ttl]})),
            ["service:a:1", "mine", "service:a:3"]
        );
    }

    #[test]
    fn refusals_use_consuls_words() {
        let long = "x".repeat(513);
        let many: BTreeMap<String, String> = (0..65).map(|n| (format!("k{n}"), String::new())).collect();
        for (body, text) in [
            (json!({}), "Missing service name"),
            (json!({"Name": "a", "Address": "0.0.0.0"}), "Invalid service address"),
            (json!({"Name": "a", "Address": "::"}), "Invalid service address"),
            (json!({"Name": "a", "Address": "[::]"}), "Invalid service address"),
            (json!({"Name": "a", "Port": 70000}), "Request decode failed: Port: 70000 is out of range 0 to 65535"),
            (json!({"Name": "a", "Weights": {"Warning": 1}}), "Invalid Weights: Passing must be greater than 0"),
            (
                json!({"Name": "a", "Weights": {"Passing": 1, "Warning": -1}}),
                "Invalid Weights: Warning must be greater or equal than 0",
            ),
            (
                json!({"Name": "a", "Weights": {"Passing": 65536}}),
                "Invalid Weights: DNS Weight must be between 0 and 65535",
            ),
            (
                json!({"Name": "a", "Meta": many}),
                "Invalid Service Meta: Node metadata cannot contain more than 64 key/value pairs",
            ),
            (
                json!({"Name": "a", "Meta": {"a b": "c"}}),
                "Invalid Service Meta: Couldn't load metadata pair ('a b', 'c'): Key contains invalid characters",
            ),
            (
                json!({"Name": "a", "Meta": {"": "c"}}),
                "Invalid Service Meta: Couldn't load metadata pair ('', 'c'): Key cannot be blank",
            ),
            (
                json!({"Name": "a", "Check": {"TTL": "1s", "Status": "ok"}}),
                "Status for checks must 'passing', 'warning', 'critical'",
            ),
            (
                json!({"Name": "a", "Check": {"HTTP": "x"}}),
                "Invalid check: Interval must be > 0 for Script, HTTP, H2PING, TCP, UDP or OSService checks",
            ),
            (json!({"Name": "a", "Proxy": "x"}), "Request decode failed: Proxy: expected an object, got a string"),
            (
                json!({"Name": "a", "Kind": "connect-proxy", "Port": 1}),
                "Validation failed: 1 error occurred:\n\t* Proxy.DestinationServiceName must be non-empty for Connect proxy services\n\n",
            ),
        ] {
            assert_eq!(ServiceSpec::parse(&body).expect_err("refused").to_string(), text, "{body}");
        }
        let unknown = ServiceSpec::parse(&json!({"Name": "a", "Kind": "odd"})).expect_err("refused").to_string();
        assert!(unknown.contains("unknown Kind \"odd\""), "{unknown}");
        assert!(matches!(ServiceSpec::parse(&json!({"Name": "a", "Meta": {"k": long}})), Err(SpecError::Meta(_))));
    }

    #[test]
    fn names_that_dns_cannot_ask_for_only_warn() {
        let spec = parsed(&json!({"Name": "my_app", "Tags": ["v1.2", "ok"]}));
        assert_eq!(spec.warnings.len(), 2, "{:?}", spec.warnings);
        let proxy = parsed(&json!({"Name": "p", "Kind": "connect-proxy", "Port": 1,
            "Proxy": {"DestinationServiceName": "web"}}));
        assert_eq!(proxy.service.proxy, r#"{"DestinationServiceName":"web"}"#);
    }

    #[test]
    fn listeners_on_one_port_are_named() {
        let proxy = serde_json::json!({
            "Upstreams": [{"DestinationName": "db", "LocalBindPort": 1}],
            "Expose": {"Paths": [{"Path": "/a", "ListenerPort": 2}, {"Path": "/b", "ListenerPort": 2}]},
        });
        let service =
            Service { kind: ServiceKind::ConnectProxy, port: 1, proxy: proxy.to_string(), ..Service::default() };
        let paths = r#"the exposed path "/a" and the exposed path "/b" both use port 2"#;
        assert_eq!(proxy_problems(&service), [paths, r#"the public listener and the upstream "db" both use port 1"#]);
        assert_eq!(proxy_problems(&Service { address: "192.0.2.1".into(), ..service }), [paths]);
    }

    #[test]
    fn a_sidecar_takes_blocks_and_empty_values_but_no_misspelt_check() {
        let sidecar = |block: Value| {
            let body = json!({"Name": "a", "Port": 1, "Tags": ["t"], "Connect": {"SidecarService": block}});
            ServiceSpec::parse(&body).expect("a service").sidecar(&body)
        };
        let blocks = json!({"Proxy": [{"LocalServicePort": 2}, {"Mode": "direct"}], "Meta": [], "Tags": ""});
        let service = sidecar(blocks).expect("accepted").expect("a sidecar").service;
        assert_eq!(service.tags, ["t"]);
        assert_eq!(Proxy::of(&service).expect("a proxy").local_service_port, 2);
        let refused = sidecar(json!({"Check": {"Htp": "http://a"}})).expect_err("refused");
        assert_eq!(refused.to_string(), "Invalid check: TTL must be > 0 for TTL checks");
    }
}
