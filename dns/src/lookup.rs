//! Answers a question from the rows of its name: at once if that is cheap, or else after waiting for rows or a thread.

use crate::alias::PartialAnswer;
use crate::message::{Needs, Question, finish};
use crate::recursion::Recursion;
use crate::rows::{Key, Loaded};
use crate::settings::Settings;
use crate::slot::{self, RowVersion, Slot, SlotKey, Slots};
use crate::source::{Source, Unavailable};
use lictor_catalog::Store;
use lictor_catalog::store::Scope;

/// What the reply cache must know about a response.
#[derive(Clone, Copy, Default)]
pub(crate) struct Basis {
    /// Whether the response depends on the rows of other names or datacenters, and so cannot be cached.
    pub(crate) uses_other_rows: bool,
    /// Whether the service has no healthy instance, or the prepared query fails over. See [`Key::is_down`].
    pub(crate) is_down: bool,
}

/// The inputs of an answer, beside its question.
pub(crate) struct Lookup<'a, S> {
    pub(crate) key: &'a Key,
    pub(crate) settings: &'a Settings,
    pub(crate) source: &'a S,
}

/// The result of [`Lookup::fetch`].
pub(crate) struct Fetched<H> {
    rows: Result<Option<H>, Unavailable>,
    /// The source's [clock](Source::moment) just before the fetch began.
    began: u64,
}

impl<S: Source> Lookup<'_, S> {
    /// Writes the reply, or returns what it must wait for. With `slots`, a large answer waits for a blocking thread.
    pub(crate) fn respond(
        &self,
        question: &mut Question,
        slots: Option<&Slots>,
        basis: &mut Basis,
        rng: &mut impl FnMut(u64) -> u64,
        out: &mut Vec<u8>,
    ) -> Result<(), Needs> {
        let Self { key, settings, source } = *self;
        let needs = |what: fn(Scope) -> Needs| Err(what(key.scope.clone()));
        let mut rows = match key.load_named(source) {
            Ok(Loaded::Rows(rows)) => rows,
            Ok(Loaded::Missing) => return needs(Needs::Part),
            Ok(Loaded::UnknownDatacenter) => return Ok(self.finish(question, Ok(()), rng, out)?),
            Err(unavailable) => return Ok(self.finish(question, Err(unavailable), rng, out)?),
        };

        let is_large = slots.is_some() && self.is_large(&rows);
        if let Some(slots) = slots {
            self.assign_slots(question, slots, &rows, is_large);
        }
        if is_large && question.scope_slot.as_ref().is_none_or(|slot| slot.is_down.get().is_none()) {
            return needs(Needs::Thread);
        }

        basis.is_down = self.is_down(question, &rows);
        let failover = (basis.is_down && key.may_fail_over()).then(|| key.load_failover(source, settings));
        match failover {
            Some(Loaded::Missing) => return needs(Needs::Part),
            Some(Loaded::Rows(remote)) => {
                basis.uses_other_rows = true;
                if slots.is_some() && self.is_large(&remote) {
                    return needs(Needs::Thread);
                }
                question.slot = None;
                rows = remote;
            }
            _ if is_large && !question.slot.as_deref().is_some_and(Slot::has_answer) => return needs(Needs::Thread),
            Some(Loaded::UnknownDatacenter) | None => {}
        }

        self.record(question, &rows, basis.is_down);
        let mut partial = self.answer(question, &rows, slots.is_some(), rng);
        if !partial.is_complete() {
            basis.uses_other_rows = true;
            partial.load(source);
        }
        let is_complete = partial.is_complete();
        let PartialAnswer { answer, stale, has_large_alias, .. } = partial;
        question.stale = stale;
        // The partial answer is discarded: `resolve` builds it again, and waits for its aliases.
        if !is_complete {
            return needs(if has_large_alias { Needs::Thread } else { Needs::Part });
        }
        Ok(question.write_or_recurse(answer, settings, out)?)
    }

    /// Waits for the rows of the name itself.
    pub(crate) async fn fetch(&self) -> Fetched<S::Held> {
        let began = self.source.moment();
        Fetched { rows: self.key.fetch_named(self.source).await, began }
    }

    /// The fetched rows, if their answer is large.
    pub(crate) fn large_rows<'a>(&self, fetched: &'a Fetched<S::Held>) -> Option<&'a S::Held> {
        fetched.rows.as_ref().ok()?.as_ref().filter(|rows| self.is_large(rows))
    }

    /// Fetches the rows of a failover and of the names that the rows point to, and writes the reply. Additional records are
    /// waited for until `additionals_timeout` completes.
    pub(crate) async fn resolve(
        &self,
        question: &mut Question,
        fetched: Fetched<S::Held>,
        additionals_timeout: impl Future,
        rng: &mut impl FnMut(u64) -> u64,
        out: &mut Vec<u8>,
    ) -> Result<(), Recursion> {
        let Self { key, settings, source } = *self;
        let slot = question.slot.take();
        let mut rows = match fetched.rows {
            Ok(Some(rows)) => rows,
            Ok(None) => return self.finish(question, Ok(()), rng, out),
            Err(unavailable) => return self.finish(question, Err(unavailable), rng, out),
        };

        // The rows may have changed while the question waited.
        let version = RowVersion { version: self.version(&rows), loaded: fetched.began };
        let arrival = question.arrival;
        question.slot = slot.filter(|slot| slot.accepts(version, arrival));
        question.scope_slot.take_if(|slot| !slot.accepts(version, arrival));

        let is_down = self.is_down(question, &rows);
        if is_down && key.may_fail_over() {
            match key.fetch_failover(source, settings, &rows).await {
                Ok(Some(remote)) => {
                    question.slot = None;
                    rows = remote;
                }
                Ok(None) => {}
                Err(unavailable) => return self.finish(question, Err(unavailable), rng, out),
            }
        }

        self.record(question, &rows, is_down);
        let mut partial = self.answer(question, &rows, false, rng);
        if let Err(unavailable) = partial.fetch(source, additionals_timeout).await {
            return self.finish(question, Err(unavailable), rng, out);
        }
        let PartialAnswer { answer, stale, .. } = partial;
        question.stale = stale;
        question.write_or_recurse(answer, settings, out)
    }

    fn is_large(&self, rows: &S::Held) -> bool {
        self.key.visible(self.source, rows).is_large(&self.key.scope)
    }

    /// The version of `rows` for the answer cache; `None` for rows of another datacenter.
    fn version(&self, rows: &S::Held) -> Option<u64> {
        if self.key.datacenter.is_some() { None } else { self.source.scope_version(rows, &self.key.scope) }
    }

    pub(crate) fn assign_slots(&self, question: &mut Question, slots: &Slots, rows: &S::Held, is_large: bool) {
        let Self { key, settings, source } = *self;
        // Cache a prepared query only if it is large: it has no `Pool`, and counting its instances renders it again.
        if (key.may_fail_over() && !is_large)
            || !key.visible(source, rows).has_instances(&key.scope, slot::INSTANCES_MIN)
        {
            return;
        }

        question.arrival = source.moment();
        let version = self.version(rows);
        question.slot =
            slots.get(SlotKey::Question(question.query.clone(), question.answers_max(settings)), version, is_large);
        question.scope_slot = slots.get(SlotKey::Scope(key.datacenter.clone(), key.scope.clone()), version, is_large);
    }

    fn is_down(&self, question: &Question, rows: &S::Held) -> bool {
        let examine = || self.key.is_down(self.source, rows);
        question.scope_slot.as_ref().map_or_else(examine, |slot| *slot.is_down.get_or_init(examine))
    }

    /// Records whether the rows are stale, and reports the look-up to the source.
    fn record(&self, question: &mut Question, rows: &S::Held, is_down: bool) {
        question.stale = question.stale || self.source.is_stale(rows);
        if let Some(client) = question.client.address {
            self.key.report_lookup(self.source, client, is_down);
        }
    }

    fn answer<'q>(
        &'q self,
        question: &'q Question,
        rows: &S::Held,
        defers_large: bool,
        rng: &mut impl FnMut(u64) -> u64,
    ) -> PartialAnswer<'q> {
        let Self { key, settings, source } = *self;
        let origin = key.row_origin(source, rows);
        PartialAnswer::new(question, key.visible(source, rows), origin, settings, source.now_unix(), defers_large, rng)
    }

    /// Writes the reply without rows: a negative one, or a failure.
    fn finish(
        &self,
        question: &Question,
        fetched: Result<(), Unavailable>,
        rng: &mut impl FnMut(u64) -> u64,
        out: &mut Vec<u8>,
    ) -> Result<(), Recursion> {
        let empty = Store::default();
        finish(question, fetched.map(|()| &empty), self.settings, self.source.now_unix(), rng, out)
    }
}

impl Question {
    /// The key of the rows of `scope`, in the datacenter that the question names.
    pub(crate) fn key(&self, scope: Scope) -> Key {
        Key { datacenter: self.asked.key(self.query.query_type()).and_then(|key| key.datacenter), scope }
    }
}
