//! Access control, TLS, and what must not leak.

mod access;
mod advisories;
mod audit;
mod certificates;
mod commands;
#[cfg(target_os = "linux")]
mod cost;
mod credentials;
mod exposure;
mod login;
mod narrow_tokens;
mod outsiders;
mod people;
pub mod port;
mod secrets;
mod tls;
