//! Requests and responses over TCP: push/pull and the fallback probe. The host opens the connections.

use super::budget::SHORT_LIST_BYTES;
use super::core::{Gossip, Phase};
use super::identity::{Identity, WireState};
use super::lineage::Lineage;
use super::merge::SLICE_ROWS;
use super::output::{DialError, JoinError, Output};
use super::seal::{Kind, OpenError, Seal};
use super::table::{Entry, MemberUpdate};
use super::timers::Task;
use super::wire::{
    self, Deferral, JoinKind, JoinRefused, JoinStep, Numbered, PushPull, Request, RequestOrigin, Response, Row,
};
use bytes::Bytes;
use foca::{Header, Message, State};
use lictor_base::time::Instant;
use lictor_catalog::model::{NodeName, folded};
use std::net::SocketAddr;
use std::time::Duration;
use uuid::Uuid;

/// A response, and for a join that must wait, its trailer.
pub(super) type Reply = (Response, Option<Deferral>);

/// What a dial is for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum DialPurpose {
    Join {
        ticket: u64,
        to: SocketAddr,
        tries: u32,
    },
    /// `is_retry` marks the second attempt, made if the first one gave this agent a new identity or reached another
    /// agent than intended.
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
    /// The ping of a dead member.
    Reconnect(Identity),
    /// A push/pull by name.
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
        // Keys never travel in plain text.
        let wrap = if matches!(request, Request::Keys { .. }) { Seal::wrap_encrypted } else { Seal::wrap };
        let kind =
            if let DialPurpose::Join { ticket, .. } = purpose { self.kind_of(ticket) } else { JoinKind::Remembered };
        // Skipped for the frequent probes, since finding the servers takes a pass over all members.
        let has_servers = !matches!(request, Request::Ping { .. } | Request::Keys { .. }) && self.has_servers();
        let origin = RequestOrigin { kind, lineage: self.cluster.lineage, has_servers };
        let mut payload = wire::write(&(Numbered { number, content: request }, origin));
        if let DialPurpose::Join { ticket, .. } = purpose {
            payload.extend(wire::write(&self.step_of(ticket, to)));
        }
        self.charge(now, 0, payload.len());
        let body = Bytes::from(wrap(&mut self.seal, Kind::Request, &payload));
        self.dials.insert(dial, PendingDial { purpose, number });
        self.timers.set(now + self.config.dial_timeout, Task::DialTimeout(dial));
        self.out.push(Output::Dial { to, dial, body });
        true
    }

    pub(super) fn dial_timed_out(&mut self, now: Instant, dial: u64) {
        self.answered(now, dial, Err(DialError::TimedOut));
    }

    /// Handles the response to an [`Output::Dial`], or its failure. An unknown dial, or one that timed out, is ignored.
    pub fn answered(&mut self, now: Instant, dial: u64, result: Result<Bytes, DialError>) {
        let Some(PendingDial { purpose, number }) = self.dials.remove(&dial) else { return };
        if self.phase != Phase::Present {
            return;
        }
        let response = match result {
            Ok(bytes) if bytes.len() > self.config.body_size_max => Err(JoinError::Unreadable),
            Ok(bytes) => {
                self.charge(now, bytes.len(), 0);
                Self::decode_response(&self.seal, number, &bytes)
            }
            Err(error) => Err(JoinError::Dial(error)),
        };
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

    /// The reply, the predecessors of the sender's cluster if that is not this agent's, and why a join must wait.
    pub(super) fn decode_response(
        seal: &Seal,
        number: u64,
        bytes: &[u8],
    ) -> Result<(Response, Vec<Lineage>, Option<Deferral>), JoinError> {
        match seal.open(Kind::Response, bytes) {
            Err(OpenError::Version(theirs)) => {
                return Err(JoinError::Refused(JoinRefused::Version { theirs, ours: super::seal::VERSION }));
            }
            Ok(payload) => {
                if let Some((response, predecessors, deferral)) = wire::read_with_trailers::<Response, _, _>(&payload)
                    && response.number == number
                {
                    return Ok((response.content, predecessors.unwrap_or_default(), deferral));
                }
            }
            Err(_) => {}
        }
        // A member that cannot unseal the request can only refuse it unsealed, and without its number. Nothing else is
        // accepted unsealed.
        match Seal::open_plain(Kind::Response, bytes).and_then(wire::read::<Numbered<Response>>) {
            Some(Numbered { content: Response::Refused(refused), .. })
                if matches!(refused, JoinRefused::Key | JoinRefused::NoKey | JoinRefused::NeedsKey) =>
            {
                Err(JoinError::Refused(refused))
            }
            _ => Err(JoinError::Unreadable),
        }
    }

    /// Handles a peer's request over TCP and returns the response. The sender's address is in the request, since behind
    /// NAT it differs from that of the connection.
    pub fn request(&mut self, now: Instant, body: &[u8]) -> Bytes {
        let opened = if body.len() > self.config.body_size_max {
            Err(OpenError::Truncated)
        } else {
            self.seal.open(Kind::Request, body)
        };
        let is_unauthenticated = self.seal.is_unauthenticated(Kind::Request, body);
        let (number, (response, deferral)) = match opened {
            Ok(payload) => self.handle_payload(now, &payload, is_unauthenticated),
            Err(error) => {
                self.counts.requests_refused += 1;
                let refused = match error {
                    OpenError::Sealed => JoinRefused::NoKey,
                    OpenError::Plain => JoinRefused::NeedsKey,
                    OpenError::Key => JoinRefused::Key,
                    _ => JoinRefused::Unreadable,
                };
                let payload = wire::write(&Numbered { number: 0, content: Response::Refused(refused) });
                return Bytes::from(self.seal.wrap_plain(Kind::Response, &payload));
            }
        };
        if matches!(response, Response::Refused(_)) {
            self.counts.requests_refused += 1;
        }
        self.flush(now);
        let wrap = if is_unauthenticated { Seal::wrap } else { Seal::wrap_encrypted };
        let is_foreign = matches!(response, Response::Refused(JoinRefused::Cluster { .. }));
        let mut payload = wire::write(&Numbered { number, content: response });
        if is_foreign {
            payload.extend(wire::write(&self.predecessors()));
        } else if let Some(deferral) = deferral {
            payload.extend(wire::write(&(Vec::<Lineage>::new(), deferral)));
        }
        self.charge(now, 0, payload.len());
        Bytes::from(wrap(&mut self.seal, Kind::Response, &payload))
    }

    /// Returns the number of the request with the response.
    fn handle_payload(&mut self, now: Instant, payload: &[u8], is_unauthenticated: bool) -> (u64, Reply) {
        // Only a list is this long, and even to refuse it would take decoding it.
        if payload.len() > SHORT_LIST_BYTES
            && let Some(Numbered { number, content: () }) = wire::read(payload)
            && self.budget.defers(now)
        {
            return (number, (Response::Wait, None));
        }
        let handled = match wire::read_with_trailers(payload) {
            Some((Numbered { number, content: Request::Keys { .. } }, ..)) if is_unauthenticated => {
                (number, (Response::Refused(JoinRefused::NeedsKey), None))
            }
            Some((Numbered { number, content }, origin, step)) => {
                (number, self.dispatch_request(now, content, origin, step))
            }
            None => (0, (Response::Refused(JoinRefused::Unreadable), None)),
        };
        self.charge(now, payload.len(), 0);
        handled
    }

    fn dispatch_request(
        &mut self,
        now: Instant,
        request: Request,
        origin: Option<RequestOrigin>,
        step: Option<JoinStep>,
    ) -> Reply {
        let response = match request {
            _ if self.phase != Phase::Present => Response::Refused(JoinRefused::Leaving),
            Request::Join { name, state } => return self.handle_join(now, &name, state, origin, step),
            Request::PushPull { target, state } => self.handle_push_pull(now, target, state, origin),
            Request::PushPullByName { name, state } => self.handle_push_pull_by_name(now, &name, state, origin),
            // Never deferred: any other response ends the link.
            Request::Link(from) if self.links.contains_key(&from) => Response::State(self.local_state(now)),
            Request::Link(_) => Response::Refused(JoinRefused::NotMe),
            Request::Ping { target, .. } | Request::Keys { target, .. }
                if target != self.meta.id || self.is_foreign(origin.and_then(|origin| origin.lineage)) =>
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

    fn handle_push_pull(
        &mut self,
        now: Instant,
        target: Uuid,
        state: PushPull,
        origin: Option<RequestOrigin>,
    ) -> Response {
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
        Response::State(if wants_all { self.local_state(now) } else { self.own_row_state(now) })
    }

    fn handle_push_pull_by_name(
        &mut self,
        now: Instant,
        name: &NodeName,
        state: PushPull,
        origin: Option<RequestOrigin>,
    ) -> Response {
        if let Some(refused) = self.pool_mismatch(&state) {
            return Response::Refused(refused);
        }
        let would_adopt = self.cluster.lineage.is_some() && origin.is_some_and(|origin| origin.lineage.is_none());
        if folded(name) != folded(&self.meta.name) || would_adopt || !self.accepts_push_pull(&state, origin) {
            return Response::Refused(JoinRefused::NotMe);
        }
        if self.defers_list(now) {
            return Response::Wait;
        }
        self.merge_request(now, state);
        Response::State(self.local_state(now))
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
        let request = Request::PushPull { target, state: self.local_state(now) };
        self.dial(now, address, DialPurpose::PushPull { target, address, is_retry }, request);
    }

    /// Starts a push/pull in which each side sends only its own row.
    pub(super) fn exchange_own_rows(&mut self, now: Instant, target: Uuid, address: SocketAddr) {
        let request = Request::PushPull { target, state: self.own_row_state(now) };
        self.dial(now, address, DialPurpose::PushPull { target, address, is_retry: false }, request);
    }

    /// Requests a member's metadata if gossip has not delivered it.
    pub(super) fn fetch_meta(&mut self, now: Instant, id: Uuid) {
        let Some(entry) = self.table.get(id).filter(|entry| entry.is_live()) else { return };
        if self.table.metas.contains_key(&id) {
            return;
        }
        let address = entry.identity.address;
        // In a small cluster, a full push/pull costs little more.
        if self.table.entries.len() <= SLICE_ROWS && self.budget.has_room(now) {
            self.push_pull_with(now, id, address, false);
        } else {
            self.exchange_own_rows(now, id, address);
        }
        let delay = Duration::from_secs(2);
        let at = now + delay + self.rng.span(delay);
        self.timers.set(at, Task::FetchMeta(id));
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

    /// The state of a push/pull with only this agent's own row.
    pub(super) fn own_row_state(&self, now: Instant) -> PushPull {
        let mut state = self.state_of(now, std::iter::empty());
        state.events.clear();
        state
    }

    /// The full local state for a push/pull, this agent's row first.
    pub(super) fn local_state(&self, now: Instant) -> PushPull {
        self.state_of(now, self.table.entries.values().filter(|entry| !self.is_excluded(&entry.identity)))
    }

    fn state_of<'a>(&self, now: Instant, others: impl Iterator<Item = &'a Entry>) -> PushPull {
        let me = Row {
            identity: self.me(),
            incarnation: self.incarnation,
            state: WireState::Alive,
            left: false,
            pruned: false,
            down_ms: 0,
            meta: Some(self.meta.clone()),
        };
        let others = others.map(|entry| Row {
            identity: entry.identity,
            incarnation: entry.incarnation,
            state: entry.state.into(),
            left: entry.has_left(),
            pruned: entry.pruned,
            down_ms: match entry.state {
                State::Down => u64::try_from(now.since(entry.since).as_millis()).unwrap_or(u64::MAX),
                State::Alive | State::Suspect => 0,
            },
            meta: self.table.metas.get(&entry.identity.id).cloned(),
        });
        let (event_clock, events) = self.events.state();
        PushPull {
            datacenter: self.config.datacenter.clone(),
            label: self.config.label.clone(),
            from: self.me(),
            rows: std::iter::once(me).chain(others).collect(),
            event_clock,
            events,
        }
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
