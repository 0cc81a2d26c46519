//! The lasting faults of a run's last phase, one function each. None affects the leader's machine.

use super::survey::SURVEY_TIMEOUT;
use super::{BOUND, CHANGE_DELAY_MAX};
use crate::production::{TOKEN_TTL, Token};
use crate::task::nanos;
use crate::{Node, SECOND, Simulation, World, revocation};
use bytes::Bytes;
use lictor_api::acl::digest;
use lictor_api::call::Method;
use lictor_base::rng::Rng;

/// A kind of fault that stays in effect (is held) during the last phase of a run.
pub(super) struct HeldFault {
    pub(super) name: &'static str,
    /// Whether the fault can occur at a node.
    applies: fn(&World, &Node) -> bool,
    pub(super) inject: Injection,
}

type Injection = fn(&mut Simulation, usize, &mut Rng);

const fn fault(name: &'static str, applies: fn(&World, &Node) -> bool, inject: Injection) -> HeldFault {
    HeldFault { name, applies, inject }
}

pub(super) static HELD_FAULTS: &[HeldFault] = &[
    fault("client-without-servers", |_, node| !node.server, cut_from_servers),
    fault("follower-without-servers", |_, node| node.server, cut_from_servers),
    fault("without-leader", |_, _| true, cut_from_leader),
    fault("dead", |_, _| true, kill),
    fault("isolated", |_, _| true, isolate),
    fault("nothing-arrives", |_, _| true, cut_inbound),
    fault("nothing-leaves", |_, _| true, cut_outbound),
    fault("paused", |_, _| true, pause),
    fault("full-disk", |_, node| node.server, fill_disk),
    fault("gossip-blocked", |_, node| !node.server && node.gossips, block_gossip),
    fault("service-token", |world, _| world.production, revoke_service_token),
    fault("agent-token", |world, node| world.production && !node.server, revoke_agent_token),
    fault("dns-token", |world, _| world.production, revoke_dns_token),
    fault("address-lost", |_, node| !node.gossips, |sim, node, _| sim.world.nodes[node].set_address_lost(true)),
];

/// The fault of a run, and its node. Successive seeds go through the table; a fault that is impossible is replaced.
pub(super) fn choose(sim: &Simulation, rng: &mut Rng) -> (&'static HeldFault, usize) {
    let leader = sim.world.leader();
    let position = sim.seed.wrapping_sub(1);
    // Shift each pass through the table by one, since other parameters also depend on remainders of the seed.
    let mut fault = element(HELD_FAULTS, position.wrapping_add(position / HELD_FAULTS.len() as u64));
    loop {
        let possible = sim.wanted().filter(|(at, node)| Some(*at) != leader && (fault.applies)(&sim.world, node));
        let nodes = Vec::from_iter(possible.map(|(at, _)| at));
        if !nodes.is_empty() {
            return (fault, *element(&nodes, rng.number()));
        }
        fault = element(HELD_FAULTS, rng.number());
    }
}

fn element<T>(all: &[T], number: u64) -> &T {
    &all[usize::try_from(number % all.len() as u64).unwrap_or(0)]
}

/// Ends any of the faults.
pub(super) fn repair(sim: &mut Simulation, node: usize) {
    sim.heal();
    let world = &mut sim.world;
    world.block_inbound(node, false);
    world.nodes[node].set_address_lost(false);
    world.start(node);
    world.run_to(world.nodes[node].paused_until);
    if let Some(revoked) = world.discovery.revoked.clone() {
        send(world, Method::Put, &revoked.repair_path, &revoked.definition);
        // Wait for the token TTL, since agents may have cached the revocation until then.
        world.run(nanos(TOKEN_TTL) + SECOND);
        world.discovery.revoked = None;
    }
}

fn others(sim: &Simulation, node: usize) -> Vec<usize> {
    (0..sim.world.nodes.len()).filter(|other| *other != node).collect()
}

fn cut_from_servers(sim: &mut Simulation, node: usize, _: &mut Rng) {
    let mut servers = others(sim, node);
    servers.retain(|other| sim.world.nodes[*other].server);
    sim.world.net.partition(&[&[node], &servers]);
}

fn cut_from_leader(sim: &mut Simulation, node: usize, _: &mut Rng) {
    let leader = sim.world.leader();
    sim.world.net.partition(&[&[node], leader.as_slice()]);
}

fn kill(sim: &mut Simulation, node: usize, _: &mut Rng) {
    sim.world.crash(node, true);
}

fn isolate(sim: &mut Simulation, node: usize, _: &mut Rng) {
    let others = others(sim, node);
    sim.world.net.partition(&[&[node], &others]);
}

fn cut_inbound(sim: &mut Simulation, node: usize, _: &mut Rng) {
    let others = others(sim, node);
    sim.world.net.cut.extend(others.into_iter().map(|other| (other, node)));
}

fn cut_outbound(sim: &mut Simulation, node: usize, _: &mut Rng) {
    let others = others(sim, node);
    sim.world.net.cut.extend(others.into_iter().map(|other| (node, other)));
}

fn pause(sim: &mut Simulation, node: usize, _: &mut Rng) {
    sim.world.pause(node, CHANGE_DELAY_MAX + BOUND + SURVEY_TIMEOUT);
}

fn fill_disk(sim: &mut Simulation, node: usize, _: &mut Rng) {
    sim.world.nodes[node].disk.fill(true);
}

fn block_gossip(sim: &mut Simulation, node: usize, _: &mut Rng) {
    sim.world.block_inbound(node, true);
}

fn revoke_service_token(sim: &mut Simulation, _: usize, rng: &mut Rng) {
    revoke(&mut sim.world, Token::of_service(revocation::SERVICE), rng);
}

fn revoke_agent_token(sim: &mut Simulation, node: usize, rng: &mut Rng) {
    revoke(&mut sim.world, Token::Agent(node), rng);
}

fn revoke_dns_token(sim: &mut Simulation, _: usize, rng: &mut Rng) {
    revoke(&mut sim.world, Token::Dns, rng);
}

/// A token that is deleted or narrowed, and the request that repairs it.
#[derive(Clone)]
pub(crate) struct RevokedToken {
    pub(crate) token: Token,
    repair_path: String,
    definition: String,
}

/// Deletes a token, or takes all its permissions.
fn revoke(world: &mut World, token: Token, rng: &mut Rng) {
    let (_, store) = world.discovery.states.values().next_back().expect("a recovered cluster has a state");
    let row = store.acl().token_by(&digest(&token.secret())).expect("a recovered cluster has its tokens");
    let path = format!("/v1/acl/token/{}", row.accessor);
    let mut definition: serde_json::Value =
        serde_json::from_slice(&send(world, Method::Get, &path, "")).expect("a token in JSON");
    definition["SecretID"] = token.secret().into();
    let deletes = rng.below(2) == 0;
    let repair_path = if deletes { "/v1/acl/token".to_owned() } else { path.clone() };
    world.discovery.revoked = Some(RevokedToken { token, repair_path, definition: definition.to_string() });
    send(world, if deletes { Method::Delete } else { Method::Put }, &path, "{}");
}

/// Sends an operator's request to the leader, and returns the body of its response.
fn send(world: &mut World, method: Method, path: &str, body: &str) -> Bytes {
    let response = world.leader().and_then(|leader| world.answer(leader, method, path, body, 10 * SECOND));
    match response {
        Some(response) if response.status == 200 => response.body,
        _ => panic!("{method:?} {path} fails in a cluster with a stable leader: {response:?}"),
    }
}
