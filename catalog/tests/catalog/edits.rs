//! The restore of a cluster's own backup by edits, and the whole restore that keeps its locks.

use crate::merge::{Server, check};
use bytes::Bytes;
use lictor_catalog::mesh::{ConfigEntry, Kind};
use lictor_catalog::model::{Autopilot, Behavior, CheckDefinition, PreparedQuery, SEMAPHORE_FLAGS};
use lictor_catalog::store::{Edit, Folder, RestoreEdits};
use lictor_catalog::{
    Check, Command, Deregister, Entry, Index, KvCommand, MeshCommand, Node, Outcome, PreparedCommand, Refusal,
    Register, Restore, RestoreCommand, Service, Status, Store,
};
use serde_json::{Value, json};
use uuid::Uuid;

fn server() -> Server {
    let mut server = Server::new();
    server.apply(Command::FeatureLevel(18));
    server
}

/// The commands of a restore with these edits, which are planned from `base`.
fn steps(base: &Store, edits: Vec<Edit>) -> [Command; 2] {
    let id = base.index().0;
    let commit = RestoreCommand::CommitEdits { id, count: 1, base: base.highest_index() };
    [RestoreCommand::StageEdits { id, number: 0, edits }, commit].map(Command::Restore)
}

impl Server {
    /// Goes on from a snapshot, as after a restart.
    fn reload(&mut self) {
        let loaded = Restore::whole(&Vec::from_iter(self.0.chunks().flatten())).expect("sound");
        assert!(loaded == self.0, "the derived indexes fit the rows");
        self.0 = loaded;
    }

    /// Applies each step twice, as after a lost response. Returns the number of entries after the commit.
    fn run(&mut self, steps: [Command; 2]) -> usize {
        for step in steps {
            self.apply(step.clone());
            self.reload();
            self.apply(step);
        }
        let mut count = 0;
        while let Some(command) = self.0.restore_continuation() {
            self.reload();
            self.apply(command);
            count += 1;
        }
        self.reload();
        count
    }

    /// Also checks the preview. Returns the plan without its edits.
    fn restore_edits(&mut self, backup: &Store, folder: Option<&Folder>) -> RestoreEdits {
        let mut plan = self.0.restore_edits(backup, folder);
        let preview = self.0.with_edits(&plan.edits);
        self.run(steps(&self.0, std::mem::take(&mut plan.edits)));
        assert_eq!(self.0.count_changes(&preview, ""), []);
        plan
    }

    fn delete(&mut self, key: &str) {
        self.apply(Command::Kv(KvCommand::Delete { key: key.to_owned() }));
    }

    fn values(&self) -> Vec<String> {
        self.0.keys_under("").map(|row| format!("{}={}", row.key(), self.key(row.key()).expect("listed").0)).collect()
    }

    fn put_entry(&mut self, entry: &Value) {
        let entry = ConfigEntry::decode(entry).expect("valid").into();
        self.apply(Command::Mesh(MeshCommand::Put { entry, cas: None }));
    }

    fn put_intentions(&mut self, destination: &str, sources: &[(&str, &str)]) {
        let sources = Vec::from_iter(sources.iter().map(|(name, action)| json!({"Name": name, "Action": action})));
        self.put_entry(&json!({"Kind": "service-intentions", "Name": destination, "Sources": sources}));
    }

    fn intentions(&self) -> Vec<String> {
        let entries = self.0.config_entries();
        let names = entries.of_kind(Kind::ServiceIntentions).map(|row| row.entry.name());
        let sources = names.flat_map(|name| {
            let sources = &entries.service_intentions(name).expect("listed").sources;
            sources.iter().map(move |source| format!("{} {} {name}", source.action, source.name))
        });
        sources.collect()
    }

    fn register_synced(&mut self, pod: &str) {
        let meta = [("external-source".to_owned(), "kubernetes".to_owned())].into();
        let node = Node { name: "sync".into(), meta, ..Node::default() };
        let service = Some(Service { id: pod.into(), name: "web".into(), ..Service::default() });
        self.apply(Command::Register(Box::new(Register { node, service, ..Register::default() })));
    }

    fn status(&self, node: &str, id: &str) -> Option<Status> {
        self.0.check(node, id).map(|check| check.status)
    }
}

fn of_db(id: &str, status: Status) -> Check {
    Check { service_id: "db".into(), ..check(id, status) }
}

fn monitored(address: &str, status: Status) -> Check {
    let definition = CheckDefinition { tcp: address.to_owned(), ..CheckDefinition::default() };
    Check { definition: Some(definition.into()), ..of_db("monitored", status) }
}

fn query(id: u128, name: &str) -> Box<PreparedQuery> {
    PreparedQuery { id: Uuid::from_u128(id), name: name.to_owned(), ..PreparedQuery::default() }.into()
}

/// Returns the backup.
fn pass_locks_on(server: &mut Server) -> Store {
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
    let backup = server.0.to_backup();

    server.close(1);
    server.close(2);
    server.register("newer", "db", of_db("alive", Status::Passing));
    server.open(5, "newer", Behavior::Release, &["alive"]);
    for (key, session) in [("passed", 3), ("same", 3), ("new", 5), ("released", 4), ("plain", 4)] {
        server.lock(key, "today", session);
    }
    server.close(4);
    server.set("semaphore", "today", SEMAPHORE_FLAGS);
    server.set("later", "today", 0);
    server
        .apply(Command::Autopilot { settings: Autopilot { min_quorum: 5, ..Autopilot::default() }.into(), cas: None });
    backup
}

#[test]
fn locks_and_autopilot_stay_as_they_are_today() {
    for is_whole in [false, true] {
        let mut server = server();
        let backup = pass_locks_on(&mut server);
        if is_whole {
            server.apply(Command::Restore(RestoreCommand::Begin { id: 1 }));
            let stage = RestoreCommand::Stage { id: 1, number: 0, rows: backup.tables().map(Bytes::from).collect() };
            let preview = server.0.replaced_keeping_locks(&backup);
            server.run([stage, RestoreCommand::CommitKeepingLocks { id: 1, count: 1 }].map(Command::Restore));
            assert_eq!(server.0.count_changes(&preview, ""), []);
        } else {
            server.restore_edits(&backup, None);
        }

        for (key, expected) in [
            ("passed", Some(("today", Some(3), 2))),
            ("new", Some(("today", Some(5), 1))),
            ("same", Some(("today", Some(3), 1))),
            ("released", Some(("saved", None, 2))),
            ("plain", Some(("saved", None, 1))),
            ("semaphore", Some(("today", None, 0))),
            ("ephemeral", None),
            ("later", None),
        ] {
            assert_eq!(server.key(key), expected, "{key}, whole: {is_whole}");
        }
        assert_eq!(server.0.sizes().sessions, 2);
        assert_eq!(server.status("newer", "alive"), Some(Status::Passing));
        assert_eq!(server.0.autopilot().min_quorum, 5);
    }
}

#[test]
fn writes_after_the_plan_stay() {
    let mut server = server();
    let protocol = |name: &str, protocol: &str| json!({"Kind": "service-defaults", "Name": name, "Protocol": protocol});
    let names = ["changed", "deleted", "quiet"];
    let write_all = |server: &mut Server, value, protocol_name, address| {
        for name in names {
            server.set(name, value, 0);
            server.put_entry(&protocol(name, protocol_name));
            server.register(name, "db", monitored(address, Status::Passing));
        }
    };
    write_all(&mut server, "saved", "tcp", "saved:1");
    server.set("recreated", "saved", 0);
    let backup = server.0.to_backup();

    write_all(&mut server, "base", "http", "base:1");
    server.delete("recreated");
    server.set("rewritten", "base", 0);
    server.register("extended", "db", of_db("first", Status::Passing));
    for node in ["redefined", "failing"] {
        server.register(node, "db", monitored("base:1", Status::Passing));
    }
    let id = server.0.index().0;
    let steps = steps(&server.0, server.0.restore_edits(&backup, None).edits);

    server.register("redefined", "db", monitored("later:1", Status::Passing));
    server.register("failing", "db", monitored("base:1", Status::Critical));
    for key in ["changed", "recreated", "rewritten", "added"] {
        server.set(key, "later", 0);
    }
    server.delete("deleted");
    server.put_entry(&protocol("changed", "grpc"));
    server.apply(Command::Mesh(MeshCommand::Delete {
        kind: Kind::ServiceDefaults,
        name: "deleted".to_owned(),
        cas: None,
    }));
    server.register("changed", "db", monitored("later:1", Status::Passing));
    server.register("quiet", "db", monitored("base:1", Status::Critical));
    server.register("extended", "db", of_db("second", Status::Passing));
    server.apply(Command::Deregister(Deregister::Node("deleted".into())));
    server.run(steps);

    assert_eq!(server.values(), ["added=later", "changed=later", "quiet=saved", "recreated=later", "rewritten=later"]);
    let protocols = names.map(|name| server.0.config_entries().service_defaults(name).map(|entry| &*entry.protocol));
    assert_eq!(protocols, [Some("grpc"), None, Some("tcp")]);
    let addresses = names.map(|name| Some(&*server.0.check(name, "monitored")?.definition.as_ref()?.tcp));
    assert_eq!(addresses, [Some("later:1"), None, Some("saved:1")]);
    assert_eq!(server.status("quiet", "monitored"), Some(Status::Critical));
    assert_eq!(server.status("extended", "second"), Some(Status::Passing));
    assert_eq!(["redefined", "failing"].map(|node| server.0.node(node).is_some()), [true, false]);
    assert_eq!(server.0.spared_keys(id), 4);
}

#[test]
fn a_folder_returns_alone_and_is_pruned_on_request() {
    let mut server = server();
    for key in ["shop", "shop/a/x", "shop/url", "shopping/password"] {
        server.set(key, "saved", 0);
    }
    let backup = server.0.to_backup();
    server.delete("shop/url");
    for key in ["shop", "shop/a/x", "shop/added", "shopping/password"] {
        server.set(key, "today", 0);
    }
    server.register("added", "db", of_db("manual", Status::Passing));
    let former = server.0.clone();
    let former_values = server.values();

    server.restore_edits(&backup, Some(&Folder { name: "shop".to_owned(), prunes: false }));
    assert_eq!(
        server.values(),
        ["shop=saved", "shop/a/x=saved", "shop/added=today", "shop/url=saved", "shopping/password=today"]
    );
    let counts = former.count_changes(&server.0, "shop").into_iter();
    let counts = counts.map(|count| format!("{} {} {} {}", count.folder, count.returned, count.changed, count.removed));
    assert_eq!(Vec::from_iter(counts), ["shop 0 1 0", "shop/ 1 0 0", "shop/a/ 0 1 0"]);

    server.restore_edits(&former, Some(&Folder { name: "shop".to_owned(), prunes: true }));
    assert_eq!(server.values(), former_values);
}

#[test]
fn only_data_beside_a_held_lock_is_reported() {
    let mut server = server();
    server.open(1, "agent", Behavior::Release, &[]);
    server.open(2, "agent", Behavior::Release, &[]);
    let backup = server.0.to_backup();
    for key in ["vault/core/lock", "locks/a", "top"] {
        server.lock(key, "", 1);
    }
    server.lock("locks/b", "", 2);
    server.close(2);
    for key in ["vault/data", "app/color", "plain"] {
        server.set(key, "today", 0);
    }

    let restored = server.0.with_edits(&server.0.restore_edits(&backup, None).edits);
    let expected = [("vault/".to_owned(), "vault/core/lock".to_owned())];
    assert_eq!(server.0.changed_folders_of_locks(&restored), expected.into());
}

#[test]
fn newer_denials_keep_their_effect_and_deleted_intentions_return() {
    let mut server = server();
    server.put_intentions("db", &[("billing", "allow"), ("web", "allow"), ("old", "deny")]);
    server.put_intentions("cache", &[("thief", "allow"), ("web", "allow")]);
    let backup = server.0.to_backup();

    server.put_intentions("db", &[("billing", "deny"), ("added", "allow")]);
    server.apply(Command::Mesh(MeshCommand::Delete {
        kind: Kind::ServiceIntentions,
        name: "cache".to_owned(),
        cas: None,
    }));
    server.put_intentions("*", &[("thief", "deny"), ("monitor", "allow")]);
    let plan = server.restore_edits(&backup, None);

    assert_eq!(
        server.intentions(),
        ["deny thief *", "allow web cache", "allow web db", "deny old db", "deny billing db"]
    );
    assert_eq!(plan.kept_denials, ["thief => *", "billing => db"]);
    assert_eq!(plan.omitted_intentions, ["thief => cache"]);
}

#[test]
fn undoing_a_restore_removes_the_denials_that_it_has_brought_back() {
    let mut server = server();
    server.put_intentions("db", &[("web", "deny")]);
    let backup = server.0.to_backup();
    server.put_intentions("db", &[("web", "allow"), ("thief", "deny")]);
    let former = server.0.to_backup();

    server.restore_edits(&backup, None);
    assert_eq!(server.intentions(), ["deny web db", "deny thief db"]);
    server.put_intentions("cache", &[("thief", "deny")]);
    server.restore_edits(&former, None);
    assert_eq!(server.intentions(), ["deny thief cache", "allow web db", "deny thief db"]);
}

#[test]
fn external_nodes_return_with_todays_results_and_synced_ones_stay() {
    let mut server = server();
    server.register("gone", "web", Check::serf_health(&"gone".into(), Status::Passing));
    for node in ["deleted", "changed"] {
        server.register(node, "db", of_db("manual", Status::Passing));
    }
    server.register("changed", "db", monitored("saved:1", Status::Passing));
    server.register("changed", "db", Check::maintenance(&"db".into(), "over"));
    server.register_synced("old-pod");
    let backup = server.0.to_backup();

    for node in ["gone", "deleted", "changed", "sync"] {
        server.apply(Command::Deregister(Deregister::Node(node.into())));
    }
    for check in [of_db("manual", Status::Critical), of_db("failing", Status::Warning), of_db("fine", Status::Passing)]
    {
        server.register("changed", "db", check);
    }
    server.register("changed", "db", monitored("today:1", Status::Critical));
    server.register("changed", "later", check("node", Status::Passing));
    server.register("added", "db", check("node", Status::Critical));
    server.register_synced("new-pod");
    let plan = server.restore_edits(&backup, None);

    assert_eq!(server.instances(), ["agent/web", "changed/db", "deleted/db", "sync/new-pod"]);
    let checks = server.0.checks_of("changed").map(|check| (check.id.as_str(), check.status));
    assert_eq!(
        Vec::from_iter(checks),
        [("failing", Status::Warning), ("manual", Status::Critical), ("monitored", Status::Critical)]
    );
    assert_eq!(server.status("deleted", "manual"), Some(Status::Passing));
    assert!(server.0.node("added").is_none() && plan.synced_nodes.contains("sync"));
}

#[test]
fn queries_return_also_if_their_names_were_swapped() {
    let mut server = server();
    for (id, name) in [(1, "a"), (2, "b")] {
        server.apply(Command::Prepared(PreparedCommand::Create(query(id, name))));
    }
    let backup = server.0.to_backup();
    for (id, name) in [(1, "c"), (2, "a"), (1, "b")] {
        server.apply(Command::Prepared(PreparedCommand::Update(query(id, name))));
    }
    server.apply(Command::Prepared(PreparedCommand::Create(query(3, "later"))));

    server.restore_edits(&backup, None);
    assert_eq!(Vec::from_iter(server.0.prepared_queries().map(|query| &*query.name)), ["a", "b"]);
}

#[test]
fn many_instances_take_several_entries_and_never_lack_their_checks() {
    let mut server = server();
    server.set("key", "saved", 0);
    let register = |server: &mut Server, node, number| {
        let id = format!("db-{number}");
        server.register(node, &id, Check { service_id: id.as_str().into(), ..check(&id, Status::Critical) });
    };
    (0..2500).for_each(|number| register(&mut server, "saved", number));
    let backup = server.0.to_backup();
    server.apply(Command::Deregister(Deregister::Node("saved".into())));
    (0..1000).for_each(|number| register(&mut server, "today", number));
    server.delete("key");

    let steps = steps(&server.0, server.0.restore_edits(&backup, None).edits);
    steps.iter().for_each(|step| server.apply(step.clone()));
    assert_eq!(server.values(), ["key=saved"]);
    assert_eq!([server.0.services_of("saved").count(), server.0.checks_of("saved").count()], [999, 999]);
    assert_eq!(server.0.services_of("today").count(), 1000, "removals come last");

    // Neither another restore, nor an abort, nor time drops the rest.
    let Command::Restore(RestoreCommand::CommitEdits { id, .. }) = steps[1] else { unreachable!() };
    let other = Command::Restore(RestoreCommand::StageEdits { id: 0, number: 0, edits: Vec::new() });
    assert_eq!(server.0.dry_run(other).outcome, Outcome::Refused(Refusal::NotStaged { id: 0 }));
    let abort = Entry { time_ms: 1_000_000, id: 0, command: Command::Restore(RestoreCommand::Abort { id }) };
    server.0.apply(Index(server.0.index().0 + 1), &abort);

    assert_eq!(server.run(steps), 3);
    assert_eq!(server.0.count_changes(&backup, ""), []);
}

#[test]
fn edits_without_a_commit_change_nothing_and_are_dropped() {
    let mut server = server();
    let backup = server.0.to_backup();
    server.set("key", "today", 0);
    let [stage, commit] = steps(&server.0, server.0.restore_edits(&backup, None).edits);
    server.apply(stage);
    server.apply(Command::Restore(RestoreCommand::Continue));

    server.0.apply(Index(100), &Entry { time_ms: 61_000, id: 0, command: Command::FeatureLevel(18) });
    assert!(matches!(server.0.dry_run(commit).outcome, Outcome::Refused(Refusal::NotStaged { .. })));
    assert_eq!(server.values(), ["key=today"]);
}

#[test]
fn the_date_of_the_founding_outlasts_outages() {
    let mut server = server();
    for zero_ms in [1000, 5000, 9000] {
        server.apply(Command::Clock(zero_ms));
        assert_eq!(server.0.founded_ms(), 1000);
    }
    server.reload();
    assert!(server.0.to_backup().chunks().next().expect("a prologue")[8] < 17, "0.4.0 reads the backup");
}

#[test]
fn edits_have_a_pinned_format() {
    let mut server = server();
    server.set("key", "value", 7);
    let node = server.0.node("agent").expect("registered").clone();
    let check = std::sync::Arc::new(of_db("check", Status::Passing));
    let edits = vec![
        Edit::PutKey { row: server.0.key("key").expect("written").clone(), existed: true },
        Edit::DeleteKey("key".to_owned()),
        Edit::RaiseSequence(9),
        Edit::PutEntry { entry: ConfigEntry::decode(&json!({"Kind": "mesh"})).expect("valid").into(), existed: false },
        Edit::DeleteEntry(Kind::ServiceDefaults, "web".to_owned()),
        Edit::PutQuery { query: query(1, "a").into(), existed: true },
        Edit::DeleteQuery(Uuid::from_u128(1)),
        Edit::DropStoppedBridge,
        Edit::PutNode { node, existed: false },
        Edit::PutInstance { instance: Service::default().into(), existed: true, checks: vec![check.clone()] },
        Edit::PutCheck { check: check.clone(), base: Some(check.clone()) },
        Edit::DeleteCheck(check.clone()),
        Edit::DeleteInstance("node".into(), "db".into(), vec![check.clone()]),
        Edit::DeleteNode("node".into(), vec![check]),
    ];
    let [stage, commit] = steps(&server.0, edits);
    [Command::Clock(1000), Command::Clock(2000), stage.clone()].into_iter().for_each(|command| server.apply(command));

    let others =
        [RestoreCommand::Continue, RestoreCommand::CommitKeepingLocks { id: 1, count: 2 }].map(Command::Restore);
    let commands = [stage, commit].into_iter().chain(others).inspect(|command| assert_eq!(command.level(), 18));
    let entries = commands.map(|command| Entry { time_ms: 1, id: 2, command }.encode().to_vec());
    let lines = entries.chain([server.0.chunks().flatten().collect()]).map(|bytes| crate::bytes::hex(&bytes) + "\n");
    let text = String::from_iter(lines);
    assert_eq!(text, include_str!("../stored/edits.17.hex"));
}
