//! The timers and other options that apply to one upstream.

use crate::proxy::KeepAlive;
use crate::settings::{Settings, UpstreamSpec};
use lictor_base::time::parse_duration;
use std::time::Duration;

/// The default connect timeout, long enough for one retransmitted SYN.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// The default interval of HTTP/2 pings. gRPC servers close connections that ping more often than every five minutes.
const PING_INTERVAL: Duration = Duration::from_secs(360);

/// A timeout or interval that `Timers::set` sets, for one upstream or for all.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Timer {
    Connect,
    Response,
    Idle,
    Ping,
    Removal,
}

/// Why the value of a `Timer` is not a valid `[UPSTREAM=]DURATION`.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum TimerError {
    #[error("write a duration such as 500ms, 10s or 1m, or UPSTREAM=DURATION")]
    Form,
    #[error("{0:?} is not the name of an upstream")]
    Upstream(String),
}

/// The values of the timers, in the order in which they were set. An empty name stands for all upstreams.
#[derive(Debug, Default)]
pub struct Timers(Vec<(Timer, String, Duration)>);

/// The options of one upstream. A duration of zero means no limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct UpstreamOptions {
    pub(crate) slow_start: Duration,
    pub(crate) connect_timeout: Duration,
    pub(crate) response_timeout: Duration,
    /// Whether `response_timeout` applies to gRPC calls, whose header may only come with their first message.
    pub(crate) limits_grpc: bool,
    pub(crate) idle_timeout: Duration,
    pub(crate) ping_interval: Duration,
    /// How long connections stay open to an instance that has left the list.
    pub(crate) removal_timeout: Duration,
    pub(crate) keep_alive: KeepAlive,
    pub(crate) logs_access: bool,
    pub(crate) adds_forwarded_for: bool,
    /// Whether the host or port is not in the catalog, so that its traffic is neither limited nor reported.
    pub(crate) is_passthrough: bool,
    /// Whether a gateway's external client may have chosen the host. If so, it must not resolve to a local address.
    pub(crate) is_for_visitor: bool,
}

impl Timers {
    /// Sets a timer from `[UPSTREAM=]DURATION`. `upstreams` lists the valid upstreams, if they are known at the start.
    ///
    /// # Errors
    /// When the text has another form, or names another upstream.
    pub fn set(&mut self, timer: Timer, text: &str, upstreams: Option<&[UpstreamSpec]>) -> Result<(), TimerError> {
        let (name, length) = text.rsplit_once('=').unwrap_or(("", text));
        if !name.is_empty() && upstreams.is_some_and(|all| !all.iter().any(|spec| spec.is_named(name))) {
            return Err(TimerError::Upstream(name.to_owned()));
        }
        self.0.push((timer, name.to_owned(), parse_duration(length).or(Err(TimerError::Form))?));
        Ok(())
    }
}

impl Settings {
    pub(crate) fn options_for(&self, spec: &UpstreamSpec) -> UpstreamOptions {
        // The most exact name applies, and of equal ones the last.
        let find = |timer| {
            self.timers
                .0
                .iter()
                .filter(|(of, name, _)| *of == timer && (name.is_empty() || spec.is_named(name)))
                .max_by_key(|(_, name, _)| name.len())
        };
        let length = |timer, default| find(timer).map_or(default, |(.., length)| *length);

        UpstreamOptions {
            slow_start: self.slow_start,
            connect_timeout: length(Timer::Connect, CONNECT_TIMEOUT),
            response_timeout: length(Timer::Response, self.response_timeout),
            limits_grpc: find(Timer::Response).is_some_and(|(_, name, _)| !name.is_empty()),
            idle_timeout: length(Timer::Idle, Duration::ZERO),
            ping_interval: length(Timer::Ping, PING_INTERVAL),
            removal_timeout: length(Timer::Removal, Duration::ZERO),
            logs_access: self.logs_access,
            adds_forwarded_for: self.adds_forwarded_for,
            ..UpstreamOptions::default()
        }
    }

    /// Finds an upstream in `-wait-for` or a timeout that is given as a DNS name, and so would match nothing.
    pub(crate) fn dns_name(&self) -> Option<&String> {
        let mut names = self.awaited.iter().chain(self.timers.0.iter().map(|(_, name, _)| name));
        names.find(|name| self.http_proxy.is_some() && name.contains(".service."))
    }

    pub(crate) fn passthrough_options(&self) -> UpstreamOptions {
        UpstreamOptions { is_passthrough: true, logs_access: self.logs_access, ..UpstreamOptions::default() }
    }
}
