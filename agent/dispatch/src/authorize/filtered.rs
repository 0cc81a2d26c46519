//! Rows that may leave a server. Only this module creates [`Filtered`] values.
//!
//! The compiler does not enforce their use: `rpc::write_part` and `Submitted::Applied` accept unfiltered values too.

use bytes::Bytes;
use lictor_api::acl::Permissions;
use lictor_api::rpc;
use lictor_catalog::{Authorizer as _, Outcome, Refusal, Scope, Store};
use std::ops::Deref;

/// A value without the rows that its receiver may not see.
#[derive(Debug)]
pub(crate) struct Filtered<T>(T);

impl<T> Filtered<T> {
    pub(crate) fn into_inner(self) -> T {
        self.0
    }
}

impl<T> Deref for Filtered<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.0
    }
}

impl Filtered<Store> {
    pub(crate) fn rows(store: &Store, scope: &Scope, permissions: &Permissions) -> Self {
        Self::part(store.part_for(scope, permissions), permissions)
    }

    pub(crate) fn part(part: Store, permissions: &Permissions) -> Self {
        Self(if *permissions == Permissions::default() { part } else { part.seen_by(permissions) })
    }

    /// Rows that another server has filtered for the same token.
    pub(crate) const fn received(rows: Store) -> Self {
        Self(rows)
    }

    pub(crate) fn with_virtual_addresses(self, whole: &Store) -> Self {
        Self(self.0.with_virtual_addresses(whole))
    }

    pub(crate) fn without_reachability(self) -> Self {
        Self(self.0.without_reachability())
    }

    /// Encodes the rows. The result is empty if their fingerprint is `known`.
    pub(crate) fn encode(&self, known: Option<u64>) -> Bytes {
        rpc::write_part(&self.0, known)
    }
}

impl Filtered<Outcome> {
    pub(crate) fn outcome(mut outcome: Outcome, permissions: &Permissions) -> Self {
        match &mut outcome {
            Outcome::Txn(Ok(rows)) => {
                rows.retain(|row| row.is_seen(permissions));
                rows.iter_mut().for_each(|row| row.redact(permissions));
            }
            Outcome::Refused(Refusal::TooFewInstances { remaining, .. }) => {
                remaining.retain(|(service, _)| permissions.service_read(service));
            }
            // These hold no rows but those that the caller was permitted to write.
            Outcome::Txn(Err(_))
            | Outcome::Done
            | Outcome::Matched(_)
            | Outcome::Session(_)
            | Outcome::Made(_)
            | Outcome::Key(_)
            | Outcome::Refused(_)
            | Outcome::Acl(_) => {}
        }
        Self(outcome)
    }

    /// An outcome that the leader has filtered for the same token.
    pub(crate) const fn relayed(outcome: Outcome) -> Self {
        Self(outcome)
    }
}
