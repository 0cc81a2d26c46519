//! Stored invitations and their machines.

use lictor_catalog::enrolment::{
    EnrolmentCommand, EnrolmentRefusal, Invitation, InvitationStatus, Invitee, MACHINES_MAX, MachineTokens,
};
use lictor_catalog::model::{NodeName, SERF_HEALTH, Token};
use lictor_catalog::{
    AclCommand, AclKey, AllowAll, Check, Command, Deregister, Entry, Index, Node, Outcome, Refusal, Register, Restore,
    RestoreCommand, Service, SessionCommand, SplitMix64, Status, Store,
};
use std::sync::Arc;
use uuid::Uuid;

const EXPIRY_MS: u64 = 1000;

fn web() -> Invitee {
    Invitee::Group("web".to_owned())
}

fn db1() -> Invitee {
    Invitee::Node("db1".into())
}

fn digest(number: u64) -> [u8; 32] {
    std::array::from_fn(|at| (number >> (at % 16 * 4) & 15) as u8)
}

fn name(machine: u64) -> NodeName {
    web().name_of(&digest(machine))
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>() + "\n"
}

#[derive(Default)]
struct Log {
    store: Store,
    entries: Vec<Entry>,
    now_ms: u64,
}

impl Log {
    fn new() -> Self {
        let mut log = Self::default();
        log.apply(Command::FeatureLevel(15));
        log
    }

    fn apply(&mut self, command: Command) -> Outcome {
        let entry = Entry { time_ms: 0, id: 0, command };
        self.entries.push(entry.clone());
        self.store.apply(Index(self.store.index().0 + 1), &entry).outcome
    }

    fn run(&mut self, command: EnrolmentCommand) -> Result<(), EnrolmentRefusal> {
        match self.apply(Command::Enrolment(command)) {
            Outcome::Done => Ok(()),
            Outcome::Refused(Refusal::Enrolment(refusal)) => Err(refusal),
            other => panic!("{other:?}"),
        }
    }

    fn invite(&mut self, invitee: Invitee) -> Uuid {
        let number = self.store.index().0;
        let id = Uuid::from_u64_pair(0, number);
        let mut invitation = Invitation::new(invitee, vec!["web".to_owned()], 1, Some(EXPIRY_MS));
        invitation.set_credential(id, digest(number));
        self.run(EnrolmentCommand::Invite(Box::new(invitation))).expect("valid");
        id
    }

    fn enrol(&mut self, invitation: Uuid, machine: u64) -> Result<(), EnrolmentRefusal> {
        let tokens = MachineTokens::new(0, Some(1), Some(2)).map(|kind| {
            let number = self.store.index().0 * 3 + kind;
            Arc::new(Token { accessor: Uuid::from_u64_pair(1, number), digest: digest(number), ..Token::default() })
        });
        self.run(EnrolmentCommand::Enrol { invitation, machine: digest(machine), tokens, now_ms: self.now_ms })
    }

    fn revoke(&mut self, invitation: Uuid, machines: bool) {
        self.run(EnrolmentCommand::Revoke { invitation, machines }).expect("valid");
    }

    fn agent_token(&self, name: &str) -> Option<Uuid> {
        Some(*self.store.enrolments().machine(name)?.accessors()?.agent())
    }

    fn revoke_node(&mut self, name: &str) {
        self.apply(Command::Acl(AclCommand::Delete(AclKey::Token(self.agent_token(name).unwrap_or_default()))));
    }

    fn forget(&mut self, name: &str) {
        self.run(EnrolmentCommand::Forget(self.agent_token(name).into_iter().collect())).expect("valid");
    }

    fn register(&mut self, name: NodeName, status: Status, service: &str) {
        let checks = vec![Check { node: name.clone(), id: SERF_HEALTH.into(), status, ..Check::default() }];
        let service = Some(Service { id: "consul".into(), name: service.into(), ..Service::default() });
        let register = Register { node: Node { name, ..Node::default() }, service, checks, skip_node_update: false };
        assert_eq!(self.apply(Command::Register(Box::new(register))), Outcome::Done);
    }

    fn tokens(&self) -> usize {
        self.store.acl().tokens().count()
    }

    fn snapshot(&self) -> Vec<u8> {
        self.store.chunks().flatten().collect()
    }
}

#[test]
fn a_retry_keeps_the_tokens_and_another_invitation_replaces_them() {
    let mut log = Log::new();
    let [first, second] = [web(), web()].map(|group| log.invite(group));
    log.enrol(second, 1).unwrap();
    let token = log.agent_token(&name(1));
    log.enrol(second, 1).unwrap();
    assert_eq!((log.agent_token(&name(1)), log.tokens()), (token, 3));
    log.enrol(first, 1).unwrap();
    assert!(log.agent_token(&name(1)) != token && log.tokens() == 3);
}

#[test]
fn an_ended_invitation_stops_only_newcomers() {
    let mut log = Log::new();
    let invitation = log.invite(web());
    log.enrol(invitation, 1).unwrap();
    log.now_ms = EXPIRY_MS;
    assert_eq!(log.enrol(invitation, 2), Err(EnrolmentRefusal::Ended(InvitationStatus::Expired)));
    log.revoke(invitation, false);
    log.now_ms = 0;
    assert_eq!(log.enrol(invitation, 2), Err(EnrolmentRefusal::Ended(InvitationStatus::Revoked)));
    assert_eq!((log.enrol(invitation, 1), log.tokens()), (Ok(()), 3));
}

#[test]
fn the_machines_of_a_revoked_invitation_return_only_with_its_replacement() {
    let mut log = Log::new();
    let [old, new] = [web(), web()].map(|group| log.invite(group));
    log.enrol(old, 1).unwrap();
    log.register(name(1), Status::Passing, "web");
    log.revoke(old, false);
    log.revoke(old, true);
    assert_eq!((log.tokens(), log.store.sizes().nodes), (0, 0));
    assert_eq!([log.enrol(old, 1), log.enrol(new, 1)], [Err(EnrolmentRefusal::Unknown), Ok(())]);
}

#[test]
fn a_revoked_machine_refuses_all_earlier_invitations() {
    let mut log = Log::new();
    let [used, spare] = [web(), web()].map(|group| log.invite(group));
    log.enrol(used, 1).unwrap();
    log.revoke_node(&name(1));
    assert_eq!((log.enrol(used, 1), log.tokens()), (Err(EnrolmentRefusal::Revoked(name(1))), 0));
    log.revoke(used, true);
    assert_eq!(log.enrol(spare, 1), Err(EnrolmentRefusal::Revoked(name(1))));
    let later = log.invite(web());
    assert_eq!(log.enrol(later, 1), Ok(()));
}

#[test]
fn an_invitation_for_a_node_works_once_and_displaces_only_an_earlier_machine() {
    let mut log = Log::new();
    let [spare, used] = [Invitee::Node("DB1".into()), db1()].map(|node| log.invite(node));
    log.enrol(used, 1).unwrap();
    assert_eq!(log.enrol(used, 2), Err(EnrolmentRefusal::Ended(InvitationStatus::Used)));
    assert_eq!(log.enrol(spare, 2), Err(EnrolmentRefusal::NameTaken("DB1".into())));
    let later = log.invite(db1());
    assert_eq!((log.enrol(later, 2), log.tokens()), (Ok(()), 3));
    assert_eq!(log.enrol(used, 1), Err(EnrolmentRefusal::Unknown));
}

#[test]
fn no_machine_takes_the_name_of_a_server_or_of_another_machine() {
    let mut log = Log::new();
    let invitation = log.invite(db1());
    log.register("DB1".into(), Status::Passing, "consul");
    assert_eq!(log.enrol(invitation, 1), Err(EnrolmentRefusal::Server("db1".into())));

    let invitation = log.invite(Invitee::Node(name(1)));
    log.enrol(invitation, 2).unwrap();
    let group = log.invite(web());
    assert_eq!(log.enrol(group, 1), Err(EnrolmentRefusal::NameTaken(name(1))));
}

#[test]
fn a_full_invitation_evicts_absent_and_then_failed_machines() {
    let mut log = Log::new();
    let invitation = log.invite(web());
    let max = MACHINES_MAX as u64;
    for machine in 0..max {
        log.enrol(invitation, machine).unwrap();
        log.register(name(machine), if machine == 5 { Status::Critical } else { Status::Passing }, "web");
    }
    log.apply(Command::Deregister(Deregister::Node(name(9))));
    for (newcomer, evicted) in [(max, 9), (max + 1, 5)] {
        log.enrol(invitation, newcomer).unwrap();
        log.register(name(newcomer), Status::Passing, "web");
        assert_eq!((log.agent_token(&name(evicted)), log.store.node(&name(evicted))), (None, None));
    }
    assert_eq!((log.enrol(invitation, max + 2), log.tokens()), (Err(EnrolmentRefusal::Full), 3 * MACHINES_MAX));
}

#[test]
fn any_sequence_survives_a_snapshot_and_leaves_nothing_behind() {
    for seed in 0..100 {
        let mut random = SplitMix64::new(seed);
        let mut log = Log::new();
        log.apply(Command::FeatureLevel(15 + u32::from(seed % 2 == 0)));
        let mut invitations = vec![log.invite(web())];
        let names = [name(0), name(1), name(2), "db1".into()];
        for _ in 0..60 {
            let [step, invitation, machine] = [9, invitations.len() as u64, 3].map(|count| random.below(count));
            let invitation = invitations[invitation as usize];
            let node = &names[random.below(4) as usize];
            match step {
                0 => invitations.push(log.invite(if machine == 0 { db1() } else { web() })),
                1 => drop(log.run(EnrolmentCommand::Revoke { invitation, machines: machine == 0 })),
                2 => log.revoke_node(node),
                3 => log.forget(node),
                _ => drop(log.enrol(invitation, machine)),
            }
            assert_eq!(log.tokens(), 3 * names.iter().filter_map(|name| log.agent_token(name)).count(), "seed {seed}");
            assert!(Restore::whole(&log.snapshot()).unwrap() == log.store, "seed {seed}");
        }
        for invitation in invitations {
            log.run(EnrolmentCommand::Expire(invitation)).unwrap();
        }
        names.iter().for_each(|name| log.forget(name));
        assert_eq!(log.store.enrolments(), Store::default().enrolments(), "seed {seed}");
        assert_eq!((log.tokens(), log.store.to_backup().feature_level(), log.snapshot()[8]), (0, 6, 3));
    }
}

/// Has every command, every kind of invitee, and an enrolled and a revoked machine.
fn sample() -> Log {
    let mut log = Log::new();
    let [group, node, expired, revoked] = [web(), db1(), web(), web()].map(|invitee| log.invite(invitee));
    for (machine, invitation) in (0..).zip([group, node, expired, revoked]) {
        log.enrol(invitation, machine).expect("valid");
    }
    log.revoke_node(&name(0));
    log.run(EnrolmentCommand::Expire(expired)).expect("valid");
    log.revoke(revoked, false);
    log.register(name(2), Status::Passing, "web");
    log.run(EnrolmentCommand::RemoveNodes(vec![name(2)])).expect("valid");
    log.forget(&name(2));
    assert!(log.agent_token(&name(2)).is_some(), "its node is present");
    log
}

#[test]
fn no_token_may_enrol_expire_or_forget() {
    let Log { store, entries, .. } = sample();
    for entry in entries {
        let Command::Enrolment(command) = &entry.command else { continue };
        let is_for_operators = matches!(command, EnrolmentCommand::Invite(_) | EnrolmentCommand::Revoke { .. });
        assert_eq!((entry.command.permit(&store, &AllowAll).is_ok(), entry.command.level()), (is_for_operators, 15));
    }
}

#[test]
fn the_formats_of_level_15_stay() {
    let log = sample();
    let text = hex(&log.snapshot()) + &log.entries.iter().map(|entry| hex(&entry.encode())).collect::<String>();
    assert_eq!(text, include_str!("../stored/enrolment.14.hex"));
    let rows = log.store.to_backup().tables().map(Into::into).collect();
    assert_eq!(Command::Restore(RestoreCommand::Stage { id: 1, number: 0, rows }).level(), 15);
}

/// A machine that was revoked under the first invitation, and has enrolled again with the second.
fn readmitted(level: u32) -> (Log, [Uuid; 2]) {
    let mut log = Log::new();
    log.apply(Command::FeatureLevel(level));
    let first = log.invite(web());
    log.enrol(first, 1).expect("valid");
    log.revoke_node(&name(1));
    let second = log.invite(web());
    log.enrol(second, 1).expect("valid");
    (log, [first, second])
}

#[test]
fn a_revocation_outlasts_the_next_enrolment_from_level_16_on() {
    let (mut log, [first, second]) = readmitted(15);
    log.revoke(second, true);
    assert_eq!(log.enrol(first, 1), Ok(()));

    let (mut log, [first, second]) = readmitted(16);
    let refusal = Err(EnrolmentRefusal::Revoked(name(1)));
    assert_eq!(log.enrol(first, 1), refusal);
    log.enrol(second, 2).unwrap();
    log.revoke(second, true);
    assert_eq!(log.enrol(first, 1), refusal);
    assert_eq!(log.enrol(first, 2), Ok(()), "an operator goes back to the first invitation");
    assert_eq!(log.store.to_backup().feature_level(), 16);
    let third = log.invite(web());
    assert_eq!(log.enrol(third, 1), Ok(()));
    log.revoke(first, false);
    assert_eq!((log.store.to_backup().feature_level(), log.snapshot()[8]), (15, 14));
}

#[test]
fn the_formats_of_level_16_stay() {
    let (mut log, _) = readmitted(16);
    let reboot = Command::Session(SessionCommand::Reboot { node: name(1), index: Index(7) });
    assert_eq!(reboot.level(), 16);
    log.apply(reboot);
    let text = hex(&log.snapshot()) + &hex(&log.entries.last().unwrap().encode());
    assert_eq!(text, include_str!("../stored/enrolment.15.hex"));
    let rows = log.store.to_backup().tables().map(Into::into).collect();
    assert_eq!(Command::Restore(RestoreCommand::Stage { id: 1, number: 0, rows }).level(), 16);
}
