//! Which instances and which port the labels before a service's name select.

use lictor_catalog::Service;

const PROTOCOLS: [&str; 2] = ["_tcp", "_udp"];

/// The tags and the port that the labels `[_PORT._PROTOCOL.][TAG.]...` before a service's name select.
#[derive(Default)]
pub(crate) struct Selection<'a> {
    /// The tags that an instance must all have.
    tags: Vec<&'a str>,
    /// The port's name from `_PORT._PROTOCOL` (RFC 2782). See [`Self::includes`].
    pub(crate) port: Option<&'a str>,
}

impl<'a> Selection<'a> {
    /// Parses the labels before a service's name. A tag may contain dots, so they are one tag if `is_tag` accepts them.
    pub(crate) fn of(prefix: Option<&'a str>, is_tag: impl FnOnce(&str) -> bool) -> Self {
        let Some(prefix) = prefix else { return Self::default() };
        if !prefix.contains('.') || is_tag(prefix) {
            return Self { tags: vec![prefix], port: None };
        }
        match port_form(prefix) {
            Some((port, rest)) => Self { tags: tags(rest), port: Some(port) },
            None => Self { tags: tags(prefix), port: None },
        }
    }

    /// If `prefix` begins with `_tcp` or `_udp`: the tags that names of the form `_PORT.<prefix>` would select.
    pub(crate) fn below(prefix: &'a str) -> Option<Self> {
        Some(Self { tags: tags(after_protocol(prefix)?), port: None })
    }

    /// Whether the instance has the tags and offers the port. Without a port of that name, it offers its default port;
    /// if `is_strict`, only if one of its tags or its service has that name.
    pub(crate) fn includes(&self, instance: &Service, is_strict: bool) -> bool {
        let is_named = |name: &str| {
            port(instance, Some(name), None).is_some()
                || has_tag(instance, name)
                || instance.name.eq_ignore_ascii_case(name)
        };
        let offers = |name| port(instance, None, Some(name)) != Some(0) && (!is_strict || is_named(name));
        self.tags.iter().all(|tag| has_tag(instance, tag)) && self.port.is_none_or(offers)
    }
}

/// For labels that begin with `_PORT._PROTOCOL`: the port's name, and the remaining labels.
pub(crate) fn port_form(prefix: &str) -> Option<(&str, &str)> {
    let (port, rest) = prefix.strip_prefix('_')?.split_once('.')?;
    Some((port, after_protocol(rest)?))
}

fn after_protocol(labels: &str) -> Option<&str> {
    let (protocol, rest) = labels.split_once('.').unwrap_or((labels, ""));
    PROTOCOLS.contains(&protocol).then_some(rest)
}

/// Splits labels into tags. If a label repeats, as in `1.1`, they are taken as one tag that contains dots.
fn tags(labels: &str) -> Vec<&str> {
    let tags = Vec::from_iter(labels.split_terminator('.'));
    let has_repetition = tags.iter().enumerate().any(|(at, tag)| tags[..at].contains(tag));
    if has_repetition { vec![labels] } else { tags }
}

/// Tags are compared case-insensitively, as in Consul.
pub(crate) fn has_tag(instance: &Service, tag: &str) -> bool {
    instance.tags.iter().any(|own| own.eq_ignore_ascii_case(tag))
}

/// An instance's port named `required` (`None` if it has none), or else the one named `preferred`, or else its default.
pub(crate) fn port(instance: &Service, required: Option<&str>, preferred: Option<&str>) -> Option<u16> {
    let ports = &instance.extension.ports;
    let named = |name: &str| ports.iter().find(|named| named.name.eq_ignore_ascii_case(name)).map(|named| named.port);
    match required {
        Some(name) => named(name),
        None => preferred.and_then(named).or(Some(instance.port)),
    }
}
