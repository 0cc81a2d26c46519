//! The whole agent as one value: events in, effects out, on one thread and without a clock of its own.
//!
//! It routes each event to the component that owns it (gossip, local state, the server's role), passes changes between
//! them, and returns their effects at the end of each turn. The components make the decisions.
//!
//! It opens no socket or file, starts no thread, reads no clock and uses only seeded random numbers, so that the
//! runtime and the simulator drive it alike.

mod leave;

use crate::act::AgentAction;
use crate::conditions::{self, CONDITION_TAG, ConditionMonitor};
use crate::effect::{Answer, Effect, ExitReason, KeyringReport, Ticket};
use crate::event::Event;
use crate::members::differences;
use crate::order::ClusterRecoveryError;
use crate::owned::LocalRegistry;
use crate::server::role::Role;
use crate::server::tags::{ClusterTags, Own, OwnServer};
use crate::server::trust::GossipTrust;
use crate::unserved::Unserved;
use crate::view::LocalView;
use crate::wan::WanPool;
use leave::PendingLeave;
use lictor_base::metrics::Counts;
use lictor_base::time::Instant;
use lictor_config::facts::Facts;
use lictor_gossip::{
    Gossip, GossipCounts, JoinKind, KeyResponse, Lineage, Member, MemberEvent, MemberStatus, Output, UserEvent,
};
use lictor_local::ReceivedEvents;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use uuid::Uuid;

/// Maximum time between two turns of the agent, even when it has no deadline.
pub const TURN_INTERVAL_MAX: Duration = Duration::from_secs(1);
/// Maximum time for leaving the cluster; then the agent stops anyway.
pub const LEAVE_TIMEOUT: Duration = Duration::from_secs(15);
/// Maximum number of members that joined in one turn and get a log line each; more are logged as a count.
const JOINED_LINES_MAX: usize = 64;

/// The state machine of an agent: it takes events and returns effects, without I/O.
pub struct Agent {
    facts: Arc<Facts>,
    /// The configuration as last read.
    debug_config: Arc<str>,
    /// The version of the last [`LocalView`].
    view_version: u64,
    gossip: Gossip,
    wan: Option<WanPool>,
    role: Option<Role>,
    registry: LocalRegistry,
    members: Arc<[Member]>,
    /// `members`, and the members of other clusters that this agent was joined with.
    listed_members: Arc<[Member]>,
    /// On an agent without gossip: the members to use in place of gossip's list.
    assumed_members: Option<Arc<[Member]>>,
    /// The number of all agents, as a server has reported it to one without gossip.
    assumed_size: usize,
    /// The tickets of joins that are still in progress.
    joins: BTreeSet<Ticket>,
    leaving: Option<PendingLeave>,
    /// The servers among `members`.
    server_members: Arc<[Member]>,
    /// RPC addresses of the living servers.
    servers: BTreeSet<SocketAddr>,
    /// The server's state when the gossip tags were last updated.
    server_tags: Option<(OwnServer, ClusterTags)>,
    /// Whether this server has caught up and knows a leader.
    serves: bool,
    /// Whether to publish a new [`LocalView`] at the end of this turn.
    local_changed: bool,
    user_events: ReceivedEvents,
    /// Responses that are held back until the view that they refer to is published.
    answers: Vec<Effect>,
    counts: Counts,
    monitor: ConditionMonitor,
    /// The value of [`CONDITION_TAG`].
    condition_tag: String,
    /// The last member that was logged for using this server's node ID.
    duplicate: Option<SocketAddr>,
    exit_reason: Option<ExitReason>,
}

/// The components of an agent.
pub struct AgentComponents {
    pub facts: Arc<Facts>,
    pub gossip: Gossip,
    pub role: Option<Role>,
    /// The agent's own services and checks.
    pub owned: LocalRegistry,
}

impl Agent {
    pub fn new(parts: AgentComponents) -> Self {
        let AgentComponents { facts, mut gossip, mut role, mut owned } = parts;
        let config = &facts.config;
        gossip.set_retry_join(&if config.gossips { config.join.names() } else { config.server_names() });

        if let Some(role) = &mut role {
            role.set_trust(GossipTrust::new(&facts.config, facts.config.tls.rpc.verify_incoming));
            role.set_admission(config.admits_servers_by_token());
        }
        owned.set_gossip_keys(&gossip.own_keys());

        let server_tags = role.as_ref().map(|role| (role.tags(), role.cluster_tags()));
        let listed_members = gossip.members().into();
        Self {
            debug_config: Arc::clone(&facts.config.debug),
            view_version: 0,
            facts,
            gossip,
            wan: None,
            role,
            registry: owned,
            listed_members,
            members: Arc::default(),
            assumed_members: None,
            assumed_size: 0,
            joins: BTreeSet::new(),
            leaving: None,
            server_members: Arc::default(),
            servers: BTreeSet::new(),
            server_tags,
            serves: false,
            local_changed: true,
            user_events: ReceivedEvents::default(),
            answers: Vec::new(),
            counts: Counts::default(),
            monitor: ConditionMonitor::default(),
            condition_tag: String::new(),
            duplicate: None,
            exit_reason: None,
        }
    }

    /// Adds the WAN pool of a server, before its first turn.
    pub fn set_wan(&mut self, wan: WanPool, now: Instant) {
        self.wan = Some(wan);
        self.update_tags(now);
    }

    /// Sets the members of an agent that does not gossip.
    pub fn assume_members(&mut self, now: Instant, members: Arc<[Member]>) {
        self.assumed_members = Some(members);
        self.update_members(now);
    }

    fn set_servers(&mut self, now: Instant, mut members: Vec<Member>, size: usize) {
        // Add this agent itself: with gossip disabled, it is the only member in gossip's list.
        members.extend(self.gossip.members());
        members.sort_by(|a, b| (&a.name, a.id).cmp(&(&b.name, b.id)));
        self.assumed_size = size;
        self.assume_members(now, members.into());
    }

    /// When [`Agent::finish`] has to be called even if nothing happens.
    pub fn deadline(&self) -> Option<Instant> {
        let parts = [
            self.gossip.deadline(),
            self.wan.as_ref().and_then(WanPool::deadline),
            self.role.as_ref().map(Role::deadline),
            self.registry.deadline(),
            self.leaving.as_ref().map(|leaving| leaving.deadline),
        ];
        parts.into_iter().flatten().min()
    }

    /// Handles one event. Its consequences appear at the end of the turn.
    pub fn step(&mut self, now: Instant, event: Event, effects: &mut Vec<Effect>) {
        match event {
            Event::Dated { unix_ms_at_zero } => {
                self.registry.dated(unix_ms_at_zero);
                self.with_role(|role| role.dated(unix_ms_at_zero));
            }
            Event::Packet { from, bytes } => self.gossip.packet(now, from, &bytes),
            Event::GossipAsked { ticket, body } => {
                self.gossip.accept(now, ticket, body);
                self.drain_gossip(now, effects);
            }
            Event::ListJobFinished(job) => self.gossip.finish_job(now, *job),
            Event::GossipAnswered { dial, answer } => self.gossip.answered(now, dial, answer),
            Event::Join { addresses, ticket } => self.join(now, addresses, ticket, JoinKind::Explicit),
            Event::JoinConfigured { addresses, ticket } => self.join(now, addresses, ticket, JoinKind::Configured),
            // Another cluster's leader must not add a server that has no log yet.
            Event::Envelope { cluster: Some(cluster), .. } if self.gossip.excludes(Lineage::of(cluster)) => {}
            Event::Envelope { from, cluster, envelope, state } => {
                self.with_role(|role| role.envelope(from, envelope, state.map(|state| *state), cluster, now, effects));
            }
            Event::Peer { peer, news } => self.with_role(|role| role.with_replica(|replica| replica.news(peer, news))),
            Event::Bootstrap { message } => self.with_role(|role| role.bootstrap(message, now, effects)),
            Event::Report(report) => self.with_role(|role| role.receive_report(*report, now)),
            Event::Digest(digest) => self.with_role(|role| role.receive_digest(digest)),
            Event::ServerConfirmed(claim) => self.with_role(|role| role.confirm(claim, now)),
            Event::VerifyIncoming(verify) => {
                if let Some(role) = &mut self.role {
                    role.set_trust(GossipTrust::new(&self.facts.config, verify));
                    role.update_servers(now);
                }
            }
            Event::VoterSettings { expect, autopilot } => {
                self.with_role(|role| role.configure(expect, *autopilot, now))
            }
            Event::Stored { batch } => self.with_role(|role| role.stored(batch, now, effects)),
            Event::StoreFull { .. } => self.with_role(|role| role.with_replica(|replica| replica.disk_full())),
            Event::Write { ticket, command } => match &mut self.role {
                Some(role) => role.write(ticket, command, now, effects),
                None => effects.push(no_leader(ticket)),
            },
            Event::ReadIndex { ticket } => match &mut self.role {
                Some(role) => role.read_index(ticket, now, effects),
                None => effects.push(no_leader(ticket)),
            },
            Event::Act { ticket, act } => self.act(now, ticket, act, effects),
            Event::Probed { run, outcome } => self.registry.probed(now, run, &outcome),
            Event::Persisted { ticket, failed } => self.registry.persisted(now, ticket, failed),
            Event::Configure { ticket, owned, shown } => {
                self.registry.configure(now, *owned);
                self.debug_config = shown;
                self.answers.push(Effect::Answer { ticket, answer: Answer::Done });
            }
            Event::Fetched { ticket, rows } => self.registry.fetched(now, ticket, rows),
            Event::Pushed { ticket, result } => self.registry.pushed(now, ticket, result),
            Event::Held => self.registry.note_servers_unreachable(),
            Event::Wan(event) => {
                if let Some(wan) = &mut self.wan {
                    wan.step(now, event, effects);
                }
            }
        }
    }

    /// The number of requests for the member list that were deferred since the last call.
    pub fn take_deferred_count(&mut self) -> u64 {
        self.gossip.take_deferred_count()
    }

    fn join(&mut self, now: Instant, addresses: Vec<SocketAddr>, ticket: Ticket, kind: JoinKind) {
        self.joins.insert(ticket);
        if self.facts.config.gossips {
            self.gossip.join_as(now, addresses, ticket, kind);
        } else {
            self.finish_join(ticket, Err("this agent has disable_gossip".to_owned()));
        }
    }

    fn with_role(&mut self, act: impl FnOnce(&mut Role)) {
        if let Some(role) = &mut self.role {
            act(role);
        }
    }

    fn act(&mut self, now: Instant, ticket: Ticket, act: AgentAction, effects: &mut Vec<Effect>) {
        let done = Effect::Answer { ticket, answer: Answer::Done };
        match act {
            AgentAction::Local(change) => self.registry.change(now, ticket, *change),
            AgentAction::RunCheck(id) => self.registry.run_check(now, ticket, &id),
            AgentAction::Fire(announcement) => {
                let answer = Answer::Fired(self.gossip.fire(now, *announcement));
                self.answers.push(Effect::Answer { ticket, answer });
            }
            AgentAction::Leave => self.leave(now, ticket, false, effects),
            AgentAction::LeaveUnconditionally => self.leave(now, ticket, true, effects),
            AgentAction::ForceLeave { node, prune } => {
                let answer = self.force_leave(now, &node, prune);
                effects.push(Effect::Answer { ticket, answer });
            }
            AgentAction::ForceLeaveWan { node, prune } => {
                let is_known = self.wan.as_mut().is_some_and(|wan| wan.force_leave(now, &node, prune));
                let answer = if is_known { Answer::Done } else { Answer::UnknownMember(node) };
                self.answers.push(Effect::Answer { ticket, answer });
            }
            AgentAction::Rejoin(addresses) => self.join(now, addresses, ticket, JoinKind::Remembered),
            AgentAction::Keys(order) => self.gossip.rekey(now, ticket, order),
            AgentAction::Turn => effects.push(done),
            AgentAction::EndSearch => {
                self.with_role(Role::end_search);
                effects.push(done);
            }
            AgentAction::AnnounceConditions(names) => {
                self.condition_tag = names;
                self.update_tags(now);
                effects.push(done);
            }
            AgentAction::Protect(services) => {
                self.registry.protect(&services);
                effects.push(done);
            }
            AgentAction::SetMinimums(services) => {
                self.registry.set_minimums(now, &services);
                effects.push(done);
            }
            AgentAction::ReportContacts { collected_at, contacts } => {
                let doubted = self.role.as_mut().map(|role| role.report_contacts(collected_at, &contacts, now));
                effects.push(Effect::Answer { ticket, answer: Answer::Doubted(doubted.unwrap_or_default()) });
            }
            AgentAction::ReportSilence(report) => {
                let suspects = self.role.as_mut().and_then(|role| role.report_silence(&report, now));
                effects.push(
                    suspects.map_or(done, |suspects| Effect::Answer { ticket, answer: Answer::Suspects(suspects) }),
                );
            }
            AgentAction::SetServers { cluster, servers, size } => {
                self.gossip.assume_cluster(now, cluster, &servers);
                self.set_servers(now, servers, size);
                self.answers.push(done);
            }
            AgentAction::ListCredentials(check) => {
                effects.push(Effect::Answer { ticket, answer: Answer::Credentials(self.registry.credentials(&check)) });
            }
            AgentAction::ListServiceCredentials(service) => {
                let answer = Answer::Credentials(self.registry.service_credentials(&service));
                effects.push(Effect::Answer { ticket, answer });
            }
            AgentAction::ListRegistrationTokens => {
                effects.push(Effect::Answer { ticket, answer: Answer::RegistrationTokens(self.registry.tokens()) });
            }
            AgentAction::ShowCheckEndpoint(id) => {
                let answer = Answer::CheckEndpoint(self.registry.check_endpoint(&id));
                effects.push(Effect::Answer { ticket, answer });
            }
            AgentAction::CheckPromptness => {
                let answer = Answer::Prompt(self.role.as_ref().is_some_and(Role::is_prompt));
                effects.push(Effect::Answer { ticket, answer });
            }
            AgentAction::ListOwnKeys => {
                effects.push(Effect::Answer { ticket, answer: Answer::OwnKeys(self.gossip.own_keys()) });
            }
            AgentAction::AdoptKeys(keys) => {
                self.gossip.adopt_keys(keys);
                effects.push(done);
            }
            AgentAction::AdmitServer(server) => {
                let is_admitted = self.role.as_mut().is_some_and(|role| role.admit_server(server, now));
                effects.push(if is_admitted { done } else { no_leader(ticket) });
            }
            AgentAction::Resync => {
                self.registry.resync(now);
                effects.push(done);
            }
            AgentAction::TransferLeadership(to) => match &mut self.role {
                Some(role) => role.transfer_leadership(ticket, to, now, effects),
                None => effects.push(no_leader(ticket)),
            },
            AgentAction::RemoveServer(node) => match &mut self.role {
                Some(role) => role.remove_server(ticket, node, now, effects),
                None => effects.push(no_leader(ticket)),
            },
            AgentAction::Upgrade(order) => match &mut self.role {
                Some(role) => role.upgrade(ticket, order, now, effects),
                None => effects.push(no_leader(ticket)),
            },
            AgentAction::Recover(confirm) => match (&mut self.role, confirm) {
                (Some(role), Some(confirm)) => role.recover(ticket, &confirm, effects),
                (Some(role), None) => {
                    effects.push(Effect::Answer { ticket, answer: Answer::Recovery(role.prospect()) })
                }
                (None, _) => effects
                    .push(Effect::Answer { ticket, answer: Answer::Recovery(Err(ClusterRecoveryError::NoServer)) }),
            },
            // The host reads the files and sends `Event::Configure` instead.
            AgentAction::Reload { .. } | AgentAction::SetToken { .. } => effects.push(done),
            // The host resolves names and sends `Event::Join` instead.
            AgentAction::Join(_) | AgentAction::JoinConfigured(_) | AgentAction::JoinWan { .. } => {
                effects.push(Effect::Answer { ticket, answer: Answer::Joined(Ok(0)) })
            }
        }
    }

    /// Adds CPU time that the agent's turns have used. Ticks that are late by that much do not count as CPU starvation.
    pub fn add_work(&mut self, work: Duration) {
        self.with_role(|role| role.add_work(work));
    }

    pub const fn role(&self) -> Option<&Role> {
        self.role.as_ref()
    }

    /// Ends a turn: handles timers that are due, and returns the components' effects.
    pub fn finish(&mut self, now: Instant, effects: &mut Vec<Effect>) {
        if self.gossip.deadline().is_some_and(|deadline| deadline <= now) {
            self.gossip.timer(now);
        }
        self.drain_gossip(now, effects);

        if let Some(role) = &mut self.role {
            if let Err(divergence) = role.finish(now, effects) {
                self.exit_reason = Some(ExitReason::Fatal(divergence.to_string()));
            }
            let serves = role.serves();
            let given_up = role.given_up(now);
            let tags = role.tags();
            let is_current =
                self.server_tags.as_ref().is_some_and(|(own, cluster)| *own == tags && role.has_cluster_tags(cluster));
            if !is_current {
                self.server_tags = Some((tags, role.cluster_tags()));
                self.update_tags(now);
                self.drain_gossip(now, effects);
            }
            if self.exit_reason.is_none() {
                self.exit_reason = given_up.map(ExitReason::Fatal);
            }
            let did_serve = std::mem::replace(&mut self.serves, serves);
            if serves && !did_serve {
                self.registry.server_known(now);
            }
        }

        for server in self.role.as_mut().map(Role::take_replaced_servers).unwrap_or_default() {
            self.force_leave(now, &server, false);
        }

        if let Some(coordinate) = self.gossip.coordinate()
            && self.facts.config.gossips
        {
            self.registry.coordinate(now, coordinate);
        }
        self.local_changed |= self.registry.finish(now, effects);

        if self.monitor.is_due(now) {
            self.update_conditions(now, effects);
        }

        if self.leaving.is_some() {
            self.continue_leave(now, effects);
            self.drain_gossip(now, effects);
        }

        if self.wan.as_mut().is_some_and(|wan| wan.finish(now, &self.server_members, effects)) {
            self.update_tags(now);
            self.drain_gossip(now, effects);
        }
        if self.leaving.as_ref().is_some_and(|leaving| now >= leaving.deadline) {
            self.finish_leave(effects);
        }

        if std::mem::take(&mut self.local_changed) {
            effects.push(Effect::PublishLocal(Arc::new(self.local_view())));
        }
        effects.append(&mut self.answers);
        effects.extend(self.registry.answers());
        if let Some(exit_reason) = self.exit_reason.take() {
            effects.push(Effect::Exit(exit_reason));
        }
    }

    /// Collects the conditions of all components.
    fn update_conditions(&mut self, now: Instant, effects: &mut Vec<Effect>) {
        let mut found = conditions::of_gossip(self.gossip.diagnosis(now), &self.members, &self.facts);
        found.extend(self.role.as_ref().and_then(Role::condition));
        found.extend(self.role.as_ref().and_then(Role::brake_condition));
        found.extend(self.role.as_ref().and_then(Role::starvation_condition));
        found.extend(self.role.iter().flat_map(|role| role.integrity_conditions(now)));
        found.extend(self.role.iter().flat_map(Role::voter_conditions));
        found.extend(self.role.as_ref().and_then(Role::outdated_condition));
        found.extend(self.registry.conditions(now));
        effects.extend(self.monitor.update(now, found).map(Effect::Conditions));
    }

    fn drain_gossip(&mut self, now: Instant, effects: &mut Vec<Effect>) {
        let mut changed = false;
        let outputs = self.gossip.outputs();
        let joined = outputs.iter().filter(|output| matches!(output, Output::Event(MemberEvent::Joined(_)))).count();
        if joined > JOINED_LINES_MAX {
            tracing::info!("{joined} members joined");
        }

        for output in outputs {
            match output {
                Output::Packet { to, bytes } => effects.push(Effect::Packet { to, bytes }),
                Output::Dial { to, dial, body } => effects.push(Effect::Dial { to, dial, body }),
                Output::Changed => changed = true,
                Output::Event(event) => {
                    self.log_member_event(&event, joined > JOINED_LINES_MAX);
                    if let MemberEvent::Reaped(member) = &event {
                        self.with_role(|role| role.note_reaped(member));
                    }
                }
                Output::Heard(event) => self.receive_user_event(event),
                Output::Joined { ticket, reached } => self.finish_join(ticket, Ok(reached)),
                // The ticket stays open: gossip keeps trying.
                Output::JoinWaits { ticket: _, to, reason } => {
                    tracing::warn!("{to} does not admit this agent yet: {reason}");
                }
                Output::JoinFailed { ticket, failures } => {
                    let causes: Vec<String> = failures.iter().map(|(to, cause)| format!("{to}: {cause}")).collect();
                    self.finish_join(ticket, Err(causes.join("; ")));
                }
                Output::Conflict { name, first, second } => {
                    tracing::warn!("{name:?} is the name of two live members, at {first} and {second}: rename one");
                }
                Output::Clone { id, holder, joiner } => self.handle_duplicate_id(id, holder, joiner, effects),
                Output::Keys { ticket, listed, told } => {
                    let answer = Answer::Keys {
                        listed,
                        holders: told.into_iter().map(|response| self.keyring_report(response)).collect(),
                    };
                    effects.push(Effect::Answer { ticket, answer });
                }
                Output::Rekeyed(keys) => {
                    if let Some(wan) = &mut self.wan {
                        wan.set_keys(&keys);
                    }
                    self.registry.set_gossip_keys(&keys);
                    effects.push(Effect::KeepKeys(keys));
                }
                Output::Gone => self.finish_leave(effects),
                Output::History(history) => effects.push(Effect::KeepHistory(history)),
                Output::Cluster { lineage, former } => {
                    if let Some(former) = former {
                        tracing::warn!("this agent has changed from cluster {former} to cluster {lineage}");
                        self.registry.resync(now);
                    }
                    effects.push(Effect::Lineage(lineage));
                }
            }
        }

        // A request may have changed keys or history, which must be persisted before the response is sent.
        let responses = self.gossip.take_responses().into_iter();
        effects.extend(responses.map(|(ticket, body)| Effect::GossipAnswer { ticket, body }));
        effects.extend(self.gossip.take_jobs().into_iter().map(|job| Effect::ListJob(Box::new(job))));
        if changed {
            self.update_members(now);
        }
    }

    fn update_members(&mut self, now: Instant) {
        let members = self.assumed_members.clone().unwrap_or_else(|| self.gossip.members().into());
        let previous = std::mem::replace(&mut self.members, Arc::clone(&members));
        let foreign = self.gossip.foreign_members();
        self.listed_members =
            if foreign.is_empty() { Arc::clone(&members) } else { [&members, &foreign[..]].concat().into() };
        self.local_changed = true;
        self.registry.cluster_size(self.alive_count().max(self.assumed_size));
        let (removed, changed) = differences(&previous, &members);
        if let Some(role) = &mut self.role {
            let renamed: BTreeSet<Uuid> = changed.iter().map(|member| member.id).collect();
            let removed = removed.iter().map(|member| member.id).filter(|id| !renamed.contains(id));
            role.change_members(&Vec::from_iter(removed), &changed, now);
        }
        let was_server = |member: &Member| self.server_members.iter().any(|server| server.id == member.id);
        if removed.iter().chain(&changed).any(|member| member.is_server() || was_server(member)) {
            self.update_servers(now);
        }
    }

    fn update_servers(&mut self, now: Instant) {
        self.server_members = self.members.iter().filter(|member| member.is_server()).cloned().collect();
        let servers = crate::server::rpc_addresses(&self.server_members, &self.facts.config.datacenter);
        let servers = BTreeSet::from_iter(servers);
        // A client agent syncs again when it sees a new server; a server does so once it can serve.
        if self.role.is_none() && !servers.is_subset(&self.servers) {
            self.registry.server_known(now);
        }
        if servers != self.servers {
            self.answers.push(Effect::ServersChanged);
        }
        self.servers = servers;
    }

    /// Handles another live member that has this agent's node ID, normally by exiting. A server that verifies its peers
    /// only logs it, since anyone with the gossip key can claim an ID, and its peers use one confirmed address only.
    fn handle_duplicate_id(&mut self, id: Uuid, holder: SocketAddr, joiner: SocketAddr, effects: &mut Vec<Effect>) {
        let problem = format!(
            "node id {id} is alive at {holder} and this agent has it too, at {joiner}: its data directory is a \
             copy of a living one; empty it, or stop the other agent"
        );
        if self.role.as_ref().is_none_or(Role::trusts_gossip) {
            // Mark the copied directory, or after a restart its outdated log could take the original's place.
            if self.role.as_ref().is_some_and(Role::is_returning) {
                effects.push(Effect::MarkDuplicate(holder));
            }
            self.exit_reason = Some(ExitReason::Fatal(problem));
        } else if self.duplicate.replace(holder) != Some(holder) {
            tracing::error!("{problem}; if you do not know that agent, replace the gossip key");
        }
    }

    /// Counts and logs a change of a member. With `joins_summarized`, joins were logged as a count.
    fn log_member_event(&mut self, event: &MemberEvent, joins_summarized: bool) {
        let (word, member) = describe(event);
        match event {
            // Log a change of tags at debug level: what matters, such as who leads or votes, is logged elsewhere.
            MemberEvent::Updated(_) => tracing::debug!("member {} at {} {word}", member.name, member.address),
            MemberEvent::Joined(_) if joins_summarized => {
                tracing::debug!("member {} at {} {word}", member.name, member.address)
            }
            _ => tracing::info!("member {} at {} {word}", member.name, member.address),
        }
        match event {
            MemberEvent::Joined(_) => self.counts.joined += 1,
            MemberEvent::Left(_) => self.counts.left += 1,
            MemberEvent::Failed(_) => self.counts.failed += 1,
            MemberEvent::Updated(_) => self.counts.updated += 1,
            MemberEvent::Reaped(_) => {}
        }
    }

    /// Handles a user event, which may be meant for this node.
    fn receive_user_event(&mut self, event: Arc<UserEvent>) {
        let (services, _) = self.registry.view();
        tracing::debug!("event {:?} ({}) was received", event.announcement.name, event.id);
        self.local_changed |= self.user_events.hear(event, &self.facts.node_name, &services);
    }

    fn keyring_report(&self, response: KeyResponse) -> KeyringReport {
        let KeyResponse { id, name, keys } = response;
        let member = self.members.iter().find(|member| member.id == id);
        let is_server = member.is_some_and(Member::is_server);
        KeyringReport { name, is_server, keys: keys.map_err(|why| why.to_string()) }
    }

    fn alive_count(&self) -> usize {
        self.members.iter().filter(|member| member.status == MemberStatus::Alive).count()
    }

    fn finish_join(&mut self, ticket: Ticket, result: Result<usize, String>) {
        if self.joins.remove(&ticket) {
            self.answers.push(Effect::Answer { ticket, answer: Answer::Joined(result) });
        }
    }

    /// Updates this agent's tags in gossip.
    fn update_tags(&mut self, now: Instant) {
        let mut tags = own_tags(&self.facts, self.role.as_ref());
        tags.extend(self.wan.iter().flat_map(WanPool::lan_tags));
        if !self.condition_tag.is_empty() {
            tags.insert(CONDITION_TAG.to_owned(), self.condition_tag.clone());
        }
        self.gossip.set_tags(now, tags);
    }

    /// Builds the next snapshot of this agent's services, checks and members for readers.
    pub fn local_view(&mut self) -> LocalView {
        let (services, checks) = self.registry.view();
        let health_score = self.gossip.counts().unhealthy;
        self.view_version += 1;
        LocalView {
            members: Arc::clone(&self.listed_members),
            services,
            checks,
            node: self.registry.node(),
            config: Arc::clone(&self.debug_config),
            events: self.user_events.recent(),
            coordinate: self.gossip.coordinate(),
            health_score,
            version: self.view_version,
        }
    }

    /// As [`Effect::PublishDenied`], for readers that start before the first turn.
    pub fn denied_services(&self) -> lictor_local::DeniedServices {
        self.registry.denied()
    }

    /// Counters since the start.
    pub fn counts(&self) -> Counts {
        let GossipCounts { packets_refused, packets_malformed, requests_refused, dials_dropped, unhealthy } =
            self.gossip.counts();
        Counts {
            packets_refused,
            packets_malformed,
            requests_refused,
            dials_dropped,
            health_score: unhealthy,
            flapping: self.registry.flapping(),
            ..self.counts
        }
    }
}

/// What an agent announces in its tags.
pub fn own_tags(facts: &Facts, role: Option<&Role>) -> BTreeMap<String, String> {
    let mut tags = Own { id: facts.node_id, datacenter: &facts.config.datacenter, server: role.map(Role::tags) }.tags();
    tags.extend(role.into_iter().flat_map(|role| role.cluster_tags().pairs()));
    if facts.config.acl.enabled {
        tags.insert("acls".to_owned(), "1".to_owned());
    }
    tags
}

/// The verb for the log, and the member.
const fn describe(event: &MemberEvent) -> (&'static str, &Member) {
    match event {
        MemberEvent::Joined(member) => ("joined", member),
        MemberEvent::Left(member) => ("left", member),
        MemberEvent::Failed(member) => ("failed", member),
        MemberEvent::Updated(member) => ("changed", member),
        MemberEvent::Reaped(member) => ("is forgotten", member),
    }
}

fn no_leader(ticket: Ticket) -> Effect {
    Effect::Answer { ticket, answer: Answer::Unserved(Unserved::NoLeader) }
}
