//! A stand-in for gossip, whose time and memory grow with the square of the agents in one process.
//!
//! The world keeps the list of members and hands it to all agents, which run everything else as usual. The delays are
//! those that real gossip shows among 1,000 simulated agents. Joins cost a server its list; gossip's own messages, and
//! the tags of client agents, are left out.

use super::cpu::{MEMBER, MESSAGE};
use super::host::TaskResponse;
use super::node::Node;
use super::world::{MS, SECOND, SimEvent, World};
use lictor_core::agent::own_tags;
use lictor_core::effect::Answer;
use lictor_gossip::{Lineage, Member, MemberStatus};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

/// How often the member lists are updated, in ns. A change then takes up to this long to reach each agent.
const INTERVAL: u64 = 500 * MS;
/// A silent member becomes suspect after this time, and less than [`DETECTION_SPREAD`] seconds more.
const DETECTION_MIN: u64 = SECOND;
const DETECTION_SPREAD: u64 = 8;
/// How long a member stays suspect before it counts as failed, in ns: the least that gossip allows.
const SUSPICION: u64 = 3 * SECOND;

/// The member lists that replace gossip: one for the nodes outside [`World::gossip_minority`], one for those inside.
#[derive(Default)]
pub(super) struct Roster {
    sides: [Side; 2],
}

#[derive(Default)]
struct Side {
    /// By node: the member, and when it was last heard.
    known: BTreeMap<usize, (Member, u64)>,
    members: Arc<[Member]>,
    /// `members` without the tags of client agents, for those agents. Searching all tags would slow a run down.
    brief: Arc<[Member]>,
}

impl Side {
    fn update(&mut self, nodes: &[Node], now: u64, reaches: impl Fn(usize) -> bool) {
        let mut has_changed = false;
        for (at, node) in nodes.iter().enumerate() {
            let is_heard = node.process.is_some() && reaches(at);
            match self.known.get_mut(&at) {
                Some((member, heard)) if !is_heard => {
                    let suspected = *heard + DETECTION_MIN + at as u64 % DETECTION_SPREAD * SECOND;
                    if now >= suspected {
                        let status =
                            if now < suspected + SUSPICION { MemberStatus::Suspect } else { MemberStatus::Dead };
                        has_changed |= std::mem::replace(&mut member.status, status) != status;
                    }
                }
                Some((member, heard)) if member.status == MemberStatus::Alive && !node.server => *heard = now,
                _ => {
                    let Some(member) = member(node).filter(|_| is_heard) else { continue };
                    let former = self.known.insert(at, (member.clone(), now));
                    has_changed |= former.is_none_or(|(former, _)| former != member);
                }
            }
        }
        if has_changed {
            let mut members = Vec::from_iter(self.known.values().map(|(member, _)| member.clone()));
            members.sort_by(|a, b| a.name.cmp(&b.name));
            self.members = members.clone().into();
            let no_tags = Arc::default();
            for client in members.iter_mut().filter(|member| !member.is_server()) {
                client.tags = Arc::clone(&no_tags);
            }
            self.brief = members.into();
        }
    }
}

fn member(node: &Node) -> Option<Member> {
    let process = node.process.as_ref()?;
    Some(Member {
        id: node.id,
        name: process.facts.node_name.clone(),
        address: node.gossip_address(),
        status: MemberStatus::Alive,
        tags: Arc::new(own_tags(&process.facts, process.agent.role())),
    })
}

impl World {
    /// Replaces gossip by a roster. No agent may have started yet.
    pub(super) fn use_roster(&mut self) {
        self.roster = Some(Roster::default());
        self.schedule_for_node(self.now, 0, SimEvent::Roster);
    }

    pub(super) fn update_roster(&mut self) {
        let Some(Roster { sides: [majority, minority] }) = &mut self.roster else { return };
        let apart = &self.gossip_minority;
        majority.update(&self.nodes, self.now, |node| !apart.contains(&node));
        minority.update(&self.nodes, self.now, |node| apart.is_empty() || apart.contains(&node));
        let [of_servers, of_majority, of_minority] =
            [&majority.members, &majority.brief, &minority.brief].map(Arc::clone);
        for node in 0..self.nodes.len() {
            let members = if self.nodes[node].server {
                &of_servers
            } else if self.gossip_minority.contains(&node) {
                &of_minority
            } else {
                &of_majority
            };
            if self.process(node).is_some_and(|process| !Arc::ptr_eq(&process.local.members, members)) {
                let delay = self.rng.below(INTERVAL - MS);
                self.schedule(self.now + delay, node, SimEvent::Members(Arc::clone(members)));
            }
        }
        self.schedule_for_node(self.now + INTERVAL, 0, SimEvent::Roster);
    }

    pub(super) fn set_members(&mut self, node: usize, members: Arc<[Member]>) {
        let now = self.nodes[node].local_now(self.now);
        if let Some(process) = self.process_mut(node) {
            process.agent.assume_members(now, members);
            self.request_turn(node, self.now);
        }
    }

    /// Answers the request `id` to join through these addresses.
    pub(super) fn join_roster(&mut self, node: usize, id: u64, addresses: &[SocketAddr]) {
        let targets = addresses.iter().filter_map(|address| self.node_at(address.ip()));
        let responds = |target: &usize| self.process(*target).is_some() && self.gossip_reaches(node, *target);
        let reached: Vec<usize> = targets.filter(responds).collect();
        for &target in &reached {
            self.charge(target, 2 * MESSAGE + MEMBER * self.nodes.len() as u64);
        }
        let cluster = reached.iter().find_map(|target| self.process(*target)?.hello.cluster);
        if let Some(cluster) = cluster.filter(|_| !self.nodes[node].server && self.nodes[node].lineage.is_none()) {
            self.set_cluster(node, Lineage::of(cluster));
        }
        let result = if reached.is_empty() { Err("no member responds".to_owned()) } else { Ok(reached.len()) };
        self.complete_request(node, id, TaskResponse::Answer(Answer::Joined(result)));
    }
}
