//! CAs as plain values: the cluster's own, which signs for services and client agents, and the operator's, for TLS
//! between agents. Other modules decide who signs, and where roots and keys are stored.

pub mod agents;
pub mod authority;
pub mod identity;
pub mod ingress;
pub mod intermediate;
pub mod pem;
pub mod provider;
pub mod rotation;
pub mod vault;
