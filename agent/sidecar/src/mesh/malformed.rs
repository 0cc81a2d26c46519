//! Malformed paths of requests: see `lictor_agent::malformed`.

use super::path::{EscapedSlashes, Normalization, Normalized, other_interpretations};
use lictor_base::malformed::Verdict;

/// The length, in bytes, above which an ambiguous path is rejected instead of having its interpretations listed.
const LENGTH_MAX: usize = 256;

/// Fuzz target for path normalization. Checks that no setting leads to another host or leaves `.` or `..` segments.
pub fn path(bytes: &[u8]) -> Verdict {
    let target = http::uri::PathAndQuery::try_from(bytes).map_err(|error| error.to_string())?;
    let path = Some(target.path()).filter(|path| path.starts_with('/')).ok_or("the path is not absolute")?;

    for escaped_slashes in
        [EscapedSlashes::Keep, EscapedSlashes::Reject, EscapedSlashes::Redirect, EscapedSlashes::Unescape]
    {
        for (is_disabled, merges_slashes) in [(false, false), (false, true), (true, false), (true, true)] {
            let result = match (Normalization { is_disabled, merges_slashes, escaped_slashes }).apply(path) {
                Normalized::Reject => continue,
                Normalized::Forward(result) => result.into_owned(),
                Normalized::Redirect(location) => {
                    assert!(!location.starts_with("//") && !location.starts_with("/\\"), "{location} names a host");
                    location
                }
            };
            let has_dots = result.split(['/', '\\']).any(|segment| matches!(segment, "." | ".."));
            assert!(result.starts_with('/') && result.len() <= path.len(), "{result}");
            assert!(is_disabled || !has_dots, "{result}");
            assert!(!merges_slashes || !result.contains("//"), "{result}");
        }
    }

    let Normalized::Forward(path) = Normalization::default().apply(path) else {
        return Err("the path is rejected".to_owned());
    };
    let readings = other_interpretations(&path, LENGTH_MAX).ok_or("the path is ambiguous and too long")?;
    assert!(readings.iter().all(|reading| reading.starts_with('/')), "{readings:?}");
    Ok(())
}
