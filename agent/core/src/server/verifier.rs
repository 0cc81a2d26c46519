//! Checks this server's replica against those of its peers, by the reports that they exchange. It works alike with both
//! engines, and writes nothing to the log.
//!
//! [`loss`] keeps a log that may have lost its end from deciding an election. [`comparison`] finds replicas that differ.

mod comparison;
mod loss;
#[cfg(test)]
mod tests;

use super::replica::{DivergenceError, Replica};
use crate::effect::Effect;
use crate::report::{Digest, ReplicaReport};
use comparison::Schedule;
use lictor_base::time::Instant;
use lictor_catalog::Index;
use lictor_consensus::store::Integrity;
use lictor_consensus::{EngineId, Envelope, Status};
use loss::Loss;
use std::collections::BTreeMap;
use std::time::Duration;
use uuid::Uuid;

/// Interval between two reports to each peer.
const REPORT_INTERVAL: Duration = Duration::from_secs(1);
/// Interval between two reports while there is a leader, and no server reports a problem.
const STEADY_REPORT_INTERVAL: Duration = Duration::from_secs(2);
/// A peer whose last report is older counts as absent.
const ABSENT_AFTER: Duration = Duration::from_secs(3);
/// How long a diverged server keeps running, so that its disk and its peers learn of it.
const EXIT_DELAY: Duration = Duration::from_millis(1500);
/// Maximum number of peers whose reports are kept. A server that lags does not know all members.
const PEERS_MAX: usize = 256;

/// The last report of a peer, and what follows from its reports.
struct PeerState {
    report: ReplicaReport,
    received: Instant,
    /// An index at which the peer has committed a different entry than this server.
    conflict: Option<Index>,
    /// Whether the peer's digest equalled this server's at the last comparison; `None` before the first.
    agrees: Option<bool>,
}

pub(super) struct Verifier {
    own_id: EngineId,
    /// Changes with each start and each loss of entries. A peer echoes it to show that its report is more recent.
    nonce: u64,
    integrity: Integrity,
    /// Present while the log may have lost acknowledged entries.
    loss: Option<Loss>,
    /// The last epoch in which this process has led, unless it has lost entries since.
    last_led_epoch: Option<u64>,
    peers: BTreeMap<EngineId, PeerState>,
    /// Voters whose log store was replaced. Their old log is gone, so elections do not wait for them.
    replaced_voters: Vec<EngineId>,
    /// This server's latest digest.
    digest: Option<Digest>,
    schedule: Schedule,
    next_report: Instant,
    /// When this server exits, after a majority has been found to have different data.
    exit_at: Option<Instant>,
}

impl Verifier {
    pub(super) fn new(own_id: EngineId, nonce: u64) -> Self {
        Self {
            own_id,
            nonce,
            integrity: Integrity::Intact,
            loss: None,
            last_led_epoch: None,
            peers: BTreeMap::new(),
            replaced_voters: Vec::new(),
            digest: None,
            schedule: Schedule::default(),
            next_report: Instant::default(),
            exit_at: None,
        }
    }

    pub(super) const fn integrity(&self) -> Integrity {
        self.integrity
    }

    /// Records whether the log is intact. `epoch` is the latest from which it may have lost entries.
    pub(super) fn set_integrity(&mut self, integrity: Integrity, epoch: u64) {
        self.integrity = integrity;
        self.loss = integrity.is_unconfirmed().then(|| Loss::new(epoch));
        if self.loss.is_some() {
            self.nonce = self.nonce.wrapping_add(1);
            self.last_led_epoch = None;
        }
        self.report_now();
    }

    /// The integrity of this server's log, or the last one that a peer reported.
    pub(super) fn integrity_of(&self, server: EngineId) -> Option<Integrity> {
        if server == self.own_id {
            Some(self.integrity)
        } else {
            self.peers.get(&server).map(|peer| peer.report.integrity)
        }
    }

    fn is_all_intact(&self) -> bool {
        let is_intact = |peer: &PeerState| {
            peer.report.integrity == Integrity::Intact && peer.conflict.is_none() && peer.agrees != Some(false)
        };
        self.integrity == Integrity::Intact && self.peers.values().all(is_intact)
    }

    pub(super) const fn report_now(&mut self) {
        self.next_report = Instant(0);
    }

    /// Whether a message may reach the engine: not from a peer with a conflicting log, nor for an election that could
    /// lose committed entries.
    pub(super) fn accepts_message(&self, from: EngineId, envelope: &Envelope, status: &Status) -> bool {
        !self.conflicts_with(from) && (!envelope.is_election() || self.may_elect_with(from, status))
    }

    pub(super) fn receive(&mut self, report: ReplicaReport, replica: &mut Replica, now: Instant) {
        let from = report.from;
        // With a new nonce, the peer has restarted or lost entries, so that what was known about it is void.
        let earlier = self.peers.remove(&from).filter(|peer| peer.report.nonce == report.nonce);
        if from == self.own_id || self.peers.len() >= PEERS_MAX {
            return;
        }
        if replica.status().leader == Some(from) {
            self.schedule.request_digest(report.digest_time_ms, replica, now);
        }
        let known = earlier.as_ref().and_then(|peer| peer.conflict);
        let conflict = known.or_else(|| self.find_conflict(&report, replica));
        if earlier.is_none() || conflict != known {
            self.report_now();
        }
        let agrees = earlier.and_then(|peer| peer.agrees);
        self.peers.insert(from, PeerState { report, received: now, conflict, agrees });
        self.compare_digests();
    }

    /// The state of a peer that is *present*: its last report is recent, and echoes this server's nonce.
    fn present_peer(&self, peer: EngineId, now: Instant) -> Option<&PeerState> {
        let is_current =
            |peer: &&PeerState| peer.report.echo == Some(self.nonce) && now.since(peer.received) < ABSENT_AFTER;
        self.peers.get(&peer).filter(is_current)
    }

    /// Whether a voter must be waited for: it does not report, and may still have its log.
    fn is_absent(&self, voter: EngineId, now: Instant) -> bool {
        voter != self.own_id && self.present_peer(voter, now).is_none() && !self.replaced_voters.contains(&voter)
    }

    /// The other voters that do not report.
    pub(super) fn absent_voters(&self, status: &Status, now: Instant) -> Vec<EngineId> {
        voters(status).filter(|voter| self.is_absent(*voter, now)).collect()
    }

    /// Ends a turn, after the replica's.
    pub(super) fn finish(
        &mut self,
        cluster: Uuid,
        replica: &mut Replica,
        now: Instant,
        effects: &mut Vec<Effect>,
    ) -> Result<(), DivergenceError> {
        self.confirm(replica.status(), now)?;
        if replica.status().leading {
            self.last_led_epoch = Some(replica.status().epoch);
        }
        effects.extend(replica.take_sample(now).map(Effect::Digest));
        if now >= self.next_report {
            self.replaced_voters = replica.replaced_voters();
            let status = replica.status();
            self.peers.retain(|id, peer| status.members.node(*id).is_some() || now.since(peer.received) < ABSENT_AFTER);
            if self.exit_at.is_none() && self.is_outvoted(status, now) {
                self.set_integrity(Integrity::Diverged, status.epoch);
                self.exit_at = Some(now + EXIT_DELAY);
            }
            self.schedule_digest(replica, now);
            self.send_reports(cluster, replica, effects);
            let is_steady = replica.serves() && self.is_all_intact();
            self.next_report = now + if is_steady { STEADY_REPORT_INTERVAL } else { REPORT_INTERVAL };
        }
        if self.exit_at.is_some_and(|at| now >= at) { Err(DivergenceError::Outvoted) } else { Ok(()) }
    }

    fn send_reports(&self, cluster: Uuid, replica: &Replica, effects: &mut Vec<Effect>) {
        let status = replica.status();
        let report = ReplicaReport {
            cluster,
            from: self.own_id,
            nonce: self.nonce,
            echo: None,
            integrity: self.integrity,
            end: status.end,
            voters: voters(status).collect(),
            led: self.last_led_epoch,
            leader: if status.settled { status.leader } else { None },
            committed: replica.fingerprint(status.committed).map(|fingerprint| (status.committed, fingerprint)),
            conflict: None,
            digest_time_ms: if status.leading { self.schedule.time_ms } else { None },
            digest: self.digest,
        };

        let members = status.members.all().map(|member| member.engine).filter(|id| *id != self.own_id);
        // A server that lags does not know all members, so it also reports to those that report to it.
        let others = self.peers.keys().copied().filter(|id| status.members.node(*id).is_none());
        for to in members.chain(others) {
            let Some(address) = replica.address(to) else { continue };
            let peer = self.peers.get(&to);
            let echo = peer.map(|peer| peer.report.nonce);
            let conflict = peer.and_then(|peer| peer.conflict);
            effects
                .push(Effect::Report { address, report: Box::new(ReplicaReport { echo, conflict, ..report.clone() }) });
        }
    }
}

fn voters(status: &Status) -> impl Iterator<Item = EngineId> {
    status.members.voters.iter().map(|voter| voter.engine)
}
