//! Translates the configuration into the settings of the state machine.

use crate::os::{clock, machine};
use lictor_catalog::Node;
use lictor_catalog::model::{NodeName, VERSION_META};
use lictor_config::Resolved;
use lictor_consensus::{self as consensus, Algorithm};
use lictor_core::owned::Settings;
use lictor_core::server::role::RoleConfig;
use lictor_core::view::{CONSUL_LEVEL, VERSION};
use lictor_local::{LocalOptions, SyncOptions};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;
use uuid::Uuid;

/// How often an agent under `-dev` updates its network coordinate.
const DEV_COORDINATE_INTERVAL: Duration = Duration::from_millis(100);

pub(crate) fn role_config(config: &Resolved, me: Uuid) -> RoleConfig {
    RoleConfig {
        me,
        datacenter: config.datacenter.clone(),
        rpc: SocketAddr::new(config.addresses.advertise, config.ports.server),
        expect: config.bootstrap_expect,
        level: lictor_catalog::command::FEATURE_LEVEL,
        algorithm: config.raft.algorithm,
        engine: Algorithm::make,
        consensus: consensus::Config {
            multiplier: config.raft.multiplier.unwrap_or(1),
            trailing_entries: usize::try_from(config.raft.trailing_logs).unwrap_or(usize::MAX),
            priority: config.raft.priority,
            ..consensus::Config::default()
        },
        reap_after: config.reconnect_timeout,
        autopilot: config.autopilot.clone(),
        unix_ms_at_zero: clock::unix_ms_at_zero(),
    }
}

/// The registration of this agent's own node.
fn own_node(config: &Resolved, id: Uuid) -> Node {
    let address = config.addresses.advertise.to_string();
    let family = if config.addresses.advertise.is_ipv4() { "ipv4" } else { "ipv6" };
    let mut tagged_addresses = BTreeMap::new();
    for network in ["lan", "wan"] {
        tagged_addresses.insert(network.to_owned(), address.clone());
        tagged_addresses.insert(format!("{network}_{family}"), address.clone());
    }
    tagged_addresses.extend(config.tagged_addresses.clone());

    let mut meta = config.marked_node_meta();
    meta.insert("consul-network-segment".to_owned(), String::new());
    meta.insert(VERSION_META.to_owned(), CONSUL_LEVEL.to_owned());
    // An agent that gossips has its version in its gossip tags instead.
    if !config.gossips {
        meta.insert("lictor-version".to_owned(), VERSION.to_owned());
    }

    Node {
        id: Some(id),
        name: NodeName::from(config.node_name.as_str()),
        address,
        tagged_addresses,
        meta,
        ..Node::default()
    }
}

/// The settings for this agent's own node, services and checks.
pub(crate) fn registry_settings(config: &Resolved, me: Uuid) -> Settings {
    Settings {
        node: own_node(config, me),
        local: LocalOptions {
            persist: config.data_dir.is_some(),
            scripts: config.check_config.enable_script_checks,
            local_scripts: config.check_config.enable_local_script_checks,
            output_max: config.check_config.check_output_max_size,
            discard_output: config.check_config.discard_check_output,
            flap_half_life: config.check_config.check_flap_half_life,
            unix_ms_at_zero: clock::unix_ms_at_zero(),
            boot: machine::boot_id(),
        },
        sync: SyncOptions {
            check_update_interval: config.check_config.check_update_interval,
            coordinate_interval: if config.dev {
                DEV_COORDINATE_INTERVAL
            } else {
                SyncOptions::default().coordinate_interval
            },
        },
        services: config.services.clone(),
        checks: config.checks.clone(),
    }
}
