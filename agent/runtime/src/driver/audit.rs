//! Identifies the caller of a request for the audit log, and cancels the request if that log closes.
//!
//! Among the servers' logs of changes, only one has a request: that of the server which executes or denies it. That
//! server marks its response, so that one which has passed the request on leaves it out.

use super::dispatch::Dispatcher;
use crate::os::task;
use crate::telemetry::audit::{Audit, Line};
use lictor_api::acl::{Caller, Principal};
use lictor_api::call::{Call, Method, Reply};
use lictor_api::http::acl::{MISSING_RULE, is_unknown_token};
use lictor_api::http::audit::LOGGED;
use lictor_api::http::route::{Permission, ServedBy};
use lictor_api::http::routes::{self, Found};
use lictor_api::http::{outcome, shared};
use lictor_dispatch::authorize;
use lictor_dispatch::host::{AuditLine, Clock as _, Host as _, StateMachine as _};
use std::mem;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Semaphore, watch};
use tokio::task::JoinHandle;

/// Limits the concurrent token lookups at servers that audit lines wait for.
static LOOKUPS: Semaphore = Semaphore::const_new(1024);
/// How long an audit line still waits for its token lookup once the agent is stopping.
const LAST_LOOKUP_TIME: Duration = Duration::from_secs(1);

const STOPPING: &str = "the agent is stopping";

/// The audit line of a request in progress. It is written on drop, so also if the client disconnects early.
pub(crate) struct AuditRecord {
    host: Arc<Dispatcher>,
    line: Line,
    /// The token's secret, if this agent could not resolve it when the request began. The leader may know it.
    unresolved: Option<String>,
    /// Whether the unresolved token is still to be looked up at a server.
    needs_lookup: bool,
    /// A token lookup that runs concurrently with the request, since the token may be deleted right after the response.
    early_lookup: Option<JoinHandle<Option<Arc<Caller>>>>,
    only_reads: bool,
    closing: watch::Receiver<bool>,
}

impl AuditRecord {
    /// Starts the record of a request. It is boxed, so that it does not enlarge the future of every blocking query.
    pub(super) async fn begin(host: &Arc<Dispatcher>, audit: &Audit, call: &Call, mut line: Line) -> Box<Self> {
        let secret = host.resolver().secret_for(call.secret());
        let caller = if audit.is_synchronous() {
            let caller = authorize::identify(&**host, &host.view(), &secret).await.ok();
            caller.inspect(|caller| line.identify(caller, &host.view().store))
        } else {
            identify(host, &mut line, &secret)
        };

        // While no server responds, `down_policy` substitutes a caller: `Anyone`, or a token with the nil accessor.
        let is_resolved = caller.is_some_and(|caller| match caller.who {
            Principal::Anyone => !host.resolver().enabled(),
            Principal::Token(accessor) => !accessor.is_nil(),
            Principal::Anonymous | Principal::Recovery(_) => true,
        });
        let needs_lookup = !is_resolved
            && matches!(routes::find(host.facts(), call), Found::Route(route, _)
            if route.permission != Permission::Open && route.served_by != ServedBy::Agent);
        Box::new(Self {
            host: Arc::clone(host),
            line,
            early_lookup: if needs_lookup && !audit.is_synchronous() { start_lookup(host, &secret) } else { None },
            unresolved: (!is_resolved).then_some(secret),
            needs_lookup,
            only_reads: call.method == Method::Get,
            closing: audit.closing(),
        })
    }

    /// Awaits `execution`. If the audit log closes first, returns the error response to send instead.
    pub(crate) async fn unless_closing<T>(&mut self, execution: Pin<&mut impl Future<Output = T>>) -> Result<T, Reply> {
        let has_no_effect = *self.closing.borrow() || self.only_reads;
        tokio::select! {
            biased;
            _ = self.closing.wait_for(|is_closing| *is_closing) => {}
            result = execution => return Ok(result),
        }
        Err(if has_no_effect { Reply::text(503, STOPPING) } else { outcome::unknown(STOPPING) })
    }

    pub(crate) async fn finish(mut self: Box<Self>, reply: &Reply) {
        self.line.record(reply, &self.host.view().store);
        // If the token was refused as unknown, log it as unknown, even if it has been replicated here since.
        if is_unknown_token(reply) {
            self.unresolved = None;
        }

        if self.host.audit.as_ref().is_some_and(Audit::is_synchronous) && mem::take(&mut self.needs_lookup) {
            let token_accepted = matches!(reply.status, 200 | 404 | 409) || reply.header(MISSING_RULE).is_some();
            if token_accepted {
                Box::pin(until_stop(self.closing.clone(), self.identify_at_leader())).await;
            }
        }
    }

    async fn identify_at_leader(&mut self) {
        if let Some(secret) = &self.unresolved
            && let Some(caller) = authorize::identify_at_leader(&*self.host, secret).await
        {
            self.line.identify(&caller, &self.host.view().store);
        }
    }

    async fn look_up(&mut self) {
        if let Some(lookup) = self.early_lookup.take()
            && let Ok(Some(caller)) = lookup.await
        {
            return self.line.identify(&caller, &self.host.view().store);
        }
        self.identify_at_leader().await;
    }
}

/// Resolves a token in the background. This fills the token cache, so that its later requests need no lookup.
fn start_lookup(host: &Arc<Dispatcher>, secret: &str) -> Option<JoinHandle<Option<Arc<Caller>>>> {
    let permit = LOOKUPS.try_acquire().ok()?;
    let host = Arc::clone(host);
    let secret = secret.to_owned();
    Some(task::spawn(async move {
        let _permit = permit;
        authorize::resolve(&*host, &host.view(), &secret).await.ok().flatten()
    }))
}

/// Awaits `lookup`, but abandons it soon after the audit log begins to close, so that its line is still written.
async fn until_stop(mut closing: watch::Receiver<bool>, lookup: impl Future<Output = ()>) {
    let mut lookup = pin!(lookup);
    tokio::select! {
        () = &mut lookup => return,
        _ = closing.wait_for(|is_closing| *is_closing) => {}
    }
    let _elapsed = tokio::time::timeout(LAST_LOOKUP_TIME, lookup).await;
}

impl Drop for AuditRecord {
    fn drop(&mut self) {
        let Some(audit) = &self.host.audit else { return };
        let mut line = mem::take(&mut self.line);
        if audit.is_searchable() && line.is_passed_on(self.host.view().leading) {
            return;
        }
        let Some(secret) = self.unresolved.take() else { return audit.write(line) };

        if identify(&self.host, &mut line, &secret).is_none()
            && self.needs_lookup
            && !audit.is_synchronous()
            && let Ok(runtime) = tokio::runtime::Handle::try_current()
            && let Ok(permit) = LOOKUPS.try_acquire()
        {
            let mut record = Self {
                host: Arc::clone(&self.host),
                line,
                unresolved: Some(secret),
                needs_lookup: false,
                early_lookup: self.early_lookup.take(),
                only_reads: self.only_reads,
                closing: self.closing.clone(),
            };
            runtime.spawn(async move {
                until_stop(record.closing.clone(), record.look_up()).await;
                drop(permit);
            });
            return;
        }
        audit.write(line);
    }
}

/// The audit line of a request that another agent has forwarded to this server. It is written on drop.
pub(super) struct ForwardedRecord<'a> {
    host: &'a Dispatcher,
    /// `None` once it is clear that the request gets no line.
    line: Option<Line>,
    /// The token's secret, if this server did not know the token when the request began.
    unresolved: Option<String>,
}

impl<'a> ForwardedRecord<'a> {
    pub(super) fn begin(host: &'a Dispatcher, call: &Call) -> Option<Box<Self>> {
        let audit = host.audit.as_ref().filter(|audit| audit.is_searchable())?;
        let mut line = audit.begin(shared::original_write(call).as_ref().unwrap_or(call))?;
        let is_known = identify(host, &mut line, call.secret()).is_some();
        Some(Box::new(Self { host, line: Some(line), unresolved: (!is_known).then(|| call.secret().to_owned()) }))
    }
}

impl AuditLine for ForwardedRecord<'_> {
    fn finish(mut self: Box<Self>, reply: Option<&mut Reply>) {
        let Some((line, reply)) = self.line.as_mut().zip(reply) else {
            self.line = None;
            return;
        };
        line.record(reply, &self.host.view().store);
        if is_unknown_token(reply) {
            self.unresolved = None;
        }
        if reply.header(LOGGED).is_none() {
            reply.headers.push((LOGGED.into(), "true".into()));
        }
    }
}

impl Drop for ForwardedRecord<'_> {
    fn drop(&mut self) {
        let Some((mut line, audit)) = self.line.take().zip(self.host.audit.as_ref()) else { return };
        if let Some(secret) = &self.unresolved {
            identify(self.host, &mut line, secret);
        }
        if !line.is_passed_on(self.host.view().leading) {
            audit.write(line);
        }
    }
}

/// Names the caller with this secret in the line and returns it, if this agent knows it without a server.
fn identify(host: &Dispatcher, line: &mut Line, secret: &str) -> Option<Arc<Caller>> {
    let view = host.view();
    let caller = if host.facts().config.server {
        authorize::identify_locally(host, &view, secret).ok()?
    } else {
        let resolver = host.resolver();
        let cached = || resolver.told(secret, host.now(), host.unix_ms()).map(|(caller, _)| caller);
        resolver.without_catalog(secret).ok()?.or_else(cached)?
    };
    line.identify(&caller, &view.store);
    Some(caller)
}
