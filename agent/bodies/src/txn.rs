//! The operations of a transaction.

use crate::catalog::{CheckGiven, NodeGiven, ServiceGiven};
use crate::value::schema::Octets;
use serde_json::json;

schemas! {
    KeyVerb = {
        "type": "string",
        "enum": [
            "get", "get-or-empty", "get-tree", "check-index", "check-session", "check-not-exists", "set", "cas", "lock",
            "unlock", "delete", "delete-cas", "delete-tree",
        ],
    };
    Verb = {"type": "string", "enum": ["get", "set", "cas", "delete", "delete-cas"]};
}

bodies! {
    /// One operation of a transaction. If several fields are present, the first one counts.
    #[schemars(example = json!({"KV": {"Verb": "set", "Key": "a", "Value": "bGljdG9y"}}))]
    struct Operation {
        #[serde(rename = "KV")]
        kv: Option<KeyOperation>,
        node: Option<NodeOperation>,
        service: Option<ServiceOperation>,
        check: Option<CheckOperation>,
    }

    struct KeyOperation requires "Verb" {
        #[schemars(with = "KeyVerb")]
        verb: String,
        key: String,
        session: String,
        flags: u64,
        index: u64,
        #[schemars(with = "Octets")]
        value: String,
    }

    struct NodeOperation requires "Verb", "Node" {
        #[schemars(with = "Verb")]
        verb: String,
        #[schemars(with = "NodeGiven")]
        node: Option<NodeGiven>,
    }

    struct ServiceOperation requires "Verb", "Node", "Service" {
        #[schemars(with = "Verb")]
        verb: String,
        #[schemars(with = "ServiceGiven")]
        service: Option<ServiceGiven>,
        node: String,
    }

    struct CheckOperation requires "Verb", "Check" {
        #[schemars(with = "Verb")]
        verb: String,
        #[schemars(with = "CheckGiven")]
        check: Option<CheckGiven>,
    }
}
