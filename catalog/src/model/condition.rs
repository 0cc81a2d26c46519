//! Problems that an agent finds with itself.

use super::Status;
use serde::{Deserialize, Serialize};

/// Maximum length of [`Condition::detail`], in bytes.
const DETAIL_MAX: usize = 1024;

/// A problem of one agent.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Condition {
    /// The [name](ConditionKind::name) of the kind. It is a string, so that servers can store kinds of later releases.
    pub name: String,
    /// Warning or critical.
    pub status: Status,
    /// What the agent has observed. It must not change while the problem stays the same: each change is a write.
    pub detail: String,
}

impl Condition {
    /// Creates a condition, truncating `detail` to `DETAIL_MAX` bytes.
    pub fn new(kind: ConditionKind, detail: impl Into<String>) -> Self {
        let mut detail = detail.into();
        detail.truncate(detail.floor_char_boundary(DETAIL_MAX));
        Self { name: kind.name().to_owned(), status: kind.status(), detail }
    }

    /// The condition's kind; `None` if only a later release knows it.
    pub fn kind(&self) -> Option<ConditionKind> {
        ConditionKind::ALL.iter().copied().find(|kind| kind.name() == self.name)
    }

    /// Whether it is small enough to be stored.
    pub(crate) const fn fits(&self) -> bool {
        self.name.len() <= 64 && self.detail.len() <= DETAIL_MAX
    }
}

impl ConditionKind {
    /// Whether the problem is that of the whole datacenter, and not of the server that has found it.
    pub const fn is_of_cluster(self) -> bool {
        matches!(
            self,
            Self::NoLeader
                | Self::TooFewServers
                | Self::VoterLost
                | Self::ServerUnauthorized
                | Self::ServerOutdated
                | Self::AgentOutdated
                | Self::MassFailure
                | Self::MeshRoot
                | Self::MeshDenial
                | Self::AuthMethodToken
                | Self::SyncStopped
                | Self::SyncIncomplete
                | Self::DatacenterLost
                | Self::DuplicateDatacenter
                | Self::TwoPrimaries
                | Self::ReplicationStalled
                | Self::ReplicationBlocked
                | Self::SecondaryStalled
                | Self::TokensReturned
        )
    }
}

macro_rules! kinds {
    ($($kind:ident $name:literal $status:ident $title:literal $meaning:literal $remedy:literal;)+) => {
        /// The problems that agents can find.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum ConditionKind {
            $(#[doc = $title] $kind,)+
        }

        impl ConditionKind {
            /// Every kind.
            pub const ALL: &[Self] = &[$(Self::$kind),+];

            /// The condition's stable name in the API, the log and metrics.
            pub const fn name(self) -> &'static str {
                match self { $(Self::$kind => $name,)+ }
            }

            /// How severe it is.
            pub const fn status(self) -> Status {
                match self { $(Self::$kind => Status::$status,)+ }
            }

            /// A short title for lists of conditions.
            pub const fn title(self) -> &'static str {
                match self { $(Self::$kind => $title,)+ }
            }

            /// When it applies, in Markdown for the manual's reference.
            pub const fn meaning(self) -> &'static str {
                match self { $(Self::$kind => $meaning,)+ }
            }

            /// What an operator can do about it.
            pub const fn remedy(self) -> &'static str {
                match self { $(Self::$kind => $remedy,)+ }
            }
        }
    };
}

kinds! {
    GossipKey "gossip-key" Critical "Wrong gossip key"
        "A member has another gossip key (*local*)."
        "In a secure cluster, agents get the key from the servers while those have a leader; if this one was revoked, invite it again. Otherwise set `encrypt` to the cluster's key, remove `serf/local.keyring` from the data directory if it exists, and restart the agent.";
    Datacenter "datacenter" Critical "Wrong datacenter"
        "A member is in another datacenter (*local*)."
        "Correct `datacenter` or `retry_join`, and restart the agent.";
    NameConflict "name-conflict" Critical "Duplicate node name"
        "A live agent has the same node name (*local*)."
        "Give one of the two agents another `node_name`, or stop it.";
    DuplicateAgent "duplicate-agent" Critical "Copied data directory"
        "Two agents without gossip have one node ID, and overwrite each other's node and instances."
        "Stop one of them, empty its data directory, and give it its own `node_name` or invitation. Leave the data directory \
         out of machine images.";
    JoinRefused "join-refused" Critical "Join refused"
        "A member refuses the join for another reason (*local*)."
        "Correct what the error names. Restart the agent if that changes its settings.";
    JoinerRefused "joiner-refused" Warning "Another agent cannot join"
        "This agent has refused a join or an enrolment in the last 75 s."
        "Run `lictor doctor` on the machine that tries to join. If its invitation has ended, give the machine or its group's image a new one.";
    Unreachable "unreachable" Critical "Advertised address unreachable"
        "Nothing arrives at the advertised address."
        "Correct `advertise_addr`, or open the gossip port to all agents for TCP and UDP.";
    UdpBlocked "udp-blocked" Warning "UDP blocked"
        "Gossip works over TCP only."
        "Open the gossip port for UDP in both directions. Until then, failures are detected more slowly.";
    NoServers "no-servers" Critical "No server known"
        "A client agent knows no live server (*local*)."
        "Start the servers, and check `retry_join`. Unless the agent has `disable_gossip`, check that their gossip port is \
         open for TCP and UDP, and if the servers were rebuilt, run `lictor join ADDRESS` on it with a server's address.";
    ServerConnection "server-connection" Critical "No connection to a server"
        "A live server does not respond on its server port (*local* while it is a warning). It is a warning if another server responds."
        "Open the server port of all servers to this agent. If it is open, check the MTU and any load balancer between them.";
    ServerRefused "server-refused" Critical "Connection to a server refused"
        "TLS with a server fails, or it refuses this agent (*local* while it is a warning). It is a warning if another server responds."
        "Check `encrypt`, `datacenter` and `tls.internal_rpc`. If a server has missed a new CA, install its current certificates. If the agent's certificate is revoked, invite it again: repeat `lictor secure join-token` with all flags of its first invitation, such as -group, -service and -no-gossip. Then restart it.";
    NoCluster "no-cluster" Critical "Cluster not formed"
        "A server cannot form or enter a cluster, for example because `bootstrap_expect` differs."
        "Start all servers with the same `bootstrap_expect`, and let them join each other. If the cluster existed before, read the servers' logs first.";
    NoLeader "no-leader" Critical "No cluster leader"
        "There is no leader (*local*)."
        "Start the failed servers. If none has failed, open the server port between all servers. Only if most of them or their logs are permanently lost, see `lictor operator raft recover`.";
    DiskFull "disk-full" Critical "Disk full or stalled"
        "The data directory has no space, or a write to it keeps failing."
        "Free some space, or repair the disk. Writes resume automatically.";
    DiskLow "disk-low" Warning "Disk almost full"
        "Less than 5 % and less than 1 GiB are free."
        "Free some space, or enlarge the file system.";
    CertificateInvalid "certificate-invalid" Critical "Certificate not valid"
        "The agent's certificate or its CA has expired, or is not valid yet."
        "Check the clocks here and on the servers. A certificate issued by the cluster is renewed automatically. If \
         the certificate comes from a file, replace it, for example with `lictor secure renew`, and run `lictor \
         reload`.";
    CertificateExpiring "certificate-expiring" Warning "Certificate expires soon"
        "The last tenth of that lifetime has begun."
        "Replace the certificate, for example with `lictor secure renew`, or the CA with `lictor secure renew -new-ca`. Then run `lictor reload`.";
    AgentToken "agent-token" Critical "No usable agent token"
        "The agent may not write its node."
        "Create a token with this node's identity (`lictor acl token create -node-identity=NODE:DATACENTER`), and set it as `acl.tokens.agent`.";
    DnsToken "dns-token" Warning "No usable DNS token"
        "DNS may read no service, or no node."
        "Create a token with `lictor acl token create -templated-policy=builtin/dns`, and set it as `acl.tokens.dns`. If DNS is not used, set `ports.dns` to -1.";
    UnknownToken "unknown-token" Critical "Configured token not found"
        "`acl.tokens.dns` or `acl.tokens.default` does not exist."
        "Create the token again, or set another one in the configuration and run `lictor reload`.";
    RegistrationRefused "registration-refused" Critical "Registration refused"
        "The catalog refuses a service or check of this agent, or would refuse its token."
        "Register the service or check with a valid token of its own that has the permission. `ACL not found` means that \
         its token has expired or was deleted. The agent retries automatically.";
    ClockSkew "clock-skew" Warning "Clock skew"
        "The clock differs from most servers' by more than 10 s."
        "Synchronize this machine's clock. Certificates and token expiry depend on it.";
    ConfigRefused "config-refused" Warning "Configuration refused"
        "The last reload refused a file."
        "Correct the file, check it with `lictor validate DIRECTORY`, and run `lictor reload`. Until then, a restart of the \
         agent would fail.";
    BackupOverdue "backup-overdue" Critical "Backup overdue"
        "A server cannot save its [automatic backup](../backup.md#automatic-backups), or the leader finds that of the [snapshot agent](../backup.md#scheduled-backups) overdue."
        "For a server's own backups, free some space on its disk. Otherwise start `lictor snapshot agent`, or read its log. If that is no longer wanted, run `lictor kv delete consul-snapshot/lock`.";
    MeshRoot "mesh-root" Warning "Mesh CA certificate expires"
        "The leader finds the [root of the mesh](../mesh-ca.md) in the last tenth of its lifetime, or expired. It is critical if it is not valid."
        "An intermediate CA is renewed once Vault, or the primary datacenter, responds again. Replace a root with `lictor connect ca set-config -config-file=FILE`. Proxies refuse all certificates of an expired CA.";
    AuthMethodToken "auth-method-token" Warning "Token of an auth method expires"
        "The token with which a [Kubernetes auth method](../access-control.md#logins) verifies logins expires within 30 days. It is critical on the last day, and afterwards."
        "Logins fail once it has expired. Create a Secret of the type `kubernetes.io/service-account-token`, whose token does not expire. Then run `lictor acl auth-method update -name=NAME -kubernetes-service-account-jwt=@FILE` with that token.";
    DatacenterLost "datacenter-lost" Critical "Datacenter unreachable"
        "The leader reaches no server of another [datacenter](../datacenters.md)."
        "Start its servers, and check the server port and TLS between both datacenters. If it is gone for good, run `lictor force-leave -wan -prune NODE.DATACENTER` on a server here, for each of its servers.";
    ReplicationStalled "replication-stalled" Critical "Replication stalled"
        "The leader of a secondary has not been able to copy the primary for 15 s."
        "Restore the connection to the primary datacenter, and check that `acl.tokens.replication` has `acl = \"write\"` there. Until then, tokens that were deleted there still work here.";
    ReplicationBlocked "replication-blocked" Critical "Replication would delete data"
        "Replication would delete or change this datacenter's own tokens, policies, roles or config entries."
        "If the primary was rebuilt, restore its backup. Otherwise create what is still needed in the primary datacenter, then run `lictor operator replication start` here. Until then, this datacenter keeps its own tokens and config entries.";
    LogUnconfirmed "log-unconfirmed" Critical "Election waits for a server"
        "A server [may have lost the end of its log](../backup.md#after-a-power-failure), and the election waits for the servers that it names."
        "Start the missing servers: they may have the only copy of acknowledged writes. Only if they are permanently lost, see `lictor operator raft recover`.";
    ReplicaDiverged "replica-diverged" Critical "Servers hold different data"
        "Servers [hold different data](../backup.md#replicas-that-differ)."
        "A disk was damaged, or a server was started from an older copy. Back up both versions, and decide which to keep. On each server whose data you discard, move the directory `raft` out of the data directory and restart. If no majority is left, see `lictor operator raft recover`.";
    OtherCluster "other-cluster" Warning "Joined with another cluster"
        "`lictor join` has connected this agent with [another cluster](../networks.md#move-an-agent-to-another-cluster)."
        "Both clusters keep their agents and their data. To separate them, run `lictor force-leave NAME` with that member's name on the node that reports this.";
    AddressLost "address-lost" Critical "Address lost"
        "The machine no longer has the agent's address. Its node fails until the address returns."
        "Restore the address, or restart the agent so that it takes the new one. Correct `bind_addr` and `advertise_addr` if they name the old one.";
    LargePackets "large-packets" Critical "Large packets are lost"
        "A server responds to small requests only."
        "Correct the MTU between this agent and the servers, and let ICMP errors through.";
    DependencyLimit "dependency-limit" Warning "Too many dependencies"
        "The catalog has no room for all dependencies of a node."
        "Look-ups still work, but the topology and `lictor intention suggest` are incomplete. Write the intentions of this node's services by hand.";
    ServiceCertificate "service-certificate" Critical "Certificate of a service not valid"
        "A certificate in use [is not valid](../servers.md#clocks), and its renewal has failed."
        "Check the clocks of this machine and of the servers, and that the cluster has a leader. The agent retries automatically.";
    CheckedCertificate "checked-certificate" Warning "Checked certificate expires soon"
        "A check sees a certificate that [expires soon](definitions.md#http-checks)."
        "Replace the certificate of the checked service before its clients refuse it.";
    MonitorToken "monitor-token" Critical "No usable monitor token"
        "`acl.tokens.monitor` is not valid, or may write no target."
        "Set `acl.tokens.monitor` to a token that may write the monitored services and nodes, and run `lictor reload`.";
    MonitorVotes "monitor-votes" Warning "Monitors have no majority"
        "A [monitored](../health.md#check-an-external-service) check has no votes, or no majority."
        "These checks keep their last status; `lictor check votes` lists them. Run three agents with `monitor.allow`, and with an `acl.tokens.monitor` that may write the targets. If monitoring is no longer wanted, remove the meta `external-node` or `lictor-probe`.";
    MonitorRefused "monitor-refused" Warning "Monitors refuse a target"
        "All monitors refuse a check, for its address or its kind."
        "These checks keep their last status; `lictor check votes` lists them. Correct the check, or add its address to `monitor.allow`.";
    EnvoyRejection "envoy-rejection" Warning "Envoy rejects its configuration"
        "Envoy [rejects a resource](proxies.md#rejected-configuration), or a [gRPC client](xds.md) does."
        "Correct the named entry, or provide the port or file that Envoy lacks. The agent resends the configuration \
         automatically.";
    MeshDenial "mesh-denial" Critical "Unsupported setting denies traffic"
        "An [unsupported setting](proxies.md#settings) makes proxies deny traffic."
        "Remove or correct the setting. Proxies deny traffic that they cannot restrict as configured.";
    SecondaryStalled "secondary-stalled" Critical "Secondary is not replicating"
        "A [secondary](../datacenters.md#handle-an-outage) is not receiving the primary's changes, or does not report its progress."
        "Tokens that are deleted here still work in the secondary. If its replication token was deleted, repeat \
         `lictor secure add-datacenter` to restore the same secret; or create a token with `acl = \"write\"`, set it \
         as `acl.tokens.replication` on the secondary's servers, and run `lictor reload`. For other causes, run \
         `lictor troubles` there.";
    TwoPrimaries "two-primaries" Critical "Two primary datacenters"
        "This datacenter is a primary, and another one does not replicate from it."
        "Tokens and intentions are not replicated between the two. Set the same `primary_datacenter` on the servers \
         of all datacenters, give the secondaries `acl.tokens.replication`, and restart them. Run `lictor operator \
         replication stop` in each datacenter that replicates from a former primary.";
    DuplicateDatacenter "duplicate-datacenter" Critical "Duplicate datacenter name"
        "Another cluster in the WAN has this datacenter's name."
        "Requests from other datacenters may reach either. Remove `retry_join_wan` from the cluster that does not belong here, set its `ports.serf_wan` to -1, and restart its servers. Once `lictor members -wan` shows them as failed, run `lictor force-leave -wan -prune NODE.DATACENTER` for each.";
    TokensReturned "tokens-returned" Warning "Deleted tokens have returned"
        "An [earlier state of the primary](../datacenters.md#rebuild-the-primary) has brought deleted tokens back."
        "The primary datacenter has reverted to an earlier state. Run `lictor acl token delete -accessor-id=ID` for each token that \
         should stay revoked. The remaining tokens are reported for a day.";
    Vault "vault" Warning "Vault cannot sign certificates"
        "The leader cannot use [Vault](../mesh-ca.md#keep-the-root-in-vault). It is critical if the signing certificate expires within `LeafCertTTL`."
        "Start or unseal Vault. If it refuses the credentials, correct their policy, or give new ones with `lictor connect ca set-config -config-file=FILE`. The leader retries automatically.";
    Bridge "bridge" Critical "Bridge to Consul"
        "The [bridge to Consul](../migration.md#repair-the-bridge) has had a problem for 5 s."
        "`lictor migrate bridge status` lists all problems. To give the bridge another token, certificate or address, repeat `lictor migrate bridge start`.";
    SyncStopped "sync-stopped" Critical "Catalog sync stopped"
        "No [catalog sync](../kubernetes.md#failures) has held the lock of its node for 20 s."
        "The instances of this node are no longer updated. Start `lictor sync kubernetes`, or read its log. If it is no longer wanted, deregister the node and run `lictor kv delete lictor-sync/NODE`.";
    SyncIncomplete "sync-incomplete" Warning "Catalog sync incomplete"
        "A catalog sync skips a Service, or cannot use its annotations or its default name."
        "Correct the Service's annotations, or give the sync the missing permission. Its log lists all problems, and it retries every minute.";
    Overloaded "overloaded" Warning "Server overloaded"
        "Requests have [waited for a server](../servers.md#overload) for half a second or more, again and again for 5 s. It names the callers that cause most of the load."
        "Slow down the named callers, let them read with `?cached` or `?stale`, or give the servers more CPU and faster disks. Changes of health and sessions are served first.";
    CpuStarved "cpu-starved" Warning "Server lacks CPU time"
        "A server [gets too little CPU time](../servers.md#overload)."
        "Stop other work on this machine, raise the agent's CPU quota, or move the server. Check also for swapping and for pauses of the virtual machine.";
    MassFailure "mass-failure" Warning "Many agents fail in gossip"
        "[Many agents fail in gossip at once](../health.md#survive-mass-failures), and `mass_failure_brake` keeps those that still reach a server."
        "Check that the gossip port is open between all agents for TCP and UDP. Agents that still reach a server keep their services and sessions, and the others are marked as failed.";
    ConnectionLimit "connection-limit" Warning "HTTP connections refused"
        "Within the last minute, an address had [too many HTTP connections](limits.md#http)."
        "Find the program at that address that holds the connections, or raise `limits.http_max_conns_per_client` \
         and run `lictor reload`. If set explicitly, this limit also applies to blocking queries.";
    ChecksDelayed "checks-delayed" Warning "Checks delayed"
        "A check has waited for over 10 s, because [too many others are running](limits.md#checks)."
        "Too many checks run until they time out. Remove the checks of unresponsive targets, or shorten their \
         timeouts. For monitored checks, run more than three monitors to spread the load.";
    XdsToken "xds-token" Warning "Invalid xDS client token"
        "The token of a [gRPC client](xds.md), or of an Envoy outside the mesh, was deleted or has expired."
        "Its token was deleted or has expired. Restart the client with a valid one. The agent's log names other such clients.";
    SettingOverridden "setting-overridden" Warning "Setting has no effect"
        "A server's `autopilot` block differs from the [stored settings](servers.md#intended-size)."
        "Change the stored value with `lictor operator autopilot set-config`. Or correct the configuration, and run `lictor reload`.";
    ServerOutdated "server-outdated" Warning "Server too old for its cluster"
        "A server does not support the cluster's [feature level](../servers.md#finish-or-hold-an-upgrade)."
        "Upgrade that server, which gets no log and no vote until then. From 0.3.0 or earlier, \
         upgrade all servers to 0.4.0 first, or stop all servers and start them with this release.";
    AgentOutdated "agent-outdated" Warning "Agent too old"
        "A live client agent runs 0.3.0 or earlier, which these servers do not support."
        "Upgrade and restart the agents that are named. Until then, their look-ups and registrations may fail.";
    ServerUnauthorized "server-unauthorized" Warning "New server has no credential"
        "A server waits to be added, and has shown no [credential](../security.md#what-each-protection-keeps-out)."
        "If it is yours, enable ACLs there, and set its `acl.tokens.agent` to a token with `node:write` on its name. \
         Otherwise stop it, and encrypt gossip to keep others out.";
    VoterLost "voter-lost" Critical "Voter is missing"
        "A voter has been down for so long that its node is forgotten."
        "Start that server, or add one in its place. To go on with fewer servers, run `lictor operator raft remove-peer -id=ID`.";
    Enrolment "enrolment" Critical "Agent is not enrolled"
        "A starting client agent gets no settings or certificate from the servers; only `lictor doctor` on its machine shows this."
        "While it runs, the agent retries, and opens no port. If its invitation is used or has expired, repeat `lictor secure join-token` with all flags of that invitation, such as -group, -service and -no-gossip. Run the printed command here, and restart the agent.";
    TooFewServers "too-few-servers" Critical "Too few servers"
        "The cluster has fewer voters than `min_quorum`, or without that than `bootstrap_expect`."
        "Add a server in place of each that is gone. To keep fewer servers on purpose, run `lictor operator autopilot set-config -min-quorum=COUNT`.";
    CheckFlapping "check-flapping" Warning "Check is flapping"
        "The status of a check [keeps changing](../services.md#damp-a-flapping-check)."
        "`lictor check history -node=NODE ID` shows the changes. Repair the instance, or damp the check with `failures_before_critical` or `check_flap_half_life`.";
    AuditLost "audit-lost" Warning "Audit log incomplete"
        "Within the last minute, a line of the [audit log](formats.md#audit-log) was lost."
        "Free some space, or repair the disk or the directory's permissions. Logging resumes automatically, but the lost lines do not return.";
    SignInFailed "sign-in-failed" Warning "Identity provider fails"
        "Within the last minute, a [sign-in](people.md#a-sign-in) has failed because its provider did not respond as it should."
        "Repair the provider, or the servers' way to it. Tokens that people already have keep working.";
    NotificationFailed "notification-failed" Warning "Notifications are not delivered"
        "The receiver of a [`notify` block](notifications.md) does not accept a message or a heartbeat."
        "Repair the receiver, or correct the block and run `lictor reload`. Then run `lictor operator notify -test`. The server retries every minute.";
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_kind_is_found_by_its_name_and_none_advises_the_anonymous_token() {
        for &kind in ConditionKind::ALL {
            let condition = Condition::new(kind, "é".repeat(DETAIL_MAX));
            assert_eq!((condition.kind(), condition.fits()), (Some(kind), true));
            assert!(!kind.remedy().contains("anonymous"), "{kind:?}");
        }
    }
}
