//! Keyring operations on all live members, in two phases: each member checks that it could apply the change, and only
//! if all can is it applied. So no member is left without a key that others encrypt with.

use super::core::Gossip;
use super::exchange::DialPurpose;
use super::keyring::{Key, KeyringError, KeyringOperation};
use super::output::{JoinError, Output};
use super::wire::{Request, Response};
use lictor_base::time::Instant;
use lictor_catalog::model::NodeName;
use std::net::SocketAddr;
use std::time::Duration;
use uuid::Uuid;

/// The tag of servers that know another datacenter. Only they change keys in all datacenters.
pub const FEDERATED_TAG: &str = "federated";
/// Maximum number of members that are asked at the same time.
const IN_FLIGHT_MAX: usize = 32;
/// How long a member that has agreed to a change waits for it, and refuses changes by others.
const RESERVATION_TTL: Duration = Duration::from_secs(10);

/// A member's response to a keyring operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyResponse {
    pub id: Uuid,
    pub name: NodeName,
    /// The member's gossip keys, the primary key first.
    pub keys: Result<Vec<Key>, KeyResponseError>,
}

/// Why a keyring operation failed at one member.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum KeyResponseError {
    #[error(transparent)]
    Refused(#[from] KeyringError),
    #[error(transparent)]
    Silent(JoinError),
}

/// A keyring operation in progress.
#[derive(Debug)]
pub(super) struct Rekeying {
    order: KeyringOperation,
    /// Whether this is the first phase, in which members only check the operation.
    dry_run: bool,
    since: Instant,
    /// Members that are still to be asked.
    waiting: Vec<(Uuid, NodeName, SocketAddr)>,
    in_flight: usize,
    responses: Vec<KeyResponse>,
}

impl Gossip {
    /// This member's keys, the primary one first.
    pub fn own_keys(&mut self) -> Vec<Key> {
        self.seal.keyring().keys()
    }

    /// Replaces this member's keys by the cluster's, unless one of those is invalid.
    pub fn adopt_keys(&mut self, keys: Vec<Key>) {
        if self.set_keys(&keys).is_ok() {
            self.out.push(Output::Rekeyed(keys));
        }
    }

    /// Runs a keyring operation on all live members. [`Output::Keys`] reports the result.
    pub fn rekey(&mut self, now: Instant, ticket: u64, order: KeyringOperation) {
        let dry_run = order != KeyringOperation::List;
        let is_change = |other: &Rekeying| other.order != KeyringOperation::List;
        if dry_run && (self.rekeying.values().any(is_change) || self.is_reserved(now, self.meta.id)) {
            return self.refuse_rekey(ticket, KeyringError::Busy);
        }
        self.start_rekey_phase(now, ticket, order, dry_run);
        self.flush(now);
    }

    /// A list of responses that so far holds only this agent's own.
    fn own_response(&self, keys: Result<Vec<Key>, KeyringError>) -> Vec<KeyResponse> {
        vec![KeyResponse { id: self.meta.id, name: self.meta.name.clone(), keys: keys.map_err(KeyResponseError::from) }]
    }

    fn refuse_rekey(&mut self, ticket: u64, why: KeyringError) {
        let responses = self.own_response(Err(why));
        self.out.push(Output::Keys { ticket, listed: false, told: responses });
    }

    fn start_rekey_phase(&mut self, now: Instant, ticket: u64, order: KeyringOperation, dry_run: bool) {
        let own = self.apply_key_operation(now, self.meta.id, &order, dry_run);
        let responses = self.own_response(own);
        let living = self.table.live().map(|entry| entry.identity);
        let named = living.map(|identity| {
            let name = self
                .table
                .metas
                .get(&identity.id)
                .map_or_else(|| identity.id.to_string().into(), |meta| meta.name.clone());
            (identity.id, name, identity.address)
        });
        let waiting = named.collect();
        self.rekeying.insert(ticket, Rekeying { order, dry_run, since: now, waiting, in_flight: 0, responses });
        self.continue_rekey(now, ticket);
    }

    /// Sends further requests. When all members have responded, starts the second phase or reports the result.
    fn continue_rekey(&mut self, now: Instant, ticket: u64) {
        let Some(mut rekeying) = self.rekeying.remove(&ticket) else { return };
        while rekeying.in_flight < IN_FLIGHT_MAX
            && let Some((id, name, address)) = rekeying.waiting.pop()
        {
            let by = self.meta.id;
            let order = rekeying.order.clone();
            let request = Request::Keys { target: id, by, order, dry_run: rekeying.dry_run };
            if self.dial(now, address, DialPurpose::Keys { ticket, id, name: name.clone() }, request) {
                rekeying.in_flight += 1;
            } else {
                rekeying.responses.push(KeyResponse {
                    id,
                    name,
                    keys: Err(KeyResponseError::Silent(JoinError::TooMany)),
                });
            }
        }

        if rekeying.in_flight > 0 {
            self.rekeying.insert(ticket, rekeying);
        } else if rekeying.dry_run && rekeying.responses.iter().all(|response| response.keys.is_ok()) {
            if now.since(rekeying.since) < RESERVATION_TTL / 2 {
                return self.start_rekey_phase(now, ticket, rekeying.order, false);
            }
            // The first reservations could expire before the second phase reaches their members.
            self.refuse_rekey(ticket, KeyringError::Late);
        } else {
            let listed = rekeying.order == KeyringOperation::List;
            self.out.push(Output::Keys { ticket, listed, told: rekeying.responses });
        }
    }

    /// Records a member's response, or its failure to respond.
    pub(super) fn on_key_response(
        &mut self,
        now: Instant,
        ticket: u64,
        id: Uuid,
        name: NodeName,
        response: Result<Response, JoinError>,
    ) {
        let Some(rekeying) = self.rekeying.get_mut(&ticket) else { return };
        rekeying.in_flight -= 1;
        let keys = match response {
            Ok(Response::Keys(keys)) => keys.map_err(KeyResponseError::from),
            Ok(Response::Refused(refused)) => Err(KeyResponseError::Silent(refused.into())),
            Ok(_) => Err(KeyResponseError::Silent(JoinError::Unreadable)),
            Err(error) => Err(KeyResponseError::Silent(error)),
        };
        rekeying.responses.push(KeyResponse { id, name, keys });
        self.continue_rekey(now, ticket);
    }

    /// Whether the keyring is reserved for a change by a member other than `by`.
    fn is_reserved(&self, now: Instant, by: Uuid) -> bool {
        self.key_reservation.is_some_and(|(to, until)| to != by && now < until)
    }

    /// Applies an operation that the member `by` requested to the local keyring, and returns the keys.
    pub(super) fn apply_key_operation(
        &mut self,
        now: Instant,
        by: Uuid,
        order: &KeyringOperation,
        dry_run: bool,
    ) -> Result<Vec<Key>, KeyringError> {
        let changes = *order != KeyringOperation::List;
        if changes && self.is_reserved(now, by) {
            return Err(KeyringError::Busy);
        }

        let is_federated = |meta: &super::wire::NodeMeta| meta.tags.contains_key(FEDERATED_TAG);
        if changes
            && dry_run
            && by != self.meta.id
            && is_federated(&self.meta)
            && !self.table.metas.get(&by).is_some_and(is_federated)
        {
            return Err(KeyringError::Federated);
        }

        let keyring = self.seal.keyring();
        keyring.apply(order, dry_run)?;
        let keys = keyring.keys();

        if changes {
            self.key_reservation = dry_run.then(|| (by, now + RESERVATION_TTL));
        }
        if changes && !dry_run {
            self.out.push(Output::Rekeyed(keys.clone()));
        }
        Ok(keys)
    }
}
