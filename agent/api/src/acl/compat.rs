//! Released methods that the agent itself no longer calls.

use super::TokenResolver;
use lictor_base::time::Instant;
use lictor_config::DownPolicy;

impl TokenResolver {
    /// Whether rows that were shown to this token may be shown again while no server is reachable.
    pub fn still_shows(&self, secret: &str, now_ms: u64) -> bool {
        let expiry = self.told(secret, Instant(0), now_ms).and_then(|(caller, _)| caller.expires_ms);
        !self.enabled() || self.config().down != DownPolicy::Deny && expiry.is_none_or(|expiry| now_ms < expiry)
    }
}
