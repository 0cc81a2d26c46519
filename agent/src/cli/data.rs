//! The data of an argument: its own text, a file's content (`@file`), or standard input (`-`).

use lictor_base::cause::cause;
use lictor_base::input::{self, DOCUMENT_MIB_MAX};
use lictor_config::encoding::{EncodingError, decode};
use std::fs::File;
use std::io;

/// Why the data of an argument cannot be read.
#[derive(Debug)]
pub(crate) enum ReadError {
    Stdin(io::Error),
    File(String, io::Error),
    Text(EncodingError),
}

/// The messages are the same as Consul's.
impl std::fmt::Display for ReadError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Stdin(error) => write!(f, "Failed to read stdin: {}", cause(error)),
            Self::File(path, error) => write!(f, "Failed to read file: open {path}: {}", cause(error)),
            Self::Text(error) => write!(f, "{error}"),
        }
    }
}

/// The data that `word` gives: its own text, `@file` or `-`. Reads at most `mib_max` MiB.
pub(crate) fn given(word: &str, mib_max: u64) -> Result<Vec<u8>, ReadError> {
    match word.strip_prefix('@') {
        Some(path) => file(path, mib_max),
        None if word == "-" => stdin(mib_max),
        None => Ok(word.as_bytes().to_vec()),
    }
}

/// As [`given`], decoded as text in any supported encoding.
pub(crate) fn text_given(word: &str) -> Result<String, ReadError> {
    decode(&given(word, DOCUMENT_MIB_MAX)?).map_err(ReadError::Text)
}

/// The text of a file, or of standard input (`-`), in any supported encoding.
pub(crate) fn text_in_file(path: &str) -> Result<String, ReadError> {
    let bytes = if path == "-" { stdin(DOCUMENT_MIB_MAX) } else { file(path, DOCUMENT_MIB_MAX) };
    decode(&bytes?).map_err(ReadError::Text)
}

fn file(path: &str, mib_max: u64) -> Result<Vec<u8>, ReadError> {
    File::open(path)
        .and_then(|file| input::read(file, mib_max))
        .map_err(|error| ReadError::File(path.to_owned(), error))
}

fn stdin(mib_max: u64) -> Result<Vec<u8>, ReadError> {
    input::read(io::stdin(), mib_max).map_err(ReadError::Stdin)
}
