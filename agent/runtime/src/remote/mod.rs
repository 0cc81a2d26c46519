//! HTTP clients for services outside the cluster, behind the transport traits of `lictor_api` and `lictor_dispatch`.

pub(crate) mod consul;
pub(crate) mod issuers;
pub(crate) mod notify;
pub(crate) mod vault;
