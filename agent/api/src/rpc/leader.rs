//! What a leader asks the other servers outside the log.

use serde::{Deserialize, Serialize};
use std::time::Duration;

/// A list of node IDs. The response has those that have talked to the server lately, each with the time since then.
pub const CONTACTS: &str = "/contacts";
/// The leader's suspects, for its successor. The response says whether the server has lately turned an agent away.
pub const SUSPECTS: &str = "/suspects";
/// Maximum size of either list, in bytes.
pub const CONTACTS_MAX: usize = 512 << 10;
/// No request. The response is [`Promptness`].
pub const PROMPTNESS: &str = "/promptness";

/// What a leader that lacks CPU time needs to know of another server.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Promptness {
    pub is_prompt: bool,
    /// The time since it last gave leadership up for lack of CPU time.
    pub since_handover: Option<Duration>,
}
