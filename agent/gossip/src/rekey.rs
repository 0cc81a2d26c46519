//! Keyring operations on all live members, in two phases: each member checks that it could apply the change, and only
//! if all can is it applied. So no member is left without a key that others encrypt with.

use super::core::Gossip;
use super::exchange::Errand;
use super::keyring::{Key, KeyOrder, KeyRefused};
use super::output::{JoinError, Output};
use super::wire::{Ask, Reply};
use lictor_base::time::Instant;
use lictor_catalog::model::NodeName;
use std::net::SocketAddr;
use std::time::Duration;
use uuid::Uuid;

/// The tag of servers that know another datacenter. Only they change keys in all datacenters.
#[doc(hidden)]
pub const FEDERATED_TAG: &str = "federated";
/// Maximum number of members that are asked at the same time.
const ASKED_MAX: usize = 32;
/// How long a member that has agreed to a change waits for it, and refuses changes by others.
const PROMISED: Duration = Duration::from_secs(10);

/// A member's response to a keyring operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeysTold {
    pub id: Uuid,
    pub name: NodeName,
    /// Its keys, the primary key first.
    pub keys: Result<Vec<Key>, NoKeys>,
}

/// Why a keyring operation failed at one member.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NoKeys {
    #[error(transparent)]
    Refused(#[from] KeyRefused),
    #[error(transparent)]
    Silent(JoinError),
    #[error("it does not understand: its release cannot change keys while it runs, so upgrade it")]
    Old,
}

/// A keyring operation in progress.
#[derive(Debug)]
pub(super) struct Rekeying {
    order: KeyOrder,
    /// Whether this is the first phase, in which members only check the operation.
    trial: bool,
    since: Instant,
    /// Members that are still to be asked.
    waiting: Vec<(Uuid, NodeName, SocketAddr)>,
    asked: usize,
    told: Vec<KeysTold>,
}

impl Gossip {
    /// Runs a keyring operation on all live members. [`Output::Keys`] reports the result.
    pub fn rekey(&mut self, now: Instant, ticket: u64, order: KeyOrder) {
        let trial = order != KeyOrder::List;
        let under_way = |other: &Rekeying| other.order != KeyOrder::List;
        if trial && (self.rekeying.values().any(under_way) || self.is_promised(now, self.card.id)) {
            return self.refuse_to_rekey(ticket, KeyRefused::Busy);
        }
        self.begin_to_rekey(now, ticket, order, trial);
        self.flush(now);
    }

    /// This agent's own response, as the first in the list.
    fn own_word(&self, keys: Result<Vec<Key>, KeyRefused>) -> Vec<KeysTold> {
        vec![KeysTold { id: self.card.id, name: self.card.name.clone(), keys: keys.map_err(NoKeys::from) }]
    }

    fn refuse_to_rekey(&mut self, ticket: u64, why: KeyRefused) {
        let told = self.own_word(Err(why));
        self.out.push(Output::Keys { ticket, listed: false, told });
    }

    fn begin_to_rekey(&mut self, now: Instant, ticket: u64, order: KeyOrder, trial: bool) {
        let own = self.obey(now, self.card.id, &order, trial);
        let told = self.own_word(own);
        let living = self.table.live().map(|entry| entry.who);
        let named = living.map(|who| {
            let name =
                self.table.cards.get(&who.id).map_or_else(|| who.id.to_string().into(), |card| card.name.clone());
            (who.id, name, who.address)
        });
        let waiting = named.collect();
        self.rekeying.insert(ticket, Rekeying { order, trial, since: now, waiting, asked: 0, told });
        self.rekey_on(now, ticket);
    }

    /// Sends further requests. When all members have responded, starts the second phase or reports the result.
    fn rekey_on(&mut self, now: Instant, ticket: u64) {
        let Some(mut rekeying) = self.rekeying.remove(&ticket) else { return };
        while rekeying.asked < ASKED_MAX
            && let Some((id, name, address)) = rekeying.waiting.pop()
        {
            let by = self.card.id;
            let order = rekeying.order.clone();
            let ask = Ask::Keys { target: id, by, order, trial: rekeying.trial };
            if self.dial(now, address, Errand::Keys { ticket, id, name: name.clone() }, ask) {
                rekeying.asked += 1;
            } else {
                rekeying.told.push(KeysTold { id, name, keys: Err(NoKeys::Silent(JoinError::TooMany)) });
            }
        }
        if rekeying.asked > 0 {
            self.rekeying.insert(ticket, rekeying);
        } else if rekeying.trial && rekeying.told.iter().all(|told| told.keys.is_ok()) {
            if now.since(rekeying.since) < PROMISED / 2 {
                return self.begin_to_rekey(now, ticket, rekeying.order, false);
            }
            // The first reservations could expire before the second phase reaches their members.
            self.refuse_to_rekey(ticket, KeyRefused::Late);
        } else {
            let listed = rekeying.order == KeyOrder::List;
            self.out.push(Output::Keys { ticket, listed, told: rekeying.told });
        }
    }

    /// Records a member's response, or its failure to respond.
    pub(super) fn keys_told(
        &mut self,
        now: Instant,
        ticket: u64,
        id: Uuid,
        name: NodeName,
        reply: Result<Reply, JoinError>,
    ) {
        let Some(rekeying) = self.rekeying.get_mut(&ticket) else { return };
        rekeying.asked -= 1;
        let keys = match reply {
            Ok(Reply::Keys(keys)) => keys.map_err(NoKeys::from),
            Ok(Reply::Refused(refused)) => Err(NoKeys::Silent(refused.into())),
            Ok(_) => Err(NoKeys::Silent(JoinError::Unreadable)),
            Err(JoinError::Unreadable) => Err(NoKeys::Old),
            Err(error) => Err(NoKeys::Silent(error)),
        };
        rekeying.told.push(KeysTold { id, name, keys });
        self.rekey_on(now, ticket);
    }

    /// Whether the keyring is reserved for a change by a member other than `by`.
    fn is_promised(&self, now: Instant, by: Uuid) -> bool {
        self.promised.is_some_and(|(to, until)| to != by && now < until)
    }

    /// Applies an operation that the member `by` requested to the local keyring, and returns the keys.
    pub(super) fn obey(
        &mut self,
        now: Instant,
        by: Uuid,
        order: &KeyOrder,
        trial: bool,
    ) -> Result<Vec<Key>, KeyRefused> {
        let changes = *order != KeyOrder::List;
        if changes && self.is_promised(now, by) {
            return Err(KeyRefused::Busy);
        }
        let is_federated = |card: &super::wire::Card| card.tags.contains_key(FEDERATED_TAG);
        if changes
            && trial
            && by != self.card.id
            && is_federated(&self.card)
            && !self.table.cards.get(&by).is_some_and(is_federated)
        {
            return Err(KeyRefused::Federated);
        }
        let ring = self.seal.keyring();
        ring.obey(order, trial)?;
        let keys = ring.keys();
        if changes {
            self.promised = trial.then(|| (by, now + PROMISED));
        }
        if changes && !trial {
            self.out.push(Output::Rekeyed(keys.clone()));
        }
        Ok(keys)
    }
}
