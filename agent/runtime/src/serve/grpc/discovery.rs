//! One xDS stream of a client outside the mesh: checks its token, and watches the services that it requests.

use super::quota::{Quota, Share, token_hash};
use super::status::{Code, Status};
use super::stream::{NEXT_STREAM_ID, invalid, ticks};
use super::watches::Watches;
use crate::os::clock;
use crate::os::throttle::throttled;
use arc_swap::ArcSwap;
use bytes::Bytes;
use futures_util::stream::{BoxStream, SelectAll, StreamExt as _};
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use lictor_api::acl::Permissions;
use lictor_api::conditions;
use lictor_base::sync::lock;
use lictor_catalog::Authorizer as _;
use lictor_catalog::model::{Condition, ConditionKind, Secret};
use lictor_dispatch::authorize;
use lictor_dispatch::host::StateMachine as _;
use lictor_dns::{Settings, Target};
use lictor_mesh::{Data, Resource};
use lictor_xds::discovery::{Endpoints, Session};
use std::collections::VecDeque;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex};
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::Interval;

/// Limits the xDS targets that all streams watch together, since each may need a blocking query.
static TARGETS: Quota = Quota::new(20_480);
/// Maximum number of streams that watch nothing, so that callers without any permission cannot use up all streams.
const IDLE_MAX: usize = 256;
static IDLE: Semaphore = Semaphore::const_new(IDLE_MAX);
/// Hashes of the tokens that were deleted or expired while a stream used them, the latest first.
static LOST_TOKENS: Mutex<VecDeque<u64>> = Mutex::new(VecDeque::new());
const LOST_TOKENS_MAX: usize = 64;

#[derive(PartialEq)]
struct StreamPermissions {
    granted: Permissions,
    /// Whether `granted` are the token's real permissions, and not a substitute during an outage.
    are_known: bool,
}

/// A stream of target names with their current endpoints; `None` while those are unknown.
type Updates = BoxStream<'static, (String, Option<Endpoints>)>;

pub(super) struct DiscoveryStream {
    /// Identifies the condition that this stream raises.
    id: u64,
    watches: Arc<Watches>,
    live_settings: Arc<ArcSwap<Settings>>,
    settings: Arc<Settings>,
    token: Secret,
    /// The permissions of the stream's token. `None` before the first request.
    permissions: Option<StreamPermissions>,
    body: Incoming,
    session: Session,
    updates: SelectAll<Updates>,
    /// One unit of the `TARGETS` quota for each watched target.
    shares: Vec<Share>,
    /// A permit of [`IDLE`], which the stream must hold from its next tick on while it watches nothing.
    idle_permit: Option<SemaphorePermit<'static>>,
    /// Whether endpoints were not sent, because the client may have newer ones.
    has_withheld: bool,
    ticks: Interval,
}

impl DiscoveryStream {
    pub(super) fn new(watches: Arc<Watches>, settings: Arc<ArcSwap<Settings>>, token: Secret, body: Incoming) -> Self {
        watches.dispatcher.handle.meter.xds_streams.fetch_add(1, Relaxed);
        Self {
            id: NEXT_STREAM_ID.fetch_add(1, Relaxed),
            watches,
            settings: settings.load_full(),
            live_settings: settings,
            token,
            permissions: None,
            body,
            session: Session::default(),
            updates: SelectAll::new(),
            shares: Vec::new(),
            idle_permit: None,
            has_withheld: false,
            ticks: ticks(),
        }
    }

    /// The next response, or the status with which the stream ends. With `Unavailable`, its connection should end too.
    pub(super) async fn response(&mut self) -> Result<Bytes, Status> {
        self.next().await.inspect_err(|Status { code, message }| {
            if *code != Code::Ok {
                throttled!(warn, client = ?self.session.client(), "an xDS stream is ended: {message}");
            }
            if *code == Code::Unauthenticated {
                self.report_lost_token();
            }
        })
    }

    async fn next(&mut self) -> Result<Bytes, Status> {
        loop {
            if let Some(response) = self.session.response() {
                return Ok(response);
            }
            tokio::select! {
                frame = self.body.frame() => match frame {
                    Some(Ok(frame)) => self.receive(&frame.into_data().unwrap_or_default()).await?,
                    Some(Err(_)) | None => return Err(Status::new(Code::Ok, "")),
                },
                Some((name, endpoints)) = self.updates.next() => self.update(&name, endpoints),
                _ = self.ticks.tick() => self.tick().await?,
            }
        }
    }

    fn update(&mut self, name: &str, endpoints: Option<Endpoints>) {
        let may_be_older = self.session.is_resumed(name) && self.watches.dispatcher.is_behind_others();
        self.has_withheld |= may_be_older;
        self.session.update(name, if may_be_older { None } else { endpoints });
    }

    async fn receive(&mut self, bytes: &[u8]) -> Result<(), Status> {
        let needs_updates = self.session.receive(bytes).map_err(invalid)?;
        if let (None, Some(token)) = (&self.permissions, self.session.token()) {
            if self.token.reveal().is_empty() {
                self.token = token.clone();
            }
            self.permissions = Some(StreamPermissions::of(&self.watches, &self.token).await?);
        }
        if needs_updates { self.resubscribe() } else { Ok(()) }
    }

    async fn tick(&mut self) -> Result<(), Status> {
        if self.permissions.is_none() {
            return Err(Status::new(Code::DeadlineExceeded, "no request has arrived"));
        }
        if self.watches.dispatcher.is_behind_others() {
            return Err(Status::new(Code::Unavailable, "this server is not part of a quorum; connect to another one"));
        }

        let permissions = StreamPermissions::of(&self.watches, &self.token).await?;
        self.report_rejections(&permissions.granted);
        let settings = self.live_settings.load_full();
        let has_changed = self.permissions.as_ref() != Some(&permissions) || !Arc::ptr_eq(&settings, &self.settings);
        if std::mem::take(&mut self.has_withheld) || has_changed {
            self.permissions = Some(permissions);
            self.settings = settings;
            self.resubscribe()?;
        }

        if self.shares.is_empty() && self.idle_permit.is_none() {
            self.idle_permit = Some(IDLE.try_acquire().map_err(|_exhausted| {
                let message = format!("{IDLE_MAX} xDS streams read no service already; use a token with service:read");
                Status::new(Code::ResourceExhausted, message)
            })?);
        }
        Ok(())
    }

    /// Subscribes anew. The old subscriptions end afterwards, so that the watches which are still needed go on.
    fn resubscribe(&mut self) -> Result<(), Status> {
        let Some(StreamPermissions { granted, are_known }) = &self.permissions else { return Ok(()) };
        let mut updates = SelectAll::new();
        self.shares.clear();
        self.idle_permit = None;

        for name in self.session.names().map(str::to_owned).collect::<Vec<_>>() {
            match Target::parse(&name, &self.settings) {
                Some(target) if granted.service_read(target.service()) => {
                    self.shares.push(TARGETS.take(&self.token).ok_or_else(|| {
                        let message = "this token has its share of this agent's xDS targets already; use another agent";
                        Status::new(Code::ResourceExhausted, message)
                    })?);
                    if !granted.reads_any(lictor_catalog::acl::Resource::Node) {
                        throttled!(
                            warn,
                            "the xDS target {name:?} gets no endpoints; give the client's token node:read"
                        );
                    }
                    updates.push(self.watch(name, target, granted.clone()));
                }
                Some(_) if !are_known => self.session.update(&name, None),
                target => {
                    let remedy = match target {
                        Some(_) => "give the client's token service:read on it",
                        None => "use a service's name, or a name like web.service.consul",
                    };
                    throttled!(warn, "the xDS target {name:?} gets no endpoints; {remedy}");
                    self.session.update(&name, Some(Endpoints::default()));
                }
            }
        }

        self.updates = updates;
        Ok(())
    }

    fn watch(&self, name: String, target: Target, granted: Permissions) -> Updates {
        let resource = Resource::Rows(target.service().to_owned(), target.datacenter().map(str::to_owned));
        let values = self.watches.subscribe(Some(&self.token), &resource, Some(granted.clone()));

        let settings = Arc::clone(&self.settings);
        let mut omitted = 0;
        let updates = values.map(move |data| {
            if let Data::Refused(reason) = &data {
                throttled!(warn, "the xDS target {name:?} waits: {reason}");
            }
            let Data::Rows(instances) = data else { return (name.clone(), None) };

            let endpoints = Endpoints::of(&target, &instances, &settings, &granted);
            let omitted_before = std::mem::replace(&mut omitted, endpoints.omitted());
            if omitted > omitted_before {
                throttled!(warn, omitted, "the xDS target {name:?} omits instances: each needs an IP address and a port, and their number is limited");
            }
            (name.clone(), Some(endpoints))
        });
        updates.boxed()
    }

    /// Raises a condition if the client rejects endpoints, but only for a service that its token may read.
    fn report_rejections(&self, granted: &Permissions) {
        let is_readable =
            |name| Target::parse(name, &self.settings).is_some_and(|target| granted.service_read(target.service()));
        let rejection = self.session.rejections().find(|(name, _)| is_readable(name));
        self.set_condition(rejection.map(|(name, reason)| {
            Condition::new(
                ConditionKind::EnvoyRejection,
                format!("an xDS client outside the mesh rejects {name:?}: {reason:?}"),
            )
        }));
    }

    /// Raises a condition for a deleted or expired token, if it has watched a service here. Each retry renews it.
    fn report_lost_token(&self) {
        let token = token_hash(&self.token);
        let mut lost = lock(&LOST_TOKENS);
        if !lost.contains(&token) {
            if self.shares.is_empty() {
                return;
            }
            lost.truncate(LOST_TOKENS_MAX - 1);
            lost.push_front(token);
        }
        let condition = || {
            let client = self.session.client();
            Condition::new(ConditionKind::XdsToken, format!("the xDS client {client:?} keeps its last endpoints"))
        };
        self.watches.dispatcher.state.conditions().note_event(conditions::Source::XdsTokens, condition, clock::now());
    }

    fn set_condition(&self, condition: Option<Condition>) {
        self.watches.dispatcher.state.conditions().set(conditions::Source::Proxy(self.id), condition, clock::now());
    }
}

impl Drop for DiscoveryStream {
    fn drop(&mut self) {
        self.set_condition(None);
        self.watches.dispatcher.handle.meter.xds_streams.fetch_sub(1, Relaxed);
    }
}

impl StreamPermissions {
    async fn of(watches: &Watches, token: &Secret) -> Result<Self, Status> {
        let dispatcher = &*watches.dispatcher;
        let secret = dispatcher.speakers.secret_for(token.reveal());
        let view = dispatcher.view();
        let caller = authorize::resolve(dispatcher, &view, &secret).await;
        let caller = caller.map_err(|error| Status::new(Code::Unauthenticated, format!("unauthenticated: {error}")))?;
        let are_known = caller.is_some() && (view.caught_up || !dispatcher.handle.facts.config.server);
        let caller = caller.unwrap_or_else(|| authorize::by_down_policy(dispatcher, &secret));
        Ok(Self { granted: caller.may.clone(), are_known })
    }
}
