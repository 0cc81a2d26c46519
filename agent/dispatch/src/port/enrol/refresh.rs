//! Gives the current gossip keys and CAs to enrolled agents and to servers.

use super::{EnrolmentError, tokens};
use crate::forward::{CALL_TIMEOUT, confirmed_view};
use crate::host::Host;
use crate::servers::gossip;
use lictor_api::acl::digest;
use lictor_api::rpc::refresh::{RefreshRequest, RefreshResponse};
use lictor_catalog::Store;
use lictor_core::unserved::Unserved;
use lictor_gossip::Lineage;

/// Returns the current gossip keys, servers and CAs to an authorized caller. `is_server`: the handshake has verified a
/// certificate with the servers' name. `Peer::Server` is not enough, since without `verify_incoming` that is anyone.
pub async fn serve<H: Host>(
    host: &H,
    request: &RefreshRequest,
    is_server: bool,
    authorities: Vec<Vec<u8>>,
) -> Result<RefreshResponse, EnrolmentError> {
    // An isolated or lagging server may have missed a key rotation itself, even if it leads.
    if gossip::is_isolated(host) || !host.view().caught_up {
        return Err(Unserved::NotCaughtUp.into());
    }
    // Authorize locally first, so that an unauthorized request causes no round trip to the quorum.
    authorize(host, &host.view().store, request, is_server)?;
    // The keys are read first, so a machine that was revoked before a rotation never gets the new key.
    let keys = gossip::keys(host).await.ok_or(Unserved::Busy)?;
    let view = confirmed_view(host, host.now() + CALL_TIMEOUT).await?;
    if !authorize(host, &view.store, request, is_server)? {
        return Ok(RefreshResponse { keys: Vec::new(), servers: Vec::new(), authorities });
    }
    Ok(RefreshResponse { keys, servers: gossip::live_servers(host), authorities })
}

/// Checks that the caller is an enrolled agent or a server of this cluster. Returns whether it gets the gossip keys.
fn authorize<H: Host>(
    host: &H,
    store: &Store,
    request: &RefreshRequest,
    is_server: bool,
) -> Result<bool, EnrolmentError> {
    match request {
        RefreshRequest::Agent { token } => {
            let token = store.acl().token_by(&digest(token.reveal()));
            let token =
                token.filter(|token| tokens::is_from_enrolment(store, token) && !token.has_expired(host.unix_ms()));
            let invitation = store.enrolments().invitation_of(token.ok_or(EnrolmentError::NotMember)?.accessor);
            Ok(invitation.is_none_or(|invitation| invitation.gives_gossip_key()))
        }
        RefreshRequest::Server { cluster } => {
            let is_own = cluster.is_none() || cluster.map(Lineage::of) == host.cluster().map(Lineage::of);
            if is_server && is_own { Ok(true) } else { Err(EnrolmentError::NotMember) }
        }
    }
}
