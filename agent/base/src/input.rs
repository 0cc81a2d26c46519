//! Reads files and streams that a user names, which may be of any size.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

/// Maximum size of a document, a credential or a certificate, in MiB.
pub const DOCUMENT_MIB_MAX: u64 = 16;

/// Reads to the end, and stops as soon as there are more than `mib_max` MiB.
///
/// # Errors
/// That of the reader, or [`io::ErrorKind::FileTooLarge`].
pub fn read(reader: impl Read, mib_max: u64) -> io::Result<Vec<u8>> {
    let size_max = mib_max.saturating_mul(1 << 20);
    let mut content = Vec::new();
    let size = reader.take(size_max.saturating_add(1)).read_to_end(&mut content)?;
    if size as u64 > size_max {
        return Err(io::Error::new(io::ErrorKind::FileTooLarge, format!("it is larger than {mib_max} MiB")));
    }
    Ok(content)
}

/// The content of a file of at most [`DOCUMENT_MIB_MAX`].
///
/// # Errors
/// As [`read`].
pub fn read_file(path: impl AsRef<Path>) -> io::Result<Vec<u8>> {
    read(File::open(path)?, DOCUMENT_MIB_MAX)
}

/// As [`read_file`], for UTF-8 such as PEM.
///
/// # Errors
/// As [`read`], or [`io::ErrorKind::InvalidData`].
pub fn read_utf8(path: impl AsRef<Path>) -> io::Result<String> {
    io::read_to_string(&*read_file(path)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_endless_stream_is_refused_at_the_limit() {
        assert_eq!(read(io::repeat(0).take(1 << 20), 1).unwrap().len(), 1 << 20);
        assert_eq!(crate::cause::cause(&read(io::repeat(0), 1).unwrap_err()), "it is larger than 1 MiB");
    }
}
