//! Reads a database on a full disk. redb writes while it opens a file, so those writes are kept in memory.

use lictor_base::sync::lock;
use redb::{BackendError, StorageBackend};
use std::io;
use std::sync::Mutex;

/// A backend that never changes the one below it. It is meant for the few writes of opening and closing.
#[derive(Debug)]
pub struct Overlay<B> {
    inner: B,
    changes: Mutex<Vec<Change>>,
}

#[derive(Debug)]
enum Change {
    Write { offset: u64, data: Vec<u8> },
    Length(u64),
}

impl<B> Overlay<B> {
    pub const fn new(inner: B) -> Self {
        Self { inner, changes: Mutex::new(Vec::new()) }
    }
}

/// The position of `offset` in a buffer of this length that begins at `start`, or the nearest end.
fn position(offset: u64, start: u64, length: usize) -> usize {
    offset.saturating_sub(start).min(length as u64) as usize
}

impl<B: StorageBackend> StorageBackend for Overlay<B> {
    fn len(&self) -> Result<u64, BackendError> {
        Ok(lock(&self.changes).iter().fold(self.inner.len()?, |length, change| match change {
            Change::Write { offset, data } => length.max(offset + data.len() as u64),
            Change::Length(length) => *length,
        }))
    }

    fn read(&self, start: u64, out: &mut [u8]) -> Result<(), BackendError> {
        let length = out.len();
        let end = start.saturating_add(length as u64);
        if end > self.len()? {
            return Err(BackendError::Io(io::ErrorKind::UnexpectedEof.into()));
        }

        let (stored, added) = out.split_at_mut(position(self.inner.len()?, start, length));
        if !stored.is_empty() {
            self.inner.read(start, stored)?;
        }
        added.fill(0);

        for change in lock(&self.changes).iter() {
            match change {
                Change::Write { offset, data } => {
                    let overlap = &data[position(start, *offset, data.len())..position(end, *offset, data.len())];
                    out[position(*offset, start, length)..][..overlap.len()].copy_from_slice(overlap);
                }
                Change::Length(cut) => out[position(*cut, start, length)..].fill(0),
            }
        }
        Ok(())
    }

    fn set_len(&self, length: u64) -> Result<(), BackendError> {
        lock(&self.changes).push(Change::Length(length));
        Ok(())
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        Ok(())
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        lock(&self.changes).push(Change::Write { offset, data: data.to_vec() });
        Ok(())
    }

    fn close(&self) -> Result<(), BackendError> {
        self.inner.close()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use redb::backends::InMemoryBackend;

    #[test]
    fn changes_are_read_back_and_never_reach_the_file() -> io::Result<()> {
        let file = InMemoryBackend::new();
        file.set_len(8)?;
        file.write(0, b"abcdefgh")?;
        let overlay = Overlay::new(file);
        overlay.write(2, b"1234")?;
        overlay.set_len(5)?;
        overlay.write(9, b"xy")?;
        let expected = b"ab123\0\0\0\0xy";
        for end in 0..=expected.len() {
            for start in 0..=end {
                let mut read = vec![0xff; end - start];
                overlay.read(start as u64, &mut read)?;
                assert_eq!(read, expected[start..end]);
            }
        }
        assert!(overlay.read(10, &mut [0; 2]).is_err());
        let mut stored = [0; 8];
        overlay.inner.read(0, &mut stored)?;
        assert_eq!(&stored, b"abcdefgh");
        Ok(())
    }
}
