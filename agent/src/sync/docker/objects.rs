//! The fields of the Engine API that the sync reads. All of them are in its versions 1.41 to 1.56.

use lictor_client::rows::nullable;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde::{Deserialize, Deserializer};
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

/// Maximum size of an event in bytes. An event includes all labels of its container.
const EVENT_SIZE_MAX: usize = 1 << 20;

#[derive(Debug, thiserror::Error)]
pub(super) enum DecodeError {
    /// Invalid JSON at this column. serde's message is omitted, since it could quote a container's environment.
    #[error("its response is not in the format of Docker's API, at column {0}")]
    Format(usize),
}

pub(super) fn decode<T: DeserializeOwned>(json: &[u8]) -> Result<T, DecodeError> {
    serde_json::from_slice(json).map_err(|error| DecodeError::Format(error.column()))
}

/// Whether a text can be a container's ID, and so is safe in a URL.
pub(super) fn is_container_id(text: &str) -> bool {
    (1..=128).contains(&text.len()) && text.bytes().all(|byte| byte.is_ascii_alphanumeric())
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Inspection {
    pub(super) id: String,
    pub(super) name: String,
    pub(super) state: State,
    pub(super) config: Config,
    #[serde(default, deserialize_with = "nullable")]
    pub(super) host_config: HostConfig,
    #[serde(default, deserialize_with = "nullable")]
    pub(super) network_settings: NetworkSettings,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct State {
    pub(super) status: String,
    pub(super) running: Option<bool>,
    pub(super) started_at: Option<String>,
    #[serde(default, deserialize_with = "nullable")]
    pub(super) health: HealthCheck,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct HealthCheck {
    pub(super) status: String,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct Config {
    pub(super) image: String,
    #[serde(deserialize_with = "nullable")]
    pub(super) env: Vec<String>,
    #[serde(deserialize_with = "nullable")]
    pub(super) labels: BTreeMap<String, String>,
    #[serde(deserialize_with = "nullable")]
    pub(super) exposed_ports: BTreeMap<String, IgnoredAny>,
    #[serde(deserialize_with = "nullable")]
    pub(super) stop_signal: String,
    pub(super) stop_timeout: Option<i128>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct HostConfig {
    pub(super) network_mode: String,
}

#[derive(Default, Deserialize, PartialEq)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct NetworkSettings {
    /// The host bindings of each container port, keyed by `port/protocol`.
    #[serde(deserialize_with = "nullable")]
    pub(super) ports: BTreeMap<String, Option<Vec<Binding>>>,
    #[serde(deserialize_with = "nullable")]
    pub(super) networks: BTreeMap<String, Network>,
}

#[derive(Default, Deserialize, PartialEq)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct Binding {
    pub(super) host_ip: String,
    pub(super) host_port: String,
}

impl Binding {
    pub(super) fn address(&self) -> Option<SocketAddr> {
        let ip = if self.host_ip.is_empty() { "0.0.0.0" } else { &self.host_ip };
        Some(SocketAddr::new(ip.parse().ok()?, self.host_port.parse().ok()?))
    }
}

#[derive(Default, Deserialize, PartialEq)]
#[serde(default)]
pub(super) struct Network {
    #[serde(rename = "NetworkID")]
    id: String,
    #[serde(rename = "IPAddress")]
    ipv4: String,
    #[serde(rename = "GlobalIPv6Address")]
    ipv6: String,
}

impl Network {
    pub(super) fn address(&self) -> Option<IpAddr> {
        self.ipv4.parse().or_else(|_| self.ipv6.parse()).ok()
    }
}

impl Inspection {
    /// The container's address in the network that it was created in, or else in the first network by name. Podman
    /// reports only `bridge` as the network mode.
    pub(super) fn default_address(&self) -> Option<IpAddr> {
        let mode = self.host_config.network_mode.as_str();
        let is_initial = |name: &str, network: &Network| match mode {
            "" | "default" | "bridge" => matches!(name, "bridge" | "podman"),
            _ => name == mode || (mode.len() >= 12 && network.id.starts_with(mode)),
        };
        // Swarm tasks name no initial network. Skip their `ingress` network, which carries only published ports.
        let is_usable =
            |name: &str, network: &Network| network.address().is_some() && (name != "ingress" || name == mode);
        let networks = self.network_settings.networks.iter().filter(|(name, network)| is_usable(name, network));
        networks.min_by_key(|(name, network)| !is_initial(name, network))?.1.address()
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Info {
    name: String,
    #[serde(default, rename = "ID")]
    id: String,
    #[serde(default)]
    docker_root_dir: String,
}

impl Info {
    /// Derives the engine's identity from its name, ID and root directory: cloned machines share an ID, and one
    /// machine's engines a name. The ID is omitted if a `second` response has another, as with Podman.
    pub(super) fn identity(&self, second: &Self) -> String {
        let id = if self.id == second.id { &self.id } else { "" };
        format!("{:.64}/{:08x}", self.name, crc32c::crc32c([id, &self.docker_root_dir].concat().as_bytes()))
    }
}

/// A row of the list of containers. It is only compared with the previous one, to find changes that had no event.
#[derive(Default, Deserialize, PartialEq)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct Summary {
    pub(super) id: String,
    names: Option<BTreeSet<String>>,
    state: String,
    #[serde(rename = "Status", deserialize_with = "without_uptime")]
    health: String,
    ports: Option<BTreeSet<PortSummary>>,
    network_settings: Option<NetworkSettings>,
}

#[derive(Deserialize, PartialEq, Eq, PartialOrd, Ord)]
#[serde(rename_all = "PascalCase")]
struct PortSummary {
    public_port: Option<u16>,
}

/// Deserializes a status such as `Up 3 seconds (healthy)`, and keeps only the part after `(`.
fn without_uptime<'de, D: Deserializer<'de>>(from: D) -> Result<String, D::Error> {
    let status = String::deserialize(from)?;
    Ok(status.split_once('(').map_or("", |(_, health)| health).to_owned())
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Event {
    pub(super) action: String,
    pub(super) actor: Actor,
}

#[derive(Deserialize)]
pub(super) struct Actor {
    #[serde(rename = "ID")]
    pub(super) id: String,
    #[serde(rename = "Attributes", default, deserialize_with = "nullable")]
    pub(super) attributes: Attributes,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Attributes {
    pub(super) signal: String,
}

/// Decodes the engine's event stream, which has one JSON event per line.
#[derive(Default)]
pub(super) struct EventDecoder {
    line: Vec<u8>,
}

impl EventDecoder {
    /// Consumes a chunk of the stream, and returns the events that it completes.
    pub(super) fn push(&mut self, chunk: &[u8]) -> Result<Vec<Event>, DecodeError> {
        let mut events = Vec::new();
        for part in chunk.split_inclusive(|byte| *byte == b'\n') {
            if self.line.len() <= EVENT_SIZE_MAX {
                self.line.extend_from_slice(part);
            }
            if part.ends_with(b"\n") {
                // Skip an event that huge labels have made too large. An error would lose other containers' events.
                if self.line.len() <= EVENT_SIZE_MAX {
                    events.push(decode(&self.line)?);
                }
                self.line.clear();
            }
        }
        Ok(events)
    }
}

/// Parses a signal's name or number, using Linux's numbering even if the sync runs on another system.
pub(super) fn signal_number(signal: &str) -> Option<u8> {
    const NAMES: &str = "HUP INT QUIT ILL TRAP ABRT BUS FPE KILL USR1 SEGV USR2 PIPE ALRM TERM STKFLT CHLD CONT STOP \
                         TSTP TTIN TTOU URG XCPU XFSZ VTALRM PROF WINCH IO PWR SYS";
    const RTMIN: u8 = 34;
    let signal = signal.to_ascii_uppercase();
    let name = signal.strip_prefix("SIG").unwrap_or(&signal);
    if let Some(offset) = name.strip_prefix("RTMIN+") {
        return RTMIN.checked_add(offset.parse().ok()?);
    }
    let named = NAMES.split(' ').zip(1..).find(|(known, _)| *known == name);
    named.map(|(_, number)| number).or_else(|| name.parse().ok())
}
