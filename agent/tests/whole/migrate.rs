//! Moving from Consul.
