//! `/v1/txn`: several operations, all or none.
//!
//! A body of the wrong shape is refused as a whole (400, 413). Invalid operations are reported as failed (409), as are
//! those that the state refuses; the response lists all of them.

use super::handler::checked_json;
use super::id_limit::{self, LongId};
use super::registration::{self, Bad};
use super::session::{self, SessionIdError};
use super::{Context, answer, lock, options, refusal, wire};
use crate::acl::{self, Caller};
use crate::call::{Call, Plan, Reply, WriteAnswer};
use base64::DecodeError;
use bytes::Bytes;
use lictor_base::json::{BadField, Object};
use lictor_bodies::txn::{CheckOperation, KeyOperation, NodeOperation, Operation, ServiceOperation};
use lictor_catalog::mesh::or;
use lictor_catalog::{
    Authorizer, Command, Deregister, Index, KvCommand, Outcome, Query, Store, Txn, TxnFailure, TxnLook, TxnOp, TxnPut,
};
use serde_json::Value;
use uuid::Uuid;

/// Maximum number of operations in a transaction, as in Consul.
pub(super) const OPS_MAX: usize = 128;

/// Why an operation could not be read.
enum OperationError {
    /// The whole body is refused.
    Body(Reply),
    /// An operation has the wrong shape, so that the whole body is refused.
    Malformed(String),
    /// This operation is invalid; the others are still validated.
    Op(ValidationError),
}

/// Why an operation is invalid, regardless of the state.
#[derive(Debug, thiserror::Error)]
enum ValidationError {
    #[error("no operation specified")]
    Empty,
    #[error("unknown {kind} operation: {verb}")]
    Verb { kind: &'static str, verb: String },
    #[error("Must provide {0}")]
    MissingName(&'static str),
    #[error(transparent)]
    SessionIdError(#[from] SessionIdError),
    #[error(transparent)]
    Row(Bad),
}

impl From<ValidationError> for OperationError {
    fn from(invalid: ValidationError) -> Self {
        Self::Op(invalid)
    }
}

impl From<BadField> for OperationError {
    fn from(bad: BadField) -> Self {
        Self::Malformed(bad.to_string())
    }
}

impl From<Bad> for OperationError {
    fn from(bad: Bad) -> Self {
        match bad {
            Bad::Field(bad) => bad.into(),
            bad => Self::Op(ValidationError::Row(bad)),
        }
    }
}

fn parse_error(cause: impl std::fmt::Display) -> Reply {
    Reply::text(400, format!("Failed to parse body: {cause}"))
}

pub(crate) fn put(context: &Context<'_>, call: &Call, _: &str) -> Result<Plan, Reply> {
    options::here(context, call)?;
    let fence = lock::fence(call)?;
    let body = checked_json::<Operation>(call).map_err(parse_error)?;
    let list = body.as_array().ok_or_else(|| parse_error("expected a list of operations"))?;
    if list.len() > OPS_MAX {
        let text = format!("Transaction contains too many operations ({} > {OPS_MAX})", list.len());
        return Err(Reply::text(413, text));
    }

    let mut ops = Vec::with_capacity(list.len());
    let mut positions = Vec::new();
    let mut invalid = Vec::new();
    for (position, value) in list.iter().enumerate() {
        match operation(context, value) {
            Ok(op) => {
                ops.push(op);
                positions.push(position);
            }
            Err(OperationError::Op(cause)) => invalid.push((position, cause.to_string())),
            Err(OperationError::Malformed(cause)) => return Err(parse_error(format!("operation {position}: {cause}"))),
            Err(OperationError::Body(reply)) => return Err(reply),
        }
    }

    if !invalid.is_empty() {
        // The response also lists the operations that the state would refuse, which only the leader knows for sure.
        if !context.view.leading {
            return Ok(Plan::Leader);
        }
        let others = failures(&context.view.store, ops, context.speaker);
        invalid.extend(others.iter().map(|failure| (positions[failure.op], refusal::fault(&failure.fault))));
        invalid.sort_by_key(|(position, _)| *position);
        let pretty = super::pretty(context.facts, call);
        return Ok(Plan::Answer(answer::with_missing_rule(wire::transaction_failed(invalid, pretty).into(), &others)));
    }

    // A transaction that only reads needs no log entry, unless a sequencer must be checked.
    if fence.is_none()
        && let Some(looks) = read_only_lookups(&ops)
    {
        return options::read_now(context, call, Query::Txn { looks });
    }
    Ok(Plan::Write(Command::Txn(Txn { fence, ops }), WriteAnswer::Results))
}

/// The operations that are denied, or else those that fail in a dry run, so that the client gets all errors at once.
fn failures(store: &Store, mut ops: Vec<TxnOp>, caller: &Caller) -> Vec<TxnFailure> {
    for op in &mut ops {
        if matches!(op, TxnOp::Look(look) if !may_fail(look, &caller.may)) {
            *op = TxnOp::Look(TxnLook::KeyOrEmpty(String::new()));
        }
    }
    let command = Command::Txn(Txn { fence: None, ops });
    let outcome = match command.permit(store, &caller.may) {
        Ok(()) => store.dry_run(command).outcome,
        Err(denied) => acl::denied_outcome(denied, caller),
    };
    if let Outcome::Txn(Err(failures)) = outcome { failures } else { Vec::new() }
}

/// Whether a read can fail for this caller. That a row is missing is reported only to those who would see it.
///
/// Unlike in a query, checks stay so that they can be denied, and reads that cannot fail are not evaluated.
fn may_fail(look: &TxnLook, permissions: &dyn Authorizer) -> bool {
    match look {
        TxnLook::Key(key) => permissions.key_read(key),
        TxnLook::Node(_, node) | TxnLook::Service(node, _) | TxnLook::Check(node, _) => permissions.node_read(node),
        TxnLook::KeyIndex(..) | TxnLook::KeyHolder(..) | TxnLook::NoKey(_) => true,
        TxnLook::KeyOrEmpty(_) | TxnLook::Tree(_) => false,
    }
}

/// The operations of a transaction, if all of them only read.
fn read_only_lookups(ops: &[TxnOp]) -> Option<Vec<TxnLook>> {
    let look = |op: &TxnOp| match op {
        TxnOp::Look(look) => Some(look.clone()),
        TxnOp::Kv(_) | TxnOp::Put(..) | TxnOp::Remove(..) => None,
    };
    ops.iter().map(look).collect()
}

fn operation(context: &Context<'_>, value: &Value) -> Result<TxnOp, OperationError> {
    let Operation { kv, node, service, check } = Object::decode(value)?;
    if let Some(op) = kv {
        key_operation(op, context.facts.config.limits.kv_max_value_size)
    } else if let Some(op) = node {
        node_operation(context, op)
    } else if let Some(op) = service {
        service_operation(op)
    } else if let Some(op) = check {
        check_operation(context, op)
    } else {
        Err(ValidationError::Empty.into())
    }
}

fn key_operation(op: KeyOperation, value_max: usize) -> Result<TxnOp, OperationError> {
    let KeyOperation { verb, key, session: holder, flags, .. } = op;
    let index = Index(op.index);

    let value = lictor_config::encoding::base64(&op.value).map_err(|bad| {
        let position = match bad {
            DecodeError::InvalidByte(position, _) | DecodeError::InvalidLastSymbol { offset: position, .. } => position,
            DecodeError::InvalidLength(_) | DecodeError::InvalidPadding => op.value.len() / 4 * 4,
        };
        OperationError::Malformed(format!("illegal base64 data at input byte {position}"))
    })?;
    if value.len() > value_max {
        let text = format!("Value for key {key:?} is too large ({} > {value_max} bytes)", value.len());
        return Err(OperationError::Body(Reply::text(413, text)));
    }
    let value = Bytes::from(value);

    let key = if matches!(verb.as_str(), "get-tree" | "delete-tree") { key } else { require_name(key, "key")? };
    if matches!(verb.as_str(), "set" | "cas" | "lock") {
        id_limit::key(&key).map_err(too_long)?;
    }

    let parse_session = |text: &str| session::holder(text).map_err(ValidationError::from);
    Ok(match verb.as_str() {
        "get" => TxnOp::Look(TxnLook::Key(key)),
        "get-or-empty" => TxnOp::Look(TxnLook::KeyOrEmpty(key)),
        "get-tree" => TxnOp::Look(TxnLook::Tree(key)),
        "check-index" => TxnOp::Look(TxnLook::KeyIndex(key, index)),
        "check-session" => TxnOp::Look(TxnLook::KeyHolder(key, holder)),
        "check-not-exists" => TxnOp::Look(TxnLook::NoKey(key)),
        "set" => TxnOp::Kv(KvCommand::Set { key, value, flags }),
        "cas" => TxnOp::Kv(KvCommand::Cas { key, value, flags, index }),
        // No session has the nil id. Consul lets the state refuse it, so that other failures are reported too.
        "lock" if holder.is_empty() => TxnOp::Kv(KvCommand::Acquire { key, value, flags, session: Uuid::nil() }),
        "lock" => TxnOp::Kv(KvCommand::Acquire { key, value, flags, session: parse_session(&holder)? }),
        "unlock" => TxnOp::Kv(KvCommand::Release { key, value, flags, session: parse_session(&holder)? }),
        "delete" => TxnOp::Kv(KvCommand::Delete { key }),
        "delete-cas" => TxnOp::Kv(KvCommand::DeleteCas { key, index }),
        "delete-tree" => TxnOp::Kv(KvCommand::DeleteTree { prefix: key }),
        _ => return Err(ValidationError::Verb { kind: "KV", verb }.into()),
    })
}

/// The verbs that nodes, services and checks have in common.
enum Verb {
    Get,
    Put(Option<Index>),
    Remove(Option<Index>),
}

fn verb(verb: String, index: u64, kind: &'static str) -> Result<Verb, OperationError> {
    let index = Index(index);
    Ok(match verb.as_str() {
        "get" => Verb::Get,
        "set" => Verb::Put(None),
        "cas" => Verb::Put(Some(index)),
        "delete" => Verb::Remove(None),
        "delete-cas" => Verb::Remove(Some(index)),
        _ => return Err(ValidationError::Verb { kind, verb }.into()),
    })
}

fn require_name(name: String, what: &'static str) -> Result<String, ValidationError> {
    if name.is_empty() { Err(ValidationError::MissingName(what)) } else { Ok(name) }
}

fn node_operation(context: &Context<'_>, op: NodeOperation) -> Result<TxnOp, OperationError> {
    let row = op.node.ok_or(ValidationError::Empty)?;
    options::own_datacenter(context, &row.datacenter).map_err(OperationError::Body)?;
    let verb = verb(op.verb, row.modify_index, "node")?;
    let node = registration::read_node(row)?;
    if node.name.is_empty() && !(matches!(verb, Verb::Get) && node.id.is_some()) {
        return Err(ValidationError::MissingName("node").into());
    }

    Ok(match verb {
        Verb::Get => TxnOp::Look(TxnLook::Node(node.id, node.name)),
        Verb::Put(index) => {
            id_limit::node(&node).map_err(too_long)?;
            TxnOp::Put(TxnPut::Node(Box::new(node)), index)
        }
        Verb::Remove(index) => TxnOp::Remove(Deregister::Node(node.name), index),
    })
}

fn too_long(error: LongId) -> OperationError {
    OperationError::Body(error.into())
}

fn service_operation(op: ServiceOperation) -> Result<TxnOp, OperationError> {
    let row = op.service.ok_or(ValidationError::Empty)?;
    let verb = verb(op.verb, row.modify_index, "service")?;
    let service = registration::read_service(row)?;
    let node = require_name(op.node, "node")?;
    let id = require_name(or(&service.id, &service.name).to_owned(), "service name or ID")?;

    Ok(match verb {
        Verb::Get => TxnOp::Look(TxnLook::Service(node.into(), id.into())),
        Verb::Put(index) => {
            let service = registration::complete_service(service, &node.into())?;
            id_limit::service(&service).map_err(too_long)?;
            TxnOp::Put(TxnPut::Service(Box::new(service)), index)
        }
        Verb::Remove(index) => TxnOp::Remove(Deregister::Service(node.into(), id.into()), index),
    })
}

fn check_operation(context: &Context<'_>, op: CheckOperation) -> Result<TxnOp, OperationError> {
    let row = op.check.ok_or(ValidationError::Empty)?;
    let verb = verb(op.verb, row.modify_index, "check")?;
    let lacks_status = row.status.is_empty();
    let check = registration::read_check(row)?;
    let node = require_name(check.node.to_string(), "node")?;
    let id = require_name(or(&check.id, &check.name).to_owned(), "check name or CheckID")?;

    Ok(match verb {
        Verb::Get => TxnOp::Look(TxnLook::Check(node.into(), id.into())),
        Verb::Put(index) => {
            let mut check = registration::complete_check(check, &node.into())?;
            id_limit::check(&check.id, &check.name, &check.service_id).map_err(too_long)?;
            if lacks_status {
                registration::keep_verdict(&context.view.store, &mut check);
            }
            TxnOp::Put(TxnPut::Check(Box::new(check)), index)
        }
        Verb::Remove(index) => TxnOp::Remove(Deregister::Check(node.into(), id.into()), index),
    })
}
