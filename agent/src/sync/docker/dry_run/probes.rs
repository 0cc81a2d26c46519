//! Finds checks that cannot connect or are redirected. It connects itself, since the agent runs only registered checks.

use crate::sync::docker::checks::{Health, Kind};
use crate::sync::docker::instances::Container;
use crate::sync::docker::inventory::Inventory;
use crate::sync::docker::ownership::{Claim, problem};
use futures_util::stream::{self, StreamExt as _};
use lictor_base::cause::cause;
use lictor_pki::{ServerTrust, client};
use reqwest::redirect::Policy;
use std::io;
use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::time::timeout;

const TIMEOUT: Duration = Duration::from_secs(3);
const PROBES_MAX: usize = 64;
const OTHER_NETWORK: &str =
    "the checks were tried from here, which may not be the agent's network; to be sure, repeat this there";

pub(super) async fn warnings(claims: &[&Claim<'_>], inventory: &Inventory, node: Option<IpAddr>) -> Vec<String> {
    // If the node's address can be bound, this process is in the agent's network namespace.
    let is_beside_agent = node.is_some_and(|ip| UdpSocket::bind((ip, 0)).is_ok());
    let mut containers = inventory.containers().map(|(_, container)| container);
    let agent = if is_beside_agent { None } else { containers.find(|container| network_of(container, node).is_some()) };
    let probes = claims.iter().map(async |claim| Some(problem(claim.container, probe(claim, node, agent).await?)));
    let mut warnings: Vec<_> = stream::iter(probes).buffered(PROBES_MAX).filter_map(std::future::ready).collect().await;
    if !is_beside_agent && claims.iter().any(|claim| claim.instance.address.is_some() && claim.instance.check.is_some())
    {
        warnings.push(OTHER_NETWORK.to_owned());
    }
    if node.is_none() && claims.iter().any(|claim| claim.instance.address.is_none() && claim.instance.check.is_some()) {
        warnings
            .push("the checks at the node's address were not tried; give -ip, or a token with agent:read".to_owned());
    }
    warnings
}

fn network_of(container: &Container, address: Option<IpAddr>) -> Option<&String> {
    container.addresses.iter().find(|(_, own)| Some(**own) == address).map(|(name, _)| name)
}

/// Tries an instance's check, and returns a warning if it would fail. `agent` is the agent's own container, if any.
async fn probe(
    Claim { container, instance, .. }: &Claim<'_>,
    node: Option<IpAddr>,
    agent: Option<&Container>,
) -> Option<String> {
    let check = instance.check.as_ref().filter(|check| check.is_periodic())?;
    let target = SocketAddr::new(instance.address.or(node)?, instance.port);
    let remedy = if check.kind == Kind::Tcp {
        ", or switch the check off with SERVICE_CHECK_TCP=false or -no-tcp-check"
    } else {
        ""
    };
    let unreachable =
        |cause: String| Some(format!("its check cannot reach {target}: {cause}; let the agent reach it{remedy}"));

    if let Some((agent, network)) = agent.zip(network_of(container, instance.address))
        && !agent.addresses.contains_key(network)
    {
        return unreachable(format!("the agent's container {} is not in the network {network}", agent.name));
    }

    if container.health != Health::Running {
        return None;
    }
    if let Err(error) =
        timeout(TIMEOUT, TcpStream::connect(target)).await.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))
    {
        return unreachable(cause(&error));
    }

    let url = Some(check.definition(target).http).filter(|url| !url.is_empty())?;
    let status = http_status(&url).await.ok()?;
    status.is_redirection().then(|| {
        format!("the path of its check at {target} redirects ({status}), which is a failure; name the final path")
    })
}

/// Returns the status of a GET of `url`. The check's own method is not used, since a dry run must change nothing.
async fn http_status(url: &str) -> reqwest::Result<http::StatusCode> {
    let client = reqwest::Client::builder().no_proxy().redirect(Policy::none()).timeout(TIMEOUT);
    let client = client.tls_backend_preconfigured(client::config(ServerTrust::Anyone, None, client::HTTP)).build()?;
    Ok(client.get(url).send().await?.status())
}
