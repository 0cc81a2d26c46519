//! Sockets, outgoing connections, and the look-up of hosts and other agents.
//!
//! This is the layer below the listeners (`serve`), the client of the server port (`rpc`) and the probes. It never uses
//! the `Dispatcher` or the state machine, so the sidecar and the commands use parts of it too.
//!
//! - Inbound: `sockets` binds the agent's ports at the start, and `listener` accepts connections. `idle` closes those
//!   without a request, and `linger` closes one so that its last response arrives.
//! - Outbound: `lookup` resolves a host name, and `dial` tries its addresses. `request_first` copes with servers that
//!   respond before they read. `docker` is a client of Docker's API.
//! - Members: `join` resolves the entries of `join` and `retry_join`, `mdns` finds members in the local network, and
//!   `gossip` carries their packets and requests. `address` notices when the machine lacks one of the agent's
//!   addresses.
//!
//! `metrics_port` serves the metrics and the probe of programs other than the agent.

pub(crate) mod address;
pub mod dial;
pub mod docker;
pub mod gossip;
pub mod idle;
pub mod join;
pub mod linger;
pub mod listener;
pub(crate) mod lookup;
pub mod mdns;
pub mod metrics_port;
pub mod request_first;
pub mod sockets;
