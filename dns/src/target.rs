//! The names of services and the choice of their instances, for clients that get addresses by another protocol.

use crate::name::{Asked, Subject};
use crate::selection::{self, Selection, has_tag};
use crate::service;
use crate::settings::{Settings, domain};
use hickory_proto::rr::RecordType;
use lictor_catalog::Service;
use lictor_catalog::query::{Candidate, Instance};

/// A service, or those of its instances that have a tag or a named port.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Target {
    service: String,
    tag: Option<String>,
    port: Option<String>,
    /// The port number in `name:port`. It selects an instance's named port with that number, if there is one.
    number: Option<u16>,
    datacenter: Option<String>,
}

impl Target {
    /// Parses a plain service name or a service's DNS name, optionally followed by `:port`.
    pub fn parse(text: &str, settings: &Settings) -> Option<Self> {
        let with_number = text.rsplit_once(':').and_then(|(host, port)| Some((host, Some(port.parse().ok()?))));
        let (host, number) = with_number.unwrap_or((text, None));
        let plain = || (!host.is_empty()).then(|| Self { service: host.to_owned(), number, ..Self::default() });
        let name = if host.contains('.') { domain(host) } else { None };
        let Some(name) = name else { return plain() };

        let asked = Asked::parse(&name, RecordType::SRV, settings);
        let (service, tag, port) = match asked.subject {
            Subject::Service { name, tag } => (name, tag, None),
            Subject::Port { name, tag, port } => (name, tag, Some(port)),
            Subject::Outside => return plain(),
            _ => return None,
        };

        // Recover the case in which the service's name was written, because ACL rules are case-sensitive.
        let mut labels = host.split('.').map(|label| label.trim_start_matches('_'));
        let service = labels.find(|label| label.eq_ignore_ascii_case(&service)).map_or(service, str::to_owned);
        Some(Self { service, tag, port, number, datacenter: asked.elsewhere })
    }

    pub fn service(&self) -> &str {
        &self.service
    }

    /// The datacenter that the name selects; `None` for the agent's own.
    pub fn datacenter(&self) -> Option<&str> {
        self.datacenter.as_deref()
    }

    /// The name of the instance's port with the target's number, from its ports or the Kubernetes sync's `port-*` meta.
    fn numbered_port<'a>(&self, instance: &'a Service) -> Option<&'a str> {
        let number = self.number?;
        let own = instance.extension.ports.iter().find(|named| named.port == number);
        own.map(|named| named.name.as_str()).or_else(|| {
            let mut equal = instance.meta.iter().filter(|(_, value)| value.parse() == Ok(number));
            equal.find_map(|(key, _)| key.strip_prefix("port-"))
        })
    }

    /// Selects the instances that an SRV answer for the service would list by default, each with its port.
    pub fn select(&self, instances: impl Iterator<Item = Instance>, settings: &Settings) -> Vec<(Instance, u16)> {
        let instances: Vec<_> = instances.collect();
        let selection =
            Selection::of(self.tag.as_deref(), |tag| instances.iter().any(|instance| has_tag(&instance.service, tag)));
        let port = |instance: &Service| {
            selection::port(instance, self.port.as_deref(), selection.port.or_else(|| self.numbered_port(instance)))
        };
        let candidates = instances
            .iter()
            .filter(|instance| port(&instance.service).is_some() && selection.includes(&instance.service, false));
        let (chosen, _) = service::select_instances(settings, &self.service, candidates.map(Candidate::from));

        // `chosen` has the same order as `instances`, so one pass matches them.
        let mut chosen = chosen.iter().peekable();
        let is_chosen =
            |instance: &&Instance| chosen.next_if(|next| std::ptr::eq(next.service(), &instance.service)).is_some();
        instances
            .iter()
            .filter(is_chosen)
            .filter_map(|instance| Some((instance.clone(), port(&instance.service)?)))
            .collect()
    }
}
