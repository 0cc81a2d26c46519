//! The settings for other datacenters.

use super::address::Host;
use super::error::ConfigError;
use super::resolved::Addresses;
use super::rules;
use super::settings::Settings;
use ipnet::IpNet;
use lictor_gossip::GossipConfig;
use std::net::IpAddr;
use std::time::Duration;

/// The datacenter name that the WAN pool uses. Real names are in lower case, so no LAN accepts the pool's members.
const POOL: &str = "WAN";
const RETRY_INTERVAL: Duration = Duration::from_secs(30);
const RECONNECT_TIMEOUT: Duration = Duration::from_secs(72 * 3600);
/// Minimum gossip and probe interval. A shorter one would keep a server busy with gossip alone.
const INTERVAL_MIN: Duration = Duration::from_millis(50);

/// The WAN pool, and the addresses for other datacenters. A reload does not apply them.
#[derive(Clone, Debug)]
pub struct WanConfig {
    /// The address at which other datacenters reach this agent.
    pub advertise: IpAddr,
    /// `retry_join_wan` and `start_join_wan`.
    pub join: Vec<String>,
    pub retry_interval: Duration,
    /// Maximum number of attempts to join; 0 for no limit.
    pub retry_max: u32,
    /// `translate_wan_addrs`
    pub translate: bool,
    /// Whether `primary_datacenter` is set.
    pub names_primary: bool,
    /// The node's WAN addresses that are configured.
    pub(crate) tagged_addresses: Vec<(&'static str, IpAddr)>,
    allowed: Vec<IpNet>,
    reconnect_timeout: Duration,
    probes: Probes,
}

#[derive(Clone, Copy, Debug)]
struct Probes {
    gossip_interval: Duration,
    interval: Duration,
    timeout: Duration,
    suspicion_mult: u32,
}

impl Probes {
    const fn defaults(dev: bool) -> Self {
        let (gossip, interval, timeout, suspicion_mult) = if dev { (100, 400, 200, 5) } else { (500, 5000, 3000, 6) };
        Self {
            gossip_interval: Duration::from_millis(gossip),
            interval: Duration::from_millis(interval),
            timeout: Duration::from_millis(timeout),
            suspicion_mult,
        }
    }
}

/// Turns an error into a warning and ignores the setting, because earlier releases accepted any value.
fn lenient<T>(value: Result<T, ConfigError>, warnings: &mut Vec<String>) -> Option<T> {
    value.inspect_err(|error| warnings.push(format!("{error}; the setting is ignored"))).ok()
}

impl WanConfig {
    const fn defaults(advertise: IpAddr, dev: bool) -> Self {
        Self {
            advertise,
            join: Vec::new(),
            retry_interval: RETRY_INTERVAL,
            retry_max: 0,
            translate: false,
            names_primary: false,
            tagged_addresses: Vec::new(),
            allowed: Vec::new(),
            reconnect_timeout: RECONNECT_TIMEOUT,
            probes: Probes::defaults(dev),
        }
    }

    pub(crate) fn read(
        settings: &Settings<'_>,
        host: &Host,
        addresses: &Addresses,
        dev: bool,
        warnings: &mut Vec<String>,
    ) -> Self {
        let mut wan = Self::defaults(addresses.advertise, dev);
        wan.read_addresses(settings, host, warnings);

        for path in ["retry_join_wan", "start_join_wan"] {
            let entries = rules::join(settings, path, host, warnings);
            wan.join.extend(lenient(entries, warnings).unwrap_or_default());
        }
        if !wan.join.is_empty() && addresses.serf_wan.is_none() {
            wan.join.clear();
            warnings.push(
                "retry_join_wan has no effect: only servers with ports.serf_wan join other datacenters".to_owned(),
            );
        }

        let interval = |path, default| settings.duration(path, default).max(INTERVAL_MIN);
        let defaults = wan.probes;
        wan.probes = Probes {
            gossip_interval: interval("gossip_wan.gossip_interval", defaults.gossip_interval),
            interval: interval("gossip_wan.probe_interval", defaults.interval),
            timeout: interval("gossip_wan.probe_timeout", defaults.timeout),
            suspicion_mult: lenient(
                settings.number32("gossip_wan.suspicion_mult", defaults.suspicion_mult, 1),
                warnings,
            )
            .unwrap_or(defaults.suspicion_mult),
        };

        wan.retry_interval = interval("retry_interval_wan", RETRY_INTERVAL);
        wan.retry_max = lenient(settings.limit("retry_max_wan", 0), warnings).unwrap_or(0);
        wan.names_primary = ["primary_datacenter", "acl_datacenter"]
            .iter()
            .any(|path| matches!(rules::datacenter(settings, path), Ok(Some(_))));
        wan.translate = settings.on("translate_wan_addrs");
        wan.allowed = rules::networks(settings, "serf_wan_allowed_cidrs").unwrap_or_default();
        let reconnect = settings.duration("reconnect_timeout_wan", Duration::ZERO);
        wan.reconnect_timeout = if reconnect.is_zero() { RECONNECT_TIMEOUT } else { reconnect };
        wan
    }

    fn read_addresses(&mut self, settings: &Settings<'_>, host: &Host, warnings: &mut Vec<String>) {
        let mut address = |path| {
            let address = settings.address(host, path).and_then(|address| match address {
                Some(address) if address.is_unspecified() => settings.refuse(path, "is no address that can be reached"),
                address => Ok(address),
            });
            lenient(address, warnings).flatten()
        };
        for (tag, path) in [("wan_ipv4", "advertise_addr_wan_ipv4"), ("wan_ipv6", "advertise_addr_wan_ipv6")] {
            self.tagged_addresses.extend(address(path).map(|address| (tag, address)));
        }
        if let Some(advertise) = address("advertise_addr_wan") {
            let family = if advertise.is_ipv4() { "wan_ipv4" } else { "wan_ipv6" };
            self.tagged_addresses.extend([("wan", advertise), (family, advertise)]);
            self.advertise = advertise;
        }
    }

    /// The configuration of the WAN pool, without keys.
    pub fn gossip(&self, nonce_seed: [u8; 12]) -> GossipConfig {
        let Probes { gossip_interval, interval, timeout, suspicion_mult } = self.probes;
        GossipConfig {
            allowed: self.allowed.clone(),
            probe_period: interval,
            // foca needs the rest of the period for indirect probes.
            probe_timeout: timeout.min(interval.mul_f64(0.6)),
            suspicion_min: interval.saturating_mul(suspicion_mult),
            gossip_period: gossip_interval,
            reconnect_timeout: self.reconnect_timeout,
            members_max: 1024,
            ..GossipConfig::lan(POOL, nonce_seed)
        }
    }
}
