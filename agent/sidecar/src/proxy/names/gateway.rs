//! Limits what a gateway's visitors can reach.
//!
//! Through a proxy, Go and Node take a request's destination from `Host`, which a gateway copies from its visitor. The proxy
//! never learns the intended backend.

use crate::balancer::Address;
use crate::proxy::router::Rejection;
use http::header::FORWARDED;
use http::{HeaderMap, HeaderName, HeaderValue, StatusCode};
use std::net::{IpAddr, ToSocketAddrs as _};
use std::time::Duration;
use tokio::sync::Semaphore;

/// Not `Via`, with which nginx stops compressing.
const HOPS: HeaderName = HeaderName::from_static("lictor-hops");
/// Services that copy all headers into their own calls pass several times without a loop.
const HOP_COUNTS: [&str; 10] = ["1", "2", "3", "4", "5", "6", "7", "8", "9", "10"];
const FORWARDED_FOR: HeaderName = HeaderName::from_static("x-forwarded-for");
/// Behind a proxy, this machine's resolver may never respond for outside names.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(1);
/// A lookup cannot be cancelled, and blocks a thread.
static LOOKUPS: Semaphore = Semaphore::const_new(16);

#[derive(Debug, thiserror::Error)]
#[error(
    "a request with X-Forwarded-For or Forwarded may not reach {0}; make the gateway set Host to its backend, \
     or pass -http-proxy-allow-forwarded if the program chooses its destinations itself"
)]
pub(in crate::proxy) struct VisitorError(pub(super) String);

impl From<VisitorError> for Rejection {
    fn from(error: VisitorError) -> Self {
        Self::new(StatusCode::FORBIDDEN, error.to_string())
    }
}

/// Counts this pass in the request, and ends a loop.
pub(super) fn count_hop(headers: &mut HeaderMap) -> Result<(), Rejection> {
    let earlier: usize = headers.get(HOPS).and_then(|count| count.to_str().ok()?.parse().ok()).unwrap_or(0);
    let Some(count) = HOP_COUNTS.get(earlier) else {
        let reason = format!(
            "the request is in a loop: it has passed -http-proxy {earlier} times; make the gateway set Host to its backend \
             (in Traefik, passHostHeader: false), or use -http-upstream instead"
        );
        return Err(Rejection::new(StatusCode::LOOP_DETECTED, reason));
    };
    headers.insert(HOPS, HeaderValue::from_static(count));
    Ok(())
}

pub(super) fn is_forwarded(headers: &HeaderMap) -> bool {
    headers.contains_key(FORWARDED_FOR) || headers.contains_key(FORWARDED)
}

/// Refuses the addresses whose servers trust any caller for being on this machine.
pub(in crate::proxy) fn check_address(ip: IpAddr) -> Result<(), VisitorError> {
    let ip = ip.to_canonical();
    let is_link_local = match ip {
        IpAddr::V4(ip) => ip.is_link_local(),
        IpAddr::V6(ip) => ip.is_unicast_link_local(),
    };
    if is_link_local || ip.is_loopback() || ip.is_unspecified() {
        return Err(VisitorError(format!("the loopback or link-local address {ip}")));
    }
    Ok(())
}

/// Accepts a name that this machine cannot resolve: a next hop may, and has its own rules.
pub(super) async fn check_name(Address { host, port }: Address) -> Result<(), VisitorError> {
    let lookup = async {
        let permit = LOOKUPS.acquire().await.ok()?;
        let resolve = move || {
            let _permit = permit;
            (host, port).to_socket_addrs().ok()
        };
        tokio::task::spawn_blocking(resolve).await.ok()?
    };
    let Ok(Some(mut addresses)) = tokio::time::timeout(LOOKUP_TIMEOUT, lookup).await else { return Ok(()) };
    addresses.try_for_each(|address| check_address(address.ip()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn local_addresses_are_refused_in_both_families() {
        for ip in
            ["127.8.0.1", "0.0.0.0", "169.254.7.7", "::1", "::", "fe80::1", "::ffff:127.0.0.1", "::ffff:169.254.7.7"]
        {
            assert!(check_address(ip.parse().unwrap()).is_err(), "{ip}");
        }
        for ip in ["10.0.0.1", "192.0.2.1", "fd00::1", "::ffff:10.0.0.1"] {
            assert!(check_address(ip.parse().unwrap()).is_ok(), "{ip}");
        }
    }
}
