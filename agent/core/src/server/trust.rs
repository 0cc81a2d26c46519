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
    /// The trust that follows from the configuration. `verify_incoming` is separate because a reload changes it.
    pub(crate) const fn new(config: &Resolved, verify_incoming: bool) -> Self {
        // `auto_config` gives each agent a token for its node.
        let all_enrol = config.auto_config.authorization.is_some() && !config.tls.auto_encrypt.give;
        let may_lack_tokens = config.acl.enabled && !config.acl.open && !all_enrol;
        match (verify_incoming, may_lack_tokens) {
            (false, _) => Self::Full,
            (true, true) => Self::NewNodes,
            (true, false) => Self::Liveness,
        }
    }
}
