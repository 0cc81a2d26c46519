//! The requests that the agent executes itself, rather than the catalog.

use crate::contacts::SilenceReport;
use crate::upgrade::UpgradeOrder;
use lictor_base::time::Instant;
use lictor_catalog::model::{CheckId, Secret};
use lictor_config::AgentToken;
use lictor_gossip::{EventRequest, Key, KeyringOperation, Lineage, Member};
use lictor_local::Change;
use std::net::SocketAddr;
use uuid::Uuid;

/// An action of the agent itself, answered when it is done.
#[derive(Clone, Debug, PartialEq)]
pub enum AgentAction {
    /// Changes the agent's own services and checks; answered when that is persisted.
    Local(Box<Change>),
    /// Runs a check now; answered when the run has ended.
    RunCheck(CheckId),
    /// Fires a user event.
    Fire(Box<EventRequest>),
    Join(Vec<String>),
    /// As [`Self::Join`], for addresses from the configuration, which may also name programs that list members.
    JoinConfigured(Vec<String>),
    /// Reads the configuration again, and applies what can be applied.
    Reload {
        report: bool,
    },
    Leave,
    ForceLeave {
        node: String,
        prune: bool,
    },
    /// Lists or changes the gossip keys on all live members.
    Keys(KeyringOperation),
    /// On the leader: hands leadership to this server, or to the best one.
    TransferLeadership(Option<Uuid>),
    /// On the leader: removes this server from the configuration.
    RemoveServer(Uuid),
    /// Recovers from the loss of most servers; without a confirmation it only reports what that would do.
    Recover(Option<String>),
    /// Does nothing: an answer shows that the agent's thread is alive.
    Turn,
    /// Replaces one of the agent's own tokens.
    SetToken {
        which: AgentToken,
        secret: Secret,
    },
    /// Compares the catalog with the agent's own services and checks soon.
    Resync,
    /// Sets the gossip tag `condition`; an empty value removes it.
    AnnounceConditions(String),
    /// On a server: joins the WAN pool through these addresses. `configured`: as for [`Self::JoinConfigured`].
    JoinWan {
        names: Vec<String>,
        configured: bool,
    },
    /// As [`Self::ForceLeave`], in the WAN pool.
    ForceLeaveWan {
        node: String,
        prune: bool,
    },
    /// Reports that the first attempt to join has ended, so that a server that found no cluster may bootstrap one.
    EndSearch,
    /// Joins these addresses of former members, where they still belong to this agent's cluster.
    Rejoin(Vec<SocketAddr>),
    /// Sets the services that are exempt from `deregister_critical_service_after`.
    Protect(Vec<lictor_catalog::model::ServiceId>),
    /// Sets the services that have a minimum number of available instances (`lictor-min-available`).
    SetMinimums(Vec<lictor_catalog::model::ServiceName>),
    /// On a server: shows, holds or finishes an upgrade.
    Upgrade(UpgradeOrder),
    /// On a server: reports each agent's last contact with any server, by node ID. The first report enables
    /// `mass_failure_brake`, and a leader then needs one every second.
    ReportContacts {
        collected_at: Instant,
        contacts: Vec<(Uuid, Instant)>,
    },
    /// On a server: returns whether it could take over from a leader that lacks CPU time.
    CheckPromptness,
    /// Returns the tokens with which a check was registered.
    ListCredentials(CheckId),
    /// As [`Self::Leave`], even if the other voters lose their quorum: the process has been told to stop.
    LeaveUnconditionally,
    /// Returns the token with which a service was registered.
    ListServiceCredentials(lictor_catalog::model::ServiceId),
    /// Returns the tokens of all registrations.
    ListRegistrationTokens,
    /// Returns the host and the port to which a check connects.
    ShowCheckEndpoint(CheckId),
    /// Returns this agent's gossip keys.
    ListOwnKeys,
    /// On the leader: allows the given server, which has presented a credential, to be added to the cluster.
    AdmitServer(lictor_consensus::Member),
    /// Replaces this agent's gossip keys with those that a server has sent.
    AdoptKeys(Vec<Key>),
    /// On the leader: reports the last contact of each agent without gossip with any server.
    ReportSilence(SilenceReport),
    /// On an agent without gossip: sets the cluster and its servers, as one reported them. `size` counts all agents.
    SetServers {
        cluster: Lineage,
        servers: Vec<Member>,
        size: usize,
    },
}
