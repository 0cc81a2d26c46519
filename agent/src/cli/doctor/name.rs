//! The argument of `doctor`: the name of a service, or a name in DNS that leads to one.

use super::dns::Listener;
use hickory_proto::rr::{Name, RecordType};
use lictor_dns::name::{Asked, Subject};

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Lookup {
    pub(super) service: String,
    /// The whole name, if it selects among the instances by a tag or a port, or asks for the proxies.
    pub(super) selection: Option<String>,
    /// The datacenter that the name gives, which may be the agent's own.
    pub(super) datacenter: Option<String>,
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum NameError {
    #[error("{name} is not in the agent's domain {domain}")]
    OtherDomain { name: String, domain: String },
    #[error("{0} is not the name of a service")]
    NoService(String),
}

impl Lookup {
    /// Parses a name as the agent's DNS does, appending `.service.DOMAIN` if it has no domain. `is_registered` says
    /// whether a name with dots is the name of a service.
    pub(super) fn parse(given: &str, dns: &Listener, is_registered: impl Fn(&str) -> bool) -> Result<Self, NameError> {
        let plain = |service: &str| Self { service: service.to_owned(), selection: None, datacenter: None };
        let labels = given.split_once(".service.").map_or(given, |(labels, _)| labels);
        if !given.contains('.') || (labels.contains('.') && is_registered(labels)) {
            return Ok(plain(labels));
        }

        let settings = lictor_dns::Settings {
            domain: lictor_dns::domain(&dns.domain).unwrap_or_else(Name::root),
            alt_domain: lictor_dns::domain(&dns.alt_domain),
            datacenter: String::new(),
            ..lictor_dns::Settings::default()
        };
        let parse = |text: &str| Some(Asked::parse(&lictor_dns::domain(text)?, RecordType::SRV, &settings));
        let mut name = given.trim_end_matches('.').to_owned();
        if labels == given && parse(&name).is_some_and(|asked| asked.subject == Subject::Outside) {
            name = format!("{}.service.{}", name.trim_end_matches(".service"), dns.domain);
        }

        let Some(Asked { subject, elsewhere: datacenter, .. }) = parse(&name) else { return Ok(plain(labels)) };
        match subject {
            Subject::Service { name: service, tag: None } => Ok(Self { service, selection: None, datacenter }),
            Subject::Service { name: service, .. }
            | Subject::Port { name: service, .. }
            | Subject::Connect(service) => Ok(Self { service, selection: Some(name), datacenter }),
            Subject::Outside => Err(NameError::OtherDomain { name, domain: dns.domain.clone() }),
            _ => Err(NameError::NoService(name)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::target::Location;
    use super::*;

    #[test]
    fn a_name_leads_to_its_service() {
        let dns = Listener {
            address: None,
            domain: "consul".to_owned(),
            alt_domain: "sd.example".to_owned(),
            only_passing: false,
            is_guess: false,
            location: Location::Local,
        };
        for (given, expected) in [
            ("Web", "Web"),
            ("web.service", "web"),
            ("WEB.service.consul.", "web"),
            ("_web._tcp.service.consul", "web"),
            ("web.service.dc2.sd.example", "web in dc2"),
            ("replica.pg", "pg by replica.pg.service.consul"),
            ("_pg._replica.service.dc1.consul", "pg by _pg._replica.service.dc1.consul in dc1"),
            ("web.service.admin.port.consul", "web by web.service.admin.port.consul"),
            ("web.connect.consul", "web by web.connect.consul"),
            ("my.app.service.consul", "my.app"),
            ("a b.c", "a b.c"),
            ("web.service.local", "web.service.local is not in the agent's domain consul"),
            ("n1.node.consul", "n1.node.consul is not the name of a service"),
        ] {
            let described = match Lookup::parse(given, &dns, |name| name == "my.app") {
                Ok(Lookup { service, selection, datacenter }) => {
                    let selection = selection.map(|name| format!(" by {name}")).unwrap_or_default();
                    service + &selection + &datacenter.map(|name| format!(" in {name}")).unwrap_or_default()
                }
                Err(error) => error.to_string(),
            };
            assert_eq!(described, expected, "{given}");
        }
    }
}
