//! Carries out the state machine's effects, in order. It makes no decisions, and blocks only for rare writes of small
//! files. Its thread must be inside a tokio runtime, on which the tasks are spawned.

use super::anti_entropy;
use super::dispatch::Dispatcher;
use super::gossip::{self, PendingResponses, Pool};
use super::hub::Hub;
use crate::handle::Handle;
use crate::handle::mailbox::Lane;
use crate::net;
use crate::os::{clock, task};
use crate::probe::Prober;
use crate::rpc::claims;
use crate::rpc::client::Client;
use crate::storage::peers::Peers;
use crate::storage::writer::LocalWriter;
use crate::storage::{bootstrap_permit, duplicate, hold, keyring};
use crate::telemetry::meter::Metric;
use lictor_api::conditions::Source;
use lictor_api::rpc::request::EncodedRequest;
use lictor_api::{hub, rpc};
use lictor_catalog::Store;
use lictor_consensus::News;
use lictor_consensus::bootstrap::Message as BootstrapMessage;
use lictor_core::effect::{Effect, ExitReason, Job, ServerClaim, WanEffect};
use lictor_core::event::Event;
use lictor_core::report::{Digest, ReplicaReport};
use lictor_core::view::{LocalView, View};
use lictor_dispatch::forward;
use lictor_dispatch::sync::rows;
use lictor_dispatch::tasks::join;
use lictor_gossip::{Key, Lineage, ListJob};
use lictor_local::checks::Probe;
use std::io;
use std::net::{SocketAddr, UdpSocket};
use std::path::Path;
use std::sync::Arc;
use std::sync::mpsc::Sender;
use std::time::Duration;
use tokio::sync::mpsc::UnboundedSender;

/// Timeout for sending a `ReplicaReport` to another server. By then, a newer report has superseded it.
const REPORT_TIMEOUT: Duration = Duration::from_secs(2);
/// Once the list of persisted peers is full, only one in this many local views may update it.
const PEERS_REFRESH_VIEWS: u64 = 61;

/// Everything that an agent's effects need.
pub(crate) struct EffectRunner {
    pub handle: Arc<Handle>,
    pub hub: Arc<Hub>,
    pub client: Arc<Client>,
    pub dispatcher: Arc<Dispatcher>,
    /// The UDP socket of LAN gossip, for sending.
    pub packets: UdpSocket,
    /// Gossip requests over TCP that wait for the state machine's response.
    pub answers: Arc<PendingResponses>,
    pub prober: Prober,
    /// The queue of the log store's thread. `None` on client agents.
    pub disk: Option<Sender<Job>>,
    /// The thread that persists registrations and peers.
    pub files: LocalWriter,
    /// Reports why the agent must stop.
    pub endings: UnboundedSender<ExitReason>,
    /// The members' addresses as they were last persisted.
    pub peers: Vec<SocketAddr>,
}

impl EffectRunner {
    pub(crate) fn carry_out(&mut self, effect: Effect) {
        match effect {
            Effect::Packet { to, bytes } => {
                net::gossip::send(&self.packets, &bytes, to);
                self.handle.meter.count(Metric::UdpSent, bytes.len());
            }
            Effect::Dial { to, dial, body } => {
                task::spawn(gossip::dial(to, dial, body, Arc::clone(&self.handle)));
            }
            Effect::GossipAnswer { ticket, body } => self.answers.give(ticket, body),
            Effect::Envelope { to, address: None, .. } => {
                let _ = self.handle.mailbox.push(Lane::Consensus, Event::Peer { peer: to, news: News::Unreachable });
            }
            Effect::Envelope { to, address: Some(address), envelope, state } => {
                let client = Arc::clone(&self.client);
                let handle = Arc::clone(&self.handle);
                match state {
                    Some(store) => {
                        task::spawn(client.state(handle, to, address, envelope, store));
                    }
                    None => client.envelope(&handle, to, address, envelope),
                }
            }
            Effect::Bootstrap { address, message } => self.bootstrap(address, message),
            Effect::Report { address, report } => self.report(address, &report),
            Effect::Digest(store) => self.digest(store),
            Effect::ListJob(job) => self.run_list_job(*job),
            Effect::PublishDenied(denied) => self.dispatcher.state.set_denied_services(denied),
            Effect::PublishWithdrawn(withdrawn) => self.dispatcher.state.set_withdrawn_services(withdrawn),
            Effect::ServersChanged => {
                self.persist_peers(&self.handle.local.load_full());
                self.handle.leadership.send_modify(|changes| *changes += 1);
            }
            Effect::ConfirmServer(claim) => self.confirm_server(claim),
            Effect::Cluster(cluster) => {
                self.client.introduce(|hello| hello.cluster = Some(cluster));
                self.persist("the use of the permit to bootstrap", None, bootstrap_permit::remove);
            }
            Effect::Lineage(lineage) => self.set_cluster(lineage),
            Effect::KeepHistory(history) => {
                *self.dispatcher.state.servers().history() = history;
                // The history is in the peers file. Clearing the list makes the next `persist_peers` write that file.
                self.peers.clear();
            }
            Effect::KeepHold(level) => self.persist("the hold of the upgrade", None, |dir| hold::write(dir, level)),
            Effect::MarkDuplicate(holder) => {
                self.persist("the mark of a copy", None, |dir| duplicate::mark(dir, holder))
            }
            Effect::Store(job) => {
                if let Some(disk) = &self.disk {
                    let _ = disk.send(job);
                }
            }
            Effect::Retire(store) => {
                // Drop the store on a blocking thread, since freeing a large catalog is slow.
                tokio::task::spawn_blocking(move || drop(store));
            }
            Effect::SaveReplaced(replaced) => self.dispatcher.save_replaced(*replaced),
            // An alias check of another node reads the catalog, which the prober cannot.
            Effect::Probe { run, probe: Probe::Alias { node, service, token } } => {
                let dispatcher = Arc::clone(&self.dispatcher);
                task::spawn(async move {
                    let outcome = rows::alias_status(&*dispatcher, &node, &service, token).await;
                    let _ = dispatcher.handle.mailbox.push(Lane::Probes, Event::Probed { run, outcome });
                });
            }
            Effect::Probe { run, probe } => {
                let handle = Arc::clone(&self.handle);
                self.prober.start(run, probe, move |run, outcome| {
                    let _ = handle.mailbox.push(Lane::Probes, Event::Probed { run, outcome });
                });
            }
            Effect::StopProbe { run } => self.prober.stop(run),
            Effect::KeepKeys(keys) => self.persist_keys(&keys),
            Effect::Persist { ticket, writes } => self.files.persist(ticket, writes),
            Effect::Publish { view, touched } => self.publish(view, touched),
            Effect::PublishLocal(local) => self.publish_local(local),
            Effect::Answer { ticket, answer } => self.handle.answer(ticket, answer),
            Effect::Fetch { ticket, known } => anti_entropy::fetch(&self.dispatcher, ticket, known),
            Effect::Push { ticket, command, credential } => {
                anti_entropy::push(&self.dispatcher, ticket, command, credential)
            }
            Effect::Told { after } => self.handle.meter.took(Metric::ToCatalog, after),
            Effect::Conditions(found) => {
                self.dispatcher.state.conditions().set(Source::StateMachine, found, clock::now())
            }
            Effect::Wan(effect) => self.carry_out_wan(effect),
            Effect::Exit(reason) => {
                let _ = self.endings.send(reason);
            }
        }
    }

    fn carry_out_wan(&self, effect: WanEffect) {
        let Some(socket) = self.handle.wan_socket.get() else { return };
        match effect {
            WanEffect::Packet { to, bytes } => net::gossip::send(socket, &bytes, to),
            WanEffect::Dial { to, dial, body } => {
                task::spawn(gossip::dial_in(Pool::Wan, to, dial, body, Arc::clone(&self.handle)));
            }
            WanEffect::Response { ticket, body } => self.answers.give(ticket, body),
            WanEffect::Publish(view) => {
                let own = &self.handle.facts.config.datacenter;
                if self.dispatcher.state.federation().publish(Arc::clone(&view), own, clock::now()) {
                    self.handle.leadership.send_modify(|changes| *changes += 1);
                    self.files.persist_wan_peers(view.remote_servers(own).cloned().collect());
                }
            }
        }
    }

    fn set_cluster(&mut self, lineage: Lineage) {
        if join::set_cluster(&*self.dispatcher, lineage) && !self.handle.facts.config.server {
            self.client.disconnect();
        }
        // The cluster is in the peers file. Clearing the list makes the next `persist_peers` write that file.
        self.peers.clear();
    }

    fn bootstrap(&self, address: SocketAddr, message: BootstrapMessage) {
        let client = Arc::clone(&self.client);
        task::spawn(async move {
            if let Err(failed) = client.bootstrap(address, &message).await {
                tracing::debug!("a bootstrap message to {address} was lost: {failed:?}");
            }
        });
    }

    fn report(&self, address: SocketAddr, report: &ReplicaReport) {
        let client = Arc::clone(&self.client);
        let body = rpc::encode(report);
        task::spawn(async move { client.request(address, &EncodedRequest(rpc::REPLICA, body), REPORT_TIMEOUT).await });
    }

    fn digest(&self, store: Store) {
        let handle = Arc::clone(&self.handle);
        tokio::task::spawn_blocking(move || {
            let _ = handle.mailbox.push(Lane::Disk, Event::Digest(Digest::of(&store)));
        });
    }

    fn run_list_job(&self, job: ListJob) {
        let handle = Arc::clone(&self.handle);
        tokio::task::spawn_blocking(move || {
            // Gossip counts its jobs, so the result must arrive. Unlike gossip's lane, the disk's is never full.
            let _ = handle.mailbox.push(Lane::Disk, Event::ListJobFinished(Box::new(job.run())));
        });
    }

    fn confirm_server(&self, claim: ServerClaim) {
        task::spawn(claims::confirm(claim, Arc::clone(&self.client), Arc::clone(&self.handle)));
    }

    /// Publishes a view, first to the hub: a client that has read it must not then wait on an older one there.
    fn publish(&self, view: Arc<View>, touched: lictor_catalog::Touched) {
        let replaced = touched.all;
        self.hub.published(Arc::clone(&view), touched);
        let old = self.handle.view.swap(Arc::clone(&view));

        if forward::leadership_differs(&old, &view) {
            self.handle.leadership.send_modify(|changes| *changes += 1);
        }
        if view.leading && !old.leading {
            self.handle.meter.count(Metric::StateLeader, 1);
        } else if !view.leading && view.leader.is_some() && view.leader != old.leader {
            self.handle.meter.count(Metric::StateFollower, 1);
        }

        if old.caught_up && old.store.feature_level() < view.store.feature_level() {
            tracing::info!("the cluster has reached feature level {}", view.store.feature_level());
        }
        if old.applied != view.applied {
            self.handle.applied.send_replace(view.applied.0);
        }

        if replaced {
            // This may drop the last reference to the old catalog, which takes long.
            tokio::task::spawn_blocking(move || drop(old));
        }
    }

    fn publish_local(&mut self, local: Arc<LocalView>) {
        let before = self.handle.local.load_full();
        let members_changed = !Arc::ptr_eq(&before.members, &local.members);
        // A full list of peers has the servers and a sample of the other members, which need not follow each change.
        let is_sample_complete = self.peers.len() >= join::PEERS_MAX;
        if members_changed && (!is_sample_complete || local.version.is_multiple_of(PEERS_REFRESH_VIEWS)) {
            self.persist_peers(&local);
        }
        if hub::is_news_of_own(&before, &local) {
            self.hub.told(Arc::clone(&local));
        }
        self.handle.publish_if_newer(&local);
    }

    /// Publishes and persists the gossip keys, before the change is acknowledged. If they cannot be written, the change lasts
    /// only until the next start.
    fn persist_keys(&self, keys: &[Key]) {
        self.dispatcher.state.gossip_keys.send_replace(keys.to_vec());
        if !self.handle.facts.config.disable_keyring_file {
            self.persist("the gossip keys", Some("a restart restores the old ones"), |dir| keyring::write(dir, keys));
        }
    }

    /// Writes a small file of the data directory at once. A failure is logged, with its `consequence`.
    fn persist(&self, what: &str, consequence: Option<&str>, write: impl FnOnce(&Path) -> io::Result<()>) {
        if let Some(dir) = &self.handle.facts.config.data_dir
            && let Err(error) = write(dir)
        {
            let consequence = consequence.map(|text| format!(", so {text}")).unwrap_or_default();
            tracing::error!("cannot persist {what} in {}{consequence}: {error}", dir.display());
        }
    }

    /// Stores the addresses of the members, for the next start.
    fn persist_peers(&mut self, local: &LocalView) {
        let peers = join::peers(&local.members, self.handle.facts.node_id);
        if peers != self.peers && !peers.is_empty() {
            self.peers.clone_from(&peers);
            let servers = self.dispatcher.state.servers();
            let history = servers.history().clone();
            self.files.persist_cluster(Peers { lineage: servers.lock().lineage(), addresses: peers, history });
        }
    }
}
