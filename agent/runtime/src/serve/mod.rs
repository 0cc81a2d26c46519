//! The listeners. Each turns what arrives on its ports into requests to the `Dispatcher`, or events for the state machine.

pub mod dns;
pub mod gossip;
pub(crate) mod grpc;
pub mod http;
pub mod rpc;
pub(crate) mod wan;
