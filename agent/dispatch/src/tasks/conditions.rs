//! Looks for problems with this agent's tokens, machine and servers, logs its [`Conditions`], and writes them to the
//! catalog.
//!
//! The servers' status includes a digest of what the catalog has, so that nothing is written unless it differs, and so
//! that a restore or a restart needs no special case.

mod auth_methods;
mod registrations;
mod schedule;
mod versions;

use self::auth_methods::expiring_token;
use self::schedule::Schedule;
use self::versions::outdated_agents;
use super::announcement::Announcement;
use super::date;
use crate::authorize;
use crate::forward::status;
use crate::host::{Host, sleep};
use crate::servers::state::READ_TIMEOUT;
use crate::servers::{self, Urgency};
use crate::sync::{self, Submitter};
use futures_util::future::{join_all, join3};
use lictor_api::acl::TokenError;
use lictor_api::conditions::{BackupSchedule, Conditions, SYNC_PREFIX, Source, isolates, no_leader};
use lictor_api::http::mesh::support::unsupported_extensions;
use lictor_api::http::wan::WanStatus;
use lictor_api::http::wire::rfc3339;
use lictor_api::rpc::Failed;
use lictor_api::rpc::status::{Digest, ServerStatus};
use lictor_base::list::short_list;
use lictor_base::sync::lock;
use lictor_catalog::acl::Resource;
use lictor_catalog::mesh::Kind;
use lictor_catalog::model::{Condition, ConditionKind, Status};
use lictor_catalog::{Command, Outcome};
use lictor_core::effect::PushResult;
use lictor_core::view::View;
use lictor_gossip::Member;
use lictor_local::Credential;
use std::net::SocketAddr;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

/// Delay of the first examination, which gives a new agent time to find its servers.
const FIRST_DELAY: Duration = Duration::from_secs(1);
const INTERVAL: Duration = Duration::from_secs(2);
/// Servers without a problem are examined once in this many intervals.
const HEALTHY_INTERVALS: u32 = 5;
/// Minimum time between two handovers because of a wrong date. Leadership may return, for example by priority.
const HANDOVER_INTERVAL: Duration = Duration::from_secs(300);
/// How long after refusing this agent's certificate a server's failures are attributed to that refusal.
const REFUSAL_TTL: Duration = Duration::from_secs(30);
/// How long a follower may take to apply a write.
const APPLY_DELAY: Duration = Duration::from_secs(1);
const SERVERS_MAX: usize = 7;
/// Maximum number of catalog syncs that one condition lists. More would not fit into it.
const SYNCS_MAX: usize = 32;
/// The replication lag from which a secondary counts as stalled: longer than an election in the primary datacenter.
const REPLICATION_LAG_MAX: Duration = Duration::from_secs(15);
/// Maximum age of a replication error that is reported, in ms. An error that lasts recurs within this time.
const ERROR_AGE_MAX_MS: u64 = 15_000;
const LOST_PEERS: &str = "the file wan-peers is damaged, so other datacenters are unknown: run `lictor join -wan`, or if there \
                          are none, remove the file and restart";
const BLOCKED: &str = "this datacenter has policies, roles, global tokens or config entries that its primary lacks; \
                       `lictor operator replication status` lists them";
/// The thresholds of clock skew in seconds, with their texts. Only these are reported, so that drift causes no writes.
const SKEW_STEPS: [(u64, &str); 4] = [(86_400, "a day"), (3_600, "an hour"), (60, "a minute"), (10, "10 seconds")];

/// Runs the task. `machine` finds the conditions that only the runtime can see: those of files and disks.
pub async fn run<H: Host, F: Future<Output = Vec<Condition>>>(
    host: &H,
    conditions: &Conditions,
    machine: impl Fn() -> F,
) {
    sleep(host, FIRST_DELAY).await;
    let local = async {
        let mut announcement = Announcement::default();
        loop {
            conditions.set(Source::Machine, machine().await, host.now());
            if let Some(found) = examine_tokens(host).await {
                conditions.set(Source::Tokens, found, host.now());
            }
            conditions.set(Source::Backups, overdue_backup(&host.view(), host.unix_ms()), host.now());
            conditions.set(Source::Syncs, of_syncs(&host.view()), host.now());
            conditions.set(Source::OutdatedAgents, outdated_agents(&host.view(), &host.local().members), host.now());
            conditions.set(Source::MeshRoot, expiring_root(&host.view(), host.unix_ms()), host.now());
            conditions.set(Source::AuthMethods, expiring_token(&host.view(), host.unix_ms()), host.now());
            conditions.set(Source::Leaves, host.state().leaves.condition(host.now(), host.unix_ms()), host.now());
            conditions.set(Source::ConfigEntries, denying_extensions(&host.view()), host.now());
            let overload = host.state().admission().condition(host.now());
            conditions.set(Source::Admission, overload, host.now());
            // Called for its side effect: a jump of the date is noticed only between two observations.
            date::steady_for(host);
            conditions.set(Source::Wan, of_federation(host), host.now());
            conditions.expire_events(host.now());
            conditions.log_changes(host.now());
            announcement.update(host, conditions, INTERVAL).await;
            sleep(host, host.now().until_tick(INTERVAL)).await;
        }
    };
    join3(local, examine_and_report(host, conditions), registrations::examine(host, conditions)).await;
}

/// The condition for an overdue scheduled backup. The leader reports it, since a saver's checks vanish with its agent.
fn overdue_backup(view: &View, unix_ms: u64) -> Option<Condition> {
    if !view.leading || view.store.defers_to_consul() {
        return None;
    }

    let row = view.store.key(BackupSchedule::KEY)?;
    let schedule: BackupSchedule = serde_json::from_slice(row.entry().value).ok()?;
    let detail = format!("the last scheduled backup began at {}", rfc3339(schedule.last_snapshot_unix_ms));
    (unix_ms > schedule.overdue_unix_ms).then(|| Condition::new(ConditionKind::BackupOverdue, detail))
}

/// The conditions for stopped or incomplete catalog syncs. The leader reports them, since their nodes have no agent.
fn of_syncs(view: &View) -> Vec<Condition> {
    let of_kind = |kind, is_held: bool| {
        let locks = view.store.keys_under(SYNC_PREFIX).take_while(|_| view.leading).map(|row| row.entry());
        let found = locks.filter(|lock| lock.session.is_some() == is_held).filter_map(|lock| {
            let node = lock.key.strip_prefix(SYNC_PREFIX)?;
            match lock.value {
                [] => (!is_held).then(|| format!("node {node}: no sync holds its lock")),
                problems => Some(format!("node {node}: {:.500}", String::from_utf8_lossy(problems))),
            }
        });
        let detail = Vec::from_iter(found.take(SYNCS_MAX)).join("; ");
        (!detail.is_empty()).then(|| Condition::new(kind, detail))
    };
    let stopped = of_kind(ConditionKind::SyncStopped, false);
    let incomplete = of_kind(ConditionKind::SyncIncomplete, true);
    stopped.into_iter().chain(incomplete).collect()
}

/// Config entries with an unsupported extension that denies traffic. The leader reports them, since the built-in proxy
/// has no conditions.
fn denying_extensions(view: &View) -> Option<Condition> {
    let entries = view.leading.then(|| view.store.config_entries())?;
    let rows = entries.of_kind(Kind::ProxyDefaults).chain(entries.of_kind(Kind::ServiceDefaults));
    let found = rows.filter_map(|row| {
        let (name, _) = unsupported_extensions(&row.entry).find(|(_, denies)| *denies)?;
        Some(format!("the {} {:?} has the extension {name}", row.entry.kind(), row.entry.name()))
    });
    let detail = Vec::from_iter(found).join("; ");
    (!detail.is_empty()).then(|| Condition::new(ConditionKind::MeshDenial, detail))
}

/// Warns of a CA that is about to expire. A generated root is replaced only once the date is confirmed, an
/// imported one never, and an intermediate only while its primary is reachable.
fn expiring_root(view: &View, unix_ms: u64) -> Option<Condition> {
    let cas = [("it", view.store.authority()), ("this datacenter's intermediate CA", view.store.signer())];
    cas.into_iter().find_map(|(name, ca)| {
        let ca = ca.filter(|ca| view.leading && ca.not_before < ca.not_after)?;
        if !ca.is_valid_at(unix_ms) {
            let [from, until] = [ca.not_before, ca.not_after].map(|seconds| rfc3339(seconds.saturating_mul(1000)));
            let detail = format!("{name} is valid only from {from} until {until}; check the leader's clock first");
            return Some(Condition { status: Status::Critical, ..Condition::new(ConditionKind::MeshRoot, detail) });
        }
        let detail = || format!("{name} is valid until {}", rfc3339(ca.not_after.saturating_mul(1000)));
        ca.is_expiring_at(unix_ms).then(|| Condition::new(ConditionKind::MeshRoot, detail()))
    })
}

/// The conditions for lost or duplicate datacenters and for replication. Only the leader reports them.
fn of_federation<H: Host>(host: &H) -> Vec<Condition> {
    if !host.view().leading {
        return Vec::new();
    }

    let federation = host.state().federation();
    let WanStatus { datacenters, mut replication, view, ambiguous, .. } = federation.status(host.now());
    let returned = (!replication.returned.is_empty())
        .then(|| Condition::new(ConditionKind::TokensReturned, short_list(replication.returned.keys())));

    let mut lost: Vec<_> = datacenters.into_iter().filter_map(|(_, error)| error).collect();
    lost.sort_unstable();
    lost.extend(federation.has_lost_peers().then(|| LOST_PEERS.to_owned()));
    let vault = replication.vault.take();
    let lost = (!lost.is_empty()).then(|| Condition::new(ConditionKind::DatacenterLost, lost.join("; ")));

    let ambiguous = ambiguous
        .into_iter()
        .min()
        .map(|name| Condition::new(ConditionKind::DuplicateDatacenter, format!("several leaders respond as {name}")));

    let is_stalled = replication.lag(host.now()) > Some(REPLICATION_LAG_MAX);
    let error = replication.error.filter(|(unix_ms, _)| host.unix_ms().saturating_sub(*unix_ms) < ERROR_AGE_MAX_MS);
    let error = error.map_or_else(
        || "the primary's changes are still arriving, or it does not respond".to_owned(),
        |(_, error)| error,
    );
    let replication = if replication.conflicts.is_empty() {
        is_stalled.then(|| Condition::new(ConditionKind::ReplicationStalled, error))
    } else {
        Some(Condition::new(ConditionKind::ReplicationBlocked, BLOCKED))
    };

    let duplicate = duplicate_datacenter(host, &view.members).or(ambiguous);
    [lost, replication, returned, vault, duplicate].into_iter().flatten().collect()
}

/// Finds servers in the WAN that have this datacenter's name, and are not in its cluster.
fn duplicate_datacenter<H: Host>(host: &H, servers: &[Member]) -> Option<Condition> {
    let local = host.local();
    let own = &host.facts().config.datacenter;
    let is_own = |server: &Member| local.members.iter().any(|member| member.id == server.id && !member.is_foreign());
    let others =
        servers.iter().filter(|server| server.is_live() && server.tags.get("dc") == Some(own) && !is_own(server));
    let others = Vec::from_iter(others.map(|server| format!("{} at {}", server.name, server.address))).join(", ");
    let detail = || format!("another cluster in the WAN is also named {own}: {others}");
    (!others.is_empty()).then(|| Condition::new(ConditionKind::DuplicateDatacenter, detail()))
}

/// The problems of the tokens that DNS and requests without a token use. `None` while no server can tell.
async fn examine_tokens<H: Host>(host: &H) -> Option<Vec<Condition>> {
    let resolver = host.resolver();
    let config = &host.facts().config;
    let view = host.view();
    let mut found = Vec::new();
    if !resolver.enabled() {
        return Some(found);
    }
    if config.server && !view.caught_up {
        return None;
    }

    let tokens = resolver.tokens();
    let default = tokens.default.reveal();
    let dns = tokens.dns.reveal();
    for (key, secret) in [("acl.tokens.default", default), ("acl.tokens.dns", dns)] {
        if !secret.is_empty()
            && matches!(
                authorize::resolve_with(host, &view, secret, Urgency::Background).await,
                Err(TokenError::Unknown)
            )
        {
            found.push(Condition::new(ConditionKind::UnknownToken, format!("the servers do not know {key}")));
        }
    }

    if config.addresses.dns.is_empty() {
        return Some(found);
    }

    let secret = resolver.secret_for_dns();
    // Resolve the token anew if its permissions look outdated: in an outage they would expose a hidden instance.
    let is_suspect = std::mem::take(&mut host.state().cache().lock().may_have_lost_permission);
    if is_suspect && !config.server {
        authorize::refresh(host, &secret, Urgency::Background, READ_TIMEOUT).await;
    }
    let caller = authorize::resolve_with(host, &view, &secret, Urgency::Background).await.transpose()?.ok();
    host.state().cache().lock().set_permissions(&secret, caller.as_ref().map(|caller| caller.may.clone()));
    let Some(caller) = caller else { return Some(found) };

    if let Some(resource) = [Resource::Service, Resource::Node].into_iter().find(|of| !caller.may.reads_any(*of)) {
        let cause = if dns.is_empty() {
            "acl.tokens.dns is not set".to_owned()
        } else {
            format!("acl.tokens.dns may not read any {}", resource.word())
        };
        found.push(Condition::new(ConditionKind::DnsToken, format!("{cause}, so DNS finds no service")));
    }
    Some(found)
}

async fn examine_and_report<H: Host>(host: &H, conditions: &Conditions) {
    let mut stored = None;
    let mut intervals_left = 0_u32;
    let mut had_problem = false;
    let mut next_handover = host.now();
    let mut quiet_until = host.now();
    let mut schedule = Schedule::default();
    let mut last_write = None;
    let mut is_skewed = false;

    loop {
        let timing = servers::timing(host);
        if stored.is_none() || host.state().is_examination_due.swap(false, Relaxed) {
            quiet_until = host.now();
        }

        // A problem may be transient, so it must be seen again before it counts as a condition.
        let mut has_lasting_problem = false;
        if let Some(heartbeat) = schedule.sufficient_heartbeat(host) {
            // An earlier heartbeat may not show the last write yet.
            if last_write.is_none_or(|written| heartbeat.requested > written + APPLY_DELAY) {
                stored = heartbeat.status.server.conditions;
            }
            if intervals_left == 0 && !is_skewed {
                crate::cache::reads::remove_expired(host);
                intervals_left = HEALTHY_INTERVALS;
            }
            quiet_until = host.now();
        } else if intervals_left == 0 && host.now() >= quiet_until {
            let (found, digest) = examine_servers(host, schedule.servers_to_examine(host)).await;
            is_skewed = found.iter().any(|condition| condition.kind() == Some(ConditionKind::ClockSkew));
            let has_problem = found.iter().any(|condition| condition.kind() != Some(ConditionKind::ClockSkew));
            schedule.record(host, has_problem);
            if is_skewed && host.now() >= next_handover && date::hand_over_if_wrong(host).await {
                next_handover = host.now() + HANDOVER_INTERVAL;
            }
            let is_settled = digest.is_some() && !has_problem;
            if is_settled && !is_skewed {
                crate::cache::reads::remove_expired(host);
            }
            has_lasting_problem = std::mem::replace(&mut had_problem, !is_settled) && !is_settled;
            stored = digest;
            intervals_left = if is_settled { HEALTHY_INTERVALS } else { 1 };
            quiet_until = host.now() + if found.is_empty() { timing.quiet_interval() } else { Duration::ZERO };
            conditions.set(Source::Servers, found, host.now());
        }

        if let Some(digest) = stored {
            stored = report(host, conditions, digest).await;
            if stored != Some(digest) {
                last_write = Some(host.now());
            }
        }

        if has_lasting_problem {
            spread(host).await;
        }
        intervals_left = intervals_left.saturating_sub(1);
        sleep(host, host.now().until_tick(timing.examination_interval())).await;
    }
}

/// Makes a client agent in a large cluster wait for a random time.
async fn spread<H: Host>(host: &H) {
    sleep(host, host.rng().span(servers::timing(host).report_spread())).await;
}

/// Writes the conditions if they differ from the `stored` ones. Returns what is stored now, if that is known.
async fn report<H: Host>(host: &H, conditions: &Conditions, stored: Digest) -> Option<Digest> {
    let current = || {
        let active = conditions.active(host.now()).into_iter().filter(|active| !isolates(active.kind));
        Vec::from_iter(active.map(|active| active.condition))
    };
    if Digest::of(&current()) != stored {
        spread(host).await;
    }

    let conditions = current();
    let digest = Digest::of(&conditions);
    if digest == stored {
        return Some(stored);
    }

    let command = Command::Conditions { node: host.facts().node_name.clone(), conditions };
    let token = host.resolver().credential(&Credential::Agent);
    match sync::submit(host, command, Submitter::Token(&token), || {}).await {
        PushResult::Applied(Outcome::Done) => Some(digest),
        refused => {
            tracing::debug!("the agent's conditions were not reported: {refused:?}");
            None
        }
    }
}

/// A server's status, and how far this machine's clock is ahead of it in ms.
type Response = Result<(ServerStatus, i128), Failed>;

async fn request_status<H: Host>(host: &H, server: SocketAddr) -> Response {
    let refusal = || {
        let (at, refuser, reason) = lock(&host.state().certificate_refusal).clone()?;
        (refuser == server && host.now().since(at) < REFUSAL_TTL).then_some(Failed::Refused(reason))
    };
    let status = date::server_status(host, server).await.map_err(|failure| refusal().unwrap_or(failure))?;
    Ok((status, i128::from(host.unix_ms()) - i128::from(status.unix_ms)))
}

/// The problems with the servers, and the digest of this agent's conditions in the catalog.
async fn examine_servers<H: Host>(host: &H, mut servers: Vec<SocketAddr>) -> (Vec<Condition>, Option<Digest>) {
    let facts = host.facts();
    let config = &host.facts().config;
    let own_address = SocketAddr::new(config.addresses.advertise, config.ports.server);
    servers.retain(|server| !config.server || *server != own_address);
    servers.sort_unstable();
    servers.truncate(SERVERS_MAX);
    let responses = join_all(servers.iter().map(|server| request_status(host, *server))).await;
    let others = responses.iter().flatten();
    let own = config.server.then(|| status::of(host, Some(&facts.node_name)));
    let statuses: Vec<ServerStatus> = own.into_iter().chain(others.clone().map(|(status, _)| *status)).collect();

    let mut found = Vec::new();
    if !config.server && servers.is_empty() {
        found.push(Condition::new(ConditionKind::NoServers, "gossip lists no live server"));
    }
    found.extend(connection_failure(&servers, &responses, config.gossips));
    let has_cluster = !config.server || host.view().algorithm.is_some();
    let deciding = if config.server { &statuses[..1] } else { &statuses };
    if has_cluster && !deciding.is_empty() && !deciding.iter().any(|status| status.has_leader) {
        found.push(no_leader(status::failed_servers(host).into_iter()));
    }
    // A server counts itself, so that one wrong peer is no majority.
    let ahead_ms: Vec<_> = others.map(|(_, ahead_ms)| *ahead_ms).chain(config.server.then_some(0)).collect();
    found.extend(clock_skew(&ahead_ms));
    (found, statuses.iter().find_map(|status| status.conditions))
}

/// Names the first server that does not respond.
fn connection_failure(servers: &[SocketAddr], responses: &[Response], gossips: bool) -> Option<Condition> {
    let (server, failure) =
        servers.iter().zip(responses).find_map(|(to, response)| Some((to, response.as_ref().err()?)))?;
    let condition = match failure {
        Failed::Refused(reason) => Condition::new(ConditionKind::ServerRefused, reason),
        Failed::NotSent | Failed::Lost => {
            let detail = if gossips {
                format!("the server at {server} is alive in gossip, but does not respond")
            } else {
                format!("the server at {server} does not respond")
            };
            Condition::new(ConditionKind::ServerConnection, detail)
        }
    };
    let status = if responses.iter().any(Result::is_ok) { Status::Warning } else { Status::Critical };
    Some(Condition { status, ..condition })
}

/// The `ClockSkew` condition, if this machine's clock differs from those of most servers. `ahead_ms` has the offsets.
fn clock_skew(ahead_ms: &[i128]) -> Option<Condition> {
    let steps = SKEW_STEPS.iter().flat_map(|step| [(step, 1, "ahead of"), (step, -1, "behind")]);
    let differs = |&(&(seconds, _), sign, _): &(&(u64, _), i128, _)| {
        2 * ahead_ms.iter().filter(|ms| sign * **ms > i128::from(seconds) * 1000).count() > ahead_ms.len()
    };
    let ((_, span), _, direction) = steps.into_iter().find(differs)?;
    Some(Condition::new(ConditionKind::ClockSkew, format!("the clock is more than {span} {direction} the servers'")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_clock_is_wrong_if_it_differs_from_most_servers() {
        let skew = |ahead_ms: &[i128]| clock_skew(ahead_ms).map(|condition| condition.detail);
        for fine in [&[][..], &[9_000], &[0, 600_000], &[0, 0, 600_000], &[-600_000, 600_000]] {
            assert_eq!(skew(fine), None, "{fine:?}");
        }
        assert_eq!(skew(&[0, 70_000, 65_000]).unwrap(), "the clock is more than a minute ahead of the servers'");
        assert_eq!(skew(&[-11_000]).unwrap(), "the clock is more than 10 seconds behind the servers'");
    }

    #[test]
    fn the_leader_reports_a_backup_once_it_is_overdue() {
        let value = serde_json::to_vec(&BackupSchedule { last_snapshot_unix_ms: 0, overdue_unix_ms: 9 }).unwrap();
        let set = lictor_catalog::KvCommand::Set { key: BackupSchedule::KEY.to_owned(), value: value.into(), flags: 0 };
        let mut view = View { leading: true, ..View::default() };
        assert_eq!(overdue_backup(&view, 10), None, "no saver has ever run");
        let entry = lictor_catalog::command::Entry { time_ms: 0, id: 0, command: Command::Kv(set) };
        view.store.apply(lictor_catalog::Index(1), &entry);
        assert_eq!(overdue_backup(&view, 9), None);
        assert_eq!(overdue_backup(&view, 10).unwrap().kind(), Some(ConditionKind::BackupOverdue));
        assert_eq!(overdue_backup(&View { leading: false, ..view }, 10), None);
    }

    #[test]
    fn the_leader_reports_a_root_from_the_last_tenth_of_its_lifetime_on() {
        let root = lictor_catalog::Authority { not_before: 100, not_after: 200, ..Default::default() };
        let entry = lictor_catalog::command::Entry { time_ms: 0, id: 0, command: Command::Authority(Box::new(root)) };
        let mut view = View { leading: true, ..View::default() };
        view.store.apply(lictor_catalog::Index(1), &entry);
        assert_eq!([189, 190, 300].map(|unix_s| expiring_root(&view, unix_s * 1000).is_some()), [false, true, true]);
    }

    #[test]
    fn a_connection_failure_is_critical_if_no_server_responds() {
        let servers = [1, 2].map(|port| SocketAddr::from(([10, 0, 0, 1], port)));
        let served = || Ok((ServerStatus { unix_ms: 0, has_leader: true, conditions: None }, 0));
        let refused = || Err(Failed::Refused("no TLS".to_owned()));
        assert_eq!(connection_failure(&servers, &[served(), served()], true), None);
        let some = connection_failure(&servers, &[served(), Err(Failed::NotSent)], true).unwrap();
        assert!(some.status == Status::Warning && some.detail.contains("10.0.0.1:2"), "{some:?}");
        let all = connection_failure(&servers, &[refused(), refused()], true).unwrap();
        assert_eq!((all.status, all.detail.as_str()), (Status::Critical, "no TLS"));
    }
}
