//! Responses about the WAN pool, replication, and all datacenters at once.

use super::keys;
use crate::dispatch;
use crate::forward::RequestContext;
use crate::host::{Attempt, Host};
use futures_util::future::join_all;
use lictor_api::acl::Caller;
use lictor_api::call::{Call, Reply, WanTopic};
use lictor_api::http::wan::{self, WanStatus};
use lictor_api::http::{Context, agent, coordinate, options, usage};
use std::pin::Pin;

pub(crate) async fn respond<H: Host>(
    host: &H,
    request: &RequestContext<'_>,
    caller: &Caller,
    topic: WanTopic,
) -> Attempt<Reply> {
    let status = host.state().federation().status(host.now());
    let show = match topic {
        WanTopic::Keys => return keys::respond(host, request).await,
        WanTopic::Usage => return Attempt::Done(all_usage(host, request, &status).await),
        WanTopic::Members => agent::members::in_wan,
        WanTopic::Identity => agent::identity::with_wan,
        WanTopic::Datacenters => wan::datacenters,
        WanTopic::Coordinates => coordinate::wan_coordinates,
        WanTopic::Replication => wan::replication_status,
    };

    let view = host.view();
    let local = host.local();
    let context = Context {
        view: &view,
        local: &local,
        facts: host.facts(),
        now: host.now(),
        unix_ms: host.unix_ms(),
        speaker: caller,
        properties: &[],
    };
    Attempt::Done(show(&context, request.call, &status))
}

/// Requests the usage of every datacenter, and merges the results. Boxed, because it recurses into `dispatch::serve`.
fn all_usage<'a, H: Host>(
    host: &'a H,
    request: &'a RequestContext<'_>,
    status: &'a WanStatus,
) -> Pin<Box<dyn Future<Output = Reply> + Send + 'a>> {
    let usage_of = async move |datacenter: &'a str| {
        let mut call = Call { token: request.secret.clone(), ..options::without_datacenter(request.call) };
        call.params = call.params.without("global");
        call.params.push("dc", datacenter);
        (datacenter, dispatch::serve(host, &call).await.0)
    };
    let datacenters = status.names(&host.facts().config.datacenter);
    Box::pin(
        async move { usage::merge(join_all(datacenters.into_iter().map(usage_of)).await, host.facts(), request.call) },
    )
}
