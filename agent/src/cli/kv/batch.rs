//! Writes keys in batches, each completely or not at all.

use crate::cli::client::Client;
use crate::cli::table::printable;
use lictor_client::bodies::txn::{self, KeyOperation};
use lictor_client::rows::{Pair, TxnOutcome};
use lictor_client::{ClientError, Request};
use lictor_config::encoding::base64;
use serde::Deserialize;

/// Maximum number of keys in one batch: the limit of a transaction on any agent.
pub(crate) const BATCH_KEYS: usize = 64;
/// Maximum bytes of keys and values in one batch: half of an agent's default limit. A larger value is written alone, by
/// a request that has its own limit.
pub(crate) const BATCH_BYTES: usize = 256 << 10;

/// The operation on a key. A variant's index is the `ModifyIndex` that the key must have, or 0 if it must not exist.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verb {
    Set,
    Cas(u64),
    DeleteCas(u64),
}

/// The write of one key.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Operation<'a> {
    pub(crate) verb: Verb,
    pub(crate) key: &'a str,
    pub(crate) flags: u64,
    /// The value, in base64.
    pub(crate) value: &'a str,
}

impl Operation<'_> {
    pub(crate) fn size(&self) -> usize {
        self.key.len() + decoded_len(self.value)
    }

    fn body(self) -> txn::Operation {
        let (verb, index) = match self.verb {
            Verb::Set => ("set", 0),
            Verb::Cas(index) => ("cas", index),
            Verb::DeleteCas(index) => ("delete-cas", index),
        };
        on_key(
            verb,
            self.key,
            KeyOperation { flags: self.flags, value: self.value.to_owned(), index, ..KeyOperation::default() },
        )
    }
}

/// Builds a transaction operation from `verb`, `key` and the remaining fields in `rest`.
fn on_key(verb: &str, key: &str, rest: KeyOperation) -> txn::Operation {
    let kv = Some(KeyOperation { verb: verb.to_owned(), key: key.to_owned(), ..rest });
    txn::Operation { kv, ..txn::Operation::default() }
}

/// The number of bytes that a text in base64 stands for.
pub(crate) fn decoded_len(value: &str) -> usize {
    value.trim_end_matches('=').len() * 3 / 4
}

/// The operations in order, in batches as large as the limits allow.
pub(crate) fn batches<'a, 'o>(mut operations: &'a [Operation<'o>]) -> impl Iterator<Item = &'a [Operation<'o>]> {
    std::iter::from_fn(move || {
        let mut bytes = 0;
        let fits = operations.iter().take(BATCH_KEYS).take_while(|operation| {
            bytes += operation.size();
            bytes <= BATCH_BYTES
        });
        let count = fits.count().max(1).min(operations.len());
        let (batch, rest) = operations.split_at(count);
        operations = rest;
        (!batch.is_empty()).then_some(batch)
    })
}

/// Why a batch has failed.
#[derive(Debug)]
pub(crate) struct BatchError {
    /// The key that was refused, or else a description of the batch.
    pub(crate) subject: String,
    pub(crate) cause: ClientError,
}

pub(crate) fn write(client: &Client, batch: &[Operation<'_>]) -> Result<(), BatchError> {
    // A single key may use the KV route, whose size limit is higher, unless its name cannot be part of a URL path.
    if let [operation] = batch
        && (operation.verb == Verb::Set || operation.size() > BATCH_BYTES)
        && !operation.key.contains(char::is_control)
    {
        return write_alone(client, operation).map_err(|cause| of_key(operation, cause));
    }

    let body = Vec::from_iter(batch.iter().map(|operation| operation.body()));
    client.send_ok(Request::put("/v1/txn").json(&body)).map(drop).map_err(|cause| transaction_error(batch, cause))
}

/// The present state of the keys in a batch. One that does not exist has the index 0.
pub(crate) fn read(client: &Client, batch: &[Operation<'_>]) -> Result<Vec<Pair>, BatchError> {
    let body =
        Vec::from_iter(batch.iter().map(|operation| on_key("get-or-empty", operation.key, KeyOperation::default())));
    let response = client.send_ok(Request::put("/v1/txn").query("consistent", "").json(&body));
    let Lookups { results } =
        response.and_then(|response| response.json()).map_err(|cause| transaction_error(batch, cause))?;
    Ok(results.into_iter().flatten().map(|result| result.pair).collect())
}

fn of_key(operation: &Operation<'_>, cause: ClientError) -> BatchError {
    BatchError { subject: format!("key {}", printable(operation.key)), cause }
}

/// Rewrites a transaction's error to the cause of its first failed operation, and returns that operation's index too.
pub(crate) fn explained(mut error: ClientError) -> (ClientError, Option<usize>) {
    let mut position = None;
    if let ClientError::Status { body, .. } = &mut error
        && let Ok(TxnOutcome { errors }) = serde_json::from_str(body)
        && let Some(failure) = errors.first()
    {
        *body = printable(&failure.what);
        position = Some(failure.op_index);
    }
    (error, position)
}

fn transaction_error(batch: &[Operation<'_>], error: ClientError) -> BatchError {
    let (cause, position) = explained(error);
    if let Some(operation) = position.and_then(|position| batch.get(position)) {
        return of_key(operation, cause);
    }
    BatchError { subject: format!("{} keys from {}", batch.len(), printable(batch[0].key)), cause }
}

fn write_alone(client: &Client, operation: &Operation<'_>) -> Result<(), ClientError> {
    let value = base64(operation.value).unwrap_or_default();
    let request = Request::put("/v1/kv/").key(operation.key).query("flags", operation.flags).body(value);
    let Verb::Cas(index) = operation.verb else { return client.send_ok(request).map(drop) };
    if client.send_ok(request.query("cas", index))?.json()? {
        return Ok(());
    }
    let body = "its index is stale".to_owned();
    Err(ClientError::Status { status: 409, body, missing_rule: None, is_outcome_unknown: false })
}

/// The response to a transaction that reads keys.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Lookups {
    results: Option<Vec<Lookup>>,
}

#[derive(Deserialize)]
struct Lookup {
    #[serde(rename = "KV")]
    pair: Pair,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_batch_is_bounded_by_keys_and_by_bytes() {
        let sizes = |lengths: &[usize]| {
            let values = Vec::from_iter(lengths.iter().map(|length| "A".repeat((length * 4).div_ceil(3))));
            let operations =
                Vec::from_iter(values.iter().map(|value| Operation { verb: Verb::Set, key: "k", flags: 0, value }));
            batches(&operations).map(<[_]>::len).collect::<Vec<_>>()
        };
        assert_eq!(sizes(&[]), [0; 0]);
        assert_eq!(sizes(&[3; 130]), [64, 64, 2]);
        assert_eq!(sizes(&[3, BATCH_BYTES, 3, 3]), [1, 1, 2]);
        assert_eq!(sizes(&[BATCH_BYTES / 2 - 1; 5]), [2, 2, 1]);
    }
}
