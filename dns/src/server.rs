//! The listeners, and the client for recursors. Only this module uses sockets, threads, tasks and the system's
//! randomness; its system calls are in `crate::os`.
//!
//! It never looks up a name in the catalog itself: `crate::message` computes each reply from the rows of a `Source`.
//!
//! A UDP query that needs no waiting is answered by the thread that received it (`udp.rs`), which applies the rate
//! limit (`limiter.rs`) and reuses recent replies (`reply_cache.rs`). A query that must wait for rows or for a recursor
//! is answered by a task, and one with a large answer by a blocking thread (`large.rs`). This file limits the number
//! of waiting queries and the time to fetch rows. `resolver.rs` forwards queries to recursors, and caches their replies.
//!
//! Over TCP and TLS, each connection is a task (`tcp.rs`). hickory-server decodes each query into its `Request`, and
//! `Handler` answers it. `outbox.rs` collects the responses to pipelined queries into one write.

mod handler;
mod large;
mod limiter;
mod outbox;
mod reply_cache;
mod resolver;
mod tcp;
mod udp;

pub(crate) use handler::Handler;
pub use resolver::exchange::relayed;
#[cfg(test)]
pub(crate) use tcp::TCP_MAX;
pub use tcp::{Admit, Stream};

use crate::lookup::{Fetched, Lookup};
use crate::message::{self, Needs, Question};
use crate::os;
use crate::recursion::Recursion;
use crate::rows::Key;
use crate::settings::Settings;
use crate::slot::Slots;
use crate::source::{Source, Unavailable};
use futures_util::future::join_all;
use large::LargeAnswers;
use lictor_catalog::SplitMix64;
use limiter::Limiter;
use resolver::Resolver;
use std::hash::{BuildHasher as _, RandomState};
use std::io;
use std::net::{SocketAddr, TcpListener, UdpSocket};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use udp::{Stop, Worker};

/// Maximum number of queries that wait for rows of the catalog. Further ones get SERVFAIL.
const FETCHES_MAX: usize = 1024;
/// Maximum number of queries that wait for recursors. Further ones get the reply of [`Question::give_up`].
const RECURSIONS_MAX: usize = 1024;
/// Timeout for fetching rows of the catalog. Stub resolvers give up after this long.
const FETCH_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout for the addresses of SRV targets, without which an answer is still of use.
const ADDITIONALS_TIMEOUT: Duration = Duration::from_millis(500);

/// Returns the current settings, so that a reload applies to the next question.
pub trait CurrentSettings: Fn() -> Arc<Settings> + Send + Sync + 'static {}
impl<F: Fn() -> Arc<Settings> + Send + Sync + 'static> CurrentSettings for F {}

/// Binds `sockets` UDP sockets and a TCP listener to one address. Port 0 selects a free port.
///
/// # Errors
/// Names the address, what is wrong with it, and what to do.
pub fn bind(address: SocketAddr, sockets: usize) -> io::Result<(Vec<UdpSocket>, TcpListener)> {
    // A port that is free for TCP may be in use for UDP, so several are tried.
    let tries = if address.port() == 0 { 16 } else { 1 };
    let mut last_error = io::Error::from(io::ErrorKind::AddrInUse);
    for _ in 0..tries {
        match bind_once(address, sockets) {
            Ok(bound) => return Ok(bound),
            Err(error) => last_error = error,
        }
    }

    let remedy = match last_error.kind() {
        io::ErrorKind::AddrInUse => {
            "another DNS server (perhaps another agent) holds the port: stop it, or set `ports.dns` or `addresses.dns`"
        }
        io::ErrorKind::AddrNotAvailable => "this machine has no such address: set `addresses.dns` or `client_addr`",
        io::ErrorKind::PermissionDenied => os::PORT_DENIED,
        _ => "set `ports.dns` or `addresses.dns` to an address that can be bound",
    };
    Err(io::Error::new(last_error.kind(), format!("cannot serve DNS on {address}: {last_error}; {remedy}")))
}

/// Binds TCP first, whose port cannot be shared: a second agent must fail rather than receive half of the UDP queries.
fn bind_once(address: SocketAddr, sockets: usize) -> io::Result<(Vec<UdpSocket>, TcpListener)> {
    let listener = os::listen_tcp(address)?;
    let address = listener.local_addr()?;
    let sockets = sockets.clamp(1, os::UDP_SOCKETS_MAX);
    let udp = (0..sockets).map(|_| os::bind_udp(address, sockets > 1)).collect::<io::Result<_>>()?;
    Ok((udp, listener))
}

/// A server for any number of addresses.
pub struct Server<S, F>(Arc<Shared<S, F>>);

/// What every thread and connection shares.
struct Shared<S, F> {
    source: Arc<S>,
    settings: F,
    fetches: Arc<Semaphore>,
    /// Permits for fetches from other datacenters, separate so that an unresponsive one cannot starve local queries.
    remote_fetches: Arc<Semaphore>,
    large_answers: LargeAnswers,
    /// The answer cache for TCP connections and for questions that have waited for rows. Each UDP socket has its own.
    slots: Slots,
    recursions: Arc<Semaphore>,
    resolver: Resolver,
    limiter: Limiter,
}

/// Tells threads to stop, also when serving is dropped halfway.
struct StopOnDrop {
    stop: Arc<Stop>,
    _pipe: io::PipeWriter,
}

impl Drop for StopOnDrop {
    fn drop(&mut self) {
        self.stop.is_set.store(true, Ordering::Relaxed);
    }
}

impl<S: Source, F: CurrentSettings> Server<S, F> {
    pub fn new(settings: F, source: Arc<S>) -> Self {
        let resolver = Resolver::default();
        let limiter = Limiter::default();
        let fetches = Arc::new(Semaphore::new(FETCHES_MAX));
        let remote_fetches = Arc::new(Semaphore::new(FETCHES_MAX));
        let recursions = Arc::new(Semaphore::new(RECURSIONS_MAX));
        Self(Arc::new(Shared {
            source,
            settings,
            fetches,
            remote_fetches,
            large_answers: LargeAnswers::default(),
            slots: Slots::default(),
            recursions,
            resolver,
            limiter,
        }))
    }

    #[cfg(test)]
    pub(crate) fn handler(&self) -> Handler<S, F> {
        Handler(Arc::clone(&self.0))
    }

    /// Serves the sockets until `stop` completes, then waits for their threads. `admit` prepares each TCP connection.
    /// Needs a tokio runtime with I/O and
    /// time.
    ///
    /// # Errors
    /// A socket that cannot be set up, or a thread that cannot be started.
    pub async fn serve(
        &self,
        sockets: (Vec<UdpSocket>, TcpListener),
        admit: impl Admit,
        stop: impl Future<Output = ()>,
    ) -> io::Result<()> {
        let (udp, tcp) = sockets;
        let (pipe, writer) = io::pipe()?;
        let stop_guard = StopOnDrop { stop: Arc::new(Stop { is_set: AtomicBool::new(false), pipe }), _pipe: writer };

        tcp.set_nonblocking(true)?;
        let listener = tokio::net::TcpListener::from_std(tcp)?;
        let runtime = tokio::runtime::Handle::current();
        let mut threads = Vec::with_capacity(udp.len());
        for socket in udp {
            let worker = Worker::new(socket, Arc::clone(&self.0), runtime.clone(), Arc::clone(&stop_guard.stop))?;
            let thread = std::thread::Builder::new().name("dns".to_owned());
            threads.push(thread.spawn(move || worker.run())?);
        }

        tokio::select! {
            () = stop => {}
            never = tcp::accept(listener, Arc::clone(&self.0), admit) => match never {},
        }

        drop(stop_guard);
        let join_threads = move || {
            for thread in threads {
                let _ = thread.join();
            }
        };
        tokio::task::spawn_blocking(join_threads).await.map_err(io::Error::other)
    }
}

/// An RNG for the order of answers. `RandomState` is the standard library's access to the system's randomness.
fn rng() -> SplitMix64 {
    SplitMix64::new(RandomState::new().hash_one(0))
}

/// Writes the reply from the rows, which are fetched first if they are `None`.
async fn resolve<S: Source>(
    lookup: &Lookup<'_, S>,
    question: &mut Question,
    fetched: Option<Fetched<S::Held>>,
    out: &mut Vec<u8>,
) -> Result<(), Recursion> {
    let fetched = match fetched {
        Some(fetched) => fetched,
        None => lookup.fetch().await,
    };
    let mut rng = rng();
    // In an async block, so that the timer starts at the first poll.
    let timeout = async { tokio::time::sleep(ADDITIONALS_TIMEOUT).await };
    lookup.resolve(question, fetched, timeout, &mut |bound| rng.below(bound), out).await
}

impl<S: Source, F: CurrentSettings> Shared<S, F> {
    /// A permit to wait for `needs`; `None` if too many queries already do.
    fn try_permit(&self, question: &Question, needs: &Needs) -> Option<OwnedSemaphorePermit> {
        let permits = match needs {
            Needs::Thread(scope) => self.large_answers.places(scope),
            Needs::Part(_) if question.may_be_remote() => &self.remote_fetches,
            Needs::Part(_) => &self.fetches,
            Needs::Recursion(_) => &self.recursions,
        };
        Arc::clone(permits).try_acquire_owned().ok()
    }

    /// Waits for what an answer needs, and writes the reply.
    async fn wait_and_respond(
        &self,
        mut question: Box<Question>,
        needs: Needs,
        permit: OwnedSemaphorePermit,
        settings: &Arc<Settings>,
        out: &mut Vec<u8>,
    ) {
        let is_large = matches!(needs, Needs::Thread(_));
        let key = match needs {
            Needs::Recursion(recursion) => return self.recurse(&question, recursion, settings, out).await,
            Needs::Part(scope) | Needs::Thread(scope) => question.key(scope),
        };
        let resolving = self.resolve(&mut question, key, is_large, settings, out);
        let resolved = tokio::time::timeout(FETCH_TIMEOUT, resolving).await;
        let finished = resolved.ok().flatten().unwrap_or_else(|| {
            message::finish(&question, Err(Unavailable), settings, self.source.now_unix(), &mut |_| 0, out)
        });

        let Err(recursion) = finished else { return };
        // Slow recursors must not use up the permits for fetching from the catalog.
        drop(permit);
        match self.recursions.try_acquire() {
            Ok(_permit) => self.recurse(&question, recursion, settings, out).await,
            Err(_) => question.give_up(Needs::Recursion(recursion), settings, out),
        }
    }

    /// Waits for the rows, and writes the reply. `None` if the runtime is shutting down.
    async fn resolve(
        &self,
        question: &mut Question,
        key: Key,
        is_large: bool,
        settings: &Arc<Settings>,
        out: &mut Vec<u8>,
    ) -> Option<Result<(), Recursion>> {
        let lookup = Lookup { key: &key, settings, source: &*self.source };
        // A large answer loads its rows only once it has a thread, so they are fresh enough for those queued behind it.
        let fetched = if is_large { None } else { Some(lookup.fetch().await) };
        if let Some(rows) = fetched.as_ref().and_then(|fetched| lookup.large_rows(fetched)) {
            self.slots.expire(settings, self.source.now_unix());
            lookup.assign_slots(question, &self.slots, rows, true);
        } else if !is_large {
            return Some(resolve(&lookup, question, fetched, out).await);
        }

        let scope = key.scope.clone();
        let source = Arc::clone(&self.source);
        let settings = Arc::clone(settings);
        let mut moved = question.clone();
        let resolving = async move {
            let mut reply = Vec::new();
            let lookup = Lookup { key: &key, settings: &settings, source: &*source };
            let resolved = resolve(&lookup, &mut moved, fetched, &mut reply).await;
            (moved, reply, resolved)
        };
        let resolved;
        (*question, *out, resolved) = self.large_answers.run(&scope, resolving).await?;
        Some(resolved)
    }

    /// Asks recursors, and writes the reply.
    async fn recurse(&self, question: &Question, recursion: Recursion, settings: &Settings, out: &mut Vec<u8>) {
        let recursors = &settings.recursors;
        let now = self.source.now_unix();
        match recursion {
            Recursion::Question => {
                let (message, transport) = question.to_recursors();
                let reply = self.resolver.query(&message, transport, recursors, now).await;
                question.pass_on(reply, settings, out);
            }
            Recursion::Hosts(answer, hosts) => {
                let look_up = hosts.into_iter().map(async |host| {
                    let found = self.resolver.addresses(&host, question.query.query_type(), recursors, now).await;
                    (host, found)
                });
                question.complete(answer, join_all(look_up).await, settings, out);
            }
        }
    }
}
