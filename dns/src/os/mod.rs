//! All that depends on the operating system: opening sockets, and receiving and sending datagrams.

#[cfg_attr(unix, path = "unix/mod.rs")]
#[cfg_attr(windows, path = "windows.rs")]
mod system;

pub(crate) use system::{BatchIo, PORT_DENIED, Peer, UDP_SOCKETS_MAX, try_send, wait_readable};

use socket2::{Domain, Socket, Type};
use std::io;
use std::net::{SocketAddr, TcpListener, UdpSocket};

/// Requested size of a UDP socket's receive buffer, so that a burst of queries waits in the kernel.
const RECEIVE_BUFFER: usize = 1 << 20;
const TCP_BACKLOG: i32 = 1024;

/// Listens on `address`. Fails if another process listens there.
pub(crate) fn listen_tcp(address: SocketAddr) -> io::Result<TcpListener> {
    let socket = open(address, Type::STREAM)?;
    // On Windows, this option would admit a second listener.
    socket.set_reuse_address(cfg!(unix))?;
    socket.bind(&address.into())?;
    socket.listen(TCP_BACKLOG)?;
    Ok(socket.into())
}

/// Binds a UDP socket. With `share_port`, further sockets can be bound to the same address.
pub(crate) fn bind_udp(address: SocketAddr, share_port: bool) -> io::Result<UdpSocket> {
    let socket = open(address, Type::DGRAM)?;
    system::prepare_udp(&socket, address, share_port)?;
    // The kernel may grant less or refuse; its default size also works.
    let _ = socket.set_recv_buffer_size(RECEIVE_BUFFER);
    socket.bind(&address.into())?;
    Ok(socket.into())
}

/// Opens a socket, dual-stack for IPv6. It is close-on-exec, so that a check script's child cannot hold the port.
fn open(address: SocketAddr, kind: Type) -> io::Result<Socket> {
    let socket = Socket::new(Domain::for_address(address), kind, None)?;
    if address.is_ipv6() {
        socket.set_only_v6(false)?;
    }
    Ok(socket)
}
