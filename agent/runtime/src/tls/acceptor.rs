//! Accepts the TLS handshakes of clients, at every port.
//!
//! Without a post-quantum group in common, rustls takes the client's first of P-384 and P-521, whatever its own order.
//! P-521 costs four times as much as X25519, so only a client without another curve gets a configuration that has it.

use rustls::crypto::CryptoProvider;
use rustls::{NamedGroup, ServerConfig};
use std::io;
use std::sync::Arc;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::LazyConfigAcceptor;
use tokio_rustls::server::TlsStream;

const FASTER_CURVES: [NamedGroup; 3] = [NamedGroup::X25519, NamedGroup::secp256r1, NamedGroup::secp384r1];

/// Accepts TLS connections.
#[derive(Clone, Debug)]
pub struct Acceptor {
    without_p521: Arc<ServerConfig>,
    with_p521: Arc<ServerConfig>,
}

impl Acceptor {
    /// `configure` builds the port's configuration from a variant of `provider`.
    pub fn new<E>(
        provider: CryptoProvider,
        configure: impl Fn(Arc<CryptoProvider>) -> Result<ServerConfig, E>,
    ) -> Result<Self, E> {
        let mut reduced = provider.clone();
        reduced.kx_groups.retain(|group| group.name() != NamedGroup::secp521r1);
        Ok(Self { without_p521: configure(reduced.into())?.into(), with_p521: configure(provider.into())?.into() })
    }

    /// Performs the handshake. An error comes with the stream, which may be kept open until the client has the alert.
    pub async fn accept<S: AsyncRead + AsyncWrite + Unpin>(
        &self,
        stream: S,
    ) -> Result<TlsStream<S>, (io::Error, Option<S>)> {
        let handshake = {
            let mut reader = LazyConfigAcceptor::new(rustls::server::Acceptor::default(), stream);
            let start = (&mut reader).await.map_err(|error| (error, reader.take_io()))?;

            let groups = start.client_hello().named_groups().unwrap_or_default();
            let has_faster_curve = groups.iter().any(|group| FASTER_CURVES.contains(group));
            start.into_stream(Arc::clone(if has_faster_curve { &self.without_p521 } else { &self.with_p521 }))
        };
        handshake.into_fallible().await.map_err(|(error, stream)| (error, Some(stream)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tls::contexts::connector;
    use NamedGroup::{X25519, X25519MLKEM768, secp256r1, secp384r1, secp521r1};
    use lictor_pki::ServerTrust;
    use rustls::HandshakeKind::{self, Full, FullWithHelloRetryRequest};
    use rustls::version::{TLS12, TLS13};
    use rustls::{ClientConfig, SupportedProtocolVersion};
    use tokio_rustls::TlsConnector;

    fn with_groups(names: &[NamedGroup]) -> CryptoProvider {
        let provider = lictor_pki::provider();
        let group = |name: &NamedGroup| *provider.kx_groups.iter().find(|group| group.name() == *name).unwrap();
        CryptoProvider { kx_groups: names.iter().map(group).collect(), ..provider }
    }

    fn client(provider: CryptoProvider) -> TlsConnector {
        let builder =
            ClientConfig::builder_with_provider(provider.into()).with_safe_default_protocol_versions().unwrap();
        let builder = builder.dangerous().with_custom_certificate_verifier(Arc::new(ServerTrust::Anyone));
        connector(builder.with_no_client_auth())
    }

    async fn negotiate(
        connector: &TlsConnector,
        server: CryptoProvider,
        version: &'static SupportedProtocolVersion,
    ) -> (NamedGroup, HandshakeKind) {
        let own = rcgen::generate_simple_self_signed(["a".to_owned()]).unwrap();
        let acceptor = Acceptor::new(server, |provider| {
            let builder = ServerConfig::builder_with_provider(provider).with_protocol_versions(&[version])?;
            let key = own.signing_key.serialize_der().try_into().unwrap();
            builder.with_no_client_auth().with_single_cert(vec![own.cert.der().clone()], key)
        });
        let acceptor = acceptor.unwrap();

        let (near, far) = tokio::io::duplex(64 << 10);
        let (connected, accepted) =
            tokio::join!(connector.connect("a".try_into().unwrap(), near), acceptor.accept(far));
        let (connected, _accepted) = (connected.unwrap(), accepted.unwrap());
        let session = connected.get_ref().1;
        (session.negotiated_key_exchange_group().unwrap().name(), session.handshake_kind().unwrap())
    }

    #[tokio::test]
    async fn the_hybrid_comes_first_and_p521_last() {
        for (provider, version, expected) in [
            (lictor_pki::provider(), &TLS13, (X25519MLKEM768, Full)),
            (lictor_pki::peer_provider(), &TLS13, (X25519MLKEM768, Full)),
            (lictor_pki::peer_provider(), &TLS12, (X25519, Full)),
            (with_groups(&[X25519, secp256r1, secp521r1, secp384r1]), &TLS13, (secp384r1, FullWithHelloRetryRequest)),
            (with_groups(&[X25519, secp521r1]), &TLS13, (X25519, Full)),
            (with_groups(&[secp521r1, secp256r1]), &TLS12, (secp256r1, Full)),
            (with_groups(&[secp521r1]), &TLS13, (secp521r1, Full)),
            (with_groups(&[X25519MLKEM768, secp521r1]), &TLS12, (secp521r1, Full)),
        ] {
            assert_eq!(negotiate(&client(provider), lictor_pki::provider(), version).await, expected);
        }
    }

    #[tokio::test]
    async fn servers_with_and_without_the_hybrid_need_no_second_hello_in_any_order() {
        let client = client(lictor_pki::peer_provider());
        for first in [X25519, X25519MLKEM768, X25519] {
            let server = with_groups(&[first, X25519, secp256r1, secp384r1, secp521r1]);
            assert_eq!(negotiate(&client, server, &TLS13).await, (first, Full));
        }
    }
}
