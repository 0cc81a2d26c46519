//! The dispatcher's implementation of the released `Host`.

use crate::driver::dispatch::Dispatcher;
use bytes::Bytes;
use lictor_api::acl::TokenResolver;
use lictor_api::call::{AgentAction, Call, Certify, LeafRead, Method, Read, Reply, Survey};
use lictor_api::http::properties::Property;
use lictor_api::hub::{Found, Unheard};
use lictor_api::rpc::transport::{ConnectionKey, ConnectionKind, RpcError, RpcRequest, RpcResponse};
use lictor_api::rpc::{Answered, AskedPart, Failed, Forwarded, Submission, Submitted, Told, wan};
use lictor_base::rng::Rng;
use lictor_base::time::Instant;
use lictor_catalog::{Command, Index, Scope, Store};
use lictor_config::facts::Facts;
use lictor_core::effect::Answer;
use lictor_core::view::{LocalView, View};
use lictor_dispatch::cache::state::CachedRows;
use lictor_dispatch::compat;
use lictor_dispatch::host::{Attempt, Host, Operation};
use lictor_dispatch::servers::request::if_supported;
use lictor_dispatch::state::State;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;
use uuid::Uuid;

impl compat::Host for Dispatcher {
    fn state(&self) -> Option<&State> {
        Some(&self.state)
    }

    fn facts(&self) -> &Facts {
        Host::facts(self)
    }

    fn view(&self) -> Arc<View> {
        Host::view(self)
    }

    fn local(&self) -> Arc<LocalView> {
        Host::local(self)
    }

    fn now(&self) -> Instant {
        Host::now(self)
    }

    fn unix_ms(&self) -> u64 {
        Host::unix_ms(self)
    }

    fn speakers(&self) -> &TokenResolver {
        Host::resolver(self)
    }

    fn secret(&self) -> Uuid {
        Host::secret(self)
    }

    fn reset_file(&self, last: Index) -> Option<Index> {
        Host::reset_file(self, last)
    }

    fn rng(&self) -> Rng {
        Host::rng(self)
    }

    fn hold(&self) -> Duration {
        Host::hold(self)
    }

    fn over_rate(&self, operation: Operation) -> Option<Reply> {
        Host::over_rate(self, operation)
    }

    fn leadership(&self) -> u64 {
        Host::leadership(self)
    }

    fn pause(&self, span: Duration, seen: u64) -> impl Future<Output = ()> + Send {
        Host::pause(self, span, seen)
    }

    fn yield_now(&self) -> impl Future<Output = ()> + Send {
        Host::yield_now(self)
    }

    fn write(&self, command: Command, deadline: Instant) -> impl Future<Output = Answer> + Send {
        Host::write(self, command, deadline)
    }

    fn read_index(&self, deadline: Instant) -> impl Future<Output = Answer> + Send {
        Host::read_index(self, deadline)
    }

    fn act(&self, act: AgentAction, deadline: Instant) -> impl Future<Output = Answer> + Send {
        Host::act(self, act, deadline)
    }

    fn reach(&self, index: Index, deadline: Instant) -> impl Future<Output = bool> + Send {
        Host::reach(self, index, deadline)
    }

    fn find(&self, view: &Arc<View>, read: &Read) -> (Found, bool) {
        Host::find(self, view, read)
    }

    fn wait(&self, read: &Read, until: Instant) -> impl Future<Output = Result<Found, Unheard>> + Send {
        Host::wait(self, read, until)
    }

    fn survey(&self, survey: Survey, call: &Call, view: &View) -> impl Future<Output = Reply> + Send {
        Host::survey(self, survey, call, view)
    }

    fn leaf<'a>(&'a self, read: &'a LeafRead) -> Pin<Box<dyn Future<Output = Reply> + Send + 'a>> {
        Host::leaf(self, read)
    }

    fn certify(&self, request: &Certify, view: &View) -> Attempt<Reply> {
        Host::certify(self, request, view)
    }

    fn held(&self, scope: &Scope, late: bool) -> Option<CachedRows> {
        Host::cached_rows(self, scope, late)
    }

    fn want(&self, scope: Scope) {
        Host::cache_view(self, scope)
    }

    fn exchange_rpc(&self, request: RpcRequest) -> impl Future<Output = Result<RpcResponse, RpcError>> + Send {
        self.exchange(request)
    }

    async fn identify(&self, server: SocketAddr, secret: &str, timeout: Duration) -> Result<Told, Failed> {
        self.count_rpc(self.client.identify(server, secret, timeout).await)
    }

    async fn forward_call(&self, to: SocketAddr, forwarded: &Forwarded, waiting: bool) -> Result<Answered, Failed> {
        let response = self.count_rpc(self.client.call(to, forwarded, waiting).await)?;
        if forwarded.call.method != Method::Get && Property::ChangesDns.applies_to(&forwarded.call.path) {
            self.followed.lock().wrote(Host::now(self));
        }
        Ok(response)
    }

    async fn forward_command(&self, to: SocketAddr, submission: &Submission) -> Result<Submitted, Failed> {
        let response = self.count_rpc(self.client.submit(to, submission).await)?;
        self.followed.submitted(&submission.command, &response, Host::now(self));
        Ok(response)
    }

    async fn request(
        &self,
        server: SocketAddr,
        path: &'static str,
        body: Bytes,
        timeout: Duration,
    ) -> Result<Option<Bytes>, Failed> {
        let kind = if wan::is_remote(path) { ConnectionKind::Remote } else { ConnectionKind::Bulk };
        let request = RpcRequest { to: ConnectionKey { server, kind }, path, body, timeout };
        Ok(if_supported(self.exchange(request).await.and_then(|response| response.body))?)
    }

    async fn fetch(&self, to: SocketAddr, request: &AskedPart, timeout: Duration) -> Result<Option<Store>, Failed> {
        self.client.part(to, request, timeout).await
    }
}
