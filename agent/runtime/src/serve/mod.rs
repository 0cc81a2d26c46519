//! The listeners. Each turns what arrives on its ports into requests to the `Dispatcher`, or events for the state machine.
//!
//! A listener owns its connections: the handshake, the limits and the framing. What a request means is defined in
//! `lictor_api`, and `lictor_dispatch` executes it. `assemble/listeners.rs` starts the listeners.
//!
//! - `http` serves the HTTP API and the web UI.
//! - `dns` connects the listeners of `lictor_dns` to the request path.
//! - `grpc` serves xDS to Envoy and to gRPC clients. It reads the agent's own HTTP API with each client's token.
//! - `rpc` serves the server port, for other agents. `crate::rpc` is its client.
//! - `gossip` and `wan` serve the gossip ports of the LAN and the WAN pool.

pub mod dns;
pub mod gossip;
pub(crate) mod grpc;
pub mod http;
pub mod rpc;
pub(crate) mod wan;
