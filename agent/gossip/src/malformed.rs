//! Fuzz targets for packets, requests and responses, with and without their envelope: see `lictor_agent::malformed`.

use super::core::Gossip;
use super::identity::{Identity, SwimMessage};
use super::keyring::Key;
use super::output::Output;
use super::seal::{Kind, Seal};
use super::wire::{self, Item, Numbered, Request, Response};
use super::{EventRequest, FireError, GossipConfig, JoinError, UserEvent};
use bytes::Bytes;
use lictor_base::malformed::{Seeds, Verdict, assert_round_trip};
use lictor_base::rng::Rng;
use lictor_base::time::Instant;
use std::collections::BTreeMap;
use std::sync::Arc;
use uuid::Uuid;

const NOW: Instant = Instant(1_000_000_000_000);
/// Number of timers that run after the input: a few rounds of probing, some seconds of time.
const TIMERS: usize = 32;

/// One key of `length` bytes, or no key if that is 0.
fn keys(length: usize) -> Vec<Key> {
    if length == 0 { Vec::new() } else { vec![vec![7; length].into()] }
}

/// Opens arbitrary bytes as an envelope. A payload that is accepted must survive a round trip.
pub fn envelope(bytes: &[u8]) -> Verdict {
    let mut open_error = None;
    let mut accepted = false;
    for length in [0, 16, 24, 32] {
        let mut seal = Seal::new(&keys(length), "dc1", "", [0; 12]).expect("lengths that AES has");
        for kind in [Kind::Packet, Kind::Request, Kind::Response] {
            match seal.open(kind, bytes) {
                Ok(payload) => {
                    let closed = seal.wrap(kind, &payload);
                    assert_round_trip(&payload, |_| &closed, |bytes| seal.open(kind, bytes));
                    accepted = true;
                }
                Err(why) => open_error = Some(why),
            }
        }
    }
    if accepted { Ok(()) } else { Err(format!("{open_error:?}")) }
}

pub fn envelopes() -> Seeds {
    let close = |length, kind| {
        Seal::new(&keys(length), "dc1", "", [0; 12]).expect("a length that AES has").wrap(kind, b"payload")
    };
    vec![
        ("plain_packet", close(0, Kind::Packet)),
        ("plain_request", close(0, Kind::Request)),
        ("sealed_packet", close(16, Kind::Packet)),
        ("sealed_answer", close(32, Kind::Response)),
    ]
}

/// Feeds an agent a packet with this payload, as a member of the cluster could send it.
pub fn packet(payload: &[u8]) -> Verdict {
    if let Some((swim, items)) = wire::split(payload, |_, _| false) {
        for item in &items {
            assert_round_trip(item, wire::write, |bytes| wire::read::<Item>(bytes).ok_or(()));
        }
        if let Ok(swim) = SwimMessage::read(swim) {
            let written = swim.write().expect("what was read can be written");
            let again = SwimMessage::read(&written).expect("what was written can be read");
            assert_eq!((again.header, again.updates), (swim.header, swim.updates), "written and read again");
        }
    }

    let mut gossip = pair().0;
    let sealed = gossip.seal.wrap(Kind::Packet, payload);
    gossip.packet(NOW, identity(2).address, &sealed);
    let counts = gossip.counts();
    assert_still_runs(&mut gossip, payload.len());

    if counts.packets_refused + counts.packets_malformed == 0 {
        Ok(())
    } else {
        Err("counted as malformed and dropped".to_owned())
    }
}

pub fn packets() -> Seeds {
    let (mut first, mut second) = pair();
    second.leave(NOW);
    let mut payloads = Vec::new();
    for gossip in [&mut first, &mut second] {
        for _ in 0..TIMERS {
            let Some(due) = gossip.deadline() else { break };
            gossip.timer(due);
            payloads.extend(gossip.outputs().into_iter().filter_map(|output| match output {
                Output::Packet { bytes, .. } => Seal::open(&gossip.seal, Kind::Packet, &bytes).ok(),
                _ => None,
            }));
        }
    }
    payloads.sort_by_key(Vec::len);
    payloads.dedup();

    let names = ["shortest", "short", "long", "longest"];
    let event = wire::write(&Item::Event(sample_event()));
    let mut packet = vec![0, 0];
    assert!(wire::append(&mut packet, &event, 1400), "an event fits into a packet");
    let mut coordinate_packet = vec![0, 0];
    let item = wire::write(&Item::Coordinate(super::vivaldi::origin()));
    assert!(wire::append(&mut coordinate_packet, &item, 1400), "a place fits into a packet");

    let step = (payloads.len() - 1) as f64 / (names.len() - 1) as f64;
    names
        .into_iter()
        .enumerate()
        .map(|(at, name)| (name, payloads[(at as f64 * step) as usize].clone()))
        .chain([("event", packet), ("place", coordinate_packet)])
        .collect()
}

/// Fires an event at one agent, and asserts that another one receives it.
pub fn fire(announcement: EventRequest) -> Result<Arc<UserEvent>, FireError> {
    let (mut first, mut second) = pair();
    let fired = first.fire(NOW, announcement)?;

    let mut packets = Vec::new();
    if let Some(due) = first.deadline() {
        first.timer(due);
        packets = first.outputs();
    }
    for packet in packets {
        if let Output::Packet { bytes, .. } = packet {
            second.packet(NOW, identity(1).address, &bytes);
        }
    }

    let heard = second.outputs().into_iter().any(|output| matches!(output, Output::Heard(heard) if heard == fired));
    assert!(heard, "what is fired is heard");
    Ok(fired)
}

/// Feeds an agent a TCP request with this payload. It must always get a response that can be decoded.
pub fn request(payload: &[u8]) -> Verdict {
    if let Some(numbered) = wire::read::<Numbered<Request>>(payload) {
        assert_round_trip(&numbered, wire::write, |bytes| wire::read::<Numbered<Request>>(bytes).ok_or(()));
    }
    let mut gossip = pair().0;
    let sealed = gossip.seal.wrap(Kind::Request, payload);
    let answer = gossip.request(NOW, &sealed);
    let answer = gossip.seal.open(Kind::Response, &answer).expect("an answer is sealed as the request was");
    let answer = wire::read::<Numbered<Response>>(&answer).expect("an answer reads").content;
    assert_still_runs(&mut gossip, payload.len());
    match answer {
        Response::Refused(why) => Err(why.to_string()),
        Response::State(_) | Response::Pong { .. } | Response::Wait | Response::Keys(_) => Ok(()),
    }
}

pub fn requests() -> Seeds {
    let mut first = pair().0;
    first.handle_event(sample_event());
    let join = dialled(&mut agent(3));
    let state = Request::PushPull { target: identity(1).id, state: first.local_state(NOW) };
    let ping = Request::Ping { target: identity(1).id, suspected: Some((identity(1).counter, 0)) };
    let heir = Request::PushPullByName { name: first.meta.name.clone(), state: first.local_state(NOW) };
    vec![
        ("join", join.1),
        ("sync", wire::write(&Numbered { number: 7, content: state })),
        ("ping", wire::write(&Numbered { number: 8, content: ping })),
        ("heir", wire::write(&Numbered { number: 9, content: heir })),
    ]
}

/// Feeds a joining agent a response with this payload.
pub fn answer(payload: &[u8]) -> Verdict {
    if let Some(numbered) = wire::read::<Numbered<Response>>(payload) {
        assert_round_trip(&numbered, wire::write, |bytes| wire::read::<Numbered<Response>>(bytes).ok_or(()));
    }
    let mut gossip = agent(3);
    let (dial, _) = dialled(&mut gossip);
    let sealed = gossip.seal.wrap(Kind::Response, payload);
    gossip.answered(NOW, dial, Ok(Bytes::from(sealed)));
    let failure = gossip.outputs().into_iter().find_map(|output| match output {
        Output::JoinFailed { failures, .. } => failures.into_iter().next().map(|(_, error)| error),
        Output::JoinWaits { reason, .. } => Some(JoinError::Refused(reason)),
        _ => None,
    });
    assert_still_runs(&mut gossip, payload.len());
    failure.map_or(Ok(()), |error| Err(error.to_string()))
}

pub fn answers() -> Seeds {
    let mut first = pair().0;
    let mut joiner = agent(3);
    let (_, body) = dialled(&mut joiner);
    let number = wire::read::<Numbered<Request>>(&body).expect("our own request").number;
    let sealed = first.seal.wrap(Kind::Request, &body);
    let state = first.request(NOW, &sealed);
    let state = first.seal.open(Kind::Response, &state).expect("our own answer");
    vec![("state", state), ("wait", wire::write(&Numbered { number, content: Response::Wait }))]
}

fn sample_event() -> UserEvent {
    let filter = |text: &str| text.to_owned();
    UserEvent {
        id: Uuid::from_u128(77),
        time: 9,
        version: 1,
        announcement: EventRequest {
            name: "deploy".to_owned(),
            payload: b"payload".to_vec(),
            node_filter: filter("^n"),
            service_filter: filter("web"),
            tag_filter: filter("v1"),
        },
    }
}

fn identity(number: u8) -> Identity {
    Identity { id: Uuid::from_u128(number.into()), counter: 1000, address: ([127, 0, 0, number], 8301).into() }
}

fn agent(number: u8) -> Gossip {
    let tags = BTreeMap::from([("role".to_owned(), "node".to_owned())]);
    let name = format!("n{number}").as_str().into();
    let config = GossipConfig::lan("dc1", [0; 12]);
    Gossip::new(config, identity(number), name, tags, Rng::new(number.into()), NOW).expect("no key is no bad key")
}

/// Makes an agent join `n1`. Returns the dial and the payload of the request.
fn dialled(gossip: &mut Gossip) -> (u64, Vec<u8>) {
    gossip.join(NOW, vec![identity(1).address], 1);
    let dialled = gossip.outputs().into_iter().find_map(|output| match output {
        Output::Dial { dial, body, .. } => Some((dial, body)),
        _ => None,
    });
    let (dial, body) = dialled.expect("a join dials");
    (dial, gossip.seal.open(Kind::Request, &body).expect("our own request"))
}

/// Two agents that know each other.
fn pair() -> (Gossip, Gossip) {
    let mut first = agent(1);
    let mut second = agent(2);
    let (dial, body) = dialled(&mut second);
    let body = first.seal.wrap(Kind::Request, &body);
    let answer = first.request(NOW, &body);
    second.answered(NOW, dial, Ok(answer));
    assert_eq!((first.members().len(), second.members().len()), (2, 2), "they know each other");
    first.outputs();
    second.outputs();
    (first, second)
}

/// Asserts that an input of `input` bytes has neither stopped the agent nor caused excessive output.
fn assert_still_runs(gossip: &mut Gossip, input: usize) {
    let mut output_count = gossip.outputs().len();
    for _ in 0..TIMERS {
        let Some(due) = gossip.deadline() else { break };
        gossip.timer(due);
        output_count += gossip.outputs().len();
    }
    assert!(output_count <= 16 * TIMERS + input, "{output_count} outputs came of {input} bytes");
    assert!(!gossip.members().is_empty(), "it still knows itself");
}
