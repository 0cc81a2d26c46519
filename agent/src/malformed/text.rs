//! Fuzzes the functions that escape or redact untrusted text.

use super::Verdict;
use lictor_base::{escape, redact};
use lictor_runtime::serve::http::lenient;

/// Fuzzes the redaction and escaping of text for a log or terminal. The text counts as accepted if it is unchanged.
pub(super) fn logged(bytes: &[u8]) -> Verdict {
    let text = String::from_utf8_lossy(bytes);
    let lines = [redact::url, redact::urls, redact::join_entry].map(|redact| escape::line(&redact(&text)));
    assert!(lines.iter().flat_map(|line| line.chars()).all(|c| c == '\t' || !c.is_control()));
    if lines.iter().all(|line| *line == text) { Ok(()) } else { Err("rewritten".to_owned()) }
}

/// Fuzzes the escaping of the first bytes of an HTTP connection, which may change only the request line.
pub(super) fn request_line(bytes: &[u8]) -> Verdict {
    let escaped = lenient::escaped(bytes).ok_or("nothing to escape")?;
    let rest = |bytes: &[u8]| bytes.splitn(2, |byte| *byte == b'\n').nth(1).map(<[u8]>::to_vec);
    assert_eq!(rest(&escaped), rest(bytes));
    assert_eq!(lenient::escaped(&escaped), None);
    Ok(())
}
