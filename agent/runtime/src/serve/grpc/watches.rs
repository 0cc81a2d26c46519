//! Blocking queries against this agent's own API, shared by xDS streams with the same token or in the `TokenPool`.

use super::pool::TokenPool;
use crate::driver::dispatch::Dispatcher;
use crate::os::task;
use futures_util::stream::{self, BoxStream, StreamExt as _};
use lictor_api::acl::Permissions;
use lictor_api::call::{Call, Method, Params};
use lictor_base::sync::lock;
use lictor_base::time::Instant;
use lictor_catalog::model::Secret;
use lictor_client::{Agent, ClientError, Request, Response};
use lictor_dispatch::host::Clock as _;
use lictor_mesh::{Data, Resource};
use std::collections::HashMap;
use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use tokio::sync::watch;

/// This agent's HTTP API, called with `token`, or with the tokens of the `TokenPool` if that is `None`.
struct Api {
    watches: Arc<Watches>,
    token: Option<String>,
}

impl Api {
    async fn send_as(&self, token: String, request: &Request) -> Response {
        let mut params = Params::default();
        for (name, value) in &request.query {
            params.push(*name, value);
        }
        let call = Call::new(Method::parse(request.method.as_str()), request.path.clone(), params);
        let call = Call { token, body: request.body.clone().into(), ..call };
        let reply = Box::pin(self.watches.dispatcher.serve(call)).await;
        let response = Response::new(reply.status, http::HeaderMap::new(), reply.body);
        reply.headers.iter().fold(response, |response, (name, value)| response.with_header(name, value))
    }
}

impl Agent for Api {
    async fn send(&self, request: Request) -> Result<Response, ClientError> {
        match &self.token {
            Some(token) => Ok(self.send_as(token.clone(), &request).await),
            None => self.watches.pool.send(|token| self.send_as(token.reveal().to_owned(), &request)).await,
        }
    }

    fn now(&self) -> Instant {
        self.watches.dispatcher.now()
    }

    async fn sleep(&self, span: Duration) {
        tokio::time::sleep(span).await;
    }
}

/// Identifies a shared watch: its token (`None` to use the `TokenPool`), the resource that it reads, and optionally the
/// token's permissions, so that a change of them starts a new watch.
type Key = (Option<String>, Resource, Option<Permissions>);

/// The running watches. Each ends with its last subscriber.
pub(super) struct Watches {
    pub(super) dispatcher: Arc<Dispatcher>,
    pub(super) pool: TokenPool,
    running: Mutex<HashMap<Key, watch::Sender<Option<Data>>>>,
}

impl Watches {
    pub(super) fn new(dispatcher: Arc<Dispatcher>) -> Self {
        Self { dispatcher, pool: TokenPool::default(), running: Mutex::default() }
    }

    fn running(&self) -> MutexGuard<'_, HashMap<Key, watch::Sender<Option<Data>>>> {
        lock(&self.running)
    }

    /// The present value of a resource, and then its changes. A slow subscriber skips to the latest.
    pub(super) fn subscribe(
        self: &Arc<Self>,
        token: Option<&Secret>,
        resource: &Resource,
        permissions: Option<Permissions>,
    ) -> BoxStream<'static, Data> {
        let mut receiver = self
            .running()
            .entry((token.map(|token| token.reveal().to_owned()), resource.clone(), permissions))
            .or_insert_with_key(|key| {
                let sender = watch::Sender::new(None);
                task::spawn(Arc::clone(self).run(key.clone(), sender.clone()));
                sender
            })
            .subscribe();
        receiver.mark_changed();
        let values = stream::unfold(receiver, async |mut receiver| {
            receiver.changed().await.ok()?;
            let value = receiver.borrow_and_update().clone();
            Some((value, receiver))
        });
        values.filter_map(std::future::ready).boxed()
    }

    async fn run(self: Arc<Self>, key: Key, sender: watch::Sender<Option<Data>>) {
        let (token, resource, _) = &key;
        let api = Api { watches: Arc::clone(&self), token: token.clone() };
        let mut updates = pin!(lictor_mesh::watch(api, resource.clone()));
        loop {
            tokio::select! {
                Some(data) = updates.next() => {
                    sender.send_replace(Some(data));
                }
                () = sender.closed() => {
                    // Streams subscribe under this lock, so none is left with a watch that has ended.
                    let mut running = self.running();
                    if sender.is_closed() {
                        running.remove(&key);
                        return;
                    }
                }
            }
        }
    }
}
