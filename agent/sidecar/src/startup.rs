//! Finds configuration errors before the program starts.

use crate::definition::Definition;
use crate::discovery;
use crate::error::Error;
use crate::proxy::Proxy;
use crate::registration::Registration;
use crate::settings::Settings;
use crate::upstream::Upstream;
use futures_util::future::join_all;
use lictor_client::{Agent, ClientError, ErrorKind, knows_leader};
use lictor_runtime::os::exec::has_sockets_from_systemd;
use std::io;
use std::net::{IpAddr, Ipv4Addr, TcpListener};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// How long the program's start waits for an agent that is slow or starting.
const TIMEOUT: Duration = Duration::from_secs(5);
/// How long the program's start waits for an upstream in another datacenter.
const REMOTE_TIMEOUT: Duration = Duration::from_secs(1);
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// Fails if the service's port is taken, since the health check would then pass although the program cannot serve.
pub(crate) fn check_port(service: &Definition, settings: &Settings) -> Result<(), Error> {
    if service.port == 0 {
        return Ok(());
    }
    let ip = service.address.trim_matches(['[', ']']).parse().unwrap_or(IpAddr::V4(Ipv4Addr::LOCALHOST));
    let mut own =
        settings.upstreams.iter().map(|upstream| upstream.listen).chain(settings.metrics).chain(settings.http_proxy);
    if own.any(|listen| listen.port() == service.port && (listen.ip() == ip || listen.ip().is_unspecified())) {
        return Err(Error::ServicePortGivenTwice(service.port));
    }
    match TcpListener::bind((ip, service.port)) {
        Err(error) if error.kind() == io::ErrorKind::AddrInUse && !has_sockets_from_systemd(std::process::id()) => {
            Err(Error::ServicePortInUse(service.port))
        }
        // The address may belong to a NAT, or the port may need a privilege that only the program has.
        _ => Ok(()),
    }
}

/// Loads the upstreams and registers the service. An unavailable agent is no error: both are retried later.
pub(crate) async fn check<A: Agent>(
    agent: &A,
    settings: &Settings,
    proxy: &Proxy,
    mut registration: Option<&mut Registration<'_, A>>,
) -> Result<(), Error> {
    let upstreams = &proxy.preferred_upstreams();
    let attempts = async {
        // Wait for a leader, since the program's first request to `-http-proxy` needs a lookup.
        while settings.embedded_agent && proxy.registry.names.is_some() && !knows_leader(agent).await {
            sleep(RETRY_INTERVAL).await;
        }
        let mut has_leader = false;
        loop {
            let Err(error) = attempt(agent, upstreams, registration.as_deref_mut()).await else { return Ok(()) };
            let (Error::Registration { source, .. } | Error::Discovery { source, .. }) = &error else {
                return Err(error);
            };
            match source.kind() {
                ErrorKind::Invalid | ErrorKind::Unexpected => return Err(error),
                ErrorKind::Denied if has_leader => return Err(error),
                // An agent that reaches no leader cannot resolve tokens, and denies valid ones too.
                ErrorKind::Denied => has_leader = knows_leader(agent).await,
                ErrorKind::Unavailable => has_leader = false,
            }
            if !has_leader && !settings.embedded_agent {
                return Ok(());
            }
            sleep(RETRY_INTERVAL).await;
        }
    };
    timeout(TIMEOUT, attempts).await.unwrap_or_else(|_elapsed| {
        tracing::warn!("the agent is not ready after {TIMEOUT:?}; starting without it");
        Ok(())
    })
}

/// Loads an upstream's first instances. An unreachable remote datacenter is no error, and is awaited only briefly.
async fn load(agent: &impl Agent, upstream: &Upstream) -> Result<(), ClientError> {
    if upstream.spec.datacenter.is_none() {
        return discovery::load(agent, upstream).await;
    }
    match timeout(REMOTE_TIMEOUT, discovery::load(agent, upstream)).await {
        Ok(Err(error)) if error.kind() == ErrorKind::Unavailable => Ok(()),
        Err(_elapsed) => Ok(()),
        Ok(loaded) => loaded,
    }
}

/// Loads the upstreams, then registers the service, so that an error leaves no registration behind.
async fn attempt<A: Agent>(
    agent: &A,
    upstreams: &[Arc<Upstream>],
    registration: Option<&mut Registration<'_, A>>,
) -> Result<(), Error> {
    for (upstream, loaded) in
        upstreams.iter().zip(join_all(upstreams.iter().map(|upstream| load(agent, upstream))).await)
    {
        loaded.map_err(|source| Error::Discovery { upstream: upstream.spec.to_string(), source })?;
    }
    let Some(registration) = registration else { return Ok(()) };
    let registered = registration.register().await;
    registered.map_err(|source| Error::Registration { service: registration.service.name.clone(), source })
}
