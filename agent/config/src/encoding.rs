//! Text as saved by editors and shells: UTF-8, or UTF-16 with a byte-order mark; and base64 as Go reads it.

use base64::engine::{GeneralPurpose, GeneralPurposeConfig};
use base64::{DecodeError, Engine as _, alphabet};
use std::io;
use std::path::Path;

/// The bytes are not valid text. Lines count from 1.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line} is not UTF-8; save the text as UTF-8")]
pub struct EncodingError {
    pub(crate) line: usize,
}

/// The text without its byte-order mark.
///
/// # Errors
/// [`EncodingError`] with the first line that is neither UTF-8 nor UTF-16.
pub fn decode(bytes: &[u8]) -> Result<String, EncodingError> {
    let (text, _, has_errors) = encoding_rs::UTF_8.decode(bytes);
    if has_errors {
        let valid = text.split(char::REPLACEMENT_CHARACTER).next().unwrap_or_default();
        return Err(EncodingError { line: valid.matches('\n').count() + 1 });
    }
    Ok(text.into_owned())
}

/// A file's text, as [`decode`] gives it.
///
/// # Errors
/// When the file cannot be read, or holds no text.
pub fn read_text(path: &Path) -> io::Result<String> {
    decode(&lictor_base::input::read_file(path)?).map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))
}

/// Decodes standard base64. Line breaks are skipped, and unused bits at the end need not be zero.
///
/// # Errors
/// Its offset does not count line breaks.
pub fn base64(text: &str) -> Result<Vec<u8>, DecodeError> {
    const LENIENT: GeneralPurpose =
        GeneralPurpose::new(&alphabet::STANDARD, GeneralPurposeConfig::new().with_decode_allow_trailing_bits(true));
    // Values may be large, so they are copied only if they must be.
    LENIENT.decode(text).or_else(|_strict| LENIENT.decode(text.replace(['\r', '\n'], "")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn base64_may_have_line_breaks() {
        for text in ["YWI=", "YWI=\n", "YW\r\nI=", "YWJ="] {
            assert_eq!(base64(text).as_deref(), Ok(&b"ab"[..]), "{text:?}");
        }
        assert!(base64("YW I=").is_err() && base64("YWI").is_err());
    }

    #[test]
    fn every_usual_encoding_is_read_and_others_are_refused_by_line() {
        let text = "a = \"é 🚀\"\n";
        let wide = |unit: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(unit).collect::<Vec<u8>>();
        let little = wide(u16::to_le_bytes);
        let big = wide(u16::to_be_bytes);
        for (mark, bytes) in [
            (&b""[..], text.as_bytes()),
            (b"\xef\xbb\xbf", text.as_bytes()),
            (b"\xff\xfe", &little),
            (b"\xfe\xff", &big),
        ] {
            assert_eq!(decode(&[mark, bytes].concat()).as_deref(), Ok(text), "{mark:?}");
        }
        assert_eq!(decode(b""), Ok(String::new()));
        assert_eq!(decode(b"a = 1\nb = \"M\xfcller\""), Err(EncodingError { line: 2 }), "an older code page");
        assert_eq!(decode(b"\xff\xfea\0\n\0b"), Err(EncodingError { line: 2 }), "half a character at the end");
        assert_eq!(decode(b"\xff\xfe\0\xdc"), Err(EncodingError { line: 1 }));
    }
}
