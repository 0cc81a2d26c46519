//! The locality and the named ports of a service, read alike from registrations with an agent, with the catalog and in
//! files.

use lictor_bodies::service::{LocalityGiven, PortGiven};
use lictor_catalog::model::{Extension, ServicePort};
use std::collections::BTreeSet;

/// What is wrong with `Ports`. The texts are those of Consul's client, but for the last one.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidPorts {
    #[error("Ports.Name cannot be empty")]
    NoName,
    #[error("Ports.Port must be non-zero")]
    NoPort,
    #[error("Ports.Name {0:?} has to be unique")]
    SameName(String),
    #[error("only one port can be marked as default")]
    TwoDefaults,
    #[error("one of the Ports must be marked as Default")]
    NoDefault,
    #[error("Port is {port}, but the default one of Ports is {default}; leave Port out")]
    OtherPort { port: u16, default: u16 },
}

/// Converts the locality and the named ports of a request, without validating them.
pub fn from_given(locality: Option<LocalityGiven>, ports: Vec<PortGiven>) -> Extension {
    Extension { locality: locality.map(Into::into), ports: ports.into_iter().map(Into::into).collect() }
}

/// Validates named ports. Returns the port of the service: `port`, or the default one of several.
pub fn port(port: u16, ports: &[ServicePort]) -> Result<u16, InvalidPorts> {
    if ports.is_empty() {
        return Ok(port);
    }
    let mut names = BTreeSet::new();
    for ServicePort { name, port, default: _ } in ports {
        if name.trim().is_empty() {
            return Err(InvalidPorts::NoName);
        }
        if *port == 0 {
            return Err(InvalidPorts::NoPort);
        }
        if !names.insert(name) {
            return Err(InvalidPorts::SameName(name.clone()));
        }
    }
    let mut defaults = ports.iter().filter(|port| port.default).map(|port| port.port);
    match (defaults.next(), defaults.next()) {
        (None, _) => Err(InvalidPorts::NoDefault),
        (Some(_), Some(_)) => Err(InvalidPorts::TwoDefaults),
        (Some(default), None) if port == 0 || port == default => Ok(default),
        (Some(default), None) => Err(InvalidPorts::OtherPort { port, default }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_of_several_ports_is_the_services_own() {
        let named = |name: &str, port, default| ServicePort { name: name.to_owned(), port, default };
        let check = |own, ports: &[ServicePort], expected: Result<u16, &str>| {
            assert_eq!(
                port(own, ports).map_err(|error| error.to_string()),
                expected.map_err(str::to_owned),
                "{ports:?}"
            );
        };
        let http = named("http", 80, true);
        let metrics = named("metrics", 90, false);
        check(7, &[], Ok(7));
        check(0, &[metrics.clone(), http.clone()], Ok(80));
        check(80, std::slice::from_ref(&http), Ok(80));
        check(81, std::slice::from_ref(&http), Err("Port is 81, but the default one of Ports is 80; leave Port out"));
        check(0, std::slice::from_ref(&metrics), Err("one of the Ports must be marked as Default"));
        check(0, &[http.clone(), named("b", 1, true)], Err("only one port can be marked as default"));
        check(0, &[http.clone(), http.clone()], Err("Ports.Name \"http\" has to be unique"));
        check(0, &[named(" ", 80, true)], Err("Ports.Name cannot be empty"));
        check(0, &[named("a", 0, true)], Err("Ports.Port must be non-zero"));
    }
}
