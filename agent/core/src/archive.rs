//! A backup of the catalog as one file, laid out as Consul's: a gzip'd tar with `meta.json`, `state.bin` and `SHA256SUMS`.
//!
//! `state.bin` is `Store::chunks`, whose frames have checksums of their own. A backup that is not complete and
//! undamaged is refused with the reason. This module works on readers and writers, and opens no files.

use crate::view::View;
use data_encoding::HEXLOWER;
use flate2::Compression;
use flate2::read::GzDecoder;
use flate2::write::GzEncoder;
use lictor_catalog::store::Census;
use lictor_catalog::{Damaged, Restore, Store};
use ring::digest::{self, Digest};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::io::{self, Read, Write};
use uuid::Uuid;

/// Maximum size of an archive in bytes, compressed or not. Its rows are held in memory during a restore.
pub const ARCHIVE_MAX: u64 = 4 << 30;
/// Maximum size in bytes of `meta.json`, and of `SHA256SUMS`.
const TEXT_MAX: u64 = 1 << 20;
const BUFFER_BYTES: usize = 64 << 10;

const META: &str = "meta.json";
const STATE: &str = "state.bin";
const SUMS: &str = "SHA256SUMS";

/// The content of `meta.json`. The term is the epoch of the leader that the backup was taken under.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Meta {
    pub version: u32,
    #[serde(rename = "ID")]
    pub id: String,
    pub index: u64,
    pub term: u64,
    pub configuration: Configuration,
    pub configuration_index: u64,
    /// Size of `state.bin` in bytes.
    pub size: u64,
}

/// The whole content of `meta.json`: Consul's fields, and lictor's additions.
#[derive(Debug, Serialize, Deserialize)]
pub struct Manifest {
    #[serde(flatten)]
    pub meta: Meta,
    #[serde(flatten)]
    pub source: Source,
}

/// Where and when a backup was saved. Backups of Consul and of earlier releases lack these fields.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Source {
    #[serde(rename = "Datacenter", skip_serializing_if = "Option::is_none")]
    pub datacenter: Option<String>,
    #[serde(rename = "Cluster", skip_serializing_if = "Option::is_none")]
    pub cluster: Option<Uuid>,
    /// Replaces `cluster` in a backup without credentials, so that the source's agents do not move to its restore.
    #[serde(rename = "FilteredCluster", skip_serializing_if = "Option::is_none")]
    pub filtered_cluster: Option<Uuid>,
    /// When the backup was saved, in ms since 1970.
    #[serde(rename = "SavedAt", skip_serializing_if = "Option::is_none")]
    pub saved_ms: Option<u64>,
}

/// The servers at the time of the backup. For information only: a restore does not change the servers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Configuration {
    pub servers: Vec<Server>,
}

/// A voter or learner of the cluster that wrote a backup, as `meta.json` lists it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Server {
    /// 0: voter, 1: non-voter.
    pub suffrage: u8,
    /// The server's node ID. Nil for a Consul server that was identified by its address.
    #[serde(rename = "ID", deserialize_with = "lenient_id")]
    pub id: Uuid,
    pub address: String,
}

fn lenient_id<'de, D: serde::Deserializer<'de>>(deserializer: D) -> Result<Uuid, D::Error> {
    Ok(String::deserialize(deserializer)?.parse().unwrap_or_default())
}

/// A complete and undamaged backup.
#[derive(Debug)]
pub struct Backup {
    pub meta: Meta,
    pub store: Store,
    pub census: Census,
}

impl Backup {
    /// The backup with this `meta.json` and this `state.bin`.
    pub fn new(meta: Meta, state: Restore) -> Result<Self, ArchiveError> {
        let census = state.census();
        let store = state.finish()?.without_staging();
        store.is_whole()?;
        Ok(Self { meta, store, census })
    }
}

/// Why a file is not a backup.
#[derive(Debug, thiserror::Error)]
pub enum ArchiveError {
    #[error("the snapshot cannot be read: it is no gzip'd tar, or broken off ({0})")]
    Unreadable(#[from] io::Error),
    #[error("the snapshot is larger than {ARCHIVE_MAX} bytes")]
    TooLarge,
    #[error("the snapshot has no {0}, as Consul's and lictor's have")]
    Missing(&'static str),
    #[error("the snapshot holds {0:?}, or holds it twice: it was written by neither Consul nor lictor")]
    Unexpected(String),
    #[error("{0} of the snapshot does not have the checksum that SHA256SUMS names: it is damaged")]
    Checksum(&'static str),
    #[error("meta.json of the snapshot does not decode: {0}")]
    Meta(#[from] serde_json::Error),
    #[error("state.bin: {0}")]
    State(#[from] Damaged),
}

/// Writes a backup of the view, with its datacenter and cluster.
///
/// # Errors
/// Errors of `out`.
pub fn write(view: &View, source: Source, out: impl Write) -> io::Result<()> {
    let store = view.store.to_backup();
    // Encode the state twice, first to measure it: tar needs the size up front, and buffering would cost memory.
    let size = store.chunks().map(|chunk| chunk.len() as u64).sum();
    let meta = serde_json::to_vec(&Manifest { meta: meta(view, size), source })?;
    let mut tar = tar::Builder::new(GzEncoder::new(out, Compression::fast()));
    let meta_sum = append(&mut tar, META, meta.len() as u64, meta.as_slice())?;
    let state_sum = append(&mut tar, STATE, size, ChunkReader { chunks: store.chunks(), chunk: Vec::new(), read: 0 })?;
    let sums =
        format!("{}  {META}\n{}  {STATE}\n", HEXLOWER.encode(meta_sum.as_ref()), HEXLOWER.encode(state_sum.as_ref()));
    append(&mut tar, SUMS, sums.len() as u64, sums.as_bytes())?;
    tar.into_inner()?.finish()?.flush()
}

fn meta(view: &View, size: u64) -> Meta {
    let server = |server: &crate::view::Server| Server {
        suffrage: u8::from(!server.voter),
        id: server.id,
        address: server.address.clone(),
    };
    Meta {
        version: 1,
        id: format!("{}-{}-{}", view.epoch, view.applied, view.store.time_ms()),
        index: view.applied.0,
        term: view.epoch,
        configuration: Configuration { servers: view.servers.iter().map(server).collect() },
        configuration_index: view.applied.0,
        size,
    }
}

fn append<W: Write>(tar: &mut tar::Builder<W>, name: &str, size: u64, content: impl Read) -> io::Result<Digest> {
    let mut header = tar::Header::new_ustar();
    header.set_path(name)?;
    header.set_size(size);
    header.set_mode(0o600);
    header.set_cksum();
    let mut content = HashingReader::new(content);
    tar.append(&header, &mut content)?;
    Ok(content.sum())
}

/// Reads an archive, and passes `state.bin` to `decode`. The result is returned once all checksums were verified.
pub fn read<T>(
    input: impl Read,
    decode: impl Fn(&mut dyn Read) -> Result<T, ArchiveError>,
) -> Result<(Manifest, T), ArchiveError> {
    let mut tar = tar::Archive::new(GzDecoder::new(input).take(ARCHIVE_MAX));
    let mut meta = None;
    let mut state = None;
    let mut sums = None;

    for entry in tar.entries()? {
        let mut entry = entry?;
        let name = entry.path()?.display().to_string();
        match name.as_str() {
            META if meta.is_none() => meta = Some(text(&mut entry)?),
            SUMS if sums.is_none() => sums = Some(text(&mut entry)?.0),
            STATE if state.is_none() => {
                let mut entry = HashingReader::new(entry);
                let decoded = decode(&mut entry)?;
                io::copy(&mut entry, &mut io::sink())?;
                state = Some((decoded, entry.sum()));
            }
            _ => return Err(ArchiveError::Unexpected(name)),
        }
    }

    // Read to the very end, where gzip's own checksum is.
    let mut rest = tar.into_inner();
    io::copy(&mut rest, &mut io::sink())?;
    if rest.limit() == 0 {
        return Err(ArchiveError::TooLarge);
    }

    let (meta, meta_sum) = meta.ok_or(ArchiveError::Missing(META))?;
    let (state, state_sum) = state.ok_or(ArchiveError::Missing(STATE))?;
    let sums = sums.ok_or(ArchiveError::Missing(SUMS))?;
    let sums = String::from_utf8_lossy(&sums);
    let sums: BTreeMap<&str, &str> =
        sums.lines().filter_map(|line| line.split_once("  ")).map(|(sum, name)| (name, sum)).collect();
    for (name, sum) in [(META, meta_sum), (STATE, state_sum)] {
        if sums.get(name).copied() != Some(HEXLOWER.encode(sum.as_ref()).as_str()) {
            return Err(ArchiveError::Checksum(name));
        }
    }
    Ok((serde_json::from_slice(&meta)?, state))
}

/// Where an archive was saved. Only its beginning is read, and nothing is verified.
pub fn read_source(input: impl Read) -> Result<Source, ArchiveError> {
    let mut tar = tar::Archive::new(GzDecoder::new(input).take(TEXT_MAX));
    let mut meta = tar.entries()?.next().ok_or(ArchiveError::Missing(META))??;
    Ok(serde_json::from_slice(&text(&mut meta)?.0)?)
}

fn text(entry: &mut impl Read) -> Result<(Vec<u8>, Digest), ArchiveError> {
    let mut text = Vec::new();
    let mut entry = HashingReader::new(entry.take(TEXT_MAX + 1));
    entry.read_to_end(&mut text)?;
    if text.len() as u64 > TEXT_MAX {
        return Err(ArchiveError::TooLarge);
    }
    Ok((text, entry.sum()))
}

/// Decodes lictor's own `state.bin`.
pub fn read_state(entry: &mut dyn Read) -> Result<Restore, ArchiveError> {
    let mut restore = Restore::new();
    let mut buffer = vec![0; BUFFER_BYTES];
    loop {
        match entry.read(&mut buffer)? {
            0 => return Ok(restore),
            len => restore.feed(&buffer[..len])?,
        }
    }
}

/// Computes the checksum of what is read through it.
struct HashingReader<R> {
    inner: R,
    context: digest::Context,
}

impl<R> HashingReader<R> {
    fn new(inner: R) -> Self {
        Self { inner, context: digest::Context::new(&digest::SHA256) }
    }

    fn sum(self) -> Digest {
        self.context.finish()
    }
}

impl<R: Read> Read for HashingReader<R> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let len = self.inner.read(into)?;
        self.context.update(&into[..len]);
        Ok(len)
    }
}

/// Chunks of a store as one stream.
struct ChunkReader<I> {
    chunks: I,
    chunk: Vec<u8>,
    read: usize,
}

impl<I: Iterator<Item = Vec<u8>>> Read for ChunkReader<I> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        while self.read == self.chunk.len() {
            let Some(chunk) = self.chunks.next() else { return Ok(0) };
            self.chunk = chunk;
            self.read = 0;
        }
        let len = (&self.chunk[self.read..]).read(into)?;
        self.read += len;
        Ok(len)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use lictor_catalog::{Command, Entry, Index, KvCommand};

    fn view() -> View {
        let mut store = Store::default();
        // Random values: in repetitive data, a flipped bit may have no effect.
        let mut rng = lictor_base::rng::Rng::new(1);
        for key in 0..200u64 {
            let value: Vec<u8> = (0..125).flat_map(|_| rng.number().to_be_bytes()).collect();
            let command = KvCommand::Set { key: format!("k/{key}"), value: value.into(), flags: 0 };
            store.apply(Index(key + 1), &Entry { time_ms: key, id: 0, command: Command::Kv(command) });
        }
        View { store, epoch: 3, applied: Index(205), ..View::default() }
    }

    fn unpack(input: &[u8]) -> Result<Backup, ArchiveError> {
        let (Manifest { meta, .. }, state) = read(input, read_state)?;
        Backup::new(meta, state)
    }

    fn packed() -> Vec<u8> {
        let mut bytes = Vec::new();
        write(&view(), Source::default(), &mut bytes).expect("memory takes it");
        bytes
    }

    #[test]
    fn what_is_packed_is_unpacked() {
        let backup = unpack(packed().as_slice()).expect("sound");
        assert!(backup.store == view().store);
        assert_eq!((backup.meta.index, backup.meta.term, backup.meta.id.as_str()), (205, 3, "3-205-199"));
        assert!(backup.census.rows().any(|(name, rows, bytes)| name == "KVS" && rows == 200 && bytes > 200_000));
    }

    #[test]
    fn the_layout_is_consuls() {
        let packed = packed();
        let mut archive = tar::Archive::new(GzDecoder::new(packed.as_slice()));
        let names: Vec<_> = archive
            .entries()
            .expect("a tar")
            .map(|entry| entry.expect("whole").path().expect("a name").display().to_string())
            .collect();
        assert_eq!(names, [META, STATE, SUMS]);
    }

    #[test]
    fn whatever_is_damaged_is_refused() {
        let bytes = packed();
        for cut in (0..bytes.len()).step_by(bytes.len() / 50) {
            assert!(unpack(&bytes[..cut]).is_err(), "cut at {cut}");
            let mut flipped = bytes.clone();
            flipped[cut] ^= 0x10;
            // The time and system in gzip's header affect nothing.
            assert!(cut < 10 || unpack(flipped.as_slice()).is_err(), "flipped at {cut}");
        }
        assert!(unpack(&b"not a snapshot"[..]).is_err());
    }

    #[test]
    fn a_tar_with_other_contents_is_refused() {
        let rebuilt = |files: &[(&str, &[u8])]| {
            let mut tar = tar::Builder::new(GzEncoder::new(Vec::new(), Compression::fast()));
            for (name, content) in files {
                append(&mut tar, name, content.len() as u64, *content).expect("memory takes it");
            }
            let bytes = tar.into_inner().and_then(GzEncoder::finish).expect("memory takes it");
            unpack(bytes.as_slice()).expect_err("unfit").to_string()
        };
        let state: Vec<u8> = view().store.chunks().flatten().collect();
        assert!(rebuilt(&[]).contains("no meta.json"));
        assert!(rebuilt(&[(META, b"{}"), (STATE, &state)]).contains("no SHA256SUMS"));
        assert!(rebuilt(&[(META, b"{}"), (STATE, &state), (SUMS, b"")]).contains("checksum"));
        assert!(rebuilt(&[(META, b"{}"), (META, b"{}")]).contains("holds \"meta.json\", or holds it twice"));
        assert!(rebuilt(&[("passwd", b"root")]).contains("holds \"passwd\""));
        assert!(rebuilt(&[(STATE, b"garbage garbage")]).contains("state.bin"));
    }
}
