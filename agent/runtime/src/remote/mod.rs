//! HTTP clients for services outside the cluster, behind the transport traits of `lictor_api`.

pub(crate) mod consul;
pub(crate) mod issuers;
pub(crate) mod vault;
