//! Federated datacenters.

mod mesh_wan;
mod secure_wan;
mod wan;
