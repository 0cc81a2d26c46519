//! The background tasks of an agent. The runtime and the simulator both run them.
//!
//! Each is an async function over `Host` and a small trait for what else it needs. Sockets, files
//! and key generation stay behind those traits.
//! [`Task`] lists them.

pub mod acl;
mod announcement;
pub mod ca;
pub mod conditions;
pub mod contacts;
pub mod credentials;
pub(crate) mod date;
pub mod dependencies;
pub mod enrol;
pub mod join;
mod leader;
mod machines;
pub mod mesh;
mod misses;
pub mod notify;
mod outages;
pub mod reenrol;
pub mod refresh;
pub mod servers;
pub mod starvation;
pub mod timeouts;
pub(crate) mod vault;

use lictor_config::Resolved;

/// A background task of an agent. The runtime and the simulator match on this type, so neither can miss a new task.
#[derive(Clone, Copy, Debug)]
pub enum Task {
    /// Joins the cluster, and again whenever the agent has lost it.
    Join,
    /// Finds the servers of an agent without gossip.
    Servers,
    /// Notices a restore, or the removal of the agent's node.
    Registration,
    /// Reports which services this node looks up.
    Dependencies,
    /// Finds the agent's own problems, logs them and reports them.
    Conditions,
    /// Notices when the certificates of services are outdated.
    RootsWatch,
    /// Stays subscribed to the home server, and updates and persists the client cache.
    Cache,
    /// Opens and closes the connections to servers.
    Connections,
    /// Trusts the current roots on the server port.
    Trust,
    /// Renews the agent's own certificate, and enrols again if that needs a new token.
    AgentCertificate,
    /// Saves the addresses of the servers for an invited agent.
    ServerAddresses,
    /// Creates the built-in and configured tokens, and removes expired tokens, invitations and machines.
    Acl,
    /// Creates the root certificate.
    Ca,
    /// Writes `config_entries.bootstrap`.
    MeshBootstrap,
    /// Probes the servers of other datacenters.
    WanProbes,
    /// Fetches the rows behind DNS names of other datacenters.
    RemoteViews,
    /// Asks the other datacenters how far they have copied this one.
    Secondaries,
    /// Copies the primary datacenter's ACLs, config entries and roots.
    Replication,
    /// Checks the targets of a monitor, and sends its votes.
    Monitor,
    /// Writes what the monitors' votes decide.
    Verdicts,
    /// Keeps critical instances registered while their service is below its minimum.
    Protection,
    /// Lets the requests that wait in queues start, or refuses them.
    Admission,
    /// Runs the bridge to Consul, which is implemented in `lictor-migrate`.
    Bridge,
    /// Shows the leader which agents still talk to a server.
    Contacts,
    /// Notices pauses of this server, and hands leadership over if it lacks CPU time.
    Starvation,
    /// Catches up on the gossip keys and the servers' CAs.
    Refresh,
    /// Ends the sessions from before a reboot of the machine.
    Reboot,
    /// Expires the TTL checks of the shared node, and removes its instances that stay critical.
    Timeouts,
    /// Shows a new server's token to the leader.
    ServerAdmission,
    /// Follows the gossip keys at an agent without gossip.
    GossipKeys,
    /// Posts troubles to the receivers of the `notify` blocks.
    Notify,
}

impl Task {
    /// The tasks of an agent with this configuration.
    pub fn all(config: &Resolved) -> impl Iterator<Item = Self> + use<> {
        let tasks = [
            (Self::Join, config.gossips),
            (Self::Servers, !config.gossips),
            (Self::Registration, true),
            (Self::Dependencies, true),
            (Self::Conditions, true),
            (Self::RootsWatch, true),
            (Self::Cache, !config.server),
            (Self::Connections, !config.server),
            (Self::Trust, config.certifies_agents()),
            (Self::AgentCertificate, config.tls.auto_encrypt.take),
            (Self::ServerAddresses, config.gossips && config.auto_config.introduction.is_some()),
            (Self::Acl, config.server && config.acl.enabled),
            (Self::Ca, config.server && config.connect),
            (Self::MeshBootstrap, config.server),
            (Self::WanProbes, config.server),
            (Self::RemoteViews, true),
            (Self::Secondaries, config.server),
            (Self::Replication, config.server),
            (Self::Monitor, true),
            (Self::Verdicts, config.server),
            (Self::Protection, true),
            (Self::Admission, true),
            (Self::Bridge, config.server),
            (Self::Contacts, config.server),
            (Self::Starvation, config.server),
            (Self::Refresh, refresh::applies_to(config)),
            (Self::Reboot, true),
            (Self::Timeouts, config.server),
            // The leader's default policy and gossip settings may differ from this server's.
            (Self::ServerAdmission, config.server && config.acl.enabled),
            (Self::GossipKeys, !config.gossips),
            (Self::Notify, config.server),
        ];
        tasks.into_iter().filter_map(|(task, applies)| applies.then_some(task))
    }
}
