//! Follows one resource with blocking queries.

use crate::agent::{Agent, AgentError, Request, Response};
use crate::data::Data;
use crate::resource::Resource;
use futures_util::future::{Either, select};
use futures_util::stream::{self, Stream};
use lictor_base::backoff::Backoff;
use lictor_base::rng::Rng;
use std::pin::pin;
use std::time::Duration;

/// With the agent's jitter, this stays within a request's timeout.
const WAIT: &str = "50s";
/// Bounds the rate of queries for a resource that changes constantly.
const QUERY_INTERVAL: Duration = Duration::from_millis(20);
/// For responses that cannot be blocked on.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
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

/// The values of a resource, each different from the one before. Errors are logged and retried; the stream never ends.
pub fn watch<A: Agent>(agent: A, resource: Resource, rng: Rng) -> impl Stream<Item = Data> {
    let watch = Watch {
        agent,
        resource,
        rng,
        backoff: BACKOFF,
        delay: Duration::ZERO,
        version: None,
        last: None,
        error: None,
        recovery_polls: 0,
    };
    stream::unfold(watch, |mut watch| async move { Some((watch.next().await, watch)) })
}

struct Watch<A> {
    agent: A,
    resource: Resource,
    rng: Rng,
    backoff: Backoff,
    /// Before the next request.
    delay: Duration,
    /// What the next request blocks on.
    version: Option<String>,
    last: Option<Data>,
    /// The error that was last logged, until a request succeeds.
    error: Option<String>,
    recovery_polls: u32,
}

impl<A: Agent> Watch<A> {
    async fn next(&mut self) -> Data {
        loop {
            if !self.delay.is_zero() {
                self.agent.sleep(self.delay).await;
            }
            let mut request = self.resource.request();
            if let Some(version) = &self.version {
                let key = if matches!(self.resource, Resource::Registration(_)) { "hash" } else { "index" };
                request.query.extend([(key, version.clone()), ("wait", WAIT.to_owned())]);
            }
            let response = self.send(request).await.map_err(|error| error.to_string());
            let data = response.and_then(|response| self.accept(response)).unwrap_or_else(|error| self.fail(error));
            if let Some(data) = data.filter(|data| self.last.as_ref() != Some(data)) {
                return self.last.insert(data).clone();
            }
        }
    }

    /// Whether the proxy's configuration waits for another datacenter.
    fn is_awaited(&self) -> bool {
        self.last.is_none() && self.resource.depends_on_wan()
    }

    async fn send(&mut self, request: Request) -> Result<Response, AgentError> {
        if !self.is_awaited() {
            return self.agent.send(request).await;
        }
        match select(pin!(self.agent.send(request)), pin!(self.agent.sleep(WAN_TIMEOUT))).await {
            Either::Left((response, _)) => response,
            Either::Right(_) => Err(AgentError::Unavailable(format!("there is no response after {WAN_TIMEOUT:?}"))),
        }
    }

    fn accept(&mut self, response: Response) -> Result<Option<Data>, String> {
        let has_value = !matches!(self.last, None | Some(Data::Missing | Data::Refused(_)));
        let version =
            response.header("x-consul-contenthash").or_else(|| response.header("x-consul-index")).map(str::to_owned);
        let data = match response.status {
            200 => self.resource.decode(&response)?,
            // A proxy that has been deregistered still has its listeners, so it must still get its intentions.
            404 if has_value && matches!(self.resource, Resource::Registration(_)) => return Err(response.reason()),
            404 => Data::Missing,
            400 | 403 if !has_value => {
                (self.version, self.delay) = (None, self.backoff.delay(&mut self.rng));
                return Ok(Some(Data::Refused(response.reason().into())));
            }
            _ => return Err(response.reason()),
        };
        if self.error.take().is_some() {
            tracing::info!("reading {} works again", self.resource);
        }
        self.backoff = BACKOFF;
        let index = |version: &Option<String>| version.as_ref()?.parse::<u64>().ok();
        if index(&version) < index(&self.version) {
            self.recovery_polls = RECOVERY_POLLS;
        }
        let is_emptied = match (&data, &self.last) {
            (Data::Instances(new), Some(Data::Instances(old))) => new.is_empty() && !old.is_empty(),
            (Data::Names(new), Some(Data::Names(old))) => new.is_empty() && !old.is_empty(),
            _ => false,
        };
        if is_emptied && self.recovery_polls > 0 {
            self.recovery_polls -= 1;
            (self.version, self.delay) = (None, POLL_INTERVAL);
            return Ok(None);
        }
        self.recovery_polls = 0;
        (self.version, self.delay) = match (&self.resource, &data, version) {
            (Resource::Query(..) | Resource::Datacenters, ..) => (None, SLOW_POLL_INTERVAL),
            (Resource::MeshGateways(_), Data::Names(names), version) => {
                (version, if names.is_empty() { SLOW_POLL_INTERVAL } else { GATEWAY_NAMES_INTERVAL })
            }
            (Resource::Registration(_), Data::Missing, _) | (_, _, None) => (None, POLL_INTERVAL),
            (_, _, version) => (version, QUERY_INTERVAL),
        };
        Ok(Some(data))
    }

    fn fail(&mut self, error: String) -> Option<Data> {
        let refusal = self.is_awaited().then(|| Data::Refused(error.as_str().into()));
        if self.error.as_ref() != Some(&error) {
            tracing::warn!("reading {} fails and is retried: {error}", self.resource);
            self.error = Some(error);
        }
        // The next server may have a lower index, as in a rebuilt cluster, so the next query must not wait.
        (self.version, self.delay) = (None, self.backoff.delay(&mut self.rng));
        self.recovery_polls = RECOVERY_POLLS;
        refusal
    }
}
