//! One file of the simulated disk: what a process reads, and what a power failure leaves.

use lictor_base::rng::Rng;

/// Size of the unit that a disk writes atomically.
pub(super) const SECTOR: usize = 512;

#[derive(Clone, Debug)]
enum Change {
    Write { offset: usize, data: Vec<u8> },
    Length(usize),
}

#[derive(Clone, Debug, Default)]
pub(super) struct File {
    /// The content that is certain to survive a power failure.
    synced: Vec<u8>,
    /// The content that reads return.
    current: Vec<u8>,
    /// Changes since the last sync.
    pending: Vec<Change>,
    /// The length of the part that has disk space, in bytes. The file is sparse after it.
    allocated: usize,
}

impl File {
    pub(super) fn bytes(&self) -> &[u8] {
        &self.current
    }

    /// How many bytes can be overwritten without new space.
    pub(super) fn allocated(&self) -> usize {
        self.allocated.min(self.current.len())
    }

    pub(super) fn set_len(&mut self, length: usize) {
        self.allocated = self.allocated.min(length);
        self.current.resize(length, 0);
        self.pending.push(Change::Length(length));
    }

    pub(super) fn write(&mut self, offset: usize, data: &[u8]) {
        let end = offset + data.len();
        if end > self.current.len() {
            self.set_len(end);
        }
        self.allocated = self.allocated.max(end);
        self.current[offset..end].copy_from_slice(data);
        self.pending.push(Change::Write { offset, data: data.to_vec() });
    }

    /// Drops the unsynced writes as Linux does after a failed sync: they stay readable, but never reach the disk.
    pub(super) fn forget_writes(&mut self) {
        self.pending.retain(|change| matches!(change, Change::Length(_)));
    }

    pub(super) fn sync(&mut self) {
        for change in self.pending.drain(..) {
            match change {
                Change::Length(length) => self.synced.resize(length, 0),
                Change::Write { offset, data } => self.synced[offset..offset + data.len()].copy_from_slice(&data),
            }
        }
    }

    /// A power failure: only a random part of the unsynced changes survives.
    pub(super) fn crash(&mut self, rng: &mut Rng) {
        let pending = std::mem::take(&mut self.pending);
        let count = pending.len() as u64;
        // The first changes reach the disk completely, and the next one may be torn. If the disk has reordered them,
        // any sector of a later one may be written too.
        let complete_count = match rng.below(4) {
            0 => 0,
            1 => count,
            _ => rng.below(count + 1),
        };
        let is_reordered = rng.below(2) == 0;
        for (at, change) in (0..).zip(&pending) {
            match change {
                Change::Length(length) => {
                    if at < complete_count || (is_reordered && rng.below(2) == 0) {
                        self.synced.resize(*length, 0);
                    }
                }
                Change::Write { offset, data } => {
                    let (head, rest) = data.split_at(data.len().min(SECTOR - offset % SECTOR));
                    let mut start = *offset;
                    for sector in std::iter::once(head).chain(rest.chunks(SECTOR)) {
                        let reaches_disk =
                            at < complete_count || ((is_reordered || at == complete_count) && rng.below(2) == 0);
                        if reaches_disk && let Some(target) = self.synced.get_mut(start..start + sector.len()) {
                            target.copy_from_slice(sector);
                        }
                        start += sector.len();
                    }
                }
            }
        }
        self.current.clone_from(&self.synced);
    }

    /// Flips one bit of a random sector, or turns the whole sector into zeros. Returns its number.
    pub(super) fn rot(&mut self, rng: &mut Rng) -> usize {
        let sector = usize::try_from(rng.below((self.current.len() / SECTOR) as u64)).unwrap_or(0);
        let flipped = (rng.below(2) == 0).then(|| (rng.below(SECTOR as u64), rng.below(8)));
        for bytes in [&mut self.synced, &mut self.current] {
            let Some(bytes) = bytes.get_mut(sector * SECTOR..(sector + 1) * SECTOR) else { continue };
            match flipped {
                Some((byte, bit)) => bytes[usize::try_from(byte).unwrap_or(0)] ^= 1 << bit,
                None => bytes.fill(0),
            }
        }
        sector
    }
}
