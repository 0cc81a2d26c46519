//! The one place where a caller's command enters the log: authorized before, and its outcome filtered after.

use super::Filtered;
use crate::admission;
use crate::forward::consistent_view;
use crate::host::Host;
use lictor_api::acl::{self, Caller, Permissions, Principal};
use lictor_api::call::{Call, Consistency};
use lictor_base::time::Instant;
use lictor_catalog::acl::{Access, Resource};
use lictor_catalog::{Authorizer, Command, Outcome, Store};
use lictor_core::effect::WriteError;
use std::cell::Cell;

/// What permits a command.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Grant {
    /// The rules of the caller's token.
    Token,
    /// The token's rules, for a command of an agent. Here `node:write` is also enough to report health.
    AgentSync,
    /// A credential that the handler has verified, as in a login.
    Handler,
}

/// Executes a command at the leader. `call` is the HTTP request that it comes from.
pub(crate) async fn execute<H: Host>(
    host: &H,
    command: Command,
    caller: &Caller,
    grant: Grant,
    call: Option<&Call>,
    deadline: Instant,
) -> Result<Filtered<Outcome>, WriteError> {
    let filtered = |outcome| Ok(Filtered::outcome(outcome, &caller.may));
    let uses_write_permission = match authorize(&host.view().store, &command, caller, grant) {
        Ok(uses_write_permission) => uses_write_permission,
        Err(refusal) => return filtered(refusal),
    };

    // Anyone could fill the log with commands that need no write permission, such as destroying an unknown session.
    // Those that change nothing are therefore answered without a log entry.
    if !uses_write_permission {
        let view =
            consistent_view(host, host.view(), Consistency::Default, deadline).await.map_err(WriteError::Unserved)?;
        if let Err(refusal) = authorize(&view.store, &command, caller, grant) {
            return filtered(refusal);
        }
        if let Some(outcome) = outcome_if_no_op(&view.store, &command) {
            return filtered(outcome);
        }
    }

    filtered(admission::write(host, command, &caller.who, call, deadline).await?)
}

/// Returns whether the command uses a write permission. The error is the outcome of a denied command.
fn authorize(store: &Store, command: &Command, caller: &Caller, grant: Grant) -> Result<bool, Outcome> {
    // `Anyone` may write everything. A verified credential needs no permission, and uses none.
    if grant == Grant::Handler || caller.who == Principal::Anyone {
        return Ok(grant != Grant::Handler);
    }
    let recorder = WriteRecorder { permissions: &caller.may, used: Cell::new(false) };
    match command.permit(store, &recorder) {
        Ok(()) => Ok(recorder.used.get()),
        Err(_) if grant == Grant::AgentSync && command.is_permitted_health_report(store, &caller.may) => Ok(true),
        Err(denied) => Err(acl::denied_outcome(denied, caller)),
    }
}

/// The outcome of a command that would change nothing.
fn outcome_if_no_op(store: &Store, command: &Command) -> Option<Outcome> {
    // The leader refuses a command above the feature level before it enters the log.
    if command.level() > store.feature_level() {
        return None;
    }
    let applied = store.dry_run(command.clone());
    (!applied.touched.all && applied.touched.watches.is_empty()).then_some(applied.outcome)
}

/// Records whether a write permission was granted.
struct WriteRecorder<'a> {
    permissions: &'a Permissions,
    used: Cell<bool>,
}

impl Authorizer for WriteRecorder<'_> {
    fn allows(&self, access: Access, resource: Resource, name: &str) -> bool {
        let allowed = self.permissions.allows(access, resource, name);
        if allowed && matches!(access, Access::Write | Access::WriteBelow) {
            self.used.set(true);
        }
        allowed
    }
}
