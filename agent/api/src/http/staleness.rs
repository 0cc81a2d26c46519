//! How old a response may be: `?cached`, `?stale`, `?max_stale` and `Cache-Control`.

use super::options::go_u64;
use crate::call::{Call, Reply};
use lictor_base::time::parse_duration;
use std::time::Duration;

/// The limits that a request sets on the age of its response, in its parameters and in `Cache-Control`.
#[derive(Clone, Copy, Debug, Default)]
pub struct AgeLimits {
    pub is_cached: bool,
    pub is_stale: bool,
    pub max_stale: Option<Duration>,
    /// The `max-age` of `Cache-Control`; zero for `no-cache` and `must-revalidate`.
    pub max_age: Option<Duration>,
    stale_if_error: Option<Duration>,
}

impl AgeLimits {
    pub fn of(call: &Call) -> Result<Self, Reply> {
        let mut limits = Self::default();
        for directive in call.cache_control.to_ascii_lowercase().split(',') {
            let (name, value) = directive.split_once('=').unwrap_or((directive, ""));
            let seconds = || {
                go_u64(value.trim())
                    .map(Duration::from_secs)
                    .ok_or_else(|| Reply::text(400, "Invalid Cache-Control header."))
            };
            match name.trim() {
                "max-age" => limits.max_age = Some(seconds()?.min(limits.max_age.unwrap_or(Duration::MAX))),
                "no-cache" | "must-revalidate" => limits.max_age = Some(Duration::ZERO),
                "stale-if-error" => limits.stale_if_error = Some(seconds()?),
                _ => {}
            }
        }

        if let Some(text) = call.params.get("max_stale").filter(|text| !text.is_empty()) {
            let invalid = |_| Reply::text(400, format!("Invalid max_stale value {text:?}"));
            limits.max_stale = Some(parse_duration(text).map_err(invalid)?).filter(|max| !max.is_zero());
        }
        limits.is_cached = call.params.has("cached");
        limits.is_stale = call.params.has("stale") || limits.max_stale.is_some();

        if limits.allows_cache() && call.params.has("consistent") {
            let other = if limits.is_stale { "stale" } else { "cached" };
            return Err(Reply::text(400, format!("Cannot specify ?{other} with ?consistent, conflicting semantics.")));
        }
        Ok(limits)
    }

    pub const fn allows_cache(&self) -> bool {
        self.is_cached || self.is_stale
    }

    /// The age limit of a cached response while the servers are reachable.
    pub fn normal(&self) -> Duration {
        self.bounded(self.max_age)
    }

    /// The age limit of a cached response while no newer one is available. `stale-if-error` may extend it.
    pub fn in_outage(&self) -> Duration {
        self.bounded(self.max_age.max(self.stale_if_error))
    }

    fn bounded(&self, limit: Option<Duration>) -> Duration {
        let limit = limit.into_iter().chain(self.max_stale).min().unwrap_or(Duration::MAX);
        if self.allows_cache() { limit } else { Duration::ZERO }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::call::{Method, Params};

    #[test]
    fn the_strictest_limit_applies() {
        for (query, header, expected) in [
            ("", "max-age=9", (0, 0)),
            ("cached", "", (u64::MAX, u64::MAX)),
            ("cached", "Max-Age=2", (2, 2)),
            ("cached", "max-age=2, stale-if-error=600", (2, 600)),
            ("cached", "stale-if-error=7", (u64::MAX, 7)),
            ("cached", "must-revalidate, max-age=5", (0, 0)),
            ("cached&max_stale=3s", "max-age=5, stale-if-error=600", (3, 3)),
            ("max_stale=4s", "", (4, 4)),
        ] {
            let call = Call { cache_control: header.to_owned(), ..Call::new(Method::Get, "/", Params::parse(query)) };
            let limits = AgeLimits::of(&call).unwrap();
            assert_eq!((limits.normal().as_secs(), limits.in_outage().as_secs()), expected, "{query} {header}");
        }
    }
}
