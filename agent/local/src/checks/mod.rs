//! Health checks: their definitions, what each kind does and how it judges the result, and when each runs.
//!
//! Everything here is sans-IO: a check becomes a [`Probe`], a plain value that the runtime executes, and comes back as an
//! [`Outcome`]. Nothing in this folder opens a socket, starts a process or reads a clock.

mod address;
pub mod alias;
mod capture;
pub mod database;
mod flaps;
mod http;
mod kind;
pub mod monitored;
mod placement;
mod probe;
pub mod protocol;
mod queue;
mod schedule;
mod script;
mod spec;
mod target;
mod tcp;
mod threshold;
mod ttl;
mod udp;

pub use capture::{CapturedOutput, Tail, head};
pub use flaps::Flaps;
pub use http::HttpCheck;
pub use kind::{Kind, TlsOptions};
pub use placement::Placement;
pub use probe::{Outcome, Probe, Verdict};
pub use schedule::{CheckResult, Checks, Run, Start};
pub use script::ScriptCheck;
#[doc(hidden)]
pub use spec::DEREGISTER_AFTER_MIN;
pub use spec::{CheckSpec, InvalidCheck, SpecError};
pub use target::host_and_port;
pub(crate) use target::{Target, is_host_at};
pub use tcp::TcpCheck;
pub use threshold::Thresholds;
#[doc(hidden)]
pub use ttl::expired as ttl_expired;
pub use udp::UdpCheck;
