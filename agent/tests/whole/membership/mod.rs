//! How agents find each other, and what gossip carries.

mod cloud;
mod coordinates;
mod events;
mod gossip_keys;
mod gossip_trust;
mod neighbours;
mod rename;
