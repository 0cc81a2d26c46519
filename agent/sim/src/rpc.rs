//! Calls between agents (`runtime/rpc`): encoded, delayed, refused, or lost in either direction.

use super::host::Given;
use super::node::Process;
use super::stream::Pipes;
use super::task::{Awaited, End, Origin};
use super::world::{Happening, MS, SECOND, World};
use super::{bug, tls};
use bytes::Bytes;
use lictor_api::cache::views;
use lictor_api::port::{self, Endpoint};
use lictor_api::rpc::{AskedCertificate, Failed, wan};
use std::fmt::Display;
use std::net::{IpAddr, SocketAddr};

/// As `runtime/src/rpc/client.rs`.
pub(super) const CONNECT_TIMEOUT: u64 = 1_500 * MS;
/// The interval of pings on a connection, and their timeout.
const KEEP_ALIVE: u64 = 3 * SECOND;
/// Pause before TCP sends again.
pub(super) const RESEND: u64 = 400 * MS;

/// A request, encoded as on the network, or as a value.
pub(super) enum Request {
    Unary { path: &'static str, body: Bytes },
    Subscribe { token: String, pipes: Pipes },
    Certificate(AskedCertificate),
}

/// The sender of a request: its node, its process, and the request's ID.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Asker {
    pub(super) node: usize,
    pub(super) life: u64,
    pub(super) id: u64,
}

fn response(result: Result<Bytes, impl Display>) -> End {
    result.map_or_else(|error| End::Refusal(error.to_string()), End::Response)
}

impl World {
    /// The process that a request to this address reaches.
    pub(super) fn remote(&self, ip: IpAddr) -> Awaited {
        match self.owner(ip) {
            Some(to) => Awaited::Remote { to, life: self.nodes[to].life },
            None => Awaited::Remote { to: usize::MAX, life: 0 },
        }
    }

    /// Sends a request. Its response or an error arrives within `timeout` ns.
    pub(super) fn request(&mut self, node: usize, id: u64, to: SocketAddr, request: Request, timeout: u64) {
        let target = self.owner(to.ip());
        let way = self.way(node, target) + if self.net.lost(&mut self.rng) { 200 * MS } else { 0 };
        let size = if let Request::Unary { body, .. } = &request { body.len() } else { 0 };
        let way = way + target.map_or(0, |target| self.transfer_time(node, target, size));
        let now = self.now;
        let life = self.nodes[node].life;
        // Across a partition a new connection fails, while TCP repeats a request on an existing one.
        let stood = self.rng.below(2) == 0;
        let is_remote = matches!(request, Request::Unary { path, .. } if wan::is_remote(path));
        let refusal = target.filter(|_| !is_remote).and_then(|target| self.not_admitted(node, target));
        let answered = |answer| Happening::Answered { id, answer };
        match (refusal, target) {
            (Some(reason), _) => self.at(now + 2 * way, node, answered(Err(Failed::Refused(reason)))),
            (None, Some(target)) if self.net.reaches(node, target) => {
                self.at_any(now + way, target, Happening::Asked { asker: Asker { node, life, id }, request });
            }
            (None, Some(_)) if stood => self.at(now + RESEND, node, Happening::Resend { id, request }),
            (None, _) => self.at(now + CONNECT_TIMEOUT, node, answered(Err(Failed::NotSent))),
        }
        self.at(now + KEEP_ALIVE, node, Happening::KeepAlive { id, unanswered: false });
        self.at(now + timeout, node, Happening::Timeout { id });
    }

    pub(super) fn time_out(&mut self, node: usize, id: u64) {
        if !self.process(node).and_then(|process| process.asks.get(&id)).is_some_and(|asked| asked.is_arriving) {
            self.answered(node, id, Err(Failed::Lost));
        }
    }

    /// The node and process that a request still waits for.
    fn peer(&self, node: usize, id: u64) -> Option<(usize, u64)> {
        match self.process(node)?.asks.get(&id)?.awaited {
            Awaited::Remote { to, life } => Some((to, life)),
            _ => None,
        }
    }

    pub(super) fn resend(&mut self, node: usize, id: u64, request: Request) {
        let Some((to, life)) = self.peer(node, id) else { return };
        if self.net.reaches(node, to) {
            let way = self.net.way(&mut self.rng);
            let asker = Asker { node, life: self.nodes[node].life, id };
            self.at_life(self.now + way, to, life, Happening::Asked { asker, request });
        } else {
            self.at(self.now + RESEND, node, Happening::Resend { id, request });
        }
    }

    fn not_admitted(&self, node: usize, target: usize) -> Option<String> {
        let ours = &self.nodes[node].process.as_ref()?.hello;
        let theirs = &self.nodes[target].process.as_ref()?.hello;
        theirs.admit(ours).err().map(|refusal| refusal.to_string())
    }

    /// Refuses a request, because nothing listens there.
    pub(super) fn refused(&mut self, node: usize, asker: Asker) {
        if self.net.reaches(node, asker.node) {
            let way = self.net.way(&mut self.rng);
            let answer = Err(Failed::NotSent);
            self.at_life(self.now + way, asker.node, asker.life, Happening::Answered { id: asker.id, answer });
        }
    }

    /// A request arrives.
    pub(super) fn asked(&mut self, node: usize, asker: Asker, request: Request) {
        if !self.nodes[node].server {
            return self.refused(node, asker);
        }
        let origin = Origin::Remote(asker);
        let caller = self.caller(asker.node, node);
        match request {
            Request::Certificate(request) => {
                self.spawn(node, origin, async move |desk| response(tls::sign(&desk, &request)))
            }
            _ if !self.handshake(asker.node, node) => self.respond(node, asker, Err(Failed::NotSent)),
            Request::Unary { path, body } => {
                self.spawn(node, origin, async move |desk| match port::admit(&*desk, &caller, path) {
                    Ok(Endpoint::Unary(request)) => {
                        let message = port::serve(&*desk, &caller, request, body).await;
                        response(message.map(|message| message.0.concat().into()))
                    }
                    Ok(other) => unreachable!("{other:?} is sent as a request of its own kind"),
                    Err(error) => response(Err(error)),
                })
            }
            Request::Subscribe { token, pipes } => {
                let client = self.nodes[asker.node].ip;
                if let Some(Err(error)) = self.process(node).map(|server| caller.check_cluster(&*server.desk)) {
                    return self.respond(node, asker, Err(Failed::Refused(error.to_string())));
                }
                self.spawn(node, Origin::Own, async move |desk| {
                    views::subscription(
                        &*desk,
                        &token,
                        views::Format::Deltas,
                        |view| caller.status(view),
                        pipes.accept(&desk, client),
                    )
                    .await;
                    End::Nothing
                });
                self.respond(node, asker, Ok(Bytes::new()));
            }
        }
    }

    pub(super) fn respond(&mut self, node: usize, asker: Asker, response: Result<Bytes, Failed>) {
        let way = self.way(node, Some(asker.node));
        if self.net.reaches(node, asker.node) {
            if response.is_ok() && self.nodes[node].datacenter == self.nodes[asker.node].datacenter {
                self.report_leader(node, asker.node);
            }
            let transfer = self.transfer_time(node, asker.node, response.as_ref().map_or(0, Bytes::len));
            let is_slow = transfer > 0 && self.nodes[asker.node].life == asker.life;
            if let Some(asked) = self.running(asker.node).and_then(|process| process.asks.get_mut(&asker.id)) {
                asked.is_arriving |= is_slow;
            }
            let answered = Happening::Answered { id: asker.id, answer: response };
            self.at_life(self.now + way + transfer, asker.node, asker.life, answered);
        } else if self.nodes[asker.node].life == asker.life {
            // TCP sends it again. If the partition lasts, the keep-alive of the waiting agent ends the connection.
            self.at(self.now + RESEND, node, Happening::Respond { asker, response });
        }
    }

    /// Passes on the server's leader, as the header of a real response does.
    fn report_leader(&self, server: usize, client: usize) {
        let address = self.nodes[server].rpc_address();
        if let Some((server, client)) = self.process(server).zip(self.process(client)) {
            client.desk.state.servers().responded(address, server.view.leader.as_ref().map(|leader| leader.rpc));
        }
    }

    pub(super) fn answered(&mut self, node: usize, id: u64, answer: Result<Bytes, Failed>) {
        let answer = bug::answered(self.setup.bug, answer);
        self.give(node, id, Given::Remote(answer));
    }

    pub(super) fn keep_alive(&mut self, node: usize, id: u64, unanswered: bool) {
        let Some((to, life)) = self.peer(node, id) else { return };
        let stands = self.nodes.get(to).is_some_and(|target| target.life == life && target.process.is_some());
        let reachable = self.net.reaches(node, to) && self.net.reaches(to, node);
        // A ping is reset at once by a machine whose process is gone, and times out in a partition.
        let alive = if reachable { stands } else { !unanswered };
        if alive {
            self.at(self.now + KEEP_ALIVE, node, Happening::KeepAlive { id, unanswered: !reachable });
        } else {
            self.answered(node, id, Err(Failed::Lost));
        }
    }

    /// Ends the requests that an agent waits for.
    pub(super) fn disconnect(&mut self, node: usize) {
        let asks = self.process(node).into_iter().flat_map(|process| process.asks.keys().copied());
        for id in asks.filter(|id| self.peer(node, *id).is_some()).collect::<Vec<_>>() {
            self.at(self.now, node, Happening::Answered { id, answer: Err(Failed::Lost) });
        }
    }

    /// Reports the death of a process to its clients and to the agents that wait for it.
    pub(super) fn break_calls(&mut self, node: usize, process: &Process) {
        for other in 0..self.nodes.len() {
            let Some(asker) = self.nodes[other].process.as_ref() else { continue };
            let here = |awaited| matches!(awaited, Awaited::Remote { to, .. } if to == node);
            let lost: Vec<u64> =
                asker.asks.iter().filter(|(_, asked)| here(asked.awaited)).map(|(id, _)| *id).collect();
            if other == node || !self.net.reaches(node, other) {
                continue;
            }
            for id in lost {
                let way = self.net.way(&mut self.rng);
                self.at(self.now + way, other, Happening::Answered { id, answer: Err(Failed::Lost) });
            }
        }
        for task in process.tasks.values() {
            if let Origin::Client(op) = task.origin {
                self.client_lost(op);
            }
        }
    }
}
