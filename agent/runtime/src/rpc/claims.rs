//! Probes the server port of a member that claims to be a server.
//!
//! The probe is an empty stream of consensus messages, which every release understands. TLS verifies the certificate.
//! The server refuses the greeting if it is in another cluster, and the stream if it has another log store.

use super::client::Client;
use crate::body::frame;
use crate::handle::Handle;
use crate::handle::mailbox::Lane;
use crate::tls::{Tls, TlsError};
use lictor_api::rpc::request::EncodedRequest;
use lictor_api::rpc::{self, Failed, Hello, Signature};
use lictor_config::TlsConfig;
use lictor_core::effect::ServerClaim;
use lictor_core::event::Event;
use std::sync::Arc;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(2);

/// Sets the TLS configuration of probes. They verify the other server even without `verify_outgoing`.
pub(crate) fn configure(handle: &Handle, config: &TlsConfig, tls: &Arc<Tls>) -> Result<(), TlsError> {
    let verifying = if config.rpc.verify_incoming && tls.has_unverified_server_name() {
        let server_name = config.unverified_server_name.clone();
        Arc::new(Tls::new(&TlsConfig { verify_outgoing: true, server_name, ..config.clone() })?)
    } else if handle.facts.config.server && config.rpc.verify_incoming && !config.verify_outgoing {
        Arc::new(Tls::new(&TlsConfig { verify_outgoing: true, ..config.clone() })?)
    } else {
        Arc::clone(tls)
    };
    handle.probe_tls.store(Some(verifying));
    Ok(())
}

/// Probes the member, and notifies the state machine if its claim holds. Otherwise the state machine asks again.
pub(crate) async fn confirm(claim: ServerClaim, client: Arc<Client>, handle: Arc<Handle>) {
    let Some(tls) = handle.probe_tls.load_full() else { return };

    let hello = client.hello();
    let signature = frame(&rpc::encode(&Signature { from: client.engine().unwrap_or_default(), to: claim.engine }));
    let probe = |cluster| {
        let client = Client::new(Hello { cluster: Some(cluster), ..hello.clone() }, Arc::clone(&tls))
            .bound_to(handle.facts.config.addresses.bind)
            .with_keys(client.keys());
        let signature = signature.clone();
        async move { client.request(claim.address, &EncodedRequest("/letters", signature), TIMEOUT).await }
    };

    let response = probe(claim.cluster.or(hello.cluster).unwrap_or_default()).await;
    if response.is_err() {
        return tracing::debug!("{} is not confirmed as a server: {response:?}", claim.address);
    }

    // A server of a later cluster generation must refuse our cluster's ID. One without a cluster accepts any.
    if let Some(ours) = claim.supersedes
        && !matches!(probe(ours).await, Err(Failed::Refused(_)))
    {
        return;
    }

    let _ = handle.mailbox.push(Lane::Consensus, Event::ServerConfirmed(claim));
}
