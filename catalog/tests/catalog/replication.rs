//! A secondary's copy of the shared rows.

use lictor_catalog::command::{AclCommand, AclKey, AclRow, Entry, REPLICATION_LEVEL};
use lictor_catalog::mesh::{ConfigEntry, Kind};
use lictor_catalog::model::{AclPolicy, AclRole, Grants, Token};
use lictor_catalog::replication::{ReplicationCommand, SharedRows, SharedVersion};
use lictor_catalog::{Command, Index, MeshCommand, Outcome, Refusal, Restore, Store};
use proptest::prelude::*;
use serde_json::json;
use std::sync::Arc;
use uuid::Uuid;

struct Datacenter(Store);

impl Datacenter {
    fn new() -> Self {
        let mut datacenter = Self(Store::default());
        datacenter.apply(Command::FeatureLevel(REPLICATION_LEVEL));
        datacenter
    }

    fn apply(&mut self, command: Command) -> Outcome {
        let index = Index(self.0.index().0 + 1);
        self.0.apply(index, &Entry { time_ms: index.0, id: 0, command }).outcome
    }

    fn start(&mut self, cas: Option<Index>) -> Outcome {
        self.apply(Command::Replication(ReplicationCommand::Start { source: "dc1".to_owned(), cas }))
    }

    fn put(&mut self, row: AclRow) -> Outcome {
        match self.apply(Command::Acl(AclCommand::Create(row.clone()))) {
            Outcome::Refused(_) => self.apply(Command::Acl(AclCommand::Update(row))),
            created => created,
        }
    }

    /// The command that applies the primary's changes since `old`.
    fn changes(&self, primary: &Self, old: &SharedRows) -> Command {
        Command::Replication(ReplicationCommand::Apply {
            restore: None,
            base: self.0.replication().expect("a secondary").version,
            version: Some(SharedVersion { cluster: Uuid::nil(), restore: None, index: primary.0.shared_index() }),
            changes: primary.0.shared_rows().changes_since(old),
        })
    }

    fn restored(&self) -> Store {
        let mut restore = Restore::new();
        self.0.chunks().for_each(|chunk| restore.feed(&chunk).expect("sound"));
        restore.finish().expect("whole")
    }
}

fn id(number: u8) -> Uuid {
    Uuid::from_u128(0x100 + u128::from(number))
}

fn policy(number: u8, name: u8) -> AclRow {
    AclRow::Policy(Arc::new(AclPolicy { id: id(number), name: format!("p{name}"), ..AclPolicy::default() }))
}

fn token(number: u8, secret: u8, local: bool) -> AclRow {
    AclRow::Token(Arc::new(Token { accessor: id(number), digest: [secret; 32], local, ..Token::default() }))
}

fn defaults(name: u8, protocol: u8) -> Command {
    let protocol = ["tcp", "http"][usize::from(protocol % 2)];
    let entry = json!({"Kind": "service-defaults", "Name": format!("s{name}"), "Protocol": protocol});
    Command::Mesh(MeshCommand::Put { entry: Arc::new(ConfigEntry::decode(&entry).expect("an entry")), cas: None })
}

/// Few ids and names, so that they are reused and swapped. The primary refuses some of these writes.
fn write(primary: &mut Datacenter, (kind, a, b): (u8, u8, u8)) {
    let delete = |key| Command::Acl(AclCommand::Delete(key));
    match kind {
        0..=2 => primary.put(policy(a, b)),
        3 | 4 => {
            let grants = Grants { policies: vec![id(b)], ..Grants::default() };
            let role = AclRole { id: id(a), name: format!("r{b}"), grants, ..AclRole::default() };
            primary.put(AclRow::Role(Arc::new(role)))
        }
        5 | 6 => primary.put(token(a, b, kind == 6)),
        7 => primary.apply(delete(AclKey::Policy(id(a)))),
        8 => primary.apply(delete(AclKey::Role(id(a)))),
        9 => primary.apply(delete(AclKey::Token(id(a)))),
        10 => primary.apply(defaults(a, b)),
        _ => {
            let kind = Kind::ServiceDefaults;
            let name = format!("s{a}");
            primary.apply(Command::Mesh(MeshCommand::Delete { kind, name, cas: None }))
        }
    };
}

proptest! {
    #[test]
    fn changes_in_any_steps_give_the_primarys_rows(
        steps in prop::collection::vec(prop::collection::vec((0u8..12, 0u8..3, 0u8..4), 0..16), 1..6),
    ) {
        let mut primary = Datacenter::new();
        let mut secondary = Datacenter::new();
        secondary.start(None);
        secondary.put(token(9, 9, true));
        for writes in steps {
            let old = primary.0.shared_rows();
            writes.into_iter().for_each(|one| write(&mut primary, one));
            prop_assert_eq!(secondary.apply(secondary.changes(&primary, &old)), Outcome::Matched(true));

            let original = primary.0.acl();
            let copy = secondary.0.acl();
            prop_assert_eq!(primary.0.shared_rows().changes_since(&secondary.0.shared_rows()), []);
            for number in 0..4 {
                let found = [original, copy].map(|acl| {
                    (
                        acl.policy_named(&format!("p{number}")).map(|policy| policy.id),
                        acl.role_named(&format!("r{number}")).map(|role| role.id),
                        acl.token_by(&[number; 32]).filter(|token| !token.local).map(|token| token.accessor),
                    )
                });
                prop_assert_eq!(found[0], found[1]);
            }
            let local: Vec<_> = copy.tokens().filter(|token| token.local).map(|token| token.accessor).collect();
            prop_assert_eq!(local, [id(9)]);
            prop_assert!(secondary.restored() == secondary.0);
        }
    }
}

#[test]
fn a_secondary_refuses_other_writes_to_the_shared_rows_and_outdated_copies() {
    let mut primary = Datacenter::new();
    let mut secondary = Datacenter::new();
    secondary.start(None);
    for outcome in [secondary.put(policy(1, 1)), secondary.put(token(1, 1, false)), secondary.apply(defaults(1, 1))] {
        assert_eq!(outcome, Outcome::Refused(Refusal::Secondary));
    }

    primary.put(token(1, 1, false));
    let late = secondary.changes(&primary, &SharedRows::default());
    primary.apply(Command::Acl(AclCommand::Delete(AclKey::Token(id(1)))));
    secondary.apply(secondary.changes(&primary, &SharedRows::default()));
    assert_eq!(secondary.apply(late), Outcome::Matched(false));
    assert!(secondary.0.acl().token(id(1)).is_none(), "a deleted token does not come back");
}

#[test]
fn a_datacenter_names_the_rows_that_it_would_lose() {
    let mut primary = Datacenter::new();
    let mut joining = Datacenter::new();
    for datacenter in [&mut primary, &mut joining] {
        datacenter.put(policy(1, 1));
    }
    primary.put(policy(2, 2));
    primary.apply(defaults(1, 0));
    joining.put(token(3, 3, true));
    assert_eq!(joining.0.shared_rows().lost_at(&primary.0.shared_rows(), 0), [""; 0]);

    let compared = joining.0.shared_index();
    joining.put(policy(4, 4));
    joining.apply(defaults(1, 1));
    joining.put(AclRow::Token(Arc::new(Token { accessor: id(5), expires_ms: Some(1000), ..Token::default() })));
    assert_eq!(joining.0.shared_rows().lost_at(&primary.0.shared_rows(), 999).len(), 3);
    let lost = joining.0.shared_rows().lost_at(&primary.0.shared_rows(), 1001);
    assert_eq!(lost, [r#"policy "p4""#, r#"service-defaults "s1""#]);
    assert_eq!(joining.start(Some(compared)), Outcome::Matched(false), "these were written after the comparison");
}
