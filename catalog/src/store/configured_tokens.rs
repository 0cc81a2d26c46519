//! Remembers the tokens that a server may have in its configuration, so that no leader creates one a second time.
//!
//! The store does not know the servers' configurations, and remembering every token would grow with history. So it
//! remembers those that look as a leader creates them, before they change or go.

use super::Store;
use super::apply::Change;
use crate::command::{AclKey, CREDENTIALS_LEVEL};
use crate::model::{AclPolicy, Index, Token};
use imbl::OrdMap;

/// Maximum number of remembered tokens. Beyond it, the one that changed longest ago is forgotten.
const TOKENS_MAX: usize = 4096;

/// The digests of their secrets, each with the index of its last change.
pub(super) type ConfiguredTokens = OrdMap<[u8; 32], Index>;

impl Token {
    /// The description of `acl.tokens.initial_management`.
    pub const MANAGEMENT_DESCRIPTION: &str = "Initial Management Token";
    /// The description of `acl.tokens.agent`, if a leader has created it.
    pub const SERVERS_DESCRIPTION: &str = "Nodes of the servers";
    /// The same for `acl.tokens.dns`.
    pub const DNS_DESCRIPTION: &str = "DNS";

    fn may_be_configured(&self) -> bool {
        let descriptions = [Self::MANAGEMENT_DESCRIPTION, Self::SERVERS_DESCRIPTION, Self::DNS_DESCRIPTION];
        let is_lasting = self.expires_ms.is_none() && self.method.is_empty();
        let is_management = self.grants.policies.contains(&AclPolicy::MANAGEMENT);
        is_lasting && (is_management || descriptions.contains(&self.description.as_str()))
    }
}

impl Store {
    /// Whether a configured token with this digest of its secret has existed since the last restore, and is gone.
    pub fn has_deleted_token(&self, digest: &[u8; 32]) -> bool {
        self.configured_tokens.contains_key(digest) && self.acl.token_by(digest).is_none()
    }

    /// Call it before a row is changed or deleted.
    pub(super) fn remember_configured_token(&mut self, key: &AclKey, change: &Change) {
        let AclKey::Token(accessor) = key else { return };
        let Some(token) = self.acl.token(*accessor) else { return };
        if self.feature_level < CREDENTIALS_LEVEL || !token.may_be_configured() {
            return;
        }

        let tokens = &mut self.configured_tokens;
        tokens.insert(token.digest, change.index);
        if tokens.len() > TOKENS_MAX
            && let Some((&oldest, _)) = tokens.iter().min_by_key(|(_, index)| **index)
        {
            tokens.remove(&oldest);
        }
    }
}
