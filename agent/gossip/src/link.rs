//! An explicit join between two clusters. The two agents list each other's members, and share nothing else.

use super::core::Gossip;
use super::exchange::DialPurpose;
use super::lineage::Lineage;
use super::member::{FOREIGN_TAG, Member, MemberStatus};
use super::output::{JoinError, Output};
use super::timers::Task;
use super::wire::{PushPull, Request, Response};
use lictor_base::time::Instant;
use lictor_catalog::model::folded;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

const LINKS_MAX: usize = 8;
const POLL_INTERVAL: Duration = Duration::from_secs(5);

/// What an agent of another cluster has last reported.
#[derive(Debug)]
pub(super) struct Link {
    pub(super) lineage: Lineage,
    /// The members of the other cluster, the linked agent first.
    pub(super) members: Vec<Member>,
    updated: Instant,
}

impl Gossip {
    /// The members of other clusters that this agent was joined with. None of them counts as a server.
    pub fn foreign_members(&self) -> Vec<Member> {
        let all = self.links.values().flat_map(|link| &link.members);
        let mut members: Vec<_> = all.filter(|member| self.table.reported(member.id).is_none()).cloned().collect();
        members.sort_by_key(|member| member.id);
        members.dedup_by_key(|member| member.id);
        members
    }

    /// Creates or updates the link to the sender of a list.
    pub(super) fn link(&mut self, now: Instant, lineage: Lineage, state: &PushPull) {
        let members = state.live().take(self.config.members_max).map(|(address, meta)| {
            let mut tags = Arc::clone(&meta.tags);
            Arc::make_mut(&mut tags).insert(FOREIGN_TAG.to_owned(), "1".to_owned());
            Member { id: meta.id, name: meta.name.clone(), address, status: MemberStatus::Alive, tags }
        });
        self.links.insert(state.from.address, Link { lineage, members: members.collect(), updated: now });
        if !self.timers.has(&Task::Links) {
            self.timers.set(now + POLL_INTERVAL, Task::Links);
        }
        if self.links.len() > LINKS_MAX {
            self.links.pop_first();
        }
        self.out.push(Output::Changed);
    }

    /// Ends the links to the cluster of this member. Returns whether there were any.
    pub(super) fn unlink(&mut self, name: &str) -> bool {
        let lists = |link: &Link| link.members.iter().any(|member| folded(&member.name) == folded(name));
        let found = self.links.extract_if(.., |_, link| lists(link)).count() > 0;
        if found {
            self.out.push(Output::Changed);
        }
        found
    }

    pub(super) fn poll_links(&mut self, now: Instant) {
        if !self.links.is_empty() {
            self.timers.set(now + POLL_INTERVAL, Task::Links);
        }
        for to in self.links.keys().copied().collect::<Vec<_>>() {
            self.dial(now, to, DialPurpose::Link(to), Request::Link(self.me().address));
        }
    }

    pub(super) fn on_link_response(&mut self, now: Instant, to: SocketAddr, response: Result<Response, JoinError>) {
        let Some(mut link) = self.links.remove(&to) else { return };
        match response {
            Ok(Response::State(state)) => return self.link(now, link.lineage, &state),
            Err(JoinError::Dial(_)) if now.since(link.updated) < self.config.reconnect_timeout => {
                link.members.truncate(1);
                for member in link.members.iter_mut() {
                    member.status = MemberStatus::Dead;
                }
                self.links.insert(to, link);
            }
            // The other agent has ended the link, or has been unreachable for too long.
            _ => {}
        }
        self.out.push(Output::Changed);
    }
}
