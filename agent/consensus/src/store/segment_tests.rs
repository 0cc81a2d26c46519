//! The store in format 2, on real files. Power failures and full disks are tested on the simulator's disk.

use super::*;
use crate::file::{FileBackend, FileDirectory};
use crate::{Index, Members};
use std::fs;
use std::ops::Range;
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;

const IDENTITY: Identity = Identity { node: Uuid::from_u128(5), fresh: EngineId(77) };

struct Scratch(tempfile::TempDir);

impl Scratch {
    fn new() -> Self {
        Self(tempfile::tempdir().unwrap())
    }

    fn database(&self) -> PathBuf {
        self.0.path().join("log.redb")
    }

    fn segment(&self, number: u64) -> PathBuf {
        self.0.path().join(segment_name(number))
    }

    fn numbers(&self) -> Vec<u64> {
        let mut numbers = FileDirectory::beside(&self.database()).list().unwrap();
        numbers.sort_unstable();
        numbers
    }

    fn open(&self) -> Result<(LogStore, Recovered), OpenError> {
        self.open_in_boot("one")
    }

    fn open_in_boot(&self, boot_id: &str) -> Result<(LogStore, Recovered), OpenError> {
        let path = self.database();
        let directory = Box::new(FileDirectory::beside(&path).with_boot_id(boot_id.to_owned()));
        let options = SegmentOptions { directory, segment_bytes: 4096, migrate: true };
        open_log(FileBackend::open(&path)?, options, &path, IDENTITY, 1 << 20)
    }

    /// Records 1 to 4 in the database, and an empty segment.
    fn migrated(&self) -> LogStore {
        let (mut store, _) = self.open().unwrap();
        write(&mut store, &[records(1..5, 1), Write::UseSegments]);
        store
    }

    fn refusal(&self) -> String {
        self.open().err().unwrap().to_string()
    }
}

fn records(indexes: Range<u64>, byte: u8) -> Write {
    Write::Append(indexes.map(|index| (index, Bytes::from(vec![byte; 1500]))).collect())
}

fn compact(index: u64) -> Write {
    Write::Compact(Snapshot { index: Index(index), members: Members::default(), engine: Bytes::new() })
}

fn write(store: &mut LogStore, batch: &[Write]) {
    let states = (0..20).map(|index| (index, State::new(std::iter::empty))).collect();
    store.write(batch, &states, true).unwrap();
    while store.go_on().unwrap() {}
}

/// The index and the first byte of each record.
fn summary(records: &[(u64, Bytes)]) -> Vec<(u64, u8)> {
    records.iter().map(|(index, record)| (*index, record[0])).collect()
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

#[test]
fn format_2_is_pinned() {
    let scratch = Scratch::new();
    let mut store = scratch.migrated();
    let vote = |record: &'static str, guard| Write::Vote { record: record.into(), guard };
    write(&mut store, &[Write::Append(vec![(5, "five".into()), (6, "six".into())]), vote("commit", false)]);
    write(&mut store, &[Write::Truncate(6), vote("term", true)]);
    assert_eq!(store.meta(row::FORMAT).unwrap().unwrap(), [2].as_slice());
    assert_eq!(hex(&store.meta(row::MANIFEST).unwrap().unwrap()), "010134");
    assert_eq!(hex(&store.meta(row::RESERVED).unwrap().unwrap()), "0101340010000000000000");
    let bytes = fs::read(scratch.0.path().join("0000000001.segment")).unwrap();
    let frames = [
        "011500000099006cbb4887084e000106636f6d6d6974010502046669766503736978",
        "0105000000e2a9b802e94ebf7c0100010600",
    ];
    assert_eq!(hex(&bytes), format!("{:0<8192}", frames.concat()));
    drop(store);
    let (_, found) = scratch.open().unwrap();
    assert_eq!((found.log.last(), found.vote), (Some(&(5, "five".into())), Some("term".into())));
}

#[test]
fn the_size_of_a_discarded_write_is_reported_once() {
    let scratch = Scratch::new();
    write(&mut scratch.migrated(), &[records(5..6, 2)]);
    let mut bytes = fs::read(scratch.segment(1)).unwrap();
    let end = bytes.iter().rposition(|byte| *byte != 0).unwrap() + 1;
    bytes[end..end + 1000].fill(7);
    fs::write(scratch.segment(1), bytes).unwrap();
    assert_eq!([(); 2].map(|()| scratch.open().unwrap().0.discarded_bytes()), [1000, 0]);
}

#[test]
fn the_released_way_to_open_a_store_reads_both_formats_and_keeps_them() {
    let scratch = Scratch::new();
    let path = scratch.database();
    let open = || LogStore::open(FileBackend::open(&path).unwrap(), &path, IDENTITY, 1 << 20).unwrap();
    let (mut store, _) = open();
    write(&mut store, &[Write::UseSegments]);
    assert_eq!(store.meta(row::FORMAT).unwrap().unwrap(), [1].as_slice());
    assert_eq!((store.meta(row::MANIFEST).unwrap(), scratch.numbers()), (None, vec![]));
    drop(store);
    write(&mut scratch.migrated(), &[records(4..6, 2)]);
    assert_eq!(summary(&open().1.log), [(1, 1), (2, 1), (3, 1), (4, 2), (5, 2)]);
    assert_eq!(fs::metadata(scratch.segment(1)).unwrap().permissions().mode() & 0o777, 0o600);
}

#[test]
fn segments_are_removed_once_a_snapshot_covers_them_and_no_peer_needs_them() {
    let scratch = Scratch::new();
    let mut store = scratch.migrated();
    for indexes in [5..8, 8..11, 11..14] {
        write(&mut store, &[records(indexes, 2)]);
    }
    write(&mut store, &[compact(12), Write::Forget(10)]);
    assert_eq!(scratch.numbers(), [2, 3, 4]);
    write(&mut store, &[Write::Forget(100)]);
    assert_eq!(scratch.numbers(), [3, 4]);
    drop(store);
    let (_, found) = scratch.open().unwrap();
    assert_eq!((summary(&found.trailing), summary(&found.log)), (vec![(11, 2), (12, 2)], vec![(13, 2)]));
}

#[test]
fn replaced_records_of_the_database_do_not_outlive_the_segment_that_replaced_them() {
    let scratch = Scratch::new();
    let (mut store, _) = scratch.open().unwrap();
    write(&mut store, &[records(1..10, 1), Write::UseSegments]);
    write(&mut store, &[records(2..5, 2)]);
    write(&mut store, &[compact(4), Write::Forget(5)]);
    assert_eq!(scratch.numbers(), [2]);
    drop(store);
    assert_eq!(scratch.open().unwrap().1.log, []);
}

#[test]
fn a_missing_short_or_newer_segment_is_refused_by_name() {
    let scratch = Scratch::new();
    drop(scratch.migrated());
    let outdated = fs::read(scratch.database()).unwrap();
    let (mut store, _) = scratch.open().unwrap();
    for indexes in [5..8, 8..11, 11..12] {
        write(&mut store, &[records(indexes, 2)]);
    }
    drop(store);
    for number in 1..=3 {
        let path = scratch.segment(number);
        let name = segment_name(number);
        let whole = fs::read(&path).unwrap();
        fs::remove_file(&path).unwrap();
        assert!(scratch.refusal().contains(&format!("{name}: damaged log segment (the file is missing)")));
        fs::write(&path, &whole[..100]).unwrap();
        assert!(scratch.refusal().contains(&format!("{name}: damaged log segment (it is valid up to byte 0,")));
        fs::write(&path, &whole).unwrap();
    }
    assert_eq!(scratch.open().unwrap().1.log.len(), 11);
    fs::write(scratch.database(), outdated).unwrap();
    assert!(scratch.refusal().contains("it is newer than the list of segments"));
    assert_eq!(scratch.numbers(), [1, 2, 3]);
}

#[test]
fn a_new_store_does_not_read_the_segments_of_one_that_was_moved_away() {
    let scratch = Scratch::new();
    write(&mut scratch.migrated(), &[records(5..8, 2)]);
    fs::remove_file(scratch.database()).unwrap();
    drop(scratch.migrated());
    assert_eq!((scratch.open().unwrap().1.log.len(), scratch.numbers()), (4, vec![1]));
    assert!(scratch.0.path().join("0000000001.segment.orphaned").exists());
}

#[test]
fn a_database_from_before_the_migration_is_refused() {
    let scratch = Scratch::new();
    drop(scratch.open().unwrap());
    let outdated = fs::read(scratch.database()).unwrap();
    write(&mut scratch.migrated(), &[records(5..6, 2)]);
    let current = fs::read(scratch.database()).unwrap();
    fs::write(scratch.database(), outdated).unwrap();
    assert!(scratch.refusal().contains("is older than the segments beside it"));
    fs::write(scratch.database(), current).unwrap();
    assert_eq!(scratch.open().unwrap().1.log.len(), 5);
}

#[test]
fn a_cut_segment_is_remembered_until_the_host_resets_it() {
    for (length, expected) in [(0, Integrity::Shortened), (700, Integrity::Shortened), (2000, Integrity::Intact)] {
        let scratch = Scratch::new();
        let mut store = scratch.migrated();
        write(&mut store, &[records(5..6, 2)]);
        // As a kill: no last checkpoint.
        store.has_failed = true;
        drop(store);
        fs::File::options().write(true).open(scratch.segment(1)).unwrap().set_len(length).unwrap();
        write(&mut scratch.open().unwrap().0, &[]);
        let (mut store, _) = scratch.open().unwrap();
        assert_eq!(store.integrity(), expected, "{length} bytes");
        write(&mut store, &[Write::Integrity(Integrity::Intact)]);
        drop(store);
        assert_eq!(scratch.open().unwrap().0.integrity(), Integrity::Intact);
    }
}

#[test]
fn frames_that_became_zeros_are_missed() {
    for (kept, expected) in [(0, Integrity::Shortened), (700, Integrity::Shortened), (2000, Integrity::Torn)] {
        let scratch = Scratch::new();
        let mut store = scratch.migrated();
        for indexes in [5..6, 6..7] {
            write(&mut store, &[records(indexes, 2)]);
        }
        store.has_failed = true;
        drop(store);
        let watermark = fs::read(scratch.0.path().join("watermark")).unwrap();
        assert_eq!(hex(&watermark[5..]), "0100000000000000f005000000000000e00b00000000000002036f6e65");
        let mut bytes = fs::read(scratch.segment(1)).unwrap();
        bytes[kept..].fill(0);
        fs::write(scratch.segment(1), bytes).unwrap();
        assert_eq!(scratch.open().unwrap().0.integrity(), expected, "{kept} bytes");
    }
}

#[test]
fn a_provisional_frame_without_its_checkpoint_makes_the_log_unconfirmed() {
    let scratch = Scratch::new();
    let mut store = scratch.migrated();
    let outdated = fs::read(scratch.database()).unwrap();
    write(&mut store, &[records(5..6, 2), Write::Vote { record: "term".into(), guard: true }]);
    store.has_failed = true;
    drop(store);
    fs::write(scratch.database(), outdated).unwrap();
    let (store, found) = scratch.open().unwrap();
    assert_eq!((store.integrity(), found.log.len(), found.vote), (Integrity::Torn, 4, None));
}

/// The rows of the table in `mod.rs` in which something follows the last frame.
#[test]
fn an_incomplete_batch_is_no_loss_only_if_the_watermark_shows_that() {
    use Integrity::{Intact, Torn};
    let cases = [
        ("earlier", "one", [Intact; 5]),
        ("earlier", "two", [Torn, Torn, Intact, Intact, Intact]),
        ("earlier", "", [Torn, Torn, Intact, Intact, Intact]),
        ("current", "one", [Torn; 5]),
        ("current", "two", [Torn; 5]),
        ("format 1", "one", [Torn; 5]),
        ("empty", "one", [Torn; 5]),
    ];
    for (watermark, boot_id, expected) in cases {
        // Zeros in a part of the last sector, in all of it, and nowhere.
        let frames = [(false, 1100), (true, 1100), (false, 1024), (true, 1024), (true, 2048)];
        let found = frames.map(|(is_provisional, written)| {
            let scratch = Scratch::new();
            let mut store = scratch.migrated();
            let path = scratch.0.path().join(WATERMARK);
            let earlier = fs::read(&path).unwrap();
            let database = fs::read(scratch.database()).unwrap();
            write(&mut store, &[records(5..6, 2), Write::Vote { record: "term".into(), guard: is_provisional }]);
            store.has_failed = true;
            drop(store);
            fs::write(scratch.database(), database).unwrap();
            let mut bytes = fs::read(scratch.segment(1)).unwrap();
            bytes[written..].fill(0);
            fs::write(scratch.segment(1), bytes).unwrap();
            let content = match watermark {
                "earlier" => earlier,
                "current" => fs::read(&path).unwrap(),
                "format 1" => record::with_checksum(&IDENTITY.fresh.0.to_le_bytes(), &earlier[5..29]),
                _ => Vec::new(),
            };
            fs::write(path, content).unwrap();
            let (store, found) = scratch.open_in_boot(boot_id).unwrap();
            assert_eq!(found.log.len(), 4);
            store.integrity()
        });
        assert_eq!(found, expected, "{watermark} watermark in boot {boot_id:?}");
    }
}
