//! Ordinary input in the forms that Consul accepts.
