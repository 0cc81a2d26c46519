//! The date that the leader trusts for deleting expired data. One machine's clock is not enough.

use crate::host::Host;
use crate::servers::Link;
use futures_util::future::join_all;
use lictor_api::rpc::Failed;
use lictor_api::rpc::status::{ServerStatus, StatusRequest};
use std::net::SocketAddr;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum difference in ms between the clocks of servers that count as agreeing.
const TOLERANCE_MS: u64 = 60_000;
/// How long a single server's clock must have run without a jump before its date is trusted.
const STEADY_MIN: Duration = Duration::from_secs(3600);

/// How long this machine's date has not jumped, as far as these calls have seen.
pub(crate) fn steady_for<H: Host>(host: &H) -> Duration {
    host.state().date.steady_for(host.now(), host.unix_ms())
}

pub(crate) async fn server_status<H: Host>(host: &H, server: SocketAddr) -> Result<ServerStatus, Failed> {
    Link::background(host, server).send(&StatusRequest, TIMEOUT).await.map_err(Failed::from)
}

/// The Unix time in ms that a majority of the voters has reached, if they agree on it.
pub(crate) async fn confirmed_ms<H: Host>(host: &H) -> Option<u64> {
    let voters: Vec<_> = host.view().servers.iter().filter(|server| server.voter).cloned().collect();
    let own = host.unix_ms();
    if voters.len() <= 1 {
        return (steady_for(host) >= STEADY_MIN).then_some(own);
    }
    let others = voters.iter().filter(|voter| voter.id != host.facts().node_id);
    let requests: Vec<_> = others.filter_map(|voter| Some(server_status(host, voter.address.parse().ok()?))).collect();
    let responses = join_all(requests).await.into_iter().flatten();
    let mut dates: Vec<_> = responses.map(|status| status.unix_ms).chain([own]).collect();
    dates.sort_unstable();
    let last = voters.len() / 2;
    dates.windows(last + 1).find(|dates| dates[last] - dates[0] <= TOLERANCE_MS).map(|dates| dates[0])
}

/// Transfers leadership if this leader's clock differs from the majority's, since the leader dates certificates and
/// checks the expiry of invitations. Returns whether it has tried.
pub(crate) async fn hand_over_if_wrong<H: Host>(host: &H) -> bool {
    let is_wrong = host.view().leading
        && confirmed_ms(host).await.is_some_and(|date| date.abs_diff(host.unix_ms()) > 2 * TOLERANCE_MS);
    if is_wrong {
        tracing::warn!("handing over leadership: this server's date differs from that of the others");
        crate::forward::hand_over(host).await;
    }
    is_wrong
}
