//! The certificates that running servers present, and the CAs that they lead to.

use super::address::Address;
use super::connection::PROBE_TIMEOUT;
use super::folder::Folder;
use super::{HTTPS_PORT, certificates};
use lictor_pki::{ServerTrust, TrustStore, UnixTime, Usage};
use rustls::ClientConnection;
use rustls::pki_types::{CertificateDer, ServerName};
use std::net::{SocketAddr, TcpStream, ToSocketAddrs as _};
use std::sync::Arc;
use std::time::Duration;

pub(super) fn resolve(server: &Address) -> impl Iterator<Item = SocketAddr> + use<> {
    server.with_port(HTTPS_PORT).to_socket_addrs().into_iter().flatten()
}

/// The folder's servers that present a server certificate, each with that certificate. A separate certificate from
/// `tls.https` is skipped, since it shows nothing about the CA.
pub(super) fn presented_certificates(folder: &Folder) -> Vec<(Address, CertificateDer<'static>)> {
    let Ok(name) = ServerName::try_from(folder.server_name()) else { return Vec::new() };
    let presented = |server: Address| {
        let certificate = resolve(&server).find_map(|address| handshake(address, &name))?;
        lictor_pki::verify_name(&certificate, &name).is_ok().then_some((server, certificate))
    };
    // The servers are contacted concurrently, so that all unreachable ones together cost one timeout.
    std::thread::scope(|scope| {
        let threads = Vec::from_iter(folder.servers().into_values().map(|server| scope.spawn(|| presented(server))));
        threads.into_iter().filter_map(|thread| thread.join().ok()?).collect()
    })
}

/// Performs a TLS handshake without verification or a request, and returns the server's certificate.
fn handshake(address: SocketAddr, name: &ServerName<'static>) -> Option<CertificateDer<'static>> {
    let mut socket = TcpStream::connect_timeout(&address, PROBE_TIMEOUT).ok()?;
    socket.set_read_timeout(Some(PROBE_TIMEOUT)).ok()?;
    let config = lictor_pki::client::config(ServerTrust::Anyone, None, lictor_pki::client::HTTP);
    let mut connection = ClientConnection::new(Arc::new(config), name.clone()).ok()?;
    connection.complete_io(&mut socket).ok()?;
    connection.peer_certificates()?.first().cloned()
}

/// Whether one of the CAs in `cas` (PEM) has signed the certificate directly.
pub(super) fn is_signed_by(certificate: &CertificateDer<'static>, cas: &str) -> bool {
    leads_to(std::slice::from_ref(certificate), &certificates(cas))
}

/// Whether a chain leads to one of these CAs, even if it has expired.
pub(super) fn leads_to(chain: &[CertificateDer<'_>], cas: &[CertificateDer<'static>]) -> bool {
    let Some((certificate, intermediates)) = chain.split_first() else { return false };
    let issued = chain.iter().filter_map(|link| lictor_pki::validity(link)).map(|(not_before, _)| not_before).max();
    let issued = UnixTime::since_unix_epoch(Duration::from_secs(issued.unwrap_or_default()));
    TrustStore::new(cas).verify(certificate, intermediates, Usage::Server, issued).is_ok()
}
