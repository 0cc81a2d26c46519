//! Finds replicas that differ, in two ways.
//!
//! Each report names the last committed entry. Two servers that have committed different ones at one index *conflict*, and
//! ignore each other's consensus messages, so that neither overwrites the other. Besides, the leader has all replicas take
//! a digest of the same state. A server stops only if a majority agrees against it, so a majority never stops.
//!
//! Two cases go unnoticed. A server that needs a snapshot has its data replaced before it is compared. A server that was
//! killed may not know that its last batch was committed, and lets a leader replace that.

use super::{PeerState, Verifier, voters};
use crate::report::{Digest, ReplicaReport};
use crate::server::replica::Replica;
use crate::server::sampler::LEAD_TIME;
use crate::server::voters::keeps_quorum;
use lictor_base::time::Instant;
use lictor_catalog::Index;
use lictor_consensus::store::Integrity;
use lictor_consensus::{EngineId, Status};
use std::time::Duration;

/// Interval between two digests of a catalog that changes.
const DIGEST_INTERVAL: Duration = Duration::from_secs(60);
/// Initial interval between digests while a peer has not been compared since its start. It doubles with each attempt.
const RETRY_INTERVAL: Duration = Duration::from_secs(3);

/// When digests are taken.
#[derive(Default)]
pub(super) struct Schedule {
    /// The log time in ms of the last digest that was requested.
    pub(super) time_ms: Option<u64>,
    /// When this server last requested a digest as the leader.
    requested: Option<Instant>,
    retries: u32,
}

impl Schedule {
    /// Has the replica take a digest at this log time, once: each report of the leader repeats the time.
    pub(super) fn request_digest(&mut self, time_ms: Option<u64>, replica: &mut Replica, now: Instant) {
        if time_ms != self.time_ms
            && let Some(time_ms) = time_ms
        {
            self.time_ms = Some(time_ms);
            replica.request_sample(time_ms, now);
        }
    }
}

impl Verifier {
    /// On the leader: requests the next digest if it is due.
    pub(super) fn schedule_digest(&mut self, replica: &mut Replica, now: Instant) {
        if self.peers.is_empty() {
            return;
        }
        let Some(now_ms) = replica.log_time(now) else { return };

        let time_ms = now_ms.saturating_add(LEAD_TIME.as_millis() as u64);
        let mut present = self.peers.keys().filter_map(|peer| self.present_peer(*peer, now));
        let is_incomplete = present.any(|peer| peer.agrees.is_none());
        let has_changed = self.digest.is_none_or(|digest| digest.index != replica.store().index());

        let schedule = &mut self.schedule;
        let interval = if is_incomplete {
            RETRY_INTERVAL.saturating_mul(2_u32.saturating_pow(schedule.retries)).min(DIGEST_INTERVAL)
        } else {
            schedule.retries = 0;
            DIGEST_INTERVAL
        };

        if (is_incomplete || has_changed) && schedule.requested.is_none_or(|at| now.since(at) >= interval) {
            schedule.requested = Some(now);
            schedule.retries = schedule.retries.saturating_add(1);
            schedule.request_digest(Some(time_ms), replica, now);
        }
    }

    pub(in crate::server) fn set_digest(&mut self, digest: Digest) {
        self.digest = Some(digest);
        self.compare_digests();
        self.report_now();
    }

    pub(super) fn compare_digests(&mut self) {
        let Some(own) = self.digest else { return };
        for peer in self.peers.values_mut() {
            peer.agrees = peer.report.digest.and_then(|theirs| own.agrees(theirs)).or(peer.agrees);
        }
    }

    /// An index at which the sender committed a different entry. Only the server ahead sees it, and tells the other.
    pub(super) fn find_conflict(&self, report: &ReplicaReport, replica: &Replica) -> Option<Index> {
        let differs = |(index, theirs): &(Index, u32)| replica.fingerprint(*index).is_some_and(|own| own != *theirs);
        let reported = if report.echo == Some(self.nonce) { report.conflict } else { None };
        report.committed.filter(differs).map(|(index, _)| index).or(reported)
    }

    /// Whether this server and `other` must ignore each other, because their logs conflict or one has diverged.
    pub(in crate::server) fn conflicts_with(&self, other: EngineId) -> bool {
        let conflicts = |peer: &PeerState| peer.conflict.is_some() || peer.report.integrity == Integrity::Diverged;
        other != self.own_id && (self.integrity == Integrity::Diverged || self.peers.get(&other).is_some_and(conflicts))
    }

    /// The peers whose data differs from this server's, each with the evidence.
    pub(in crate::server) fn differences(&self) -> impl Iterator<Item = (EngineId, String)> {
        self.peers.iter().filter_map(|(id, peer)| {
            let evidence = match peer.conflict {
                _ if peer.report.integrity == Integrity::Diverged => "differs from the majority".to_owned(),
                Some(index) => format!("has committed another entry at index {index}"),
                None if peer.agrees == Some(false) => "has another catalog at the same index".to_owned(),
                None => return None,
            };
            Some((*id, evidence))
        })
    }

    /// Whether a majority of the voters agrees on a digest that differs from this server's, or follows one leader with a
    /// conflicting log.
    pub(super) fn is_outvoted(&self, status: &Status, now: Instant) -> bool {
        let others = || {
            let reports = voters(status).filter_map(|voter| self.present_peer(voter, now)).map(|peer| &peer.report);
            reports.filter(|report| report.integrity != Integrity::Diverged)
        };
        let digests = others().filter_map(|report| report.digest);
        let digests = digests.filter(|theirs| self.digest.and_then(|own| own.agrees(*theirs)) == Some(false));
        let leaders = others().filter(|report| self.conflicts_with(report.from)).filter_map(|report| report.leader);
        has_majority(digests, status) || has_majority(leaders.filter(|leader| *leader != self.own_id), status)
    }
}

/// Whether a majority of the voters has the same value. Each value comes from a different voter.
fn has_majority<T: PartialEq>(values: impl Iterator<Item = T>, status: &Status) -> bool {
    let values: Vec<T> = values.collect();
    let count = |value| values.iter().filter(|other| *other == value).count();
    values.iter().any(|value| keeps_quorum(count(value), status.members.voters.len()))
}
