//! Outgoing connections. The addresses of a host are tried as in RFC 8305: an attempt that hangs delays the next only briefly.

use super::lookup::lookup;
use crate::os::exhaustion::NoFreePort;
use crate::os::socket::keep_alive;
use futures_util::stream::FuturesUnordered;
use futures_util::{StreamExt as _, TryFutureExt as _};
use socket2::SockRef;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::time::Duration;
use tokio::net::{TcpSocket, TcpStream};

/// How long a connection attempt runs before the next address is tried too (RFC 8305, section 5).
const ATTEMPT_DELAY: Duration = Duration::from_millis(250);

/// Connects to a host name or an IP address. The caller sets the timeout.
///
/// # Errors
/// That of the look-up, or of the last attempt.
pub async fn host(host: &str, port: u16) -> io::Result<TcpStream> {
    any(&addresses(host, port).await?).await
}

/// The addresses that [`host`] would try.
pub async fn addresses(host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
    lookup(host, port, Duration::MAX).await
}

/// As [`any`], for a connection that is reset when it is closed, even if the process is killed while it connects.
pub async fn any_with_reset(addresses: &[SocketAddr]) -> io::Result<TcpStream> {
    let connect = |to| async move {
        let socket = socket_for(to)?;
        SockRef::from(&socket).set_linger(Some(Duration::ZERO))?;
        socket.connect(to).await
    };
    any_with(addresses, connect).await
}

pub async fn any(addresses: &[SocketAddr]) -> io::Result<TcpStream> {
    any_with(addresses, TcpStream::connect).await
}

async fn any_with<F: Future<Output = io::Result<TcpStream>>>(
    addresses: &[SocketAddr],
    connect: impl Fn(SocketAddr) -> F,
) -> io::Result<TcpStream> {
    let attempt = |to| connect(to).map_err(move |error| with_cause(error, to));
    match addresses {
        [only] => attempt(*only).await,
        _ => Box::pin(race(interleaved(addresses), attempt)).await,
    }
}

/// Turns `AddrNotAvailable` into `NoFreePort` if there is a source address for `to`, so that only a port is lacking.
fn with_cause(error: io::Error, to: SocketAddr) -> io::Error {
    let lacks_port = error.kind() == io::ErrorKind::AddrNotAvailable && to.port() != 0 && routed_source(to).is_some();
    if lacks_port { io::Error::new(error.kind(), NoFreePort) } else { error }
}

fn socket_for(to: SocketAddr) -> io::Result<TcpSocket> {
    if to.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }
}

/// Connects to another agent: from `source` if that works, else from the address that the system chooses.
pub(crate) async fn member(source: Option<IpAddr>, to: SocketAddr) -> io::Result<TcpStream> {
    let source = source.filter(|source| !source.is_unspecified() && source.is_ipv4() == to.is_ipv4());
    let connect = |source: Option<IpAddr>| async move {
        let socket = socket_for(to)?;
        // Small messages must not wait for each other.
        socket.set_nodelay(true)?;
        source.map_or(Ok(()), |source| socket.bind((source, 0).into()))?;
        socket.connect(to).await
    };
    let has_other_route = source.is_some_and(|source| routed_source(to).is_some_and(|routed| routed != source));
    if has_other_route { race(vec![source, None], connect).await } else { connect(source).await }
}

/// As [`member`], but the connection is reset on drop. Otherwise the kernel would go on sending an abandoned write,
/// which could arrive after a partition and overwrite newer ones.
pub(crate) async fn server(source: Option<IpAddr>, to: SocketAddr) -> io::Result<TcpStream> {
    let stream = member(source, to).await?;
    SockRef::from(&stream).set_linger(Some(Duration::ZERO))?;
    Ok(stream)
}

/// As [`server`], in this datacenter.
pub(crate) async fn local_server(source: Option<IpAddr>, to: SocketAddr) -> io::Result<TcpStream> {
    let stream = server(source, to).await?;
    // Detect a dead connection before a write is lost on it. Regular heartbeats keep these probes from being sent.
    keep_alive(&SockRef::from(&stream), Duration::from_secs(5), Duration::from_secs(1), 2)?;
    Ok(stream)
}

/// A connected, non-blocking UDP socket. Fails if there is no route.
pub(crate) fn udp(to: SocketAddr) -> io::Result<UdpSocket> {
    let any: IpAddr = if to.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind((any, 0))?;
    socket.set_nonblocking(true)?;
    socket.connect(to)?;
    Ok(socket)
}

/// The address from which the system would connect. This only selects a route, and sends no packet.
pub(crate) fn routed_source(to: SocketAddr) -> Option<IpAddr> {
    Some(udp(to).ok()?.local_addr().ok()?.ip())
}

/// Alternates the families, starting with the one that the resolver prefers.
fn interleaved(addresses: &[SocketAddr]) -> Vec<SocketAddr> {
    let (first, second): (Vec<_>, Vec<_>) =
        addresses.iter().copied().partition(|address| address.is_ipv4() == addresses[0].is_ipv4());
    (0..addresses.len()).flat_map(|at| [first.get(at), second.get(at)]).flatten().copied().collect()
}

/// The first success. Each attempt starts when another has failed, or after [`ATTEMPT_DELAY`].
async fn race<C, T, F: Future<Output = io::Result<T>>>(candidates: Vec<C>, attempt: impl Fn(C) -> F) -> io::Result<T> {
    let mut waiting = candidates.into_iter();
    let mut running = FuturesUnordered::new();
    let mut error = None;
    loop {
        running.extend(waiting.next().map(&attempt));
        tokio::select! {
            biased;
            result = running.next() => match result {
                Some(Ok(connection)) => return Ok(connection),
                Some(Err(failure)) => error = Some(failure),
                None => return Err(error.unwrap_or_else(|| io::Error::other("no address found for the host"))),
            },
            () = tokio::time::sleep(ATTEMPT_DELAY), if waiting.len() > 0 => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn an_unused_connection_does_not_look_like_an_empty_stream() {
        let listener = tokio::net::TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
        let stream = any_with_reset(&[listener.local_addr().unwrap()]).await.unwrap();
        let (peer, _) = listener.accept().await.unwrap();
        drop(stream);
        assert_eq!(peer.peek(&mut [0]).await.unwrap_err().kind(), io::ErrorKind::ConnectionReset);
    }

    #[test]
    fn families_alternate() {
        let [a, b, c, d] =
            ["[::1]:1", "[::2]:1", "[::3]:1", "10.0.0.1:1"].map(|text| text.parse().expect("an address"));
        assert_eq!(interleaved(&[a, b, c, d]), [a, d, b, c]);
    }

    #[tokio::test]
    async fn a_silent_address_is_passed_over_and_a_slow_one_awaited() {
        let attempt = |kind| async move {
            match kind {
                "silent" => std::future::pending().await,
                "slow" => tokio::time::sleep(2 * ATTEMPT_DELAY).await,
                "closed" => return Err(io::ErrorKind::ConnectionRefused.into()),
                _ => {}
            }
            Ok(kind)
        };
        assert_eq!(race(vec!["silent", "closed", "open"], attempt).await.expect("the last"), "open");
        assert_eq!(race(vec!["slow", "closed"], attempt).await.expect("the first"), "slow");
        assert_eq!(race(vec!["closed"; 2], attempt).await.expect_err("none").kind(), io::ErrorKind::ConnectionRefused);
    }

    #[cfg(target_os = "linux")]
    #[tokio::test]
    async fn connections_come_from_the_source_where_that_works() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
        for (source, used) in [("127.0.0.9", "127.0.0.9"), ("::1", "127.0.0.1"), ("203.0.113.77", "127.0.0.1")] {
            let stream = member(source.parse().ok(), listener.local_addr().expect("bound")).await.expect("connects");
            assert_eq!(stream.local_addr().expect("bound").ip().to_string(), used);
        }
    }

    #[tokio::test]
    async fn what_is_unsent_when_a_connection_to_a_server_is_dropped_never_arrives() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let stream = local_server(None, listener.local_addr().unwrap()).await.unwrap();
        let (mut accepted, _) = listener.accept().unwrap();
        stream.writable().await.unwrap();
        let written: usize = std::iter::from_fn(|| stream.try_write(&[0; 4096]).ok()).sum();
        drop(stream);
        let mut received = Vec::new();
        assert!(io::Read::read_to_end(&mut accepted, &mut received).is_err() && received.len() < written);
    }
}
