//! Watches one resource with blocking queries.

use crate::buckets::Buckets;
use crate::data::Data;
use crate::resource::Resource;
use futures_util::future::{Either, select};
use futures_util::stream::{self, Stream};
use lictor_base::backoff::Backoff;
use lictor_base::cursor::Cursor;
use lictor_base::rng::Rng;
use lictor_client::{Agent, ClientError, Request, Response, knows_leader};
use std::pin::pin;
use std::time::Duration;

/// With the agent's jitter, this stays within a request's timeout.
const WAIT: &str = "50s";
/// For prepared queries and the list of datacenters, which never block.
const SLOW_POLL_INTERVAL: Duration = Duration::from_secs(2);
/// Finding the names of mesh gateways costs the servers a pass over the catalog, and the names hardly ever change.
const GATEWAY_NAMES_INTERVAL: Duration = Duration::from_secs(30);
/// How long a proxy waits for its first response from another datacenter. Without any wait, an Envoy that reconnects
/// would lose its working endpoints for a moment.
const WAN_TIMEOUT: Duration = Duration::from_secs(1);
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(2));
/// After an outage or a restore, agents need some time to register their instances again. An empty list is ignored for
/// this many polls.
const RECOVERY_POLLS: u32 = 20;
/// Refusals in a row after which intentions are no longer kept. They take about 10 s.
const REFUSALS_MAX: u32 = 11;

/// The values of a resource, each different from the one before. Errors are logged and retried; the stream never ends.
pub fn watch<A: Agent>(agent: A, resource: Resource, rng: Rng) -> impl Stream<Item = Data> {
    let watch = Watch {
        agent,
        resource,
        rng,
        cursor: Cursor::new(BACKOFF),
        min_delay: Duration::ZERO,
        hash: None,
        buckets: Buckets::default(),
        last: None,
        error: None,
        recovery_polls: 0,
        refusals: 0,
    };
    stream::unfold(watch, |mut watch| async move { Some((watch.next().await, watch)) })
}

struct Watch<A> {
    agent: A,
    resource: Resource,
    rng: Rng,
    cursor: Cursor,
    /// The minimum delay before the next request.
    min_delay: Duration,
    /// What a registration blocks on, instead of an index.
    hash: Option<String>,
    buckets: Buckets,
    last: Option<Data>,
    /// The error that was last logged, until a request succeeds.
    error: Option<String>,
    recovery_polls: u32,
    refusals: u32,
}

impl<A: Agent> Watch<A> {
    async fn next(&mut self) -> Data {
        loop {
            let delay = self.cursor.delay().max(std::mem::take(&mut self.min_delay));
            if !delay.is_zero() {
                self.agent.sleep(delay).await;
            }
            let mut request = self.resource.request();
            if matches!(self.resource, Resource::Instances { .. }) {
                request = self.buckets.only_changes(request);
            }
            if let Some(index) = self.cursor.index() {
                request = match &self.hash {
                    Some(hash) => request.query("hash", hash).query("wait", WAIT),
                    None => request.query("index", index).query("wait", WAIT),
                };
            } else if self.reads_stale() {
                request = request.query("stale", "");
            }
            let response = self.send(request).await.map_err(|error| error.to_string());
            let is_refused = matches!(self.resource, Resource::Intentions(_))
                && response.as_ref().is_ok_and(|response| response.status == 403);
            // An agent that reaches no leader refuses valid tokens too.
            self.refusals =
                if is_refused && knows_leader(&self.agent).await { self.refusals.saturating_add(1) } else { 0 };
            let data = response.and_then(|response| self.accept(response)).unwrap_or_else(|error| self.fail(error));
            if let Some(data) = data.filter(|data| self.last.as_ref() != Some(data)) {
                return self.last.insert(data).clone();
            }
        }
    }

    /// A client outside the mesh can start without a leader. Later reads need one, so that they never go back in time.
    const fn reads_stale(&self) -> bool {
        matches!(self.resource, Resource::Rows(..)) && !matches!(self.last, Some(Data::Rows(_)))
    }

    /// Whether the proxy's configuration waits for another datacenter.
    fn is_waiting_for_wan(&self) -> bool {
        self.last.is_none() && self.resource.depends_on_wan()
    }

    async fn send(&mut self, request: Request) -> Result<Response, ClientError> {
        if !self.is_waiting_for_wan() {
            return self.agent.send(request).await;
        }
        match select(pin!(self.agent.send(request)), pin!(self.agent.sleep(WAN_TIMEOUT))).await {
            Either::Left((response, _)) => response,
            Either::Right(_) => Err(ClientError::Unavailable(format!("there is no response after {WAN_TIMEOUT:?}"))),
        }
    }

    fn accept(&mut self, response: Response) -> Result<Option<Data>, String> {
        // The absence of an entry is a value too: without one, there is no snapshot that could deny.
        let is_absent = self.last == Some(Data::Missing) && !matches!(self.resource, Resource::Registration(_));
        let has_value =
            is_absent || !matches!(self.last, None | Some(Data::Missing | Data::Refused(_) | Data::Unknown(_)));
        // A prepared query finds nothing while the datacenter of its instances is unreachable.
        if let Some(missing) = response.header("x-lictor-missing-datacenters").filter(|_| response.status == 200)
            && !matches!(&self.last, Some(Data::Query { datacenter, .. }) if missing.split(',').all(|name| name != datacenter))
        {
            return Err(format!("there is no response from {missing}"));
        }
        let data = match response.status {
            200 => self.resource.decode(&response, &mut self.buckets)?,
            // A proxy that has been deregistered still has its listeners, so it must still get its intentions.
            404 if has_value && matches!(self.resource, Resource::Registration(_)) => {
                return Err(ClientError::from(response).reason());
            }
            404 => Data::Missing,
            400 | 403 if !has_value || self.refusals >= REFUSALS_MAX => {
                self.cursor.fail(&mut self.rng);
                return Ok(Some(Data::Refused(ClientError::from(response).reason().into())));
            }
            _ => return Err(ClientError::from(response).reason()),
        };
        if self.error.take().is_some() {
            tracing::info!("reading {} works again", self.resource);
        }
        let index = match self.resource {
            Resource::Query(..) | Resource::Datacenters => None,
            Resource::Registration(_) => {
                self.hash = response.header("x-consul-contenthash").map(str::to_owned);
                // Hashes have no order, so the cursor gets a constant.
                (self.hash.is_some() && data != Data::Missing).then_some(1)
            }
            // A stale server may have applied old permissions, and their change would not wake a blocking query. So the
            // next read does not block.
            _ if self.reads_stale() => None,
            _ => response.index(),
        };
        if self.cursor.advance(index) {
            self.recovery_polls = RECOVERY_POLLS;
        }
        let is_emptied = match (&data, &self.last) {
            (Data::Instances(new), Some(Data::Instances(old))) => new.is_empty() && !old.is_empty(),
            (Data::Rows(new), Some(Data::Rows(old))) => new.is_empty() && !old.is_empty(),
            (Data::Names(new), Some(Data::Names(old))) => new.is_empty() && !old.is_empty(),
            _ => false,
        };
        if is_emptied && self.recovery_polls > 0 {
            self.recovery_polls -= 1;
            self.cursor.advance(None);
            return Ok(None);
        }
        self.recovery_polls = 0;
        self.min_delay = match (&self.resource, &data) {
            (Resource::MeshGateways(_), Data::Names(names)) if !names.is_empty() => GATEWAY_NAMES_INTERVAL,
            (Resource::Query(..) | Resource::Datacenters | Resource::MeshGateways(_), _) => SLOW_POLL_INTERVAL,
            _ => Duration::ZERO,
        };
        Ok(Some(data))
    }

    fn fail(&mut self, error: String) -> Option<Data> {
        let refusal = self.is_waiting_for_wan().then(|| Data::Unknown(error.as_str().into()));
        if self.error.as_ref() != Some(&error) {
            tracing::warn!("reading {} fails and is retried: {error}", self.resource);
            self.error = Some(error);
        }
        self.cursor.fail(&mut self.rng);
        // The agent may return with other settings, such as `translate_wan_addrs`.
        self.buckets = Buckets::default();
        refusal
    }
}
