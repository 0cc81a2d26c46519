//! In a production cluster, the background tasks have done their work after the recovery phase: the configured tokens
//! exist, expired ones are gone, and the catalog has each client agent's dependencies. Only a restore ever replaces the
//! root.

use crate::Simulation;
use crate::node::unix_ms;
use crate::production::Token;
use lictor_api::acl::digest;
use lictor_catalog::Command;

/// Maximum time from a token's expiry to its deletion.
const DELETED_WITHIN_MS: u64 = 10_000;

pub(super) fn check(sim: &Simulation) -> Result<(), String> {
    let world = &sim.world;
    let Some((_, store)) = world.discovery.states.values().next_back().filter(|_| world.production) else {
        return Ok(());
    };
    if let Some(token) = Token::CONFIGURED.iter().find(|token| store.acl().token_by(&digest(&token.secret())).is_none())
    {
        return Err(format!("the configured token {token:?} does not exist"));
    }
    if let Some(accessor) = store.acl().ended(unix_ms(world.now) - DELETED_WITHIN_MS).next() {
        return Err(format!("the expired token {accessor} was not deleted"));
    }
    let roots =
        world.discovery.timeline(|store| (store.last_restore(), store.authority().map(|root| root.trust_domain)));
    if store.authority().is_none()
        || roots.windows(2).any(|pair| pair[0].value.0 == pair[1].value.0 && pair[0].value.1.is_some())
    {
        return Err("the root is missing, or was replaced without a restore".to_owned());
    }
    for row in sim.wanted().filter(|(_, node)| !node.server).filter_map(|(_, node)| store.node(&node.name)) {
        let mut since_creation = world.logs.commands.iter().filter(|agreed| agreed.index > row.create_index.0);
        if !since_creation.any(|agreed| matches!(&agreed.command, Command::Depend { node, .. } if *node == row.name)) {
            return Err(format!("{} has not reported its dependencies since index {}", row.name, row.create_index));
        }
    }
    Ok(())
}
