//! `sync`: copies services from another system into the catalog.

pub(super) mod kubernetes;
