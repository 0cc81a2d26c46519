//! An operator restores a backup.

use crate::production::Token;
use crate::{Bug, Simulation, World, tls};
use lictor_api::acl::digest;
use lictor_api::call::RestoreOptions;
use lictor_base::sync::lock;
use lictor_catalog::model::AclPolicy;
use lictor_catalog::{AclCommand, AclRow, Command, Entry, Index, Store};
use lictor_core::archive::{Meta, Source};
use lictor_dispatch::host::Clock as _;
use lictor_dispatch::port::restore;
use lictor_dispatch::port::restore_plan::{RestoreBase, RestorePlan};
use std::sync::Arc;
use std::time::Duration;
use uuid::Uuid;

/// How long a server takes to save its state before a restore. Clients write meanwhile.
const SAVE_TIME: Duration = Duration::from_millis(500);

/// Restores a backup: only the data of an earlier state, an earlier state in full, or another cluster's state.
pub(super) fn restore(sim: &mut Simulation) -> bool {
    // A restore suspends the invariants about keys, so most runs have none.
    let Some(node) = sim.random_running(true).filter(|_| sim.seed % 7 >= 5) else { return false };
    let position = sim.below(sim.world.discovery.states.len());
    let Some((_, earlier)) = sim.world.discovery.states.values().nth(position) else { return false };
    let mut backup = earlier.without_staging();
    if sim.seed % 7 == 6 {
        sim.note(format!("server {node} restores the data at index {}", backup.index()));
        sim.world.restore_data(node, backup);
        return true;
    }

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

impl World {
    /// An operator has a server restore a backup of this cluster, without any option.
    pub fn restore_data(&mut self, node: usize, backup: Store) {
        self.discovery.restores_only_data = true;
        let Some(cluster) = self.nodes.iter().find_map(|node| node.process.as_ref()?.hello.cluster) else { return };
        let bug = self.nodes[node].bug;
        let rewinds = bug == Some(Bug::RewindingRestore);
        let origin = restore::Origin::new(
            Source { cluster: (!rewinds).then_some(cluster), ..Source::default() },
            &Meta::default(),
        );
        let options = RestoreOptions { is_whole: rewinds, allows_locked_folders: true, ..RestoreOptions::default() };
        let files = Arc::clone(&self.discovery.former_data);

        self.spawn_own(node, async move |host| {
            let token = Token::Management.secret();
            let mut base = RestoreBase::read(&*host, &token).await?;
            lock(&files).push(base.view.store.clone());
            host.sleep(SAVE_TIME).await;
            if bug == Some(Bug::RestoreOutrunsSave) {
                base = RestoreBase::read(&*host, &token).await?;
            }
            RestorePlan::new(&base, backup, origin, &options)?.run(&*host, &token).await
        });
    }
}

/// A backup of another cluster: it has another CA, no nodes, and the tokens of `model` except those in the servers'
/// configuration.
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
