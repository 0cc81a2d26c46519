//! Connections of checks, with or without TLS.

use super::certificates::Machine;
use super::{Shared, failed};
use lictor_local::checks::{Outcome, TlsOptions};
use rustls::pki_types::ServerName;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

/// A connection, whatever protects it.
pub(super) trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

impl Shared {
    /// Connects to `host:port`; `protocol` is that of [`Machine::client`]. An error is the outcome of the check.
    pub(super) async fn dial(
        &self,
        address: &str,
        tls: Option<&TlsOptions>,
        protocol: &[u8],
        limit: Duration,
    ) -> Result<Box<dyn Stream>, Outcome> {
        let what = format!("dial tcp {address}");
        let connect = async {
            let peers = self.look_up(address, limit).await?;
            TcpStream::connect(&peers[..]).await
        };
        let stream = connect.await.map_err(|error: io::Error| failed(&what, ": connect", &error))?;
        let Some(tls) = tls else { return Ok(Box::new(stream)) };
        let client = Machine::client(tls.skip_verify, protocol, self.agent_tls.as_deref());
        let host = address.rsplit_once(':').map_or(address, |(host, _)| host).trim_matches(['[', ']']);
        let name = if tls.server_name.is_empty() { host } else { &tls.server_name };
        let name = ServerName::try_from(name.to_owned()).map_err(|error| failed(&what, "", &error))?;
        let stream = TlsConnector::from(Arc::new(client)).connect(name, stream).await;
        stream.map(|stream| Box::new(stream) as Box<dyn Stream>).map_err(|error| failed(&what, "", &error))
    }
}
