//! Fuzz targets for messages from peers and records from disk: see `lictor_agent::malformed`.

use super::bootstrap::{Bootstrap, Candidate, Message as BootstrapMessage, Output, PromiseDecodeError};
use super::raft::codec::{Entry, SnapshotHandle, Vote};
use super::raft::{Raft, bootstrap};
use super::store::Recovered;
use super::{
    Algorithm, BadEnvelope, Config, Engine, EngineId, Envelope, Index, Member, Members, Peer, Refused, Snapshot,
};
use bytes::Bytes;
use lictor_base::malformed::{Seeds, Verdict, assert_round_trip};
use lictor_base::rng::Rng;
use lictor_base::time::Instant;
use std::collections::VecDeque;
use uuid::Uuid;

pub use super::store::malformed::{log_row, log_rows, log_segment, log_segments};

/// Maximum number of turns until an engine has nothing left to do after one event.
const TURNS: usize = 64;
/// Number of ticks that an engine runs after the input: enough for several elections.
const TICKS: usize = 64;

/// Feeds a message to a follower and to a leader of a three-server cluster. Neither may panic, now or later.
pub fn envelope(bytes: &[u8]) -> Verdict {
    let envelope = Envelope::decode(bytes).map_err(|bad: BadEnvelope| bad.to_string())?;
    assert_round_trip(&envelope, Envelope::encode, Envelope::decode);
    let _ = envelope.needs_state();
    let mut verdict = Err(Refused::Malformed);
    for mut engine in [engine(1, 3), leader()] {
        // The message names its sender and is refused if it comes from another peer, so both are tried.
        for from in [2, 3].map(EngineId) {
            let stepped = engine.step(from, envelope.clone());
            verdict = verdict.or(stepped);
        }
        lives_on(&mut engine);
    }
    verdict.map_err(|refused| refused.to_string())
}

pub fn envelopes() -> Seeds {
    let mut said = SentMessages::new();
    for leader in [0, 1] {
        let mut engines = trio();
        elect(&mut engines, leader, &mut said);
        engines[leader].propose(Bytes::from_static(b"command")).expect("it leads");
        engines[leader].read_index(7).expect("it leads");
        deliver(&mut engines, &mut said);
        engines[leader].tick();
        engines[leader].tick();
        engines[leader].transfer(EngineId(2 - leader as u64)).expect("another voter");
        deliver(&mut engines, &mut said);
    }

    let mut seeds = Seeds::new();
    // Only messages to the first engine, and the longest of each kind; the kind is the third byte.
    said.retain(|(_, to, _)| *to == EngineId(1));
    let mut envelopes: Vec<Vec<u8>> = said.into_iter().map(|(_, _, envelope)| envelope.encode().to_vec()).collect();
    envelopes.sort_by_key(|bytes| (bytes[2], std::cmp::Reverse(bytes.len())));
    envelopes.dedup_by_key(|bytes| bytes[2]);

    for bytes in envelopes {
        let name = match bytes[2] {
            0 => "append",
            1 => "append_response",
            2 => "request_vote",
            3 => "request_vote_response",
            5 => "heartbeat",
            6 => "heartbeat_response",
            7 => "timeout_now",
            10 => "request_pre_vote",
            11 => "request_pre_vote_response",
            _ => "other",
        };
        seeds.push((name, bytes));
    }
    seeds
}

/// Decodes a log, vote or snapshot record, and starts the only server of a cluster from it.
pub fn record(bytes: &[u8]) -> Verdict {
    let mut accepted = false;
    let snapshot = bootstrap(&members(1));
    let first = Vote { term: 1, vote: 1, commit: 2 }.encode();

    let start = |snapshot: &Snapshot, vote: &[u8], log: &[(u64, Bytes)]| {
        let found = Recovered {
            engine: EngineId(1),
            vote: Some(Bytes::copy_from_slice(vote)),
            snapshot: Some(snapshot.clone()),
            log: log.to_vec(),
            ..Recovered::default()
        };
        if let Ok(mut engine) = Raft::new(&found, Config::default(), Rng::new(1)) {
            lives_on(&mut engine);
        }
    };

    if let Ok(entry) = Entry::decode(bytes) {
        assert_round_trip(&entry, Entry::encode, Entry::decode);
        start(&snapshot, &first, &[(entry.index, Bytes::copy_from_slice(bytes))]);
        accepted = true;
    }
    if let Ok(vote) = Vote::decode(bytes) {
        assert_round_trip(&vote, |vote| vote.encode(), Vote::decode);
        start(&snapshot, bytes, &[]);
        accepted = true;
    }
    if let Ok(handle) = SnapshotHandle::decode(bytes) {
        assert_round_trip(&handle, SnapshotHandle::encode, SnapshotHandle::decode);
        let found = Snapshot { index: Index(handle.index), engine: Bytes::copy_from_slice(bytes), ..snapshot };
        let vote = Vote { term: handle.term, vote: 0, commit: handle.index }.encode();
        start(&found, &vote, &[]);
        accepted = true;
    }

    if accepted { Ok(()) } else { Err("no record of this format".to_owned()) }
}

pub fn records() -> Seeds {
    let mut engine = engine(1, 1);
    engine.propose(Bytes::from_static(b"command")).expect("the only server leads");
    let mut seeds = Seeds::new();
    while let Some(ready) = engine.ready() {
        for write in ready.store {
            match write {
                super::Write::Append(entries) => {
                    seeds.extend(entries.into_iter().map(|(_, record)| ("entry", record.to_vec())).take(1));
                }
                super::Write::Vote { record, .. } => seeds.push(("vote", record.to_vec())),
                _ => {}
            }
        }
        engine.stored(ready.batch);
    }
    seeds.push(("snapshot", bootstrap(&members(3)).engine.to_vec()));
    seeds.sort();
    seeds.dedup_by_key(|(name, _)| *name);
    seeds
}

/// Decodes a bootstrap message, and feeds it to a server that is bootstrapping.
pub fn bootstrap_message(bytes: &[u8]) -> Verdict {
    let message = BootstrapMessage::decode(bytes).ok_or("no bootstrap message of this format")?;
    assert_round_trip(&message, BootstrapMessage::encode, |bytes| BootstrapMessage::decode(bytes).ok_or(()));
    let mut server = Bootstrap::new(member(1), 3, Algorithm::Raft, None)
        .map_err(|PromiseDecodeError| PromiseDecodeError.to_string())?;
    let candidates: Vec<Candidate> = (1..=3).map(candidate).collect();
    server.poll(Instant(1), &candidates[..2], &mut Rng::new(1));
    for now in [2, 60_000_000_000] {
        assert_few_outputs(&server.receive(message.clone()));
        assert_few_outputs(&server.persisted());
        assert_few_outputs(&server.poll(Instant(now), &candidates, &mut Rng::new(1)));
    }
    let _ = server.waiting();
    Ok(())
}

pub fn bootstrap_messages() -> Seeds {
    let mut first = Bootstrap::new(member(1), 3, Algorithm::Raft, None).expect("there is no promise to read");
    let candidates: Vec<Candidate> = (1..=3).map(candidate).collect();
    let mut said = first.poll(Instant(1), &candidates, &mut Rng::new(1));
    said.extend(first.persisted());
    let promised = said.into_iter().find_map(|output| match output {
        Output::Send { message, .. } => Some(message.encode().to_vec()),
        _ => None,
    });
    let refused = BootstrapMessage::Refused { cluster: Uuid::from_u128(9), by: member(2) };
    vec![("promised", promised.expect("a proposer sends its promise to all")), ("refused", refused.encode().to_vec())]
}

/// Starts a bootstrap from these bytes as its persisted promise.
pub fn promise(bytes: &[u8]) -> Verdict {
    let mut server = Bootstrap::new(member(1), 3, Algorithm::Raft, Some(bytes))
        .map_err(|bad: PromiseDecodeError| bad.to_string())?;
    let candidates: Vec<Candidate> = (1..=3).map(candidate).collect();
    for now in [1, 60_000_000_000] {
        for output in server.poll(Instant(now), &candidates, &mut Rng::new(1)) {
            if let Output::Persist(record) = output {
                Bootstrap::new(member(1), 3, Algorithm::Raft, Some(&record)).expect("what it writes it reads");
            }
        }
        assert_few_outputs(&server.persisted());
    }
    let _ = server.waiting();
    Ok(())
}

pub fn promises() -> Seeds {
    let mut first = Bootstrap::new(member(1), 3, Algorithm::Raft, None).expect("there is no promise to read");
    let candidates: Vec<Candidate> = (1..=3).map(candidate).collect();
    let persisted = first.poll(Instant(1), &candidates, &mut Rng::new(1)).into_iter().find_map(|output| match output {
        Output::Persist(record) => Some(record.to_vec()),
        _ => None,
    });
    vec![("proposed", persisted.expect("a proposer persists its promise first"))]
}

fn assert_few_outputs(outputs: &[Output]) {
    assert!(outputs.len() <= 256, "{} outputs", outputs.len());
}

fn member(id: u64) -> Member {
    Member { engine: EngineId(id), node: Uuid::from_u128(id.into()) }
}

fn candidate(id: u64) -> Candidate {
    Candidate {
        node: Uuid::from_u128(id.into()),
        engine: EngineId(id),
        expect: 3,
        algorithm: Algorithm::Raft,
        cluster: None,
    }
}

pub(super) fn members(count: u64) -> Members {
    Members { voters: (1..=count).map(member).collect(), learners: Vec::new() }
}

fn engine(id: u64, count: u64) -> Raft {
    let snapshot = Some(bootstrap(&members(count)));
    let found = Recovered { engine: EngineId(id), snapshot, ..Recovered::default() };
    Raft::new(&found, Config::default(), Rng::new(id)).expect("a fresh start")
}

pub(super) type SentMessages = Vec<(Peer, Peer, Envelope)>;

/// Runs an engine until it has nothing left to send or store. Returns its messages.
fn turns(engine: &mut impl Engine) -> Vec<(Peer, Envelope)> {
    let mut said = Vec::new();
    for _ in 0..TURNS {
        let Some(ready) = engine.ready() else { return said };
        said.extend(ready.now);
        said.extend(engine.stored(ready.batch));
        if let Some(last) = ready.apply.last() {
            engine.applied(last.index());
        }
    }
    panic!("an engine that does not come to rest");
}

pub(super) fn deliver(engines: &mut [impl Engine], record: &mut SentMessages) {
    let mut post = VecDeque::new();
    for _ in 0..TURNS {
        for (from, engine) in (1..).zip(engines.iter_mut()) {
            post.extend(turns(engine).into_iter().map(|(to, envelope)| (EngineId(from), to, envelope)));
        }
        if post.is_empty() {
            return;
        }
        for (from, to, envelope) in post.drain(..) {
            record.push((from, to, envelope.clone()));
            let _ = engines[to.0 as usize - 1].step(from, envelope);
        }
    }
    panic!("engines that do not come to rest");
}

/// Makes `leader` the leader: the others do not tick.
fn elect(engines: &mut [Raft], leader: usize, record: &mut SentMessages) {
    for _ in 0..TICKS {
        engines[leader].tick();
        deliver(engines, record);
        if engines[leader].status().leading {
            return;
        }
    }
    panic!("no leader, although no other engine stands for election");
}

fn leader() -> Raft {
    let mut engines = trio();
    elect(&mut engines, 0, &mut SentMessages::new());
    engines.swap_remove(0)
}

fn trio() -> Vec<Raft> {
    (1..=3).map(|id| engine(id, 3)).collect()
}

/// Makes a proposal, then lets time pass.
pub(super) fn lives_on(engine: &mut impl Engine) {
    turns(engine);
    let _ = engine.propose(Bytes::from_static(b"command"));
    for _ in 0..TICKS {
        engine.tick();
        turns(engine);
    }
    let _ = engine.status();
}
