//! The HTTP listeners, their streamed responses, and the web UI.
//!
//! `server` serves each connection: it converts a request into a `Call`, passes that to the `Dispatcher`, and converts
//! the `Reply` into a response. The routes and their meaning are not here, but in `lictor_api::http`. Before hyper
//! parses a request, `lenient` escapes the characters of its URL that Consul accepts and hyper does not. `refusal`
//! reports a connection that exceeds a limit.
//!
//! `watch` and `metrics` produce streamed responses, and `authorized` ends a stream when its token loses the
//! permission. `page` serves the web UI. `local` offers the same API to the agent's own process, without a listener.

pub(crate) mod authorized;
mod half_close;
pub mod lenient;
pub mod local;
pub mod metrics;
pub mod page;
mod refusal;
pub mod server;
pub mod watch;
