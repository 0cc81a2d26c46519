//! `Stats` of `agent/self`, which `info` shows on the command line: sections with keys and values, all of them text.

use crate::http::Context;
use crate::http::wan::WanStatus;
use lictor_base::time::format_duration;
use lictor_consensus::Algorithm;
use lictor_core::view::{CONSUL_LEVEL, VERSION};
use lictor_gossip::{Member, MemberStatus};
use std::collections::BTreeMap;

/// An agent's statistics as text, by section and then by key.
pub type Stats = BTreeMap<&'static str, BTreeMap<&'static str, String>>;

fn section<const N: usize>(pairs: [(&'static str, String); N]) -> BTreeMap<&'static str, String> {
    pairs.into()
}

fn pool(members: &[Member], is_encrypted: bool) -> BTreeMap<&'static str, String> {
    let count = |status| members.iter().filter(|member| member.status == status).count().to_string();
    section([
        ("encrypted", is_encrypted.to_string()),
        ("failed", count(MemberStatus::Dead)),
        ("left", count(MemberStatus::Left)),
        ("members", members.len().to_string()),
    ])
}

pub(super) fn stats(context: &Context<'_>, wan: &WanStatus) -> Stats {
    let Context { view, local, facts, .. } = context;
    let mut lan = pool(&local.members, facts.config.encrypt.is_some());
    lan.insert("health_score", local.health_score.to_string());

    let (ttls, others): (Vec<_>, Vec<_>) = local.checks.values().partition(|check| check.kind == "ttl");
    let ttls = ttls.len();
    let monitors = others.iter().filter(|check| !check.id.is_maintenance()).count();

    let mut stats = Stats::from([
        (
            "agent",
            section([
                ("check_monitors", monitors.to_string()),
                ("check_ttls", ttls.to_string()),
                ("checks", local.checks.len().to_string()),
                ("services", local.services.len().to_string()),
            ]),
        ),
        ("build", section([("lictor", VERSION.to_owned()), ("version", CONSUL_LEVEL.to_owned())])),
        (
            "runtime",
            section([
                ("arch", std::env::consts::ARCH.to_owned()),
                ("cpu_count", std::thread::available_parallelism().map_or(1, usize::from).to_string()),
                ("os", std::env::consts::OS.to_owned()),
            ]),
        ),
        ("serf_lan", lan),
    ]);
    if !wan.view.members.is_empty() {
        stats.insert("serf_wan", pool(&wan.view.members, facts.config.encrypt.is_some()));
    }

    let mut consul = section([("server", facts.config.server.to_string())]);
    if facts.config.server {
        let leader = view.leader.as_ref().map(|leader| leader.rpc.to_string()).unwrap_or_default();
        consul.insert("bootstrap", facts.config.bootstraps().to_string());
        consul.insert("known_datacenters", (wan.datacenters.len() + 1).to_string());
        consul.insert("leader", view.leading.to_string());
        consul.insert("leader_addr", leader);
        stats.insert("raft", raft(context));
    } else {
        let servers = lictor_core::server::rpc_addresses(&local.members, &facts.config.datacenter);
        consul.insert("known_servers", servers.len().to_string());
    }
    stats.insert("consul", consul);
    stats
}

fn raft(context: &Context<'_>) -> BTreeMap<&'static str, String> {
    let view = context.view;
    let (state, last_contact) = match (view.leading, &view.leader) {
        (true, _) => ("Leader", "0".to_owned()),
        (false, Some(_)) => ("Follower", format_duration(context.now.since(view.heard))),
        (false, None) => ("no leader", "never".to_owned()),
    };

    let voters = view.servers.iter().filter(|server| server.voter).count();
    // Committed entries are applied at once, so the commit index equals the applied index.
    let applied = view.applied.0.to_string();
    let last = view.last_index(context.facts.node_id);
    let peers = view.servers.iter().filter(|server| server.voter && server.id != context.facts.node_id).count();

    section([
        ("applied_index", applied.clone()),
        ("caught_up", view.caught_up.to_string()),
        ("commit_index", applied),
        ("consensus", view.algorithm.map_or("none", Algorithm::name).to_owned()),
        ("fsm_pending", "0".to_owned()),
        ("last_contact", last_contact),
        ("last_log_index", last.0.to_string()),
        ("num_peers", peers.to_string()),
        ("protocol_version", "3".to_owned()),
        ("state", state.to_owned()),
        ("term", view.epoch.to_string()),
        ("voters", voters.to_string()),
    ])
}
