//! Reads the snapshots and data directories that Consul wrote, without I/O.
