//! Completes answers in which an address is another name in the domain.
//!
//! Stub resolvers do not follow a CNAME, so the response must include its addresses (RFC 1034 §4.3.2). A partial store
//! covers one name only; the rows of each further name come from the [`Source`].

use crate::answer::{Answer, Context};
use crate::message::Question;
use crate::rows::{Key, Loaded, RowOrigin};
use crate::settings::Settings;
use crate::source::{Source, Unavailable};
use crate::trim::points_to;
use crate::visible::VisibleRows;
use futures_util::future::{Either, join_all, select};
use hickory_proto::op::ResponseCode;
use hickory_proto::rr::{Name, RData, RecordType};
use std::cell::RefCell;
use std::collections::HashMap;
use std::pin::pin;

/// Maximum number of names that are fetched for one response. Further SRV targets get their addresses in later responses.
const FETCHES_MAX: usize = 64;

/// A name in the domain that an answer points to.
pub(crate) struct Alias {
    pub(crate) target: Name,
    pub(crate) key: Key,
    pub(crate) ttl: u32,
    /// Number of CNAMEs that lead to it.
    pub(crate) depth: u8,
}

/// Where the records of an alias belong.
#[derive(Clone, Copy, PartialEq)]
enum Section {
    Answer,
    Additional,
}

/// An answer, and the aliases in it that are not resolved yet.
pub(crate) struct PartialAnswer<'a> {
    question: &'a Question,
    settings: &'a Settings,
    now_unix: u32,
    aliases: Vec<(Alias, Section)>,
    pub(crate) answer: Answer,
    /// Whether any of its rows may be out of date.
    pub(crate) stale: bool,
    /// Whether aliases with large answers stay unresolved, so that they do not block the calling thread.
    defers_large: bool,
    /// Whether an alias was left unresolved because its answer is large.
    pub(crate) has_large_alias: bool,
}

impl<'a> PartialAnswer<'a> {
    pub(crate) fn new(
        question: &'a Question,
        rows: VisibleRows<'_>,
        row_origin: RowOrigin<'_>,
        settings: &'a Settings,
        now_unix: u32,
        defers_large: bool,
        rng: &mut impl FnMut(u64) -> u64,
    ) -> Self {
        let aliases = RefCell::default();
        let slot = question.slot.as_deref();
        let pool = slot.map(|slot| &slot.pool);
        let context =
            Context { row_origin, pool, defers_large, ..question.context(rows, settings, now_unix, &aliases) };

        let cached = slot.and_then(|slot| slot.negative.get()).cloned();
        let mut answer = cached.unwrap_or_else(|| context.answer(&question.asked, rng));
        if row_origin.is_incomplete {
            answer.forbid_caching();
        }
        if let Some(slot) = slot
            && answer.answers.is_empty()
        {
            slot.negative.get_or_init(|| answer.clone());
        }

        let aliases = locate(aliases.into_inner(), &answer);
        Self {
            question,
            settings,
            now_unix,
            aliases,
            answer,
            stale: question.stale,
            defers_large,
            has_large_alias: false,
        }
    }

    pub(crate) const fn is_complete(&self) -> bool {
        self.aliases.is_empty()
    }

    /// Resolves the aliases whose rows are available without waiting.
    pub(crate) fn load<S: Source>(&mut self, source: &S) {
        let mut missing = Vec::new();
        while !self.is_complete() {
            for (alias, section) in std::mem::take(&mut self.aliases) {
                let named = alias.key.load_named(source).unwrap_or(Loaded::Missing);
                // Test the size first: deciding whether a prepared query fails over also visits all its instances.
                let named = self.defer_large(&alias.key, source, named);
                match self.defer_large(&alias.key, source, alias.key.fail_over(source, self.settings, named)) {
                    Loaded::Rows(rows) => self.resolve(&alias, section, source, Some(rows)),
                    Loaded::UnknownDatacenter => {}
                    Loaded::Missing => missing.push((alias, section)),
                }
            }
        }
        self.aliases = missing;
    }

    /// Treats rows with a large answer as missing, if such answers are deferred.
    fn defer_large<S: Source>(&mut self, key: &Key, source: &S, loaded: Loaded<S::Held>) -> Loaded<S::Held> {
        let is_large = |rows| key.visible(source, rows).is_large(&key.scope);
        if self.defers_large && matches!(&loaded, Loaded::Rows(rows) if is_large(rows)) {
            self.has_large_alias = true;
            return Loaded::Missing;
        }
        loaded
    }

    /// Resolves all aliases. Fails if the answer section would end in a bare CNAME, which clients take for "no address".
    /// Additional records are optional, and are left out once `timeout` completes.
    pub(crate) async fn fetch<S: Source>(&mut self, source: &S, timeout: impl Future) -> Result<(), Unavailable> {
        if self.aliases.iter().any(|(_, section)| *section == Section::Answer) {
            return self.fetch_all(source).await;
        }
        match select(pin!(self.fetch_all(source)), pin!(timeout)).await {
            Either::Left((result, _)) => result,
            Either::Right(_) => Ok(()),
        }
    }

    async fn fetch_all<S: Source>(&mut self, source: &S) -> Result<(), Unavailable> {
        let mut budget = FETCHES_MAX;
        loop {
            self.load(source);
            let aliases: Vec<_> = self.aliases.drain(..).take(budget).collect();
            if aliases.is_empty() {
                return Ok(());
            }
            budget -= aliases.len();
            let fetches: Vec<_> = aliases.iter().map(|(alias, _)| alias.key.fetch(source, self.settings)).collect();
            let fetched = join_all(fetches).await;
            for (rows, (alias, section)) in fetched.into_iter().zip(aliases) {
                match rows {
                    Ok(rows) => self.resolve(&alias, section, source, rows),
                    Err(Unavailable) if section == Section::Answer => return Err(Unavailable),
                    Err(Unavailable) => self.remove_target(&alias.target)?,
                }
            }
        }
    }

    /// Removes the SRV records of a target that does not resolve now. Fails if they were the only ones.
    fn remove_target(&mut self, target: &Name) -> Result<(), Unavailable> {
        let Answer { answers, additionals, .. } = &mut self.answer;
        let cnames = additionals.iter().filter(|record| points_to(&record.data) == Some(target));
        let names = Vec::from_iter(cnames.map(|record| &record.name).chain([target]));
        answers.retain(|record| !matches!(&record.data, RData::SRV(srv) if names.contains(&&srv.target)));
        if answers.is_empty() { Err(Unavailable) } else { Ok(()) }
    }

    fn resolve<S: Source>(&mut self, alias: &Alias, section: Section, source: &S, rows: Option<S::Held>) {
        // Rows that do not cover the alias would yield the same alias again, forever.
        let Some(rows) = &rows.filter(|rows| alias.key.visible(source, rows).covers(&alias.key.scope)) else { return };
        self.stale = self.stale || source.is_stale(rows);
        let nested = RefCell::default();
        let context = self.question.context(alias.key.visible(source, rows), self.settings, self.now_unix, &nested);
        let row_origin = alias.key.row_origin(source, rows);
        let context = Context { depth: alias.depth, row_origin, defers_large: self.defers_large, ..context };
        let records = context.follow(&alias.target, if source.is_incomplete(rows) { 0 } else { alias.ttl });
        let is_used = |alias: &Alias| records.iter().any(|record| points_to(&record.data) == Some(&alias.target));
        self.aliases.extend(nested.take().into_iter().filter(is_used).map(|alias| (alias, section)));
        let has_address = || !Context { query_type: RecordType::ANY, ..context }.follow(&alias.target, 0).is_empty();
        match section {
            Section::Answer if records.is_empty() && source.is_incomplete(rows) && !has_address() => {
                self.answer = Answer::empty(ResponseCode::ServFail, false);
            }
            Section::Answer => self.answer.answers.extend(records),
            Section::Additional => self.answer.additionals.extend(records),
        }
    }
}

/// Pairs each alias that the answer refers to with its section, once for each name.
fn locate(aliases: Vec<Alias>, answer: &Answer) -> Vec<(Alias, Section)> {
    if aliases.is_empty() {
        return Vec::new();
    }
    let records = answer.answers.iter().chain(&answer.authorities).chain(&answer.additionals);
    let mut sections: HashMap<&Name, Section> =
        records.filter_map(|record| Some((points_to(&record.data)?, Section::Additional))).collect();
    for record in &answer.answers {
        if let RData::CNAME(target) = &record.data {
            sections.insert(&target.0, Section::Answer);
        }
    }
    aliases.into_iter().filter_map(|alias| sections.remove(&alias.target).map(|section| (alias, section))).collect()
}
