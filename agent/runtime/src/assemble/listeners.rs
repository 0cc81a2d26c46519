//! The last stage of the start: serves the sockets that the second stage has bound.

use crate::driver::gossip::PendingResponses;
use crate::limits::connections::Port;
use crate::net::listener::Listeners;
use crate::net::sockets::Sockets;
use crate::os::unix_socket::UnixListener;
use crate::reload::Reloadable;
use crate::serve::dns::DnsSource;
use crate::serve::http::server as http;
use crate::serve::{gossip, rpc};
use lictor_config::SharedListener;
use std::io;
use std::sync::Arc;
use tokio::net::{TcpListener, UdpSocket};
use tokio::task::JoinSet;

pub(super) fn serve(
    tasks: &mut JoinSet<()>,
    sockets: Sockets,
    reloadable: &Reloadable,
    gossip_responses: &Arc<PendingResponses>,
) -> io::Result<()> {
    let Reloadable { dispatcher, connections, tls, .. } = reloadable;
    let handle = &dispatcher.handle;

    let plain = sockets.http.into_iter().map(|listener| (listener, None));
    let encrypted = sockets.https.into_iter().map(|listener| (listener, Some(Arc::clone(tls))));
    for (listener, tls) in plain.chain(encrypted) {
        let listener = TcpListener::from_std(listener)?;
        tasks.spawn(http::serve_tcp(listener, Arc::clone(dispatcher), Arc::clone(connections), tls));
    }
    for listener in sockets.http_unix {
        tasks.spawn(http::serve_unix(UnixListener::from_std(listener)?, Arc::clone(dispatcher)));
    }

    serve_dns(tasks, sockets.dns, reloadable);

    if handle.facts.config.gossips {
        tasks.spawn(gossip::receive(UdpSocket::from_std(sockets.gossip_udp)?, Arc::clone(handle)));
        let gossip_tcp = Listeners::from_std(sockets.gossip_tcp)?;
        tasks.spawn(gossip::serve(gossip_tcp, Arc::clone(handle), Arc::clone(gossip_responses)));
    }

    if handle.facts.config.server {
        tasks.spawn(rpc::serve(Listeners::from_std(sockets.rpc)?, Arc::clone(dispatcher), Arc::clone(tls)));
    }
    Ok(())
}

pub(super) fn serve_shared(
    tasks: &mut JoinSet<()>,
    sockets: Vec<(SharedListener, std::net::TcpListener)>,
    Reloadable { dispatcher, connections, tls, .. }: &Reloadable,
) -> io::Result<()> {
    for (listener, socket) in sockets {
        let scheme = if listener.has_tls() { "https" } else { "http" };
        tracing::info!("applications can register at the shared port {scheme}://{}", listener.address());
        let socket = TcpListener::from_std(socket)?;
        let tls = listener.has_tls().then(|| Arc::clone(tls));
        tasks.spawn(http::serve_port(Port::Shared, socket, Arc::clone(dispatcher), Arc::clone(connections), tls));
    }
    Ok(())
}

fn serve_dns(
    tasks: &mut JoinSet<()>,
    sockets_by_address: Vec<(Vec<std::net::UdpSocket>, std::net::TcpListener)>,
    reloadable: &Reloadable,
) {
    let source = Arc::new(DnsSource::new(Arc::clone(&reloadable.dispatcher), Arc::clone(&reloadable.staleness)));
    let settings = Arc::clone(&reloadable.dns);
    let server = Arc::new(lictor_dns::server::Server::new(move || settings.load_full(), source));
    for sockets in sockets_by_address {
        let server = Arc::clone(&server);
        let tls = Arc::clone(&reloadable.tls);
        tasks.spawn(async move {
            let admit = move |stream| Arc::clone(&tls).admit_client(stream);
            if let Err(error) = server.serve(sockets, admit, std::future::pending()).await {
                tracing::error!("DNS is not served any more: {error}");
            }
        });
    }
}
