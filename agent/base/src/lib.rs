//! Small values that all other crates of the agent use.
//!
//! Start with [`time::Instant`] and [`rng::Rng`]: code without I/O gets the time and its randomness from its caller, so
//! that the simulator can replay it. [`json`] reads request bodies by Go's rules. [`escape`] and [`redact`] make
//! untrusted text safe to show. The modules do not require any calling order.

pub mod backoff;
pub mod boolean;
pub mod cause;
pub mod cursor;
pub mod date;
pub mod escape;
pub mod input;
pub mod json;
pub mod list;
pub mod malformed;
pub mod metrics;
pub mod nearest;
pub mod origin;
pub mod os;
pub mod outcome;
pub mod rate;
pub mod redact;
pub mod rng;
pub mod sync;
pub mod time;
pub mod version;
