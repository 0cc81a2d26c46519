//! Clusters, clients and stand-ins for the tests of the binary, `smoke` and `whole`.

pub mod cluster;
pub mod dig;
pub mod endpoint;
pub mod production;
pub mod provider;
pub mod relay;
pub mod schedule;
pub mod stand_in;
