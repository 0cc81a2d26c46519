//! An operator restores a backup.

use crate::production::Token;
use crate::{Simulation, tls};
use lictor_api::acl::digest;
use lictor_catalog::model::AclPolicy;
use lictor_catalog::{AclCommand, AclRow, Command, Entry, Index, Store};
use lictor_dispatch::port::restore;
use std::sync::Arc;
use uuid::Uuid;

/// Restores an earlier state of this cluster, or a backup of another one.
pub(super) fn restore(sim: &mut Simulation) -> bool {
    // A restore suspends the invariants about keys and locks, so most runs have none.
    let Some(node) = sim.random_running(true).filter(|_| sim.seed % 7 >= 5) else { return false };
    let position = sim.below(sim.world.discovery.states.len());
    let Some((_, earlier)) = sim.world.discovery.states.values().nth(position) else { return false };
    let mut backup = earlier.without_staging();
    if sim.rng.below(2) == 0 {
        backup = of_another_cluster(&backup, sim.rng.uuid());
        sim.note(format!("server {node} restores a backup of another cluster"));
    } else {
        sim.note(format!("server {node} restores the state at index {}", backup.index()));
    }
    let token = Token::Management.secret();
    sim.world.spawn_own(node, async move |host| {
        restore::restore(&*host, &backup, &restore::Origin::default(), &token).await
    });
    true
}

/// A catalog with another CA and no nodes. Of the tokens in `model`, it lacks those that the servers are configured
/// with.
fn of_another_cluster(model: &Store, trust_domain: Uuid) -> Store {
    let configured = Token::CONFIGURED.map(|token| digest(&token.secret()));
    let policies =
        model.acl().policies().filter(|policy| policy.id != AclPolicy::MANAGEMENT && policy.name != "servers");
    let tokens = model.acl().tokens().filter(|token| !configured.contains(&token.digest));
    let rows = policies.map(Arc::clone).map(AclRow::Policy).chain(tokens.map(Arc::clone).map(AclRow::Token));
    let basics = [
        Command::FeatureLevel(model.feature_level()),
        Command::Authority(Box::new(tls::root(trust_domain))),
        Command::Acl(AclCommand::Found { anonymous: digest("anonymous"), now_ms: 0 }),
    ];
    let mut store = Store::default();
    for (index, command) in (1..).zip(basics.into_iter().chain(rows.map(AclCommand::Create).map(Command::Acl))) {
        store.apply(Index(index), &Entry { time_ms: 0, id: 0, command });
    }
    store
}
