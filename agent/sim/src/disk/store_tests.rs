//! The log store alone on the simulated disk, against a model: whatever fails, a synced batch stays, and any other is
//! there as a whole or not at all.

use super::ByteDisk;
use bytes::Bytes;
use lictor_base::rng::Rng;
use lictor_consensus::store::{Identity, LogStore, OpenError, Recovered, State, States, Storage, WriteError, open_log};
use lictor_consensus::{Algorithm, EngineId, Index, Member, Members, Snapshot, Write};
use std::collections::BTreeMap;
use std::path::Path;
use uuid::Uuid;

const IDENTITY: Identity = Identity { node: Uuid::from_u128(5), fresh: EngineId(77) };

fn open(disk: &ByteDisk) -> Result<(LogStore, Recovered), OpenError> {
    open_log(disk.mount(), disk.segment_options(true), Path::new("log.redb"), IDENTITY, 1 << 20)
}

fn snapshot(index: u64) -> Snapshot {
    let members = Members { voters: vec![Member { engine: IDENTITY.fresh, node: IDENTITY.node }], learners: vec![] };
    let mut snapshot = Algorithm::Raft.bootstrap(&members);
    snapshot.index = Index(index);
    snapshot
}

fn states(batch: &[Write]) -> States {
    let state = |write: &Write| match write {
        Write::Install(snapshot) | Write::Compact(snapshot) => {
            Some((snapshot.index.0, State::new(|| std::iter::once(Bytes::from_static(b"state")))))
        }
        _ => None,
    };
    batch.iter().filter_map(state).collect()
}

/// A batch and one step of background work, as on a server.
fn write(store: &mut LogStore, batch: &[Write], sync: bool) -> Result<bool, WriteError> {
    store.write(batch, &states(batch), sync).and_then(|()| store.go_on())
}

fn record(rng: &mut Rng, bytes: u64) -> Bytes {
    (0..=bytes).map(|_| rng.below(4) as u8).collect()
}

/// What a store must hold.
#[derive(Clone, Debug, Default)]
struct Model {
    log: BTreeMap<u64, Bytes>,
    vote: Option<Bytes>,
    /// The stored snapshot lies between these two.
    installed: u64,
    compacted: u64,
}

impl Model {
    fn last(&self) -> u64 {
        self.log.last_key_value().map_or(self.installed, |(index, _)| *index)
    }

    fn apply(&mut self, batch: &[Write]) {
        for write in batch {
            match write {
                Write::Append(records) => {
                    self.log.split_off(&records[0].0);
                    self.log.extend(records.iter().cloned());
                }
                Write::Truncate(from) => {
                    self.log.split_off(from);
                }
                Write::Vote { record, .. } => self.vote = Some(record.clone()),
                Write::Install(snapshot) => {
                    self.log.clear();
                    self.installed = snapshot.index.0;
                    self.compacted = snapshot.index.0;
                }
                Write::Compact(snapshot) => self.compacted = snapshot.index.0,
                _ => {}
            }
        }
    }

    fn matches(&self, found: &Recovered) -> bool {
        let base = found.snapshot.as_ref().map_or(0, |snapshot| snapshot.index.0);
        (self.installed..=self.compacted).contains(&base)
            && self.vote == found.vote
            && self.last() == base + found.log.len() as u64
            && found.trailing.iter().chain(&found.log).all(|(index, record)| self.log.get(index) == Some(record))
    }

    /// A random batch that an engine could write next.
    fn batch(&self, rng: &mut Rng) -> Vec<Write> {
        let last = self.last();
        let earlier = last - rng.below(last - self.compacted + 1);
        let append = |rng: &mut Rng, after: u64| {
            // Some are larger than a segment.
            let bytes_max = [20_000, 2000, 2000, 100, 100, 100][rng.below(6) as usize];
            let count = 1 + rng.below(3);
            let bytes = rng.below(bytes_max);
            Write::Append((after + 1..=after + count).map(|index| (index, record(rng, bytes))).collect())
        };
        let vote = Write::Vote { record: record(rng, 20), guard: rng.below(6) == 0 };
        match rng.below(16) {
            0 => vec![Write::Install(snapshot(earlier + 1)), append(rng, earlier + 1), vote],
            1 | 2 if earlier > self.compacted => vec![Write::Compact(snapshot(earlier)), Write::Forget(earlier)],
            3 => vec![Write::Truncate(earlier + 1), vote],
            4 | 5 => vec![append(rng, earlier), vote],
            6 | 7 => vec![vote],
            8 => vec![append(rng, last), Write::UseSegments],
            _ => vec![append(rng, last), vote],
        }
    }
}

/// Writes until a fault ends the store. Returns every state that it may have then.
fn write_until_fault(disk: &ByteDisk, mut store: LogStore, mut model: Model, rng: &mut Rng) -> Vec<Model> {
    let mut possible = vec![model.clone()];
    let fault_at = rng.below(20);
    let fault = rng.below(5);
    for round in 0..40 {
        match fault {
            _ if round != fault_at => {}
            0 => disk.fail_sync(),
            1 => disk.exhaust(),
            2 => disk.fill(true),
            _ => disk.doom(rng.below(40)),
        }
        let batch = model.batch(rng);
        let sync = rng.below(4) > 0 || batch.iter().any(|write| matches!(write, Write::Vote { guard: true, .. }));
        model.apply(&batch);
        match store.write(&batch, &states(&batch), sync) {
            Ok(()) if sync => possible = vec![model.clone()],
            Ok(()) => possible.push(model.clone()),
            Err(WriteError::Full(_)) => break,
            Err(error) => {
                assert!(matches!(error, WriteError::Failed { .. }), "{error}");
                possible.push(model);
                break;
            }
        }
        if (0..=rng.below(4)).any(|_| store.go_on().is_err()) {
            break;
        }
    }
    match rng.below(3) {
        0 => disk.kill(),
        _ => disk.crash(rng),
    }
    possible
}

#[test]
fn synced_batches_survive_torn_writes_failed_syncs_and_full_disks() {
    let mut segments_removed = 0;
    for seed in 0..60 {
        let disk = ByteDisk::default();
        let mut rng = Rng::new(seed);
        let mut possible = vec![Model::default()];
        for life in 0..8 {
            if life > 0 && rng.below(4) == 0 {
                // The power also fails during the recovery.
                disk.doom(rng.below(12));
                let opened = open(&disk);
                disk.crash(&mut rng);
                drop(opened);
            }
            let (store, found) = open(&disk).unwrap_or_else(|error| panic!("seed {seed}, life {life}: {error}"));
            let model = possible.into_iter().rfind(|model| model.matches(&found));
            let model = model.unwrap_or_else(|| panic!("seed {seed}, life {life}: a state that was never written"));
            possible = write_until_fault(&disk, store, model, &mut rng);
            disk.fill(false);
            disk.image().sync_fails = false;
        }
        segments_removed += disk.image().segments.keys().next().map_or(0, |first| first - 1);
    }
    assert!(segments_removed > 100, "{segments_removed}");
}

/// A store of format 1 with a snapshot, a log and a vote.
fn unmigrated(rng: &mut Rng) -> (ByteDisk, LogStore, Model) {
    let disk = ByteDisk::default();
    let mut model = Model::default();
    let (mut store, _) = open(&disk).unwrap();
    let records = (5..25).map(|index| (index, record(rng, 100))).collect();
    let batch = [Write::Install(snapshot(4)), Write::Append(records), Write::Vote { record: "v".into(), guard: true }];
    model.apply(&batch);
    write(&mut store, &batch, true).unwrap();
    (disk, store, model)
}

fn append(store: &mut LogStore, model: &mut Model, record: Bytes) -> Result<(), WriteError> {
    let batch = [Write::Append(vec![(model.last() + 1, record)]), Write::UseSegments];
    write(store, &batch, true).map(|_| model.apply(&batch))
}

#[test]
fn a_migration_survives_a_kill_or_a_power_failure_at_every_call() {
    for seed in 0..4 {
        let mut rng = Rng::new(seed);
        for calls in 0.. {
            let (disk, mut store, mut model) = unmigrated(&mut rng);
            store.write(&[Write::UseSegments], &States::new(), true).unwrap();
            disk.doom(calls);
            let is_complete = store.go_on().is_ok();
            match seed {
                0 => disk.kill(),
                _ => disk.crash(&mut rng),
            }
            drop(store);
            let (mut store, found) = open(&disk).unwrap();
            assert!(model.matches(&found), "seed {seed}, {calls} calls");
            (0..2).for_each(|_| append(&mut store, &mut model, "later".into()).unwrap());
            assert!(disk.image().segments[&1].bytes().windows(5).any(|bytes| bytes == b"later"));
            disk.crash(&mut rng);
            drop(store);
            assert!(model.matches(&open(&disk).unwrap().1), "seed {seed}, {calls} calls");
            if is_complete {
                assert!(calls > 5, "{calls}");
                break;
            }
        }
    }
}

#[test]
fn a_write_and_its_commit_index_take_one_write_and_one_sync() {
    let (disk, mut store, mut model) = unmigrated(&mut Rng::new(1));
    append(&mut store, &mut model, "first".into()).unwrap();
    while store.go_on().unwrap() {}
    // The third call writes the watermark.
    disk.doom(3 * 20);
    for _ in 0..20 {
        write(&mut store, &[Write::Vote { record: "commit".into(), guard: false }], false).unwrap();
        append(&mut store, &mut model, vec![1; 64].into()).unwrap();
    }
    assert_eq!(disk.image().calls_left, Some(0));
}

#[test]
fn a_full_disk_takes_writes_until_the_preallocation_is_used_up() {
    let (disk, mut store, mut model) = unmigrated(&mut Rng::new(1));
    append(&mut store, &mut model, "first".into()).unwrap();
    disk.exhaust();
    let results = std::iter::repeat_with(|| append(&mut store, &mut model, vec![1; 300].into()));
    let (taken, error) = results.enumerate().find_map(|(count, result)| Some((count, result.err()?))).unwrap();
    assert!(taken > 10 && matches!(error, WriteError::Full(_)), "{taken}: {error}");
    drop(store);
    disk.fill(false);
    let (mut store, found) = open(&disk).unwrap();
    assert!(model.matches(&found));
    append(&mut store, &mut model, vec![2; 100_000].into()).unwrap();
    disk.crash(&mut Rng::new(1));
    drop(store);
    assert!(model.matches(&open(&disk).unwrap().1));
}

#[test]
fn damage_is_refused_unless_it_could_be_a_torn_write() {
    let mut refused = 0;
    for seed in 0..200 {
        let mut rng = Rng::new(seed);
        let (disk, mut store, mut model) = unmigrated(&mut rng);
        (0..20).for_each(|_| append(&mut store, &mut model, record(&mut rng, 600)).unwrap());
        let is_killed = seed % 2 == 0;
        if is_killed {
            disk.kill();
        }
        drop(store);
        let number = 1 + rng.below(2);
        disk.image().segments.get_mut(&number).unwrap().rot(&mut rng);
        match open(&disk) {
            // One sector holds parts of two of these batches.
            Ok((_, found)) if is_killed => assert!(found.log.len() + 2 >= model.log.len(), "seed {seed}"),
            Ok((_, found)) => assert!(model.matches(&found), "seed {seed}"),
            Err(error) => {
                assert!(error.to_string().starts_with(&format!("{number:010}.segment: damaged")), "{error}");
                refused += 1;
            }
        }
    }
    assert!(refused > 100, "{refused}");
}
