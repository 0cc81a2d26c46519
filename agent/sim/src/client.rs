//! Clients of the HTTP API. Each talks to one agent, and all operations are recorded with their results.

use super::history::{Op, OpKind, OpResult, ReadMode};
use super::production::Token;
use super::world::World;
use base64::Engine as _;
use bytes::Bytes;
use lictor_api::call::{Call, Method, Params, Reply};
use lictor_base::outcome;
use serde_json::Value;

/// Builds an HTTP request from a target such as `/v1/kv/a?raw`.
pub fn call(method: Method, target: &str, body: &str) -> Call {
    let (path, query) = target.split_once('?').unwrap_or((target, ""));
    Call { body: Bytes::copy_from_slice(body.as_bytes()), ..Call::new(method, path, Params::parse(query)) }
}

impl World {
    /// Sends a call to a node. The returned number identifies the operation in the history.
    pub fn call(&mut self, node: usize, method: Method, target: &str, body: &str) -> usize {
        self.operate(node, OpKind::Other, call(method, target, body))
    }

    /// Sends a PUT as a service does: with its own token, where there are ACLs.
    pub(super) fn put_as(&mut self, service: &str, node: usize, target: &str, body: &str) -> usize {
        let token = if self.production { Token::of_service(service).secret() } else { String::new() };
        self.operate(node, OpKind::Other, Call { token, ..call(Method::Put, target, body) })
    }

    pub fn put(&mut self, node: usize, key: &str, value: &str) -> usize {
        let kind = OpKind::Put { key: key.to_owned(), value: value.to_owned() };
        self.operate(node, kind, call(Method::Put, &format!("/v1/kv/{key}"), value))
    }

    pub fn cas(&mut self, node: usize, key: &str, value: &str, index: u64) -> usize {
        let kind = OpKind::Cas { key: key.to_owned(), value: value.to_owned(), index };
        self.operate(node, kind, call(Method::Put, &format!("/v1/kv/{key}?cas={index}"), value))
    }

    pub(crate) fn delete(&mut self, node: usize, key: &str) -> usize {
        let kind = OpKind::Delete { key: key.to_owned() };
        self.operate(node, kind, call(Method::Delete, &format!("/v1/kv/{key}"), ""))
    }

    pub fn get(&mut self, node: usize, key: &str, mode: ReadMode) -> usize {
        let word = match mode {
            ReadMode::Default => "",
            ReadMode::Consistent => "?consistent",
            ReadMode::Stale => "?stale",
        };
        let kind = OpKind::Get { key: key.to_owned(), mode };
        self.operate(node, kind, call(Method::Get, &format!("/v1/kv/{key}{word}"), ""))
    }

    /// Sends a blocking read of a key, and returns its number in the history.
    pub fn wait(&mut self, node: usize, key: &str, index: u64, wait_ms: u64) -> usize {
        let kind = OpKind::Wait { key: key.to_owned(), index, wait_ms };
        self.operate(node, kind, call(Method::Get, &format!("/v1/kv/{key}?index={index}&wait={wait_ms}ms"), ""))
    }

    pub(super) fn operate(&mut self, node: usize, kind: OpKind, mut call: Call) -> usize {
        if self.production && call.token.is_empty() {
            call.token = Token::Management.secret();
        }
        let number = self.history.len();
        self.trace.mix(&[self.now, node as u64, 300, number as u64]);
        self.history.push(Op { node, kind, begun: self.now, ended: None, reply: None });
        if self.nodes[node].process.is_some() {
            self.serve(node, number, call);
        } else {
            self.history[number].ended = Some((self.now, OpResult::Failed("connection refused".to_owned())));
        }
        number
    }

    pub(super) fn record_response(&mut self, number: usize, reply: Reply) {
        self.trace.mix(&[
            self.now,
            301,
            number as u64,
            u64::from(reply.status),
            u64::from(crc32c::crc32c(&reply.body)),
        ]);
        let op = &mut self.history[number];
        if op.ended.is_none() {
            op.ended = Some((self.now, interpret(&op.kind, &reply)));
        }
        op.reply = Some(reply);
    }

    /// Records an operation's outcome as unknown, because its agent died or its client gave up.
    pub(super) fn record_lost_response(&mut self, number: usize) {
        let op = &mut self.history[number];
        op.ended.get_or_insert((self.now, OpResult::Unknown));
    }

    /// Sends a call and runs until it is answered, at most `timeout` ns.
    pub fn answer(&mut self, node: usize, method: Method, target: &str, body: &str, timeout: u64) -> Option<Reply> {
        let number = self.call(node, method, target, body);
        self.run_until(timeout, |world| world.history[number].ended.is_some());
        self.history[number].reply.clone()
    }
}

/// The result that a reply means for the client.
fn interpret(kind: &OpKind, reply: &Reply) -> OpResult {
    let text = || String::from_utf8_lossy(&reply.body).into_owned();
    let is_unknown = reply.header(outcome::HEADER) == Some(outcome::UNKNOWN);
    match kind {
        OpKind::Other => OpResult::Replied,
        OpKind::Open | OpKind::Sequencer { .. } => match returned_id(reply) {
            Some(text) => OpResult::Given(text),
            None if is_unknown => OpResult::Unknown,
            None => OpResult::Failed(text()),
        },
        OpKind::Put { .. }
        | OpKind::Cas { .. }
        | OpKind::Delete { .. }
        | OpKind::Renew { .. }
        | OpKind::Close { .. }
        | OpKind::Lock { .. }
        | OpKind::Unlock { .. }
        | OpKind::Fenced { .. } => match (reply.status, &*reply.body) {
            (200, b"true") => OpResult::Acked(true),
            (200, b"false") => OpResult::Acked(false),
            (200, _) if matches!(kind, OpKind::Renew { .. }) => OpResult::Acked(true),
            (404, _) if matches!(kind, OpKind::Renew { .. }) => OpResult::Acked(false),
            (409, _) => OpResult::Acked(false),
            _ if is_unknown => OpResult::Unknown,
            _ => OpResult::Failed(text()),
        },
        OpKind::Get { .. } | OpKind::Wait { .. } => match reply.status {
            200 | 404 => found(reply).unwrap_or_else(|| OpResult::Failed(text())),
            _ => OpResult::Failed(text()),
        },
    }
}

/// The session's id or the sequencer in a reply.
fn returned_id(reply: &Reply) -> Option<String> {
    let body: Value = serde_json::from_slice(&reply.body).ok()?;
    Some(body.get("ID").or_else(|| body.get("Sequencer"))?.as_str()?.to_owned())
}

fn found(reply: &Reply) -> Option<OpResult> {
    let index = reply.index()?;
    if reply.status == 404 {
        return Some(OpResult::Found { value: None, modified: 0, index });
    }
    let rows: Value = serde_json::from_slice(&reply.body).ok()?;
    let row = rows.get(0)?;
    let value = base64::engine::general_purpose::STANDARD.decode(row.get("Value")?.as_str()?).ok()?;
    let modified = row.get("ModifyIndex")?.as_u64()?;
    Some(OpResult::Found { value: Some(String::from_utf8(value).ok()?), modified, index })
}
