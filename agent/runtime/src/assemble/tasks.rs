//! Spawns the background tasks.

use crate::background::{acl, audit, backups, boot, ca, cache, conditions, dependencies, enrol, metrics, statsd};
use crate::driver::dispatch::Dispatcher;
use crate::net::join::ServerResolver;
use crate::os::service_manager;
use crate::probe::Prober;
use crate::storage::peers::Peers;
use crate::tls::Tls;
use lictor_api::ca::intermediate;
use lictor_config::Resolved;
use lictor_core::effect::ExitReason;
use lictor_dispatch::admission;
use lictor_dispatch::cache::refresh;
use lictor_dispatch::dispatch::leaves;
use lictor_dispatch::monitors::{monitor, protection, verdicts};
use lictor_dispatch::servers::connections;
use lictor_dispatch::sync::registration;
use lictor_dispatch::tasks::{Task, contacts, credentials, join, mesh, notify, servers, starvation, timeouts};
use lictor_dispatch::wan::{probes, replication, secondaries};
use lictor_gossip::Key;
use std::sync::Arc;
use tokio::sync::mpsc::UnboundedSender;
use tokio::task::JoinSet;

/// Starts the background tasks that this agent's configuration calls for.
pub(super) fn spawn(
    tasks: &mut JoinSet<()>,
    config: &Resolved,
    dispatcher: &Arc<Dispatcher>,
    tls: &Arc<Tls>,
    peers: &Peers,
    replaced_key: Option<&Key>,
    exit_sender: &UnboundedSender<ExitReason>,
) {
    tasks.spawn(metrics::run(Arc::clone(&dispatcher.handle)));
    tasks.spawn(statsd::run(Arc::clone(&dispatcher.handle)));
    tasks.spawn(backups::run(Arc::clone(dispatcher)));
    tasks.spawn(audit::follow_servers(Arc::clone(dispatcher)));
    tasks.spawn(service_manager::ready_without_join());

    dispatcher.state.servers().history().clone_from(&peers.history);
    let mesh = config.mesh_bootstrap.clone();
    for task in Task::all(config) {
        let host = Arc::clone(dispatcher);
        let tls = Arc::clone(tls);
        match task {
            Task::Join => {
                let addresses = peers.addresses.clone();
                let exit_sender = exit_sender.clone();
                tasks.spawn(async move {
                    // `join::run` returns only when the agent must stop.
                    let reason = join::run(&*host, addresses, service_manager::ready).await;
                    let _ = exit_sender.send(ExitReason::Fatal(reason));
                })
            }
            Task::Servers => {
                let resolver = ServerResolver::new(&host.handle.facts);
                let exit_sender = exit_sender.clone();
                tasks.spawn(async move {
                    let reason = servers::run(&*host, &resolver, service_manager::ready).await;
                    let _ = exit_sender.send(ExitReason::Fatal(reason));
                })
            }
            Task::Registration => tasks.spawn(async move { registration::run(&*host, &host.dependencies).await }),
            Task::Dependencies => tasks.spawn(dependencies::run(host)),
            Task::Conditions => tasks.spawn(conditions::run(host, tls)),
            Task::RootsWatch => tasks.spawn(async move { leaves::watch_roots(&*host, &host.state).await }),
            Task::Cache => {
                cache::restore(&host);
                // The restored cache may hold rows of a cluster that this agent has left; `set_cluster` drops them.
                if let Some(lineage) = peers.lineage {
                    join::set_cluster(&*host, lineage);
                }
                tasks.spawn(cache::run(host))
            }
            Task::Connections => tasks.spawn(async move { connections::run(&*host).await }),
            Task::Trust => tasks.spawn(enrol::trust(host, tls)),
            Task::AgentCertificate => tasks.spawn(enrol::renew(host, tls)),
            Task::ServerAddresses => tasks.spawn(enrol::follow_servers(host)),
            Task::Refresh => tasks.spawn(enrol::refresh::run(host, replaced_key.cloned())),
            Task::Reboot => tasks.spawn(boot::start(host)),
            Task::Acl => tasks.spawn(acl::keep(host)),
            Task::Ca => {
                let parameters =
                    ca::RootParameters { trust_domain: config.trust_domain, signing: config.signing.clone() };
                tasks.spawn(ca::maintain(host, parameters, mesh.ca.clone()))
            }
            Task::MeshBootstrap => {
                let entries = mesh.entries.clone();
                tasks.spawn(async move { mesh::bootstrap(&*host, entries).await })
            }
            Task::Monitor => {
                let prober = Prober::new(None, config.check_config.agent_tls.then_some(tls));
                tasks.spawn(async move {
                    monitor::run(&*host, &host.state, |probe, config| prober.monitor(probe, config)).await
                })
            }
            Task::Verdicts => tasks.spawn(async move { verdicts::run(&*host, &host.state).await }),
            Task::Timeouts => tasks.spawn(async move { timeouts::run(&*host).await }),
            Task::ServerAdmission => tasks.spawn(async move { credentials::request_admission(&*host).await }),
            Task::GossipKeys => tasks.spawn(async move { credentials::follow_keys(&*host).await }),
            Task::Notify => tasks.spawn(async move { notify::run(&*host).await }),
            Task::Admission => tasks.spawn(async move { admission::run(&*host, host.state.admission()).await }),
            Task::Bridge => tasks.spawn(async move { lictor_migrate::bridge::run(&*host, &host.state).await }),
            Task::Contacts => tasks.spawn(async move { contacts::run(&*host, &host.state).await }),
            Task::Starvation => tasks.spawn(async move { starvation::run(&*host, &host.state).await }),
            Task::Protection => tasks.spawn(async move { protection::run(&*host).await }),
            Task::RemoteViews => tasks.spawn(async move { refresh::remote_views(&*host, host.state.cache()).await }),
            Task::Secondaries => tasks.spawn(async move { secondaries::run(&*host, &host.state).await }),
            Task::WanProbes => tasks.spawn(async move { probes::probe(&*host).await }),
            Task::Replication => tasks.spawn(async move { replication::run(&*host, intermediate::generate).await }),
        };
    }
}
