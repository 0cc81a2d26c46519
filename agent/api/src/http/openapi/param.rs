//! The parameters of operations. Each is defined once, and used by all operations that accept it.

use serde_json::{Value, json};

/// One parameter of a query string, or one id in a path.
#[derive(Clone, Copy, Debug)]
pub struct Param {
    pub name: &'static str,
    description: &'static str,
    kind: Kind,
    required: bool,
    /// Whether the parameter may be repeated. If not, only its first value is used.
    repeatable: bool,
    /// The status for an invalid value; `None` if every value is accepted.
    invalid_status: Option<u16>,
    /// An example, for operations that need one of several parameters.
    example: Option<&'static str>,
}

/// The type of a parameter's value.
#[derive(Clone, Copy, Debug)]
enum Kind {
    /// A parameter whose value is ignored: only its presence matters.
    Flag,
    Text,
    /// The name of a known datacenter, or empty.
    Datacenter,
    /// An unsigned integer of 64 bits.
    Number,
    Integer,
    /// A boolean in Go's syntax: `1`, `t`, `true`, `0`, `f`, `false`, and their other spellings.
    Boolean,
    /// A flag that may also have a boolean value.
    Switch,
    /// A duration in Go's syntax: `10s`, `1h30m`.
    Duration,
    /// One of these words.
    Word(&'static [&'static str]),
    Id,
    Regex,
    Filter,
    /// `key:value`, or only a key.
    Pair,
    /// A lock's sequencer, as `/v1/lock/sequencer` returns it.
    Sequencer,
    /// The address of a member, or its name.
    Address,
    /// A kind of config entry, perhaps with a name.
    Entry,
}

/// The booleans that Go accepts, and last the empty text, which only a [`Kind::Switch`] accepts.
const BOOLEANS: [&str; 13] = ["1", "t", "T", "true", "TRUE", "True", "0", "f", "F", "false", "FALSE", "False", ""];

impl Param {
    const fn new(name: &'static str, kind: Kind, description: &'static str) -> Self {
        Self { name, description, kind, required: false, repeatable: false, invalid_status: None, example: None }
    }

    const fn invalid_status(self, status: u16) -> Self {
        Self { invalid_status: Some(status), ..self }
    }

    const fn example(self, value: &'static str) -> Self {
        Self { example: Some(value), ..self }
    }

    const fn repeatable(self) -> Self {
        Self { repeatable: true, ..self }
    }

    const fn required(self) -> Self {
        Self { required: true, ..self }
    }

    /// The parameter in OpenAPI's notation.
    pub(super) fn to_openapi(self, location: &str) -> Value {
        let item = self.kind.schema();
        let schema = if self.repeatable { json!({"type": "array", "items": item}) } else { item };
        let mut parameter =
            json!({"name": self.name, "in": location, "description": self.description, "schema": schema});

        if self.required || location == "path" {
            parameter["required"] = true.into();
        }
        if matches!(self.kind, Flag) {
            parameter["allowEmptyValue"] = true.into();
        }
        if let Some(value) = self.example {
            parameter["example"] = value.into();
        }
        if let Some(status) = self.invalid_status {
            parameter["x-refused"] = status.into();
        }
        parameter
    }
}

impl Kind {
    fn schema(self) -> Value {
        match self {
            Self::Flag => json!({"type": "string", "examples": ["", "1"]}),
            Self::Text => json!({"type": "string"}),
            Self::Datacenter => json!({"type": "string", "examples": [""]}),
            Self::Number => json!({"type": "integer", "format": "uint64", "minimum": 0, "maximum": u64::MAX}),
            Self::Integer => json!({"type": "integer", "format": "int64"}),
            Self::Boolean => json!({"type": "string", "enum": BOOLEANS[..12]}),
            Self::Switch => json!({"type": "string", "enum": BOOLEANS}),
            Self::Duration => {
                json!({"type": "string", "format": "go-duration", "examples": ["10ms", "1.5ms", "2ms300us"]})
            }
            Self::Word(words) => json!({"type": "string", "enum": words}),
            Self::Id => json!({"type": "string", "format": "uuid"}),
            Self::Regex => json!({"type": "string", "format": "regex", "examples": ["^web", "a|b"]}),
            Self::Filter => {
                json!({"type": "string", "format": "go-bexpr", "examples": ["", "Node == \"a\" or Node != \"b\""]})
            }
            Self::Address => json!({"type": "string", "examples": ["127.0.0.1:1"]}),
            Self::Entry => json!({"type": "string", "examples": ["service-defaults", "service-defaults/web"]}),
            Self::Pair => json!({"type": "string", "examples": ["rack:7", "rack"]}),
            Self::Sequencer => json!({"type": "string", "pattern": "^[0-9]+\\.[0-9a-f-]{36}\\.",
                "examples": ["1.5cb5c2e7-3f0a-4d6e-9c1b-7a2d4f60e8b1.app/lock"]}),
        }
    }
}

use Kind::{
    Address, Boolean, Datacenter, Duration, Filter, Flag, Id, Integer, Number, Pair, Regex, Sequencer, Switch, Text,
    Word,
};

const DC: Param = Param::new("dc", Datacenter, "The datacenter; by default the agent's own.").invalid_status(500);
const DC_ALIAS: Param =
    Param::new("datacenter", Datacenter, "Another name for `dc`; it takes precedence.").invalid_status(500);
const STALE: Param = Param::new(
    "stale",
    Flag,
    "Allows any server that has completed its initial sync to respond, however stale its data is.",
);
const CONSISTENT: Param =
    Param::new("consistent", Flag, "The leader contacts a majority before it responds. Not with `stale`.");
const MAX_STALE: Param =
    Param::new("max_stale", Duration, "Like `stale`, but the leader responds if the data is older than this.")
        .invalid_status(400);
const CACHED: Param =
    Param::new("cached", Flag, "Report in `X-Cache` whether the response was cached. Not with `consistent`.");
const INDEX: Param = Param::new(
    "index",
    Number,
    "Blocks until the index exceeds this value. Pass the `X-Consul-Index` of the previous response.",
)
.invalid_status(400);
const WAIT: Param = Param::new("wait", Duration, "How long to wait for a change. 5 minutes by default, 10 at most.")
    .invalid_status(400);
const RECURSE: Param = Param::new("recurse", Flag, "Applies to all keys with this prefix, unless it is `false`.");
const CAS: Param = Param::new(
    "cas",
    Number,
    "Only if the key's `ModifyIndex` is this one. For a write, 0 means that the key must not exist.",
)
.invalid_status(500);
const SEQUENCER: Param = Param::new(
    "sequencer",
    Sequencer,
    "Only while this lock is held; 409 names the present holder. An addition to Consul's API.",
)
.invalid_status(400);

/// The parameters that select the datacenter.
pub(crate) const DATACENTER: &[Param] = &[DC, DC_ALIAS];
/// The parameters that select the datacenter, and let any server respond.
pub(crate) const ALLOW_STALE: &[Param] = &[DC, DC_ALIAS, STALE];
/// The parameters for the datacenter and consistency mode of a snapshot.
pub(crate) const BACKUP: &[Param] = &[DC, DC_ALIAS, STALE, CONSISTENT, MAX_STALE];
pub(crate) const RESTORE: &[Param] = &[
    Param::new(
        "whole",
        Switch,
        "Restores the snapshot's trust, nodes and instances too, and accepts a snapshot of another cluster.",
    ),
    Param::new("without-saving", Switch, "Goes on if the former data cannot be saved."),
    Param::new("other-datacenter", Switch, "Accepts a snapshot of another datacenter."),
    Param::new("beside-locks", Switch, "Also changes the keys in the top folder of a held lock."),
    Param::new("folder", Text, "Restores only this folder of keys, and keeps the keys that were added since."),
    Param::new("prune", Switch, "With `folder`: deletes the keys that were added since."),
    Param::new("dry-run", Switch, "Only counts the changes."),
];
pub(crate) const SUMMARY: &[Param] = &[Param::new("summary", Switch, "Responds as `/v1/snapshot/restore` does.")];
/// The parameters for the datacenter and consistency mode of a read.
pub(crate) const CONSISTENCY: &[Param] = &[DC, DC_ALIAS, STALE, CONSISTENT, MAX_STALE, CACHED];
/// The parameters of a blocking query.
pub(crate) const BLOCKING: &[Param] = &[INDEX, WAIT];
/// The parameters of most reads: datacenter, consistency mode and blocking.
pub(crate) const READ: &[Param] = &[DC, DC_ALIAS, STALE, CONSISTENT, MAX_STALE, CACHED, INDEX, WAIT];
/// The parameters of a query that blocks on a content hash instead of an index.
pub(crate) const HASH: &[Param] = &[
    Param::new(
        "hash",
        Text,
        "Wait until the hash of the service differs from this one, the `ContentHash` of the last response.",
    ),
    WAIT,
];
/// The parameter that gives the kind of a service.
pub(crate) const KIND: &[Param] = &[Param::new(
    "kind",
    Word(&["", "ingress-gateway", "api-gateway"]),
    "The kind of the service; empty for a typical one.",
)
.required()
.invalid_status(400)];
/// Filters the rows of a list.
pub(crate) const FILTER: &[Param] =
    &[Param::new("filter", Filter, "Only results that match this expression.").invalid_status(400)];
/// The parameter that names the node of a check.
pub(crate) const CHECK_NODE: &[Param] =
    &[Param::new("node", Text, "The node that has the check; by default that of the called agent.")];
pub(in crate::http) const INSTANCE_NODE: &[Param] =
    &[Param::new("node", Text, "The node that has the instance.").required()];
/// The parameter that sorts a list by round-trip time.
pub(crate) const NEAR: &[Param] = &[Param::new(
    "near",
    Text,
    "Sorts by round-trip time from this node. `_agent` is this agent, `_ip` the node at the client's address.",
)];
/// The parameter that filters rows by node metadata.
pub(crate) const META: &[Param] =
    &[Param::new("node-meta", Pair, "Only nodes whose metadata have this `key:value`; if repeated, all of them.")
        .repeatable()];
/// The parameter that filters instances by tag.
pub(crate) const TAG: &[Param] =
    &[Param::new("tag", Text, "Only instances with this tag; if repeated, with all of them.").repeatable()];
pub(crate) const CALLER: &[Param] = &[Param::new(
    "caller",
    Text,
    "The local service that makes this read, for the list of dependencies. The token must be able to register it. If empty, no dependency is recorded.",
)];
pub(crate) const MARKED: &[Param] = &[Param::new(
    "lictor-marked",
    Switch,
    "Refuses an anonymous caller that may not read all services, since its response would not be marked as filtered.",
)];
pub(crate) const PASSING: &[Param] = &[Param::new(
    "passing",
    Switch,
    "Only instances whose service and node checks all pass, plus failing instances that are retained.",
)
.invalid_status(400)];
/// Adds the past statuses of instances.
pub(crate) const HISTORY: &[Param] = &[Param::new("history", Flag, "Includes the last 50 status changes.")];
pub(crate) const PARTIAL: &[Param] = &[Param::new(
    "partial",
    Flag,
    "Services that have not changed since `index` may be left out; `X-Lictor-Partial` then says so.",
)];
pub(crate) const TARGETS: &[Param] = &[
    Param::new("service", Text, "Only the checks of this service and its nodes."),
    Param::new("node", Text, "Only the checks on this node."),
];
pub(crate) const REPORTED: &[Param] = &[
    Param::new("service", Text, "Only the instances and proxies of this service, also the removed ones."),
    Param::new("calls", Flag, "Also the warnings about undelivered calls."),
];
pub(crate) const TRAFFIC: &[Param] = &[
    Param::new("service", Text, "Only the calls to this service. Also lists its worst instances."),
    Param::new("from", Text, "Only the calls from this service."),
];
/// Filters the journal of changes.
pub(crate) const CHANGES: &[Param] = &[
    Param::new("since", Duration, "Only changes within this period, such as `10m`.").invalid_status(400),
    Param::new("kind", Word(&["node", "service", "check", "key", "server"]), "Only changes of this kind.")
        .invalid_status(400),
    Param::new("about", Text, "Only changes to this node, service, check or key, or under a key prefix ending in `/`."),
    Param::new("limit", Number, "Maximum number of changes, the newest first.").invalid_status(400),
];
pub(crate) const SEGMENT: &[Param] =
    &[Param::new("segment", Text, "Segments are not supported: naming one returns no results.")];

/// The parameters of a KV read.
pub(crate) const KEYS: &[Param] = &[
    RECURSE,
    Param::new("keys", Flag, "Returns only the names of the keys with this prefix."),
    Param::new("separator", Text, "With `keys`: truncates names at the first separator after the prefix."),
    Param::new("raw", Flag, "Returns the raw value instead of JSON."),
];
pub(crate) const KEY_PUT: &[Param] = &[
    DC,
    DC_ALIAS,
    Param::new("flags", Number, "A number that is stored with the value.").invalid_status(500),
    CAS,
    Param::new("acquire", Id, "The session that acquires the lock. Not with `cas` or `release`.").invalid_status(500),
    Param::new("release", Id, "The session that releases the lock. An invalid ID releases nothing."),
    Param::new(
        "sequence",
        Switch,
        "Creates a key by appending the next ten-digit sequence number to this one. Not with `cas` or `release`. An \
         addition to Consul's API.",
    )
    .invalid_status(400),
    SEQUENCER,
];
pub(crate) const KEY_DELETE: &[Param] =
    &[DC, DC_ALIAS, Param { kind: Switch, ..RECURSE }.invalid_status(400), CAS, SEQUENCER];
/// The parameter that makes a write conditional on a lock being held.
pub(crate) const FENCE: &[Param] = &[SEQUENCER];

/// The parameters of the execution of a prepared query.
pub(crate) const EXECUTE: &[Param] = &[
    Param::new("limit", Integer, "Maximum number of instances; no limit unless above 0.").invalid_status(500),
    Param::new("connect", Boolean, "Only instances that a mesh can reach.").invalid_status(400),
];
pub(crate) const PEM: &[Param] = &[Param::new("pem", Switch, "The certificate itself, in PEM.").invalid_status(400)];
pub(crate) const EVENT: &[Param] = &[
    DC,
    DC_ALIAS,
    Param::new("node", Regex, "Only for nodes whose name matches.").invalid_status(400),
    Param::new("service", Regex, "Only for nodes with a matching service.").invalid_status(400),
];
pub(crate) const EVENTS: &[Param] = &[Param::new("name", Text, "Only events with this name.")];
pub(crate) const WATCH: &[Param] = &[
    Param::new("service", Text, "Instances of this service, as `health/service`. At least one watch is required.")
        .repeatable()
        .example("web"),
    Param::new("kv", Text, "Keys with this prefix, as `kv?recurse`.").repeatable(),
    Param::new("key", Text, "This key, as `kv`.").repeatable(),
    Param::new("checks", Word(&["any", "passing", "warning", "critical"]), "Checks in this state, as `health/state`.")
        .repeatable()
        .invalid_status(400),
    Param::new("nodes", Word(&[""]), "All nodes, as `catalog/nodes`.").invalid_status(400),
    Param::new("services", Word(&[""]), "All names of services, as `catalog/services`.").invalid_status(400),
    Param::new("instances", Word(&[""]), "All instances with the reasons for their status, as `health/services`.")
        .invalid_status(400),
    Param::new("troubles", Word(&[""]), "What is wrong, as `health/troubles`.").invalid_status(400),
    Param::new("changes", Word(&[""]), "The last changes, as `changes`.").invalid_status(400),
    Param::new("members", Word(&[""]), "The members of the cluster, as `agent/members`.").invalid_status(400),
    Param::new("state", Word(&[""]), "The leader and the state of each server, as `status/servers`.")
        .invalid_status(400),
    Param::new("last-event-id", Text, "The event to resume after; the header `Last-Event-ID` takes precedence."),
    DC,
    DC_ALIAS,
    STALE,
    CONSISTENT,
    MAX_STALE,
];

/// Selects a Raft peer.
pub(crate) const PEER: &[Param] = &[
    DC,
    DC_ALIAS,
    Param::new("id", Text, "The server's id. Either this or its address."),
    Param::new("address", Text, "The server's address, as in the configuration."),
];
pub(crate) const TRANSFER_LEADER: &[Param] = &[
    DC,
    DC_ALIAS,
    Param::new("id", Id, "The new leader; by default the most up-to-date healthy voter.").invalid_status(400),
];
/// The parameters of a write of autopilot's settings.
pub(crate) const SETTINGS: &[Param] =
    &[DC, DC_ALIAS, Param::new("cas", Number, "Only if the settings' `ModifyIndex` is this one.").invalid_status(400)];
pub(crate) const KEYRING: &[Param] = &[
    DC,
    DC_ALIAS,
    Param::new("relay-factor", Number, "From 0 to 5; no effect, as members are contacted directly.")
        .invalid_status(400),
];
pub(crate) const LOCAL_ONLY: &[Param] = &[Param::new("local-only", Flag, "Omits the WAN keys.")];
pub(crate) const GLOBAL: &[Param] = &[Param::new("global", Flag, "Include all datacenters.")];
pub(crate) const CONFIRM: &[Param] =
    &[Param::new("confirm", Text, "The `Confirm` code returned by a GET of this path.").required()];

pub(crate) const CHAIN: &[Param] =
    &[Param::new("compile-dc", Text, "The datacenter of the service; by default the agent's own.")];
pub(in crate::http) const ENTRY_CAS: &[Param] =
    &[Param::new("cas", Number, "Only if the entry's `ModifyIndex` is this one; 0 if it must not exist.")
        .invalid_status(500)];
pub(in crate::http) const UPSTREAMS: &[Param] =
    &[Param::new("upstream", Text, "An upstream of the proxy.").repeatable()];
pub(in crate::http) const DEFAULT_ALLOW: &[Param] =
    &[Param::new("default-allow", Flag, "Also the services for which no intention decides.")];
pub(in crate::http) const GATEWAY_KEYS: &[Param] =
    &[Param::new("keys", Flag, "Also the private keys, which needs `service:write` on the gateway.")];
pub(in crate::http) const ACME_SINCE: &[Param] =
    &[Param::new("since", Number, "Only the rows that have changed after this index.").invalid_status(400)];
/// Selects intentions.
pub(crate) const MATCH: &[Param] = &[
    Param::new("by", Word(&["source", "destination"]), "Whether the names are sources or destinations.")
        .required()
        .invalid_status(500),
    Param::new("name", Text, "The name of a service.").repeatable().required(),
];
pub(crate) const INTENTION_CHECK: &[Param] = &[
    Param::new("source", Text, "The service that connects.").required(),
    Param::new("destination", Text, "The service that is connected to.").required(),
];
pub(crate) const METRICS: &[Param] = &[Param::new("format", Text, "`prometheus` for Prometheus' text format.")];
pub(crate) const LOG: &[Param] = &[
    Param::new(
        "loglevel",
        Word(&["trace", "debug", "info", "warn", "error"]),
        "The lowest level to show; by default `info`.",
    )
    .invalid_status(400),
    Param::new("logjson", Flag, "Each line is a JSON object."),
];
pub(crate) const WAN: &[Param] =
    &[Param::new("wan", Text, "If not empty, uses the WAN pool: the servers of all datacenters.")];
pub(crate) const MEMBERS: &[Param] =
    &[Param::new("segment", Word(&["", "_all"]), "Segments are not supported: both values return all members.")
        .invalid_status(500)];
pub(crate) const READY: &[Param] = &[Param::new("quorum", Flag, "A server must also be part of a quorum now.")];
pub(crate) const FORCE_LEAVE: &[Param] = &[
    Param::new("prune", Switch, "Removes the member from the member list immediately.").invalid_status(400),
    Param::new("wan", Flag, "The node is a WAN member, written as `name.datacenter`."),
];
/// The parameter that makes a reload report what has changed.
pub(crate) const REPORT: &[Param] =
    &[Param::new("report", Flag, "Respond with what has changed; an addition to Consul's API.")];
const OWN_NODE: Param =
    Param::new("node", Text, "The request is refused unless it reaches this node's agent.").invalid_status(400);
pub(crate) const MAINTENANCE: &[Param] = &[
    OWN_NODE,
    Param::new("enable", Boolean, "Whether maintenance begins or ends.").required().invalid_status(400),
    Param::new("reason", Text, "The reason, for other users."),
];
pub(crate) const DRAIN: &[Param] = &[
    OWN_NODE,
    Param::new("reason", Text, "The reason, for other users."),
    Param::new("for", Duration, "The drain ends by itself after this time.").invalid_status(400),
    Param::new("min-available", Number, "Minimum number of passing instances that each affected service must keep.")
        .invalid_status(400),
];
pub(crate) const REGISTER: &[Param] = &[
    Param::new("check-node-address", Flag, "TCP checks of the service's port at 127.0.0.1 go to the node's address."),
    Param::new(
        "replace-existing-checks",
        Switch,
        "`true` also removes separately registered checks. `false` keeps those of the earlier definition.",
    )
    .invalid_status(400),
    Param::new("token", Text, "The ACL token that the agent stores and uses to sync the service."),
];
pub(crate) const NOTE: &[Param] = &[Param::new("note", Text, "Becomes the check's output.")];
/// Filters the list of tokens.
pub(crate) const TOKENS: &[Param] = &[
    Param::new("policy", Text, "Only tokens that name the policy with this id.").invalid_status(500),
    Param::new("role", Text, "Only tokens with the role of this id.").invalid_status(500),
    Param::new("authmethod", Text, "Only tokens created by this auth method."),
    Param::new("servicename", Text, "Only tokens with this service identity."),
];
pub(crate) const ROLES: &[Param] =
    &[Param::new("policy", Text, "Only roles with the policy of this id.").invalid_status(500)];
/// Filters the list of binding rules.
pub(crate) const RULES: &[Param] = &[Param::new("authmethod", Text, "Only rules of this auth method.")];
pub(crate) const HOLDER: &[Param] =
    &[Param::new("holder", Switch, "Includes the holders of all logins, and not only of people; not in Consul.")];
pub(crate) const EXPANDED: &[Param] =
    &[Param::new("expanded", Flag, "Includes the token's effective policies and roles.")];
pub(crate) const MACHINES: &[Param] =
    &[Param::new("machines", Switch, "Also deletes the tokens and nodes of its machines.")];
/// The parameters of `/v1/acl/why`, which name the access to explain.
pub(crate) const WHY: &[Param] = &[
    Param::new("resource", Text, "The resource type as written in rules, such as `key`.")
        .required()
        .invalid_status(400),
    Param::new("segment", Text, "The name of the resource."),
    Param::new("access", Word(&["read", "list", "write"]), "The access level to check.").required().invalid_status(400),
    Param::new("accessor", Text, "The accessor ID of the token; by default the caller's."),
];
/// The filters of `/v1/operator/audit`. Texts match in any case.
pub(crate) const AUDIT: &[Param] = &[
    Param::new("subject", Text, "Only requests with this text in the name, ID or node of a subject."),
    Param::new("who", Text, "Only requests whose holder, token description or accessor contains this text."),
    Param::new("kind", Text, "Only requests with a subject of this kind."),
    Param::new("denied", Switch, "Lists denied requests instead of changes."),
    Param::new("since", Duration, "Only requests within this time.").invalid_status(400),
    Param::new("limit", Number, "Maximum number of requests: 100 by default, and at most 10,000.").invalid_status(400),
];
pub(crate) const FORMAT: &[Param] = &[Param::new("format", Text, "`text` for plain text.")];
pub(crate) const PRETTY: Param = Param::new("pretty", Flag, "Indented by four spaces, with a newline at the end.");

/// The path parameters, named as in the routes' patterns.
const IDS: &[Param] = &[
    Param::new("key", Text, "A key. Slashes are part of it, and need no encoding."),
    Param::new("service", Text, "The name of a service."),
    Param::new("gateway", Text, "The name of an API gateway."),
    Param::new("node", Text, "The name of a node."),
    Param::new("state", Word(&["any", "passing", "warning", "critical"]), "The state of checks.").invalid_status(400),
    Param::new("session", Id, "The id of a session."),
    Param::new("id", Text, "The id that was given or returned at creation."),
    Param::new("name", Text, "The name."),
    Param::new("query", Id, "The id of a prepared query."),
    Param::new("entry", Kind::Entry, "A kind of config entry, or a kind and a name with a slash between them."),
    Param::new("intention", Id, "The id of an intention."),
    Param::new("check", Text, "The id of a check of this agent."),
    Param::new("address", Address, "The address of a member, or its name; with a port unless that is the default one."),
];

/// The path parameter with this name. A unit test checks that every pattern's parameter is defined.
pub(super) fn id(name: &str) -> Option<&'static Param> {
    IDS.iter().find(|param| param.name == name)
}
