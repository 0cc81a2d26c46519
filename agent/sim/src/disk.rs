//! A simulated disk below the real log store: synced bytes stay, others may be lost, torn or kept by a crash.

use lictor_base::rng::Rng;
use redb::StorageBackend;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// Size of the unit that a disk writes atomically.
const SECTOR: usize = 512;

#[derive(Debug)]
enum Change {
    Write { offset: usize, data: Vec<u8> },
    Length(usize),
}

#[derive(Debug, Default)]
struct Image {
    synced: Vec<u8>,
    current: Vec<u8>,
    /// Changes since the last sync.
    pending: Vec<Change>,
    /// Rises with each crash; processes that mounted the disk before get only errors.
    life: u64,
    /// Number of further calls until the power fails.
    calls_left: Option<u64>,
    full: bool,
    sync_fails: bool,
    syncs: u64,
    /// Additional duration of each sync, in ns.
    slowness: u64,
}

/// A simulated disk. Clones are handles of the same disk.
#[derive(Clone, Debug, Default)]
pub struct ByteDisk(Arc<Mutex<Image>>);

/// A disk in use by one process.
#[derive(Debug)]
pub struct Mounted {
    disk: ByteDisk,
    life: u64,
}

impl ByteDisk {
    fn image(&self) -> MutexGuard<'_, Image> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    #[must_use]
    pub fn mount(&self) -> Mounted {
        Mounted { disk: self.clone(), life: self.image().life }
    }

    /// Fills the disk or frees space. While it is full, nothing can be written.
    pub fn fill(&self, full: bool) {
        self.image().full = full;
    }

    pub fn is_full(&self) -> bool {
        self.image().full
    }

    /// From now on each sync takes this much longer, in ns.
    pub fn slow_down(&self, by: u64) {
        self.image().slowness = by;
    }

    #[must_use]
    pub fn slowness(&self) -> u64 {
        self.image().slowness
    }

    /// Makes the next sync fail. The data that it should have written may be lost.
    pub fn fail_sync(&self) {
        self.image().sync_fails = true;
    }

    /// Makes the power fail after this number of further calls.
    pub fn doom(&self, calls: u64) {
        self.image().calls_left = Some(calls);
    }

    #[must_use]
    pub fn syncs(&self) -> u64 {
        self.image().syncs
    }

    /// The process dies but the machine keeps running: everything written stays.
    pub fn kill(&self) {
        let mut image = self.image();
        image.life += 1;
        image.calls_left = None;
    }

    /// The power fails: a random part of the unsynced changes is kept.
    pub fn crash(&self, rng: &mut Rng) {
        let mut image = self.image();
        image.life += 1;
        image.calls_left = None;
        image.sync_fails = false;
        let pending = std::mem::take(&mut image.pending);
        let mut bytes = std::mem::take(&mut image.synced);
        let count = pending.len() as u64;
        // No change, all, the first ones, or a random selection.
        let kept = match rng.below(4) {
            0 => 0,
            1 => count,
            _ => rng.below(count + 1),
        };
        let any = rng.below(2) == 0;
        for (at, change) in pending.iter().enumerate() {
            let at = at as u64;
            match change {
                Change::Length(length) => {
                    if at < kept || (any && rng.below(2) == 0) {
                        bytes.resize(*length, 0);
                    }
                }
                Change::Write { offset, data } => {
                    for (number, sector) in data.chunks(SECTOR).enumerate() {
                        let lands = at < kept || ((any || at == kept) && rng.below(2) == 0);
                        let start = offset + number * SECTOR;
                        if let Some(room) = bytes.get_mut(start..start + sector.len()).filter(|_| lands) {
                            room.copy_from_slice(sector);
                        }
                    }
                }
            }
        }
        image.synced.clone_from(&bytes);
        image.current = bytes;
    }

    /// Damages the medium while it is not written: one bit of a random sector flips, or the whole sector becomes zeros.
    /// Returns the position.
    pub fn rot(&self, rng: &mut Rng) -> usize {
        let mut image = self.image();
        let sector = usize::try_from(rng.below((image.current.len() / SECTOR) as u64)).unwrap_or(0);
        let flipped = (rng.below(2) == 0).then(|| (rng.below(SECTOR as u64), rng.below(8)));
        let image = &mut *image;
        for bytes in [&mut image.synced, &mut image.current] {
            let Some(bytes) = bytes.get_mut(sector * SECTOR..(sector + 1) * SECTOR) else { continue };
            match flipped {
                Some((byte, bit)) => bytes[usize::try_from(byte).unwrap_or(0)] ^= 1 << bit,
                None => bytes.fill(0),
            }
        }
        sector
    }

    /// Whether the disk holds no data.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.image().current.is_empty()
    }

    /// Removes all data, as if the directory was emptied.
    pub fn wipe(&self) {
        let mut image = self.image();
        *image = Image { life: image.life + 1, slowness: image.slowness, ..Image::default() };
    }
}

impl Mounted {
    fn image(&self) -> io::Result<MutexGuard<'_, Image>> {
        let mut image = self.disk.image();
        if image.life != self.life || image.calls_left == Some(0) {
            return Err(io::Error::other("the power is gone"));
        }
        image.calls_left = image.calls_left.map(|left| left - 1);
        Ok(image)
    }
}

fn place(offset: u64) -> io::Result<usize> {
    usize::try_from(offset).map_err(io::Error::other)
}

impl StorageBackend for Mounted {
    fn len(&self) -> io::Result<u64> {
        Ok(self.disk.image().current.len() as u64)
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        let image = self.disk.image();
        let start = place(offset)?;
        let found = image.current.get(start..start + out.len());
        out.copy_from_slice(found.ok_or(io::ErrorKind::UnexpectedEof)?);
        Ok(())
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        let mut image = self.image()?;
        let length = place(len)?;
        if image.full && length > image.current.len() {
            return Err(io::ErrorKind::StorageFull.into());
        }
        image.current.resize(length, 0);
        image.pending.push(Change::Length(length));
        Ok(())
    }

    fn sync_data(&self) -> io::Result<()> {
        let mut image = self.image()?;
        if std::mem::take(&mut image.sync_fails) {
            return Err(io::Error::other("input/output error"));
        }
        let image = &mut *image;
        for change in image.pending.drain(..) {
            match change {
                Change::Length(length) => image.synced.resize(length, 0),
                Change::Write { offset, data } => image.synced[offset..offset + data.len()].copy_from_slice(&data),
            }
        }
        image.syncs += 1;
        Ok(())
    }

    fn write(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        let mut image = self.image()?;
        let start = place(offset)?;
        if image.full {
            return Err(io::ErrorKind::StorageFull.into());
        }
        let end = start + data.len();
        if end > image.current.len() {
            // A write beyond the end extends the disk, as it would a file; redb itself extends the file first.
            image.current.resize(end, 0);
            image.pending.push(Change::Length(end));
        }
        image.current[start..end].copy_from_slice(data);
        image.pending.push(Change::Write { offset: start, data: data.to_vec() });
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
