//! Access control on this agent: the caller of a request and its permissions ([`Caller`]), the agent's own tokens, the
//! syntax of rules, and logins through auth methods.
//!
//! Tokens, policies and roles are in the catalog (`catalog/src/acl/mod.rs`). Servers authorize from their own view. A
//! client agent authorizes only requests about itself, with tokens that a server has resolved.

mod caller;
pub mod invitation;
mod issuers;
mod jwks;
pub mod jwt;
pub mod keys;
mod kubernetes;
mod method;
mod needs;
pub mod oidc;
mod outcome;
mod resolver;
pub mod rules;
pub mod transport;

pub use caller::{ANYONE, Caller, PERMISSION_DENIED, Permissions, Principal, TOKEN_NOT_FOUND, TokenError};
pub use issuers::Issuers;
pub use issuers::LoginError;
pub use jwks::KeySource;
pub use kubernetes::KubernetesConfigError;
pub use method::{AuthMethodError, check_method};
pub use method::{Identity, Validator};
pub use needs::{permit_change, permit_run};
pub use outcome::{denied_outcome, generate_ids, generate_token_ids, token_error_outcome};
pub use resolver::{ResolvedToken, TokenResolver, digest};
