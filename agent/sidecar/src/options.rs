//! Settings that have no field in [`Settings`].

use crate::proxy::KeepAlive;
use crate::settings::{Settings, UpstreamSpec};
use lictor_base::time::parse_duration;
use lictor_runtime::os::signals::Signal;
use std::net::SocketAddr;
use std::time::Duration;

/// Long enough for one retransmitted SYN.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// gRPC servers close connections that ping more often than every five minutes.
const PING_INTERVAL: Duration = Duration::from_secs(360);

/// A timeout or interval that `Options::set` sets, for one upstream or for all.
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

/// The sidecar's optional settings, in addition to `Settings`: timers, the access log, the stop signal, the upstreams
/// to wait for, and the HTTP proxy.
#[derive(Clone, Debug, Default)]
pub struct Options {
    /// An empty name stands for all upstreams.
    timers: Vec<(Timer, String, Duration)>,
    logs_access: bool,
    adds_forwarded_for: bool,
    pub(crate) stop_signal: Option<Signal>,
    pub(crate) awaited: Vec<String>,
    pub(crate) wait_timeout: Duration,
    pub(crate) http_proxy: Option<SocketAddr>,
    pub(crate) domains: Vec<String>,
    pub(crate) allows_forwarded: bool,
}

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
    /// The catalog does not describe this port, so its traffic is neither limited nor reported.
    pub(crate) is_passthrough: bool,
    /// A gateway's visitor may have chosen the host, so it must not resolve to a local address.
    pub(crate) is_for_visitor: bool,
}

impl Options {
    pub fn new(logs_access: bool, adds_forwarded_for: bool) -> Self {
        Self { logs_access, adds_forwarded_for, ..Self::default() }
    }

    /// What the program gets after the drain, instead of the signal that began it.
    #[must_use]
    pub fn with_stop_signal(self, stop_signal: Option<Signal>) -> Self {
        Self { stop_signal, ..self }
    }

    /// The upstreams that should have an instance before the program starts.
    #[must_use]
    pub fn waiting_for(self, awaited: Vec<String>, wait_timeout: Duration) -> Self {
        Self { awaited, wait_timeout, ..self }
    }

    /// Serves an HTTP proxy at this address, which balances the requests for `NAME.service.DOMAIN`. `domains` are the
    /// agents' domain, and their alternative one if they have one.
    #[must_use]
    pub fn with_http_proxy(self, http_proxy: Option<SocketAddr>, domains: Vec<String>) -> Self {
        Self { http_proxy, domains, ..self }
    }

    /// Lets requests that were forwarded for visitors reach all that other requests to the HTTP proxy do.
    #[must_use]
    pub fn allowing_forwarded(self, allows_forwarded: bool) -> Self {
        Self { allows_forwarded, ..self }
    }

    /// Reads `[UPSTREAM=]DURATION`. `upstreams`: all of them, if they are known at the start.
    ///
    /// # Errors
    /// When the text has another form, or names another upstream.
    pub fn set(&mut self, timer: Timer, text: &str, upstreams: Option<&[UpstreamSpec]>) -> Result<(), TimerError> {
        let (name, length) = text.rsplit_once('=').unwrap_or(("", text));
        if !name.is_empty() && upstreams.is_some_and(|all| !all.iter().any(|spec| spec.is_named(name))) {
            return Err(TimerError::Upstream(name.to_owned()));
        }
        self.timers.push((timer, name.to_owned(), parse_duration(length).or(Err(TimerError::Form))?));
        Ok(())
    }

    pub(crate) fn of(&self, spec: &UpstreamSpec, settings: &Settings) -> UpstreamOptions {
        // The most exact name applies, and of equal ones the last.
        let find = |timer| {
            self.timers
                .iter()
                .filter(|(of, name, _)| *of == timer && (name.is_empty() || spec.is_named(name)))
                .max_by_key(|(_, name, _)| name.len())
        };
        let length = |timer, default| find(timer).map_or(default, |(.., length)| *length);
        UpstreamOptions {
            slow_start: settings.slow_start,
            connect_timeout: length(Timer::Connect, CONNECT_TIMEOUT),
            response_timeout: length(Timer::Response, settings.response_timeout),
            limits_grpc: find(Timer::Response).is_some_and(|(_, name, _)| !name.is_empty()),
            idle_timeout: length(Timer::Idle, Duration::ZERO),
            ping_interval: length(Timer::Ping, PING_INTERVAL),
            removal_timeout: length(Timer::Removal, Duration::ZERO),
            logs_access: self.logs_access,
            adds_forwarded_for: self.adds_forwarded_for,
            ..UpstreamOptions::default()
        }
    }

    /// A name in `-wait-for` or in a timeout that is written as in a URL, and so would match nothing.
    pub(crate) fn dns_name(&self) -> Option<&String> {
        let mut names = self.awaited.iter().chain(self.timers.iter().map(|(_, name, _)| name));
        names.find(|name| self.http_proxy.is_some() && name.contains(".service."))
    }

    pub(crate) fn passthrough(&self) -> UpstreamOptions {
        UpstreamOptions { is_passthrough: true, logs_access: self.logs_access, ..UpstreamOptions::default() }
    }
}
