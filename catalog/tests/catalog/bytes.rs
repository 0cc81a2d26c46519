//! The formats on disk and on the wire: pinned by stored bytes, and read without trust.

use bytes::Bytes;
use lictor_catalog::acl::{Level, PolicyTemplate, Resource, Rule};
use lictor_catalog::command::{
    AclCommand, AclKey, AclRow, Command, Deregister, Entry, KvCommand, PreparedCommand, Register, RestoreCommand,
    SessionCommand, Unreadable,
};
use lictor_catalog::command::{CaUpdate, MeshCommand, Successor};
use lictor_catalog::mesh::{ConfigEntry, Intention, IntentionChange, Kind};
use lictor_catalog::model::{
    AclPolicy, AclRole, AuthMethod, Behavior, BindingRule, Dependency, Extension, Failover, FailoverTarget, Grants,
    Node, NodeIdentity, Rotation, Secret, Sequencer, ServerState, Service, ServiceCheck, ServiceIdentity, ServicePort,
    ServiceQuery, Session, Signing, Status, Template, TemplatedPolicy, Token, TokenSpelling, Ttl,
};
use lictor_catalog::replication::{Intermediate, ReplicationCommand, Roots, SharedChange, SharedVersion};
use lictor_catalog::{
    AllowAll, Authority, Autopilot, Check, Coordinate, Damaged, Index, NodeCoordinate, PreparedQuery, Query, Restore,
    Rows, Scope, Store, Txn, TxnLook, TxnOp, TxnPut,
};
use proptest::prelude::*;
use std::sync::Arc;
use std::time::Duration;
use uuid::Uuid;

/// Every table has a row, and a few fields beside the plain ones are set.
fn sample() -> Vec<Entry> {
    let register = Register {
        node: Node {
            id: Some(Uuid::from_u128(0x1234)),
            name: "Alpha".into(),
            address: "10.0.0.1".to_owned(),
            meta: [("zone".to_owned(), "x".to_owned())].into(),
            ..Node::default()
        },
        skip_node_update: false,
        service: Some(Service {
            id: "web-1".into(),
            name: "web".into(),
            tags: vec!["v1".to_owned()],
            port: 8080,
            ..Service::default()
        }),
        checks: vec![Check {
            id: "c".into(),
            name: "C".to_owned(),
            status: Status::Warning,
            service_id: "web-1".into(),
            interval: Duration::from_millis(1500),
            definition: Some(Box::default()),
            ..Check::default()
        }],
    };
    let set =
        |key: &str| Command::Kv(KvCommand::Set { key: key.to_owned(), value: Bytes::from_static(b"value"), flags: 42 });
    let create = |id| {
        Command::Session(SessionCommand::Create(Box::new(Session {
            id: Uuid::from_u128(id),
            name: "lock".to_owned(),
            node: "alpha".into(),
            service_checks: vec![ServiceCheck { id: "c".into(), namespace: "n".to_owned() }],
            lock_delay: Duration::from_secs(15),
            behavior: Behavior::Delete,
            ttl: Ttl { span: Duration::from_secs(90), text: "90s".to_owned() },
            ..Session::default()
        })))
    };
    let lock = |key: &str, id| {
        let value = Bytes::from_static(b"held");
        let session = Uuid::from_u128(id);
        Command::Kv(KvCommand::Acquire { key: key.to_owned(), value, flags: 1, session })
    };
    let prepared = |id, session| {
        let failover = Failover {
            nearest: 2,
            datacenters: vec!["dc2".to_owned()],
            targets: vec![FailoverTarget { peer: "p".to_owned(), datacenter: String::new() }],
        };
        let service = ServiceQuery {
            service: "${name.suffix}".to_owned(),
            failover,
            ignore_checks: vec!["c".to_owned()],
            near: "_agent".to_owned(),
            tags: vec!["!v1".to_owned()],
            node_meta: [("zone".to_owned(), "x".to_owned())].into(),
            ..ServiceQuery::default()
        };
        Box::new(PreparedQuery {
            id: Uuid::from_u128(id),
            name: format!("geo-{id}"),
            session,
            token: "t".to_owned(),
            template: Template { prefix_match: true, regexp: ".".to_owned(), remove_empty_tags: true },
            service,
            dns_ttl: Ttl { span: Duration::from_secs(10), text: "10s".to_owned() },
            ..PreparedQuery::default()
        })
    };
    let commands = [
        Command::FeatureLevel(1),
        Command::Register(Box::new(register)),
        set("a"),
        set("b"),
        Command::Coordinate(NodeCoordinate { node: "alpha".into(), coordinate: place(0.25) }),
        Command::Kv(KvCommand::Delete { key: "b".to_owned() }),
        create(1),
        create(2),
        lock("c", 1),
        lock("d", 2),
        Command::Fenced(Box::new(Sequencer { key: "d".to_owned(), lock_index: 1, session: Uuid::from_u128(2) }), {
            KvCommand::Delete { key: "b".to_owned() }
        }),
        Command::Prepared(PreparedCommand::Create(prepared(1, None))),
        Command::Prepared(PreparedCommand::Create(prepared(2, Some(Uuid::from_u128(2))))),
        Command::Prepared(PreparedCommand::Update(prepared(1, Some(Uuid::from_u128(1))))),
        Command::Prepared(PreparedCommand::Delete(Uuid::from_u128(2))),
        Command::Session(SessionCommand::Renew(Uuid::from_u128(1))),
        Command::Session(SessionCommand::Expire { id: Uuid::from_u128(1), renewed_ms: 1 }),
        Command::Session(SessionCommand::Destroy(Uuid::from_u128(2))),
        Command::Txn(Txn {
            fence: None,
            ops: vec![
                TxnOp::Look(TxnLook::KeyOrEmpty("a".to_owned())),
                TxnOp::Kv(KvCommand::Cas { key: "a".to_owned(), value: Bytes::new(), flags: 1, index: Index(3) }),
                TxnOp::Put(TxnPut::Node(Box::new(Node { name: "beta".into(), ..Node::default() })), Some(Index(0))),
                TxnOp::Remove(Deregister::Node("beta".into()), None),
            ],
        }),
        Command::Kv(KvCommand::Sequence { prefix: "q".to_owned(), value: Bytes::new(), flags: 0, session: None }),
        Command::Autopilot {
            settings: Box::new(Autopilot {
                min_quorum: 3,
                redundancy_zone_tag: "z".to_owned(),
                ..Autopilot::default()
            }),
            cas: Some(Index(0)),
        },
        Command::Restore(RestoreCommand::Begin { id: 5 }),
        Command::Restore(RestoreCommand::Stage {
            id: 5,
            number: 0,
            rows: Store::default().tables().map(Bytes::from).collect(),
        }),
        Command::Authority(Box::new(Authority {
            trust_domain: Uuid::from_u128(9),
            id: Bytes::from_static(b"id"),
            key_id: Bytes::from_static(b"key id"),
            serial: 1,
            not_before: 2,
            not_after: 3,
            certificate: Bytes::from_static(b"certificate"),
            key: Bytes::from_static(b"key"),
            ..Authority::default()
        })),
        Command::Signing(Box::new(Signing {
            leaf_life: Duration::from_secs(3600),
            state: [("a".to_owned(), "b".to_owned())].into(),
            ..Signing::default()
        })),
    ];
    commands.into_iter().enumerate().map(|(at, command)| Entry { time_ms: 1000 + at as u64, id: 7, command }).collect()
}

fn place(height: f64) -> Coordinate {
    Coordinate::try_from(([0.5, -0.125, 0.0, 0.0, 0.0, 0.0, 0.0, 1e-6], height, 1.5, -0.001)).expect("finite")
}

fn sample_store() -> Store {
    store_of(&sample())
}

fn large_store() -> Store {
    let mut store = Store::default();
    for at in 0..3000u64 {
        let command = KvCommand::Set { key: format!("key/{at}"), value: vec![at as u8; 100].into(), flags: at };
        store.apply(Index(at + 1), &Entry { time_ms: at, id: at, command: Command::Kv(command) });
    }
    store
}

fn restore(bytes: &[u8], piece: usize) -> Result<Store, Damaged> {
    let mut restore = Restore::new();
    for piece in bytes.chunks(piece) {
        restore.feed(piece)?;
    }
    restore.finish()
}

fn encoded(store: &Store) -> Vec<u8> {
    store.chunks().flatten().collect()
}

pub(crate) fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

fn unhex(text: &str) -> Vec<u8> {
    let digits: Vec<_> = text.bytes().filter(u8::is_ascii_hexdigit).collect();
    let pair = |pair: &[u8]| u8::from_str_radix(std::str::from_utf8(pair).expect("ASCII"), 16).expect("two digits");
    digits.chunks(2).map(pair).collect()
}

/// What feature level 2 adds.
fn sample_2() -> Vec<Entry> {
    let port = |name: &str, port, default| ServicePort { name: name.to_owned(), port, default };
    let ports = vec![port("http", 8080, true), port("metrics", 9090, false)];
    let checked = |status, output: &str| {
        Command::Register(Box::new(Register {
            node: Node { name: "alpha".into(), ..Node::default() },
            skip_node_update: false,
            service: Some(Service {
                id: "web".into(),
                name: "web".into(),
                port: 8080,
                extension: Extension { locality: None, ports: ports.clone() },
                ..Service::default()
            }),
            checks: vec![Check { id: "c".into(), status, output: output.to_owned(), ..Check::default() }],
        }))
    };
    let commands = [
        Command::FeatureLevel(2),
        Command::Clock(1_700_000_000_000),
        checked(Status::Critical, ""),
        checked(Status::Passing, "fine"),
        checked(Status::Passing, "still fine"),
        checked(Status::Critical, &"long ".repeat(100)),
    ];
    commands.into_iter().enumerate().map(|(at, command)| Entry { time_ms: 1000 + at as u64, id: 7, command }).collect()
}

/// What feature level 3 adds.
fn sample_3() -> Vec<Entry> {
    let id = Uuid::from_u128;
    let grants = Grants {
        policies: vec![id(100)],
        roles: vec![id(200)],
        services: vec![ServiceIdentity { service: "web".to_owned(), datacenters: vec!["dc1".to_owned()] }],
        nodes: vec![NodeIdentity { node: "n1".to_owned(), datacenter: "dc1".to_owned() }],
        templates: vec![TemplatedPolicy {
            template: PolicyTemplate::NomadClient,
            name: String::new(),
            datacenters: Vec::new(),
        }],
    };
    let token = |accessor, secret: &str| Token {
        accessor: id(accessor),
        secret: Secret::from(secret.to_owned()),
        digest: [accessor as u8; 32],
        description: "d".to_owned(),
        grants: grants.clone(),
        local: true,
        method: "lab".to_owned(),
        created_ms: 1_700_000_000_000,
        expires_ms: Some(1_800_000_000_000),
        ..Token::default()
    };
    let policy = AclPolicy {
        id: id(100),
        name: "web".to_owned(),
        text: "service \"web\" { policy = \"write\" }".to_owned(),
        rules: vec![Rule::exact(Resource::Service, "web", Level::Write), Rule::every(Resource::Key, Level::Deny)],
        datacenters: vec!["dc1".to_owned()],
        ..AclPolicy::default()
    };
    let role = AclRole { id: id(200), name: "ops".to_owned(), ..AclRole::default() };
    let method = AuthMethod {
        name: "lab".to_owned(),
        kind: "jwt".to_owned(),
        max_token_ttl: Duration::from_secs(3600),
        locality: "global".to_owned(),
        config: "{}".to_owned(),
        ..AuthMethod::default()
    };
    let binding = BindingRule {
        id: id(300),
        method: "lab".to_owned(),
        selector: "value.team == red".to_owned(),
        kind: "service".to_owned(),
        name: "${value.name}".to_owned(),
        variable: Some("x".to_owned()),
        ..BindingRule::default()
    };
    let commands = [
        Command::FeatureLevel(3),
        Command::Acl(AclCommand::Found { anonymous: [9; 32], now_ms: 1_700_000_000_000 }),
        Command::Acl(AclCommand::Create(AclRow::Method(Arc::new(method)))),
        Command::Acl(AclCommand::Bootstrap { token: Arc::new(token(1, "first")), reset: None }),
        Command::Acl(AclCommand::Create(AclRow::Policy(Arc::new(policy)))),
        Command::Acl(AclCommand::Create(AclRow::Role(Arc::new(role.clone())))),
        Command::Acl(AclCommand::Update(AclRow::Role(Arc::new(AclRole { grants: grants.clone(), ..role })))),
        Command::Acl(AclCommand::Create(AclRow::Token(Arc::new(token(3, "second"))))),
        Command::Acl(AclCommand::Create(AclRow::Token(Arc::new(token(4, "third"))))),
        Command::Acl(AclCommand::Delete(AclKey::Token(id(4)))),
        Command::Acl(AclCommand::Create(AclRow::Binding(Arc::new(binding)))),
    ];
    commands.into_iter().enumerate().map(|(at, command)| Entry { time_ms: 1000 + at as u64, id: 7, command }).collect()
}

fn store_of(entries: &[Entry]) -> Store {
    let mut store = Store::default();
    for (at, entry) in entries.iter().enumerate() {
        store.apply(Index(at as u64 + 1), entry);
    }
    store
}

/// Logs and snapshots outlive releases. Should one of these fail, the format has changed: give it a new number and read
/// both, rather than changing the stored bytes.
#[test]
fn format_1_of_entries_is_pinned() {
    let stored: Vec<_> = include_str!("../stored/entries.1.hex").lines().map(unhex).collect();
    let written: Vec<_> = sample().iter().map(Entry::encode).collect();
    assert_eq!(written.iter().map(|b| hex(b)).collect::<Vec<_>>(), stored.iter().map(|b| hex(b)).collect::<Vec<_>>());
    let read: Vec<_> = stored.iter().map(|bytes| Entry::decode(bytes).expect("stored by an earlier release")).collect();
    assert_eq!(read, sample());
}

#[test]
fn format_1_of_snapshots_is_pinned() {
    let stored = unhex(include_str!("../stored/snapshot.1.hex"));
    assert_eq!(hex(&encoded(&sample_store())), hex(&stored));
    assert!(restore(&stored, 7).expect("stored by an earlier release") == sample_store());
}

/// What feature level 4 adds: every kind of event, and a dependency.
fn sample_4() -> Vec<Entry> {
    let checked = |status, tags: &[&str]| {
        Command::Register(Box::new(Register {
            node: Node { name: "alpha".into(), ..Node::default() },
            service: Some(Service {
                id: "web-1".into(),
                name: "web".into(),
                tags: tags.iter().map(|tag| (*tag).to_owned()).collect(),
                ..Service::default()
            }),
            checks: vec![Check {
                id: "c".into(),
                name: "C".to_owned(),
                status,
                output: "why".to_owned(),
                service_id: "web-1".into(),
                ..Check::default()
            }],
            ..Register::default()
        }))
    };
    let server = |state| Command::Server { node: "alpha".into(), state };
    let commands = [
        Command::FeatureLevel(4),
        Command::Clock(1_700_000_000_000),
        checked(Status::Passing, &[]),
        checked(Status::Critical, &["v2"]),
        Command::Kv(KvCommand::Set { key: "a".to_owned(), value: Bytes::from_static(b"1"), flags: 0 }),
        Command::Kv(KvCommand::Delete { key: "a".to_owned() }),
        server(ServerState::Leads),
        server(ServerState::Silent),
        server(ServerState::Trails { entries: 412 }),
        server(ServerState::Follows),
        Command::Depend { node: "alpha".into(), on: vec![Dependency { by: "web-1".into(), service: "db".into() }] },
    ];
    commands.into_iter().enumerate().map(|(at, command)| Entry { time_ms: 1000 + at as u64, id: 7, command }).collect()
}

#[test]
fn feature_level_2_is_pinned() {
    let stored: Vec<_> = include_str!("../stored/entries.2.hex").lines().map(unhex).collect();
    let written: Vec<_> = sample_2().iter().map(|entry| entry.encode().to_vec()).collect();
    assert_eq!(written.iter().map(|b| hex(b)).collect::<Vec<_>>(), stored.iter().map(|b| hex(b)).collect::<Vec<_>>());
    let stored = unhex(include_str!("../stored/snapshot.2.hex"));
    let store = store_of(&sample_2());
    assert_eq!(hex(&encoded(&store)), hex(&stored));
    assert!(restore(&stored, 7).expect("stored by an earlier release") == store);
    assert_eq!(stored[8], 2, "releases that cannot read it say so");
}

#[test]
fn feature_level_3_is_pinned() {
    let stored: Vec<_> = include_str!("../stored/entries.3.hex").lines().map(unhex).collect();
    let written: Vec<_> = sample_3().iter().map(|entry| entry.encode().to_vec()).collect();
    assert_eq!(written.iter().map(|b| hex(b)).collect::<Vec<_>>(), stored.iter().map(|b| hex(b)).collect::<Vec<_>>());
    let stored = unhex(include_str!("../stored/snapshot.3.hex"));
    let store = store_of(&sample_3());
    assert_eq!(hex(&encoded(&store)), hex(&stored));
    assert!(restore(&stored, 7).expect("stored by an earlier release") == store);
    assert_eq!(stored[8], 3, "releases that cannot read it say so");
}

#[test]
fn feature_level_4_is_pinned() {
    let stored: Vec<_> = include_str!("../stored/entries.4.hex").lines().map(unhex).collect();
    let written: Vec<_> = sample_4().iter().map(|entry| entry.encode().to_vec()).collect();
    assert_eq!(written.iter().map(|b| hex(b)).collect::<Vec<_>>(), stored.iter().map(|b| hex(b)).collect::<Vec<_>>());
    let stored = unhex(include_str!("../stored/snapshot.4.hex"));
    let store = store_of(&sample_4());
    assert_eq!(hex(&encoded(&store)), hex(&stored));
    assert!(restore(&stored, 7).expect("stored by an earlier release") == store);
    assert_eq!(stored[8], 4, "releases that cannot read it say so");
}

#[test]
fn feature_level_5_is_pinned() {
    let drain =
        Command::Drain { node: "alpha".into(), service_id: "web-1".into(), reason: "r".to_owned(), min_available: 2 };
    let entry = Entry { time_ms: 2000, id: 7, command: drain };
    let stored = unhex("01d00f071105616c706861057765622d31017202");
    assert_eq!(hex(&entry.encode()), hex(&stored));
    assert_eq!((Entry::decode(&stored), entry.command.level()), (Ok(entry.clone()), 5));
    let level = Entry { time_ms: 2000, id: 0, command: Command::FeatureLevel(5) };
    let store = store_of(&[sample_4(), vec![level, entry]].concat());
    assert!(store.check("alpha", "_service_maintenance:web-1").is_some());
    assert_eq!(encoded(&store)[8], 4, "it adds no table");
}

#[test]
fn feature_level_6_is_pinned() {
    let token = Token { accessor: Uuid::from_u128(0xa), ..Token::default() };
    let spelling = TokenSpelling { accessor: "A".to_owned(), creation: "C".to_owned(), expiry: "E".to_owned() };
    let command = Command::Acl(AclCommand::Create(AclRow::spelled(token, spelling)));
    let entry = Entry { time_ms: 2000, id: 7, command };
    let stored = unhex(include_str!("../stored/entries.6.hex"));
    assert_eq!(hex(&entry.encode()), hex(&stored));
    assert_eq!((Entry::decode(&stored), entry.command.level()), (Ok(entry.clone()), 6));
    let store = store_of(&[Entry { time_ms: 2000, id: 0, command: Command::FeatureLevel(6) }, entry]);
    let stored = unhex(include_str!("../stored/snapshot.5.hex"));
    assert_eq!(hex(&encoded(&store)), hex(&stored));
    assert!(stored[8] == 5 && restore(&stored, 7).expect("sound") == store);
}

#[test]
fn feature_level_8_is_pinned() {
    use lictor_catalog::model::{Condition, ConditionKind};
    let conditions = vec![Condition::new(ConditionKind::DiskLow, "d")];
    let entry = Entry { time_ms: 2000, id: 7, command: Command::Conditions { node: "alpha".into(), conditions } };
    let stored = unhex("01d00f071205616c70686101086469736b2d6c6f77010164");
    assert_eq!(hex(&entry.encode()), hex(&stored));
    assert_eq!((Entry::decode(&stored), entry.command.level()), (Ok(entry.clone()), 8));
    let level = Entry { time_ms: 2000, id: 0, command: Command::FeatureLevel(8) };
    let store = store_of(&[sample_4(), vec![level, entry]].concat());
    let stored = unhex(include_str!("../stored/snapshot.6.hex"));
    assert_eq!(hex(&encoded(&store)), hex(&stored));
    assert!(stored[8] == 6 && restore(&stored, 7).expect("sound") == store);
}

/// What feature level 9 adds: each command of the mesh.
fn sample_9() -> Vec<Entry> {
    let put = |text: &str, cas| {
        let entry = ConfigEntry::decode(&serde_json::from_str(text).expect("JSON")).expect("an entry");
        MeshCommand::Put { entry: Arc::new(entry), cas }
    };
    let intention = |id: u128, source: &str| {
        Box::new(Intention {
            id: Uuid::from_u128(id).to_string(),
            source_name: source.to_owned(),
            destination_name: "db".to_owned(),
            action: "deny".to_owned(),
            ..Intention::default()
        })
    };
    let root = |id| Authority { id: Bytes::from_static(id), key: Bytes::from_static(b"key"), ..Authority::default() };
    let successor = Successor {
        predecessor: Bytes::from_static(b"old"),
        root: root(b"new"),
        cross_signed: Bytes::from_static(b"cross"),
        trust_predecessor_until_ms: 9,
    };
    let update =
        CaUpdate { signing: Signing::default(), config: "{}".to_owned(), forced: true, successor: Some(successor) };
    let mesh = [
        put(r#"{"Kind": "service-defaults", "Name": "Web", "Protocol": "http"}"#, Some(Index(0))),
        put(r#"{"Kind": "service-resolver", "Name": "gone"}"#, None),
        MeshCommand::Delete { kind: Kind::ServiceResolver, name: "gone".to_owned(), cas: Some(Index(4)) },
        MeshCommand::Intention(IntentionChange::Create(intention(1, "a"))),
        MeshCommand::Intention(IntentionChange::Update(intention(1, "b"))),
        MeshCommand::Intention(IntentionChange::DeleteById(Uuid::from_u128(1).to_string())),
        MeshCommand::Intention(IntentionChange::Put(intention(0, "c"))),
        MeshCommand::Intention(IntentionChange::Delete { source: "a".to_owned(), destination: "db".to_owned() }),
        MeshCommand::ConfigureCa(Box::new(update)),
        MeshCommand::PruneRoots { now_ms: 8 },
    ];
    let first = [Command::FeatureLevel(9), Command::Authority(Box::new(root(b"old")))];
    first.into_iter().chain(mesh.map(Command::Mesh)).map(|command| Entry { time_ms: 2000, id: 7, command }).collect()
}

#[test]
fn feature_level_9_is_pinned() {
    let stored: Vec<_> = include_str!("../stored/entries.9.hex").lines().map(unhex).collect();
    let read: Vec<_> = stored.iter().map(|bytes| Entry::decode(bytes).expect("stored earlier")).collect();
    assert_eq!(read, sample_9());
    assert!(read[2..].iter().all(|entry| entry.command.level() == 9));
    let stored = unhex(include_str!("../stored/snapshot.7.hex"));
    let store = store_of(&read);
    assert_eq!(hex(&encoded(&store)), hex(&stored));
    assert!(stored[8] == 7 && restore(&stored, 7).expect("sound") == store);
    assert_eq!(
        (store.config_entries().intentions().len(), store.rotation().expect("configured").retired.len()),
        (1, 1)
    );
    assert!(encoded(&store_of(&read[..2]))[8] < 7, "a cluster without a mesh can go back to an earlier release");
}

/// What feature level 10 adds: each step of replication.
fn sample_10() -> Vec<Entry> {
    let version = SharedVersion { cluster: Uuid::from_u128(5), restore: Some(2), index: Index(40) };
    let entry = serde_json::json!({"Kind": "service-defaults", "Name": "web", "Protocol": "http"});
    let policy = AclPolicy { id: Uuid::from_u128(9), name: "copied".to_owned(), ..AclPolicy::default() };
    let changes = vec![
        SharedChange::DeleteAcl(AclKey::Role(Uuid::from_u128(8))),
        SharedChange::PutAcl(AclRow::Policy(Arc::new(policy))),
        SharedChange::DeleteEntry(Kind::ServiceResolver, "gone".to_owned()),
        SharedChange::PutEntry(Arc::new(ConfigEntry::decode(&entry).expect("an entry"))),
    ];
    let ca = |id, key| Authority { id: Bytes::from_static(id), key: Bytes::from_static(key), ..Authority::default() };
    let roots = Box::new(Roots { active: ca(b"root", b""), rotation: Rotation::default() });
    let intermediate = Intermediate { root: Bytes::from_static(b"root"), authority: Arc::new(ca(b"dc2", b"key")) };
    let steps = [
        ReplicationCommand::Start { source: "dc0".to_owned(), cas: Some(Index(0)) },
        ReplicationCommand::Stop,
        ReplicationCommand::Start { source: "dc1".to_owned(), cas: None },
        ReplicationCommand::Apply { restore: None, base: None, version: Some(version), changes },
        ReplicationCommand::Ca { roots, intermediate: Some(intermediate) },
    ];
    let commands = [Command::FeatureLevel(10)].into_iter().chain(steps.map(Command::Replication));
    commands.map(|command| Entry { time_ms: 2000, id: 7, command }).collect()
}

#[test]
fn feature_level_10_is_pinned() {
    let stored: Vec<_> = include_str!("../stored/entries.10.hex").lines().map(unhex).collect();
    let read: Vec<_> = stored.iter().map(|bytes| Entry::decode(bytes).expect("stored earlier")).collect();
    assert_eq!(read, sample_10());
    assert!(read[1..].iter().all(|entry| entry.command.level() == 10));
    let stored = unhex(include_str!("../stored/snapshot.8.hex"));
    let store = store_of(&read);
    assert_eq!(hex(&encoded(&store)), hex(&stored));
    assert!(stored[8] == 8 && restore(&stored, 7).expect("sound") == store);
    assert_eq!(&*store.signer().expect("an intermediate").id, b"dc2");
    assert!(encoded(&store_of(&read[..1]))[8] < 8, "a datacenter that is no secondary keeps its format");
}

#[test]
fn the_scopes_of_the_mesh_are_pinned() {
    let scopes = [Scope::Connect, Scope::Ingress, Scope::Virtual].map(|scope| scope("db".to_owned()));
    for (scope, stored) in scopes.into_iter().zip(["05026462", "06026462", "07026462"].map(unhex)) {
        assert_eq!(postcard::to_vec(&scope).expect("a plain value"), stored);
        assert_eq!(postcard::from_bytes(&stored), Ok(scope));
    }
}

#[test]
fn a_part_has_the_oldest_format_that_fits() {
    let store = store_of(&sample_4());
    assert_eq!(encoded(&store.part(&Scope::Service("web".to_owned())))[8], 1, "the journal is no part of it");
}

#[test]
fn the_last_changes_of_a_check_are_kept_from_feature_level_2_on() {
    let entries = sample_2();
    let history = |store: &Store| {
        let query = Query::History { node: "Alpha".to_owned(), check: "C".to_owned() };
        match query.run(store, &AllowAll).1 {
            Rows::Transitions(Some(transitions)) => transitions,
            other => panic!("{other:?}"),
        }
    };
    let kept = history(&store_of(&entries));
    let told: Vec<_> = kept.iter().map(|change| (change.unix_ms, change.status, change.output.len())).collect();
    let first = 1_700_000_001_002;
    assert_eq!(
        told,
        [(first, Status::Critical, 0), (first + 1, Status::Passing, 4), (first + 3, Status::Critical, 256)],
        "an output alone is no change"
    );
    assert_eq!(history(&store_of(&entries[2..])), [], "level 1 keeps none");
    let again: Vec<Entry> = entries[..2].iter().chain(entries[2..4].iter().cycle().take(200)).cloned().collect();
    assert_eq!(history(&store_of(&again)).len(), 50);
    let mut gone = entries.clone();
    gone.push(Entry {
        time_ms: 9000,
        id: 0,
        command: Command::Deregister(Deregister::Check("alpha".into(), "c".into())),
    });
    assert!(encoded(&store_of(&gone)).len() < encoded(&store_of(&entries)).len() - 256, "it goes with its check");
}

#[test]
fn snapshots_come_in_any_pieces() {
    let store = large_store();
    let bytes = encoded(&store);
    assert!(store.chunks().count() > 6, "several frames to a table");
    assert!(store.chunks().all(|chunk| chunk.len() < 70 * 1024));
    for piece in [1, 13, 4096, 65_537, bytes.len()] {
        assert!(restore(&bytes, piece).expect("sound") == store, "in pieces of {piece}");
    }
    assert!(restore(&encoded(&Store::default()), 5).expect("sound") == Store::default());
}

#[test]
fn damage_is_named() {
    let bytes = encoded(&sample_store());
    for cut in 0..bytes.len() {
        assert_eq!(restore(&bytes[..cut], 64).err(), Some(Damaged::Truncated), "cut at {cut}");
    }
    for at in 0..bytes.len() {
        for bit in [0, 7] {
            let mut bytes = bytes.clone();
            bytes[at] ^= 1 << bit;
            let damaged = restore(&bytes, 64).expect_err("one bit is wrong");
            let expected = match at {
                0..8 => damaged == Damaged::Magic,
                8..12 => matches!(damaged, Damaged::Format(_)),
                _ => damaged == Damaged::Checksum,
            };
            assert!(expected, "byte {at}: {damaged:?}");
        }
    }
    let trailing = [&*bytes, &[0]].concat();
    assert_eq!(restore(&trailing, 64).err(), Some(Damaged::Trailing));
    let mut poisoned = Restore::new();
    assert_eq!(poisoned.feed(&trailing), Err(Damaged::Trailing));
    assert_eq!(poisoned.feed(&bytes), Err(Damaged::Trailing), "damage stays");
    assert_eq!(poisoned.finish().err(), Some(Damaged::Trailing));

    // Whole frames left out, doubled or exchanged have sound checksums of their own.
    let chunks: Vec<_> = sample_store().chunks().collect();
    for at in 1..chunks.len() - 1 {
        let mut missing = chunks.clone();
        missing.remove(at);
        let mut double = chunks.clone();
        double.insert(at, chunks[at].clone());
        let mut swapped = chunks.clone();
        swapped.swap(at, at + 1);
        for chunks in [missing, double, swapped] {
            let damaged = restore(&chunks.concat(), 64).expect_err("frames are not as written");
            assert!(matches!(damaged, Damaged::Frame | Damaged::Checksum), "{damaged:?}");
        }
    }
}

#[test]
fn entries_say_why_they_do_not_decode() {
    let bytes = sample()[1].encode();
    assert_eq!(Entry::decode(&[]), Err(Unreadable::Empty));
    assert_eq!(Entry::decode(&[9, 1, 2]), Err(Unreadable::Format(9)));
    assert_eq!(Entry::decode(&[&*bytes, &[0]].concat()), Err(Unreadable::Damaged));
    for cut in 1..bytes.len() {
        assert_eq!(Entry::decode(&bytes[..cut]), Err(Unreadable::Damaged), "cut at {cut}");
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 512, failure_persistence: None, ..ProptestConfig::default() })]

    /// Lengths in the input are not trusted: neither a panic, nor memory beyond the size of the input.
    #[test]
    fn entries_survive_any_bytes(mut bytes in prop::collection::vec(any::<u8>(), 0..200), plain in any::<bool>()) {
        if let Some(first) = bytes.first_mut().filter(|_| plain) {
            *first = 1;
        }
        if let Ok(entry) = Entry::decode(&bytes) {
            prop_assert_eq!(Entry::decode(&entry.encode()), Ok(entry));
        }
    }

    #[test]
    fn entries_survive_damage(which in 0..sample().len(), at in any::<prop::sample::Index>(), byte in any::<u8>()) {
        let mut bytes = sample()[which].encode().to_vec();
        let at = at.index(bytes.len());
        bytes[at] = byte;
        if let Ok(entry) = Entry::decode(&bytes) {
            let mut store = Store::default();
            store.apply(Index(1), &entry);
        }
    }

    /// Rows of any bytes under sound checksums: what a broken release might write.
    #[test]
    fn restore_survives_any_rows(kinds in prop::collection::vec((0u8..33, prop::collection::vec(any::<u8>(), 0..80)), 0..6)) {
        let mut bytes = encoded(&Store::default());
        // Keep the prologue and the header's frame, then follow with made-up frames.
        let header = 12 + 12 + u32::from_le_bytes(bytes[12..16].try_into().expect("four")) as usize;
        bytes.truncate(header);
        for (kind, rows) in kinds {
            let payload = [&[kind], &*rows].concat();
            let mut head = (payload.len() as u32).to_le_bytes().to_vec();
            head.extend(crc32c::crc32c(&payload).to_le_bytes());
            head.extend(crc32c::crc32c(&head).to_le_bytes());
            bytes.extend(head);
            bytes.extend(payload);
        }
        prop_assert!(restore(&bytes, 50).is_err());
    }

    #[test]
    fn restore_survives_any_bytes(bytes in prop::collection::vec(any::<u8>(), 0..300), magic in any::<bool>()) {
        let bytes = if magic { [&b"lictorSN\x01\0\0\0"[..], &*bytes].concat() } else { bytes };
        prop_assert!(restore(&bytes, 11).is_err());
    }
}
