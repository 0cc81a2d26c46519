//! The body that creates a session.

use crate::value::Span;
use crate::value::schema::SpanText;
use serde_json::json;

schemas! {
    Behavior = {
        "description": "What happens to the keys that the session has locked when it ends.",
        "type": "string",
        "enum": ["release", "delete"],
    };
    Scope = {"description": "A namespace; only the default one exists.", "type": "string", "examples": ["", "default"]};
}

bodies! {
    /// A new session.
    #[schemars(!deny_unknown_fields)]
    #[schemars(example = json!({"Name": "lock", "NodeChecks": [], "Behavior": "delete", "LockDelay": "1s", "TTL": "30s"}))]
    struct SessionRequest {
        /// The session's node; by default that of the agent.
        node: String,
        /// The checks of the node that the session depends on; by default `serfHealth`.
        node_checks: Option<Vec<String>>,
        /// The older field: further checks of the node or of services. An empty list stands for empty `NodeChecks`.
        checks: Option<Vec<String>>,
        service_checks: Vec<ServiceCheckGiven>,
        name: String,
        /// How long the session's locks cannot be acquired after its end. A number below 1000 means seconds.
        lock_delay: Span,
        #[schemars(with = "Behavior")]
        behavior: String,
        /// From 10 s to 24 h, or empty.
        #[serde(rename = "TTL")]
        #[schemars(with = "SpanText")]
        ttl: String,
    }

    #[schemars(!deny_unknown_fields)]
    struct ServiceCheckGiven {
        #[serde(rename = "ID")]
        id: String,
        #[schemars(with = "Scope")]
        namespace: String,
    }
}
