//! Drains that keep a minimum of instances.

use lictor_catalog::acl::{Level, Resource, Rights, Rule};
use lictor_catalog::{Check, Command, Entry, Index, Node, Outcome, Refusal, Register, Service, Status, Store};

fn apply(store: &mut Store, command: Command) -> Outcome {
    store.apply(Index(store.index().0 + 1), &Entry { time_ms: 0, id: 0, command }).outcome
}

/// Instances by node, id and status. The id up to its dash is the service.
fn store(instances: &[(&str, &str, Status)]) -> Store {
    let mut store = Store::default();
    for &(node, id, status) in instances {
        let name = id.split('-').next().unwrap_or(id);
        let register = Register {
            node: Node { name: node.into(), ..Node::default() },
            skip_node_update: false,
            service: Some(Service { id: id.into(), name: name.into(), ..Service::default() }),
            checks: vec![Check { id: id.into(), service_id: id.into(), status, ..Check::default() }],
        };
        assert_eq!(apply(&mut store, Command::Register(Box::new(register))), Outcome::Done);
    }
    store
}

fn drain(node: &str, id: &str, min_available: u64) -> Command {
    Command::Drain { node: node.into(), service_id: id.into(), reason: "deploy".to_owned(), min_available }
}

fn too_few(min_available: u64, remaining: &[(&str, u64)]) -> Outcome {
    let remaining = remaining.iter().map(|&(service, count)| (service.into(), count)).collect();
    Outcome::Refused(Refusal::TooFewInstances { min_available, remaining })
}

#[test]
fn drains_stop_at_the_minimum() {
    let mut store = store(&["a", "b", "c"].map(|node| (node, "web", Status::Passing)));
    assert_eq!(apply(&mut store, drain("A", "WEB", 3)), too_few(3, &[("web", 2)]), "names are folded");
    assert_eq!(apply(&mut store, drain("a", "web", 2)), Outcome::Done);
    let check = store.check("a", "_service_maintenance:web").expect("the check");
    assert_eq!((check.status, &*check.notes, &*check.service_name), (Status::Critical, "deploy", "web"));
    let refused = store.dry_run(drain("b", "web", 2));
    assert_eq!((refused.outcome, refused.touched.watches), (too_few(2, &[("web", 1)]), Vec::new()));
    assert_eq!(apply(&mut store, drain("a", "web", 9)), Outcome::Done, "a repeated drain takes nothing away");
}

#[test]
fn a_critical_instance_may_go_and_only_passing_ones_remain() {
    let mut store =
        store(&[("a", "web", Status::Critical), ("b", "web", Status::Warning), ("c", "web", Status::Passing)]);
    assert_eq!(apply(&mut store, drain("a", "web", 9)), Outcome::Done);
    assert_eq!(apply(&mut store, drain("c", "web", 1)), too_few(1, &[("web", 0)]));
    assert_eq!(apply(&mut store, drain("b", "web", 2)), too_few(2, &[("web", 1)]));
    assert_eq!(apply(&mut store, drain("b", "web", 1)), Outcome::Done);
}

#[test]
fn a_node_is_drained_only_if_each_of_its_services_keeps_enough() {
    let passing = [("a", "web-1"), ("a", "web-2"), ("a", "db"), ("b", "web"), ("b", "db"), ("c", "db")];
    let passing = passing.map(|(node, id)| (node, id, Status::Passing));
    let mut store = store(&[&passing[..], &[("a", "mail", Status::Critical)]].concat());
    assert_eq!(apply(&mut store, drain("a", "", 3)), too_few(3, &[("db", 2), ("web", 1)]));
    assert_eq!(apply(&mut store, drain("a", "", 2)), too_few(2, &[("web", 1)]));
    assert_eq!(apply(&mut store, drain("a", "", 1)), Outcome::Done);
    assert!(store.check("a", "_node_maintenance").is_some());
    assert_eq!(apply(&mut store, drain("b", "web", 1)), too_few(1, &[("web", 0)]), "the node's check counts");
    assert_eq!(apply(&mut store, drain("a", "web-1", 9)), Outcome::Done);
}

#[test]
fn a_drain_creates_neither_node_nor_service() {
    let mut store = store(&[("a", "web", Status::Passing)]);
    assert!(matches!(apply(&mut store, drain("b", "", 1)), Outcome::Refused(Refusal::MissingNode { .. })));
    assert!(matches!(apply(&mut store, drain("a", "db", 1)), Outcome::Refused(Refusal::MissingService { .. })));
}

#[test]
fn a_drain_needs_the_permission_of_maintenance() {
    let store = store(&[("a", "web", Status::Passing)]);
    let permitted = |resource, name, level| {
        let rights = Rights::new(false, &[Rule::exact(resource, name, level)]);
        ["web", ""].map(|id| drain("a", id, 1).permit(&store, &rights).is_ok())
    };
    assert_eq!(permitted(Resource::Service, "web", Level::Write), [true, false]);
    assert_eq!(permitted(Resource::Service, "web", Level::Read), [false, false]);
    assert_eq!(permitted(Resource::Node, "a", Level::Write), [false, true]);
}
