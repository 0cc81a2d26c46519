//! Which instances and which port the labels before a service's name select.

use lictor_catalog::query::Instance;

const PROTOCOLS: [&str; 2] = ["_tcp", "_udp"];

/// `[_PORT._PROTOCOL.][TAG.]...`
#[derive(Default)]
pub(crate) struct Selection<'a> {
    /// An instance must have all of them.
    tags: Vec<&'a str>,
    /// The port in the form of RFC 2782. An instance without one of this name has its default port selected.
    pub(crate) port: Option<&'a str>,
}

impl<'a> Selection<'a> {
    /// A tag may contain dots, so the labels are one tag if any instance has that, healthy or not.
    pub(crate) fn of(prefix: Option<&'a str>, mut instances: impl Iterator<Item = Instance>) -> Self {
        let Some(prefix) = prefix else { return Self::default() };
        if !prefix.contains('.') || instances.any(|instance| has_tag(&instance, prefix)) {
            return Self { tags: vec![prefix], port: None };
        }
        let labels: Vec<&str> = prefix.split('.').collect();
        match &labels[..] {
            [port, protocol, tags @ ..] if port.starts_with('_') && PROTOCOLS.contains(protocol) => {
                Self { tags: tags.to_vec(), port: port.strip_prefix('_') }
            }
            _ => Self { tags: labels, port: None },
        }
    }

    /// For labels that begin with a protocol: the selection of the names below them, which add a port.
    pub(crate) fn below(prefix: &'a str) -> Option<Self> {
        let mut labels = prefix.split('.');
        PROTOCOLS.contains(&labels.next()?).then(|| Self { tags: labels.collect(), port: None })
    }

    pub(crate) fn includes(&self, instance: &Instance) -> bool {
        self.tags.iter().all(|tag| has_tag(instance, tag))
    }
}

/// Tags are compared case-insensitively, as in Consul.
fn has_tag(instance: &Instance, tag: &str) -> bool {
    instance.service.tags.iter().any(|own| own.eq_ignore_ascii_case(tag))
}

/// The port of an instance. It must have the `required` one, and may have the `preferred` one.
pub(crate) fn port(instance: &Instance, required: Option<&str>, preferred: Option<&str>) -> Option<u16> {
    let ports = &instance.service.extension.ports;
    let named = |name: &str| ports.iter().find(|named| named.name.eq_ignore_ascii_case(name)).map(|named| named.port);
    match required {
        Some(name) => named(name),
        None => preferred.and_then(named).or(Some(instance.service.port)),
    }
}
