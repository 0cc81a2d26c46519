//! Mirrors nodes between Consul and lictor: reads both catalogs, and carries out the planned writes.

use super::arrivals::Arrivals;
use super::diff::request;
use super::plan::{Action, Cluster, ClusterState, Member, Plan, Planner};
use super::{BridgeError, Context, RETRY_DELAY, finish};
use crate::snapshot::listed::{RowKind, convert};
use futures_util::future::join;
use futures_util::{StreamExt as _, stream};
use lictor_api::call::AgentAction;
use lictor_api::http::wire::rfc3339;
use lictor_catalog::bridge::Phase;
use lictor_catalog::model::folded;
use lictor_catalog::{Command, Deregister, Store};
use lictor_dispatch::bridge::consul::{ConsulError, TIMEOUT};
use lictor_dispatch::forward::confirmed_view;
use lictor_dispatch::host::{Host, sleep, unless};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::sync::Arc;
use std::time::Duration;

/// The Consul endpoint that returns every node with its services and checks, at one index.
const DUMP: &str = "internal/ui/nodes";
/// Two comparisons are `INTERVAL_MIN` to `INTERVAL_MAX` apart. The members must be polled: they have no blocking query.
const INTERVAL_MAX: Duration = Duration::from_secs(1);
const INTERVAL_MIN: Duration = Duration::from_millis(300);
/// How long before its end an expiring token is a problem.
const EXPIRY_WARNING_MS: u64 = 10 * 60 * 1000;
/// Maximum number of nodes that are written concurrently.
const CONCURRENCY: usize = 16;

/// Consul's catalog, without its members, and its index.
pub(super) async fn read_catalog<H: Host>(
    context: &Context<'_, H>,
    index: u64,
) -> Result<(ClusterState, u64), ConsulError> {
    let (mut rows, index) = context.consul.list(DUMP, index).await?;
    let (store, errors) = context.consul.compute(|| convert(RowKind::Node, &mut rows));
    let name = |position: usize| folded(rows[position]["Node"].as_str().unwrap_or_default()).into();
    let unreadable = errors.into_iter().map(|(position, cause)| (name(position), cause)).collect();
    // Consul's catalog always has its own servers, so an empty list is invalid.
    if rows.is_empty() {
        Err(ConsulError::Malformed(DUMP.to_owned()))
    } else {
        Ok((ClusterState { store, unreadable, ..ClusterState::default() }, index))
    }
}

pub(super) async fn read_members<H: Host>(context: &Context<'_, H>) -> Result<BTreeMap<Arc<str>, Member>, ConsulError> {
    let member = |row: &Value| {
        // Serf's status 3 means left, and 4 failed.
        let name = row["Name"].as_str()?;
        let is_alive = row["Status"].as_u64()? < 3;
        Some(Member { name: name.to_owned(), is_alive, is_server: row["Tags"]["role"] == "consul" })
    };
    let members: Option<_> = context.consul.members().await?.iter().map(member).collect();
    members.map(by_name).ok_or_else(|| ConsulError::Malformed("agent/members".to_owned()))
}

/// Indexes members by name. A live member takes precedence over a former one of the same name.
fn by_name(mut members: Vec<Member>) -> BTreeMap<Arc<str>, Member> {
    members.sort_by_key(|member| member.is_alive);
    members.into_iter().map(|member| (folded(&member.name).into(), member)).collect()
}

pub(super) async fn read_lictor<H: Host>(
    Context { host, bridge, .. }: &Context<'_, H>,
) -> Result<ClusterState, BridgeError> {
    let view = confirmed_view(*host, host.now() + TIMEOUT)
        .await
        .ok()
        .filter(|view| view.leading && view.store.bridge() == Some(bridge));
    let store = view.ok_or(BridgeError::Outdated)?.store.clone();
    let local = host.local();
    let members = local.members.iter().map(|member| Member {
        name: member.name.to_string(),
        is_alive: member.is_live(),
        is_server: member.is_server(),
    });
    Ok(ClusterState { store, members: by_name(members.collect()), ..ClusterState::default() })
}

pub(super) async fn run<H: Host>(context: &Context<'_, H>) {
    let mut mirror = Mirror::default();
    loop {
        if let Err(error) = mirror.watch(context).await {
            context.state.findings().blockers = None;
            context.report("mirror", Err(error));
            sleep(context.host, RETRY_DELAY).await;
        }
        sleep(context.host, INTERVAL_MIN).await;
    }
}

#[derive(Default)]
pub(super) struct Mirror {
    planner: Planner,
    arrivals: Arrivals,
    /// Digests of the writes that Consul has accepted, each with the prior version of its rows. Consul drops fields
    /// that it does not know, so without this the same write would be repeated forever.
    accepted: BTreeSet<u64>,
}

impl Mirror {
    /// Reconciles after each change. Returns after a write to Consul, whose catalog must then be read again.
    async fn watch<H: Host>(&mut self, context: &Context<'_, H>) -> Result<(), BridgeError> {
        let host = context.host;
        let (mut consul, index) = read_catalog(context, 0).await?;
        let mut next = Box::pin(read_catalog(context, index));
        while !self.reconcile(context, &mut consul).await? {
            if let (Some(result), ()) =
                join(unless(sleep(host, INTERVAL_MAX), &mut next), sleep(host, INTERVAL_MIN)).await
            {
                let (catalog, index) = result?;
                consul = catalog;
                next = Box::pin(read_catalog(context, index));
            }
        }
        Ok(())
    }

    /// Compares the catalogs once, and writes the differences. Returns whether it has written to Consul.
    pub(super) async fn reconcile<H: Host>(
        &mut self,
        context: &Context<'_, H>,
        consul: &mut ClusterState,
    ) -> Result<bool, BridgeError> {
        let started = context.host.now();
        let expiry_ms = context.consul.token_expiry_ms().await?;
        consul.members = read_members(context).await?;
        let lictor = read_lictor(context).await?;

        let is_confirmed = std::mem::take(&mut context.state.findings().is_confirmed);
        let mut plan = context.consul.compute(|| self.planner.plan(consul, &lictor, started, is_confirmed));
        // Write to Consul only in the running phase: a write after the final snapshot would be reported as later use.
        plan.actions.retain(|(cluster, ..)| *cluster == Cluster::Lictor || context.bridge.phase() == Phase::Running);

        let former = std::mem::take(&mut self.accepted);
        plan.actions.retain_mut(|(cluster, _, action)| {
            let (Cluster::Consul, Action::Write(writes)) = (cluster, action) else { return true };
            writes.retain(|write| {
                let known = digest(write, &consul.store).filter(|digest| former.contains(digest));
                self.accepted.extend(known);
                known.is_none()
            });
            !writes.is_empty()
        });

        self.arrivals.separate(&mut plan, consul, &lictor.store, started);
        let Plan { actions, machines, mut problems } = plan;
        let (accepted, errors) = execute(context, actions).await;
        self.accepted.extend(accepted.iter().filter_map(|write| digest(write, &consul.store)));
        problems.extend(errors);

        let blockers = Vec::from_iter(finish::blocker(&machines));
        let warning = if blockers.is_empty() { finish::warning(context, consul).await? } else { None };
        let count = machines.consul.len() + machines.moving.len() + machines.lictor.len();
        let mut notices = Vec::from_iter(context.consul.shortage(count));
        if let Some(expiry_ms) = expiry_ms {
            let is_near = expiry_ms < context.host.unix_ms() + EXPIRY_WARNING_MS;
            let list = if is_near { &mut problems } else { &mut notices };
            list.push(format!(
                "the bridge's token expires at {}: before then, repeat `lictor migrate bridge start` with another",
                rfc3339(expiry_ms)
            ));
        }

        context.report("mirror", Ok(problems));
        let mut findings = context.state.findings();
        findings.notices = notices;
        findings.machines = Some(machines);
        findings.compared = Some(started);
        findings.blockers = Some(blockers);
        findings.warning = warning;
        Ok(!accepted.is_empty())
    }
}

/// A hash of a write and of the rows that it replaces; `None` unless it registers a service that Consul already has.
fn digest(write: &Command, consul: &Store) -> Option<u64> {
    let Command::Register(register) = write else { return None };
    let node = &register.node.name;
    let service = register.service.as_ref()?;
    let checks =
        Vec::from_iter(register.checks.iter().map(|check| consul.check(node, &check.id).map(|row| row.modify_index.0)));
    let state = (request(write)?.1.to_string(), consul.service(node, &service.id)?.modify_index.0, checks);
    Some(BuildHasherDefault::<DefaultHasher>::new().hash_one(state))
}

/// Returns the writes that Consul has accepted, and the errors. A write that is refused holds back no other.
pub(super) async fn execute<H: Host>(
    context: &Context<'_, H>,
    actions: Vec<(Cluster, Arc<str>, Action)>,
) -> (Vec<Command>, Vec<String>) {
    let mut accepted = Vec::new();
    let mut errors = Vec::new();
    let all = Vec::from_iter(actions.into_iter().map(|(cluster, name, action)| act(context, cluster, name, action)));
    let mut results = stream::iter(all).buffer_unordered(CONCURRENCY);
    while let Some((name, writes, error)) = results.next().await {
        accepted.extend(writes);
        errors.extend(error.as_ref().map(|error| format!("the mirror of {name} is not written: {error}")));
        if error.as_ref().is_some_and(is_outage) {
            break;
        }
    }
    errors.sort_unstable();
    (accepted, errors)
}

const fn is_outage(error: &BridgeError) -> bool {
    matches!(error, BridgeError::Outdated | BridgeError::Consul(ConsulError::Unreachable(_)))
}

async fn act<H: Host>(
    context: &Context<'_, H>,
    cluster: Cluster,
    name: Arc<str>,
    action: Action,
) -> (Arc<str>, Vec<Command>, Option<BridgeError>) {
    let Context { host, consul, .. } = context;
    let mut accepted = Vec::new();
    let mut error = None;
    match (cluster, action) {
        (Cluster::Consul, Action::Prune(node)) => error = consul.prune(&node).await.err().map(Into::into),
        (Cluster::Lictor, Action::Prune(node)) => {
            let _ = host.act(AgentAction::ForceLeave { node, prune: true }, host.now() + TIMEOUT).await;
        }
        (_, Action::Write(writes)) => {
            for write in writes {
                // After an error, skip the removal of checks: the refused write may have been their replacement.
                if error.is_some() && matches!(write, Command::Deregister(Deregister::Check(..))) {
                    continue;
                }

                let consul_request = if cluster == Cluster::Consul { request(&write) } else { None };
                let result = match consul_request {
                    Some((path, body)) => {
                        consul.put(path, &body).await.map(|()| accepted.push(write)).map_err(Into::into)
                    }
                    None => context.write(write).await,
                };
                error = result.err().or(error);
                if error.as_ref().is_some_and(is_outage) {
                    break;
                }
            }
        }
    }
    (name, accepted, error)
}
