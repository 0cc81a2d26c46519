//! Health checks and lookups.

mod checks;
mod client_cache;
mod discovery;
mod drain;
mod gateways;
mod health;
mod large;
mod monitors;
mod prepared;
mod service_settings;
mod shared_port;
mod shared_port_parity;
