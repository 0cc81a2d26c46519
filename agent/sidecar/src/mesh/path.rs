//! The path of a request: how it is normalized, and how a program might read it.

use super::matcher::Matcher;
use http::Uri;
use percent_encoding::percent_decode_str;
use std::borrow::Cow;

/// What happens to `%2F` and `%5C`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum EscapedSlashes {
    #[default]
    Keep,
    Reject,
    Redirect,
    Unescape,
}

/// The `mesh` entry's `RequestNormalization` of paths.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Normalization {
    pub(super) is_disabled: bool,
    pub(super) merges_slashes: bool,
    pub(super) escaped_slashes: EscapedSlashes,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Normalized<'a> {
    Forward(Cow<'a, str>),
    Redirect(String),
    Reject,
}

/// Whether a path has only one interpretation, so that no normalization changes it.
fn is_plain(path: &str) -> bool {
    !path.bytes().any(|byte| matches!(byte, b'%' | b'\\' | b';')) && !path.contains("//") && !path.contains("/.")
}

impl Normalization {
    /// Normalizes `path`, which must begin with a slash and have no query.
    pub(crate) fn apply(self, path: &str) -> Normalized<'_> {
        if is_plain(path) {
            return Normalized::Forward(path.into());
        }

        let unescaped = unescape(path, |byte| matches!(byte, b'/' | b'\\'));
        let has_escaped_slash = unescaped != path;
        let mut path = match self.escaped_slashes {
            _ if path.contains("%00") => return Normalized::Reject,
            EscapedSlashes::Reject if has_escaped_slash => return Normalized::Reject,
            EscapedSlashes::Keep | EscapedSlashes::Reject => path.to_owned(),
            EscapedSlashes::Redirect | EscapedSlashes::Unescape => unescaped,
        };

        if !self.is_disabled {
            let is_unreserved = |byte: u8| byte.is_ascii_alphanumeric() || b"-._~".contains(&byte);
            path = remove_dots(&unescape(&path, is_unreserved).replace('\\', "/"));
        }
        if self.merges_slashes {
            path = merge_slashes(&path);
        }

        if has_escaped_slash && self.escaped_slashes == EscapedSlashes::Redirect {
            // A location that begins with two slashes would name another host.
            return Normalized::Redirect(format!("/{}", path.trim_start_matches(['/', '\\'])));
        }
        Normalized::Forward(path.into())
    }
}

/// The other paths that a program might take this one for. Servers differ in whether they decode escapes, merge slashes,
/// drop parameters and resolve dots, and in the order. A request is allowed only if all of these are.
/// `None` if there may be any, and the path is longer than `length_max`.
pub(crate) fn other_interpretations(path: &str, length_max: usize) -> Option<Vec<String>> {
    if is_plain(path) {
        return Some(Vec::new());
    }
    if path.len() > length_max {
        return None;
    }
    let decode = |path: &str| percent_decode_str(path).decode_utf8_lossy().into_owned();
    let flip = |path: &str| path.replace('\\', "/");
    let steps: [&dyn Fn(&str) -> String; 7] =
        [&remove_parameters, &decode, &flip, &remove_parameters, &merge_slashes, &remove_dots, &merge_slashes];
    let mut interpretations = vec![path.to_owned()];
    for step in steps {
        interpretations.extend(interpretations.iter().map(|reading| step(reading)).collect::<Vec<_>>());
        interpretations.sort_unstable();
        interpretations.dedup();
    }
    interpretations.retain(|reading| reading != path);
    Some(interpretations)
}

/// The interpretations to check against these matchers. If one has an escape, that includes the path itself, which a
/// service compares without decoding it.
pub(crate) fn interpretations_for<'a>(
    path: &str,
    matchers: impl IntoIterator<Item = &'a Matcher>,
    length_max: usize,
) -> Option<Vec<String>> {
    let mut interpretations = other_interpretations(path, length_max)?;
    if matchers.into_iter().any(Matcher::has_escape) {
        interpretations.push(path.to_owned());
    }
    Some(interpretations)
}

/// A copy of `uri` with another path. `None` if the result is invalid.
pub(crate) fn replace_path(uri: &Uri, path: &str) -> Option<Uri> {
    let mut parts = uri.clone().into_parts();
    let target = uri.query().map_or_else(|| path.to_owned(), |query| format!("{path}?{query}"));
    parts.path_and_query = Some(target.try_into().ok()?);
    Uri::from_parts(parts).ok()
}

/// Decodes the escapes of the selected ASCII characters.
fn unescape(path: &str, is_selected: impl Fn(u8) -> bool) -> String {
    let mut parts = path.split('%');
    let mut out = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let digits = part.get(..2).filter(|digits| digits.bytes().all(|digit| digit.is_ascii_hexdigit()));
        match digits.and_then(|digits| u8::from_str_radix(digits, 16).ok()).filter(|byte| is_selected(*byte)) {
            Some(byte) => {
                out.push(char::from(byte));
                out.push_str(&part[2..]);
            }
            None => {
                out.push('%');
                out.push_str(part);
            }
        }
    }
    out
}

/// Resolves `.` and `..` segments (RFC 3986, section 5.2.4).
fn remove_dots(path: &str) -> String {
    let mut kept = Vec::new();
    let mut segments = path.split('/').skip(1).peekable();
    while let Some(segment) = segments.next() {
        if segment == ".." {
            kept.pop();
        }
        match segment {
            "." | ".." if segments.peek().is_some() => {}
            "." | ".." => kept.push(""),
            _ => kept.push(segment),
        }
    }
    format!("/{}", kept.join("/"))
}

fn merge_slashes(path: &str) -> String {
    let mut out = String::with_capacity(path.len());
    for c in path.chars() {
        if c != '/' || !out.ends_with('/') {
            out.push(c);
        }
    }
    out
}

/// Removes path parameters, as servlet containers do: they read `/a;x/b` as `/a/b`.
fn remove_parameters(path: &str) -> String {
    path.split('/').map(|segment| segment.split(';').next().unwrap_or_default()).collect::<Vec<_>>().join("/")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn by_default_dots_backslashes_and_needless_escapes_are_resolved() {
        for (path, expected) in [
            ("/a/b", "/a/b"),
            ("/a/../b", "/b"),
            ("/../../a/./b/..", "/a/"),
            ("/a/%2e%2E/%62", "/b"),
            ("/a\\..\\b", "/b"),
            ("//a//b", "//a//b"),
            ("/a%2Fb%20%+1%", "/a%2Fb%20%+1%"),
            ("/.well-known/é", "/.well-known/é"),
        ] {
            assert_eq!(Normalization::default().apply(path), Normalized::Forward(expected.into()), "{path}");
        }
        assert_eq!(Normalization::default().apply("/a%00"), Normalized::Reject);
    }

    #[test]
    fn the_mesh_entry_changes_the_normalization() {
        let default = Normalization::default();
        let with = |escaped_slashes| Normalization { escaped_slashes, ..default };
        assert_eq!(with(EscapedSlashes::Reject).apply("/a%2fb"), Normalized::Reject);
        assert_eq!(with(EscapedSlashes::Unescape).apply("/a%2f..%5Cb"), Normalized::Forward("/b".into()));
        assert_eq!(with(EscapedSlashes::Redirect).apply("/%2Fa%2Fb"), Normalized::Redirect("/a/b".to_owned()));
        assert_eq!(Normalization { merges_slashes: true, ..default }.apply("//a//"), Normalized::Forward("/a/".into()));
        assert_eq!(Normalization { is_disabled: true, ..default }.apply("/a/.."), Normalized::Forward("/a/..".into()));
    }

    #[test]
    fn no_short_path_keeps_a_dot_segment() {
        let pieces = ["/", ".", "%2e", "%2F", "\\", "%", ";", "é"];
        for number in 0..pieces.len().pow(5) {
            let piece = |place| pieces[number / pieces.len().pow(place) % pieces.len()];
            let path: String = ["/"].into_iter().chain((0..5).map(piece)).collect();
            let Normalized::Forward(normal) = Normalization::default().apply(&path) else { panic!("{path}") };
            assert!(
                normal.starts_with('/') && !normal.split(['/', '\\']).any(|part| matches!(part, "." | "..")),
                "{path}"
            );
        }
    }

    #[test]
    fn every_disguise_of_a_path_has_it_among_its_readings() {
        for path in
            ["//admin/x", "/a%2F..%2Fadmin/x", "/a/..;/admin/x", "/admin;v=1/x", "/a%5c..%5cadmin//x", "/%61dmin/x"]
        {
            assert!(other_interpretations(path, 99).unwrap().iter().any(|reading| reading == "/admin/x"), "{path}");
        }
        assert_eq!(other_interpretations("/admin/x", 1), Some(Vec::new()));
    }
}
