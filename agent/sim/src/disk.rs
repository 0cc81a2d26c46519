//! A simulated disk below the real log store: synced bytes stay, others may be lost, torn or kept by a crash.

mod file;
#[cfg(test)]
mod store_tests;

use file::{File, SECTOR};
use lictor_base::rng::Rng;
use lictor_base::sync::lock;
use lictor_consensus::store::{Directory, SegmentOptions};
use redb::{BackendError, StorageBackend};
use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard};

/// Small, so that short runs fill and remove many segments.
const SEGMENT_BYTES: u64 = 8 << 10;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Space {
    #[default]
    Free,
    /// Files cannot grow, but can be overwritten.
    Exhausted,
    /// Nothing can be written, as on a full copy-on-write file system.
    Full,
}

#[derive(Clone, Debug, Default)]
struct Image {
    database: File,
    segments: BTreeMap<u64, File>,
    watermark: File,
    /// Rises with each power failure and reboot.
    boot: u64,
    /// For each segment that was created or removed since the last sync of the directory, the file that a crash may
    /// bring back.
    unsynced_names: BTreeMap<u64, Option<File>>,
    /// A generation number that rises with each crash. Processes that mounted the disk earlier get only errors.
    life: u64,
    /// Number of further calls until the power fails.
    calls_left: Option<u64>,
    /// The free space that the disk has once `calls_left` reaches 0. If it is set, the power does not fail.
    next_space: Option<Space>,
    /// Whether the write that is interrupted when `calls_left` reaches 0 still writes half of its sectors.
    tears_write: bool,
    space: Space,
    sync_fails: bool,
    /// Additional duration of each sync, in ns.
    slowness: u64,
}

impl Image {
    fn file(&mut self, segment: Option<u64>) -> io::Result<&mut File> {
        match segment {
            None => Ok(&mut self.database),
            Some(number) => self.segments.get_mut(&number).ok_or_else(|| io::ErrorKind::NotFound.into()),
        }
    }

    fn files(&mut self) -> impl Iterator<Item = &mut File> {
        std::iter::once(&mut self.database).chain(self.segments.values_mut())
    }

    fn begin_sync(&mut self) -> io::Result<()> {
        if std::mem::take(&mut self.sync_fails) {
            return Err(io::Error::other("input/output error"));
        }
        Ok(())
    }
}

/// A simulated disk. Clones are handles of the same disk.
#[derive(Clone, Debug, Default)]
pub struct ByteDisk(Arc<Mutex<Image>>);

/// One file of a disk, in use by one process.
#[derive(Debug)]
pub struct MountedFile {
    disk: ByteDisk,
    life: u64,
    /// The number of the log segment, or `None` for the database file.
    segment: Option<u64>,
}

impl ByteDisk {
    fn image(&self) -> MutexGuard<'_, Image> {
        lock(&self.0)
    }

    pub(crate) fn mount(&self) -> MountedFile {
        MountedFile { disk: self.clone(), life: self.image().life, segment: None }
    }

    pub(crate) fn segment_options(&self, migrate: bool) -> SegmentOptions {
        let boot_id = format!("{:016x}", self.image().boot);
        SegmentOptions {
            directory: Box::new(MountedDirectory(self.mount(), boot_id)),
            segment_bytes: SEGMENT_BYTES,
            migrate,
        }
    }

    /// Fills the disk or frees space. While it is full, nothing can be written.
    pub fn fill(&self, full: bool) {
        self.image().space = if full { Space::Full } else { Space::Free };
    }

    /// Fills the disk, so that its files cannot grow but can still be overwritten.
    pub(crate) fn exhaust(&self) {
        self.image().space = Space::Exhausted;
    }

    pub(crate) fn is_full(&self) -> bool {
        self.image().space != Space::Free
    }

    /// From now on each sync takes this much longer, in ns.
    pub fn slow_down(&self, by: u64) {
        self.image().slowness = by;
    }

    pub(crate) fn slowness(&self) -> u64 {
        self.image().slowness
    }

    /// Makes the next sync fail. The data that it should have written may be lost.
    pub(crate) fn fail_sync(&self) {
        self.image().sync_fails = true;
    }

    /// Makes the power fail after this number of further calls.
    pub(crate) fn doom(&self, calls: u64) {
        let mut image = self.image();
        image.calls_left = Some(calls);
        image.next_space = None;
    }

    /// Interrupts the disk after `calls` further calls, in the middle of a write. From then on it has only `space`;
    /// with `None`, all calls fail, so that the process ends.
    #[cfg(test)]
    pub(crate) fn interrupt(&self, calls: u64, space: Option<Space>) {
        let mut image = self.image();
        image.calls_left = Some(calls);
        image.next_space = space;
        image.tears_write = true;
    }

    /// The machine shuts down in an orderly way, after its process has ended.
    #[cfg(test)]
    pub(crate) fn reboot(&self) {
        let mut image = self.image();
        image.files().for_each(File::sync);
        image.watermark.sync();
        image.unsynced_names.clear();
        image.boot += 1;
    }

    /// The process dies but the machine keeps running: everything written stays.
    pub(crate) fn kill(&self) {
        let mut image = self.image();
        image.life += 1;
        image.calls_left = None;
    }

    /// The power fails: a random part of the unsynced changes is kept.
    pub(crate) fn crash(&self, rng: &mut Rng) {
        let mut image = self.image();
        image.life += 1;
        image.calls_left = None;
        image.sync_fails = false;
        image.boot += 1;
        for (number, former) in std::mem::take(&mut image.unsynced_names) {
            if rng.below(2) == 0 {
                image.segments.remove(&number);
                image.segments.extend(former.map(|file| (number, file)));
            }
        }
        for file in image.files() {
            file.crash(rng);
        }
        image.watermark.crash(rng);
    }

    /// Damages the medium while it is not written: one bit of a random sector flips, or the whole sector becomes zeros.
    /// Returns the position in its file.
    pub(crate) fn rot(&self, rng: &mut Rng) -> usize {
        let mut image = self.image();
        let mut files: Vec<&mut File> = image.files().filter(|file| file.bytes().len() >= SECTOR).collect();
        let chosen = usize::try_from(rng.below(files.len() as u64)).unwrap_or(0);
        files.get_mut(chosen).map_or(0, |file| file.rot(rng))
    }

    /// Damages the end of the newest log segment: cuts off `cut` bytes, or with `None` flips one bit.
    pub fn damage_log_end(&self, cut: Option<usize>) {
        let mut image = self.image();
        let Some(file) = image.segments.values_mut().next_back() else { return };
        let last = file.bytes().iter().rposition(|byte| *byte != 0);
        match (last, cut) {
            (None, _) => {}
            (Some(last), None) => file.write(last, &[file.bytes()[last] ^ 1]),
            (Some(last), Some(cut)) => file.set_len(last.saturating_sub(cut)),
        }
        file.sync();
    }

    /// Another disk with the same content.
    pub fn copy(&self) -> Self {
        Self(Arc::new(Mutex::new(self.image().clone())))
    }

    /// Whether the disk holds no data.
    pub(crate) fn is_empty(&self) -> bool {
        self.image().database.bytes().is_empty()
    }

    /// Removes all data, as if the directory was emptied.
    pub(crate) fn wipe(&self) {
        let mut image = self.image();
        *image = Image { life: image.life + 1, slowness: image.slowness, ..Image::default() };
    }
}

/// Whether the log store on this disk has begun to use segments.
pub fn has_segments(disk: &ByteDisk) -> bool {
    !disk.image().segments.is_empty()
}

impl MountedFile {
    fn image(&self) -> io::Result<MutexGuard<'_, Image>> {
        let mut image = self.disk.image();
        if image.calls_left == Some(0)
            && let Some(space) = image.next_space.take()
        {
            image.space = space;
            image.calls_left = None;
        }
        if image.life != self.life || image.calls_left == Some(0) {
            return Err(io::Error::other("the power is gone"));
        }
        image.calls_left = image.calls_left.map(|left| left - 1);
        Ok(image)
    }

    /// Writes the first half of the sectors, if this is the call that is interrupted.
    fn tear_write(&self, start: usize, data: &[u8]) -> io::Result<()> {
        let mut image = self.disk.image();
        if image.life == self.life && image.calls_left == Some(0) && std::mem::take(&mut image.tears_write) {
            let end = (start + data.len() / 2) / SECTOR * SECTOR;
            image.file(self.segment)?.write(start, &data[..end.saturating_sub(start)]);
        }
        Ok(())
    }
}

fn to_usize(offset: u64) -> io::Result<usize> {
    usize::try_from(offset).map_err(io::Error::other)
}

impl StorageBackend for MountedFile {
    fn len(&self) -> Result<u64, BackendError> {
        Ok(self.disk.image().file(self.segment)?.bytes().len() as u64)
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        let mut image = self.disk.image();
        let start = to_usize(offset)?;
        let found = image.file(self.segment)?.bytes().get(start..start + out.len());
        out.copy_from_slice(found.ok_or_else(|| io::Error::from(io::ErrorKind::UnexpectedEof))?);
        Ok(())
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        let mut image = self.image()?;
        let length = to_usize(len)?;
        let space = image.space;
        let file = image.file(self.segment)?;
        if space != Space::Free && length > file.bytes().len() {
            return Err(BackendError::Io(io::ErrorKind::StorageFull.into()));
        }
        file.set_len(length);
        Ok(())
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        let mut image = self.image()?;
        if let Err(error) = image.begin_sync() {
            // Drop unsynced writes only for segments, since only they are written again when the store is opened.
            if self.segment.is_some() {
                image.file(self.segment)?.forget_writes();
            }
            return Err(error.into());
        }
        image.file(self.segment)?.sync();
        Ok(())
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        let start = to_usize(offset)?;
        self.tear_write(start, data)?;
        let mut image = self.image()?;
        let space = image.space;
        let file = image.file(self.segment)?;
        let fitting = match space {
            Space::Free => data.len(),
            Space::Exhausted => data.len().min(file.allocated().saturating_sub(start)),
            Space::Full => 0,
        };
        if fitting > 0 {
            file.write(start, &data[..fitting]);
        }
        if fitting < data.len() { Err(BackendError::Io(io::ErrorKind::StorageFull.into())) } else { Ok(()) }
    }
}

/// The segments of a disk, in use by one process, with the ID of its boot.
struct MountedDirectory(MountedFile, String);

impl Directory for MountedDirectory {
    fn list(&self) -> io::Result<Vec<u64>> {
        Ok(self.0.disk.image().segments.keys().copied().collect())
    }

    fn open(&self, number: u64) -> io::Result<Box<dyn StorageBackend>> {
        self.0.disk.image().file(Some(number))?;
        Ok(Box::new(MountedFile { disk: self.0.disk.clone(), life: self.0.life, segment: Some(number) }))
    }

    fn create(&self, number: u64) -> io::Result<Box<dyn StorageBackend>> {
        self.remove(number)?;
        let mut image = self.0.image()?;
        if image.space != Space::Free {
            return Err(io::ErrorKind::StorageFull.into());
        }
        image.segments.insert(number, File::default());
        drop(image);
        // The sync of the directory counts as a separate call, so the power can fail just before it.
        let mut image = self.0.image()?;
        image.begin_sync()?;
        image.unsynced_names.clear();
        drop(image);
        self.open(number)
    }

    fn read_watermark(&self) -> io::Result<Vec<u8>> {
        Ok(self.0.disk.image().watermark.bytes().to_vec())
    }

    fn write_watermark(&self, content: &[u8]) -> io::Result<()> {
        let mut image = self.0.image()?;
        if image.space == Space::Full {
            return Err(io::ErrorKind::StorageFull.into());
        }
        image.watermark.write(0, content);
        Ok(())
    }

    fn sync_watermark(&self) -> io::Result<()> {
        let mut image = self.0.image()?;
        image.begin_sync()?;
        image.watermark.sync();
        Ok(())
    }

    fn boot_id(&self) -> &str {
        &self.1
    }

    fn orphan(&self, number: u64) -> io::Result<()> {
        self.remove(number)
    }

    fn remove(&self, number: u64) -> io::Result<()> {
        let mut image = self.0.image()?;
        let former = image.segments.remove(&number);
        image.unsynced_names.entry(number).or_insert(former);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_crash_keeps_what_was_synced_and_nothing_that_was_never_written() {
        for seed in 0..200 {
            let disk = ByteDisk::default();
            let mounted = disk.mount();
            mounted.set_len(4096).expect("room");
            mounted.write(0, &[1; 1024]).expect("written");
            mounted.sync_data().expect("synced");
            mounted.write(512, &[2; 1024]).expect("written");
            disk.crash(&mut Rng::new(seed));
            assert!(mounted.write(0, &[3]).is_err(), "the old process is dead");
            let again = disk.mount();
            let mut bytes = [0; 2048];
            again.read(0, &mut bytes).expect("readable");
            assert!(bytes[..512].iter().all(|byte| *byte == 1));
            assert!(matches!(bytes[512], 1 | 2) && bytes[512..1024].iter().all(|byte| *byte == bytes[512]));
            assert!(matches!(bytes[1024], 0 | 2) && bytes[1536..].iter().all(|byte| *byte == 0));
        }
    }
}
