//! How far a server believes gossip.

use lictor_config::Resolved;

/// What a member of gossip can change without a certificate or a token.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum GossipTrust {
    /// Everything: the server port is open to anyone as well.
    #[default]
    Full,
    /// As [`Self::Liveness`], but unknown nodes are created: agents may lack a token to register themselves.
    NewNodes,
    /// Only whether a registered agent is alive, has failed or has left.
    Liveness,
}

impl GossipTrust {
    /// `verify_incoming` is passed separately because a reload changes it.
    pub(crate) const fn new(config: &Resolved, verify_incoming: bool) -> Self {
        // An agent that gets its certificate from the servers has a token for its node.
        let may_lack_tokens = config.acl.enabled && !config.acl.open && !config.certifies_agents();
        match (verify_incoming, may_lack_tokens) {
            (false, _) => Self::Full,
            (true, true) => Self::NewNodes,
            (true, false) => Self::Liveness,
        }
    }
}
