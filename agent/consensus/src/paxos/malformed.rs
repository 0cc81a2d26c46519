//! Fuzz targets for Paxos messages from peers and records from disk: see `lictor_agent::malformed`.

use super::codec::{
    Body, ElectionStatus, Entry, Header, Heartbeat, Message, Rank, Record, SnapshotHandle, Suffix, Value, Vote,
};
use super::{Paxos, bootstrap};
use crate::malformed::{SentMessages, deliver, lives_on, members};
use crate::store::Recovered;
use crate::{Config, Content, Engine as _, EngineId, Envelope, Refused, Snapshot};
use bytes::Bytes;
use lictor_base::malformed::{Seeds, Verdict, assert_round_trip};

/// The first ballot of the second of three servers.
const BALLOT: u32 = 2;
const VOTE: Vote = Vote { promised: BALLOT, accepted: BALLOT, decided: 2 };

/// Feeds a message to a proposer and to an acceptor, in each phase. None of them may panic, now or later.
pub fn envelope(bytes: &[u8]) -> Verdict {
    let envelope = Envelope::decode(bytes).map_err(|bad| bad.to_string())?;
    assert_round_trip(&envelope, Envelope::encode, Envelope::decode);
    let mut verdict = Err(Refused::Malformed);
    for elected in [false, true] {
        let mut engines = [1, 2, 3].map(|id| Paxos::new(&found(id, 3), Config::default()).expect("a fresh start"));
        engines[1].campaign(0, None);
        if elected {
            deliver(&mut engines, &mut SentMessages::new());
        } else {
            let prepare = Body::Prepare { accepted: 0, last: 1, succeeds: None };
            engines[0].step(EngineId(2), sealed(1, prepare)).expect("a sound message");
        }
        for (engine, from) in engines.iter_mut().zip([2, 1]) {
            let stepped = engine.step(EngineId(from), envelope.clone());
            verdict = verdict.or(stepped);
            lives_on(engine);
        }
    }
    verdict.map_err(|refused| refused.to_string())
}

pub fn envelopes() -> Seeds {
    let suffix = Suffix { after: 1, entries: entries().to_vec() };
    let rank = Some(Rank { priority: 7, decided: 2, peer: EngineId(1) });
    let bodies = [
        ("prepare", 1, Body::Prepare { accepted: 0, last: 1, succeeds: Some(1) }),
        ("promise", 1, Body::Promise { accepted: 1, last: 4, suffix: Some(suffix.clone()) }),
        ("sync", 3, Body::Sync((1, 1), suffix.clone())),
        ("accept", 4, Body::Accept((1, 4), entries().to_vec())),
        ("accepted", 2, Body::Accepted { last: 2 }),
        ("decide", 2, Body::Decide((1, 4))),
        ("prepare_again", 2, Body::PrepareAgain),
        ("heartbeat", 2, Body::Heartbeat(Heartbeat { leads: true, round: 3, last: 4, accepted: 1 })),
        ("heard", 2, Body::HeartbeatResponse { round: 1, accepted: 2 }),
        ("leaderless", 2, Body::Leaderless(ElectionStatus { is_mutual: true, rank })),
        ("take_over", 2, Body::TakeOver),
        ("read_index", 2, Body::ReadIndex { request_id: 7 }),
        ("read_at", 2, Body::ReadIndexResponse { request_id: 7, index: 2 }),
        ("behind", 9, Body::Behind),
        ("fetch", 1, Body::Fetch),
        ("learn", 4, Body::Learn { suffix, more: false }),
        ("state", 9, Body::State(handle())),
        ("probe", 2, Body::Probe(1)),
        ("echo", 2, Body::ProbeResponse(Some(1))),
    ];
    bodies.map(|(name, decided, body)| (name, sealed(decided, body).encode().to_vec())).into()
}

/// Decodes a log, vote or snapshot record, and starts a server from it.
pub fn record(bytes: &[u8]) -> Verdict {
    let record = Bytes::copy_from_slice(bytes);
    for voters in [1, 3] {
        let fresh = found(1, voters);
        let snapshot = Some(Snapshot { engine: record.clone(), ..bootstrap(&members(voters)) });
        for found in [
            Recovered { vote: Some(VOTE.encode()), log: vec![(2, record.clone())], ..fresh.clone() },
            Recovered { vote: Some(record.clone()), log: vec![(2, entries()[0].encode())], ..fresh.clone() },
            Recovered { snapshot, ..fresh },
        ] {
            if let Ok(mut engine) = Paxos::new(&found, Config::default()) {
                lives_on(&mut engine);
            }
        }
    }
    let known = reads::<Entry>(bytes) | reads::<Vote>(bytes) | reads::<SnapshotHandle>(bytes);
    if known { Ok(()) } else { Err("no record of this format".to_owned()) }
}

pub fn records() -> Seeds {
    let [nothing, command, stop] = entries().map(|entry| entry.encode().to_vec());
    let vote = VOTE.encode().to_vec();
    let snapshot = handle().encode().to_vec();
    vec![("nothing", nothing), ("command", command), ("stop", stop), ("vote", vote), ("snapshot", snapshot)]
}

fn reads<R: Record + PartialEq + std::fmt::Debug>(bytes: &[u8]) -> bool {
    R::decode(bytes)
        .inspect(|record| assert_round_trip(record, R::encode, |bytes| R::decode(bytes).ok_or(())))
        .is_some()
}

fn found(id: u64, voters: u64) -> Recovered {
    Recovered { engine: EngineId(id), snapshot: Some(bootstrap(&members(voters))), ..Recovered::default() }
}

fn entries() -> [Entry; 3] {
    let values = [Value::Nothing, Value::Command(Bytes::from_static(b"command")), Value::Stop(Box::new(members(2)))];
    values.map(|value| Entry { ballot: BALLOT, value })
}

fn handle() -> SnapshotHandle {
    let configuration = super::Configuration { since: 4, ballot: BALLOT, members: members(2) };
    SnapshotHandle { index: 8, ballot: BALLOT, configuration }
}

fn sealed(decided: u64, body: Body) -> Envelope {
    Envelope(Content::Paxos(Box::new(Message { header: Header { configuration: 1, ballot: BALLOT, decided }, body })))
}
