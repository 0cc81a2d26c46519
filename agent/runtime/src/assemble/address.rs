//! Finds an address that other members can reach, or waits at the start until the machine has one.

use super::StartError;
use crate::net::join::ResolveError;
use crate::net::mdns::MdnsDiscovery;
use crate::net::{dial, join};
use crate::os::clock;
use crate::reload::ConfigSource;
use lictor_config::Resolved;
use lictor_config::facts::Facts;
use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use uuid::Uuid;

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// How often the members to join are looked up again, and the wait for an address is logged.
const LOOKUP_INTERVAL: Duration = Duration::from_secs(15);

/// Returns the configuration once its advertised address is one that the other members can reach.
pub(crate) async fn wait(mut config: Resolved, sources: &mut dyn ConfigSource) -> Result<Resolved, StartError> {
    let start = clock::now();
    let mut last_rejection = None;
    loop {
        let address = config.addresses.advertise;
        // Before DHCP has finished, a machine has only a loopback address, and perhaps an IPv6 one.
        let may_precede_dhcp = config.addresses.bind.is_unspecified() && (address.is_loopback() || address.is_ipv6());
        if !may_precede_dhcp {
            return Ok(config);
        }

        let Some(current) = sources.detect_address() else { return Ok(config) };
        config = current.map_err(StartError::Config)?;
        let address = config.addresses.advertise;

        let is_check_due = last_rejection.is_none_or(|(rejected, rejected_at)| {
            rejected != address || clock::now().since(rejected_at) >= LOOKUP_INTERVAL
        });
        if is_check_due {
            // The look-up may fail because the name server also comes with DHCP. Then an IPv4 address is accepted at once,
            // and an IPv6 address only after IPv4 has had time to arrive.
            let is_reachable = match is_usable(&config).await {
                Some(is_usable) => is_usable,
                None if address.is_loopback() => false,
                None => address.is_ipv4() || clock::now().since(start) >= LOOKUP_INTERVAL,
            };
            if is_reachable {
                return Ok(config);
            }
            tracing::warn!(
                "waiting for a network address: this agent joins other machines, which cannot reach it at {address}; \
                 to start at once, set bind_addr or advertise_addr"
            );
            last_rejection = Some((address, clock::now()));
        }

        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Whether the members that this agent will join can reach its address. `None` if they cannot be looked up.
async fn is_usable(config: &Resolved) -> Option<bool> {
    let address = config.addresses.advertise;
    let members = members(config).await.ok()?;
    if address.is_loopback() {
        return Some(members.iter().all(|member| member.ip().is_loopback() || member.ip().is_unspecified()));
    }
    // A router may assign the IPv6 address long before DHCP assigns the one that is needed.
    Some(
        address.is_ipv4()
            || members.is_empty()
            || members.iter().any(|member| member.is_ipv6() || dial::udp(*member).is_ok()),
    )
}

/// The members that this agent will join.
async fn members(config: &Resolved) -> Result<Vec<SocketAddr>, ResolveError> {
    let mut names = config.join.names();
    names.extend(config.auto_config.introduction.iter().flat_map(|introduction| introduction.servers.clone()));
    if names.is_empty() {
        return Ok(remembered_members(config));
    }
    let facts = Arc::new(Facts::new(Uuid::nil(), config.clone()));
    join::resolve_configured(&names, &facts, &MdnsDiscovery::default()).await
}

fn remembered_members(config: &Resolved) -> Vec<SocketAddr> {
    config.data_dir.as_deref().map(crate::storage::peers::addresses).unwrap_or_default()
}

/// Why the routes to an agent's members are not known.
#[derive(Debug, thiserror::Error)]
pub enum RouteError {
    #[error(transparent)]
    Lookup(#[from] ResolveError),
    #[error(transparent)]
    Runtime(#[from] io::Error),
}

/// The addresses of this machine from which its routes lead to the members that it will join. Blocks while their names
/// are looked up, and sends them nothing.
pub fn towards_members(config: &Resolved) -> Result<BTreeSet<IpAddr>, RouteError> {
    lictor_pki::install_provider();
    // `block_in_place` allows a second runtime even if the caller is inside one.
    let found = tokio::task::block_in_place(|| {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let found = runtime.block_on(members(config));
        runtime.shutdown_background();
        io::Result::Ok(found)
    })?;
    let members =
        found.or_else(|error| Some(remembered_members(config)).filter(|members| !members.is_empty()).ok_or(error))?;
    Ok(members.into_iter().filter_map(|member| Some(dial::udp(member).ok()?.local_addr().ok()?.ip())).collect())
}
