//! Access control on this agent: whose request it is and what that may do ([`Speaker`]), the agent's own tokens, how rules
//! are written, and how clients that are known elsewhere log in.
//!
//! Tokens, policies and roles are in the catalog (`catalog/src/acl/mod.rs`). Servers decide from their own view. A client
//! agent decides only what concerns itself, with what a server told it of a token.

mod issuers;
mod jwks;
pub mod jwt;
pub mod keys;
mod kubernetes;
mod method;
mod needs;
mod outcome;
pub mod rules;
mod speaker;
mod speakers;
pub mod transport;

pub use issuers::Issuers;
pub(crate) use issuers::LoginError;
pub use jwks::KeySource;
pub use kubernetes::BadKubernetes;
pub use method::{BadMethod, check_method};
pub(crate) use method::{Identity, Validator};
pub use needs::{permit_change, permit_run};
pub use outcome::{draw, refusal, unknown};
pub use speaker::{ANYONE, May, Speaker, Stranger, Who};
pub use speakers::{Identified, Speakers, digest};
