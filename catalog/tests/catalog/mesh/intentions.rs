//! Writes of single intentions, which examine only what they change.

use super::*;
use lictor_catalog::command::EDITS_LEVEL;
use lictor_catalog::mesh::{Intention, IntentionChange};

const SOURCES: [&str; 6] = ["a", "b", "c", "*", "", "d*"];

fn change() -> impl Strategy<Value = IntentionChange> {
    let fields =
        (0..5, prop::sample::select(&SOURCES[..]), prop::sample::select(&["allow", "deny", "maybe"][..]), 0..4);
    fields.prop_map(|(kind, source, action, id)| {
        let id = format!("id{id}");
        let intention = |id| {
            let fields = json!({"ID": id, "SourceName": source, "DestinationName": "db", "Action": action});
            serde_json::from_value::<Box<Intention>>(fields).expect("an intention")
        };
        match kind {
            0 => IntentionChange::Put(intention("")),
            1 => IntentionChange::Create(intention(&id)),
            2 => IntentionChange::Update(intention(&id)),
            3 => IntentionChange::Delete { source: source.to_owned(), destination: "db".to_owned() },
            _ => IntentionChange::DeleteById(id),
        }
    })
}

impl Mesh {
    /// As a restore would, without validation.
    fn store(&mut self, entry: &Value) -> usize {
        let command = MeshCommand::Put { entry: Arc::new(ConfigEntry::decode(entry).expect("an entry")), cas: None };
        self.0.apply(Index(self.0.index().0 + 1), &Entry { time_ms: 0, id: 0, command: Command::Mesh(command) }).work
    }
}

proptest! {
    #[test]
    fn a_write_leaves_a_valid_entry_and_the_indexes_of_a_restored_one(
        first_action in prop::sample::select(&["allow", "maybe"][..]),
        changes in prop::collection::vec(change(), 1..30),
    ) {
        let mut mesh = Mesh::new();
        let sources = [("c", first_action), ("e", "deny")].map(|(name, action)| json!({"Name": name, "Action": action}));
        mesh.store(&json!({"Kind": "service-intentions", "Name": "db", "Sources": sources}));
        for change in changes {
            let is_accepted = mesh.write(MeshCommand::Intention(change)).is_ok();
            let entries = mesh.0.config_entries();
            prop_assert!(!is_accepted || entries.get(Kind::ServiceIntentions, "db").is_none_or(|row| row.entry.validate().is_ok()));
            prop_assert!(entries == mesh.restored().config_entries());
        }
    }
}

#[test]
fn versions_of_an_entry_share_their_sources() {
    let mut mesh = Mesh::new();
    let sources = |mesh: &Mesh| mesh.0.config_entries().service_intentions("db").unwrap().sources.clone();
    let add = |mesh: &mut Mesh, source: &str| {
        let intention =
            serde_json::from_value(json!({"SourceName": source, "DestinationName": "db", "Action": "allow"}));
        mesh.write(MeshCommand::Intention(IntentionChange::Put(intention.unwrap())))
    };
    for source in ["a", "*", "b"] {
        add(&mut mesh, source).unwrap();
    }

    let before = sources(&mesh);
    add(&mut mesh, "c").unwrap();
    let after = sources(&mesh);
    assert_eq!(Vec::from_iter(after.iter().map(|source| &*source.name)), ["a", "b", "c", "*"]);
    assert!(before.iter().all(|old| after.iter().any(|new| Arc::ptr_eq(old, new))));
    assert_eq!(
        add(&mut mesh, "d*").unwrap_err(),
        "Sources[3].Name: wildcard character '*' cannot be used with partial values"
    );
}

#[test]
fn the_work_of_an_entry_grows_with_the_chains_that_it_compiles() {
    let mut mesh = Mesh::new();
    mesh.put(&http()).unwrap();
    let router = |number: usize| {
        let routes = [json!({"Destination": {"Service": format!("s{}", number + 1)}})];
        json!({"Kind": "service-router", "Name": format!("s{number}"), "Routes": routes})
    };
    let work = Vec::from_iter((0..100).map(|number| mesh.store(&router(number))));
    assert!(work[99] > 8 * work[9], "{work:?}");
}

#[test]
fn a_write_by_names_erases_the_ids_of_others_only_at_released_levels() {
    let intention = |fields| serde_json::from_value::<Box<Intention>>(fields).unwrap();
    let put = IntentionChange::Put(intention(json!({"SourceName": "web", "DestinationName": "db", "Action": "deny"})));
    let delete = IntentionChange::Delete { source: "web".to_owned(), destination: "db".to_owned() };
    for (level, kept) in [(EDITS_LEVEL - 1, 0), (EDITS_LEVEL, 1)] {
        for change in [&put, &delete] {
            let mut mesh = Mesh::new();
            mesh.apply(Command::FeatureLevel(level));
            for name in ["api", "web"] {
                let fields = json!({"ID": name, "SourceName": name, "DestinationName": "db", "Action": "allow", "Meta": {"a": "b"}});
                mesh.write(MeshCommand::Intention(IntentionChange::Create(intention(fields)))).unwrap();
            }
            mesh.write(MeshCommand::Intention(change.clone())).unwrap();

            let mut intentions = mesh.0.config_entries().intentions();
            intentions.retain(|intention| !intention.id.is_empty() || !intention.meta.is_empty());
            assert_eq!(Vec::from_iter(intentions.iter().map(|intention| &*intention.id)), ["api"][..kept], "{level}");
        }
    }
}
