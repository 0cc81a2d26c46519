//! What a leader asks the other servers outside the log.

/// A list of node IDs. The response has those that have talked to the server lately, each with the time since then.
pub(crate) const CONTACTS: &str = "/contacts";
/// Maximum size of that list, in bytes: room for all members of gossip.
pub(crate) const CONTACTS_MAX: usize = 512 << 10;
