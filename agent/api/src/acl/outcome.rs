//! Builds the outcomes of denied commands, and generates IDs and secrets for ACL commands before they are proposed.

use super::{Caller, TokenError, digest};
use lictor_catalog::acl::{Denied, Right};
use lictor_catalog::model::{AclPolicy, AclRole, BindingRule, Secret, Token};
use lictor_catalog::{AclCommand, AclRow, Outcome, Refusal, TxnFailure, TxnFault};
use std::sync::Arc;
use uuid::Uuid;

/// The outcome of a command that the caller may not execute.
pub fn denied_outcome(refused: Denied, caller: &Caller) -> Outcome {
    let denied = |right: &Right| Refusal::Denied { why: caller.lacks(right), rule: right.rule().to_string() };
    match refused {
        Denied::Lacks(right) => Outcome::Refused(denied(&right)),
        Denied::Operations(lacking) => {
            let failed = |(op, right): (usize, Right)| TxnFailure { op, fault: TxnFault::Refused(denied(&right)) };
            Outcome::Txn(Err(lacking.into_iter().map(failed).collect()))
        }
        Denied::Unknown(subject) => Outcome::Refused(Refusal::Unknown(subject)),
        Denied::Leader => {
            let reason = "Permission denied: only the leader itself does this".to_owned();
            Outcome::Refused(Refusal::Denied { why: reason, rule: String::new() })
        }
    }
}

/// The outcome of a command whose caller has no valid token.
pub fn token_error_outcome(error: TokenError) -> Outcome {
    Outcome::Refused(Refusal::Denied { why: error.to_string(), rule: String::new() })
}

/// Generates the ids and secrets that a new row lacks. `next` must return values that cannot be guessed.
pub fn generate_ids(command: &mut AclCommand, next: impl Fn() -> Uuid) {
    let row = match command {
        AclCommand::Bootstrap { token, .. } => return generate_token_ids(token, next),
        AclCommand::Create(row) => row,
        AclCommand::Found { .. } | AclCommand::Update(_) | AclCommand::Delete(_) | AclCommand::RememberDeletion(_) => {
            return;
        }
    };
    match row {
        AclRow::Policy(policy) if policy.id.is_nil() => {
            *policy = Arc::new(AclPolicy { id: next(), ..(**policy).clone() });
        }
        AclRow::Role(role) if role.id.is_nil() => *role = Arc::new(AclRole { id: next(), ..(**role).clone() }),
        AclRow::Binding(rule) if rule.id.is_nil() => *rule = Arc::new(BindingRule { id: next(), ..(**rule).clone() }),
        AclRow::Token(token) | AclRow::SpelledToken(token, _) | AclRow::HeldToken(token, _) => {
            generate_token_ids(token, next)
        }
        AclRow::Policy(_) | AclRow::Role(_) | AclRow::Binding(_) | AclRow::Method(_) => {}
    }
}

/// As [`generate_ids`], for a token.
pub fn generate_token_ids(token: &mut Arc<Token>, next: impl Fn() -> Uuid) {
    let mut completed = (**token).clone();
    if completed.accessor.is_nil() {
        completed.accessor = next();
    }
    if completed.secret.reveal().is_empty() {
        completed.secret = Secret::from(next().to_string());
    }
    completed.digest = digest(completed.secret.reveal());
    *token = Arc::new(completed);
}
