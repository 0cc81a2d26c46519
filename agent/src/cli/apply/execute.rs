//! Writes the steps of a plan in order, until one fails. Nothing is retried or rolled back.
//!
//! Entries and keys use check-and-set. The other kinds lack it, so they are read again just before their write.

use super::cluster::{Connection, Stored, definition_path};
use super::node::ExternalNode;
use super::node_change::{NodeChange, Requests};
use super::object::{Content, Kind, Object};
use super::plan::{Plan, Step};
use super::results::Results;
use crate::cli::client::{Client, ClientError};
use crate::cli::kv::batch::{self, BatchError, Operation, Verb, decoded_len};
use crate::cli::progress::Progress;
use lictor_client::Request;
use serde_json::Value;

/// The default of `limits.kv_max_value_size`.
const VALUE_MAX: usize = 512 << 10;

/// How far a plan was executed.
pub(super) struct Outcome {
    /// The number of steps that were written.
    pub(super) done: usize,
    pub(super) failure: Option<Failure>,
}

/// Why the execution has stopped.
#[derive(Debug, thiserror::Error)]
#[error("Stopped at {subject}: {cause}")]
pub(super) struct Failure {
    subject: String,
    cause: StepError,
    /// The number of steps after those done that may have been written, wholly or in part.
    pub(super) unknown: usize,
}

#[derive(Debug, thiserror::Error)]
enum StepError {
    #[error("it has changed since it was read")]
    Conflict,
    #[error("{}", .0.message_with_missing_rule())]
    Read(ClientError),
    #[error("{}", .0.message_with_missing_rule())]
    Write(ClientError),
    /// An earlier request of the step was written.
    #[error("{}", .0.message_with_missing_rule())]
    Partial(ClientError),
}

impl StepError {
    fn may_have_written(&self) -> bool {
        match self {
            Self::Conflict | Self::Read(_) => false,
            // Consul's status for an invalid request is 500 too. A proxy may send the higher ones.
            Self::Write(ClientError::Status { status, is_outcome_unknown, .. }) => {
                *is_outcome_unknown || matches!(status, 502 | 504)
            }
            Self::Write(error) => {
                matches!(error, ClientError::Timeout { .. } | ClientError::Broken { .. } | ClientError::Decode { .. })
            }
            Self::Partial(_) => true,
        }
    }
}

/// A value exceeds what the agent accepts.
#[derive(Debug, thiserror::Error)]
#[error(
    "{label} has {size} bytes, but the limit is {max}. Shorten it, or raise limits.kv_max_value_size and give the token \
     agent:read, which shows that limit. Nothing was written."
)]
pub(super) struct LargeValue {
    label: String,
    size: usize,
    max: usize,
}

pub(super) fn check_sizes(client: &Client, plan: &Plan<'_>) -> Result<(), LargeValue> {
    let sizes = plan.steps.iter().filter_map(Step::new_object).map(|new| (decoded_len(new.value()), new));
    let Some((size, key)) = sizes.filter(|(size, _)| *size > VALUE_MAX).max_by_key(|(size, _)| *size) else {
        return Ok(());
    };
    let agent: Value = client.get("/v1/agent/self", &[]).unwrap_or_default();
    let max = agent["DebugConfig"]["KVMaxValueSize"].as_u64().map_or(VALUE_MAX, |max| max as usize);
    if size > max { Err(LargeValue { label: key.label(), size, max }) } else { Ok(()) }
}

/// The writes of the steps that are about keys. A key keeps its flags.
pub(super) fn key_operations<'a>(steps: &'a [Step<'_>]) -> Vec<Operation<'a>> {
    let operation = |step: &'a Step<'_>| {
        let (index, flags) = step.old().map_or((0, 0), |old| (old.modify_index, old.flags));
        let verb = if step.new_object().is_some() { Verb::Cas(index) } else { Verb::DeleteCas(index) };
        Operation { verb, key: &step.subject().name, flags, value: step.new_object().map_or("", Object::value) }
    };
    steps.iter().filter(|step| step.subject().kind == Kind::Key).map(operation).collect()
}

pub(super) fn run(connection: &Connection, plan: &Plan<'_>) -> Outcome {
    let progress = Progress::counted("applying", plan.steps.len());
    let mut done = 0;
    let failure = write_all(connection, plan, |count| {
        done += count;
        progress.inc(count as u64);
    });
    progress.finish();
    Outcome { done, failure: failure.err() }
}

impl Failure {
    /// `begun`: the steps after those done that are written in part. `steps`: those that the failed request belongs to.
    fn new(subject: String, cause: StepError, begun: usize, steps: usize) -> Self {
        Self { subject, unknown: begun + if cause.may_have_written() { steps } else { 0 }, cause }
    }
}

fn write_all(connection: &Connection, plan: &Plan<'_>, mut count_done: impl FnMut(usize)) -> Result<(), Failure> {
    for steps in plan.steps.chunk_by(|first, second| first.subject().kind == second.subject().kind) {
        match steps[0].subject().kind {
            Kind::Node => write_nodes(connection, steps, &plan.results, &mut count_done)?,
            Kind::Key => {
                for keys in batch::batches(&key_operations(steps)) {
                    batch::write(&connection.client, keys).map_err(|BatchError { subject, cause }| {
                        Failure::new(subject, StepError::Write(cause), 0, keys.len())
                    })?;
                    count_done(keys.len());
                }
            }
            _ => {
                for step in steps {
                    write(connection, step).map_err(|cause| Failure::new(step.subject().label(), cause, 0, 1))?;
                    count_done(1);
                }
            }
        }
    }
    Ok(())
}

fn write(connection: &Connection, step: &Step<'_>) -> Result<(), StepError> {
    let Object { kind, name, content } = step.subject();
    let send =
        |request| connection.send(*kind, request).and_then(|response| response.success()).map_err(StepError::Write);
    let is_deletion = step.new_object().is_none();

    match content {
        Content::Key(_) | Content::Node(_) => Ok(()),
        Content::Entry(entry) => {
            let request = match is_deletion {
                true => Request::delete(&format!("/v1/config/{}/", kind.as_str())).name(name),
                false => Request::put("/v1/config").json(entry),
            };
            let response = send(request.query("cas", step.old().map_or(0, |old| old.modify_index)))?;
            if response.json().map_err(StepError::Write)? { Ok(()) } else { Err(StepError::Conflict) }
        }
        Content::Definition(fields) => {
            // The servers refuse a second object of the same name.
            step.old().map_or(Ok(()), |old| check_unchanged(connection, old))?;
            let path = definition_path(*kind, step.old().map_or("", |old| &old.uuid));
            let request = match step {
                Step::Delete(_) => Request::delete(&path),
                Step::Create(_) if *kind == Kind::Query => Request::post(&path).json(fields),
                Step::Create(_) | Step::Update(..) => Request::put(&path).json(fields),
            };
            send(request).map(drop)
        }
    }
}

fn check_unchanged(connection: &Connection, old: &Stored) -> Result<(), StepError> {
    let kind = old.object.kind;
    let read = || {
        connection
            .read(kind, Request::get(&definition_path(kind, &old.uuid)))?
            .found()?
            .map(|row| row.json())
            .transpose()
    };
    let row: Value = read().map_err(StepError::Read)?.unwrap_or_default();
    // A query comes in a list of one.
    let row = row.get(0).unwrap_or(&row);
    if row["ModifyIndex"] == old.modify_index { Ok(()) } else { Err(StepError::Conflict) }
}

/// Writes the additions of all nodes before their withdrawals, since an instance may move from one to another.
fn write_nodes(
    connection: &Connection,
    steps: &[Step<'_>],
    results: &Results<'_>,
    count_done: &mut impl FnMut(usize),
) -> Result<(), Failure> {
    let mut deferred = Vec::new();
    // The number of deferred steps up to the last that has written anything.
    let mut begun = 0;
    for step in steps {
        let failure = |cause| Failure::new(step.subject().label(), cause, begun, deferred.len() + 1 - begun);
        let stored = read_unchanged(connection, step, step.node_change().old).map_err(failure)?;
        let Requests { additions, withdrawals } =
            NodeChange { old: stored.as_ref(), ..step.node_change() }.requests(results);
        // A deletion follows all additions anyway.
        if deferred.is_empty() && (withdrawals.is_empty() || step.new_object().is_none()) {
            send_all(connection, additions.into_iter().chain(withdrawals)).map_err(failure)?;
            count_done(1);
        } else if additions.is_empty() {
            deferred.push((step, stored));
        } else {
            send_all(connection, additions).map_err(failure)?;
            let written = connection.node(&step.subject().name).map_err(StepError::Partial).map_err(failure)?;
            deferred.push((step, written.map(|(node, _)| node)));
            begun = deferred.len();
        }
    }

    for (position, (step, expected)) in deferred.iter().enumerate() {
        let begun = begun.saturating_sub(position);
        let failure = |cause| Failure::new(step.subject().label(), cause, begun, usize::from(begun == 0));
        let stored = read_unchanged(connection, step, expected.as_ref()).map_err(failure)?;
        let rest = NodeChange { old: stored.as_ref(), ..step.node_change() }.requests(results);
        send_all(connection, rest.additions.into_iter().chain(rest.withdrawals)).map_err(failure)?;
        count_done(1);
    }
    Ok(())
}

/// The node of a step with the latest results of its checks, if it is as `expected` otherwise.
fn read_unchanged(
    connection: &Connection,
    step: &Step<'_>,
    expected: Option<&ExternalNode>,
) -> Result<Option<ExternalNode>, StepError> {
    let (node, has_hidden) = connection.node(&step.subject().name).map_err(StepError::Read)?.unzip();
    let is_deleting_hidden = step.new_object().is_none() && has_hidden == Some(true);
    let is_unchanged = node.as_ref().map(|node| (node.document(), node.is_of_agent()))
        == expected.map(|node| (node.document(), false));
    if is_unchanged && !is_deleting_hidden { Ok(node) } else { Err(StepError::Conflict) }
}

fn send_all(connection: &Connection, requests: impl IntoIterator<Item = Request>) -> Result<(), StepError> {
    for (position, request) in requests.into_iter().enumerate() {
        let error = if position == 0 { StepError::Write } else { StepError::Partial };
        connection.client.send_ok(request).map_err(error)?;
    }
    Ok(())
}
