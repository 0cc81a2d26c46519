//! Caches the instances that a question selects from a large service, so that later answers only sample from them.

use crate::message::ExtendedError;
use lictor_catalog::Service;
use lictor_catalog::query::Candidate;
use lictor_catalog::query::order::Ranked as _;
use std::ops::Range;
use std::sync::Arc;

/// Maximum number of instances that an answer may sample if it is to use a `Pool`. The cost of sampling is quadratic.
pub(crate) const DRAWS_MAX: usize = 512;
/// Scale of weights in random sampling. A weight of 0 gets one ticket, so that its instance nearly always comes last.
const TICKETS_PER_WEIGHT: u64 = 1 << 24;

/// The cached instances of a question, from which each answer takes a weighted random sample.
#[derive(Debug)]
pub(crate) struct Pool {
    members: Vec<Member>,
    /// The size of each tier (a run of equally near members), the nearest first.
    tiers: Vec<usize>,
    /// Whether the name has the form `_<port>._tcp.<service>`.
    pub(crate) has_port_form: bool,
    pub(crate) remark: Option<ExtendedError>,
}

#[derive(Debug)]
pub(crate) struct Member {
    pub(crate) service: Arc<Service>,
    pub(crate) weight: u16,
    /// The random numbers that select this member. The range begins where that of the previous member ends.
    tickets: Range<u64>,
}

impl Pool {
    /// Builds a pool. Without `tiers`, weights are ignored and each instance has one ticket, so the first random number
    /// is the position of the first instance, as the reply cache expects.
    pub(crate) fn new(
        instances: &[Candidate<'_>],
        tiers: Option<Vec<usize>>,
        has_port_form: bool,
        remark: Option<ExtendedError>,
    ) -> Self {
        let mut end = 0;
        let members = Vec::from_iter(instances.iter().map(|instance| {
            let start = end;
            let weight = instance.weight();
            end += if tiers.is_some() { (u64::from(weight) * TICKETS_PER_WEIGHT).max(1) } else { 1 };
            Member { service: Arc::clone(instance.service()), weight, tickets: start..end }
        }));
        Self { members, tiers: tiers.unwrap_or_else(|| vec![instances.len()]), has_port_form, remark }
    }

    /// Yields each member once: tier by tier, and within a tier with a chance that is proportional to its tickets.
    pub(crate) fn draw(&self, rng: &mut impl FnMut(u64) -> u64) -> impl Iterator<Item = &Member> {
        let mut tiers = self.tiers.iter();
        let mut rest = self.members.as_slice();
        let mut lottery = Lottery::new(&[]);
        std::iter::from_fn(move || {
            while lottery.remaining == 0 {
                lottery = Lottery::new(rest.split_off(..*tiers.next()?)?);
            }
            lottery.take(rng(lottery.remaining))
        })
    }
}

/// Weighted sampling without replacement, among the equally near members of one tier.
struct Lottery<'a> {
    members: &'a [Member],
    /// The number of tickets of the members that have not been drawn.
    remaining: u64,
    /// The ticket ranges of the members that have been drawn, in ascending order.
    drawn: Vec<Range<u64>>,
}

impl<'a> Lottery<'a> {
    fn new(members: &'a [Member]) -> Self {
        let ends = members.first().zip(members.last());
        let remaining = ends.map_or(0, |(first, last)| last.tickets.end - first.tickets.start);
        Self { members, remaining, drawn: Vec::new() }
    }

    /// Takes the member that holds the `n`th of the remaining tickets.
    fn take(&mut self, n: u64) -> Option<&'a Member> {
        let mut ticket = self.members.first()?.tickets.start + n;
        let mut skipped = 0;
        while let Some(drawn) = self.drawn.get(skipped)
            && drawn.start <= ticket
        {
            ticket += drawn.end - drawn.start;
            skipped += 1;
        }
        let member = self.members.get(self.members.partition_point(|member| member.tickets.end <= ticket))?;
        self.drawn.insert(skipped, member.tickets.clone());
        self.remaining -= member.tickets.end - member.tickets.start;
        Some(member)
    }
}
