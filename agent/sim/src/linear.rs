//! Checks whether a history of a map of registers is linearizable (Herlihy & Wing 1990). A pure function from
//! operations to a verdict.
//!
//! A map is linearizable exactly when each of its keys is (Herlihy & Wing's locality), so keys are checked one by one.
//! For one key this is the search of Wing & Gong (1993) with Lowe's memoization and just-in-time linearization
//! ("Testing for linearizability", 2017). It goes from response to response, and keeps every possible *configuration*:
//! the value of the register, and which of the pending operations have already taken effect. Only a response forces an
//! effect. When a response leaves no configuration, it is the one that cannot be explained.
//!
//! Every value is written once. Therefore a write of unknown outcome whose value was read did happen, before that read
//! was answered. A write whose value was never read can only explain why a compare-and-set did not match, or, if it is
//! a delete, why nothing was found. It is tried only there, and operations of equal effect are tried in the order in
//! which they began, since the first can do everything that a later one can. So they cost little, however many there
//! are.
//!
//! A history that could not be searched to the end never passes.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

/// Maximum number of configurations examined for one key before the search is given up.
const EXAMINED_MAX: usize = 3_000_000;
/// Maximum number of concurrent operations on one key. Each needs a bit in `Configuration::done`.
const PENDING_MAX: usize = u128::BITS as usize;
/// Maximum number of operations in the report of a violation.
const SHOWN_MAX: usize = 24;

/// An operation of a client on one register. Operations that certainly did not happen are left out.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Operation {
    pub key: String,
    /// When it was sent, on one clock for the whole history, in any unit.
    pub begun: u64,
    /// When it was answered. `None`: the outcome is unknown; it took effect at any time after `begun`, or never.
    pub ended: Option<u64>,
    pub action: Action,
}

/// The request and its response. No two writes to a key may have the same value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    Put(String),
    Delete,
    /// Writes `value` if the register holds `expect` (`None`: nothing). `matched` is `None` if the response is unknown.
    Cas {
        expect: Option<String>,
        value: String,
        matched: Option<bool>,
    },
    Read(Option<String>),
}

/// Why a history is not known to be linearizable.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Violation {
    #[error("{0}")]
    Unexplained(Window),
    #[error(
        "two operations write {value:?} to the key {key:?}: without a value of its own for each write nothing is told apart"
    )]
    Repeated { key: String, value: String },
    #[error(
        "gave up on the key {key:?}, at operation {at}, with {configurations} configurations looked at: nothing is known of \
         this history; record it with fewer clients on a key, or for a shorter time"
    )]
    GaveUp { key: String, at: usize, configurations: usize },
}

/// The part of one key's history in which a response cannot be explained.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Window {
    pub key: String,
    /// The position, in the history, of the operation whose answer no order explains.
    pub at: usize,
    /// The possible values of the register when that answer came, in words.
    pub may_hold: Vec<String>,
    /// The operation itself and the related ones, by their positions, in the order in which they began.
    pub operations: Vec<(usize, Operation)>,
    /// Number of related operations that are not shown.
    pub left_out: usize,
}

impl fmt::Display for Window {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "no order explains the answer of operation {} on the key {:?};", self.at, self.key)?;
        writeln!(f, "by the answers before it the register held {}:", self.may_hold.join(" or "))?;
        for (at, operation) in &self.operations {
            let mark = if *at == self.at { '>' } else { ' ' };
            writeln!(f, "{mark} {at:>6}  {operation}")?;
        }
        if self.left_out > 0 { write!(f, "  and {} more between them", self.left_out) } else { Ok(()) }
    }
}

impl fmt::Display for Operation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.ended {
            Some(ended) => write!(f, "{:>14} to {ended:<14} ", self.begun)?,
            None => write!(f, "{:>14} to {:<14} ", self.begun, "?")?,
        }
        match &self.action {
            Action::Put(value) => write!(f, "put {value:?}"),
            Action::Delete => write!(f, "delete"),
            Action::Read(value) => write!(f, "read {}", shown(value.as_deref())),
            Action::Cas { expect, value, matched } => {
                write!(f, "put {value:?} if there is {}", shown(expect.as_deref()))?;
                match matched {
                    Some(true) => write!(f, ": done"),
                    Some(false) => write!(f, ": it was not"),
                    None => Ok(()),
                }
            }
        }
    }
}

fn shown(value: Option<&str>) -> String {
    value.map_or_else(|| "nothing".to_owned(), |value| format!("{value:?}"))
}

/// Whether some order of these operations explains every response, with each taking effect at one moment between its
/// beginning and its response. The operations may be given in any order; those of equal times count as overlapping.
///
/// # Errors
/// [`Violation`]: the first response that cannot be explained, or why the search was given up.
pub fn check(history: &[Operation]) -> Result<(), Violation> {
    check_within(history, EXAMINED_MAX)
}

fn check_within(history: &[Operation], examined_max: usize) -> Result<(), Violation> {
    let mut keys: BTreeMap<&str, Vec<usize>> = BTreeMap::new();
    for (at, operation) in history.iter().enumerate() {
        keys.entry(&operation.key).or_default().push(at);
    }
    keys.values().try_for_each(|positions| Register::of(history, positions, examined_max)?.search())
}

/// A value as a number. All values that are never read or compared share one.
type Value = u32;
const NOTHING: Value = 0;
const UNSEEN: Value = 1;

/// The condition that a step sets on the value of the register.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Precondition {
    Any,
    Is(Value),
    Not(Value),
}

/// An operation in the form used by the search.
#[derive(Clone, Copy, Debug)]
struct Step {
    at: usize,
    begun: u64,
    /// When the step ended. `None` if its outcome is unknown, so that it may never take effect.
    ended: Option<u64>,
    precondition: Precondition,
    written_value: Option<Value>,
}

impl Precondition {
    const fn is_met(self, held: Value) -> bool {
        match self {
            Self::Any => true,
            Self::Is(value) => held == value,
            Self::Not(value) => held != value,
        }
    }
}

/// A possible state: the value of the register, and the pending steps, by their slots, that have already taken effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Configuration {
    done: u128,
    held: Value,
}

impl Configuration {
    /// Steps that change nothing can take effect as soon as their condition holds: waiting gains nothing.
    fn apply_satisfied_reads(mut self, pending: &[Option<Step>]) -> Self {
        for (slot, step) in pending.iter().enumerate() {
            if step.is_some_and(|step| step.written_value.is_none() && step.precondition.is_met(self.held)) {
                self.done |= 1 << slot;
            }
        }
        self
    }
}

/// For each kind of step with an unknown outcome, how many are assumed to have happened. Fewer leave more options.
type Spent = Vec<u16>;

/// The possible configurations, without those that another one makes redundant.
#[derive(Default)]
struct Frontier(BTreeMap<Configuration, Vec<Spent>>);

impl Frontier {
    /// Adds a configuration. Returns whether it is new.
    fn add(&mut self, configuration: Configuration, spent: &Spent) -> bool {
        let known = self.0.entry(configuration).or_default();
        let covers = |less: &Spent, more: &Spent| less.iter().zip(more).all(|(less, more)| less <= more);
        if known.iter().any(|other| covers(other, spent)) {
            return false;
        }
        known.retain(|other| !covers(spent, other));
        known.push(spent.clone());
        true
    }

    fn into_each(self) -> impl Iterator<Item = (Configuration, Spent)> {
        self.0.into_iter().flat_map(|(configuration, all)| all.into_iter().map(move |spent| (configuration, spent)))
    }
}

/// Uncertain steps with the same effect: their condition, and the value that they write.
type Kind = (Precondition, Value);

/// One key's history, prepared for the search.
struct Register<'a> {
    history: &'a [Operation],
    positions: &'a [usize],
    names: Vec<Option<&'a str>>,
    /// The steps that certainly happened.
    steps: Vec<Step>,
    /// The kinds of uncertain steps, with the times when each step began.
    kinds: Vec<(Kind, Vec<u64>)>,
    examined: usize,
    examined_max: usize,
}

impl<'a> Register<'a> {
    fn of(history: &'a [Operation], positions: &'a [usize], examined_max: usize) -> Result<Self, Violation> {
        let numbers = number_values(history, positions)?;
        let number = |value: &Option<String>| match value {
            None => NOTHING,
            Some(value) => numbers.get(value.as_str()).copied().unwrap_or(UNSEEN),
        };
        let mut steps: Vec<Step> = positions.iter().filter_map(|&at| step(at, &history[at], number)).collect();
        infer_completed_writes(&mut steps);
        let (steps, uncertain): (Vec<Step>, Vec<Step>) = steps.into_iter().partition(|step| step.ended.is_some());
        let mut kinds: BTreeMap<Kind, Vec<u64>> = BTreeMap::new();
        for step in uncertain {
            if let Some(written_value) = step.written_value {
                kinds.entry((step.precondition, written_value)).or_default().push(step.begun);
            }
        }
        for begun in kinds.values_mut() {
            begun.sort_unstable();
        }
        let mut names = vec![None; numbers.len() + 2];
        for (name, number) in &numbers {
            names[*number as usize] = Some(*name);
        }
        Ok(Self { history, positions, names, steps, kinds: kinds.into_iter().collect(), examined: 0, examined_max })
    }

    fn search(mut self) -> Result<(), Violation> {
        // At equal times, beginnings come before ends, so that such operations overlap.
        let begins = self.steps.iter().enumerate().map(|(number, step)| (step.begun, false, number));
        let ends = self.steps.iter().enumerate().filter_map(|(number, step)| Some((step.ended?, true, number)));
        let mut moments: Vec<(u64, bool, usize)> = begins.chain(ends).collect();
        moments.sort_unstable();
        let mut pending: Vec<Option<Step>> = Vec::new();
        let mut slots = vec![0; self.steps.len()];
        let mut frontier = Frontier::default();
        frontier.add(Configuration { done: 0, held: NOTHING }, &vec![0; self.kinds.len()]);
        for (time, is_end, number) in moments {
            let step = self.steps[number];
            if !is_end {
                let free = pending.iter().position(Option::is_none).unwrap_or(pending.len());
                if free == PENDING_MAX {
                    return Err(self.give_up(step));
                }
                pending.resize(pending.len().max(free + 1), None);
                pending[free] = Some(step);
                slots[number] = free;
                continue;
            }
            let held: BTreeSet<Value> = frontier.0.keys().map(|configuration| configuration.held).collect();
            frontier = self.explain(frontier, &pending, slots[number], time)?;
            if frontier.0.is_empty() {
                return Err(Violation::Unexplained(self.window(step, &held)));
            }
            pending[slots[number]] = None;
        }
        Ok(())
    }

    /// The configurations that are possible after the step in this slot has taken effect.
    fn explain(
        &mut self,
        before: Frontier,
        pending: &[Option<Step>],
        slot: usize,
        now: u64,
    ) -> Result<Frontier, Violation> {
        let mut seen = Frontier::default();
        let mut after = Frontier::default();
        let mut left: Vec<(Configuration, Spent)> = before.into_each().collect();
        while let Some((configuration, spent)) = left.pop() {
            self.examined += 1;
            if self.examined > self.examined_max
                && let Some(step) = pending[slot]
            {
                return Err(self.give_up(step));
            }
            let configuration = configuration.apply_satisfied_reads(pending);
            if configuration.done & (1 << slot) != 0 {
                after.add(Configuration { done: configuration.done & !(1 << slot), ..configuration }, &spent);
                continue;
            }
            let waiting = pending.iter().enumerate().filter_map(|(slot, step)| Some((slot, (*step)?)));
            for (other, step) in waiting.filter(|(other, _)| configuration.done & (1 << other) == 0) {
                for (held, spent) in self.ways(step, configuration.held, &spent, now) {
                    let held = step.written_value.unwrap_or(held);
                    let next = Configuration { done: configuration.done | (1 << other), held };
                    if seen.add(next, &spent) {
                        left.push((next, spent));
                    }
                }
            }
        }
        Ok(after)
    }

    /// The ways in which the register can meet the step's condition: it does already, or one uncertain step happened
    /// just before.
    fn ways(&self, step: Step, held: Value, spent: &Spent, now: u64) -> Vec<(Value, Spent)> {
        if step.precondition.is_met(held) {
            return vec![(held, spent.clone())];
        }
        let helps = |(number, ((precondition, written_value), begun)): (usize, &(Kind, Vec<u64>))| {
            let begun = begun.get(usize::from(spent[number])).is_some_and(|begun| *begun <= now);
            if !begun || !precondition.is_met(held) || !step.precondition.is_met(*written_value) {
                return None;
            }
            let mut spent = spent.clone();
            spent[number] += 1;
            Some((*written_value, spent))
        };
        self.kinds.iter().enumerate().filter_map(helps).collect()
    }

    fn name(&self, value: Value) -> String {
        match value {
            UNSEEN => "a value that was never read".to_owned(),
            value => shown(self.names[value as usize]),
        }
    }

    fn give_up(&self, step: Step) -> Violation {
        let key = self.history[step.at].key.clone();
        Violation::GaveUp { key, at: step.at, configurations: self.examined }
    }

    /// The operations to show for a violation: those since the last write of the expected value or of a possible value,
    /// and the one that wrote the expected value.
    fn window(&self, step: Step, held: &BTreeSet<Value>) -> Window {
        let expected = match step.precondition {
            Precondition::Is(value) | Precondition::Not(value) => Some(value),
            Precondition::Any => None,
        };
        let tells = |other: &&Step| {
            let before = other.begun <= step.begun;
            before && other.written_value.is_some_and(|made| Some(made) == expected || held.contains(&made))
        };
        let from = self.steps.iter().filter(tells).map(|other| other.begun).max().unwrap_or(step.begun);
        let until = step.ended.unwrap_or(u64::MAX);
        let wrote = |other: &&Step| other.written_value.is_some_and(|made| Some(made) == expected && made > UNSEEN);
        let named: BTreeSet<usize> = self.steps.iter().filter(wrote).map(|other| other.at).chain([step.at]).collect();
        let beside =
            |operation: &Operation| operation.begun <= until && operation.ended.is_none_or(|ended| ended >= from);
        let mut near: Vec<usize> = self.positions.to_vec();
        near.retain(|at| named.contains(at) || beside(&self.history[*at]));
        // If there is not enough room, related operations take precedence, then those nearest in time.
        near.sort_by_key(|at| (!named.contains(at), self.history[*at].begun.abs_diff(step.begun)));
        let left_out = near.len().saturating_sub(SHOWN_MAX);
        near.truncate(SHOWN_MAX);
        near.sort_by_key(|at| (self.history[*at].begun, *at));
        Window {
            key: self.history[step.at].key.clone(),
            at: step.at,
            may_hold: held.iter().map(|value| self.name(*value)).collect(),
            operations: near.into_iter().map(|at| (at, self.history[at].clone())).collect(),
            left_out,
        }
    }
}

/// Numbers for the values that a response or a condition names.
fn number_values<'a>(history: &'a [Operation], positions: &[usize]) -> Result<BTreeMap<&'a str, Value>, Violation> {
    let mut written = BTreeSet::new();
    let mut numbers = BTreeMap::new();
    for operation in positions.iter().map(|&at| &history[at]) {
        let (writes, names) = match &operation.action {
            Action::Put(value) => (Some(value), None),
            Action::Delete => (None, None),
            Action::Cas { expect, value, .. } => (Some(value), expect.as_ref()),
            Action::Read(value) => (None, value.as_ref()),
        };
        if let Some(value) = writes.filter(|value| !written.insert(value.as_str())) {
            return Err(Violation::Repeated { key: operation.key.clone(), value: value.clone() });
        }
        if let Some(name) = names {
            let next = numbers.len() as Value + UNSEEN + 1;
            numbers.entry(name.as_str()).or_insert(next);
        }
    }
    Ok(numbers)
}

/// Converts an operation to a step of the search. `None` for a read without a response, which gives no information.
fn step(at: usize, operation: &Operation, number: impl Fn(&Option<String>) -> Value) -> Option<Step> {
    let written = |value: &String| Some(number(&Some(value.clone())));
    let mut ended = operation.ended;
    let (precondition, written_value) = match &operation.action {
        Action::Put(value) => (Precondition::Any, written(value)),
        Action::Delete => (Precondition::Any, Some(NOTHING)),
        Action::Read(value) => (Precondition::Is(number(value)), None),
        Action::Cas { expect, value, matched } => match (*matched).filter(|_| ended.is_some()) {
            Some(false) => (Precondition::Not(number(expect)), None),
            matched => {
                ended = ended.filter(|_| matched.is_some());
                (Precondition::Is(number(expect)), written(value))
            }
        },
    };
    (ended.is_some() || written_value.is_some()).then_some(Step {
        at,
        begun: operation.begun,
        ended,
        precondition,
        written_value,
    })
}

/// If an operation that happened needed the value of a write, the write happened too, before that operation was
/// answered. This may make further writes certain.
fn infer_completed_writes(steps: &mut [Step]) {
    loop {
        let mut needed: BTreeMap<Value, u64> = BTreeMap::new();
        for step in steps.iter() {
            if let (Precondition::Is(value), Some(ended)) = (step.precondition, step.ended) {
                let first = needed.entry(value).or_insert(ended);
                *first = (*first).min(ended);
            }
        }
        let mut settled = false;
        for step in steps.iter_mut().filter(|step| step.ended.is_none()) {
            let seen = step.written_value.filter(|made| *made > UNSEEN).and_then(|made| needed.get(&made));
            step.ended = seen.copied().filter(|seen| *seen >= step.begun);
            settled |= step.ended.is_some();
        }
        if !settled {
            return;
        }
    }
}

#[cfg(test)]
#[path = "linear_tests.rs"]
mod tests;
