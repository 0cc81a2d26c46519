//! Keeps a server without a log from creating a second cluster beside the one that it belongs to.

use super::Role;
use crate::server::tags::ServerTags;
use lictor_gossip::{Member, MemberStatus};

/// What a server without a cluster knows of an earlier one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum History {
    #[default]
    None,
    /// The server's first attempt to join may find a cluster.
    /// [`AgentAction::EndSearch`](crate::act::AgentAction::EndSearch) follows that attempt.
    Unknown,
    /// The server remembers other members.
    Peers,
    /// The remains of a log are in its data directory.
    Log,
    /// The server was allowed to bootstrap only once, and has used that permit.
    PermitUsed,
}

impl Role {
    /// Sets what is known of an earlier cluster. Must be called before the first turn.
    pub const fn set_history(&mut self, history: History) {
        self.history = history;
    }

    pub(crate) fn end_search(&mut self) {
        if self.history == History::Unknown {
            self.history = History::None;
        }
    }

    /// Why this server must not take part in a bootstrap, regardless of the other servers; `None` if it may.
    pub(super) fn bootstrap_obstacle(&self) -> Option<String> {
        if self.config.expect == 0
            || self.cluster.is_some()
            || self.bootstrap.is_bound()
            || !self.established.is_empty()
        {
            return None;
        }
        let remedy = match self.history {
            History::None => return None,
            History::Unknown => return Some("looking for an existing cluster".to_owned()),
            History::Log => {
                "move the directory raft and the file peers out of its data directory, and restart it".to_owned()
            }
            History::PermitUsed => "stop it, empty its data directory except for backups, run `lictor secure install \
                                    -replace` with its files again, and start it"
                .to_owned(),
            History::Peers if self.config.expect > 1 && !self.servers.iter().any(is_failed_server) => return None,
            History::Peers => "stop it, remove the file peers from its data directory, and start it again".to_owned(),
        };
        Some(format!(
            "this server has lost its log, and waits to be added by its cluster; to create an empty cluster instead, {remedy}"
        ))
    }
}

/// Whether a member is a failed server that belonged to a cluster.
fn is_failed_server(member: &Member) -> bool {
    member.status == MemberStatus::Dead && ServerTags::of(member).is_some_and(|tags| tags.cluster.is_some())
}
