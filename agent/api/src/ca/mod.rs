//! CAs as plain values: the cluster's own, which signs for services and client agents, and the operator's, for TLS
//! between agents.
//!
//! This module generates keys, and builds, signs and reads certificates. It never stores them or opens a file or
//! socket: other modules decide who signs and where roots and keys are stored, and Vault is reached through a
//! `CaEnvironment`.
//!
//! For the cluster's CA, begin with `authority.rs`, which generates a root and signs certificates with it.
//! `provider.rs` turns new settings into a command for the log. It gets the new root from `rotation.rs`, or from Vault
//! through `vault.rs`. A datacenter without the root's key signs with an intermediate CA (`intermediate.rs`).
//! `ingress.rs` chooses the DNS names of an ingress gateway's certificate.
//!
//! The operator's CA is in `agents.rs`. `identity.rs` reads which peer a verified certificate of either CA identifies,
//! and `pem.rs` has the text form of certificates and keys.

pub mod agents;
pub mod authority;
pub mod identity;
pub mod ingress;
pub mod intermediate;
pub mod pem;
pub mod provider;
pub mod rotation;
pub mod vault;
