//! The read that begins a full sync: it replaces the copy of the catalog's rows.

use super::remote::RemoteState;
use super::twin::Overwrite;
use super::{AntiEntropy, FetchResult, SyncEffect, SyncError, SyncTicket, Unit};
use crate::state::{Key, Local};
use lictor_base::backoff::stretch;
use lictor_base::rng::Rng;
use lictor_base::time::Instant;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

const FULL_SYNC_INTERVAL: Duration = Duration::from_secs(60);
/// How often an agent that cannot read its rows writes them again.
const UNSEEN_REWRITE_INTERVAL: Duration = Duration::from_secs(300);

impl AntiEntropy {
    /// Whether this is the read that is under way, and not an abandoned one.
    pub fn awaits(&self, ticket: SyncTicket) -> bool {
        self.fetch.is_some_and(|(awaited, _)| awaited == ticket)
    }

    /// Whether the catalog has yet to be read since the start, a refusal or [`AntiEntropy::resync`].
    pub const fn needs_read(&self) -> bool {
        self.needs_read
    }

    /// Takes the rows of this node, or the reason why they could not be read.
    pub fn fetched(
        &mut self,
        now: Instant,
        ticket: SyncTicket,
        result: Result<FetchResult, SyncError>,
        local: &mut Local,
        rng: &mut Rng,
        effects: &mut Vec<SyncEffect>,
    ) {
        if !self.awaits(ticket) {
            return;
        }

        self.fetch = None;
        let applied_during_fetch = std::mem::take(&mut self.applied_during_fetch);
        match result {
            Ok(fetched) => {
                let trusts_writes = now < self.trust_writes_until
                    && self.remote.as_ref().is_some_and(|remote| self.is_node_hidden(remote));
                let remote = match fetched {
                    // The token cannot read the node, so the empty result says nothing about the agent's writes.
                    FetchResult::Rows(store) if trusts_writes && store.node(&local.node().name).is_none() => {
                        self.remote.take().unwrap_or_default()
                    }
                    FetchResult::Rows(store) => {
                        self.fingerprint = if applied_during_fetch.is_empty() { store.fingerprint() } else { None };
                        self.trust_writes_until = now + UNSEEN_REWRITE_INTERVAL;
                        let mut remote = RemoteState::read(&store, &local.node().name);
                        for command in applied_during_fetch {
                            remote.apply(command);
                        }
                        remote
                    }
                    FetchResult::Unchanged => self.remote.take().unwrap_or_default(),
                };

                // Only a changed row suggests a duplicate agent: the same row may mean that our write failed.
                let is_new = self.remote.as_ref().is_some_and(|former| former.node != remote.node);
                let listed = if is_new { remote.node.as_deref() } else { None };
                self.overwrite = Overwrite::after_read(self.overwrite.take(), local.node(), listed, now);

                self.replace_remote(remote, local);
                self.needs_read = false;
                self.denied.clear();
                for refusal in self.refusals.values_mut() {
                    refusal.has_recurred = false;
                }
                self.failures.rotate();
                let interval = FULL_SYNC_INTERVAL * stretch(self.members);
                self.schedule_full_sync(now + interval + rng.span(interval));
            }
            Err(error) => {
                let message = format!("anti-entropy could not read the catalog: {error}");
                effects.extend(self.failures.record(now, message).map(SyncEffect::Warn));
                self.retry_unanswered(now, rng);
            }
        }

        self.advance(now, local, rng, effects);
    }

    /// Whether the agent can neither write nor see its node, which may exist all the same. It then writes its services
    /// with their own tokens, and trusts those writes instead of its empty reads.
    pub(super) fn is_node_hidden(&self, remote: &RemoteState) -> bool {
        remote.node.is_none() && self.denied.contains_key(&Unit::Node)
    }

    /// A fresh read replaces the believed state, and everything is compared with it.
    fn replace_remote(&mut self, mut fresh: RemoteState, local: &mut Local) {
        for (key, remote_row) in fresh.services.iter().filter(|(key, _)| !fresh.unconfirmed_services.contains_key(*key))
        {
            local.adopt_tags(key, &remote_row.tags);
        }
        if let Some(former) = &self.remote {
            for key in former.unconfirmed_services.keys().filter(|key| !fresh.services.contains_key(*key)) {
                local.drop_added_tags(key);
            }
            fresh.keep_unconfirmed(former);
        }

        let keys = local.services.keys().chain(fresh.services.keys()).cloned();
        let of_checks = fresh.checks.keys().map(|(service, _)| Arc::clone(service));
        let keys: BTreeSet<Key> = keys.chain(of_checks).chain([Key::from("")]).collect();
        self.remote = Some(fresh);
        self.mark_dirty(keys, local);
        self.dirty.extend([Unit::Node, Unit::Coordinate]);
    }
}
