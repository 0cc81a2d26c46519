//! Converts the result of inspecting a container (`docker inspect`) into service instances.

use super::Settings;
use super::checks::{Health, Kind, ServiceCheck};
use super::labels::{INSTANCES_MAX, LabelError, Labels, PortLabels, SIZE_MAX, ignored_variables};
use super::objects::{Inspection, signal_number};
use super::ports::{self, Listener, Location, Port};
use super::tag_labels::TagLabels;
use crate::sync::{SERVICE_NAME_FORM, service_name, tags};
use lictor_catalog::model::EXTERNAL_SOURCE_KEY;
use lictor_local::meta::validate_meta;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::rc::Rc;
use std::time::Duration;

/// The metadata value (`EXTERNAL_SOURCE`) and keys (`SOURCE_KEY`, `CONTAINER_KEY`) that mark a Docker sync's instances.
pub(super) const EXTERNAL_SOURCE: &str = "docker";
pub(super) const SOURCE_KEY: &str = "docker-source";
pub(super) const CONTAINER_KEY: &str = "docker-container";

const ID_FORM: &str = "up to 255 letters, digits, - _ . : and @, and not consul or only dots";
/// The stop timeout assumed if a container sets none. The engine reports neither its default nor `docker stop -t`.
const STOP_SECONDS_DEFAULT: i128 = 60;
/// The longest stop timeout assumed. It also replaces a negative timeout, with which the engine waits forever.
const STOP_TIMEOUT_MAX: Duration = Duration::from_secs(24 * 3600);

/// A container's state and service instances, derived from inspecting it.
#[derive(Debug, PartialEq)]
pub(super) struct Container {
    pub(super) name: String,
    pub(super) health: Health,
    pub(super) started_at: Option<String>,
    pub(super) stop_signal: Option<u8>,
    pub(super) stop_timeout: Duration,
    pub(super) is_ignored: bool,
    /// Whether `compose run` started the container. It then has a service's labels but another command, so is skipped.
    pub(super) is_one_off: bool,
    /// The container's instances if the node's address is IPv4; `ipv6_instances` applies if it is IPv6.
    pub(super) instances: Vec<Rc<Instance>>,
    pub(super) ipv6_instances: Vec<Rc<Instance>>,
    /// The container's IP addresses, by network name.
    pub(super) addresses: BTreeMap<String, IpAddr>,
    pub(super) listeners: Vec<Listener>,
    pub(super) ignored_variables: Vec<String>,
    pub(super) errors: BTreeSet<LabelError>,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Instance {
    pub(super) id: String,
    /// The end of the default ID, such as `:80` or `:53:udp`. `None` if `SERVICE_ID` sets the ID.
    pub(super) id_suffix: Option<String>,
    pub(super) name: String,
    /// The instance's address; `None` if it uses the node's address.
    pub(super) address: Option<IpAddr>,
    pub(super) port: u16,
    /// The listener that would get this instance's clients if its port is published only for the other IP family.
    pub(super) rival: Option<Listener>,
    pub(super) tags: Vec<String>,
    pub(super) meta: BTreeMap<String, String>,
    pub(super) check: Option<ServiceCheck>,
    /// Whether the container chose both the ID and the port, so that a match of these does not prove it owns a service.
    pub(super) is_self_declared: bool,
    /// Whether the address is the container's own and `SERVICE_NETWORK` is unset, so any of its networks may be used.
    pub(super) has_default_network: bool,
}

impl Instance {
    /// The address in the form of the agent's API, where empty means the node's address.
    pub(super) fn address_text(&self) -> String {
        self.address.map_or_else(String::new, |address| address.to_string())
    }

    pub(super) fn is_on_loopback(&self) -> bool {
        self.address.is_some_and(|address| address.is_loopback())
    }

    /// Whether the sync must know the node's address to define the check. The agent fills it in only for TCP checks.
    pub(super) fn check_needs_node_address(&self) -> bool {
        self.address.is_none()
            && self.check.as_ref().is_some_and(|check| check.is_periodic() && check.kind != Kind::Tcp)
    }
}

pub(super) fn convert(settings: &Settings, inspection: &Inspection) -> Container {
    let config = &inspection.config;
    let labels = Labels::of(config);
    let stop_seconds = u64::try_from(config.stop_timeout.unwrap_or(STOP_SECONDS_DEFAULT)).unwrap_or(u64::MAX);
    let networks = inspection.network_settings.networks.iter();
    let mut container = Container {
        name: inspection.name.trim_start_matches('/').to_owned(),
        health: Health::of(&inspection.state),
        started_at: inspection.state.started_at.clone(),
        stop_signal: signal_number(if config.stop_signal.is_empty() { "TERM" } else { &config.stop_signal }),
        stop_timeout: Duration::from_secs(stop_seconds).min(STOP_TIMEOUT_MAX),
        is_ignored: labels.for_port(None).is_on("IGNORE"),
        is_one_off: config.labels.get("com.docker.compose.oneoff").is_some_and(|value| value == "True"),
        instances: Vec::new(),
        ipv6_instances: Vec::new(),
        addresses: networks.filter_map(|(name, network)| Some((name.clone(), network.address()?))).collect(),
        listeners: Vec::new(),
        ignored_variables: ignored_variables(config),
        errors: BTreeSet::new(),
    };

    // Podman still lists the ports of a stopped container.
    if container.health != Health::Stopped {
        container.listeners = ports::listeners(inspection);
        let [ipv4, ipv6] = [false, true].map(|is_node_ipv6| {
            let is_ipv6 = settings.ip.map_or(is_node_ipv6, |ip| ip.is_ipv6());
            let ports = &ports::reachable(settings, inspection, &labels, is_ipv6);
            Converter { settings, inspection, labels: &labels, ports, is_ipv6, container: &mut container }
                .add_instances();
            std::mem::take(&mut container.instances)
        });
        // Equal instances share their memory.
        container.ipv6_instances = if ipv6 == ipv4 { ipv4.clone() } else { ipv6 };
        container.instances = ipv4;
    }
    container
}

struct Converter<'a> {
    settings: &'a Settings,
    inspection: &'a Inspection,
    labels: &'a Labels<'a>,
    ports: &'a BTreeMap<Port<'a>, Location>,
    is_ipv6: bool,
    container: &'a mut Container,
}

impl Converter<'_> {
    fn add_instances(&mut self) {
        if self.container.is_one_off {
            return;
        }

        let mut ports = self.ports.clone();
        self.report_missing(&ports);
        // Like registrator, count ignored ports too when deciding whether names get a port suffix.
        let has_several = ports.len() > 1;
        ports.retain(|port, _| {
            let labels = self.labels.for_port(Some(port.number));
            self.container.is_ignored |= labels.is_on("IGNORE");
            !labels.is_on("IGNORE") && (self.settings.all || labels.has("NAME"))
        });

        if ports.len() > INSTANCES_MAX {
            return self.report(LabelError::TooManyPorts);
        }
        let copied = TagLabels::of(self.settings, &self.inspection.config);
        if self.labels.size() + copied.size() > SIZE_MAX && !ports.is_empty() {
            return self.report(LabelError::TooLarge);
        }

        let recipient = copied.recipient(&ports);
        for (port, location) in ports {
            match self.instance(port, location, has_several) {
                Ok(mut instance) => {
                    if Some(port) == recipient {
                        let is_on_host = self.inspection.host_config.network_mode == "host";
                        match copied.tags(location, self.ports, is_on_host) {
                            Ok(tags) => instance.tags.extend(tags),
                            Err(error) => self.report(error),
                        }
                    }
                    self.container.instances.push(Rc::new(instance));
                }
                Err(error) => self.report(error),
            }
        }
    }

    fn report(&mut self, error: LabelError) {
        self.container.errors.insert(error);
    }

    /// Reports an error for each `SERVICE_NAME` or `SERVICE_<port>_NAME` that has no reachable port.
    fn report_missing(&mut self, ports: &BTreeMap<Port<'_>, Location>) {
        let numbers: BTreeSet<_> = ports.keys().map(|port| port.number).collect();
        let unpublished = self.labels.named_ports().filter(|number| !numbers.contains(number));
        let explain = |number| {
            let published = ports.iter().find(|(_, at)| at.is_host_port(number));
            published.map_or(LabelError::Unpublished(number), |(port, _)| LabelError::HostPort(number, port.number))
        };
        let mut errors: Vec<_> = unpublished.take(INSTANCES_MAX).map(explain).collect();
        if ports.is_empty() && self.labels.for_port(None).has("NAME") && !self.container.is_ignored {
            errors.push(LabelError::NoPort);
        }
        for error in errors {
            self.report(if self.shares_network() { LabelError::SharedNetwork } else { error });
        }
    }

    fn shares_network(&self) -> bool {
        self.inspection.host_config.network_mode.starts_with("container:")
    }

    fn instance(&mut self, port: Port<'_>, location: Location, has_several: bool) -> Result<Instance, LabelError> {
        let labels = self.labels.for_port(Some(port.number));
        let mut name = self.name(labels)?;
        if self.shares_network() && !self.settings.internal && !labels.has_own_name() {
            self.report(LabelError::PodPorts);
        }
        if has_several && !labels.has_own_name() {
            name = format!("{name}-{}", port.number);
        }

        let (address, number) = match location {
            Location::Host(bound) => (self.host_address(bound.ip()), bound.port()),
            Location::Container => (Some(self.own_address(labels)?), port.number),
        };

        for label in ["CHECK_SCRIPT", "CHECK_CMD"].into_iter().filter_map(|key| labels.get(key)) {
            self.report(LabelError::Command(label.name.to_owned()));
        }
        let mut check = ServiceCheck::of(labels, port.is_tcp() && !self.settings.no_tcp_check)?;
        // Drop the check of a port not published for TCP: that TCP port on the host may belong to another program.
        if !port.is_tcp()
            && location != Location::Container
            && !self.ports.iter().any(|(other, at)| other.is_tcp() && *at == location)
            && check.take_if(|check| check.is_periodic()).is_some()
        {
            self.report(LabelError::CheckNeedsTcp(port.number));
        }

        Ok(Instance {
            id: self.id(labels, port)?,
            id_suffix: if labels.has("ID") { None } else { Some(port.id_suffix()) },
            name,
            address,
            port: number,
            rival: ports::rival(port, location, self.is_ipv6),
            tags: self.tags(labels, port),
            meta: self.meta(labels)?,
            check,
            has_default_network: location == Location::Container && !labels.has("NETWORK"),
            is_self_declared: labels.has("ID") && matches!(location, Location::Container),
        })
    }

    fn name(&self, labels: PortLabels<'_>) -> Result<String, LabelError> {
        let name = labels.read("NAME", SERVICE_NAME_FORM, |text| service_name(text).is_some())?;
        let name =
            name.or_else(|| service_name(self.inspection.config.image.rsplit('/').next()?.split([':', '@']).next()?));
        name.map(str::to_owned)
            .ok_or_else(|| LabelError::Invalid { label: "SERVICE_NAME".to_owned(), form: SERVICE_NAME_FORM })
    }

    fn id(&self, labels: PortLabels<'_>, port: Port<'_>) -> Result<String, LabelError> {
        if let Some(id) = labels.read("ID", ID_FORM, is_instance_id)? {
            return Ok(id.to_owned());
        }
        let id = format!("{}:{}{}", self.settings.host_name, self.container.name, port.id_suffix());
        if !is_instance_id(&id) {
            return Err(LabelError::Invalid { label: "SERVICE_ID".to_owned(), form: ID_FORM });
        }
        Ok(id)
    }

    fn host_address(&self, bound: IpAddr) -> Option<IpAddr> {
        if bound.is_unspecified() {
            self.settings.ip
        } else if bound.is_loopback() {
            // Ignore `-ip`: a port that is bound to loopback is closed at any other address.
            Some(bound)
        } else {
            self.settings.ip.or(Some(bound))
        }
    }

    fn own_address(&self, labels: PortLabels<'_>) -> Result<IpAddr, LabelError> {
        let networks = &self.inspection.network_settings.networks;
        let network = match labels.get("NETWORK") {
            _ if networks.is_empty() && self.shares_network() => return Err(LabelError::SharedNetwork),
            _ if networks.is_empty() => return Err(LabelError::NoAddress),
            Some(label) => networks.get(label.value),
            None => return self.inspection.default_address().ok_or(LabelError::NoAddress),
        };
        let Some(network) = network else {
            return Err(LabelError::Network(networks.keys().map(String::as_str).collect::<Vec<_>>().join(", ")));
        };
        network.address().ok_or(LabelError::NoAddress)
    }

    fn tags(&self, labels: PortLabels<'_>, port: Port<'_>) -> Vec<String> {
        let mut all = tags(labels.get("TAGS").map_or("", |label| label.value));
        all.extend_from_slice(&self.settings.tags);
        if !port.is_tcp() {
            all.push(port.protocol.to_owned());
        }
        all
    }

    fn meta(&mut self, labels: PortLabels<'_>) -> Result<BTreeMap<String, String>, LabelError> {
        let mut meta = BTreeMap::new();
        for (key, label) in labels.others() {
            let pair = BTreeMap::from([(key.to_ascii_lowercase(), label.value.to_owned())]);
            if key.starts_with("CHECK_") {
                self.report(LabelError::UnknownCheckKey(label.name.to_owned()));
            } else if validate_meta(&pair, false).is_err() {
                self.report(LabelError::Meta(label.name.to_owned()));
            } else {
                meta.extend(pair);
            }
        }
        // Insert the sync's own keys last, so that no label can replace them.
        meta.insert(EXTERNAL_SOURCE_KEY.to_owned(), EXTERNAL_SOURCE.to_owned());
        meta.insert(SOURCE_KEY.to_owned(), self.settings.source().to_owned());
        meta.insert(CONTAINER_KEY.to_owned(), self.inspection.id.clone());
        validate_meta(&meta, false).or(Err(LabelError::TooMuchMeta))?;
        Ok(meta)
    }
}

/// Whether `text` is a valid instance ID. An ID becomes part of a URL, where `a/../b` would name another instance.
pub(super) fn is_instance_id(text: &str) -> bool {
    service_name(&text.replace([':', '@'], "-")).is_some() && !matches!(text, "." | "..")
}
