//! Requests and responses over TCP: push/pull and the fallback probe. The host opens the connections.

use super::core::{Gossip, Phase};
use super::identity::{Identity, WireState};
use super::job::Work;
use super::lineage::Lineage;
use super::message::{self, IncomingRequest, IncomingResponse, OutgoingMessage, Protection, RequestContent};
use super::output::{DialError, JoinError};
use super::seal::{Kind, OpenError};
use super::table::MemberUpdate;
use super::timers::Task;
use super::wire::{
    self, Deferral, JoinKind, JoinRefused, JoinStep, Numbered, PushPull, Request, RequestOrigin, Response, Row,
};
use bytes::Bytes;
use foca::{Header, Message, State};
use lictor_base::time::Instant;
use lictor_catalog::model::{NodeName, folded};
use std::net::SocketAddr;
use uuid::Uuid;

/// A response, with the `Deferral` that follows it if a join must wait.
pub(super) type Reply = (Response, Option<Deferral>);

/// What a dial is for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum DialPurpose {
    Join {
        ticket: u64,
        to: SocketAddr,
        tries: u32,
    },
    /// A push/pull. `is_retry` marks the second attempt, made if the first one gave this agent a new identity or
    /// reached another agent than intended.
    PushPull {
        target: Uuid,
        address: SocketAddr,
        is_retry: bool,
    },
    /// The TCP probe that runs beside the indirect ones. `number` is foca's sequence number of the probe.
    Fallback {
        target: Identity,
        number: u8,
    },
    /// A request for a member's whole list, to obtain the metadata of many members at once.
    Pull,
    /// The ping of a dead member.
    Reconnect(Identity),
    /// A push/pull with a new agent that may have replaced a member at this address under the same name.
    Namesake(SocketAddr),
    Check(u64),
    Link(SocketAddr),
    Keys {
        ticket: u64,
        id: Uuid,
        name: NodeName,
    },
}

#[derive(Debug)]
pub(super) struct PendingDial {
    pub(super) purpose: DialPurpose,
    /// A random nonce, which the response must repeat.
    number: u64,
}

impl Gossip {
    /// Has the host send a request. Returns `false` if too many dials are open.
    pub(super) fn dial(&mut self, now: Instant, to: SocketAddr, purpose: DialPurpose, request: Request) -> bool {
        if self.dials.len() >= self.config.dials_max {
            self.counts.dials_dropped += 1;
            return false;
        }

        self.last_id += 1;
        let dial = self.last_id;
        let number = self.rng.number();

        // Always encrypt a keyring operation, even if outgoing plain text is configured.
        let protection =
            if matches!(request, Request::Keys { .. }) { Protection::Encrypted } else { Protection::Configured };
        let kind =
            if let DialPurpose::Join { ticket, .. } = purpose { self.kind_of(ticket) } else { JoinKind::Remembered };
        let origin = RequestOrigin { kind, lineage: self.cluster.lineage, has_servers: self.has_servers() };
        let payload = wire::write(&Numbered { number, content: &request });
        let mut message = OutgoingMessage::new(Kind::Request, protection, payload);
        if let Some(state) = request.state().filter(|state| state.adds_list) {
            message.add_list(state, self.table.list(now));
        }
        message.add_trailer(&origin);
        if let DialPurpose::Join { ticket, .. } = purpose {
            message.add_trailer(&self.step_of(ticket, to));
        }

        self.charge(now, 0, message.size());
        self.dials.insert(dial, PendingDial { purpose, number });
        self.timers.set(now + self.config.dial_timeout, Task::DialTimeout(dial));
        self.start_work(now, Work::EncodeRequest { to, dial, message });
        true
    }

    pub(super) fn dial_timed_out(&mut self, now: Instant, dial: u64) {
        self.answered(now, dial, Err(DialError::TimedOut));
    }

    /// Handles the response to an `Output::Dial`, or its failure. An unknown dial, or one that timed out, is ignored.
    pub fn answered(&mut self, now: Instant, dial: u64, result: Result<Bytes, DialError>) {
        let Some(&PendingDial { number, .. }) = self.dials.get(&dial) else { return };
        match result {
            Ok(body) if body.len() > self.config.body_size_max => {
                self.handle_response(now, dial, Err(JoinError::Unreadable));
            }
            Ok(body) => {
                self.charge(now, body.len(), 0);
                self.start_work(now, Work::DecodeResponse { dial, number, body });
            }
            Err(error) => self.handle_response(now, dial, Err(JoinError::Dial(error))),
        }
    }

    pub(super) fn handle_response(&mut self, now: Instant, dial: u64, response: Result<IncomingResponse, JoinError>) {
        let Some(PendingDial { purpose, .. }) = self.dials.remove(&dial) else { return };
        if self.phase != Phase::Present {
            return;
        }

        if let (DialPurpose::Join { ticket, to, .. }, Ok((_, predecessors, _))) = (&purpose, &response) {
            self.note_predecessors(*ticket, *to, predecessors);
        }
        let deferral = if let Ok((Response::Wait, _, deferral)) = &response { *deferral } else { None };
        let response = response.map(|(response, ..)| response);

        match purpose {
            DialPurpose::Join { ticket, to, tries } => match deferral {
                Some(deferral) => self.on_join_deferred(now, ticket, to, deferral),
                None => self.on_join_response(now, ticket, to, tries, response),
            },
            DialPurpose::Pull => {
                if let Ok(Response::State(state)) = response {
                    self.merge_pulled(now, state);
                }
            }
            DialPurpose::Reconnect(target) => self.on_reconnect_response(now, target, &response),
            DialPurpose::Namesake(address) => self.on_namesake_response(now, address, response),
            DialPurpose::PushPull { target, address, is_retry } => match response {
                Ok(Response::State(state)) => self.on_push_pull_response(now, address, is_retry, state),
                Ok(Response::Refused(JoinRefused::NotMe)) if !is_retry => self.push_pull_by_name(now, target),
                _ => {}
            },
            DialPurpose::Fallback { target, number } => self.on_fallback_response(now, target, number, response),
            DialPurpose::Keys { ticket, id, name } => self.on_key_response(now, ticket, id, name, response),
            DialPurpose::Link(to) => self.on_link_response(now, to, response),
            DialPurpose::Check(check) => match response {
                Ok(Response::Pong { from, incarnation }) => self.on_check_response(now, check, from, incarnation),
                Err(JoinError::Dial(DialError::Refused)) => {
                    self.checks.entry(check).and_modify(|check| check.connection_refused = true);
                }
                _ => {}
            },
        }

        self.flush(now);
    }

    /// Handles a peer's request over TCP and returns the response. The sender's address is in the request, since behind
    /// NAT it differs from that of the connection.
    pub fn request(&mut self, now: Instant, body: &[u8]) -> Bytes {
        let request = if body.len() > self.config.body_size_max {
            Err(OpenError::Truncated)
        } else {
            let is_deferred = self.defers_request(now, body);
            message::decode_request(&self.seal, body, is_deferred)
        };
        self.respond(now, request).encode(&mut self.seal)
    }

    pub(super) fn respond(&mut self, now: Instant, request: Result<IncomingRequest, OpenError>) -> OutgoingMessage {
        let IncomingRequest { number, is_unauthenticated, size, content } = match request {
            Ok(request) => request,
            Err(error) => return self.refuse_envelope(error),
        };

        let received = if matches!(content, RequestContent::Deferred) { 0 } else { size };
        let (response, deferral) = match content {
            RequestContent::Decoded(request, ..) if is_unauthenticated && matches!(*request, Request::Keys { .. }) => {
                (Response::Refused(JoinRefused::NeedsKey), None)
            }
            RequestContent::Decoded(request, origin, step) => self.dispatch_request(now, *request, origin, step),
            RequestContent::Deferred => (Response::Wait, None),
            RequestContent::Unreadable => (Response::Refused(JoinRefused::Unreadable), None),
        };
        self.flush(now);

        let protection = if is_unauthenticated { Protection::Configured } else { Protection::Encrypted };
        let payload = wire::write(&Numbered { number, content: &response });
        let mut message = OutgoingMessage::new(Kind::Response, protection, payload);
        self.counts.requests_refused += u64::from(matches!(response, Response::Refused(_)));
        match (&response, deferral) {
            (Response::State(state), _) if state.adds_list => message.add_list(state, self.table.list(now)),
            (Response::Refused(JoinRefused::Cluster { .. }), _) => message.add_trailer(&self.predecessors()),
            (_, Some(deferral)) => message.add_trailer(&(Vec::<Lineage>::new(), deferral)),
            _ => {}
        }

        self.charge(now, received, message.size());
        message
    }

    fn refuse_envelope(&mut self, error: OpenError) -> OutgoingMessage {
        self.counts.requests_refused += 1;
        let refused = match error {
            OpenError::Sealed => JoinRefused::NoKey,
            OpenError::Plain => JoinRefused::NeedsKey,
            OpenError::Key => JoinRefused::Key,
            _ => JoinRefused::Unreadable,
        };
        let payload = wire::write(&Numbered { number: 0, content: Response::Refused(refused) });
        OutgoingMessage::new(Kind::Response, Protection::Plain, payload)
    }

    fn dispatch_request(&mut self, now: Instant, request: Request, origin: RequestOrigin, step: JoinStep) -> Reply {
        let response = match request {
            _ if self.phase != Phase::Present => Response::Refused(JoinRefused::Leaving),
            Request::Join { name, state } => return self.handle_join(now, &name, state, origin, step),
            Request::PushPull { target, state } => self.handle_push_pull(now, target, state, origin),
            Request::PushPullByName { name, state } => self.handle_push_pull_by_name(now, &name, state, origin),
            // Never defer a link's poll: any response but `State` ends the link.
            Request::Link(from) if self.links.contains_key(&from) => Response::State(self.full_state()),
            Request::Link(_) => Response::Refused(JoinRefused::NotMe),
            Request::Ping { target, .. } | Request::Keys { target, .. }
                if target != self.meta.id || self.is_foreign(origin.lineage) =>
            {
                Response::Refused(JoinRefused::NotMe)
            }
            Request::Keys { by, order, dry_run, .. } => {
                Response::Keys(self.apply_key_operation(now, by, &order, dry_run))
            }
            Request::Ping { suspected, .. } => {
                self.symptoms.received(now);
                // foca refutes the suspicion, so the pong already carries a higher incarnation.
                if let Some((counter, incarnation)) = suspected
                    && counter == self.me().counter
                {
                    self.suspect(now, self.me(), incarnation);
                }
                Response::Pong { from: self.me(), incarnation: self.incarnation }
            }
        };
        (response, None)
    }

    fn handle_push_pull(&mut self, now: Instant, target: Uuid, state: PushPull, origin: RequestOrigin) -> Response {
        if let Some(refused) = self.pool_mismatch(&state) {
            return Response::Refused(refused);
        }
        if target != self.meta.id {
            return Response::Refused(JoinRefused::NotMe);
        }
        if !self.accepts_push_pull(&state, origin) {
            self.send_meta(state.from.address);
            return Response::Refused(JoinRefused::NotMe);
        }

        // A single row means that the sender only lacks this agent's metadata.
        let wants_all = state.rows.len() > 1;
        if self.is_joining() || (wants_all && self.defers_list(now)) {
            return Response::Wait;
        }
        self.merge_request(now, state);
        Response::State(if wants_all { self.full_state() } else { self.own_row_state() })
    }

    fn handle_push_pull_by_name(
        &mut self,
        now: Instant,
        name: &NodeName,
        state: PushPull,
        origin: RequestOrigin,
    ) -> Response {
        if let Some(refused) = self.pool_mismatch(&state) {
            return Response::Refused(refused);
        }
        let would_adopt = self.cluster.lineage.is_some() && origin.lineage.is_none();
        if folded(name) != folded(&self.meta.name) || would_adopt || !self.accepts_push_pull(&state, origin) {
            return Response::Refused(JoinRefused::NotMe);
        }
        if self.defers_list(now) {
            return Response::Wait;
        }
        self.merge_request(now, state);
        Response::State(self.full_state())
    }

    /// The refusal for a push/pull from another datacenter or with another label.
    pub(super) fn pool_mismatch(&self, state: &PushPull) -> Option<JoinRefused> {
        let PushPull { datacenter, label, .. } = state;
        // `ours` and `theirs` are from the point of view of the agent that is refused.
        if *datacenter != self.config.datacenter {
            return Some(JoinRefused::Datacenter { theirs: self.config.datacenter.clone(), ours: datacenter.clone() });
        }
        (*label != self.config.label)
            .then(|| JoinRefused::Label { theirs: self.config.label.clone(), ours: label.clone() })
    }

    /// Starts a push/pull with a random live member.
    pub(super) fn push_pull(&mut self, now: Instant) {
        let live: Vec<Identity> = self.table.live().map(|entry| entry.identity).collect();
        if let Some(identity) = live.get(self.rng.below(live.len() as u64) as usize) {
            self.push_pull_with(now, identity.id, identity.address, false);
        }
    }

    pub(super) fn push_pull_with(&mut self, now: Instant, target: Uuid, address: SocketAddr, is_retry: bool) {
        let request = Request::PushPull { target, state: self.full_state() };
        self.dial(now, address, DialPurpose::PushPull { target, address, is_retry }, request);
    }

    /// Starts a push/pull in which each side sends only its own row.
    pub(super) fn exchange_own_rows(&mut self, now: Instant, target: Uuid, address: SocketAddr) {
        let request = Request::PushPull { target, state: self.own_row_state() };
        self.dial(now, address, DialPurpose::PushPull { target, address, is_retry: false }, request);
    }

    pub(super) fn on_push_pull_response(&mut self, now: Instant, address: SocketAddr, is_retry: bool, state: PushPull) {
        if self.pool_mismatch(&state).is_some() {
            return;
        }
        if self.is_foreign(self.lineage_of(&state)) {
            if let Some(meta) = state.sender() {
                self.handle_meta(now, meta, true);
            }
            return;
        }

        let before = self.me();
        let target = state.from.id;
        self.merge(now, state, None);
        if self.me() != before && !is_retry {
            // The peer took this agent for dead. It should receive the new identity directly.
            self.push_pull_with(now, target, address, true);
        }
    }

    /// A push/pull message with only this agent's own row.
    pub(super) fn own_row_state(&self) -> PushPull {
        PushPull { events: Vec::new(), adds_list: false, ..self.full_state() }
    }

    /// A push/pull message with all members. It holds only this agent's row; the others are added when it is encoded.
    pub(super) fn full_state(&self) -> PushPull {
        let me = Row {
            identity: self.me(),
            incarnation: self.incarnation,
            state: WireState::Alive,
            left: false,
            pruned: false,
            down_ms: 0,
            meta: Some(self.meta.clone()),
        };
        let (event_clock, events) = self.events.state();
        PushPull {
            datacenter: self.config.datacenter.clone(),
            label: self.config.label.clone(),
            from: self.me(),
            rows: vec![me],
            event_clock,
            events,
            adds_list: true,
        }
    }

    /// [`Self::full_state`] as its receiver decodes it.
    pub(super) fn local_state(&self, now: Instant) -> PushPull {
        let mut state = PushPull { adds_list: false, ..self.full_state() };
        let entries = self.table.entries.values().filter(|entry| !self.is_excluded(&entry.identity));
        let meta = |id| self.table.meta(id).cloned();
        state.rows.extend(entries.map(|entry| Row { meta: meta(entry.identity.id), ..entry.to_row(now) }));
        state
    }

    fn on_fallback_response(
        &mut self,
        now: Instant,
        target: Identity,
        number: u8,
        response: Result<Response, JoinError>,
    ) {
        let is_pending = self.probing.unacked(&target) == Some(number);
        match response {
            Ok(Response::Pong { from, incarnation }) if from == target => {
                if !is_pending {
                    return;
                }
                self.probing.on_ack(number);
                self.symptoms.fell_back(now);
                self.mark_alive(now, target, incarnation);
                // foca knows nothing of TCP, and would suspect the member without an ack.
                let message = Message::Ack(number);
                self.pass_to_foca(now, Header { src: target, src_incarnation: incarnation, dst: self.me(), message });
            }
            // A later start of the same member.
            Ok(Response::Pong { from, incarnation }) if from.id == target.id => self.mark_alive(now, from, incarnation),
            // The host is up, but the member does not listen there: no need to wait for the end of the probe.
            Ok(Response::Refused(JoinRefused::NotMe | JoinRefused::Leaving))
            | Err(JoinError::Dial(DialError::Refused))
                if is_pending =>
            {
                self.probing.on_host_response(&target);
                self.suspect_unreachable(now, target);
                if matches!(response, Ok(Response::Refused(JoinRefused::NotMe))) {
                    self.push_pull_by_name(now, target.id);
                }
            }
            _ => {}
        }
    }

    /// Marks a member as alive after a response from that member itself.
    pub(super) fn mark_alive(&mut self, now: Instant, identity: Identity, incarnation: u16) {
        self.apply_update(now, MemberUpdate::new(identity, incarnation, State::Alive), true);
        self.update_suspicion(now, identity.id);
    }
}
