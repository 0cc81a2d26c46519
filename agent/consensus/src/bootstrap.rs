//! Bootstrap: how the first servers form a cluster, by promises.
//!
//! Among exactly `bootstrap_expect` servers without state, the one with the lowest node id proposes the members and a
//! random cluster id; its proposal is also its promise. Every member durably promises at most one proposal and sends
//! that promise to all others. A server starts once it has the promises of all members, or receives a message from an
//! engine of that cluster. One durable refusal by a member ends a proposal, since its promises can never be
//! complete again, and releases every server that promised it.
//!
//! Sans-IO: what must be persisted comes out as [`Output::Persist`], and nothing that depends on it happens before
//! [`Bootstrap::persisted`]. It never decides anything for a server that already has state.

use super::{Algorithm, EngineId, Member, Members, decode, encode};
use bytes::Bytes;
use lictor_base::rng::Rng;
use lictor_base::time::Instant;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use uuid::Uuid;

/// First byte of messages and of the persisted promise.
const FORMAT: u8 = 1;
/// Interval at which promises are re-sent, since messages can be lost.
const RESEND_INTERVAL: Duration = Duration::from_secs(1);
/// How long to wait for a proposer that gossip has never shown, before its proposal is refused.
const PROPOSER_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum number of nodes remembered as seen.
const SEEN_MAX: usize = 1024;
/// Maximum number of first servers.
const EXPECT_MAX: usize = 64;
/// Maximum number of dead proposals remembered. Once it is reached, this server neither refuses a proposal nor gives up
/// its own promise.
const REFUSALS_MAX: usize = 256;

/// A server as gossip knows it, this one included.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Candidate {
    pub node: Uuid,
    pub engine: EngineId,
    pub expect: usize,
    /// The algorithm that the server is configured with.
    pub algorithm: Algorithm,
    /// The cluster that the server already belongs to.
    pub cluster: Option<Uuid>,
}

/// A proposed cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Proposal {
    pub cluster: Uuid,
    pub proposer: Uuid,
    /// Sorted by node id.
    pub members: Vec<Member>,
}

/// Messages between servers before there is a cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Message {
    /// `by` has promised `proposal`. `answer` marks the reply of a server that has started, which gets no reply itself.
    Promised {
        proposal: Proposal,
        by: Member,
        answer: bool,
    },
    Refused {
        cluster: Uuid,
        by: Member,
    },
}

impl Message {
    pub fn encode(&self) -> Bytes {
        encode(FORMAT, self)
    }

    /// `None` for anything that is not such a message.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let message = decode(FORMAT, bytes)?;
        match &message {
            Self::Promised { proposal, .. } if proposal.members.len() > EXPECT_MAX => None,
            _ => Some(message),
        }
    }
}

/// The promise and the refusals of this server, as persisted.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Promise {
    promised: Option<Proposal>,
    /// Clusters that must never be promised: refused by this server, or known to be dead.
    refused: BTreeSet<Uuid>,
}

/// What the host has to do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Output {
    Send {
        to: Uuid,
        message: Message,
    },
    /// Store this as [`Write::Promise`](super::Write::Promise), synced, then call [`Bootstrap::persisted`].
    Persist(Bytes),
    /// Write the cluster id, the [`bootstrap`](Algorithm::bootstrap) snapshot of these members and no promise in one
    /// synced batch, and start the engine. Keep passing messages in: servers that lag are still answered.
    Start {
        cluster: Uuid,
        members: Members,
    },
}

/// A persisted promise that cannot be read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the bootstrap promise cannot be read: run the version that wrote it")]
pub struct PromiseDecodeError;

/// One server's state in the protocol by which the first servers form a cluster.
#[derive(Clone, Debug)]
pub struct Bootstrap {
    me: Member,
    expect: usize,
    algorithm: Algorithm,
    promise: Promise,
    /// The promise is being written to disk; nothing else is decided meanwhile.
    saving: bool,
    /// Members known to have promised the proposal that this server promised.
    promises: BTreeSet<Member>,
    candidates: BTreeMap<Uuid, Candidate>,
    /// Every node that was ever a candidate.
    seen: BTreeSet<Uuid>,
    /// A proposal whose proposer gossip has never shown, and when it first arrived.
    unseen: Option<(Uuid, Instant)>,
    /// Time of the last poll.
    now: Instant,
    resend_at: Instant,
    started: bool,
    /// The cluster this server belongs to, once that is on disk.
    joined: Option<Uuid>,
}

impl Bootstrap {
    /// For a server whose store has no state. With `expect` 0, it waits to be added by an existing cluster.
    ///
    /// # Errors
    /// [`PromiseDecodeError`] when the recovered `promise` cannot be read.
    pub fn new(
        me: Member,
        expect: usize,
        algorithm: Algorithm,
        promise: Option<&[u8]>,
    ) -> Result<Self, PromiseDecodeError> {
        let promise: Promise = match promise {
            Some(bytes) => decode(FORMAT, bytes).ok_or(PromiseDecodeError)?,
            None => Promise::default(),
        };
        let mut bootstrap = Self {
            me,
            expect,
            algorithm,
            promise,
            saving: false,
            promises: BTreeSet::new(),
            candidates: BTreeMap::new(),
            seen: BTreeSet::new(),
            unseen: None,
            now: Instant(0),
            resend_at: Instant(0),
            started: false,
            joined: None,
        };
        bootstrap.count_known_promises();
        Ok(bootstrap)
    }

    /// To be called when gossip's view changes, and at least every second. `candidates` are the live servers, this one
    /// included.
    pub fn poll(&mut self, now: Instant, candidates: &[Candidate], rng: &mut Rng) -> Vec<Output> {
        self.candidates = candidates.iter().map(|candidate| (candidate.node, *candidate)).collect();
        self.now = now;
        if self.seen.len() < SEEN_MAX {
            self.seen.extend(self.candidates.keys());
        }

        let mut out = Vec::new();
        if self.started || self.saving {
            return out;
        }
        if self.promise.promised.is_none() && self.obstacle().is_none() && self.is_lowest() {
            let members = if self.expect == 1 { vec![self.me] } else { self.expected_members() };
            let cluster = self.algorithm.cluster_id(rng.uuid(), members.len());
            self.promise.promised = Some(Proposal { cluster, proposer: self.me.node, members });
            self.save(&mut out);
        } else if now >= self.resend_at {
            self.resend_at = now + RESEND_INTERVAL;
            self.broadcast_promise(&mut out);
            self.start_if_all_promised(&mut out);
        }

        out
    }

    /// A message from another server.
    pub fn receive(&mut self, message: Message) -> Vec<Output> {
        let mut out = Vec::new();
        if self.saving {
            // Drop the message while the promise is being written: the sender repeats it.
            return out;
        }
        match message {
            Message::Promised { proposal, by, answer } => self.on_promised(proposal, by, answer, &mut out),
            Message::Refused { cluster, by } => {
                let is_refused = self.promise.promised.as_ref().is_some_and(|bound| {
                    bound.cluster == cluster && bound.members.contains(&by) && !self.promises.contains(&by)
                });
                if is_refused && !self.started && self.joined.is_none() && self.promise.refused.len() < REFUSALS_MAX {
                    self.promise.promised = None;
                    self.promise.refused.insert(cluster);
                    self.save(&mut out);
                }
            }
        }
        out
    }

    /// Handles a message from an engine of `cluster`, which proves that all members have promised that cluster.
    pub fn heard(&mut self, cluster: Uuid) -> Vec<Output> {
        let mut out = Vec::new();
        if !self.saving && self.promise.promised.as_ref().is_some_and(|bound| bound.cluster == cluster) {
            self.start(&mut out);
        }
        out
    }

    /// Notes that this server's membership of `cluster` is on disk.
    ///
    /// From then on the server never promises anything again, and refuses proposals of other clusters. Without these
    /// refusals, a wiped server that proposed a cluster to members of its old one would wait for them forever.
    pub const fn joined(&mut self, cluster: Uuid) {
        self.joined = Some(cluster);
    }

    pub const fn has_joined(&self) -> bool {
        self.joined.is_some()
    }

    /// The last [`Output::Persist`] is on the disk.
    pub fn persisted(&mut self) -> Vec<Output> {
        let mut out = Vec::new();
        if !std::mem::take(&mut self.saving) {
            return out;
        }
        self.count_known_promises();
        self.broadcast_promise(&mut out);
        self.start_if_all_promised(&mut out);
        out
    }

    /// Whether this server has promised a proposal, and so must not join another cluster.
    pub const fn is_bound(&self) -> bool {
        self.promise.promised.is_some()
    }

    /// Why there is no cluster yet, for the log and for `lictor info`; `None` once started.
    pub fn waiting(&self) -> Option<String> {
        if self.started {
            return None;
        }
        let Some(bound) = &self.promise.promised else {
            return Some(self.obstacle().unwrap_or_else(|| match self.candidates.keys().next() {
                Some(lowest) => format!("waiting for server {lowest} to propose the cluster"),
                None => "waiting for gossip".to_owned(),
            }));
        };

        let missing = bound.members.iter().filter(|member| !self.promises.contains(member));
        let missing: Vec<String> =
            missing.map(|member| format!("{} (log store {})", member.node, member.engine)).collect();
        let others: Vec<String> = bound.members.iter().map(|member| member.node.to_string()).collect();
        Some(format!(
            "bound to the cluster proposed by server {}, which still lacks the promise of {}; if that server or its data is \
             lost for good, stop the servers {}, move their data directories away and start them again",
            bound.proposer,
            missing.join(", "),
            others.join(", "),
        ))
    }

    /// Why the servers that gossip shows cannot form a first cluster.
    fn obstacle(&self) -> Option<String> {
        let clusters = || self.candidates.values().filter_map(|other| Some((other.node, other.cluster?)));
        if let Some(mismatch) = clusters().find_map(|(_, cluster)| self.algorithm.fits(cluster).err()) {
            return Some(format!("this server is refused: {mismatch}"));
        }
        if self.expect == 0 {
            return Some("bootstrap_expect is not set: waiting to be added by a cluster".to_owned());
        }
        if let Some((node, cluster)) = clusters().next() {
            return Some(format!("server {node} belongs to cluster {cluster} already: waiting to be added by it"));
        }

        if self.expect == 1 {
            return None;
        }

        if let Some(other) = self.candidates.values().find(|other| other.expect != self.expect) {
            return Some(format!(
                "server {} has bootstrap_expect {}, this one {}: set them equal",
                other.node, other.expect, self.expect
            ));
        }
        if let Some(other) = self.candidates.values().find(|other| other.algorithm != self.algorithm) {
            return Some(format!(
                "server {} has consensus = \"{}\", this one \"{}\": set them equal",
                other.node, other.algorithm, self.algorithm
            ));
        }

        let found = self.candidates.len();
        let expect = self.expect;
        if !self.candidates.contains_key(&self.me.node) || found < expect {
            return Some(format!("{found} of {expect} expected servers are here"));
        }
        if found > expect || expect > EXPECT_MAX {
            return Some(format!("{found} servers are here, but bootstrap_expect is {expect}: stop some, or raise it"));
        }
        None
    }

    fn is_lowest(&self) -> bool {
        self.expect == 1 || self.candidates.keys().next() == Some(&self.me.node)
    }

    /// Changes `bootstrap_expect`. A promise that was made under the former value still binds.
    pub const fn set_expect(&mut self, expect: usize) {
        self.expect = expect;
    }

    fn expected_members(&self) -> Vec<Member> {
        self.candidates.values().map(|other| Member { engine: other.engine, node: other.node }).collect()
    }

    fn on_promised(&mut self, proposal: Proposal, by: Member, answer: bool, out: &mut Vec<Output>) {
        // The proposal may name this node with an earlier log store: a promise given by a wiped data directory can
        // neither be confirmed nor broken.
        if !proposal.members.contains(&self.me) || !proposal.members.contains(&by) || by == self.me {
            return;
        }

        let cluster = proposal.cluster;
        if let Some(ours) = self.joined {
            // A member of the proposed cluster has certainly promised it: no server starts before all members have.
            let message = if ours == cluster {
                Message::Promised { proposal, by: self.me, answer: true }
            } else {
                Message::Refused { cluster, by: self.me }
            };
            if !answer {
                out.push(Output::Send { to: by.node, message });
            }
            return;
        }

        if let Some(bound) = &self.promise.promised {
            if *bound == proposal {
                self.promises.insert(by);
                self.start_if_all_promised(out);
                if self.started && !answer {
                    let message = Message::Promised { proposal, by: self.me, answer: true };
                    out.push(Output::Send { to: by.node, message });
                }
                return;
            }
            // This server has promised another proposal and cannot promise this one as well: the refusal ends it and
            // releases its members.
            if !self.promise.refused.contains(&cluster) {
                self.refuse(cluster, out);
                return;
            }
        }

        if self.promise.refused.contains(&cluster) {
            out.push(Output::Send { to: by.node, message: Message::Refused { cluster, by: self.me } });
            return;
        }

        if !self.candidates.contains_key(&proposal.proposer) {
            if self.has_failed(&proposal) {
                self.refuse(cluster, out);
            }
            return;
        }
        // This server's view of the candidates may only lag: the proposal will be sent again.
        if self.obstacle().is_some() || self.expected_members() != proposal.members {
            return;
        }
        // The proposal was made while the servers were configured with another algorithm.
        if self.algorithm.fits(cluster).is_err() {
            return self.refuse(cluster, out);
        }

        self.promises = BTreeSet::from([by]);
        self.promise.promised = Some(proposal);
        self.save(out);
    }

    /// Whether the proposer, which gossip does not list now, counts as failed. If gossip has never listed it, it gets
    /// `PROPOSER_TIMEOUT` to appear: gossip may lag behind the message, or this server was restarted.
    fn has_failed(&mut self, proposal: &Proposal) -> bool {
        if self.seen.contains(&proposal.proposer) {
            return true;
        }
        match self.unseen {
            Some((cluster, since)) if cluster == proposal.cluster => self.now.since(since) >= PROPOSER_TIMEOUT,
            _ => {
                self.unseen = Some((proposal.cluster, self.now));
                false
            }
        }
    }

    /// Refuses the proposal of `cluster`. The refusal is persisted first, and sent when the proposal arrives again.
    fn refuse(&mut self, cluster: Uuid, out: &mut Vec<Output>) {
        if self.started || self.promise.refused.len() >= REFUSALS_MAX {
            return;
        }
        self.promise.refused.insert(cluster);
        self.save(out);
    }

    fn save(&mut self, out: &mut Vec<Output>) {
        self.saving = true;
        out.push(Output::Persist(encode(FORMAT, &self.promise)));
    }

    /// Counts this server's promise and the proposer's, which is the proposal itself.
    fn count_known_promises(&mut self) {
        let Some(bound) = &self.promise.promised else {
            self.promises.clear();
            return;
        };
        self.promises.retain(|member| bound.members.contains(member));
        self.promises.insert(self.me);
        self.promises.extend(bound.members.iter().find(|member| member.node == bound.proposer));
    }

    fn broadcast_promise(&self, out: &mut Vec<Output>) {
        let Some(proposal) = &self.promise.promised else { return };
        for member in proposal.members.iter().filter(|member| **member != self.me) {
            let message = Message::Promised { proposal: proposal.clone(), by: self.me, answer: false };
            out.push(Output::Send { to: member.node, message });
        }
    }

    fn start_if_all_promised(&mut self, out: &mut Vec<Output>) {
        let is_complete = |bound: &Proposal| bound.members.iter().all(|member| self.promises.contains(member));
        if self.promise.promised.as_ref().is_some_and(is_complete) {
            self.start(out);
        }
    }

    fn start(&mut self, out: &mut Vec<Output>) {
        if !self.started
            && let Some(bound) = &self.promise.promised
        {
            self.started = true;
            let members = Members { voters: bound.members.clone(), learners: Vec::new() };
            out.push(Output::Start { cluster: bound.cluster, members });
        }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "an unwrap that fails is a test that fails")]
mod tests {
    use super::*;

    fn member(id: u64) -> Member {
        Member { engine: EngineId(100 + id), node: Uuid::from_u128(u128::from(id)) }
    }

    fn candidate(id: u64, expect: usize) -> Candidate {
        Candidate {
            node: member(id).node,
            engine: member(id).engine,
            expect,
            algorithm: Algorithm::Raft,
            cluster: None,
        }
    }

    /// Servers that reach each other unless they are down, with disks that write at once.
    struct Network {
        servers: BTreeMap<u64, Bootstrap>,
        disks: BTreeMap<u64, Option<Bytes>>,
        started: BTreeMap<u64, (Uuid, Members)>,
        down: BTreeSet<u64>,
        /// Messages from these are lost.
        mute: BTreeSet<u64>,
        rng: Rng,
        now: Instant,
    }

    impl Network {
        fn new(ids: &[u64], expect: usize) -> Self {
            let new = |id: &u64| (*id, Bootstrap::new(member(*id), expect, Algorithm::Raft, None).unwrap());
            Self {
                servers: ids.iter().map(new).collect(),
                disks: BTreeMap::new(),
                started: BTreeMap::new(),
                down: BTreeSet::new(),
                mute: BTreeSet::new(),
                rng: Rng::new(7),
                now: Instant(1),
            }
        }

        fn round(&mut self, candidates: &[Candidate]) {
            self.now = self.now + Duration::from_secs(1);
            for id in self.servers.keys().copied().collect::<Vec<_>>() {
                if !self.down.contains(&id) {
                    let out = self.servers.get_mut(&id).unwrap().poll(self.now, candidates, &mut self.rng);
                    self.deliver(id, out);
                }
            }
        }

        fn deliver(&mut self, id: u64, outputs: Vec<Output>) {
            for output in outputs {
                match output {
                    Output::Send { to, message } => {
                        let to = u64::try_from(to.as_u128()).unwrap();
                        let message = Message::decode(&message.encode()).unwrap();
                        if !self.down.contains(&to) && !self.mute.contains(&id) && self.servers.contains_key(&to) {
                            let out = self.servers.get_mut(&to).unwrap().receive(message);
                            self.deliver(to, out);
                        }
                    }
                    Output::Persist(promise) => {
                        self.disks.insert(id, Some(promise));
                        let out = self.servers.get_mut(&id).unwrap().persisted();
                        self.deliver(id, out);
                    }
                    Output::Start { cluster, members } => {
                        let twice = self.started.insert(id, (cluster, members));
                        assert_eq!(twice, None, "started once");
                    }
                }
            }
        }

        fn restart(&mut self, id: u64, expect: usize) {
            let promise = self.disks.get(&id).cloned().flatten();
            self.servers.insert(id, Bootstrap::new(member(id), expect, Algorithm::Raft, promise.as_deref()).unwrap());
            self.down.remove(&id);
        }
    }

    #[test]
    fn three_agree_on_one_cluster() {
        let mut network = Network::new(&[1, 2, 3], 3);
        network.round(&[candidate(1, 3), candidate(2, 3)]);
        assert!(network.started.is_empty());
        assert_eq!(network.servers[&1].waiting().unwrap(), "2 of 3 expected servers are here");
        let all = [candidate(1, 3), candidate(2, 3), candidate(3, 3)];
        for _ in 0..3 {
            network.round(&all);
        }
        assert_eq!(network.started.len(), 3);
        let first = &network.started[&1];
        assert!(network.started.values().all(|started| started == first), "the same cluster");
        assert_eq!(first.1.voters.len(), 3);
        assert_eq!(network.servers[&1].waiting(), None);
    }

    #[test]
    fn one_alone_starts_at_once_and_none_expected_never() {
        let mut network = Network::new(&[1], 1);
        network.round(&[candidate(1, 1)]);
        assert_eq!(network.started.len(), 1);
        let mut network = Network::new(&[1], 0);
        network.round(&[candidate(1, 0)]);
        assert!(network.started.is_empty());
        assert!(network.servers[&1].waiting().unwrap().contains("waiting to be added"));
    }

    #[test]
    fn state_a_candidate_too_many_or_another_number_prevent() {
        let check = |extra: Candidate, reason: &str| {
            let mut network = Network::new(&[1, 2, 3], 3);
            for _ in 0..3 {
                network.round(&[candidate(1, 3), candidate(2, 3), candidate(3, 3), extra]);
            }
            assert!(network.started.is_empty() && network.disks.is_empty(), "{reason}");
            assert!(network.servers[&2].waiting().unwrap().contains(reason), "{:?}", network.servers[&2].waiting());
        };
        check(Candidate { algorithm: Algorithm::Paxos, ..candidate(4, 3) }, r#"consensus = "paxos", this one "raft""#);
        let of_paxos = Some(Algorithm::Paxos.cluster_id(Uuid::max(), 3));
        check(Candidate { cluster: of_paxos, ..candidate(4, 3) }, r#""raft", but its cluster runs "paxos""#);
        check(Candidate { cluster: Some(Uuid::max()), ..candidate(4, 3) }, "belongs to cluster");
        check(candidate(4, 3), "4 servers are here, but bootstrap_expect is 3");
        check(candidate(3, 5), "set them equal");
    }

    #[test]
    fn the_rest_start_when_the_proposer_dies_after_the_promises() {
        let mut network = Network::new(&[1, 2, 3], 3);
        let all = [candidate(1, 3), candidate(2, 3), candidate(3, 3)];
        // 2 and 3 receive the proposal, but their messages are lost; then the proposer dies.
        network.mute = BTreeSet::from([2, 3]);
        network.round(&all);
        network.round(&all);
        assert!(network.disks.len() == 3 && network.started.is_empty());
        network.down.insert(1);
        network.mute.clear();
        network.round(&all[1..]);
        assert_eq!(network.started.keys().copied().collect::<Vec<_>>(), [2, 3]);
        let (cluster, members) = network.started[&2].clone();
        // The proposer comes back with its promise; one Raft message of that cluster is enough to start it.
        network.restart(1, 3);
        let out = network.servers.get_mut(&1).unwrap().heard(cluster);
        network.deliver(1, out);
        assert_eq!(network.started[&1], (cluster, members));
    }

    #[test]
    fn a_refusal_frees_those_who_promised_a_dead_proposer() {
        let mut network = Network::new(&[1, 2, 3], 3);
        let all = [candidate(1, 3), candidate(2, 3), candidate(3, 3)];
        network.down.insert(3);
        network.round(&all);
        network.round(&all);
        assert!(
            network.servers[&2].waiting().unwrap().contains(&member(3).node.to_string()),
            "names the missing server"
        );
        network.down = BTreeSet::from([1]);
        for _ in 0..35 {
            network.round(&all[1..]);
        }
        assert_eq!(network.servers[&2].promise.promised, None, "freed by the refusal of 3");
        assert!(network.started.is_empty());
        // A new third server forms a cluster with the other two; the old proposer then learns that its proposal is
        // dead.
        network.servers.insert(4, Bootstrap::new(member(4), 3, Algorithm::Raft, None).unwrap());
        for _ in 0..4 {
            network.round(&[candidate(2, 3), candidate(3, 3), candidate(4, 3)]);
        }
        assert_eq!(network.started.keys().copied().collect::<Vec<_>>(), [2, 3, 4]);
        network.restart(1, 3);
        let mut with_cluster = [candidate(1, 3), candidate(2, 3), candidate(3, 3), candidate(4, 3)];
        with_cluster[1].cluster = Some(network.started[&2].0);
        network.round(&with_cluster);
        network.round(&with_cluster);
        assert!(!network.started.contains_key(&1));
        assert_eq!(network.servers[&1].promise.promised, None);
    }

    #[test]
    fn an_emptied_member_neither_completes_nor_kills_a_proposal() {
        let mut network = Network::new(&[1, 2, 3], 3);
        let all = [candidate(1, 3), candidate(2, 3), candidate(3, 3)];
        network.mute = BTreeSet::from([2, 3]);
        network.round(&all);
        network.round(&all);
        network.mute.clear();
        let emptied = Member { engine: EngineId(999), node: member(3).node };
        network.servers.insert(3, Bootstrap::new(emptied, 3, Algorithm::Raft, None).unwrap());
        let new = [all[0], all[1], Candidate { engine: emptied.engine, ..all[2] }];
        for _ in 0..3 {
            network.round(&new);
        }
        assert!(network.started.is_empty());
        assert!(network.servers[&1].waiting().unwrap().contains(&member(3).engine.to_string()), "names the lost store");
    }

    #[test]
    fn who_belongs_to_a_cluster_refuses_every_other_proposal_and_vouches_for_his_own() {
        let members = vec![member(1), member(2)];
        let foreign = Proposal { cluster: Uuid::from_u128(9), proposer: member(1).node, members };
        let mut joined = Bootstrap::new(member(2), 2, Algorithm::Raft, None).unwrap();
        joined.poll(Instant(0), &[candidate(1, 2), candidate(2, 2)], &mut Rng::new(1));
        joined.joined(Uuid::from_u128(8));
        let request = Message::Promised { proposal: foreign.clone(), by: member(1), answer: false };
        let refused = Message::Refused { cluster: foreign.cluster, by: member(2) };
        assert_eq!(joined.receive(request.clone()), [Output::Send { to: member(1).node, message: refused.clone() }]);
        let mut emptied = Bootstrap::new(member(1), 2, Algorithm::Raft, None).unwrap();
        emptied.promise.promised = Some(foreign.clone());
        emptied.count_known_promises();
        emptied.receive(refused);
        assert!(!emptied.is_bound(), "the refusal frees the proposer");
        joined.joined(foreign.cluster);
        let vouched = Message::Promised { proposal: foreign, by: member(2), answer: true };
        assert_eq!(joined.receive(request), [Output::Send { to: member(1).node, message: vouched }]);
    }
}
