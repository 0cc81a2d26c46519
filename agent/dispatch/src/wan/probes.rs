//! Probes the servers of other datacenters, which also keeps the connections to them open.

use super::state::{Contact, Federation, SILENCE_MAX};
use crate::host::{Host, sleep, unless};
use crate::wan;
use futures_util::future::join_all;
use lictor_api::rpc::request::EncodedRequest;
use lictor_api::rpc::wan::{REQUEST, Request};
use lictor_api::rpc::{self, Failed};
use std::net::SocketAddr;
use std::time::Duration;

const INTERVAL: Duration = Duration::from_secs(1);
/// Maximum wait before the list of servers is read again. A change of the servers ends the wait early.
const IDLE: Duration = Duration::from_secs(3600);

pub async fn probe<H: Host>(host: &H) {
    let federation = host.state().federation();
    loop {
        let servers = federation.addresses();
        let changed = async {
            let mut seen = host.leadership();
            while federation.addresses() == servers {
                host.pause(IDLE, seen).await;
                seen = host.leadership();
            }
        };
        let probes = async {
            join_all(servers.iter().map(|server| probe_one(host, federation, *server))).await;
            std::future::pending::<()>().await;
        };
        unless(changed, probes).await;
    }
}

async fn probe_one<H: Host>(host: &H, federation: &Federation, server: SocketAddr) {
    loop {
        let sent = host.now();
        let response =
            wan::send_to(host, server, EncodedRequest(REQUEST, rpc::encode(&Request::Probe)), SILENCE_MAX).await;
        let leads = response.and_then(|response| rpc::decode(&response).or(Err(Failed::Lost)));
        let round_trip = host.now().since(sent);
        federation.probed(
            server,
            leads.map(|leads| Contact { unix_ms: host.unix_ms(), round_trip, leads }),
            host.now(),
        );
        sleep(host, INTERVAL.saturating_sub(round_trip)).await;
    }
}
