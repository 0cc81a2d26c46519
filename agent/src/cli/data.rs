//! The data of an argument: its own text, a file's content (`@file`), or standard input (`-`).

use lictor_base::cause::cause;
use lictor_config::encoding::{EncodingError, decode};
use std::io::{self, Read as _};
use std::path::Path;

/// Why there is no data.
#[derive(Debug)]
pub(crate) enum ReadError {
    Stdin(io::Error),
    File(String, io::Error),
    Text(EncodingError),
}

/// The texts are those of Consul.
impl std::fmt::Display for ReadError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Stdin(error) => write!(f, "Failed to read stdin: {}", cause(error)),
            Self::File(path, error) => write!(f, "Failed to read file: open {path}: {}", cause(error)),
            Self::Text(error) => write!(f, "{error}"),
        }
    }
}

pub(crate) fn given(word: &str) -> Result<Vec<u8>, ReadError> {
    match word.strip_prefix('@') {
        Some(path) => file(path),
        None if word == "-" => stdin(),
        None => Ok(word.as_bytes().to_vec()),
    }
}

/// As [`given`], decoded as text in any supported encoding.
pub(crate) fn text_given(word: &str) -> Result<String, ReadError> {
    decode(&given(word)?).map_err(ReadError::Text)
}

/// As [`in_file`], decoded as text in any supported encoding.
pub(crate) fn text_in_file(path: &str) -> Result<String, ReadError> {
    decode(&in_file(path)?).map_err(ReadError::Text)
}

/// A file's content, or standard input (`-`).
pub(crate) fn in_file(path: &str) -> Result<Vec<u8>, ReadError> {
    if path == "-" { stdin() } else { file(path) }
}

fn file(path: &str) -> Result<Vec<u8>, ReadError> {
    std::fs::read(Path::new(path)).map_err(|error| ReadError::File(path.to_owned(), error))
}

fn stdin() -> Result<Vec<u8>, ReadError> {
    let mut data = Vec::new();
    io::stdin().read_to_end(&mut data).map_err(ReadError::Stdin)?;
    Ok(data)
}
