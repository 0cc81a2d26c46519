//! Resolves host names by the system's resolver, so that one that hangs delays no other.
//!
//! A look-up blocks a thread, and cannot be cancelled. So callers share the one that runs for their name, and names that
//! failed slowly the last time leave half of the threads to the others.

use crate::os::{clock, exhaustion, socket};
use lictor_base::sync::lock;
use socket2::{Domain, Socket, Type};
use std::collections::{HashMap, HashSet};
use std::io;
use std::net::{SocketAddr, ToSocketAddrs as _};
use std::sync::{Arc, LazyLock, Mutex, MutexGuard};
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};

/// Maximum number of threads for names whose last look-up failed slowly. `THREADS` is the limit for other names.
const SLOW_THREADS: usize = 64;
const THREADS: usize = 256;
const SLOW: Duration = Duration::from_secs(1);
const SLOW_NAMES_MAX: usize = 16_384;

static SYSTEM: LazyLock<Arc<Resolver>> = LazyLock::new(|| Resolver::new(system_addresses));

type Addresses = io::Result<Vec<SocketAddr>>;
type Lookup = watch::Receiver<Option<Addresses>>;

/// The addresses of a host; an empty one is this machine. Fails with `EAGAIN` if other names hold all threads for `wait`.
pub(crate) async fn lookup(host: &str, port: u16, wait: Duration) -> Addresses {
    let host = if host.is_empty() { "127.0.0.1" } else { host };
    if let Ok(ip) = host.parse() {
        return Ok(vec![SocketAddr::new(socket::destination(ip), port)]);
    }
    let mut found = Box::pin(SYSTEM.resolve(host, wait)).await?;
    for address in &mut found {
        address.set_port(port);
    }
    Ok(found)
}

/// As [`lookup`], for `host:port`.
pub(crate) async fn lookup_address(address: &str, wait: Duration) -> Addresses {
    let invalid = || io::Error::new(io::ErrorKind::InvalidInput, "the address is not of the form host:port");
    let (host, port) = lictor_config::dial::host_and_port(address).ok_or_else(invalid)?;
    lookup(host, port, wait).await
}

/// Resolves a name with the system's resolver. glibc reports a lack of file descriptors as an unknown name, so after a
/// failure a test socket is opened to tell the two apart.
fn system_addresses(name: &str) -> Addresses {
    (name, 0).to_socket_addrs().map(Iterator::collect).map_err(|error| {
        let probe = Socket::new(Domain::IPV4, Type::DGRAM, None);
        probe.err().filter(|cause| exhaustion::of(cause).is_some()).unwrap_or(error)
    })
}

struct Resolver {
    system: fn(&str) -> Addresses,
    names: Mutex<Names>,
    threads: Arc<Semaphore>,
    slow_threads: Arc<Semaphore>,
}

#[derive(Default)]
struct Names {
    running: HashMap<String, Lookup>,
    slow: HashSet<String>,
}

impl Resolver {
    fn new(system: fn(&str) -> Addresses) -> Arc<Self> {
        let threads = Arc::new(Semaphore::new(THREADS));
        let slow_threads = Arc::new(Semaphore::new(SLOW_THREADS));
        Arc::new(Self { system, names: Mutex::default(), threads, slow_threads })
    }

    fn names(&self) -> MutexGuard<'_, Names> {
        lock(&self.names)
    }

    async fn resolve(self: &Arc<Self>, name: &str, wait: Duration) -> Addresses {
        let running = self.names().running.get(name).cloned();
        let mut lookup = match running {
            Some(lookup) => lookup,
            None => self.start(name, self.permit(name, wait).await?)?,
        };
        let _ = lookup.changed().await;
        match &*lookup.borrow() {
            Some(Ok(found)) => Ok(found.clone()),
            Some(Err(error)) => Err(error
                .raw_os_error()
                .map_or_else(|| io::Error::other(error.to_string()), io::Error::from_raw_os_error)),
            None => Err(io::ErrorKind::Interrupted.into()),
        }
    }

    async fn permit(&self, name: &str, wait: Duration) -> io::Result<Option<OwnedSemaphorePermit>> {
        if name == "localhost" {
            return Ok(None);
        }
        if self.threads.available_permits() <= THREADS / 2 && self.names().slow.contains(name) {
            // Wait without a limit: the caller's timeout ends this, as it would end the slow look-up.
            return Ok(Arc::clone(&self.slow_threads).acquire_owned().await.ok());
        }
        let permit = tokio::time::timeout(wait, Arc::clone(&self.threads).acquire_owned()).await;
        permit.map(Result::ok).map_err(|_late| exhaustion::out_of_threads())
    }

    fn start(self: &Arc<Self>, name: &str, permit: Option<OwnedSemaphorePermit>) -> io::Result<Lookup> {
        let mut names = self.names();
        if let Some(lookup) = names.running.get(name) {
            return Ok(lookup.clone());
        }

        let (sender, lookup) = watch::channel(None);
        let resolver = Arc::clone(self);
        let host = name.to_owned();
        std::thread::Builder::new().name("lookup".to_owned()).spawn(move || {
            let _permit = permit;
            let start = clock::now();
            let result = (resolver.system)(&host);
            resolver.names().finish(host, result.is_err() && clock::now().since(start) >= SLOW);
            sender.send_replace(Some(result));
        })?;

        names.running.insert(name.to_owned(), lookup.clone());
        Ok(lookup)
    }
}

impl Names {
    fn finish(&mut self, name: String, is_slow: bool) {
        self.running.remove(&name);
        self.slow.remove(&name);
        if self.slow.len() >= SLOW_NAMES_MAX {
            self.slow.clear();
        }
        if is_slow {
            self.slow.insert(name);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt as _;
    use std::sync::OnceLock;

    #[tokio::test]
    async fn names_that_hang_delay_no_other() {
        static RELEASE: OnceLock<()> = OnceLock::new();
        let resolver = Resolver::new(|name| {
            if name.starts_with("hangs") {
                RELEASE.wait();
            }
            Ok(Vec::new())
        });
        let wait = Duration::from_millis(10);
        let abandon =
            |name: &str| assert!(tokio::task::unconstrained(resolver.resolve(name, wait)).now_or_never().is_none());
        for number in 0..2 * THREADS {
            abandon("hangs");
            resolver.names().finish(format!("hangs-again-{number}"), true);
            abandon(&format!("hangs-again-{number}"));
        }
        assert_eq!(resolver.names().running.len(), THREADS / 2 + SLOW_THREADS);
        resolver.resolve("web", wait).await.expect("a thread is free");

        let _all = resolver.threads.acquire_many(THREADS as u32 / 2).await;
        let error = resolver.resolve("web", wait).await.expect_err("no thread is free");
        assert!(exhaustion::of(&error).is_some(), "{error}");
        resolver.resolve("localhost", wait).await.expect("it needs no permit");
        RELEASE.get_or_init(|| ());
    }
}
