//! The home of the data during a move from Consul.

use super::*;
use lictor_catalog::bridge::{BridgeCommand, MIRROR, Phase};
use lictor_catalog::model::SERF_HEALTH;
use lictor_catalog::{Check, KvCommand, RestoreCommand, Session, SessionCommand, Status};
use uuid::Uuid;

const SESSION: Uuid = Uuid::from_u128(1);

/// With the node `n`, which has this check.
fn cluster(check: &str, status: Status) -> Mesh {
    let mut cluster = Mesh::new();
    cluster.apply(Command::FeatureLevel(13));
    let node = Node { name: "n".into(), ..Node::default() };
    let checks = vec![Check { id: check.into(), status, ..Check::default() }];
    cluster.apply(Command::Register(Box::new(Register { node, checks, ..Register::default() })));
    cluster
}

fn start() -> Command {
    Command::Bridge(None, BridgeCommand::Set(Phase::Running, "credentials".to_owned().into()))
}

fn acquire(key: &str) -> Command {
    Command::Kv(KvCommand::Acquire { key: key.to_owned(), value: "".into(), flags: 0, session: SESSION })
}

fn stage(target: &mut Mesh, id: u64, backup: &Store) {
    target.apply(Command::Restore(RestoreCommand::Begin { id }));
    target.apply(Command::Restore(RestoreCommand::Stage {
        id,
        number: 0,
        rows: backup.tables().map(Into::into).collect(),
    }));
}

#[test]
fn the_formats_stay() {
    let mut lictor = cluster(SERF_HEALTH, Status::Passing);
    lictor.apply(start());
    let finish =
        Command::Bridge(Some(Index(4)), BridgeCommand::Finish { id: 1, count: 2, delayed: vec!["k".to_owned()] });
    let [start, finish] = [start(), finish].map(|command| Entry { time_ms: 1, id: 2, command }.encode().to_vec());
    let stored = [start, finish, lictor.0.chunks().flatten().collect()];
    assert!(lictor.0.without_staging().bridge().is_none(), "a backup has no bridge");
    assert!(Restore::whole(&stored[2]) == Ok(lictor.0));
    let found = stored.map(|bytes| bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>()).join(" ");
    assert_eq!(found, include_str!("../../stored/bridge.12.hex").trim());
}

#[test]
fn the_home_changes_with_the_import_and_with_nothing_else() {
    let mut consul = cluster(MIRROR, Status::Passing);
    let session = Session { id: SESSION, node: "n".into(), node_checks: vec![MIRROR.into()], ..Session::default() };
    consul.apply(Command::Session(SessionCommand::Create(Box::new(session))));
    (0..50).for_each(|_| _ = consul.apply(acquire("held")));
    for status in [Status::Passing, Status::Critical] {
        let mut lictor = cluster(SERF_HEALTH, status);
        let backup = lictor.0.clone();
        lictor.apply(start());
        stage(&mut lictor, 1, &backup);
        lictor.apply(Command::Restore(RestoreCommand::Commit { id: 1, count: 1 }));
        stage(&mut lictor, 2, &consul.0);
        let finish =
            |cas| Command::Bridge(cas, BridgeCommand::Finish { id: 2, count: 1, delayed: vec!["delayed".to_owned()] });
        assert_eq!(lictor.apply(finish(Some(Index(1)))), Outcome::Matched(false));
        assert_eq!(lictor.apply(acquire("free")), Outcome::Refused(Refusal::Bridged));

        assert_eq!(lictor.apply(finish(lictor.0.bridge().map(|bridge| bridge.index()))), Outcome::Matched(true));
        assert!(lictor.0.restore_index() > consul.0.index() && lictor.0.check("n", MIRROR).is_none());
        assert_eq!(lictor.0.key("held").unwrap().entry().session.is_some(), status == Status::Passing);
        if status == Status::Passing {
            assert_eq!(lictor.0.session(SESSION).unwrap().node_checks, [SERF_HEALTH.into()]);
            assert_eq!(["free", "delayed"].map(|key| lictor.apply(acquire(key))), [true, false].map(Outcome::Matched));
        }
    }
}
