//! The dispatcher's implementation of the released `Host`.

use crate::driver::dispatch::Dispatcher;
use bytes::Bytes;
use lictor_api::acl::TokenResolver;
use lictor_api::call::{AgentAction, Call, Certify, LeafRead, Read, Reply, Survey};
use lictor_api::hub::{Found, Unheard};
use lictor_api::rpc::{Answered, AskedPart, Failed, Forwarded, Submission, Submitted, Told};
use lictor_base::rng::Rng;
use lictor_base::time::Instant;
use lictor_catalog::{Command, Index, Scope, Store};
use lictor_config::facts::Facts;
use lictor_core::effect::Answer;
use lictor_core::view::{LocalView, View};
use lictor_dispatch::cache::state::CachedRows;
use lictor_dispatch::compat;
use lictor_dispatch::host::{Attempt, Host, Operation};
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

    fn identify(
        &self,
        server: SocketAddr,
        secret: &str,
        timeout: Duration,
    ) -> impl Future<Output = Result<Told, Failed>> + Send {
        Host::identify(self, server, secret, timeout)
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

    fn forward_call(
        &self,
        to: SocketAddr,
        forwarded: &Forwarded,
        waiting: bool,
    ) -> impl Future<Output = Result<Answered, Failed>> + Send {
        Host::forward_call(self, to, forwarded, waiting)
    }

    fn forward_command(
        &self,
        to: SocketAddr,
        submission: &Submission,
    ) -> impl Future<Output = Result<Submitted, Failed>> + Send {
        Host::forward_command(self, to, submission)
    }

    fn request(
        &self,
        server: SocketAddr,
        path: &'static str,
        body: Bytes,
        timeout: Duration,
    ) -> impl Future<Output = Result<Option<Bytes>, Failed>> + Send {
        Host::request(self, server, path, body, timeout)
    }

    fn held(&self, scope: &Scope, late: bool) -> Option<CachedRows> {
        Host::held(self, scope, late)
    }

    fn want(&self, scope: Scope) {
        Host::want(self, scope)
    }

    fn fetch(
        &self,
        to: SocketAddr,
        request: &AskedPart,
        timeout: Duration,
    ) -> impl Future<Output = Result<Option<Store>, Failed>> + Send {
        Host::fetch(self, to, request, timeout)
    }
}
