//! Fuzz targets for a log store's rows and frames, with valid checksums and any content: see `lictor_agent::malformed`.
//! Damage to the database's pages is tested in `tests.rs`.

use super::frame::{self, Frame, Origin, Suffix};
use super::record;
use super::segments::Manifest;
use super::{CHUNKS, Identity, LOG, LogStore, META, row};
use crate::raft::{Raft, bootstrap};
use crate::{Config, EngineId, Member, Members};
use lictor_base::malformed::{Seeds, Verdict};
use lictor_base::rng::Rng;
use redb::backends::InMemoryBackend;
use std::path::Path;
use uuid::Uuid;

const ORIGIN: Origin = Origin { engine: EngineId(1), segment: 1 };
const NAMES: [&str; 7] = [row::FORMAT, row::ENGINE, row::NODE, row::CLUSTER, row::PROMISE, row::VOTE, row::SNAPSHOT];

/// Opens a store with one arbitrary row, and starts an engine from it; either may fail, but not panic. The first byte
/// selects the row, the second whether it gets a checksum, and the rest is its content.
pub fn log_row(bytes: &[u8]) -> Verdict {
    let (place, sealed, content) = match bytes {
        [place, sealed, content @ ..] => (usize::from(*place), *sealed == 0, content),
        _ => return Err("no row".to_owned()),
    };
    let identity = Identity { node: Uuid::from_u128(1), fresh: EngineId(1) };
    let store = LogStore::open(InMemoryBackend::new(), Path::new("log.redb"), identity, 1 << 20);
    let (mut store, _) = store.expect("an empty store");
    put(&store, place, sealed, content).expect("memory takes every row");
    let recovered = store.recover(identity).map_err(|error| error.to_string())?;
    let engine = Raft::new(&recovered, Config::default(), Rng::new(1)).map_err(|error| error.to_string())?;
    drop(engine);
    Ok(())
}

fn put(store: &LogStore, place: usize, sealed: bool, content: &[u8]) -> Result<(), redb::Error> {
    let seal = |name: &[u8]| if sealed { record::with_checksum(name, content) } else { content.to_vec() };
    let transaction = store.database().begin_write()?;
    if let Some(name) = NAMES.get(place) {
        transaction.open_table(META)?.insert(*name, seal(name.as_bytes()).as_slice())?;
    } else if place == NAMES.len() {
        transaction.open_table(LOG)?.insert(1, seal(&1_u64.to_le_bytes()).as_slice())?;
    } else {
        transaction.open_table(CHUNKS)?.insert((0, 0), seal(&record::chunk_place(0, 0)).as_slice())?;
    }
    transaction.commit()?;
    Ok(())
}

/// Decodes the input as a segment, the payload of a valid frame, or a manifest, as its first byte selects.
pub fn log_segment(bytes: &[u8]) -> Verdict {
    let segment = match bytes {
        [0, segment @ ..] => segment.to_vec(),
        [1, payload @ ..] => ORIGIN.add_header(0, payload).ok_or("too large")?,
        [2, payload @ ..] => {
            let manifest = Manifest::decode(payload).ok_or("no list of segments")?;
            assert_eq!(Manifest::decode(&manifest.encode()), Some(manifest));
            return Ok(());
        }
        _ => return Err("no part of a segment".to_owned()),
    };

    let content = frame::scan(&segment, ORIGIN, 1).map_err(|damage| damage.to_string())?;
    assert!(content.length <= segment.len());

    let mut log = Vec::new();
    for (_, frame) in content.frames {
        let again = ORIGIN.add_header(0, &frame.encode()).expect("it was read from a frame");
        assert_eq!(frame::scan(&again, ORIGIN, again.len() as u64).expect("valid").frames, [(0, frame.clone())]);
        for suffix in frame.suffixes {
            suffix.apply(&mut log);
        }
    }
    assert!(log.is_sorted_by(|earlier, later| earlier.0 < later.0));
    Ok(())
}

pub fn log_segments() -> Seeds {
    let append = Suffix { from: 5, records: vec!["five".into(), "six".into()] };
    let suffixes = vec![append, Suffix { from: 6, records: Vec::new() }];
    let payload = Frame { provisional: false, vote: Some("vote".into()), suffixes }.encode();
    let mut segment = ORIGIN.add_header(0, &payload).expect("a small frame");
    segment.extend(ORIGIN.add_header(segment.len() as u64, &payload).expect("a small frame"));
    vec![
        ("segment", [&[0], segment.as_slice(), &[0; 16]].concat()),
        ("frame", [&[1], payload.as_slice()].concat()),
        ("manifest", [vec![2], Manifest { first: 3, lengths: vec![4 << 20, 100] }.encode()].concat()),
    ]
}

pub fn log_rows() -> Seeds {
    let place = |name: &str| NAMES.iter().position(|known| *known == name).expect("a row of that name") as u8;
    let with = |name: &str, content: &[u8]| [&[place(name), 0], content].concat();
    let member = Member { engine: EngineId(1), node: Uuid::from_u128(1) };
    let snapshot = bootstrap(&Members { voters: vec![member], learners: Vec::new() });
    vec![
        ("format", with(row::FORMAT, &[1])),
        ("engine", with(row::ENGINE, &7_u64.to_le_bytes())),
        ("node", with(row::NODE, Uuid::from_u128(1).as_bytes())),
        ("cluster", with(row::CLUSTER, Uuid::from_u128(9).as_bytes())),
        ("promise", with(row::PROMISE, &[1, 0, 0])),
        ("snapshot", with(row::SNAPSHOT, &record::encode_snapshot(&snapshot, 0))),
    ]
}
