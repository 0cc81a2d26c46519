//! One voter with a real engine; the test is its disk.

use super::replica::{Replica, TICK};
use crate::effect::{Answer, Effect};
use crate::unserved::Unserved;
use crate::view::View;
use lictor_base::rng::Rng;
use lictor_base::time::Instant;
use lictor_catalog::command::KvCommand;
use lictor_catalog::mesh::{Intention, IntentionChange};
use lictor_catalog::{Command, MeshCommand, Outcome, Store};
use lictor_consensus::lease::Lease;
use lictor_consensus::raft::{self, Raft};
use lictor_consensus::store::Recovered;
use lictor_consensus::{EngineId, Member as Voter, Members};
use std::sync::Arc;
use std::time::Duration;
use uuid::Uuid;

/// Lower tickets are those of keys.
const FIRST_INTENTION: u64 = 1 << 32;

struct Solo {
    replica: Replica,
    now: Instant,
    view: Arc<View>,
    answers: Vec<(u64, Answer)>,
    stuck: bool,
    kept: Vec<u64>,
}

impl Solo {
    fn new(seed: u64, voters: &[u64]) -> Self {
        let voter = |&id: &u64| Voter { engine: EngineId(id), node: Uuid::from_u128(id.into()) };
        let members = Members { voters: voters.iter().map(voter).collect(), learners: Vec::new() };
        let snapshot = Some(raft::bootstrap(&members));
        let found = Recovered { engine: EngineId(1), snapshot, ..Recovered::default() };
        let mut rng = Rng::new(seed);
        let config = lictor_consensus::Config::default();
        let now = Instant(1_000_000_000);
        let engine = Raft::new(&found, config, rng.split()).expect("it fits together");
        let replica = Replica::new(Box::new(engine), Lease::new(TICK, 1), Store::default(), 0, &mut rng, now);
        Self { replica, now, view: Arc::default(), answers: Vec::new(), stuck: false, kept: Vec::new() }
    }

    /// One turn, and the disk's answer to it.
    fn turn(&mut self) {
        loop {
            let mut effects = Vec::new();
            for batch in std::mem::take(&mut self.kept) {
                self.replica.stored(batch, &mut effects);
            }
            self.replica.timer(self.now);
            self.replica.finish(self.now, &mut effects).expect("nothing diverges");
            let mut batches = Vec::new();
            for effect in effects {
                match effect {
                    Effect::Publish { view, .. } => self.view = view,
                    // Published first, so that a client that gets the answer finds what it refers to.
                    Effect::Answer { ticket, answer } => {
                        if let Answer::ReadAt(index) = answer {
                            assert!(index <= self.view.applied || self.view.applied.0 == 0);
                        }
                        if matches!(answer, Answer::Applied(_)) && ticket < FIRST_INTENTION {
                            assert!(self.view.store.key(&format!("k{ticket}")).is_some());
                        }
                        self.answers.push((ticket, answer));
                    }
                    Effect::Store(job) => batches.push(job.batch),
                    _ => {}
                }
            }
            self.kept = batches;
            if self.kept.is_empty() || self.stuck {
                return;
            }
        }
    }

    fn pass(&mut self, time: Duration) {
        let end = self.now + time;
        while self.now < end {
            self.now = self.now + TICK;
            self.turn();
        }
    }

    fn write(&mut self, ticket: u64) {
        let set = KvCommand::Set { key: format!("k{ticket}"), value: vec![1].into(), flags: 0 };
        self.replica.write(ticket, Command::Kv(set), self.now);
    }

    /// Adds a source of 3 MiB to one entry.
    fn write_intention(&mut self, number: u64) {
        let intention = Intention {
            source_name: number.to_string().repeat(3 << 20),
            destination_name: "db".to_owned(),
            action: "allow".to_owned(),
            ..Intention::default()
        };
        let command = Command::Mesh(MeshCommand::Intention(IntentionChange::Put(Box::new(intention))));
        self.replica.write(FIRST_INTENTION + number, command, self.now);
    }
}

#[test]
fn concurrent_writes_cannot_exceed_a_limit_together() {
    let mut solo = Solo::new(1, &[1]);
    solo.pass(Duration::from_secs(2));
    let before = solo.view.applied.0;
    (0..7).for_each(|number| solo.write_intention(number));
    solo.pass(Duration::from_secs(1));
    let words = solo.answers.iter().map(|(_, answer)| match answer {
        Answer::Unserved(Unserved::Busy) => "busy",
        Answer::Applied(Outcome::Done) => "done",
        Answer::Applied(Outcome::Refused(_)) => "refused",
        other => panic!("{other:?}"),
    });
    assert_eq!(Vec::from_iter(words), ["busy", "done", "done", "refused", "refused", "refused", "refused"]);
    assert_eq!(solo.view.applied.0, before + 2, "refused writes stay out of the log");
}

#[test]
fn a_config_write_does_not_wait_at_a_server_that_does_not_lead() {
    let mut solo = Solo::new(1, &[1, 2, 3]);
    solo.write_intention(0);
    solo.turn();
    assert!(matches!(solo.answers[..], [(FIRST_INTENTION, Answer::Unserved(Unserved::NoLeader))]));
}

#[test]
fn a_write_is_published_before_it_is_answered() {
    let mut solo = Solo::new(1, &[1]);
    solo.write(1);
    solo.turn();
    assert_eq!(solo.answers, [(1, Answer::Unserved(Unserved::NoLeader))], "it does not lead yet");
    solo.pass(Duration::from_secs(1));
    assert!(solo.view.leading && solo.view.caught_up);
    solo.answers.clear();
    solo.write(2);
    solo.write(3);
    solo.turn();
    assert_eq!(solo.answers, [(2, Answer::Applied(Outcome::Done)), (3, Answer::Applied(Outcome::Done))]);
}

#[test]
fn nothing_is_answered_before_the_disk_has_it() {
    let mut solo = Solo::new(2, &[1]);
    solo.pass(Duration::from_secs(1));
    solo.stuck = true;
    solo.write(2);
    let turn_of_disk = |solo: &mut Solo| {
        let kept = std::mem::take(&mut solo.kept);
        solo.turn();
        solo.kept.splice(..0, kept);
    };
    turn_of_disk(&mut solo);
    turn_of_disk(&mut solo);
    assert_eq!(solo.answers, []);
    assert!(solo.view.store.key("k2").is_none());
    solo.replica.disk_full();
    solo.write(3);
    turn_of_disk(&mut solo);
    assert_eq!(solo.answers, [(3, Answer::Unserved(Unserved::Busy))]);
    solo.stuck = false;
    solo.turn();
    assert_eq!(solo.answers.last(), Some(&(2, Answer::Applied(Outcome::Done))));
}

#[test]
fn the_lease_is_renewed_and_reads_are_answered_at_once() {
    let mut solo = Solo::new(3, &[1]);
    solo.pass(Duration::from_secs(1));
    let first = solo.view.lease_until.expect("a lease");
    assert!(first > solo.now && first.since(solo.now) <= TICK * 9);
    solo.pass(Duration::from_secs(1));
    assert!(solo.view.lease_until.expect("renewed") > solo.now);
    for ticket in 0..5 {
        solo.replica.read_index(ticket, solo.now);
    }
    solo.turn();
    assert_eq!(solo.answers.len(), 5);
    assert!(solo.answers.iter().all(|(_, answer)| matches!(answer, Answer::ReadAt(_))));
}

#[test]
fn log_time_never_falls_and_ticks_are_not_made_up_for() {
    let mut solo = Solo::new(4, &[1]);
    solo.pass(Duration::from_secs(1));
    let mut last = 0;
    for ticket in 10..20 {
        solo.now = solo.now + Duration::from_millis(ticket * 37);
        solo.write(ticket);
        solo.turn();
        let time = solo.view.store.time_ms();
        assert!(time >= last);
        last = time;
    }
    assert!(last >= (11..20).map(|ticket| ticket * 37).sum::<u64>());
    solo.now = solo.now + Duration::from_secs(5);
    solo.turn();
    assert_eq!(solo.replica.deadline(), solo.now + TICK, "after a stall the next tick is a whole tick away");
}

#[test]
fn without_a_quorum_nothing_is_served() {
    let mut solo = Solo::new(5, &[1, 2, 3]);
    solo.replica.read_index(7, solo.now);
    solo.pass(Duration::from_secs(3));
    assert!(!solo.view.leading && !solo.view.caught_up && solo.view.lease_until.is_none());
    assert_eq!(solo.answers, [(7, Answer::Unserved(Unserved::NoLeader))]);
}
