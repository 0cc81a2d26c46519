//! The leader's plans against small stores and lists of members.

use super::claims::Claims;
use super::lineage;
use super::reconcile::Reconciler;
use super::trust::GossipTrust;
use super::voters::{Progress, VoterPlanner};
use crate::effect::{Effect, ServerClaim};
use lictor_base::time::Instant;
use lictor_catalog::model::CheckId;
use lictor_catalog::{Autopilot, Check, Command, Entry, Index, Node, Register, Service, Status, Store};
use lictor_consensus::{EngineId, Member as Voter, Members};
use lictor_gossip::{Member, MemberStatus};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use uuid::Uuid;

const REAP: Duration = Duration::from_secs(72 * 3600);
const CLUSTER: Uuid = Uuid::from_u128(99);

fn member(name: &str, id: u64, status: MemberStatus) -> Member {
    let tags = BTreeMap::from([("role".to_owned(), "node".to_owned())]);
    let address = format!("10.0.0.1:{}", 8300 + id).parse().expect("an address");
    Member { id: Uuid::from_u128(id.into()), name: name.into(), address, status, tags: tags.into() }
}

fn tag(member: &mut Member) -> &mut BTreeMap<String, String> {
    Arc::make_mut(&mut member.tags)
}

/// A server with node id `id` and log store `engine`.
fn server(id: u64, engine: u64, status: MemberStatus) -> Member {
    let mut member = member(&format!("s{id}"), id, status);
    let tags = [("role", "consul".to_owned()), ("dc", "dc1".to_owned()), ("port", "8300".to_owned())];
    tag(&mut member).extend(tags.map(|(key, value)| (key.to_owned(), value)));
    tag(&mut member).insert("engine".to_owned(), format!("{engine:016x}"));
    member
}

#[derive(Default)]
struct TestLeader {
    store: Store,
    index: u64,
    reconciler: Reconciler,
}

impl TestLeader {
    fn apply(&mut self, command: Command) {
        self.index += 1;
        self.store.apply(Index(self.index), &Entry { time_ms: 0, id: 0, command });
    }

    fn plan(&mut self, now: u64, members: &[Member]) -> Vec<Command> {
        let now = Instant(0) + Duration::from_secs(now);
        let begins_pass = self.reconciler.is_finished();
        let is_gone = |id: &Uuid| members.iter().all(|member| member.id != *id);
        for id in Vec::from_iter(self.reconciler.roster.iter().map(|member| member.id).filter(is_gone)) {
            self.reconciler.remove_member(id);
        }
        for member in members {
            self.reconciler.set_member(member);
        }

        if begins_pass {
            self.reconciler.start_sweep(&self.store);
        }
        self.reconciler.next_writes(now, &self.store, Uuid::from_u128(1), REAP)
    }

    /// Computes the writes and applies them; a second pass then finds nothing to write.
    fn settle(&mut self, now: u64, members: &[Member]) -> usize {
        let commands = self.plan(now, members);
        let count = commands.len();
        commands.into_iter().for_each(|command| self.apply(command));
        assert_eq!(self.plan(now, members), [], "a second pass finds nothing to do");
        count
    }

    fn health(&self, node: &str) -> Option<Status> {
        self.store.check(node, "serfHealth").map(|check| check.status)
    }

    fn external(&mut self, name: &str, checks: Vec<Check>) {
        let node = Node { name: name.into(), address: "10.9.9.9".to_owned(), ..Node::default() };
        self.apply(Command::Register(Box::new(Register { node, skip_node_update: false, service: None, checks })));
    }
}

#[test]
fn each_status_has_its_row() {
    let mut leader = TestLeader::default();
    let mut members = vec![member("web", 7, MemberStatus::Alive), server(1, 11, MemberStatus::Alive)];
    assert_eq!(leader.settle(0, &members), 2);
    assert_eq!(leader.health("web"), Some(Status::Passing));
    assert_eq!(leader.store.service("s1", "consul").map(|service| service.port), Some(8300));
    assert!(leader.store.service("web", "consul").is_none());
    members[0].status = MemberStatus::Suspect;
    assert_eq!(leader.settle(1, &members), 0, "a suspect is not dead yet");
    members[0].status = MemberStatus::Dead;
    assert_eq!(leader.settle(2, &members), 1);
    assert_eq!(leader.health("web"), Some(Status::Critical));
    assert!(leader.store.node("web").is_some(), "its node is kept");
    members[0].status = MemberStatus::Alive;
    leader.settle(3, &members);
    members[0].status = MemberStatus::Left;
    assert_eq!(leader.settle(4, &members), 1);
    assert!(leader.store.node("web").is_none());
    members[1].status = MemberStatus::Left;
    assert_eq!(leader.settle(5, &members), 0, "the leader never removes itself");
}

#[test]
fn nodes_unknown_to_gossip_turn_critical_and_then_go_but_not_those_registered_by_hand() {
    let mut leader = TestLeader::default();
    leader.external("printer", Vec::new());
    let serf = Check { id: CheckId::from("serfHealth"), status: Status::Passing, ..Check::default() };
    leader.external("lost", vec![serf]);
    assert_eq!(leader.settle(0, &[]), 0);
    assert_eq!(leader.reconciler.due(), Some(Instant(0) + Duration::from_secs(60)));
    assert_eq!(leader.settle(60, &[]), 1);
    assert_eq!(leader.health("lost"), Some(Status::Critical));
    assert_eq!(leader.settle(3600, &[]), 0);
    assert_eq!(leader.reconciler.due(), Some(Instant(0) + REAP));
    assert_eq!(leader.settle(72 * 3600, &[]), 1);
    assert!(leader.store.node("lost").is_none() && leader.store.node("printer").is_some());
    assert_eq!(leader.reconciler.due(), None);
}

#[test]
fn a_registration_that_is_ahead_in_the_log_keeps_its_metadata() {
    let mut leader = TestLeader::default();
    for (zone, name, id, host) in
        [("new", "web", 7, 1), ("moved", "web", 7, 2), ("renamed", "api", 7, 2), ("replaced", "api", 8, 2)]
    {
        let members = [Member { address: ([10, 0, 0, host], 8301).into(), ..member(name, id, MemberStatus::Alive) }];
        let commands = leader.plan(0, &members);
        let node = Node {
            id: Some(members[0].id),
            name: name.into(),
            address: members[0].address.ip().to_string(),
            meta: [("zone".to_owned(), zone.to_owned())].into(),
            ..Node::default()
        };
        leader.apply(Command::Register(Box::new(Register { node: node.clone(), ..Register::default() })));
        commands.into_iter().for_each(|command| leader.apply(command));
        leader.settle(0, &members);
        assert_eq!(leader.store.node(name).map(|stored| &stored.meta), Some(&node.meta));
        assert_eq!(leader.health(name), Some(Status::Passing));
        leader.settle(0, &members.map(|member| Member { status: MemberStatus::Dead, ..member }));
    }
}

#[test]
fn a_name_in_another_case_is_the_same_name() {
    let mut leader = TestLeader::default();
    leader.settle(0, &[member("web", 7, MemberStatus::Alive)]);
    let members = [member("WEB", 7, MemberStatus::Alive)];
    assert_eq!(leader.settle(100, &members), 0);
    assert_eq!(leader.reconciler.due(), None, "it is no stranger");
}

#[test]
fn a_name_passes_to_a_new_owner_only_when_the_old_one_is_gone() {
    let mut leader = TestLeader::default();
    let old = member("web", 7, MemberStatus::Alive);
    leader.settle(0, std::slice::from_ref(&old));
    let new = member("web", 8, MemberStatus::Alive);
    assert_eq!(leader.settle(1, &[old.clone(), new.clone()]), 0, "two living members: the first keeps the name");
    let dead = Member { status: MemberStatus::Dead, ..old };
    let service = Service { node: "web".into(), id: "old".into(), name: "old".into(), ..Service::default() };
    leader.apply(on("web", service));
    leader.settle(2, &[new.clone(), dead.clone()]);
    assert!(leader.store.service("web", "old").is_none(), "nothing is inherited");
    assert_eq!(leader.store.node("web").and_then(|node| node.id), Some(new.id));
    let left = Member { status: MemberStatus::Left, ..dead };
    assert_eq!(leader.settle(3, &[new, left]), 0, "that the former owner left does not concern the present one");
}

fn on(node: &str, service: Service) -> Command {
    let node = Node { name: node.into(), ..Node::default() };
    let register = Register { node, skip_node_update: true, service: Some(service), checks: Vec::new() };
    Command::Register(Box::new(register))
}

#[test]
fn a_node_with_a_new_name_takes_the_place_of_its_former_self_at_once() {
    let old = [server(1, 11, ALIVE), member("host-one", 7, ALIVE)];
    let named = |status| [server(1, 11, ALIVE), member("host-two", 7, status)];
    let begin = || {
        let mut leader = TestLeader::default();
        leader.settle(0, &old);
        let api = Service { node: "host-one".into(), id: "api".into(), name: "api".into(), ..Service::default() };
        leader.apply(on("host-one", api));
        leader
    };
    let mut leader = begin();
    assert_eq!(leader.settle(1, &named(ALIVE)), 1, "in one step");
    assert!(leader.store.node("host-one").is_none() && leader.store.services_of("host-one").count() == 0);
    assert_eq!(leader.store.node("host-two").and_then(|node| node.id), Some(Uuid::from_u128(7)));
    assert_eq!(leader.health("host-two"), Some(Status::Passing));

    // It died, or left, before a leader heard of its new name: that concerns the row with its old name.
    let mut leader = begin();
    leader.settle(1, &named(MemberStatus::Dead));
    assert_eq!(leader.health("host-one"), Some(Status::Critical));
    leader.settle(2, &named(ALIVE));
    assert!(leader.store.node("host-one").is_none() && leader.health("host-two") == Some(Status::Passing));
    let mut leader = begin();
    leader.settle(1, &named(MemberStatus::Left));
    assert!(leader.store.node("host-one").is_none() && leader.store.node("host-two").is_none());

    // Its new name belongs to another living member: both stay as they are.
    let mut leader = begin();
    let taken = [server(1, 11, ALIVE), member("host-two", 8, ALIVE)];
    leader.settle(1, &[taken.as_slice(), &old[1..]].concat());
    assert_eq!(leader.settle(2, &[taken.as_slice(), &named(ALIVE)[1..]].concat()), 0);
    assert_eq!(leader.health("host-one"), Some(Status::Passing));
    // Once that one is dead, the name passes on and the node with the former name is removed.
    let taken = member("host-two", 8, MemberStatus::Dead);
    leader.settle(3, &[&[taken], named(ALIVE).as_slice()].concat());
    assert!(leader.store.node("host-one").is_none());
    assert_eq!(leader.store.node("host-two").and_then(|node| node.id), Some(Uuid::from_u128(7)));
}

#[test]
fn a_long_list_is_gone_through_in_slices_and_the_dead_come_first() {
    let mut leader = TestLeader::default();
    let mut members: Vec<Member> = (0..2000).map(|id| member(&format!("n{id:04}"), id + 10, ALIVE)).collect();
    let mut calls = 0;
    let mut writes = 0;
    while calls == 0 || !leader.reconciler.is_finished() {
        let commands = leader.plan(0, &members);
        assert!(commands.len() <= 256);
        calls += 1;
        writes += commands.len();
        commands.into_iter().for_each(|command| leader.apply(command));
    }
    assert_eq!((calls, writes), (8, 2000), "each member is looked at once");
    leader.plan(1, &members);
    members[3].status = MemberStatus::Dead;
    leader.reconciler.discard_work();
    assert_eq!(leader.plan(1, &members).len(), 1, "in the midst of a pass");
}

#[test]
fn an_owner_whose_name_was_taken_over_and_given_up_again_turns_critical() {
    let mut leader = TestLeader::default();
    leader.settle(0, &[member("web", 7, MemberStatus::Alive)]);
    // Its emptied successor came and left while there was no leader.
    let successor = [member("web", 8, MemberStatus::Left)];
    assert_eq!(leader.settle(1, &successor), 0);
    assert_eq!(leader.settle(61, &successor), 1);
    assert_eq!(leader.health("web"), Some(Status::Critical));
}

#[test]
fn a_failed_node_goes_when_its_address_is_reused_but_only_once() {
    let mut leader = TestLeader::default();
    leader.settle(0, &[member("former", 2, MemberStatus::Alive)]);
    let node = Node::clone(leader.store.node("former").expect("written"));
    let former = member("former", 2, MemberStatus::Dead);
    let members = [Member { address: former.address, ..member("successor", 3, MemberStatus::Alive) }, former];
    for _ in 0..2 {
        leader.plan(1, &members).into_iter().for_each(|command| leader.apply(command));
    }
    assert!(leader.store.node("former").is_none());

    // Its agent still runs, as behind a NAT.
    leader.apply(Command::Register(Box::new(Register {
        node,
        skip_node_update: false,
        service: None,
        checks: vec![],
    })));
    leader.settle(2, &members);
    assert_eq!(leader.health("former"), Some(Status::Critical));
}

#[test]
fn without_tags_nothing_is_known() {
    let mut leader = TestLeader::default();
    let bare = Member { tags: Arc::default(), ..member("web", 7, MemberStatus::Alive) };
    assert_eq!(leader.settle(0, &[bare]), 0);
}

/// `(node, engine)` pairs.
fn servers(voters: &[(u64, u64)], learners: &[(u64, u64)]) -> Members {
    let all = |pairs: &[(u64, u64)]| {
        let voter =
            |&(node, engine): &(u64, u64)| Voter { engine: EngineId(engine), node: Uuid::from_u128(node.into()) };
        pairs.iter().map(voter).collect()
    };
    Members { voters: all(voters), learners: all(learners) }
}

struct Polls {
    electorate: VoterPlanner,
    matched: BTreeMap<EngineId, Index>,
    rules: Autopilot,
}

impl Default for Polls {
    fn default() -> Self {
        Self {
            electorate: VoterPlanner::for_leader(Uuid::from_u128(1)),
            matched: BTreeMap::new(),
            rules: Autopilot::default(),
        }
    }
}

impl Polls {
    fn plan(&mut self, now: u64, current: &Members, gossip: &[Member]) -> Option<Members> {
        let progress = Progress { committed: Index(1000), matched: &self.matched, rules: &self.rules };
        let now = Instant(0) + Duration::from_secs(now);
        let plan = self.electorate.plan(now, current, gossip, CLUSTER, "dc1", &progress);
        if let Some(plan) = &plan {
            let goes = |m: &Member| m.status == MemberStatus::Left || m.tags.contains_key("leaving");
            assert!(plan.voters.len() >= current.voters.len().min(3) || gossip.iter().any(goes));
        }
        plan
    }

    fn caught_up(&mut self, engine: u64) {
        self.matched.insert(EngineId(engine), Index(990));
    }
}

const ALIVE: MemberStatus = MemberStatus::Alive;

#[test]
fn a_new_server_learns_and_votes_once_it_is_stable() {
    let mut polls = Polls::default();
    let gossip = [server(1, 11, ALIVE), server(2, 12, ALIVE), server(3, 13, ALIVE), server(4, 14, ALIVE)];
    let three = servers(&[(1, 11), (2, 12), (3, 13)], &[]);
    let learning = servers(&[(1, 11), (2, 12), (3, 13)], &[(4, 14)]);
    assert_eq!(polls.plan(0, &three, &gossip), Some(learning.clone()));
    assert_eq!(polls.plan(100, &learning, &gossip), None, "it has not caught up");
    polls.caught_up(14);
    assert_eq!(polls.plan(200, &learning, &gossip), None, "it is not stable yet");
    assert_eq!(polls.plan(209, &learning, &gossip), None);
    assert_eq!(polls.plan(210, &learning, &gossip), Some(servers(&[(1, 11), (2, 12), (3, 13), (4, 14)], &[])));
}

#[test]
fn a_failed_voter_stays_until_somebody_takes_its_place() {
    let mut polls = Polls::default();
    let mut gossip = vec![server(1, 11, ALIVE), server(2, 12, ALIVE), server(3, 13, MemberStatus::Dead)];
    let three = servers(&[(1, 11), (2, 12), (3, 13)], &[]);
    assert_eq!(polls.plan(0, &three, &gossip), None);
    assert_eq!(
        Polls::default().plan(0, &three, &gossip[..2]),
        None,
        "a new leader keeps a voter that it has never seen, too"
    );
    gossip.push(server(4, 14, ALIVE));
    let learning = servers(&[(1, 11), (2, 12), (3, 13)], &[(4, 14)]);
    polls.caught_up(14);
    polls.plan(1, &learning, &gossip);
    assert_eq!(polls.plan(20, &learning, &gossip), Some(servers(&[(1, 11), (2, 12), (4, 14)], &[])));
}

/// Five voters, of which the last two have failed.
fn two_of_five_failed() -> (Members, Vec<Member>) {
    let status = |node| if node > 3 { MemberStatus::Dead } else { ALIVE };
    let pairs: Vec<(u64, u64)> = (1..=5).map(|node| (node, node + 10)).collect();
    (servers(&pairs, &[]), pairs.iter().map(|&(node, engine)| server(node, engine, status(node))).collect())
}

#[test]
fn failed_voters_are_removed_after_a_while_as_far_as_the_rules_allow() {
    let (five, gossip) = two_of_five_failed();
    for (rules, remaining) in [
        (Autopilot::default(), Some(3)),
        (Autopilot { min_quorum: 4, ..Autopilot::default() }, Some(4)),
        (Autopilot { min_quorum: 5, ..Autopilot::default() }, None),
        (Autopilot { cleanup_dead_servers: false, ..Autopilot::default() }, None),
    ] {
        let mut polls = Polls { rules, ..Polls::default() };
        assert_eq!([polls.plan(0, &five, &gossip), polls.plan(14, &five, &gossip)], [None, None]);
        assert_eq!(polls.plan(15, &five, &gossip).map(|plan| plan.voters.len()), remaining);
    }
}

#[test]
fn a_voter_that_returns_in_time_or_still_responds_to_its_leader_stays() {
    let (five, mut gossip) = two_of_five_failed();
    let mut polls = Polls::default();
    polls.electorate.set_exempt([EngineId(15)].into());
    assert_eq!(polls.plan(0, &five, &gossip), None);
    gossip[3].status = ALIVE;
    assert_eq!(polls.plan(14, &five, &gossip), None);
    gossip[3].status = MemberStatus::Dead;
    assert_eq!(polls.plan(15, &five, &gossip), None, "its second failure counts from now");
    assert_eq!(polls.plan(30, &five, &gossip), Some(servers(&[(1, 11), (2, 12), (3, 13), (5, 15)], &[])));
}

#[test]
fn who_left_goes_at_once_but_never_everybody() {
    let mut polls = Polls::default();
    let mut gossip = vec![server(1, 11, ALIVE), server(2, 12, MemberStatus::Left), server(3, 13, ALIVE)];
    let three = servers(&[(1, 11), (2, 12), (3, 13)], &[]);
    assert_eq!(polls.plan(0, &three, &gossip), Some(servers(&[(1, 11), (3, 13)], &[])));
    for member in &mut gossip {
        member.status = MemberStatus::Left;
    }
    assert_eq!(polls.plan(0, &three, &gossip), None);
}

#[test]
fn an_emptied_log_on_the_same_node_replaces_its_own_former_self() {
    let mut polls = Polls::default();
    let gossip = [server(1, 11, ALIVE), server(2, 12, ALIVE), server(3, 23, ALIVE)];
    let three = servers(&[(1, 11), (2, 12), (3, 13)], &[]);
    let learning = servers(&[(1, 11), (2, 12), (3, 13)], &[(3, 23)]);
    assert_eq!(polls.plan(0, &three, &gossip), Some(learning.clone()));
    polls.caught_up(23);
    polls.plan(1, &learning, &gossip);
    assert_eq!(polls.plan(20, &learning, &gossip), Some(servers(&[(1, 11), (2, 12), (3, 23)], &[])));
}

#[test]
fn strangers_are_not_added_and_dead_learners_go() {
    let mut polls = Polls::default();
    let mut foreign = server(4, 14, ALIVE);
    tag(&mut foreign).insert("cluster".to_owned(), Uuid::from_u128(5).to_string());
    let mut elsewhere = server(5, 15, ALIVE);
    tag(&mut elsewhere).insert("dc".to_owned(), "dc2".to_owned());
    let one = servers(&[(1, 11)], &[]);
    assert_eq!(polls.plan(0, &one, &[server(1, 11, ALIVE), foreign, elsewhere]), None);
    let learning = servers(&[(1, 11)], &[(6, 16)]);
    let gossip = [server(1, 11, ALIVE), server(6, 16, MemberStatus::Dead)];
    assert_eq!(polls.plan(0, &learning, &gossip), None);
    assert_eq!(polls.plan(59, &learning, &gossip), None);
    assert_eq!(polls.plan(60, &learning, &gossip), Some(one));
}

#[test]
fn whoever_is_about_to_leave_goes_first_and_is_not_added_again() {
    let mut polls = Polls::default();
    let mut gossip = vec![server(1, 11, ALIVE), server(2, 12, ALIVE), server(3, 13, ALIVE)];
    tag(&mut gossip[2]).insert("leaving".to_owned(), "1".to_owned());
    let two = servers(&[(1, 11), (2, 12)], &[]);
    let three = servers(&[(1, 11), (2, 12), (3, 13)], &[]);
    assert_eq!(polls.plan(0, &three, &gossip), None, "a server that does not follow yet could not hear of its removal");
    polls.caught_up(13);
    assert_eq!(polls.plan(0, &three, &gossip), Some(two.clone()));
    assert_eq!(polls.plan(0, &two, &gossip), None);
}

#[test]
fn nobody_goes_without_whom_the_living_are_no_majority() {
    let mut polls = Polls::default();
    let mut gossip = vec![server(1, 11, ALIVE), server(2, 12, MemberStatus::Dead), server(3, 13, ALIVE)];
    tag(&mut gossip[2]).insert("leaving".to_owned(), "1".to_owned());
    let three = servers(&[(1, 11), (2, 12), (3, 13)], &[]);
    assert_eq!(polls.plan(0, &three, &gossip), None, "one of the two that would stay is dead");
    gossip[1].status = ALIVE;
    polls.caught_up(13);
    assert_eq!(polls.plan(1, &three, &gossip), Some(servers(&[(1, 11), (2, 12)], &[])));
}

#[test]
fn a_voter_that_gossip_has_forgotten_counts_as_failed() {
    let (five, gossip) = two_of_five_failed();
    let three = servers(&[(1, 11), (2, 12), (3, 13)], &[]);
    let mut polls = Polls::default();
    assert_eq!(polls.plan(0, &five, &gossip), None);
    assert_eq!(polls.plan(15, &five, &gossip[..3]), Some(three.clone()));
    assert_eq!(polls.plan(16, &three, &gossip[..2]), None);
    assert_eq!(polls.plan(2 * REAP.as_secs(), &three, &gossip[..2]), None);
}

#[test]
fn the_bootstrap_expect_of_any_voter_stands_in_for_min_quorum() {
    for (expects, min_quorum, remaining) in [
        ([3, 0, 5, 0, 0], 0, None),
        ([0, 0, 0, 5, 5], 0, None),
        ([3, 3, 3, 5, 5], 0, Some(3)),
        ([5; 5], 4, Some(4)),
        ([5; 5], 1, Some(3)),
    ] {
        let (five, mut gossip) = two_of_five_failed();
        for (member, expect) in gossip.iter_mut().zip(expects) {
            tag(member).insert("expect".to_owned(), expect.to_string());
        }
        let mut polls = Polls { rules: Autopilot { min_quorum, ..Autopilot::default() }, ..Polls::default() };
        polls.plan(0, &five, &gossip);
        assert_eq!(polls.plan(15, &five, &gossip).map(|plan| plan.voters.len()), remaining);
    }
}

#[test]
fn a_server_below_the_feature_level_is_neither_added_nor_promoted() {
    let mut gossip = [server(1, 11, ALIVE), server(2, 12, ALIVE)];
    let learning = servers(&[(1, 11)], &[(2, 12)]);
    for (level, is_eligible) in [("13", false), ("14", true)] {
        tag(&mut gossip[1]).insert("level".to_owned(), level.to_owned());
        let mut polls = Polls::default();
        polls.electorate.set_level(14);
        polls.caught_up(12);
        assert_eq!(polls.plan(0, &servers(&[(1, 11)], &[]), &gossip).is_some(), is_eligible);
        polls.plan(1, &learning, &gossip);
        assert_eq!(polls.plan(20, &learning, &gossip).is_some(), is_eligible);
    }
}

#[test]
fn a_leader_never_removes_itself() {
    let mut polls = Polls::default();
    let mut gossip = vec![server(1, 11, ALIVE), server(2, 12, ALIVE), server(3, 13, ALIVE)];
    tag(&mut gossip[0]).insert("leaving".to_owned(), "1".to_owned());
    assert_eq!(polls.plan(0, &servers(&[(1, 11), (2, 12), (3, 13)], &[]), &gossip), None);
}

#[test]
fn rules_are_kept() {
    let gossip = [server(1, 11, ALIVE), server(2, 12, ALIVE), server(3, 13, MemberStatus::Dead), server(4, 14, ALIVE)];
    let three = servers(&[(1, 11), (2, 12), (3, 13)], &[]);
    let learning = servers(&[(1, 11), (2, 12), (3, 13)], &[(4, 14)]);
    let rules = Autopilot { server_stabilization_time: Duration::from_secs(3), ..Autopilot::default() };
    let with = |rules: Autopilot| Polls { rules, ..Polls::default() };

    let mut polls = with(Autopilot { max_trailing_logs: 9, ..rules.clone() });
    polls.caught_up(14);
    polls.plan(0, &learning, &gossip);
    assert_eq!(polls.plan(90, &learning, &gossip), None, "it is ten entries behind");

    let mut polls = with(rules.clone());
    polls.caught_up(14);
    polls.plan(0, &learning, &gossip);
    assert_eq!(polls.plan(2, &learning, &gossip), None);
    assert_eq!(polls.plan(3, &learning, &gossip), Some(servers(&[(1, 11), (2, 12), (4, 14)], &[])));

    let mut polls = with(Autopilot { cleanup_dead_servers: false, ..rules });
    polls.caught_up(14);
    polls.plan(0, &learning, &gossip);
    let four = servers(&[(1, 11), (2, 12), (3, 13), (4, 14)], &[]);
    assert_eq!(polls.plan(3, &learning, &gossip), Some(four), "the dead one stays");

    let mut leaving = [server(1, 11, ALIVE), server(2, 12, ALIVE), server(3, 13, MemberStatus::Left)];
    tag(&mut leaving[2]).clear();
    let mut polls = with(Autopilot { min_quorum: 3, cleanup_dead_servers: false, ..Autopilot::default() });
    assert_eq!(polls.plan(0, &three, &leaving), Some(servers(&[(1, 11), (2, 12)], &[])), "a leaving server is removed");
}

fn elsewhere(member: Member) -> Member {
    Member { address: "10.6.6.6:8301".parse().expect("an address"), ..member }
}

#[test]
fn untrusted_gossip_does_not_recreate_a_removed_node_elsewhere() {
    let mut leader = TestLeader::default();
    leader.reconciler.trust = GossipTrust::NewNodes;
    assert_eq!(leader.settle(0, &[member("web", 2, MemberStatus::Alive)]), 1);
    assert_eq!(leader.settle(1, &[member("web", 2, MemberStatus::Left)]), 1);
    assert_eq!(leader.settle(2, &[elsewhere(member("WEB", 2, MemberStatus::Alive))]), 0);
    assert_eq!(leader.settle(3, &[member("web", 2, MemberStatus::Alive)]), 1);

    // Nor does a copy of its ID keep it passing.
    let copy = [elsewhere(member("web", 2, MemberStatus::Alive))];
    assert_eq!((leader.settle(4, &copy), leader.settle(64, &copy)), (0, 1));
    assert_eq!(leader.health("web"), Some(Status::Critical));
}

#[test]
fn untrusted_gossip_ignores_an_exact_copy_of_an_external_node() {
    let mut leader = TestLeader::default();
    leader.reconciler.trust = GossipTrust::NewNodes;
    let node = Node { id: Some(Uuid::from_u128(2)), name: "db".into(), address: "10.0.0.1".into(), ..Node::default() };
    leader.apply(Command::Register(Box::new(Register {
        node,
        skip_node_update: false,
        service: None,
        checks: vec![],
    })));
    for status in [MemberStatus::Alive, MemberStatus::Dead, MemberStatus::Left] {
        assert_eq!(leader.plan(0, &[member("db", 2, status)]), []);
        assert_eq!(leader.plan(0, &[member("other", 2, status)]), []);
    }
}

/// The members that are believed, and the claims that are probed.
fn screen(claims: &mut Claims, members: &[Member]) -> (Vec<Member>, Vec<ServerClaim>) {
    let members = claims.filter(members, Uuid::from_u128(1), Some(CLUSTER), Instant(0));
    let mut effects = Vec::new();
    claims.probe(Instant(0), &mut effects);
    let claim = |effect| if let Effect::ConfirmServer(claim) = effect { Some(claim) } else { None };
    (members, effects.into_iter().filter_map(claim).collect())
}

#[test]
fn a_copy_neither_moves_revives_removes_nor_doubles_a_server() {
    let failed = [server(2, 2, MemberStatus::Dead)];
    let mut claims = Claims::trusting(&failed, Some(CLUSTER));
    for status in [MemberStatus::Alive, MemberStatus::Left] {
        assert_eq!(screen(&mut claims, &[elsewhere(server(2, 2, status))]).0, failed);
        assert_eq!(screen(&mut claims, &[elsewhere(member("s2", 2, status))]).0, failed);
    }
    let (members, probes) = screen(&mut claims, &[failed[0].clone(), server(3, 2, MemberStatus::Alive)]);
    assert!(!members[1].is_server() && !claims.confirm(probes[0]));
    // The log names the second one as the owner.
    claims.evict_copies(probes[0]);
    assert!(claims.confirm(probes[0]) && !claims.is_confirmed(failed[0].id));
}

#[test]
fn a_recovery_is_believed_once_it_is_confirmed() {
    let before = [server(2, 2, MemberStatus::Alive)];
    let mut claims = Claims::trusting(&before, Some(CLUSTER));
    let mut after = before.clone();
    tag(&mut after[0]).insert("cluster".to_owned(), lineage::next(CLUSTER, Uuid::nil()).to_string());
    let (members, probes) = screen(&mut claims, &after);
    assert!(members == before && !claims.supersedes(after[0].id, CLUSTER));
    assert!(claims.confirm(probes[0]) && claims.supersedes(after[0].id, CLUSTER));
    assert_eq!(screen(&mut claims, &after), (after.to_vec(), Vec::new()));
}

#[test]
fn many_claims_start_few_probes() {
    let members: Vec<Member> = (2..1000).map(|id| server(id, id, MemberStatus::Alive)).collect();
    assert_eq!(screen(&mut Claims::default(), &members).1.len(), 8);
}

#[test]
fn a_change_of_one_member_or_node_is_written_without_a_sweep() {
    let mut leader = TestLeader::default();
    let members: Vec<Member> = (0..2000).map(|id| member(&format!("n{id:04}"), id + 10, ALIVE)).collect();
    members.iter().for_each(|member| leader.reconciler.set_member(member));
    let pass = |leader: &mut TestLeader| {
        let commands = leader.reconciler.next_writes(Instant(0), &leader.store, Uuid::from_u128(1), REAP);
        let count = commands.len();
        commands.into_iter().for_each(|command| leader.apply(command));
        (count, leader.reconciler.is_finished())
    };
    while pass(&mut leader) != (0, true) {}
    let remove = |leader: &mut TestLeader, name: &str| {
        leader.apply(Command::Deregister(lictor_catalog::Deregister::Node(name.into())));
    };
    remove(&mut leader, "n0005");
    remove(&mut leader, "n1999");
    leader.reconciler.note_nodes(vec!["n0005".into()]);
    leader.reconciler.set_member(&Member { status: MemberStatus::Dead, ..members[1500].clone() });
    assert_eq!(pass(&mut leader), (2, true));
    assert_eq!(
        ["n0005", "n1500", "n1999"].map(|name| leader.health(name)),
        [Some(Status::Passing), Some(Status::Critical), None]
    );
    leader.reconciler.start_sweep(&leader.store);
    while !pass(&mut leader).1 {}
    assert_eq!(leader.health("n1999"), Some(Status::Passing), "the sweep finds what no change has named");
}
