//! Calls between agents (`runtime/rpc`): encoded, delayed, refused, or lost in either direction.

use super::cpu::MESSAGE;
use super::host::{SimHost, TaskResponse};
use super::node::Process;
use super::stream::Pipes;
use super::task::{Awaited, Origin, TaskOutput};
use super::world::{MS, SECOND, SimEvent, World};
use super::{bug, tls};
use bytes::Bytes;
use lictor_api::rpc::refresh::RefreshRequest;
use lictor_api::rpc::request::Request as _;
use lictor_api::rpc::transport::{RpcError, RpcResponse};
use lictor_api::rpc::views::RegistrationRequest;
use lictor_api::rpc::{self, Answered, CertificateRequest, SettingsRequest, Submitted, wan};
use lictor_base::sync::lock;
use lictor_dispatch::admission;
use lictor_dispatch::admission::state::Class;
use lictor_dispatch::cache::views;
use lictor_dispatch::host::sleep;
use lictor_dispatch::port::{self, Endpoint, PeerConnection, PortError};
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

/// The timeout for connecting to a server, in ns, as in `runtime/src/rpc/client.rs`.
pub(super) const CONNECT_TIMEOUT: u64 = 1_500 * MS;
/// The interval of pings on a connection, and their timeout.
const KEEP_ALIVE: u64 = 3 * SECOND;
/// The delay before TCP retransmits, in ns.
pub(super) const RESEND: u64 = 400 * MS;

/// A request, encoded as on the network, or as a value.
pub(super) enum Request {
    Unary {
        path: &'static str,
        body: Bytes,
    },
    Subscribe {
        token: String,
        pipes: Pipes,
    },
    Certificate(CertificateRequest),
    Settings {
        request: SettingsRequest,
        machine: uuid::Uuid,
    },
    Refresh(RefreshRequest),
    /// The TLS handshake, which together with `Hello` opens a connection.
    Handshake,
    Hello,
}

/// The sender of a request: its node, its process, and the request's ID.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Requester {
    pub(super) node: usize,
    pub(super) life: u64,
    pub(super) id: u64,
}

/// How a server's port fails client agents, while it still takes part in consensus.
#[derive(Clone, Default)]
pub(super) struct PortFault {
    /// Added to every response and heartbeat.
    pub(super) delay: Duration,
    /// The error with which the port answers all requests but `RegistrationRequest`, and the delay before it.
    pub(super) refusal: Option<(RpcError, Duration)>,
    pub(super) drops_handshakes: bool,
}

async fn serve_unary(host: &SimHost, caller: &PeerConnection, path: &str, body: Bytes, fault: PortFault) -> TaskOutput {
    sleep(host, fault.delay).await;
    if let Some((refusal, delay)) = fault.refusal
        && path != RegistrationRequest::PATH
    {
        sleep(host, delay).await;
        return TaskOutput::Refusal(refusal);
    }
    let message = match port::admit(host, caller, path) {
        Ok(Endpoint::Unary(request)) => port::serve(host, caller, request, body).await,
        Ok(other) => unreachable!("{other:?} is sent as a request of its own kind"),
        Err(error) => Err(error),
    };
    match message.map(|message| message.0.concat().into()) {
        Ok(body) if is_unserved(path, &body) => TaskOutput::Unserved(body),
        Ok(body) => TaskOutput::Response(body),
        Err(PortError::Unserved(reason)) => TaskOutput::Refusal(reason.into()),
        Err(error) => TaskOutput::Refusal(RpcError::Denied(error.to_string())),
    }
}

/// Whether a response says that the request was not served.
fn is_unserved(path: &str, response: &Bytes) -> bool {
    match path {
        "/call" => matches!(rpc::decode_answered(response), Ok(Answered::Unserved(_))),
        "/submit/2" => matches!(rpc::decode(response), Ok(Submitted::Unserved(_))),
        _ => false,
    }
}

impl World {
    /// The process that a request to this address reaches.
    pub(super) fn awaited_peer(&self, ip: IpAddr) -> Awaited {
        match self.node_at(ip) {
            Some(to) => Awaited::Remote { to, life: self.nodes[to].life },
            None => Awaited::Remote { to: usize::MAX, life: 0 },
        }
    }

    /// Sends a request. Its response or an error arrives within `timeout` ns.
    pub(super) fn send_request(&mut self, node: usize, id: u64, to: SocketAddr, request: Request, timeout: u64) {
        self.charge(node, MESSAGE);
        let target = self.node_at(to.ip());
        let latency = self.latency(node, target) + if self.net.lost(&mut self.rng) { 200 * MS } else { 0 };
        let size = if let Request::Unary { body, .. } = &request { body.len() } else { 0 };
        let latency = latency + target.map_or(0, |target| self.transfer_time(node, target, size));
        let now = self.now;
        let life = self.nodes[node].life;
        // Across a partition a new connection fails, while TCP repeats a request on an existing one.
        let was_connected = self.rng.below(2) == 0;
        let is_remote = matches!(request, Request::Unary { path, .. } if wan::is_remote(path));
        let refusal = target.filter(|_| !is_remote).and_then(|target| self.handshake_error(node, target));
        let respond_with = |answer| SimEvent::Response { id, answer };
        match (refusal, target) {
            (Some(reason), _) => self.schedule(now + 2 * latency, node, respond_with(Err(RpcError::Denied(reason)))),
            (None, Some(target)) if self.net.reaches(node, target) => {
                self.schedule_for_node(
                    now + latency,
                    target,
                    SimEvent::Request { requester: Requester { node, life, id }, request },
                );
            }
            (None, Some(_)) if was_connected => {
                self.schedule(now + RESEND, node, SimEvent::ResendRequest { id, request })
            }
            (None, _) => self.schedule(now + CONNECT_TIMEOUT, node, respond_with(Err(RpcError::NotSent))),
        }
        self.schedule(now + KEEP_ALIVE, node, SimEvent::KeepAlive { id, unanswered: false });
        self.schedule(now + timeout, node, SimEvent::Timeout { id });
    }

    pub(super) fn time_out(&mut self, node: usize, id: u64) {
        // If only the replies are lost, close the connections: TCP stops sending without acknowledgements.
        if let Some((to, _)) =
            self.peer(node, id).filter(|(to, _)| self.net.reaches(node, *to) && !self.net.reaches(*to, node))
        {
            self.close_connections(node, to);
        }
        if !self.process(node).and_then(|process| process.requests.get(&id)).is_some_and(|pending| pending.is_arriving)
        {
            self.cancel(node, id);
        }
    }

    /// Gives up on a request. Where time is charged, the server also stops working on it, as after a reset stream.
    fn cancel(&mut self, node: usize, id: u64) {
        if let Some((to, life)) = self.peer(node, id).filter(|_| self.costs.is_some()) {
            self.send_abandoned(node, id, to, life);
        }
        self.handle_response(node, id, Err(RpcError::Lost));
    }

    /// Tells the process `life` on the node `to` that a request was given up.
    pub(super) fn send_abandoned(&mut self, node: usize, id: u64, to: usize, life: u64) {
        if to < self.nodes.len() {
            let latency = self.net.way(&mut self.rng);
            let requester = Requester { node, life: self.nodes[node].life, id };
            self.schedule_for_process(self.now + latency, to, life, SimEvent::Abandoned(requester));
        }
    }

    /// The node and process that a request still waits for.
    fn peer(&self, node: usize, id: u64) -> Option<(usize, u64)> {
        match self.process(node)?.requests.get(&id)?.awaited {
            Awaited::Remote { to, life } => Some((to, life)),
            _ => None,
        }
    }

    pub(super) fn resend(&mut self, node: usize, id: u64, request: Request) {
        let Some((to, life)) = self.peer(node, id) else { return };
        if self.net.reaches(node, to) {
            let latency = self.net.way(&mut self.rng);
            let requester = Requester { node, life: self.nodes[node].life, id };
            self.schedule_for_process(self.now + latency, to, life, SimEvent::Request { requester, request });
        } else {
            self.schedule(self.now + RESEND, node, SimEvent::ResendRequest { id, request });
        }
    }

    fn handshake_error(&self, node: usize, target: usize) -> Option<String> {
        let ours = &self.nodes[node].process.as_ref()?.hello;
        let theirs = &self.nodes[target].process.as_ref()?.hello;
        theirs.admit(ours).err().map(|refusal| refusal.to_string())
    }

    /// Refuses a request, because nothing listens there.
    pub(super) fn refuse_connection(&mut self, node: usize, requester: Requester) {
        self.respond_to_connection(node, requester, Err(RpcError::NotSent));
    }

    pub(super) fn finish_handshake(&mut self, node: usize, requester: Requester, is_admitted: bool) {
        if !is_admitted {
            return self.refuse_connection(node, requester);
        }
        self.charge_handshake(node);
        self.respond_to_connection(node, requester, Ok(Bytes::new()));
    }

    fn respond_to_connection(&mut self, node: usize, requester: Requester, answer: Result<Bytes, RpcError>) {
        let answer = answer.map(|body| RpcResponse { leader: None, retry_after: None, body: Ok(body) });
        if self.net.reaches(node, requester.node) {
            let latency = self.net.way(&mut self.rng);
            self.schedule_for_process(
                self.now + latency,
                requester.node,
                requester.life,
                SimEvent::Response { id: requester.id, answer },
            );
        }
    }

    /// A request arrives.
    pub(super) fn handle_request(&mut self, node: usize, requester: Requester, request: Request) {
        if !self.nodes[node].server {
            return self.refuse_connection(node, requester);
        }
        let origin = Origin::Remote(requester);
        let caller = self.caller(requester.node, node);
        let fault = match self.process(node) {
            Some(process) if !self.nodes[requester.node].server => lock(&process.host.port_fault).clone(),
            _ => PortFault::default(),
        };
        match request {
            Request::Handshake if fault.drops_handshakes => {}
            Request::Handshake => {
                let client = Some(&self.nodes[requester.node]).filter(|from| !from.server).map(|from| from.ip);
                // The task belongs to the server, since a client that gives up does not cancel a handshake.
                self.spawn(node, Origin::Own, async move |host| {
                    let is_admitted = match client {
                        Some(ip) => admission::handshake(&*host, ip).await.is_ok(),
                        None => true,
                    };
                    TaskOutput::Handshake { requester, is_admitted }
                });
            }
            Request::Hello => {
                self.charge(node, MESSAGE);
                self.respond_to_connection(node, requester, Ok(Bytes::new()));
            }
            Request::Certificate(request) => {
                self.spawn(node, origin, async move |host| match tls::sign(&host, &request) {
                    Ok(certificate) => TaskOutput::Response(certificate),
                    Err(error) => TaskOutput::Refusal(RpcError::Denied(error.to_string())),
                })
            }
            Request::Settings { request, machine } => self.spawn(node, origin, async move |host| {
                match port::enrol::settings_for(&*host, &request, machine, None).await {
                    Ok(settings) => TaskOutput::Response(settings.into()),
                    Err(error) => TaskOutput::Refusal(RpcError::Denied(error.to_string())),
                }
            }),
            Request::Refresh(request) => {
                let is_server = self.nodes[requester.node].server;
                self.spawn(node, origin, async move |host| {
                    match port::enrol::refresh::serve(&*host, &request, is_server, Vec::new()).await {
                        Ok(response) => TaskOutput::Response(rpc::encode(&response)),
                        Err(error) => TaskOutput::Refusal(RpcError::Denied(error.to_string())),
                    }
                });
            }
            _ if !self.handshake(requester.node, node) => self.respond(node, requester, Err(RpcError::NotSent)),
            Request::Unary { path, body } => {
                self.spawn(node, origin, async move |host| serve_unary(&host, &caller, path, body, fault).await)
            }
            Request::Subscribe { token, pipes } => {
                if let Some((refusal, _)) = fault.refusal {
                    return self.respond(node, requester, Err(refusal));
                }
                let client = self.nodes[requester.node].ip;
                if let Some(Err(error)) = self.process(node).map(|server| caller.check_cluster(&*server.host)) {
                    return self.respond(node, requester, Err(RpcError::Denied(error.to_string())));
                }
                self.spawn(node, Origin::Own, async move |host| {
                    let stream = pipes.accept(&host, client);
                    // A refusal ends the stream.
                    if admission::start(&*host, Class::Subscription, caller.name()).await.is_ok() {
                        let status = |view: &_| caller.heartbeat(&*host, view);
                        views::subscription(&*host, &token, status, stream).await;
                    }
                    TaskOutput::Nothing
                });
                self.respond(node, requester, Ok(Bytes::new()));
            }
        }
    }

    pub(super) fn respond(&mut self, node: usize, requester: Requester, response: Result<Bytes, RpcError>) {
        let latency = self.latency(node, Some(requester.node));
        if self.net.reaches(node, requester.node) {
            let transfer = self.transfer_time(node, requester.node, response.as_ref().map_or(0, Bytes::len));
            let is_slow = transfer > 0 && self.nodes[requester.node].life == requester.life;
            if let Some(pending) =
                self.process_mut(requester.node).and_then(|process| process.requests.get_mut(&requester.id))
            {
                pending.is_arriving |= is_slow;
            }
            let arrival =
                SimEvent::Response { id: requester.id, answer: self.with_headers(node, requester.node, response) };
            self.schedule_for_process(self.now + latency + transfer, requester.node, requester.life, arrival);
        } else if self.nodes[requester.node].life == requester.life {
            // TCP sends it again. If the partition lasts, the keep-alive of the waiting agent ends the connection.
            self.schedule(self.now + RESEND, node, SimEvent::ResendResponse { requester, response });
        }
    }

    /// Adds the server's delay for retries and its leader, as the headers of a real response do.
    fn with_headers(
        &self,
        server: usize,
        client: usize,
        body: Result<Bytes, RpcError>,
    ) -> Result<RpcResponse, RpcError> {
        if body == Err(RpcError::NotSent) {
            return Err(RpcError::NotSent);
        }
        let now = self.nodes[server].local_now(self.now);
        let process = self.process(server).ok_or(RpcError::Lost)?;
        let state = &process.host.state;
        let retry_after =
            if self.nodes[client].server { state.admission().retry_after(now) } else { state.retry_after(now) };
        Ok(RpcResponse { leader: process.view.leader.as_ref().map(|leader| leader.rpc), retry_after, body })
    }

    pub(super) fn handle_response(&mut self, node: usize, id: u64, answer: Result<RpcResponse, RpcError>) {
        let answer = bug::answered(self.setup.bug, answer);
        self.complete_request(node, id, TaskResponse::Remote(answer));
    }

    pub(super) fn keep_alive(&mut self, node: usize, id: u64, unanswered: bool) {
        let Some((to, life)) = self.peer(node, id) else { return };
        let is_same_process = self.nodes.get(to).is_some_and(|target| target.life == life && target.process.is_some());
        let is_paused = self.nodes.get(to).is_some_and(|target| target.paused_until > self.now);
        let reachable = self.net.reaches(node, to) && self.net.reaches(to, node) && !is_paused;
        // A ping is reset at once by a machine whose process is gone, and times out in a partition or a pause.
        let alive = if reachable { is_same_process } else { !unanswered };
        // A ping also times out in the server's queue.
        if alive && self.queue_delay(to) < KEEP_ALIVE {
            self.schedule(self.now + KEEP_ALIVE, node, SimEvent::KeepAlive { id, unanswered: !reachable });
        } else {
            self.close_connections(node, to);
            self.cancel(node, id);
        }
    }

    /// Ends the requests that an agent waits for.
    pub(super) fn disconnect(&mut self, node: usize) {
        let requests = self.process(node).into_iter().flat_map(|process| process.requests.keys().copied());
        for id in requests.filter(|id| self.peer(node, *id).is_some()).collect::<Vec<_>>() {
            self.schedule(self.now, node, SimEvent::Response { id, answer: Err(RpcError::Lost) });
        }
    }

    /// Reports the death of a process to its clients and to the agents that wait for it.
    pub(super) fn fail_requests_to(&mut self, node: usize, process: &Process) {
        for other in 0..self.nodes.len() {
            let Some(requester) = self.nodes[other].process.as_ref() else { continue };
            let here = |awaited| matches!(awaited, Awaited::Remote { to, .. } if to == node);
            let lost: Vec<u64> =
                requester.requests.iter().filter(|(_, pending)| here(pending.awaited)).map(|(id, _)| *id).collect();
            if other == node || !self.net.reaches(node, other) {
                continue;
            }
            self.close_connections(other, node);
            for id in lost {
                let latency = self.net.way(&mut self.rng);
                self.schedule(self.now + latency, other, SimEvent::Response { id, answer: Err(RpcError::Lost) });
            }
        }
        for task in process.tasks.values() {
            if let Origin::Client(op) = task.origin {
                self.record_lost_response(op);
            }
        }
    }
}
