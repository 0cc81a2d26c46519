//! The problems that this agent has now. This one list feeds the log, the metric, the catalog, a gossip tag and
//! `/v1/health/troubles`.
//!
//! Each [`Source`] replaces its own findings. A finding becomes active once it has lasted for the delay of its kind.

use lictor_base::sync::lock;
use lictor_base::time::Instant;
use lictor_catalog::model::{Condition, ConditionKind, Status};
use lictor_core::conditions::CONDITION_TAG;
use lictor_gossip::Member;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;

const EVENT_DURATION: Duration = Duration::from_secs(60);

/// The kinds of condition that, when critical, can keep a live member from writing to the catalog.
pub const BLOCKING_WRITES: [ConditionKind; 6] = {
    use ConditionKind::{AgentToken, CertificateInvalid, DiskFull, NoCluster, ServerConnection, ServerRefused};
    [AgentToken, DiskFull, CertificateInvalid, ServerConnection, ServerRefused, NoCluster]
};

/// The component that has found a condition. If several find the same kind, the first source's finding is shown.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Source {
    StateMachine,
    /// The search for the servers of an agent without gossip.
    ServerSearch,
    Servers,
    Tokens,
    /// Certificate files and free space.
    Machine,
    Reload,
    Backups,
    Syncs,
    OutdatedAgents,
    Bridge,
    MeshRoot,
    AuthMethods,
    Wan,
    Secondaries,
    Vault,
    PacketSize,
    Leaves,
    Monitor,
    Verdicts,
    ConfigEntries,
    Admission,
    Connections,
    /// The xDS stream with this number.
    Proxy(u64),
    XdsTokens,
    /// The backups in a server's data directory.
    AutomaticBackups,
    /// The examination of the registrations' tokens.
    Registrations,
    /// The enrolments that this server has refused.
    Enrolments,
    AuditLog,
    Notifications,
    SignIns,
}

/// An active condition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Active {
    pub kind: ConditionKind,
    pub condition: Condition,
    /// When it was first found.
    pub since: Instant,
}

/// The schedule that `lictor snapshot agent` publishes as the value of its KV lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct BackupSchedule {
    pub last_snapshot_unix_ms: u64,
    /// The time after which the next backup is overdue.
    pub overdue_unix_ms: u64,
}

impl BackupSchedule {
    /// The default key of the lock, which the leader watches.
    pub const KEY: &str = "consul-snapshot/lock";
}

/// Prefix of the KV lock of `sync kubernetes`; a node name follows. The lock's value lists the sync's problems as text.
pub const SYNC_PREFIX: &str = "lictor-sync/";

/// The findings of all sources, and the conditions that were last logged.
#[derive(Debug, Default)]
pub struct Conditions {
    found: Mutex<BTreeMap<(ConditionKind, Source), (Condition, Instant)>>,
    events: Mutex<BTreeMap<Source, EventTimes>>,
    logged: Mutex<Vec<Active>>,
}

#[derive(Debug)]
struct EventTimes {
    expiry: Instant,
    next_report: Instant,
}

impl Conditions {
    /// Replaces the findings of a source. Of several of one kind, the first is kept.
    pub fn set(&self, source: Source, conditions: impl IntoIterator<Item = Condition>, now: Instant) {
        let mut found = lock(&self.found);
        let earlier: BTreeMap<_, _> = found.extract_if(.., |(_, of), _| *of == source).collect();
        for condition in conditions {
            let Some(key) = condition.kind().map(|kind| (kind, source)) else { continue };
            let since = earlier.get(&key).map_or(now, |(_, since)| *since);
            found.entry(key).or_insert((condition, since));
        }
    }

    /// Reports a condition that consists of single events, such as refusals. It ends after a minute without events, and
    /// its text changes at most once a minute.
    pub fn note_event(&self, source: Source, condition: impl FnOnce() -> Condition, now: Instant) {
        let mut events = lock(&self.events);
        let times = events.entry(source).or_insert(EventTimes { expiry: now, next_report: now });
        times.expiry = now + EVENT_DURATION;
        if times.next_report <= now {
            times.next_report = times.expiry;
            self.set(source, [condition()], now);
        }
    }

    pub fn expire_events(&self, now: Instant) {
        for (source, _) in lock(&self.events).extract_if(.., |_, times| times.expiry <= now) {
            self.set(source, [], now);
        }
    }

    /// At most one of each kind, in the order of [`ConditionKind`].
    pub fn active(&self, now: Instant) -> Vec<Active> {
        let found = lock(&self.found);
        let lasting = found.iter().filter(|((kind, _), (_, since))| now.since(*since) >= delay(*kind));
        let mut active: Vec<_> = lasting
            .map(|((kind, _), (condition, since))| Active { kind: *kind, condition: condition.clone(), since: *since })
            .collect();

        active.dedup_by(|later, first| {
            let is_same = later.kind == first.kind;
            // Merge the details, because each source may name different registrations.
            if is_same && first.kind == ConditionKind::RegistrationRefused {
                let detail = format!("{}; {}", first.condition.detail, later.condition.detail);
                first.condition = Condition::new(first.kind, detail);
            }
            is_same
        });

        if active.iter().any(|active| active.kind == ConditionKind::AddressLost) {
            // The lost address is the cause, so the remedy for `Unreachable` would mislead.
            active.retain(|active| active.kind != ConditionKind::Unreachable);
        }
        active
    }

    /// Logs the conditions that have begun, changed or ended since the last call.
    pub fn log_changes(&self, now: Instant) {
        let active = self.active(now);
        let mut logged = lock(&self.logged);
        for Active { kind, condition, .. } in &active {
            if !logged.iter().any(|old| old.condition == *condition) {
                let [detail, remedy] = [&condition.detail, kind.remedy()].map(|text| text.trim_end_matches('.'));
                tracing::warn!(condition = kind.name(), "{}: {detail}. {remedy}", kind.title());
            }
        }
        for Active { kind, .. } in logged.iter().filter(|old| !active.iter().any(|new| new.kind == old.kind)) {
            tracing::info!(condition = kind.name(), "resolved: {}", kind.title());
        }
        *logged = active;
    }
}

/// How long a finding must last to become active. Kinds with a delay occur briefly at a start, election or threshold.
const fn delay(kind: ConditionKind) -> Duration {
    use ConditionKind as Kind;
    Duration::from_secs(match kind {
        // A few status changes during a repair also look like flapping, so wait for it to persist.
        Kind::CheckFlapping => 30,
        // Time for a standby to take over.
        Kind::SyncStopped => 20,
        Kind::ServiceCertificate | Kind::DiskLow | Kind::ClockSkew | Kind::SecondaryStalled => 15,
        Kind::TwoPrimaries | Kind::DuplicateDatacenter => 10,
        Kind::NoServers | Kind::ServerConnection | Kind::ServerRefused | Kind::NoCluster | Kind::NoLeader => 8,
        Kind::Vault
        | Kind::Bridge
        | Kind::MonitorToken
        | Kind::AgentToken
        | Kind::UnknownToken
        | Kind::RegistrationRefused
        | Kind::ServerUnauthorized
        | Kind::AddressLost => 5,
        Kind::MonitorRefused
        | Kind::NameConflict
        | Kind::JoinerRefused
        | Kind::DatacenterLost
        | Kind::LogUnconfirmed => 3,
        _ => 0,
    })
}

/// Whether any caller may see this kind of condition, because it can keep the agent from verifying tokens.
pub const fn is_public(kind: ConditionKind) -> bool {
    isolates(kind) || matches!(kind, ConditionKind::CertificateInvalid | ConditionKind::AddressLost)
}

/// Whether this kind of condition cuts the agent off from a working cluster. Such conditions are not written to the
/// catalog, where they would arrive only after they have ended.
pub const fn isolates(kind: ConditionKind) -> bool {
    use ConditionKind as Kind;
    matches!(
        kind,
        Kind::GossipKey
            | Kind::Datacenter
            | Kind::NameConflict
            | Kind::JoinRefused
            | Kind::NoServers
            | Kind::ServerConnection
            | Kind::ServerRefused
            | Kind::NoCluster
            | Kind::NoLeader
            | Kind::LogUnconfirmed
    )
}

/// The value of the gossip tag for these conditions: the names of those that keep the agent from writing to the
/// catalog.
pub fn tag(active: &[Active]) -> String {
    let blocks = |active: &&Active| {
        let stops_elections = matches!(active.kind, ConditionKind::LogUnconfirmed | ConditionKind::ReplicaDiverged);
        stops_elections || (active.condition.status == Status::Critical && BLOCKING_WRITES.contains(&active.kind))
    };
    active.iter().filter(blocks).map(|active| active.kind.name()).collect::<Vec<_>>().join(",")
}

/// The conditions that a member announces by that tag.
pub fn of_member(member: &Member) -> impl Iterator<Item = Condition> {
    let names = member.tags.get(CONDITION_TAG).map_or("", String::as_str);
    let announced = ConditionKind::ALL.iter().filter(move |kind| names.split(',').any(|name| name == kind.name()));
    let detail = "announced by gossip, which not all agents with the same problem do; `lictor doctor` on that machine \
                  has the details";
    announced.map(move |kind| Condition::new(*kind, detail))
}

/// The condition of a cluster without a leader. `failed`: the servers that are missing.
pub fn no_leader(failed: impl Iterator<Item = String>) -> Condition {
    let failed: Vec<_> = failed.collect();
    let detail = if failed.is_empty() {
        "this agent knows no leader, and no failed server".to_owned()
    } else {
        format!("nothing can be written; failed servers: {}", failed.join(", "))
    };
    Condition::new(ConditionKind::NoLeader, detail)
}

#[cfg(test)]
mod tests {
    use super::*;
    use ConditionKind::{DiskFull, NoLeader};

    #[test]
    fn a_finding_is_active_after_its_delay_until_its_source_drops_it() {
        let all = Conditions::default();
        let at = |seconds| Instant(0) + Duration::from_secs(seconds);
        let details = |now| all.active(now).into_iter().map(|active| active.condition.detail).collect::<Vec<_>>();
        all.set(Source::Servers, [Condition::new(NoLeader, "first")], at(0));
        all.set(Source::Machine, [Condition::new(DiskFull, "no space")], at(1));
        assert_eq!(details(at(7)), ["no space"]);
        all.set(Source::Servers, [Condition::new(NoLeader, "second")], at(7));
        all.set(Source::StateMachine, [Condition::new(DiskFull, "no log")], at(7));
        assert_eq!(details(at(8)), ["second", "no log"], "another detail does not restart the delay");
        all.set(Source::StateMachine, [], at(9));
        all.set(Source::Servers, [], at(9));
        all.set(Source::Servers, [Condition::new(NoLeader, "third")], at(10));
        assert_eq!(details(at(11)), ["no space"]);
    }

    #[test]
    fn refused_registrations_are_named_from_all_sources() {
        let all = Conditions::default();
        for (source, detail) in [(Source::StateMachine, "web"), (Source::Registrations, "db")] {
            all.set(source, [Condition::new(ConditionKind::RegistrationRefused, detail)], Instant(0));
        }
        let active = all.active(Instant(0) + Duration::from_secs(60));
        assert_eq!(Vec::from_iter(active.iter().map(|active| &active.condition.detail)), ["web; db"]);
    }

    #[test]
    fn an_event_is_reported_until_a_minute_after_the_last_one() {
        let all = Conditions::default();
        let at = |seconds| Instant(0) + Duration::from_secs(seconds);
        let details = |now| {
            all.expire_events(now);
            Vec::from_iter(all.active(now).into_iter().map(|active| active.condition.detail))
        };
        all.note_event(Source::Connections, || Condition::new(DiskFull, "first"), at(0));
        all.note_event(Source::Connections, || Condition::new(DiskFull, "second"), at(30));
        assert_eq!(details(at(89)), ["first"]);
        assert!(details(at(90)).is_empty());
        for seconds in [100, 130, 160, 190] {
            all.note_event(Source::Connections, || Condition::new(DiskFull, seconds.to_string()), at(seconds));
        }
        assert_eq!(details(at(200)), ["160"], "an endless series hides no later event");
    }
}
