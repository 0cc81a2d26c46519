//! Names the caller of a request for the audit log.

use super::dispatch::Dispatcher;
use crate::telemetry::audit::{Audit, Line};
use lictor_api::acl::Principal;
use lictor_api::call::{Call, Reply};
use lictor_api::http::acl::{MISSING_RULE, is_unknown_token};
use lictor_api::http::route::{Permission, ServedBy};
use lictor_api::http::routes::{self, Found};
use lictor_dispatch::authorize;
use lictor_dispatch::host::{Clock as _, Host as _, StateMachine as _};

/// Written when it is dropped.
pub(crate) struct AuditRecord<'a> {
    host: &'a Dispatcher,
    line: Line<'a>,
    /// The secret of a token that was not known at the start. The request may wait for a leader that knows it.
    unresolved: Option<String>,
    /// Whether another server may check that token.
    is_forwardable: bool,
}

impl<'a> AuditRecord<'a> {
    pub(super) async fn begin(host: &'a Dispatcher, audit: &'a Audit, call: &Call) -> Self {
        let secret = host.resolver().secret_for(call.secret());
        let caller = authorize::identify(host, &host.view(), &secret).await;
        // While no server responds, `down_policy` substitutes a caller: `Anyone`, or a token with the nil accessor.
        let is_resolved = caller.as_ref().is_ok_and(|caller| match caller.who {
            Principal::Anyone => !host.resolver().enabled(),
            Principal::Token(accessor) => !accessor.is_nil(),
            Principal::Anonymous | Principal::Recovery(_) => true,
        });
        let is_forwardable = !is_resolved
            && matches!(routes::find(host.facts(), call), Found::Route(route, _)
            if route.permission != Permission::Open && route.served_by != ServedBy::Agent);
        Self { host, line: audit.line(call, &caller), unresolved: (!is_resolved).then_some(secret), is_forwardable }
    }

    pub(crate) async fn finish(mut self, reply: &Reply) {
        self.line.record(reply);
        // A refused token stays unknown even if it has arrived since.
        if is_unknown_token(reply) {
            self.unresolved = None;
        }

        let token_accepted = matches!(reply.status, 200 | 404 | 409) || reply.header(MISSING_RULE).is_some();
        if self.is_forwardable
            && token_accepted
            && let Some(secret) = &self.unresolved
            && let Some(caller) = Box::pin(authorize::identify_at_leader(self.host, secret)).await
        {
            self.line.identify(&caller);
        }
    }
}

impl Drop for AuditRecord<'_> {
    fn drop(&mut self) {
        let Some(secret) = &self.unresolved else { return };
        let host = self.host;
        let caller = if host.facts().config.server {
            authorize::identify_locally(host, &host.view(), secret).ok()
        } else {
            host.resolver().told(secret, host.now(), host.unix_ms()).map(|(caller, _)| caller)
        };
        if let Some(caller) = caller {
            self.line.identify(&caller);
        }
    }
}
