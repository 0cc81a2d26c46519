//! Remembers deleted tokens, so that a leader does not recreate one that is still in its configuration.
//!
//! The store does not know the servers' configurations, so it remembers every deleted token that has no expiry or auth
//! method. When the table is full, the tokens that look like configured ones are forgotten last.

use super::Store;
use super::apply::Change;
use crate::command::{AclKey, CREDENTIALS_LEVEL};
use crate::model::{AclPolicy, Index, Token};
use imbl::OrdMap;

/// Maximum number of remembered tokens. Beyond it, half of them are forgotten.
const TOKENS_MAX: usize = 4096;

/// Deleted tokens by the digest of their secret: whether each looked like a configured one, and its deletion index.
pub(super) type ConfiguredTokens = OrdMap<[u8; 32], (bool, Index)>;

impl Token {
    /// The description of `acl.tokens.initial_management`.
    pub const MANAGEMENT_DESCRIPTION: &str = "Initial Management Token";
    /// The description of `acl.tokens.agent`, if a leader has created it.
    pub const SERVERS_DESCRIPTION: &str = "Nodes of the servers";
    /// The description of `acl.tokens.dns`, if a leader has created it.
    pub const DNS_DESCRIPTION: &str = "DNS";

    pub(super) fn looks_configured(&self) -> bool {
        let descriptions = [Self::MANAGEMENT_DESCRIPTION, Self::SERVERS_DESCRIPTION, Self::DNS_DESCRIPTION];
        self.grants.policies.contains(&AclPolicy::MANAGEMENT) || descriptions.contains(&self.description.as_str())
    }
}

impl Store {
    /// Whether a token with this digest of its secret was deleted since a restore last replaced the tokens.
    pub fn has_deleted_token(&self, digest: &[u8; 32]) -> bool {
        self.configured_tokens.contains_key(digest) && self.acl.token_by(digest).is_none()
    }

    /// Records the deletion of a token that may be in a server's configuration. Call this before the row is deleted.
    pub(super) fn remember_configured_token(&mut self, key: &AclKey, change: &Change) {
        let AclKey::Token(accessor) = key else { return };
        let Some(token) = self.acl.token(*accessor) else { return };
        if self.feature_level < CREDENTIALS_LEVEL || token.expires_ms.is_some() || !token.method.is_empty() {
            return;
        }

        let tokens = &mut self.configured_tokens;
        tokens.insert(token.digest, (token.looks_configured(), change.index));
        if tokens.len() > TOKENS_MAX {
            let mut rows = Vec::from_iter(std::mem::take(tokens));
            rows.sort_by_key(|(_, rank)| *rank);
            *tokens = rows.into_iter().skip(TOKENS_MAX / 2).collect();
        }
    }
}
