//! Definitions of services and checks in files: the allowed keys, the differences from request bodies, and precise
//! errors. Their meaning is defined in `local` and `checks`.

use super::error::ConfigError;
use lictor_base::json::{BadField, Object, same};
use lictor_base::nearest::nearest;
use lictor_base::time::NOTATION;
use lictor_local::ServiceSpec;
use lictor_local::checks::{CheckSpec, InvalidCheck, SpecError};
use lictor_local::meta::InvalidService;
use serde_json::{Map, Value};

/// The kind of a definition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DefinitionKind {
    Service,
    Check,
}

impl DefinitionKind {
    pub(crate) const fn word(self) -> &'static str {
        match self {
            Self::Service => "service",
            Self::Check => "check",
        }
    }

    /// Converts a definition from the format of files to that of a request body. `origin` names it in errors.
    ///
    /// # Errors
    /// The definition's first unknown or repeated key.
    pub fn request_body(self, origin: &str, fields: &Map<String, Value>) -> Result<Map<String, Value>, ConfigError> {
        let error = key_errors(self, origin, self.word(), fields).into_iter().next();
        error.map_or_else(|| Ok(to_request_body(self, fields)), Err)
    }

    /// The kind of the definitions under the key `path`: `service`, `services`, `check` or `checks`.
    pub(crate) fn under(path: &str) -> Self {
        if path.starts_with("service") { Self::Service } else { Self::Check }
    }
}

/// The keys allowed in a block: `keys` lists the plain ones, separated by spaces, and `inner` those of nested blocks.
struct Block {
    keys: &'static str,
    inner: &'static [(&'static str, Inner)],
}

enum Inner {
    Keys(&'static Block),
    /// A map from names that the operator chooses to blocks, as in `tagged_addresses`.
    Named(&'static Block),
}

use Inner::{Keys, Named};

static SERVICE: Block = Block {
    keys: "id name tags address port socket_path meta enable_tag_override token kind namespace partition",
    inner: &[
        ("tagged_addresses", Named(&ADDRESS)),
        ("weights", Keys(&WEIGHTS)),
        ("check", Keys(&CHECK)),
        ("checks", Keys(&CHECK)),
        ("proxy", Keys(&PROXY)),
        ("connect", Keys(&CONNECT)),
        ("locality", Keys(&LOCALITY)),
        ("ports", Keys(&PORT)),
    ],
};
static CHECK: Block = Block {
    keys: "id check_id name notes service_id status token interval timeout ttl http method header body \
           disable_redirects tcp tcp_use_tls udp grpc grpc_use_tls h2ping h2ping_use_tls os_service tls_server_name \
           tls_skip_verify args script_args docker_container_id shell alias_node alias_service success_before_passing \
           failures_before_warning failures_before_critical output_max_size deregister_critical_service_after \
           expect namespace partition",
    inner: &[],
};
static ADDRESS: Block = Block { keys: "address port", inner: &[] };
static WEIGHTS: Block = Block { keys: "passing warning", inner: &[] };
static LOCALITY: Block = Block { keys: "region zone", inner: &[] };
static PORT: Block = Block { keys: "name port default", inner: &[] };
static CONNECT: Block = Block { keys: "native", inner: &[("sidecar_service", Keys(&SERVICE))] };
static PROXY: Block = Block {
    keys: "destination_service_name destination_service_id local_service_address local_service_port \
           local_service_socket_path mode config",
    inner: &[
        ("upstreams", Keys(&UPSTREAM)),
        ("mesh_gateway", Keys(&MESH_GATEWAY)),
        ("expose", Keys(&EXPOSE)),
        ("transparent_proxy", Keys(&TRANSPARENT_PROXY)),
        ("access_logs", Keys(&ACCESS_LOGS)),
        ("envoy_extensions", Keys(&ENVOY_EXTENSION)),
    ],
};
static UPSTREAM: Block = Block {
    keys: "destination_type destination_namespace destination_partition destination_peer destination_name datacenter \
           local_bind_address local_bind_port local_bind_socket_path local_bind_socket_mode config",
    inner: &[("mesh_gateway", Keys(&MESH_GATEWAY))],
};
static MESH_GATEWAY: Block = Block { keys: "mode", inner: &[] };
static EXPOSE: Block = Block { keys: "checks", inner: &[("paths", Keys(&EXPOSED_PATH))] };
static EXPOSED_PATH: Block = Block { keys: "listener_port path local_path_port protocol", inner: &[] };
static TRANSPARENT_PROXY: Block = Block { keys: "outbound_listener_port dialed_directly", inner: &[] };
static ACCESS_LOGS: Block =
    Block { keys: "enabled disable_listener_logs type path json_format text_format", inner: &[] };
static ENVOY_EXTENSION: Block = Block { keys: "name required arguments consul_version envoy_version", inner: &[] };

/// Keys of checks that hold a duration.
const DURATION_KEYS: [&str; 4] = ["interval", "timeout", "ttl", "deregister_critical_service_after"];

fn block(what: DefinitionKind) -> &'static Block {
    match what {
        DefinitionKind::Service => &SERVICE,
        DefinitionKind::Check => &CHECK,
    }
}

/// Reports every unknown key of a definition, with the nearest known one, and every key that is written in two
/// spellings. `path` is the key that holds the definition.
pub(crate) fn key_errors(
    what: DefinitionKind,
    file: &str,
    path: &str,
    definition: &Map<String, Value>,
) -> Vec<ConfigError> {
    let mut found = Vec::new();
    block(what).key_errors(file, path, definition, &mut found);
    found
}

/// Converts a file's definition to a request body. Numeric durations are seconds in files, but nanoseconds in bodies. A
/// service's checks are put in the order in which Consul numbers them: `checks` before `check`.
pub(crate) fn to_request_body(what: DefinitionKind, definition: &Map<String, Value>) -> Map<String, Value> {
    let mut body = definition.clone();
    block(what).seconds_to_durations(&mut body);

    if what == DefinitionKind::Service {
        // In a file, a weight that is left out is 1.
        if let Some((_, Value::Object(weights))) = body.iter_mut().find(|(key, _)| same(key, "weights")) {
            for name in ["passing", "warning"] {
                if !weights.keys().any(|key| same(key, name)) {
                    weights.insert(name.to_owned(), 1.into());
                }
            }
        }

        let mut checks = Vec::new();
        for name in ["checks", "check"] {
            let key = body.keys().find(|key| same(key, name)).cloned();
            match key.and_then(|key| body.remove(&key)) {
                Some(Value::Array(list)) => checks.extend(list),
                Some(Value::Null) | None => {}
                Some(check) => checks.push(check),
            }
        }
        if !checks.is_empty() {
            body.insert("checks".to_owned(), Value::Array(checks));
        }
    }
    body
}

impl Block {
    fn key_errors(&self, file: &str, path: &str, body: &Map<String, Value>, found: &mut Vec<ConfigError>) {
        for (key, value) in body {
            let written = format!("{path}.{key}");
            if let Some(other) = body.keys().find(|other| *other < key && same(other, key)) {
                found.push(ConfigError::twice(file, &written, other, key));
            }
            match self.inner.iter().find(|(name, _)| same(name, key)) {
                // A value that is not a block is skipped here; the decoder reports its wrong type.
                Some((_, Keys(block))) => blocks(value).for_each(|body| block.key_errors(file, &written, body, found)),
                Some((_, Named(block))) => {
                    for (name, value) in blocks(value).flatten() {
                        let written = format!("{written}.{name}");
                        blocks(value).for_each(|body| block.key_errors(file, &written, body, found));
                    }
                }
                None if self.keys.split_whitespace().any(|name| same(name, key)) => {}
                None => {
                    let known = self.keys.split_whitespace().chain(self.inner.iter().map(|(name, _)| *name));
                    let nearest = nearest(&key.to_lowercase(), known).map(|near| format!("{path}.{near}"));
                    found.push(ConfigError::UnknownKey { file: file.to_owned(), key: written, nearest });
                }
            }
        }
    }

    fn seconds_to_durations(&self, body: &mut Map<String, Value>) {
        for (key, value) in body.iter_mut() {
            if let Value::Number(seconds) = value
                && DURATION_KEYS.iter().any(|name| same(name, key))
            {
                *value = format!("{seconds}s").into();
            }
            let Some((_, Keys(block))) = self.inner.iter().find(|(name, _)| same(name, key)) else { continue };
            match value {
                Value::Object(body) => block.seconds_to_durations(body),
                Value::Array(list) => {
                    list.iter_mut().filter_map(Value::as_object_mut).for_each(|body| block.seconds_to_durations(body));
                }
                _ => {}
            }
        }
    }
}

/// The blocks in a value, which is either one block or a list of blocks.
fn blocks(value: &Value) -> impl Iterator<Item = &Map<String, Value>> {
    let single = value.as_object().into_iter();
    single.chain(value.as_array().into_iter().flatten().filter_map(Value::as_object))
}

/// A parsed definition.
pub enum Spec {
    /// A service, and then its sidecar if it has one.
    Service(Vec<ServiceSpec>),
    Check(Box<CheckSpec>),
}

impl Spec {
    /// Parses a definition with valid keys. `number` is its position among those of its kind in the file, from 1.
    ///
    /// # Errors
    /// [`ConfigError::Definition`], which names the definition and the key as the file spells it.
    pub fn read(what: DefinitionKind, file: &str, number: usize, definition: &Value) -> Result<Self, ConfigError> {
        let read = match what {
            DefinitionKind::Service => {
                ServiceSpec::parse(definition).and_then(check_single_endpoint).and_then(|service| {
                    let sidecar = service.sidecar(definition)?;
                    Ok(Self::Service([service].into_iter().chain(sidecar).collect()))
                })
            }
            DefinitionKind::Check => CheckSpec::parse(definition).map(|spec| Self::Check(Box::new(spec))),
        };
        read.map_err(|error| {
            let of_inner = if what == DefinitionKind::Service { of_inner_check(definition, &error) } else { None };
            let problem = of_inner.unwrap_or_else(|| problem(definition, &error));
            ConfigError::Definition { file: file.to_owned(), what: named(what.word(), definition, number), problem }
        })
    }

    /// The id of the service or check. A later definition replaces an earlier one with the same id.
    pub(crate) fn id(&self) -> &str {
        match self {
            Self::Service(specs) => specs.first().map_or("", |spec| &spec.service.id),
            Self::Check(spec) => &spec.id,
        }
    }

    pub fn services(self) -> Vec<ServiceSpec> {
        if let Self::Service(specs) = self { specs } else { Vec::new() }
    }

    pub(crate) fn check(self) -> Option<CheckSpec> {
        if let Self::Check(spec) = self { Some(*spec) } else { None }
    }

    pub fn warnings(&self) -> Vec<&String> {
        match self {
            Self::Service(specs) => specs.iter().flat_map(|spec| &spec.warnings).collect(),
            Self::Check(spec) => spec.warnings.iter().collect(),
        }
    }

    pub fn checks(&self) -> Vec<&CheckSpec> {
        match self {
            Self::Service(specs) => specs.iter().flat_map(|spec| &spec.checks).collect(),
            Self::Check(spec) => vec![&**spec],
        }
    }
}

/// Refuses a service with both a socket and a port or an address. Consul accepts it over HTTP, but not in files.
fn check_single_endpoint(spec: ServiceSpec) -> Result<ServiceSpec, SpecError> {
    let service = &spec.service;
    if service.socket_path.is_empty() || (service.port == 0 && service.address.is_empty()) {
        return Ok(spec);
    }
    let name = service.name.to_string();
    let path = service.socket_path.clone();
    Err(SpecError::Service(InvalidService::TwoPlaces { name, path }))
}

/// Names a definition in errors: `service "web"`, or `service 2` if it has neither id nor name.
fn named(word: &str, definition: &Value, number: usize) -> String {
    let text = |key| Object::of(definition).ok()?.get(key)?.as_str().filter(|text| !text.is_empty());
    match text("ID").or_else(|| text("CheckID")).or_else(|| text("Name")) {
        Some(name) => format!("{word} {name:?}"),
        None => format!("{word} {number}"),
    }
}

/// The error text for the first invalid check in a service's definition; `None` if no check caused `refused`.
fn of_inner_check(service: &Value, refused: &SpecError) -> Option<String> {
    let object = Object::of(service).ok()?;
    let checks = object.get("Check").into_iter().chain(object.list("Checks").unwrap_or_default()).zip(1..);
    let filled =
        checks.filter(|(check, _)| !check.is_null() && check.as_object().is_none_or(|fields| !fields.is_empty()));
    let mut invalid = filled.filter_map(|(check, number)| Some((check, number, CheckSpec::parse_inner(check).err()?)));
    // For a check that is no object, the service's error names only the list.
    invalid.clone().find(|(check, _, error)| error == refused || !check.is_object())?;
    let (check, number, error) = invalid.next()?;
    Some(format!("{}: {}", named("check", check, number), problem(check, &error)))
}

fn problem(definition: &Value, error: &SpecError) -> String {
    match error {
        SpecError::Decode(bad) => {
            let text = match bad.field().and_then(|field| spelled(definition, field)) {
                Some(written) => bad.clone().renamed(written).to_string(),
                None => bad.to_string(),
            };
            if matches!(bad, BadField::Duration { .. }) { format!("{text}; {NOTATION}") } else { text }
        }
        SpecError::Check(InvalidCheck::NoTtl) if Object::of(definition).is_ok_and(|o| o.get("TTL").is_none()) => {
            "it says nothing to check: give http, tcp, udp or args, and an interval; or a ttl".to_owned()
        }
        other => other.to_string(),
    }
}

/// The dotted path of `field` in the definition, in the spelling that the file uses.
fn spelled(value: &Value, field: &str) -> Option<String> {
    let body = value.as_object()?;
    let (whole, part) = field.split_once('.').map_or((field, None), |(whole, part)| (whole, Some(part)));
    let here = body.keys().find(|key| same(key, whole));
    here.map(|key| part.map_or_else(|| key.clone(), |part| format!("{key}.{part}")))
        .or_else(|| body.iter().find_map(|(key, value)| spelled(value, field).map(|inner| format!("{key}.{inner}"))))
}

/// Checks whether the agent may run a definition: a script check only if scripts are enabled.
///
/// # Errors
/// [`ConfigError::Definition`].
pub(crate) fn runnable(what: DefinitionKind, file: &str, spec: &Spec, scripts: bool) -> Result<(), ConfigError> {
    for check in spec.checks() {
        let name = match what {
            DefinitionKind::Service => format!("service {:?}: check {:?}", spec.id(), &*check.id),
            DefinitionKind::Check => format!("check {:?}", &*check.id),
        };
        if check.kind.is_script() && !scripts {
            let problem = "it runs a program, and scripts are disabled on this agent; set enable_local_script_checks \
                           (or enable_script_checks, for those registered over HTTP, too)";
            return Err(ConfigError::Definition { file: file.to_owned(), what: name, problem: problem.to_owned() });
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[track_caller]
    fn check_keys(what: DefinitionKind, definition: Value, expected: &[&str]) {
        let body = definition.as_object().expect("an object");
        let found = key_errors(what, "f", what.word(), body);
        let found: Vec<String> = found.iter().map(ToString::to_string).collect();
        assert_eq!(found, expected, "{definition}");
    }

    #[test]
    fn unknown_keys_are_found_at_any_depth_and_the_operators_own_names_are_not_keys() {
        check_keys(DefinitionKind::Service, json!({"name": "a", "EnableTagOverride": true, "ID": "x"}), &[]);
        check_keys(
            DefinitionKind::Service,
            json!({"prot": 80, "check": [{"timout": "1s"}], "weights": {"pasing": 1}}),
            &[
                "f: invalid config key \"service.check.timout\"; did you mean \"service.check.timeout\"?",
                "f: invalid config key \"service.prot\"; did you mean \"service.port\"?",
                "f: invalid config key \"service.weights.pasing\"; did you mean \"service.weights.passing\"?",
            ],
        );
        check_keys(
            DefinitionKind::Service,
            json!({"meta": {"prot": "x"}, "tagged_addresses": {"prot": {"address": "a", "prot": 1}},
                "proxy": {"config": {"prot": 1}, "upstreams": [{"prot": 1}]},
                "connect": {"sidecar_service": {"connect": {"nativ": true}}}}),
            &[
                "f: invalid config key \"service.connect.sidecar_service.connect.nativ\"; did you mean \
                 \"service.connect.sidecar_service.connect.native\"?",
                "f: invalid config key \"service.proxy.upstreams.prot\"",
                "f: invalid config key \"service.tagged_addresses.prot.prot\"; did you mean \
                 \"service.tagged_addresses.prot.port\"?",
            ],
        );
        check_keys(
            DefinitionKind::Check,
            json!({"scriptargs": [], "header": {"X": ["y"]}, "dockercontainerid": "c"}),
            &[],
        );
        check_keys(
            DefinitionKind::Check,
            json!({"htpp": ""}),
            &["f: invalid config key \"check.htpp\"; did you mean \"check.http\"?"],
        );
        check_keys(
            DefinitionKind::Service,
            json!({"name": "a", "port": 1, "Port": 2}),
            &["f: service.port is written twice, as \"Port\" and as \"port\"; leave one of them out"],
        );
    }

    #[test]
    fn a_number_means_seconds_and_checks_come_in_consuls_order() {
        let service = json!({"name": "a", "check": {"ttl": 30}, "Checks": [{"tcp": "a:1", "interval": 1.5, "output_max_size": 9}],
            "connect": {"sidecar_service": {"check": {"TTL": 5}}}});
        let expected = json!({"name": "a", "checks": [{"tcp": "a:1", "interval": "1.5s", "output_max_size": 9}, {"ttl": "30s"}],
            "connect": {"sidecar_service": {"check": {"TTL": "5s"}}}});
        assert_eq!(
            Value::Object(to_request_body(DefinitionKind::Service, service.as_object().expect("an object"))),
            expected
        );
        let check = json!({"name": "c", "http": "http://x", "interval": 10, "deregistercriticalserviceafter": 90});
        let expected =
            json!({"name": "c", "http": "http://x", "interval": "10s", "deregistercriticalserviceafter": "90s"});
        assert_eq!(
            Value::Object(to_request_body(DefinitionKind::Check, check.as_object().expect("an object"))),
            expected
        );
    }

    #[track_caller]
    fn check_refused(what: DefinitionKind, definition: Value, expected: &str) {
        let error = Spec::read(what, "f", 2, &definition).err().expect("refused").to_string();
        assert_eq!(error, expected, "{definition}");
    }

    #[test]
    fn a_wrong_definition_is_named_and_its_key_spelled_as_it_is_written() {
        use DefinitionKind::{Check, Service};
        check_refused(Service, json!({"port": 1}), "f: service 2: Missing service name");
        check_refused(
            Service,
            json!({"name": "a", "port": 70000}),
            "f: service \"a\": port: 70000 is out of range 0 to 65535",
        );
        check_refused(
            Service,
            json!({"name": "a", "weights": {"passing": "x"}}),
            "f: service \"a\": weights.passing: expected a number, got a string",
        );
        check_refused(
            Service,
            json!({"name": "a", "meta": {"k": 1}}),
            "f: service \"a\": meta.k: expected a string, got a number",
        );
        check_refused(
            Service,
            json!({"name": "a", "checks": [{"ttl": "1s"}, {"tcp": "a:1", "interval": "1x"}]}),
            "f: service \"a\": check 2: interval: time: invalid duration \"1x\"; write a number and a unit, such as \"10s\" or \"1h30m\"",
        );
        check_refused(
            Service,
            json!({"name": "a", "port": "x", "check": {}, "checks": [{"name": "c"}]}),
            "f: service \"a\": port: expected a number, got a string",
        );
        check_refused(
            Check,
            json!({"name": "c"}),
            "f: check \"c\": it says nothing to check: give http, tcp, udp or args, and an interval; or a ttl",
        );
        check_refused(
            Check,
            json!({"id": "c", "name": "n", "tcp": "a:1"}),
            "f: check \"c\": Invalid check: Interval must be > 0 for Script, HTTP, H2PING, TCP, UDP or OSService checks",
        );
    }
}
