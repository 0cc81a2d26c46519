//! The holders of logins, and the announcements of notifications: the tables of snapshot format 19.

use crate::bytes::hex;
use lictor_catalog::command::{AclCommand, AclKey, AclRow, Entry, HOLDER_LEVEL};
use lictor_catalog::model::{Holder, Token};
use lictor_catalog::notification::{Subject, TroubleCause};
use lictor_catalog::{Command, Index, Outcome, Restore, RestoreCommand, Store};
use std::sync::Arc;
use uuid::Uuid;

const ACCESSOR: Uuid = Uuid::from_u128(77);

fn apply(store: &mut Store, command: Command) -> Outcome {
    store.apply(Index(store.index().0 + 1), &Entry { time_ms: 1, id: 2, command }).outcome
}

fn store_with(commands: impl IntoIterator<Item = Command>) -> Store {
    let mut store = Store::default();
    for command in [Command::FeatureLevel(HOLDER_LEVEL)].into_iter().chain(commands) {
        let outcome = apply(&mut store, command);
        assert!(!matches!(outcome, Outcome::Refused(_)), "{outcome:?}");
    }
    store
}

fn token() -> Arc<Token> {
    Arc::new(Token { accessor: ACCESSOR, digest: [7; 32], ..Token::default() })
}

fn login() -> Command {
    let holder = Holder { subject: "42".to_owned(), name: "ops@example.com".to_owned(), is_person: true };
    Command::Acl(AclCommand::Create(AclRow::HeldToken(token(), Arc::new(holder))))
}

fn announcement(service: &str) -> Command {
    let put = vec![
        (Subject::Service(service.to_owned()), Some(TroubleCause::Unavailable)),
        (Subject::Node("db1".to_owned()), None),
        (Subject::Others, Some(TroubleCause::Missing)),
    ];
    Command::Announce { block: "ops".to_owned(), put, delete: vec![Subject::Cluster] }
}

#[test]
fn a_holder_outlasts_an_update_and_ends_with_its_token() {
    let mut store = store_with([login(), Command::Acl(AclCommand::Update(AclRow::Token(token())))]);
    assert_eq!(store.acl().holder(ACCESSOR).map(|holder| &*holder.subject), Some("42"));
    apply(&mut store, Command::Acl(AclCommand::Delete(AclKey::Token(ACCESSOR))));
    assert_eq!(store.acl().holder(ACCESSOR), None);
}

#[test]
fn a_restore_brings_the_holders_and_keeps_the_announcements() {
    let backup = store_with([login(), announcement("old")]).to_backup();
    let stage = RestoreCommand::Stage { id: 1, number: 0, rows: backup.tables().map(Into::into).collect() };
    let steps = [RestoreCommand::Begin { id: 1 }, stage, RestoreCommand::Commit { id: 1, count: 1 }];
    let restored = store_with([announcement("web")].into_iter().chain(steps.map(Command::Restore)));

    assert!(restored.acl().holder(ACCESSOR).is_some());
    assert_eq!(restored.announcements(), store_with([announcement("web")]).announcements());
}

#[test]
fn the_entries_and_format_19_of_snapshots_are_pinned() {
    let commands = [login(), announcement("web")];
    assert!(commands.iter().all(|command| command.level() == 18));
    let store = store_with(commands.clone());
    let snapshot = Vec::from_iter(store.chunks().flatten());
    let entries = commands.map(|command| hex(&Entry { time_ms: 1, id: 2, command }.encode()));
    let lines = Vec::from_iter(entries.into_iter().chain([hex(&snapshot)]));
    assert_eq!(lines, Vec::from_iter(include_str!("../stored/holders.19.hex").lines()));

    let mut restore = Restore::new();
    restore.feed(&snapshot).unwrap();
    assert!(snapshot[8] == 19 && restore.finish().unwrap() == store);
}
