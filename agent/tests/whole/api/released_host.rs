//! A `Host` with only the released methods and names still compiles, and serves from its own cache.

use lictor_agent::acl::Speakers;
use lictor_agent::call::{Act, Call, Certify, LeafRead, Method, Params, Read, Reply, Survey};
use lictor_agent::forward::{self, Attempt, Held, Host, Operation};
use lictor_agent::hub::{Found, Unheard};
use lictor_agent::rpc::{Answered, AskedPart, Failed, Forwarded, Submission, Submitted, Told};
use lictor_base::rng::Rng;
use lictor_base::time::Instant;
use lictor_catalog::{Command, Index, Scope, Store};
use lictor_config::facts::Facts;
use lictor_core::effect::Answer;
use lictor_core::view::{LocalView, View};
use lictor_gossip::{Member, MemberStatus};
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

fn host() -> Offline {
    let config = lictor_config::of(r#"data_dir = "/" bind_addr = "127.0.0.1""#);
    let facts = Facts::new(uuid::Uuid::nil(), lictor_config::Resolved { debug: "".into(), ..config });
    Offline(Speakers::new(&facts.config.acl, "dc1", &facts.node_name), facts)
}

#[tokio::test]
async fn a_host_without_state_gets_only_the_call_that_it_should_forward() {
    for method in [Method::Get, Method::Put] {
        let (reply, _) = forward::serve(&host(), &Call::new(method, "/v1/kv/key", Params::default())).await;
        assert_eq!(reply.body, "/v1/kv/key at 10.0.0.1:8300");
    }
}

#[tokio::test]
async fn a_host_without_state_serves_a_cached_read() {
    let host = host();
    let (reply, _) =
        forward::serve(&host, &Call::new(Method::Get, "/v1/health/service/web", Params::parse("cached"))).await;
    assert_eq!((reply.status, reply.header("age")), (200, Some("3")));
}

fn server() -> Member {
    let tags =
        [("role", "consul"), ("dc", "dc1"), ("port", "8300")].map(|(key, value)| (key.to_owned(), value.to_owned()));
    Member {
        id: uuid::Uuid::max(),
        name: "server".into(),
        address: ([10, 0, 0, 1], 8301).into(),
        status: MemberStatus::Alive,
        tags: Arc::new(tags.into()),
    }
}

struct Offline(Speakers, Facts);

#[rustfmt::skip]
impl Host for Offline {
    fn held(&self, scope: &Scope, _: bool) -> Option<Held> {
        Some(Held { store: Arc::new(Store::default().part(scope)), age: Duration::from_secs(3), version: 1 })
    }
    fn speakers(&self) -> &Speakers { &self.0 }
    fn facts(&self) -> &Facts { &self.1 }
    fn view(&self) -> Arc<View> { Arc::default() }
    fn local(&self) -> Arc<LocalView> { Arc::new(LocalView { members: [server()].into(), ..LocalView::default() }) }
    fn now(&self) -> Instant { Instant(0) }
    fn unix_ms(&self) -> u64 { 0 }
    fn rng(&self) -> Rng { Rng::new(1) }
    fn hold(&self) -> Duration { Duration::ZERO }
    fn over_rate(&self, _: Operation) -> Option<Reply> { None }
    fn leadership(&self) -> u64 { 0 }
    fn secret(&self) -> uuid::Uuid { unreachable!() }
    fn reset_file(&self, _: Index) -> Option<Index> { unreachable!() }
    async fn identify(&self, _: SocketAddr, _: &str, _: Duration) -> Result<Told, Failed> { unreachable!() }
    async fn pause(&self, _: Duration, _: u64) { unreachable!() }
    async fn write(&self, _: Command, _: Instant) -> Answer { unreachable!() }
    async fn read_index(&self, _: Instant) -> Answer { unreachable!() }
    async fn act(&self, _: Act, _: Instant) -> Answer { unreachable!() }
    async fn reach(&self, _: Index, _: Instant) -> bool { unreachable!() }
    fn find(&self, _: &Arc<View>, _: &Read) -> (Found, bool) { unreachable!() }
    async fn wait(&self, _: &Read, _: Instant) -> Result<Found, Unheard> { unreachable!() }
    async fn survey(&self, _: Survey, _: &Call, _: &View) -> Reply { unreachable!() }
    fn leaf<'a>(&'a self, _: &'a LeafRead) -> Pin<Box<dyn Future<Output = Reply> + Send + 'a>> { unreachable!() }
    fn certify(&self, _: &Certify, _: &View) -> Attempt<Reply> { unreachable!() }
    async fn forward_call(&self, to: SocketAddr, forwarded: &Forwarded, _: bool) -> Result<Answered, Failed> {
        tokio::task::yield_now().await;
        Ok(Answered::Reply(Reply::text(200, format!("{} at {to}", forwarded.call.path))))
    }
    async fn forward_command(&self, _: SocketAddr, _: &Submission) -> Result<Submitted, Failed> { unreachable!() }
    fn want(&self, _: Scope) { unreachable!() }
    async fn fetch(&self, _: SocketAddr, _: &AskedPart, _: Duration) -> Result<Option<Store>, Failed> { unreachable!() }
}
