//! Finds members in the local network by multicast DNS (RFC 6762, 6763), and makes this agent findable.

use lictor_base::sync::lock;
use lictor_base::time::{ParseDurationError, parse_duration};
use lictor_config::facts::Facts;
use mdns_sd::{ServiceDaemon, ServiceEvent, ServiceInfo};
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::task::JoinError;

/// The service under which agents are announced and looked for, unless `service=` names another.
const SERVICE: &str = "_lictor._tcp";
/// How long answers are collected. Agents that start at the same time need a second to announce themselves.
const TIMEOUT: Duration = Duration::from_secs(5);
/// The longest service name that the library allows.
const SERVICE_NAME_MAX: u8 = 30;
/// The property in which agents announce their datacenter.
const DATACENTER: &str = "datacenter";

/// Why multicast DNS finds no agent.
#[derive(Debug, thiserror::Error)]
pub(crate) enum MdnsError {
    #[error("{entry:?}: {key:?} is not known; write service=, domain= or timeout=")]
    UnknownKey { entry: String, key: String },
    #[error(transparent)]
    Timeout(#[from] ParseDurationError),
    #[error("{entry:?}: {cause}")]
    Search { entry: String, cause: mdns_sd::Error },
    #[error(transparent)]
    Panic(#[from] JoinError),
}

/// What to look for: `provider=mdns`, and any of `service=`, `domain=` and `timeout=`.
#[derive(Debug, PartialEq, Eq)]
struct Query {
    service: String,
    timeout: Duration,
}

impl Query {
    fn read(entry: &str) -> Result<Self, MdnsError> {
        let mut service = SERVICE;
        let mut domain = "local";
        let mut timeout = TIMEOUT;
        for word in entry.split_whitespace() {
            match word.split_once('=') {
                Some(("provider", "mdns")) => {}
                Some(("service", name)) => service = name,
                Some(("domain", name)) => domain = name.trim_matches('.'),
                Some(("timeout", span)) => timeout = parse_duration(span)?,
                _ => {
                    let entry = lictor_base::redact::join_entry(entry);
                    let key = word.split('=').next().unwrap_or_default().to_owned();
                    return Err(MdnsError::UnknownKey { entry, key });
                }
            }
        }

        // DNS-SD requires the form `_name._tcp`.
        let service = service.trim_matches(['_', '.']);
        let protocol = if service.ends_with("._tcp") || service.ends_with("._udp") { "" } else { "._tcp" };
        Ok(Self { service: format!("_{service}{protocol}.{domain}."), timeout })
    }
}

/// The agents of the local network. Announces this one from the first search on.
#[derive(Clone, Default)]
pub(crate) struct MdnsDiscovery(Arc<Mutex<Option<Responder>>>);

struct Responder {
    daemon: ServiceDaemon,
    announced: Vec<String>,
}

impl std::fmt::Debug for MdnsDiscovery {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Neighbours")
    }
}

impl MdnsDiscovery {
    /// The gossip addresses of the other agents in this datacenter that answer. The server that bootstraps a cluster finds
    /// itself, as it has none to join.
    pub(crate) async fn discover(&self, entry: &str, facts: &Arc<Facts>) -> Result<Vec<SocketAddr>, MdnsError> {
        let query = Query::read(entry)?;
        let discovery = self.clone();
        let facts = Arc::clone(facts);
        let found = tokio::task::spawn_blocking(move || discovery.search(&query, &facts)).await;
        found?.map_err(|cause| MdnsError::Search { entry: entry.to_owned(), cause })
    }

    /// Announces this agent under a service, unless it is announced already.
    fn announce(&self, service: &str, facts: &Facts) -> Result<ServiceDaemon, mdns_sd::Error> {
        let mut responder = lock(&self.0);
        let Responder { daemon, announced } = match &mut *responder {
            Some(responder) => responder,
            none => none.insert(Responder { daemon: ServiceDaemon::new()?, announced: Vec::new() }),
        };
        if announced.iter().all(|known| known != service) {
            daemon.set_service_name_len_max(SERVICE_NAME_MAX)?;
            daemon.register(own(service, facts)?)?;
            announced.push(service.to_owned());
        }
        Ok(daemon.clone())
    }

    fn search(&self, query: &Query, facts: &Facts) -> Result<Vec<SocketAddr>, mdns_sd::Error> {
        let daemon = self.announce(&query.service, facts)?;

        let mut found = Vec::new();
        let events = daemon.browse(&query.service)?;
        let until = crate::os::clock::now() + query.timeout;
        let own = SocketAddr::new(facts.config.addresses.advertise, facts.config.ports.serf_lan);
        while let Ok(event) = events.recv_timeout(crate::os::clock::time_until(until)) {
            let ServiceEvent::ServiceResolved(agent) = event else { continue };
            let elsewhere = agent.get_property_val_str(DATACENTER).is_some_and(|name| name != facts.config.datacenter);
            if !elsewhere {
                let addresses = agent.get_addresses().iter().map(|address| address.to_ip_addr());
                found.extend(addresses.map(|address| SocketAddr::new(address, agent.get_port())));
            }
        }
        daemon.stop_browse(&query.service)?;

        if !facts.config.bootstrap {
            found.retain(|address| *address != own);
        }
        if found.is_empty() {
            return Err(mdns_sd::Error::Msg(
                "no other agent of this datacenter answers in the local network".to_owned(),
            ));
        }
        Ok(found)
    }
}

fn own(service: &str, facts: &Facts) -> Result<ServiceInfo, mdns_sd::Error> {
    let host = format!("{}.local.", facts.node_id);
    let properties = [(DATACENTER, facts.config.datacenter.as_str())];
    let address = facts.config.addresses.advertise;
    let port = facts.config.ports.serf_lan;
    ServiceInfo::new(service, &facts.node_name, &host, address, port, &properties[..])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entry_says_what_to_look_for() {
        let read = |entry| Query::read(entry).expect("a valid entry");
        let query =
            |service: &str, seconds| Query { service: service.to_owned(), timeout: Duration::from_secs(seconds) };
        assert_eq!(read("provider=mdns"), query("_lictor._tcp.local.", 5));
        assert_eq!(read("provider=mdns service=_a._tcp domain=x. timeout=2s"), query("_a._tcp.x.", 2));
        assert_eq!(read("provider=mdns service=consul"), query("_consul._tcp.local.", 5));
        let error = Query::read("provider=mdns v6=true").expect_err("unknown");
        assert!(error.to_string().contains("\"v6\" is not known"));
    }
}
