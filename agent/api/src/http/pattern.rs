//! The paths of a route: `/v1/status/leader`, `/v1/kv/{key}`, `/v1/query/{id}/execute`. An id may contain slashes.

/// A path, or a family of paths. Parsed from a template at compile time, so that a mistake in it stops the build.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Pattern {
    template: &'static str,
    /// The part before the id, or the whole path.
    prefix: &'static str,
    id: Option<&'static str>,
    suffix: &'static str,
}

impl Pattern {
    pub(crate) const fn new(template: &'static str) -> Self {
        let bytes = template.as_bytes();
        let mut open = bytes.len();
        let mut close = bytes.len();
        let mut at = 0;
        while at < bytes.len() {
            match bytes[at] {
                b'{' => open = at,
                b'}' => close = at,
                _ => {}
            }
            at += 1;
        }

        if open == bytes.len() {
            assert!(bytes[bytes.len() - 1] != b'/', "what follows the last slash needs a name, as in /v1/kv/{{key}}");
            return Self { template, prefix: template, id: None, suffix: "" };
        }
        let (prefix, rest) = template.split_at(open);
        let (id, suffix) = rest.split_at(close - open);
        assert!(bytes[open - 1] == b'/', "an id begins after a slash");
        Self { template, prefix, id: Some(id.split_at(1).1), suffix: suffix.split_at(1).1 }
    }

    /// The pattern as written, such as `/v1/kv/{key}`, which is also OpenAPI's notation.
    pub const fn template(&self) -> &'static str {
        self.template
    }

    /// The name of the path parameter, such as `key` in `/v1/kv/{key}`.
    pub const fn id(&self) -> Option<&'static str> {
        self.id
    }

    /// Builds a path by inserting `id`, which must already be percent-encoded, into the pattern.
    pub fn path(&self, id: &str) -> String {
        if self.id.is_some() { [self.prefix, id, self.suffix].concat() } else { self.template.to_owned() }
    }

    /// The id in a path, still percent-encoded; empty if the pattern has none. `None`: the path does not match. If a
    /// pattern ends with its id, a path without the last slash has an empty id.
    pub fn id_in<'p>(&self, path: &'p str) -> Option<&'p str> {
        if self.id.is_none() {
            return (path == self.template).then_some("");
        }
        match path.strip_prefix(self.prefix) {
            Some(rest) => rest.strip_suffix(self.suffix),
            None => (self.suffix.is_empty() && self.prefix.strip_suffix('/') == Some(path)).then_some(""),
        }
    }

    /// How specific the pattern is. If several patterns match a path, the one with the highest weight is used.
    pub(super) const fn weight(&self) -> (bool, usize, usize) {
        (self.id.is_none(), self.prefix.len(), self.suffix.len())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_are_of_patterns() {
        for (template, path, id) in [
            ("/v1/status/leader", "/v1/status/leader", Some("")),
            ("/v1/status/leader", "/v1/status/leader/", None),
            ("/v1/kv/{key}", "/v1/kv/a/b", Some("a/b")),
            ("/v1/kv/{key}", "/v1/kv/", Some("")),
            ("/v1/kv/{key}", "/v1/kv", Some("")),
            ("/v1/kv/{key}", "/v1/kva", None),
            ("/v1/query/{id}/execute", "/v1/query/a/b/execute", Some("a/b")),
            ("/v1/query/{id}/execute", "/v1/query//execute", Some("")),
            ("/v1/query/{id}/execute", "/v1/query/execute", None),
            ("/v1/query/{id}/execute", "/v1/query", None),
        ] {
            assert_eq!(Pattern::new(template).id_in(path), id, "{template} {path}");
        }
        assert_eq!(Pattern::new("/v1/query/{id}/execute").path("a"), "/v1/query/a/execute");
        assert_eq!(Pattern::new("/v1/query").path("a"), "/v1/query");
        assert_eq!(Pattern::new("/v1/kv/{key}").id(), Some("key"));
    }
}
