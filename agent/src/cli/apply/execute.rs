//! Writes the steps of a plan in order, until one fails. Nothing is retried or rolled back.
//!
//! Entries and keys use check-and-set. The other kinds lack it, so they are read again just before their write.

use super::cluster::{Connection, Stored, definition_path};
use super::node::NodeChange;
use super::object::{Content, Kind, Object};
use super::plan::{Plan, Step};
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
    let failure = write_all(connection, &plan.steps, |count| {
        done += count;
        progress.inc(count as u64);
    });
    progress.finish();
    Outcome { done, failure: failure.err() }
}

fn write_all(connection: &Connection, steps: &[Step<'_>], mut count_done: impl FnMut(usize)) -> Result<(), Failure> {
    let failure = |subject, cause: StepError, steps| Failure {
        subject,
        unknown: if cause.may_have_written() { steps } else { 0 },
        cause,
    };
    for steps in steps.chunk_by(|first, second| first.subject().kind == second.subject().kind) {
        for keys in batch::batches(&key_operations(steps)) {
            batch::write(&connection.client, keys)
                .map_err(|BatchError { subject, cause }| failure(subject, StepError::Write(cause), keys.len()))?;
            count_done(keys.len());
        }
        for step in steps.iter().filter(|step| step.subject().kind != Kind::Key) {
            write(connection, step).map_err(|cause| failure(step.subject().label(), cause, 1))?;
            count_done(1);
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
        Content::Key(_) => Ok(()),
        Content::Node(_) => write_node(connection, name, step.node_change()),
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

fn write_node(connection: &Connection, name: &str, planned: NodeChange<'_>) -> Result<(), StepError> {
    let current = connection.node(name).map_err(StepError::Read)?;
    let is_deleting_hidden = planned.new.is_none() && current.as_ref().is_some_and(|(_, has_hidden)| *has_hidden);
    // Its checks have the latest results.
    let old = current.as_ref().map(|(node, _)| node);
    let is_unchanged =
        old.map(|node| (node.document(), node.is_external())) == planned.old.map(|node| (node.document(), true));
    if is_deleting_hidden || !is_unchanged {
        return Err(StepError::Conflict);
    }

    for (position, request) in (NodeChange { old, ..planned }).requests().into_iter().enumerate() {
        connection.client.send_ok(request).map_err(if position == 0 {
            StepError::Write
        } else {
            StepError::Partial
        })?;
    }
    Ok(())
}
