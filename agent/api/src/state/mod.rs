//! What an agent remembers between requests.

pub mod cache;
pub mod federation;
pub mod remote;
mod sent_rows;
pub mod servers;
