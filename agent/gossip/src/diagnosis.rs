//! Why gossip does not work: what a running agent observes, and a request by which a program tests its settings.

use super::core::Gossip;
use super::identity::Identity;
use super::keyring::{Key, KeyLengthError, NONCE};
use super::lineage::Lineage;
use super::output::JoinError;
use super::seal::{Kind, Seal};
use super::wire::{self, JoinRefused, Numbered, PushPull, Request, Response};
use lictor_base::time::Instant;
use lictor_catalog::model::NodeName;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;
use uuid::Uuid;

/// UDP counts as blocked after `FALLBACKS_MIN` probes in a row were answered over TCP alone, for at least
/// `FALLBACKS_DURATION_MIN`.
const FALLBACKS_MIN: u32 = 5;
const FALLBACKS_DURATION_MIN: Duration = Duration::from_secs(10);
/// Other members probe an agent about once a second, so one that receives nothing for this long is unreachable.
const RECEIVED_WITHIN: Duration = Duration::from_secs(30);
/// How long a refused joiner is reported: two default intervals of `retry_join`, and some more.
const JOINER_TTL: Duration = Duration::from_secs(75);
const JOINERS_MAX: usize = 8;

/// How the other members reach this agent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reachability {
    Full,
    TcpOnly,
    /// The agent reaches others over TCP, and nothing arrives at its advertised address.
    None,
}

/// What an agent has observed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Diagnosis {
    pub reachability: Reachability,
    /// Why the agent could not join, as long as it knows no live member.
    pub join_error: Option<(SocketAddr, JoinError)>,
    /// The agents whose joins this agent has recently refused, with their addresses and the reasons.
    pub refused_joiners: Vec<(SocketAddr, NodeName, JoinRefused)>,
    /// The live agents of other clusters that this agent was joined with.
    pub links: Vec<(NodeName, Lineage)>,
    /// The address of another live member with this agent's name.
    pub namesake: Option<SocketAddr>,
}

#[derive(Debug, Default)]
pub(super) struct Symptoms {
    /// Since when no probe was answered over UDP, and how many were answered over TCP since then.
    fallbacks: Option<(Instant, u32)>,
    received: Option<Instant>,
    join_error: Option<(SocketAddr, JoinError)>,
    refused_joiners: BTreeMap<SocketAddr, (Instant, NodeName, JoinRefused)>,
}

impl Symptoms {
    /// A member has sent something to the advertised address.
    pub(super) const fn received(&mut self, now: Instant) {
        self.received = Some(now);
    }

    /// A probe was answered over UDP.
    pub(super) const fn acknowledged(&mut self) {
        self.fallbacks = None;
    }

    /// A probe was answered over TCP.
    pub(super) fn fell_back(&mut self, now: Instant) {
        let (_, count) = self.fallbacks.get_or_insert((now, 0));
        *count = count.saturating_add(1);
    }

    pub(super) fn joined(&mut self) {
        self.join_error = None;
    }

    /// Records a failed join. Only one error is kept: a refusal is preferred, and otherwise the first address stays.
    pub(super) fn join_failed(&mut self, to: SocketAddr, error: JoinError) {
        let is_refusal = |error: &JoinError| matches!(error, JoinError::Refused(_));
        let replaces =
            |(previous_to, previous): &(_, _)| *previous_to == to || (is_refusal(&error) && !is_refusal(previous));
        if self.join_error.as_ref().is_none_or(replaces) {
            self.join_error = Some((to, error));
        }
    }

    pub(super) fn on_join_request(&mut self, now: Instant, joiner: SocketAddr, name: &NodeName, response: &Response) {
        self.refused_joiners.retain(|_, (at, ..)| now.since(*at) < JOINER_TTL);
        let has_room = self.refused_joiners.len() < JOINERS_MAX || self.refused_joiners.contains_key(&joiner);
        match response {
            Response::Refused(JoinRefused::NoCluster) => {}
            Response::Refused(why) if has_room => {
                self.refused_joiners.insert(joiner, (now, name.clone(), why.clone()));
            }
            Response::State(_) => {
                self.refused_joiners.remove(&joiner);
            }
            _ => {}
        }
    }

    fn reachability(&self, now: Instant) -> Reachability {
        match self.fallbacks {
            Some((since, count)) if count >= FALLBACKS_MIN && now.since(since) >= FALLBACKS_DURATION_MIN => {
                let receives = self.received.is_some_and(|at| at > since && now.since(at) < RECEIVED_WITHIN);
                if receives { Reachability::TcpOnly } else { Reachability::None }
            }
            _ => Reachability::Full,
        }
    }
}

impl Gossip {
    pub fn diagnosis(&mut self, now: Instant) -> Diagnosis {
        if self.table.live_count() == 0 {
            self.symptoms.fallbacks = None;
        } else {
            self.symptoms.join_error = None;
        }
        let Symptoms { join_error, refused_joiners, .. } = &self.symptoms;
        let recent = refused_joiners.iter().filter(|(_, (at, ..))| now.since(*at) < JOINER_TTL);
        let linked = self.links.values().filter_map(|link| Some((link.members.first()?, link.lineage)));
        Diagnosis {
            links: linked
                .filter(|(agent, _)| agent.is_live())
                .map(|(agent, lineage)| (agent.name.clone(), lineage))
                .collect(),
            namesake: self
                .table
                .named(&self.meta.name)
                .find(|other| other.is_live())
                .map(|other| other.identity.address),
            reachability: self.symptoms.reachability(now),
            join_error: join_error.clone(),
            refused_joiners: recent.map(|(joiner, (_, name, why))| (*joiner, name.clone(), why.clone())).collect(),
        }
    }
}

/// Tests whether a member has the same gossip key and datacenter, without joining. The request is a push/pull for a
/// member that does not exist, which every release refuses after it has checked both.
pub struct CompatibilityProbe {
    seal: Seal,
    datacenter: String,
}

impl CompatibilityProbe {
    /// `nonce_seed` must be random.
    ///
    /// # Errors
    /// [`KeyLengthError`] when a key does not have a length that AES supports.
    pub fn new(keys: &[Key], datacenter: &str, nonce_seed: [u8; NONCE]) -> Result<Self, KeyLengthError> {
        Ok(Self { seal: Seal::new(keys, datacenter, "", nonce_seed)?, datacenter: datacenter.to_owned() })
    }

    /// The body to send to the member's gossip port over TCP.
    pub fn request(&mut self) -> Vec<u8> {
        let from = Identity { id: Uuid::nil(), counter: 0, address: ([0, 0, 0, 0], 0).into() };
        let datacenter = self.datacenter.clone();
        let label = String::new();
        let state = PushPull {
            datacenter,
            label,
            from,
            rows: Vec::new(),
            event_clock: 0,
            events: Vec::new(),
            adds_list: false,
        };
        let content = Request::PushPull { target: Uuid::nil(), state };
        self.seal.wrap(Kind::Request, &wire::write(&Numbered { number: 1, content }))
    }

    /// # Errors
    /// Why the member would refuse a join.
    pub fn read(&self, response: &[u8]) -> Result<(), JoinError> {
        match crate::message::decode_response(&self.seal, 1, response)?.0 {
            Response::Refused(JoinRefused::NotMe) => Ok(()),
            Response::Refused(why) => Err(why.into()),
            _ => Err(JoinError::Unreadable),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::DialError;

    fn at(seconds: u64) -> Instant {
        Instant(0) + Duration::from_secs(seconds)
    }

    #[test]
    fn probes_answered_only_over_tcp_mean_blocked_udp_if_anything_arrives() {
        let mut symptoms = Symptoms::default();
        symptoms.received(at(0));
        (1..=9).for_each(|second| symptoms.fell_back(at(second)));
        assert_eq!(symptoms.reachability(at(9)), Reachability::Full, "too short");
        assert_eq!(symptoms.reachability(at(11)), Reachability::None);
        symptoms.received(at(11));
        assert_eq!(symptoms.reachability(at(12)), Reachability::TcpOnly);
        symptoms.acknowledged();
        symptoms.fell_back(at(13));
        assert_eq!(symptoms.reachability(at(60)), Reachability::Full, "one member is not enough");
    }

    #[test]
    fn a_refusal_is_kept_until_the_same_member_answers_differently() {
        let member = |port| SocketAddr::from(([10, 0, 0, 1], port));
        let silence = JoinError::Dial(DialError::TimedOut);
        let refusal = JoinError::Refused(JoinRefused::Key);
        let mut symptoms = Symptoms::default();
        for (port, error) in [(1, &silence), (2, &refusal), (3, &refusal), (1, &silence)] {
            symptoms.join_failed(member(port), error.clone());
        }
        assert_eq!(symptoms.join_error, Some((member(2), refusal)));
        symptoms.join_failed(member(2), silence.clone());
        assert_eq!(symptoms.join_error, Some((member(2), silence)));
    }
}
