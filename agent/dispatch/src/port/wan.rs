//! Serves the requests of other datacenters.

use crate::dispatch::{self, keys};
use crate::forward::confirmed_view;
use crate::host::Host;
use crate::wan::{COPY_TIMEOUT, rows, shared};
use lictor_api::call::Call;
use lictor_api::rpc::wan::{Request, SHARED_INDEX};
use lictor_api::rpc::{self, Answered, Forwarded, Message};

/// Serves a server of the datacenter `from`.
pub(super) async fn serve<H: Host>(host: &H, from: &str, request: Request) -> Message {
    Message::from(match request {
        Request::Probe => rpc::encode(&host.view().leading),
        Request::Call { call, budget_ms, shared } => {
            return serve_call(host, *call, budget_ms, shared).await.into();
        }
        Request::Part(request) => rows::encode(rows::own_part(host, &request).await),
        Request::Failover { name, query, token, max_age } => {
            rows::encode(rows::serve_failover(host, &name, *query, token.reveal(), max_age).await)
        }
        Request::Keys { order, token } => rpc::encode(&keys::serve(host, order, token.reveal()).await),
        Request::Shared { known, token } => rpc::encode(&shared::update(host, from, known, token.reveal()).await),
        Request::VaultIntermediate { request, token } => {
            rpc::encode(&Box::pin(shared::vault_intermediate(host, from, &request, token.reveal())).await)
        }
        Request::Intermediate { key, token } => {
            rpc::encode(&shared::intermediate(host, from, &key, token.reveal()).await)
        }
    })
}

/// Serves an HTTP request from another datacenter. With `shared`, a success gets the index of the replicated rows.
pub(super) async fn serve_call<H: Host>(host: &H, call: Call, budget_ms: u64, shared: bool) -> Answered {
    match dispatch::serve_forwarded(host, Forwarded { call, hops: 0, budget_ms }, false).await {
        Answered::Reply(reply) if shared && reply.status == 200 => {
            // A follower may not have applied the write yet.
            let view = confirmed_view(host, host.now() + COPY_TIMEOUT).await.unwrap_or_else(|_| host.view());
            Answered::Reply(reply.with(SHARED_INDEX, view.store.shared_index().to_string()))
        }
        answered => answered,
    }
}
