//! The restore of a cluster's own backup at feature level 17.

use bytes::Bytes;
use lictor_catalog::model::{Behavior, CheckDefinition, PreparedQuery, SEMAPHORE_FLAGS, Session};
use lictor_catalog::{
    Check, Command, Deregister, Entry, Index, KvCommand, Node, Outcome, PreparedCommand, Register, Restore,
    RestoreCommand, Service, SessionCommand, Status, Store,
};
use uuid::Uuid;

pub(crate) struct Server(pub(crate) Store);

impl Server {
    pub(crate) fn new() -> Self {
        let mut server = Self(Store::default());
        server.apply(Command::FeatureLevel(17));
        server.register("agent", "web", Check::serf_health(&"agent".into(), Status::Passing));
        server
    }

    pub(crate) fn apply(&mut self, command: Command) {
        let index = self.0.index().0 + 1;
        let outcome = self.0.apply(Index(index), &Entry { time_ms: index, id: 0, command }).outcome;
        assert!(!matches!(outcome, Outcome::Refused(_) | Outcome::Matched(false)), "{outcome:?}");
    }

    pub(crate) fn register(&mut self, node: &str, service: &str, check: Check) {
        let node = Node { name: node.into(), ..Node::default() };
        let service = Some(Service { id: service.into(), name: service.into(), ..Service::default() });
        self.apply(Command::Register(Box::new(Register {
            node,
            service,
            checks: vec![check],
            skip_node_update: false,
        })));
    }

    pub(crate) fn open(&mut self, id: u128, node: &str, behavior: Behavior, checks: &[&str]) {
        let node_checks = checks.iter().map(|&check| check.into()).collect();
        let session =
            Session { id: Uuid::from_u128(id), node: node.into(), behavior, node_checks, ..Session::default() };
        self.apply(Command::Session(SessionCommand::Create(Box::new(session))));
    }

    pub(crate) fn close(&mut self, id: u128) {
        self.apply(Command::Session(SessionCommand::Destroy(Uuid::from_u128(id))));
    }

    pub(crate) fn lock(&mut self, key: &str, value: &'static str, session: u128) {
        let session = Uuid::from_u128(session);
        self.apply(Command::Kv(KvCommand::Acquire { key: key.to_owned(), value: value.into(), flags: 0, session }));
    }

    pub(crate) fn set(&mut self, key: &str, value: &'static str, flags: u64) {
        self.apply(Command::Kv(KvCommand::Set { key: key.to_owned(), value: value.into(), flags }));
    }

    /// Its value, its holder and its lock index.
    pub(crate) fn key(&self, key: &str) -> Option<(&str, Option<u128>, u64)> {
        let entry = self.0.key(key)?.entry();
        Some((str::from_utf8(entry.value).expect("text"), entry.session.map(|id| id.as_u128()), entry.lock_index))
    }

    pub(crate) fn instances(&self) -> Vec<String> {
        self.0.services().map(|instance| format!("{}/{}", instance.node, instance.id)).collect()
    }

    fn restore(&mut self, backup: &Store) {
        let rows = backup.to_backup().tables().map(Bytes::from).collect();
        let commit = RestoreCommand::CommitData { id: 1, count: 1 };
        for step in
            [RestoreCommand::Begin { id: 1 }, RestoreCommand::Stage { id: 1, number: 0, rows }, commit.clone(), commit]
        {
            self.apply(Command::Restore(step));
        }

        let snapshot = Vec::from_iter(self.0.chunks().flatten());
        assert!(Restore::whole(&snapshot).expect("sound") == self.0, "the derived indexes fit the rows");
    }
}

pub(crate) fn check(id: &str, status: Status) -> Check {
    Check { id: id.into(), status, ..Check::default() }
}

#[test]
fn locks_stay_with_todays_holders() {
    let mut server = Server::new();
    for (id, behavior) in
        [(1, Behavior::Release), (2, Behavior::Delete), (3, Behavior::Release), (4, Behavior::Release)]
    {
        server.open(id, "agent", behavior, &[]);
    }
    for (key, session) in [("passed", 1), ("released", 1), ("ephemeral", 2), ("same", 3)] {
        server.lock(key, "saved", session);
    }
    server.set("plain", "saved", 0);
    server.set("semaphore", "saved", SEMAPHORE_FLAGS);
    let backup = server.0.clone();

    server.close(1);
    server.close(2);
    for (key, session) in [("passed", 3), ("same", 3), ("new", 3), ("released", 4), ("plain", 4)] {
        server.lock(key, "today", session);
    }
    server.close(4);
    server.set("semaphore", "today", SEMAPHORE_FLAGS);
    server.set("later", "today", 0);
    server.restore(&backup);

    for (key, expected) in [
        ("passed", Some(("today", Some(3), 2))),
        ("new", Some(("today", Some(3), 1))),
        ("same", Some(("saved", Some(3), 1))),
        ("released", Some(("saved", None, 2))),
        ("plain", Some(("saved", None, 1))),
        ("semaphore", Some(("today", None, 0))),
        ("ephemeral", None),
        ("later", None),
    ] {
        assert_eq!(server.key(key), expected, "{key}");
    }
    assert_eq!(server.0.sizes().sessions, 1);
}

#[test]
fn agents_stay_and_external_nodes_are_the_backups() {
    let monitored = |status| {
        let definition = CheckDefinition { tcp: "10.0.0.1:1".to_owned(), ..CheckDefinition::default() };
        Check { definition: Some(definition.into()), ..check("monitored", status) }
    };
    let agent = |name: &str| Check::serf_health(&name.into(), Status::Passing);
    let mut server = Server::new();
    server.register("gone", "web", agent("gone"));
    for node in ["deleted", "changed", "converted"] {
        server.register(node, "db", check("manual", Status::Passing));
    }
    server.register("changed", "db", monitored(Status::Passing));
    let backup = server.0.clone();

    for node in ["gone", "deleted", "converted"] {
        server.apply(Command::Deregister(Deregister::Node(node.into())));
    }
    server.register("converted", "web", agent("converted"));
    server.register("changed", "later", check("manual", Status::Critical));
    server.register("changed", "db", monitored(Status::Critical));
    for node in ["added", "locking"] {
        server.register(node, "db", check("manual", Status::Passing));
    }
    server.open(1, "locking", Behavior::Release, &["manual"]);
    server.restore(&backup);

    assert_eq!(server.instances(), ["agent/web", "changed/db", "converted/web", "deleted/db"]);
    let status = |id| server.0.check("changed", id).map(|check| check.status);
    assert_eq!([status("manual"), status("monitored")], [Some(Status::Passing), Some(Status::Critical)]);
    assert!(server.0.session(Uuid::from_u128(1)).is_some() && server.0.node("added").is_none());
}

#[test]
fn a_query_with_a_session_lasts_as_long_as_that() {
    let create = |id, session: Option<u128>| {
        let query =
            PreparedQuery { id: Uuid::from_u128(id), session: session.map(Uuid::from_u128), ..Default::default() };
        Command::Prepared(PreparedCommand::Create(query.into()))
    };
    let mut server = Server::new();
    server.open(1, "agent", Behavior::Release, &[]);
    server.apply(create(1, Some(1)));
    server.apply(create(2, None));
    let backup = server.0.clone();

    server.close(1);
    server.open(2, "agent", Behavior::Release, &[]);
    server.apply(Command::Prepared(PreparedCommand::Delete(Uuid::from_u128(2))));
    server.apply(create(3, Some(2)));
    server.apply(create(4, None));
    server.restore(&backup);
    assert_eq!(Vec::from_iter(server.0.prepared_queries().map(|query| query.id.as_u128())), [2, 3]);
}

#[test]
fn indexes_rise_above_a_backup_that_is_ahead() {
    let mut ahead = Server::new();
    for value in ["a", "b"].repeat(20) {
        ahead.set("key", value, 0);
    }

    let mut survivor = Server::new();
    survivor.restore(&ahead.0);
    survivor.set("key", "later", 0);
    assert!(survivor.0.key("key").expect("written").entry().modify_index > ahead.0.index());
}
