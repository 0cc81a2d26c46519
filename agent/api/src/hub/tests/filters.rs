//! Random filters on random catalogs, against the evaluation on each row's whole JSON.

use super::super::*;
use crate::call::Form;
use crate::call::filter::Filter;
use crate::call::filter::shape::{self, Fields, Shape};
use crate::http::wire::{self, AgentService};
use lictor_base::rng::Rng;
use lictor_catalog::acl::{Level, RecordingAuthorizer, Resource, Rights, Rule};
use lictor_catalog::command::{LIVENESS_LEVEL, MeshCommand};
use lictor_catalog::mesh::ConfigEntry;
use lictor_catalog::model::{
    Attribution, CheckDefinition, Connect, Dependency, ServiceAddress, ServiceKind, ServicePort,
};
use lictor_catalog::query::{EndpointQuery, Origin, SummaryQuery};
use lictor_catalog::{Check, Command, Entry, MeshQuery, Node, Query, Register, Service, Status, Store};
use serde_json::{Value, json};

const NAMES: &[&str] = &["web", "Web", "db", "n1", "N1", "n2"];
const ADDRESSES: &[&str] = &["", "10.0.0.1", "::ffff:10.0.0.1", "10.0.0.2", "db"];
const WORDS: &[&str] = &["critical", "warning", "passing", "0s", "1m30s", "connect-proxy", "allow", "dc1"];
const KEYS: &[&str] = &["web", "lan", "consul-virtual"];
const INDEXED: &[&str] =
    &["Node", "Address", "Meta", "NodeMeta", "Service", "Services", "ServiceName", "Checks", "Status"];

fn pick<T: Clone>(rng: &mut Rng, items: &[T]) -> T {
    items[rng.below(items.len() as u64) as usize].clone()
}

fn some<T, C: FromIterator<T>>(rng: &mut Rng, item: impl Fn(&mut Rng) -> T) -> C {
    (0..rng.below(3)).map(|_| item(rng)).collect()
}

fn text(rng: &mut Rng) -> String {
    let texts = pick(rng, &[NAMES, NAMES, ADDRESSES, WORDS, KEYS]);
    pick(rng, texts).to_owned()
}

fn pair(rng: &mut Rng) -> (String, String) {
    (pick(rng, KEYS).to_owned(), text(rng))
}

fn comparison(rng: &mut Rng, selector: &str, shape: &Shape) -> String {
    let not = pick(rng, &["", "", "not "]);
    let equals = if not.is_empty() { "==" } else { "!=" };
    match (shape, rng.below(6)) {
        (Shape::Number, _) => format!("{selector} {equals} {}", rng.below(3)),
        (Shape::Bool, choice) => format!("{selector} {equals} {}", choice < 3),
        (Shape::Record(fields), _) | (Shape::Rows(fields), 1..) => {
            let indexed = Vec::from_iter(fields.iter().filter(|(name, _)| INDEXED.contains(name)));
            let choices = if indexed.is_empty() || rng.below(2) == 0 { fields.iter().collect() } else { indexed };
            let (name, shape) = pick(rng, &choices);
            comparison(rng, format!("{selector}.{name}").trim_start_matches('.'), shape)
        }
        (_, 0) => format!("{selector} is {not}empty"),
        (Shape::Map(values), 2..) => {
            let key = pick(rng, KEYS);
            comparison(rng, &format!("{selector}[{key:?}]"), values)
        }
        (_, 1) | (Shape::Texts, 3..) => format!("{:?} {not}in {selector}", text(rng)),
        (_, 2) => format!("{selector} {not}matches {:?}", pick(rng, &["^$", "b$", "[0-9]"])),
        (Shape::Text, _) => format!("{selector} {equals} {:?}", text(rng)),
    }
}

fn expression(rng: &mut Rng, fields: Fields, depth: u32) -> String {
    match rng.below(6) {
        choice @ 0..2 if depth > 0 => {
            let operator = ["and", "or"][choice as usize];
            format!("({}) {operator} ({})", expression(rng, fields, depth - 1), expression(rng, fields, depth - 1))
        }
        2 if depth > 0 => format!("not ({})", expression(rng, fields, depth - 1)),
        _ => comparison(rng, "", &Shape::Record(fields)),
    }
}

/// Sometimes null, or of the wrong type.
fn value(rng: &mut Rng, shape: &Shape) -> Value {
    match shape {
        _ if rng.below(8) == 0 => {
            pick(rng, &[json!(null), json!(1.0), json!([["web"], 1, null]), json!({"web": 1}), json!("")])
        }
        Shape::Text => text(rng).into(),
        Shape::Number => rng.below(3).into(),
        Shape::Bool => (rng.below(2) == 0).into(),
        Shape::Texts => some(rng, text),
        Shape::Map(values) => some(rng, |rng| (pick(rng, KEYS), value(rng, values))),
        Shape::Record(fields) => {
            let present = Vec::from_iter(fields.iter().filter(|_| rng.below(4) > 0));
            present.into_iter().map(|(name, shape)| (*name, value(rng, shape))).collect()
        }
        Shape::Rows(fields) => some(rng, |rng| value(rng, &Shape::Record(fields))),
    }
}

fn registration(rng: &mut Rng) -> Register {
    let node = Node {
        name: format!("{}{}", pick(rng, &["n", "N"]), rng.below(20)).into(),
        address: pick(rng, ADDRESSES).to_owned(),
        meta: some(rng, pair),
        tagged_addresses: some(rng, pair),
        ..Node::default()
    };
    let upstream = json!({"DestinationName": text(rng), "LocalBindPort": pick(rng, &[json!(1), json!({})])});
    let mut service = Service {
        id: pick(rng, NAMES).into(),
        name: if rng.below(2) == 0 { "web" } else { pick(rng, NAMES) }.into(),
        kind: pick(rng, &[ServiceKind::Typical, ServiceKind::Typical, ServiceKind::ConnectProxy]),
        proxy: json!({"DestinationServiceName": "web", "Upstreams": [upstream]}).to_string(),
        connect: Connect { native: rng.below(4) == 0 },
        address: pick(rng, ADDRESSES).to_owned(),
        port: rng.below(3) as u16,
        tags: some(rng, text),
        meta: some(rng, pair),
        tagged_addresses: some(rng, |rng| (pick(rng, KEYS).to_owned(), ServiceAddress { address: text(rng), port: 1 })),
        ..Service::default()
    };
    service.extension.ports = some(rng, |rng| ServicePort { name: text(rng), port: 1, default: true });
    let check = |rng: &mut Rng| {
        let header = some(rng, |rng| (pick(rng, KEYS).to_owned(), some(rng, text)));
        let mut definition = CheckDefinition { tcp: text(rng), header, ..CheckDefinition::default() };
        definition.set_extra(some(rng, |rng| ("Expect".to_owned(), text(rng).into())));
        Check {
            id: pick(rng, NAMES).into(),
            service_id: pick(rng, &["".into(), service.id.clone()]),
            status: if rng.below(8) > 0 { Status::Passing } else { pick(rng, &[Status::Warning, Status::Critical]) },
            interval: Duration::from_secs(90 * rng.below(2)),
            definition: pick(rng, &[None, Some(Box::default()), Some(Box::new(definition))]),
            ..Check::default()
        }
    };
    Register { node, checks: some(rng, check), service: Some(service), skip_node_update: false }
}

fn view_of(commands: impl IntoIterator<Item = Command>) -> Arc<View> {
    let mut store = Store::default();
    for (index, command) in (1..).zip([Command::FeatureLevel(LIVENESS_LEVEL)].into_iter().chain(commands)) {
        store.apply(Index(index), &Entry { time_ms: 0, id: 0, command });
    }
    Arc::new(View { store, ..View::default() })
}

fn put(entry: &Value) -> Command {
    Command::Mesh(MeshCommand::Put { entry: Arc::new(ConfigEntry::decode(entry).unwrap()), cas: None })
}

fn catalog(rng: &mut Rng) -> Arc<View> {
    let entries = [
        json!({"Kind": "service-defaults", "Name": "web", "Meta": {"lictor-min-available": "100%"}}),
        json!({"Kind": "service-intentions", "Name": "db", "Sources": [{"Name": "web", "Action": "allow"}, {"Name": "n1", "Action": "deny"}]}),
    ];
    view_of(entries.iter().map(put).chain((0..80).map(|_| Command::Register(Box::new(registration(rng))))))
}

/// The lists of the catalog, and then those of the mesh.
fn reads() -> Vec<(Query, Form, Fields)> {
    let web = || "web".to_owned();
    let health =
        |passing| Query::HealthService { name: web(), native: false, tags: Vec::new(), meta: Vec::new(), passing };
    let endpoints = |with_checks| {
        let query = EndpointQuery {
            service: web(),
            origin: Origin::Mesh,
            with_checks,
            passing: false,
            tags: Vec::new(),
            meta: Vec::new(),
        };
        Query::Mesh(MeshQuery::Endpoints(query))
    };
    vec![
        (Query::Nodes { meta: Vec::new() }, Form::Plain, shape::NODE),
        (Query::Dump { node: None }, Form::Plain, shape::NODE_DUMP),
        (Query::Dump { node: None }, Form::Names { meta: Vec::new() }, shape::CATALOG_SERVICE),
        (
            Query::ServiceNodes { name: web(), native: false, tags: Vec::new(), meta: Vec::new() },
            Form::Plain,
            shape::CATALOG_SERVICE,
        ),
        (health(false), Form::Plain, shape::HEALTH),
        (health(true), Form::Plain, shape::HEALTH),
        (Query::HealthChecks { service: web(), meta: Vec::new() }, Form::Plain, shape::CHECK),
        (Query::HealthState { state: None, meta: Vec::new() }, Form::Plain, shape::CHECK),
        (Query::Standings { passing: false, after: None }, Form::History, shape::HEALTH),
        (Query::Mesh(MeshQuery::Summary(SummaryQuery::default())), Form::Services, shape::HEALTH),
        (endpoints(true), Form::Plain, shape::HEALTH),
        (endpoints(false), Form::Plain, shape::CATALOG_SERVICE),
        (Query::Mesh(MeshQuery::Merged(Box::new(endpoints(true)))), Form::Plain, shape::HEALTH),
        (Query::Mesh(MeshQuery::Intentions), Form::Plain, shape::INTENTION),
        (Query::Mesh(MeshQuery::Entries(None)), Form::Plain, shape::CONFIG_ENTRY),
    ]
}

fn read(view: &Arc<View>, query: &Query, encoding: &Encoding, permissions: &Permissions) -> Found {
    find(view, &LocalView::default(), &Subject::Catalog(query.clone()), encoding, permissions, "dc1")
}

fn rows(encoded: &Encoded) -> Vec<Value> {
    serde_json::from_slice(&encoded.body).unwrap()
}

/// Seeds, each with the permissions of a reader.
fn readers(seeds: u64) -> impl Iterator<Item = (u64, Permissions)> {
    let hidden = |resource, name: &str| {
        Rights::new(true, &[Rule { resource, name: name.to_owned(), prefix: true, level: Level::Deny }]).into()
    };
    let readers =
        [Permissions::default(), Permissions::default(), hidden(Resource::Node, "n1"), hidden(Resource::Service, "db")];
    (0..seeds).zip(readers.into_iter().cycle())
}

fn assert_equals_full_scan(view: &Arc<View>, query: &Query, encoding: &Encoding, permissions: &Permissions) {
    let recorder = RecordingAuthorizer::new(permissions);
    let (index, all) = query.run(&view.store, &recorder);
    let expected = (index, recorder.left_out(), wire::encode(query, &all, encoding, "dc1"));
    let found = read(view, query, encoding, permissions);
    assert_eq!((found.index, found.filtered, found.encoded), expected, "{query:?}");
}

#[test]
fn node_meta_finds_the_same_rows_by_its_index() {
    let encoding = &Encoding::default();
    let mut indexed = [0; 6];
    for (seed, ref permissions) in readers(8) {
        let rng = &mut Rng::new(seed);
        let view = view_of((0..300).map(|number| {
            let mut register = registration(rng);
            register.node.name = format!("n{}", number % 100).into();
            Command::Register(Box::new(register))
        }));
        for _ in 0..60 {
            let pairs: Vec<_> = some(rng, pair);
            let meta = || pairs.clone();
            let web = || "web".to_owned();
            let queries = [
                Query::Nodes { meta: meta() },
                Query::Services { meta: meta() },
                Query::ServiceNodes { name: web(), native: false, tags: Vec::new(), meta: meta() },
                Query::HealthService { name: web(), native: false, tags: Vec::new(), meta: meta(), passing: true },
                Query::HealthChecks { service: web(), meta: meta() },
                Query::HealthState { state: None, meta: meta() },
            ];
            let names = Encoding { form: Form::Names { meta: meta() }, ..Encoding::default() };
            assert_equals_full_scan(&view, &Query::Dump { node: None }, &names, permissions);
            for (query, count) in queries.iter().zip(&mut indexed) {
                assert_equals_full_scan(&view, query, encoding, permissions);
                let selection = wire::Selection { store: &view.store, query, encoding, permissions };
                *count += usize::from(selection.indexed_nodes().is_some_and(|nodes| !nodes.is_empty()));
            }
        }
    }
    assert!(indexed.iter().all(|count| *count > 20), "only {indexed:?} reads have found nodes in the index");
}

#[test]
fn a_tag_finds_the_same_services_by_its_index() {
    let query = &Query::Dump { node: None };
    let tag = |rng: &mut Rng| format!("{}{}", pick(rng, &["t", "T"]), rng.below(100));
    let mut indexed = 0;
    for (seed, ref permissions) in readers(4) {
        let rng = &mut Rng::new(seed);
        let view = view_of((0..300).map(|number| {
            let mut register = registration(rng);
            register.node.name = format!("n{}", number % 100).into();
            let service = register.service.as_mut().unwrap();
            (service.name, service.tags) = (tag(rng).into(), some(rng, tag));
            Command::Register(Box::new(register))
        }));
        for _ in 0..60 {
            let rest = pick(rng, &["", "or t1 in ServiceTags", "and t1 not in ServiceTags", "or t in ServiceName"]);
            let filter =
                Filter::compile(&format!("{} in ServiceTags {rest}", tag(rng)), shape::CATALOG_SERVICE).unwrap();
            let encoding = &Encoding {
                form: Form::Names { meta: Vec::new() },
                filter: Some(Arc::new(filter)),
                ..Encoding::default()
            };
            assert_equals_full_scan(&view, query, encoding, permissions);
            let selection = wire::Selection { store: &view.store, query, encoding, permissions };
            indexed += usize::from(selection.indexed_nodes().is_some_and(|nodes| !nodes.is_empty()));
        }
    }
    assert!(indexed > 20, "only {indexed} reads have found nodes in the index");
}

#[test]
fn the_connections_of_a_service_need_only_its_neighbours() {
    let name = |rng: &mut Rng| format!("{}{}", pick(rng, &["s", "S", "db", "q\"", "ǅ"]), rng.below(10));
    for (seed, ref permissions) in readers(16) {
        let rng = &mut Rng::new(seed);
        let mut commands = vec![
            put(&json!({"Kind": "terminating-gateway", "Name": "s0", "Services": [{"Name": name(rng)}]})),
            put(
                &json!({"Kind": "ingress-gateway", "Name": "s1", "Listeners": [{"Port": 80, "Services": [{"Name": "s2"}]}]}),
            ),
        ];
        for _ in 0..60 {
            let mut register = registration(rng);
            let service = register.service.as_mut().unwrap();
            service.name = name(rng).into();
            let upstreams: Value = some(rng, |rng| json!({"DestinationName": name(rng)}));
            service.proxy = json!({"DestinationServiceName": name(rng), "Upstreams": upstreams}).to_string();
            let callers = [
                Attribution::Node,
                Attribution::Instance(&service.id),
                Attribution::Service(&service.name),
                Attribution::Probable(&service.name),
            ];
            let on = some(rng, |rng| Dependency { by: pick(rng, &callers).encode(), service: name(rng).into() });
            let lookups = Command::Depend { node: register.node.name.clone(), on };
            commands.extend([Command::Register(Box::new(register)), lookups]);
        }
        let view = view_of(commands);
        for service in (0..20).map(|_| name(rng)).chain(["s0", "S1", "s2"].map(String::from)) {
            let query = Query::Mesh(MeshQuery::Summary(SummaryQuery {
                subject: Some(service.clone()),
                allows_by_default: false,
            }));
            for form in [Form::Services, Form::Topology { service, gateway: false }] {
                assert_equals_full_scan(&view, &query, &Encoding { form, ..Encoding::default() }, permissions);
            }
        }
    }
}

#[test]
fn a_filter_keeps_the_rows_whose_json_matches() {
    let mut indexed = 0;
    for (seed, ref permissions) in readers(8) {
        let rng = &mut Rng::new(seed);
        let view = catalog(rng);
        for (query, form, fields) in reads() {
            let recorder = RecordingAuthorizer::new(permissions);
            let (index, all) = query.run(&view.store, &recorder);
            let json = (form == Form::Plain).then(|| rows(&wire::encode(&query, &all, &Encoding::default(), "dc1")));
            for _ in 0..60 {
                let source = expression(rng, fields, 2);
                let filter = Arc::new(Filter::compile(&source, fields).unwrap());
                let encoding =
                    Encoding { form: form.clone(), filter: Some(Arc::clone(&filter)), ..Encoding::default() };
                let found = read(&view, &query, &encoding, permissions);
                let context = format!("seed {seed}, {query:?}: {source}");
                assert_eq!((found.index, found.filtered), (index, recorder.left_out()), "{context}");
                let is_equal = match &json {
                    Some(json) => json.iter().filter(|row| filter.keeps_json(row)).eq(&rows(&found.encoded)),
                    None => found.encoded == wire::encode(&query, &all, &encoding, "dc1"),
                };
                assert!(is_equal, "{context}");
                let selection = wire::Selection { store: &view.store, query: &query, encoding: &encoding, permissions };
                indexed += usize::from(selection.indexed_nodes().is_some_and(|nodes| !nodes.is_empty()));
            }
        }
    }
    assert!(indexed > 20, "only {indexed} reads have found nodes in an index");
}

#[test]
fn any_value_is_judged_as_its_json_is() {
    let rng = &mut Rng::new(1);
    let others = [shape::SERVICE, shape::MEMBER, shape::LOGIN, shape::KUBERNETES_LOGIN];
    for fields in reads().into_iter().map(|(.., fields)| fields).chain(others).cycle().take(10_000) {
        let source = expression(rng, fields, 2);
        let filter = Filter::compile(&source, fields).unwrap();
        let row = value(rng, &Shape::Record(fields));
        assert_eq!(filter.keeps(&row), filter.keeps_json(&row), "{source}: {row}");
        let service = registration(rng).service.unwrap();
        let own = AgentService::of(&service, "dc1", "");
        assert_eq!(filter.keeps(&own), filter.keeps_json(&json!(own)), "{source}: {service:?}");
    }
}

#[test]
fn rejected_rows_cost_no_allocation() {
    let [small, large] = [100, 1000].map(|nodes| {
        view_of((0..nodes).map(|number| {
            Command::Register(Box::new(Register {
                node: Node { name: format!("n{number}").into(), ..Node::default() },
                service: Some(Service { name: "web".into(), tags: vec!["a".to_owned()], ..Service::default() }),
                checks: vec![Check { id: "up".into(), service_id: "web".into(), ..Check::default() }],
                skip_node_update: false,
            }))
        }))
    });
    let filtered = reads().into_iter().map(|(query, form, fields)| {
        let sources = ["b in Meta.a", "b in ServiceTags or b in Node", "Checks.Name == b or b in Service.Tags"];
        let filter = sources.into_iter().find_map(|source| Filter::compile(source, fields).ok()).unwrap();
        (query, Encoding { form, filter: Some(Arc::new(filter)), ..Encoding::default() })
    });
    let summary = SummaryQuery { subject: Some("db".to_owned()), allows_by_default: false };
    let topology =
        Encoding { form: Form::Topology { service: "db".to_owned(), gateway: false }, ..Encoding::default() };
    for (query, encoding) in filtered.chain([(Query::Mesh(MeshQuery::Summary(summary)), topology)]) {
        let count = |view| {
            allocation_counter::measure(|| drop(read(view, &query, &encoding, &Permissions::default()))).count_total
        };
        assert!(count(&large) < count(&small) + 10, "{query:?}: {} and {}", count(&small), count(&large));
    }
}
