//! All sockets of an agent, bound before anything else starts, so that a taken port is reported at once.

use crate::os::socket::{PORT_DENIED, allow_rebinding, set_keepalive};
use crate::os::unix_socket::{self, StdUnixListener};
use lictor_config::{HttpAddr, Resolved, SharedListener};
use std::io;
use std::net::{IpAddr, SocketAddr, TcpListener, UdpSocket};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Number of UDP sockets that share the DNS port, with one thread each.
const DNS_SOCKETS: usize = 2;
/// Requested size of the receive buffer, in which bursts of packets wait.
const GOSSIP_BUFFER: usize = 2 << 20;

/// Why a socket cannot be opened.
#[derive(Debug, thiserror::Error)]
pub enum BindError {
    #[error("{what} cannot listen on {address}: {cause}; {remedy}")]
    Port { what: &'static str, address: SocketAddr, cause: io::Error, remedy: String },
    /// The text of `dns` already names the address and the remedy.
    #[error("{0}")]
    Dns(io::Error),
    #[error(
        "HTTP cannot listen on unix socket {path}: {cause}; remove the file if it is not in use, or choose another addresses.http"
    )]
    Unix { path: PathBuf, cause: io::Error },
    #[error("HTTP cannot listen on unix socket {path}: {cause}")]
    UnixOwner { path: PathBuf, cause: io::Error },
}

/// All sockets of an agent.
pub struct Sockets {
    pub http: Vec<TcpListener>,
    pub http_unix: Vec<StdUnixListener>,
    pub https: Vec<TcpListener>,
    pub dns: Vec<(Vec<UdpSocket>, TcpListener)>,
    /// The gossip socket. It is not bound to a port with `disable_gossip`.
    pub gossip_udp: UdpSocket,
    pub gossip_tcp: Vec<TcpListener>,
    /// The listeners of the server RPC port; empty on client agents.
    pub rpc: Vec<TcpListener>,
}

impl Sockets {
    /// Binds the HTTP, HTTPS, DNS, LAN gossip and server ports.
    ///
    /// # Errors
    /// [`BindError`]; sockets bound before it are closed.
    pub fn bind(config: &Resolved) -> Result<Self, BindError> {
        let mut http = Vec::new();
        let mut http_unix = Vec::new();
        for address in &config.addresses.http {
            match address {
                HttpAddr::Tcp(address) => {
                    http.push(tcp("HTTP", *address, Keys { port: "ports.http", address: "client_addr" })?)
                }
                HttpAddr::Unix(path) => {
                    http_unix.push(unix(path)?);
                    let refused = |cause| BindError::UnixOwner { path: path.clone(), cause };
                    config.unix_sockets.apply(path).map_err(refused)?;
                }
            }
        }

        let keys = Keys { port: "ports.https", address: "addresses.https" };
        let https =
            config.addresses.https.iter().map(|address| tcp("HTTPS", *address, keys)).collect::<Result<_, _>>()?;

        let bind_dns = |address: &SocketAddr| lictor_dns::server::bind(*address, DNS_SOCKETS).map_err(BindError::Dns);
        let dns = config.addresses.dns.iter().map(bind_dns).collect::<Result<_, _>>()?;

        let (gossip_tcp, gossip_udp) = lan(config)?;
        let keys = Keys { port: "ports.server", address: "bind_addr" };
        let rpc = if config.server { &config.addresses.cluster.rpc[..] } else { &[] };
        let rpc = tcp_at_each("server RPC", rpc, config.ports.server, keys)?;

        Ok(Self { http, http_unix, https, dns, gossip_udp, gossip_tcp, rpc })
    }
}

/// Binds one address of `ports.grpc` or `ports.grpc_tls`.
pub(crate) fn grpc(address: SocketAddr, encrypted: bool) -> Result<TcpListener, BindError> {
    match encrypted {
        false => tcp("gRPC", address, Keys { port: "ports.grpc", address: "addresses.grpc" }),
        true => tcp("gRPC with TLS", address, Keys { port: "ports.grpc_tls", address: "addresses.grpc_tls" }),
    }
}

/// Binds one address of a shared port.
pub(crate) fn shared(listener: SharedListener) -> Result<(SharedListener, TcpListener), BindError> {
    let (port, address) = listener.keys();
    Ok((listener, tcp("The shared port", listener.address(), Keys { port, address })?))
}

/// Binds the port of the LAN pool, if the agent gossips.
fn lan(config: &Resolved) -> Result<(Vec<TcpListener>, UdpSocket), BindError> {
    let address = config.addresses.serf_lan;
    if config.gossips {
        return gossip("gossip (TCP)", &config.addresses.cluster.lan, address, GOSSIP);
    }
    let error = |cause| BindError::Port { what: "gossip", address, remedy: remedy(&cause, address, GOSSIP), cause };
    let unbound = socket2::Socket::new(socket2::Domain::for_address(address), socket2::Type::DGRAM, None);
    Ok((Vec::new(), unbound.map_err(error)?.into()))
}

/// Binds the gossip port of the WAN pool, which is the port of `serf_wan`.
pub(crate) fn wan(config: &Resolved, serf_wan: SocketAddr) -> Result<(Vec<TcpListener>, UdpSocket), BindError> {
    gossip("WAN gossip", &config.addresses.cluster.wan, serf_wan, Keys { port: "ports.serf_wan", address: "serf_wan" })
}

/// Binds a gossip port: TCP at all `addresses`, and UDP only at the first, which is the advertised one.
fn gossip(
    what: &'static str,
    addresses: &[IpAddr],
    configured: SocketAddr,
    keys: Keys,
) -> Result<(Vec<TcpListener>, UdpSocket), BindError> {
    let first = addresses.first().map_or(configured, |ip| SocketAddr::new(*ip, configured.port()));
    Ok((tcp_at_each(what, addresses, configured.port(), keys)?, udp(first, keys)?))
}

fn tcp_at_each(what: &'static str, addresses: &[IpAddr], port: u16, keys: Keys) -> Result<Vec<TcpListener>, BindError> {
    addresses.iter().map(|ip| tcp(what, SocketAddr::new(*ip, port), keys)).collect()
}

/// The configuration keys to change for another port or address.
#[derive(Clone, Copy)]
struct Keys {
    port: &'static str,
    address: &'static str,
}

const GOSSIP: Keys = Keys { port: "ports.serf_lan", address: "bind_addr" };

fn remedy(cause: &io::Error, at: SocketAddr, Keys { port, address }: Keys) -> String {
    match cause.kind() {
        io::ErrorKind::AddrInUse if at.port() == 8302 && port != "ports.serf_wan" => {
            format!("a server holds this port by default: set ports.serf_wan there, or set {port} or {address} here")
        }
        io::ErrorKind::AddrInUse => {
            format!("another process (perhaps another agent) holds the port: stop it, or set {port} or {address}")
        }
        io::ErrorKind::AddrNotAvailable => format!("this machine does not have that address: correct {address}"),
        io::ErrorKind::PermissionDenied => {
            format!("{PORT_DENIED}, or set {port}")
        }
        _ => format!("correct {port} or {address}"),
    }
}

/// Makes a socket that is bound to `::` accept IPv4 too, whatever the system's default.
///
/// # Errors
/// That of the system.
pub fn set_dual_stack(socket: &socket2::Socket, address: SocketAddr) -> io::Result<()> {
    if address.is_ipv6() { socket.set_only_v6(false) } else { Ok(()) }
}

fn tcp(what: &'static str, address: SocketAddr, keys: Keys) -> Result<TcpListener, BindError> {
    let bound = || -> io::Result<TcpListener> {
        let socket = socket2::Socket::new(
            socket2::Domain::for_address(address),
            socket2::Type::STREAM,
            Some(socket2::Protocol::TCP),
        )?;
        set_dual_stack(&socket, address)?;
        allow_rebinding(&socket)?;
        // Accepted connections inherit keepalive, so those of a dead machine close after 90 s and free their slots.
        set_keepalive(&socket, Duration::from_secs(30), Duration::from_secs(10), 6)?;
        socket.bind(&address.into())?;
        socket.listen(4096)?;
        socket.set_nonblocking(true)?;
        Ok(socket.into())
    };
    bound().map_err(|cause| BindError::Port { what, address, remedy: remedy(&cause, address, keys), cause })
}

fn udp(address: SocketAddr, keys: Keys) -> Result<UdpSocket, BindError> {
    let bound = || -> io::Result<UdpSocket> {
        let socket = socket2::Socket::new(
            socket2::Domain::for_address(address),
            socket2::Type::DGRAM,
            Some(socket2::Protocol::UDP),
        )?;
        set_dual_stack(&socket, address)?;
        // The system may give less than requested.
        let _ = socket.set_recv_buffer_size(GOSSIP_BUFFER);
        socket.bind(&address.into())?;
        socket.set_nonblocking(true)?;
        Ok(socket.into())
    };
    bound().map_err(|cause| BindError::Port {
        what: "gossip (UDP)",
        address,
        remedy: remedy(&cause, address, keys),
        cause,
    })
}

fn unix(path: &Path) -> Result<StdUnixListener, BindError> {
    unix_socket::bind(path).map_err(|cause| BindError::Unix { path: path.to_owned(), cause })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_port_that_cannot_be_had_names_itself_and_the_remedy() {
        let taken = tcp("HTTP", SocketAddr::from(([127, 0, 0, 1], 0)), GOSSIP).expect("any port");
        let address = taken.local_addr().expect("bound");
        let text = tcp("HTTP", address, GOSSIP).expect_err("taken").to_string();
        assert!(text.contains(&address.to_string()) && text.contains("another process"), "{text}");
        let foreign = SocketAddr::from(([192, 0, 2, 1], 8301));
        let text = udp(foreign, GOSSIP).expect_err("a documentation address").to_string();
        assert!(text.contains("192.0.2.1:8301") && text.contains("correct bind_addr"), "{text}");
    }

    #[tokio::test]
    async fn accepted_connections_have_keepalive() {
        let listener = tcp("HTTP", SocketAddr::from(([127, 0, 0, 1], 0)), GOSSIP).expect("any port");
        let _client = std::net::TcpStream::connect(listener.local_addr().expect("bound")).expect("connects");
        let listener = tokio::net::TcpListener::from_std(listener).expect("it does not block");
        let (accepted, _) = listener.accept().await.expect("a connection");
        assert!(socket2::SockRef::from(&accepted).keepalive().expect("an option"));
    }

    #[test]
    fn a_dead_unix_socket_is_replaced_and_a_living_one_or_a_file_is_not() {
        let scratch = tempfile::tempdir().unwrap();
        let path = scratch.path().join("socket");
        let living = unix(&path).expect("a free path");
        let text = unix(&path).expect_err("it is in use").to_string();
        assert!(text.contains(&path.display().to_string()) && text.contains("addresses.http"), "{text}");
        drop(living);
        drop(unix(&path).expect("the old listener is closed"));
        std::fs::remove_file(&path).expect("it is there");
        std::fs::write(&path, "precious").expect("writable");
        unix(&path).expect_err("a file is not ours to remove");
        assert_eq!(std::fs::read(&path).expect("it is still there"), b"precious");
    }
}
