//! Writes the steps of a plan in order, until one fails. Nothing is retried or rolled back.
//!
//! Entries and keys use check-and-set. The other kinds lack it, so they are read again just before their write.

use super::cluster::{Connection, Stored, definition_path};
use super::node::ExternalNode;
use super::node_change::{Effect, NodeChange, Writes};
use super::object::{Content, Kind, Object};
use super::plan::{Plan, Step};
use super::results::Results;
use crate::cli::client::{Client, ClientError};
use crate::cli::kv::batch::{self, BATCH_BYTES, BatchError, Operation, Verb, decoded_len};
use crate::cli::progress::Progress;
use lictor_client::Request;
use serde_json::Value;

/// The default of `limits.kv_max_value_size`, in bytes.
const VALUE_MAX: usize = 512 << 10;
/// Maximum number of operations in one transaction.
const OPERATIONS_MAX: usize = 128;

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
    /// A request failed after an earlier request of the same step had succeeded.
    #[error("{}", .0.message_with_missing_rule())]
    Partial(ClientError),
}

impl StepError {
    fn may_have_written(&self) -> bool {
        match self {
            Self::Conflict | Self::Read(_) => false,
            // Status 500 is no evidence of a write: Consul uses it for invalid requests. 502 and 504 come from a proxy.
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

/// The check-and-set operations for the steps that change KV keys. An existing key keeps its flags.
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
    /// Describes a failed request that covers this number of `steps`.
    fn new(subject: String, cause: StepError, steps: usize) -> Self {
        Self { subject, unknown: if cause.may_have_written() { steps } else { 0 }, cause }
    }
}

fn write_all(connection: &Connection, plan: &Plan<'_>, mut count_done: impl FnMut(usize)) -> Result<(), Failure> {
    for steps in plan.steps.chunk_by(|first, second| first.subject().kind == second.subject().kind) {
        match steps[0].subject().kind {
            Kind::Node => write_nodes(connection, steps, &plan.results, &mut count_done)?,
            Kind::Key => {
                for keys in batch::batches(&key_operations(steps)) {
                    batch::write(&connection.client, keys).map_err(|BatchError { subject, cause }| {
                        Failure::new(subject, StepError::Write(cause), keys.len())
                    })?;
                    count_done(keys.len());
                }
            }
            _ => {
                for step in steps {
                    write(connection, step).map_err(|cause| Failure::new(step.subject().label(), cause, 1))?;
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
            // A creation needs no check for conflicts: the servers refuse a second object of the same name.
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
    // The API returns a prepared query as a list with one element.
    let row = row.get(0).unwrap_or(&row);
    if row["ModifyIndex"] == old.modify_index { Ok(()) } else { Err(StepError::Conflict) }
}

/// Writes each node in one transaction, if it fits. Consecutive nodes that exchange services share a transaction.
fn write_nodes(
    connection: &Connection,
    steps: &[Step<'_>],
    results: &Results<'_>,
    count_done: &mut impl FnMut(usize),
) -> Result<(), Failure> {
    let is_exchange = |step: &Step<'_>| step.node_change().effect(results) == Effect::Exchange;
    for steps in steps.chunk_by(|first, second| is_exchange(first) && is_exchange(second)) {
        let mut all = Writes::default();
        for step in steps {
            let stored =
                read_unchanged(connection, step).map_err(|cause| Failure::new(step.subject().label(), cause, 0))?;
            let Writes { registrations, groups } =
                NodeChange { old: stored.as_ref(), ..step.node_change() }.writes(results);
            all.registrations.extend(registrations);
            all.groups.extend(groups);
        }

        let registrations = all.registrations.iter().map(|body| Request::put("/v1/catalog/register").json(body));
        for (position, request) in registrations.chain(transactions(&all.groups)).enumerate() {
            let error = if position == 0 { StepError::Write } else { StepError::Partial };
            let failure =
                |cause| Failure::new(steps[0].subject().label(), error(batch::explained(cause).0), steps.len());
            connection.client.send_ok(request).map_err(failure)?;
        }
        count_done(steps.len());
    }
    Ok(())
}

/// Reads a step's node again. Fails if anything but its check results has changed since the plan was made.
fn read_unchanged(connection: &Connection, step: &Step<'_>) -> Result<Option<ExternalNode>, StepError> {
    let (node, has_hidden) = connection.node(&step.subject().name).map_err(StepError::Read)?.unzip();
    let is_deleting_hidden = step.new_object().is_none() && has_hidden == Some(true);
    let expected = step.node_change().old.map(|node| (node.document(), false));
    let is_unchanged = node.as_ref().map(|node| (node.document(), node.is_of_agent())) == expected;
    if is_unchanged && !is_deleting_hidden { Ok(node) } else { Err(StepError::Conflict) }
}

/// Packs groups of operations into as few transactions as the limits allow. Splits only a group that is too large.
fn transactions(groups: &[Vec<Value>]) -> impl Iterator<Item = Request> + use<> {
    let mut batches = Vec::<(Vec<Value>, usize)>::new();
    for group in groups.iter().flat_map(|group| group.chunks(OPERATIONS_MAX)) {
        let size = group.iter().map(|operation| operation.to_string().len()).sum();
        match batches.last_mut() {
            Some((batch, bytes)) if batch.len() + group.len() <= OPERATIONS_MAX && *bytes + size <= BATCH_BYTES => {
                batch.extend_from_slice(group);
                *bytes += size;
            }
            _ => batches.push((group.to_vec(), size)),
        }
    }
    batches.into_iter().map(|(batch, _)| Request::put("/v1/txn").json(&batch))
}
