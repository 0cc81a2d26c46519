//! The fields that an expression may select for each kind of row, by their JSON names, and how each is compared.
//!
//! Omitted on purpose, as in Consul: `CreateIndex`, `ModifyIndex`, `ContentHash`, `Proxy.Config`, `Locality`.

use super::Step;

/// How a selected value is compared.
#[derive(Debug)]
pub enum Shape {
    Text,
    Number,
    Bool,
    /// A list of strings.
    Texts,
    /// A map with any keys.
    Map(&'static Self),
    Record(Fields),
    /// A list of objects; a selector through it matches any of them.
    Rows(Fields),
}

/// The fields of an object.
pub type Fields = &'static [(&'static str, Shape)];

/// Why a selector is not valid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum SelectorError {
    #[error("there is no field {name:?}; there are {known}")]
    Field { name: String, known: String },
    #[error("{of:?} is {shape} and has no fields")]
    NoFields { of: String, shape: &'static str },
}

impl Shape {
    /// The name of the shape, for error texts.
    pub(crate) const fn as_str(&self) -> &'static str {
        match self {
            Self::Text => "a text",
            Self::Number => "a whole number",
            Self::Bool => "true or false",
            Self::Texts => "a list of texts",
            Self::Map(_) => "a map",
            Self::Record(_) => "an object",
            Self::Rows(_) => "a list of objects",
        }
    }
}

/// Follows a selector through the fields.
pub(super) fn find(fields: Fields, path: Vec<String>) -> Result<(Vec<Step>, &'static Shape), SelectorError> {
    let mut steps: Vec<Step> = Vec::with_capacity(path.len());
    let mut shape: &'static Shape = &Record(&[]);
    let mut inside = Some(fields);
    for name in path {
        let (next, key) = match (inside, shape) {
            (Some(fields), _) => {
                let found = fields.iter().find(|(known, _)| *known == name);
                (&found.ok_or_else(|| unknown(fields, name.clone()))?.1, false)
            }
            (None, Map(value)) => (*value, true),
            (None, leaf) => {
                let of = steps.pop().map(|step| step.name).unwrap_or_default();
                return Err(SelectorError::NoFields { of, shape: leaf.as_str() });
            }
        };

        if matches!(shape, Rows(_)) {
            steps.iter_mut().for_each(|step| step.enters_list = true);
        }
        inside = match next {
            Record(fields) | Rows(fields) => Some(fields),
            _ => None,
        };
        shape = next;
        steps.push(Step { name, key, enters_list: false });
    }
    Ok((steps, shape))
}

fn unknown(fields: Fields, name: String) -> SelectorError {
    // `Retained` is not listed, so that the error text is Consul's.
    let known: Vec<&str> = fields.iter().map(|(known, _)| *known).filter(|known| *known != "Retained").collect();
    SelectorError::Field { name, known: known.join(", ") }
}

use Shape::{Bool, Map, Number, Record, Rows, Text, Texts};

const TEXTS: Shape = Map(&Text);
const ADDRESS: Shape = Record(&[("Address", Text), ("Port", Number)]);
const WEIGHTS: Shape = Record(&[("Passing", Number), ("Warning", Number)]);
const CONNECT: Shape = Record(&[("Native", Bool)]);
const GATEWAY: Shape = Record(&[("Mode", Text)]);

const UPSTREAM: Fields = &[
    ("Datacenter", Text),
    ("DestinationName", Text),
    ("DestinationNamespace", Text),
    ("DestinationPartition", Text),
    ("DestinationPeer", Text),
    ("DestinationType", Text),
    ("LocalBindAddress", Text),
    ("LocalBindPort", Number),
    ("LocalBindSocketMode", Text),
    ("LocalBindSocketPath", Text),
    ("MeshGateway", GATEWAY),
];

const EXPOSED_PATH: Fields = &[
    ("ListenerPort", Number),
    ("LocalPathPort", Number),
    ("ParsedFromCheck", Bool),
    ("Path", Text),
    ("Protocol", Text),
];

const PROXY: Shape = Record(&[
    ("DestinationServiceID", Text),
    ("DestinationServiceName", Text),
    ("Expose", Record(&[("Checks", Bool), ("Paths", Rows(EXPOSED_PATH))])),
    ("LocalServiceAddress", Text),
    ("LocalServicePort", Number),
    ("LocalServiceSocketPath", Text),
    ("MeshGateway", GATEWAY),
    ("Mode", Text),
    ("TransparentProxy", Record(&[("DialedDirectly", Bool), ("OutboundListenerPort", Number)])),
    ("Upstreams", Rows(UPSTREAM)),
]);

/// `config/<kind>`.
pub(crate) const CONFIG_ENTRY: Fields = &[
    ("Kind", Text),
    ("MeshGateway", GATEWAY),
    ("Meta", TEXTS),
    ("Mode", Text),
    ("MutualTLSMode", Text),
    ("Name", Text),
    ("Protocol", Text),
];

/// `connect/intentions`.
pub(crate) const INTENTION: Fields = &[
    ("Action", Text),
    ("Description", Text),
    ("DestinationNS", Text),
    ("DestinationName", Text),
    ("ID", Text),
    ("Meta", TEXTS),
    ("Precedence", Number),
    ("SourceNS", Text),
    ("SourceName", Text),
    ("SourcePeer", Text),
    ("SourceType", Text),
];

/// `agent/services`, `catalog/node` and `catalog/node-services`: the services.
pub(crate) const SERVICE: Fields = &[
    ("Address", Text),
    ("Connect", CONNECT),
    ("EnableTagOverride", Bool),
    ("ID", Text),
    ("Kind", Text),
    ("Meta", TEXTS),
    ("PeerName", Text),
    ("Port", Number),
    ("Proxy", PROXY),
    ("Service", Text),
    ("SocketPath", Text),
    ("TaggedAddresses", Map(&ADDRESS)),
    ("Tags", Texts),
    ("Weights", WEIGHTS),
];

const DEFINITION: Shape = Record(&[
    ("AliasNode", Text),
    ("AliasService", Text),
    ("Body", Text),
    ("DeregisterCriticalServiceAfter", Text),
    ("DisableRedirects", Bool),
    ("DockerContainerID", Text),
    ("Expect", Text),
    ("GRPC", Text),
    ("GRPCUseTLS", Bool),
    ("H2PING", Text),
    ("H2PingUseTLS", Bool),
    ("HTTP", Text),
    ("Header", Map(&Texts)),
    ("Interval", Text),
    ("Method", Text),
    ("OSService", Text),
    ("ScriptArgs", Texts),
    ("SessionName", Text),
    ("Shell", Text),
    ("TCP", Text),
    ("TCPUseTLS", Bool),
    ("TLSServerName", Text),
    ("TLSSkipVerify", Bool),
    ("Timeout", Text),
    ("UDP", Text),
]);

/// `agent/checks`, `health/node`, `health/checks` and `health/state`.
pub(crate) const CHECK: Fields = &[
    ("CheckID", Text),
    ("Definition", DEFINITION),
    ("ExposedPort", Number),
    ("Interval", Text),
    ("Name", Text),
    ("Node", Text),
    ("Notes", Text),
    ("Output", Text),
    ("PeerName", Text),
    ("ServiceID", Text),
    ("ServiceName", Text),
    ("ServiceTags", Texts),
    ("Status", Text),
    ("Timeout", Text),
    ("Type", Text),
];

/// `agent/members`.
pub(crate) const MEMBER: Fields = &[
    ("Addr", Text),
    ("Name", Text),
    ("Port", Number),
    ("ProtocolCur", Number),
    ("ProtocolMax", Number),
    ("ProtocolMin", Number),
    ("Status", Number),
    ("Tags", TEXTS),
];

/// `catalog/nodes`.
pub(crate) const NODE: Fields = &[
    ("Address", Text),
    ("Datacenter", Text),
    ("ID", Text),
    ("Meta", TEXTS),
    ("Node", Text),
    ("PeerName", Text),
    ("TaggedAddresses", TEXTS),
];

/// `internal/ui/nodes`.
pub(crate) const NODE_DUMP: Fields = &[
    ("Address", Text),
    ("Checks", Rows(CHECK)),
    ("ID", Text),
    ("Meta", TEXTS),
    ("Node", Text),
    ("PeerName", Text),
    ("Services", Rows(SERVICE)),
    ("TaggedAddresses", TEXTS),
];

/// `catalog/service`, and the instances that `catalog/services` names.
pub(crate) const CATALOG_SERVICE: Fields = &[
    ("Address", Text),
    ("Datacenter", Text),
    ("ID", Text),
    ("Node", Text),
    ("NodeMeta", TEXTS),
    ("PeerName", Text),
    ("ServiceAddress", Text),
    ("ServiceConnect", CONNECT),
    ("ServiceEnableTagOverride", Bool),
    ("ServiceID", Text),
    ("ServiceKind", Text),
    ("ServiceMeta", TEXTS),
    ("ServiceName", Text),
    ("ServicePort", Number),
    ("ServiceProxy", PROXY),
    ("ServiceSocketPath", Text),
    ("ServiceTaggedAddresses", Map(&ADDRESS)),
    ("ServiceTags", Texts),
    ("ServiceWeights", WEIGHTS),
    ("TaggedAddresses", TEXTS),
];

/// Binding rules: the claims of a login.
pub const LOGIN: Fields = &[("list", Map(&Texts)), ("value", TEXTS)];

/// Binding rules of a `kubernetes` auth method.
pub(crate) const KUBERNETES_LOGIN: Fields =
    &[("serviceaccount", Record(&[("name", Text), ("namespace", Text), ("uid", Text)]))];

/// `health/service`, and `internal/ui/services`: the instances.
pub(crate) const HEALTH: Fields =
    &[("Checks", Rows(CHECK)), ("Node", Record(NODE)), ("Retained", Rows(CHECK)), ("Service", Record(SERVICE))];
