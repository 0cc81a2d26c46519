//! Names the caller of a request for the audit log.

use super::dispatch::Dispatcher;
use crate::telemetry::audit::{Audit, Line};
use lictor_api::acl::{Caller, Principal};
use lictor_api::call::{Call, Reply};
use lictor_api::http::acl::{MISSING_RULE, is_unknown_token};
use lictor_api::http::route::{Permission, ServedBy};
use lictor_api::http::routes::{self, Found};
use lictor_dispatch::authorize;
use lictor_dispatch::host::{Clock as _, Host as _, StateMachine as _};
use std::mem;
use std::sync::Arc;
use tokio::sync::Semaphore;

/// Bounds the lines that wait for a server to name their token.
static LOOKUPS: Semaphore = Semaphore::const_new(1024);

/// Written when it is dropped: also if the client has gone before the response.
pub(crate) struct AuditRecord {
    host: Arc<Dispatcher>,
    line: Line,
    /// The secret of a token that was not known at the start. The request may wait for a leader that knows it.
    unresolved: Option<String>,
    /// Whether another server may know that token, and has not been asked yet.
    needs_lookup: bool,
}

impl AuditRecord {
    /// Boxed, so that it does not make every waiting query larger.
    pub(super) async fn begin(host: &Arc<Dispatcher>, audit: &Audit, call: &Call, mut line: Line) -> Box<Self> {
        let secret = host.resolver().secret_for(call.secret());
        let caller = if audit.is_synchronous() {
            authorize::identify(&**host, &host.view(), &secret).await.ok()
        } else {
            known_caller(host, &secret)
        };
        caller.iter().for_each(|caller| line.identify(caller));

        // While no server responds, `down_policy` substitutes a caller: `Anyone`, or a token with the nil accessor.
        let is_resolved = caller.is_some_and(|caller| match caller.who {
            Principal::Anyone => !host.resolver().enabled(),
            Principal::Token(accessor) => !accessor.is_nil(),
            Principal::Anonymous | Principal::Recovery(_) => true,
        });
        let needs_lookup = !is_resolved
            && matches!(routes::find(host.facts(), call), Found::Route(route, _)
            if route.permission != Permission::Open && route.served_by != ServedBy::Agent);
        Box::new(Self { host: Arc::clone(host), line, unresolved: (!is_resolved).then_some(secret), needs_lookup })
    }

    pub(crate) async fn finish(mut self: Box<Self>, reply: &Reply) {
        self.line.record(reply);
        // A refused token stays unknown even if it has arrived since.
        if is_unknown_token(reply) {
            self.unresolved = None;
        }

        if self.host.audit.as_ref().is_some_and(Audit::is_synchronous) && mem::take(&mut self.needs_lookup) {
            let token_accepted = matches!(reply.status, 200 | 404 | 409) || reply.header(MISSING_RULE).is_some();
            if token_accepted {
                Box::pin(self.identify_at_leader()).await;
            }
        }
    }

    async fn identify_at_leader(&mut self) {
        if let Some(secret) = &self.unresolved
            && let Some(caller) = authorize::identify_at_leader(&*self.host, secret).await
        {
            self.line.identify(&caller);
        }
    }

    /// Fills the agent's cache, so that the further requests of this token need no lookup.
    async fn look_up(mut self) {
        let Some(secret) = &self.unresolved else { return };
        match authorize::resolve(&*self.host, &self.host.view(), secret).await {
            Ok(Some(caller)) => self.line.identify(&caller),
            Ok(None) | Err(_) => self.identify_at_leader().await,
        }
    }
}

impl Drop for AuditRecord {
    fn drop(&mut self) {
        let Some(audit) = &self.host.audit else { return };
        let mut line = mem::take(&mut self.line);
        let Some(secret) = self.unresolved.take() else { return audit.write(line) };

        if let Some(caller) = known_caller(&self.host, &secret) {
            line.identify(&caller);
        } else if self.needs_lookup
            && !audit.is_synchronous()
            && let Ok(runtime) = tokio::runtime::Handle::try_current()
            && let Ok(permit) = LOOKUPS.try_acquire()
        {
            let record = Self { host: Arc::clone(&self.host), line, unresolved: Some(secret), needs_lookup: false };
            runtime.spawn(async move {
                record.look_up().await;
                drop(permit);
            });
            return;
        }
        audit.write(line);
    }
}

/// The caller with this secret, if this agent knows it without a server.
fn known_caller(host: &Dispatcher, secret: &str) -> Option<Arc<Caller>> {
    if host.facts().config.server {
        return authorize::identify_locally(host, &host.view(), secret).ok();
    }
    let resolver = host.resolver();
    let cached = || resolver.told(secret, host.now(), host.unix_ms()).map(|(caller, _)| caller);
    resolver.without_catalog(secret).ok()?.or_else(cached)
}
