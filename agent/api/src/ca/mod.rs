//! Certificate authorities as values: the cluster's own, which signs for services and client agents, and the one that an
//! operator keeps for agents. Who signs, and where roots and keys are kept, is decided elsewhere.

pub mod agents;
pub mod authority;
pub mod identity;
pub mod ingress;
pub mod intermediate;
pub mod pem;
pub(crate) mod provider;
pub mod rotation;
pub mod vault;
