//! Finds out which servers of Consul respond, and how many connections they allow.

use super::Consul;
use crate::bridge::state::ProbeResult;
use crate::host::{Host, sleep, with_timeout};
use crate::servers;
use futures_util::future::{join, join_all};
use lictor_api::call::{Call, Method};
use serde_json::Value;
use std::time::Duration;

const PROBE_INTERVAL: Duration = Duration::from_millis(500);
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// How often Consul's connection limit is read. A reload changes it, although older releases keep showing the old one.
const LIMIT_INTERVAL: Duration = Duration::from_secs(10);
/// The assumed number of distinct blocking queries per machine, for keys and locks.
const QUERIES_PER_MACHINE: usize = 10;

impl<H: Host> Consul<'_, H> {
    /// Probes for servers that are frozen or partitioned, which a blocking query cannot distinguish from idle ones.
    /// Never returns.
    pub async fn probe(&self) {
        self.link.reset(self.addresses());
        join(join_all(self.addresses().iter().map(|address| self.probe_server(address))), self.follow_limits()).await;
    }

    async fn probe_server(&self, address: &str) {
        let call = self.call(Method::Get, "status/leader", &Value::Null);
        loop {
            let started = self.host.now();
            let sent = self.state.transport.send(&self.connection, address, &call);
            let result = match with_timeout(self.host, PROBE_TIMEOUT, sent).await {
                Some(Ok(reply)) if reply.body.trim_ascii() == b"\"\"" => ProbeResult::NoLeader,
                // An error status counts as reachable too: requests then get that error themselves, without delay.
                Some(Ok(_)) => ProbeResult::Leader,
                Some(Err(error)) => ProbeResult::Silence(error.to_string()),
                None => ProbeResult::Silence(super::timed_out().to_string()),
            };
            let duration = self.host.now().since(started).min(PROBE_TIMEOUT) + PROBE_INTERVAL;
            self.link.record_probe(address, result, duration);
            sleep(self.host, PROBE_INTERVAL).await;
        }
    }

    async fn follow_limits(&self) {
        let call = &self.call(Method::Get, "agent/self", &Value::Null);
        let read = |address| async move {
            let reply = with_timeout(self.host, PROBE_TIMEOUT, self.attempt(address, call)).await?.ok()?;
            self.link.set_limit(address, connection_limit(&serde_json::from_slice(&reply.body).ok()?)?);
            Some(())
        };
        let mut was_short = false;
        loop {
            self.link.divide(servers::addresses(self.host).len());
            join_all(self.addresses().iter().map(|address| read(address))).await;
            self.link.divide(servers::addresses(self.host).len());
            let shortage = self.shortage(0);
            if !was_short && let Some(shortage) = &shortage {
                tracing::warn!("{shortage}");
            }
            was_short = shortage.is_some();
            sleep(self.host, LIMIT_INTERVAL).await;
        }
    }

    /// A warning if Consul's connection limit is too low for this server's clients now, or will be for `machines`.
    pub fn shortage(&self, machines: usize) -> Option<String> {
        let (limit, capacity) = self.link.capacity()?;
        let polled = self.state.queries.polled();
        let needed = (machines * QUERIES_PER_MACHINE).max(if polled > 0 { capacity + polled } else { 0 });
        let advice = (limit * needed).div_ceil(capacity.max(1)).next_multiple_of(100);
        (needed > capacity).then(|| {
            format!(
                "Consul has connections for {capacity} different blocking queries of each lictor server, and further ones \
                 ({polled} now) see changes late: raise limits.http_max_conns_per_client on its servers from {limit} to {advice}, \
                 and restart them"
            )
        })
    }

    /// The reason why no Consul server can serve this request; `None` if one can.
    pub(super) fn outage(&self, call: &Call) -> Option<String> {
        self.link.outage(!call.params.has("stale"))
    }

    /// Completes once the results of the probes meet a condition.
    pub(super) async fn await_probe(&self, condition: impl Fn() -> bool) {
        while !condition() {
            sleep(self.host, PROBE_INTERVAL).await;
        }
    }
}

/// Reads the limit of connections per client address from a Consul agent's response to `agent/self`.
pub(crate) fn connection_limit(agent: &Value) -> Option<usize> {
    let limit = agent["DebugConfig"]["HTTPMaxConnsPerClient"].as_i64()?;
    Some(usize::try_from(limit).ok().filter(|limit| *limit > 0).unwrap_or(usize::MAX))
}
