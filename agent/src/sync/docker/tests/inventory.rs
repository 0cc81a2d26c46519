use super::super::checks::Health;
use super::super::inventory::{Inventory, Presence};
use super::super::objects::{Event, EventDecoder, Summary};
use super::*;
use lictor_base::time::Instant;
use serde_json::json;
use std::collections::BTreeSet;
use std::time::Duration;

fn at(seconds: u64) -> Instant {
    Instant::BOOT + Duration::from_secs(seconds)
}

fn event(id: &str, action: &str, signal: &str) -> Event {
    serde_json::from_value(json!({"Action": action, "Actor": {"ID": id, "Attributes": {"signal": signal}}})).unwrap()
}

/// Responds to all due inspections as Docker does during a stop, and returns their IDs.
fn inspect(inventory: &mut Inventory, now: Instant) -> Vec<String> {
    let ids: Vec<_> = std::iter::from_fn(|| inventory.start_inspection(now)).collect();
    for id in &ids {
        inventory.finish_inspection(
            now,
            id,
            Ok::<_, &str>(Presence::Present(Box::new(container("docker", "stopping", "")))),
        );
    }
    ids
}

#[test]
fn only_the_stop_signal_means_stopping_and_only_until_the_timeout_or_a_start() {
    let recorded = EventDecoder::default().push(&recording("docker", "events")).unwrap();
    let stop = recorded.iter().find(|event| event.action == "kill").unwrap();
    let start = event(&stop.actor.id, "start", "");
    let reload = event(&stop.actor.id, "kill", "1");
    let mut inventory = Inventory::default();
    for (second, event, health) in [
        (0, &start, Health::Running),
        (1, &reload, Health::Running),
        (2, stop, Health::Stopping),
        (61, &reload, Health::Stopping),
        (62, &reload, Health::Running),
        (63, stop, Health::Stopping),
        (64, &start, Health::Running),
    ] {
        inventory.apply_event(at(second), event);
        inspect(&mut inventory, at(second));
        assert_eq!(inventory.containers().next().unwrap().1.health, health, "at {second} s");
    }
}

#[test]
fn a_healthy_container_is_starting_again_only_after_its_own_restart() {
    let mut inventory = Inventory::default();
    inventory.track(at(0), "a");
    for (state, started_at, health) in [
        ("healthy", "1", Health::Running),
        ("starting", "1", Health::Running),
        ("starting", "2", Health::Starting),
        ("unhealthy", "2", Health::Unhealthy),
        ("starting", "2", Health::Starting),
    ] {
        let container = Container { started_at: Some(started_at.into()), ..container("docker", state, "") };
        inventory.finish_inspection(at(0), "a", Ok::<_, &str>(Presence::Present(Box::new(container))));
        assert_eq!(inventory.containers().next().unwrap().1.health, health);
    }
}

#[test]
fn an_event_comes_first_and_causes_two_inspections() {
    let mut inventory = Inventory::default();
    inventory.track(at(0), "a");
    inventory.apply_event(at(1), &event("b", "health_status", ""));
    inventory.apply_event(at(1), &event("c", "exec_start: true", ""));
    inventory.apply_event(at(1), &event("../info", "start", ""));
    assert_eq!(inspect(&mut inventory, at(1)), ["b", "a"]);
    assert_eq!(inventory.start_inspection(at(2)).unwrap(), "b");
    inventory.apply_event(at(2), &event("b", "die", ""));
    assert_eq!(inventory.start_inspection(at(3)), None, "the earlier inspection has not ended");
}

#[test]
fn lists_find_changes_without_inspecting_every_container() {
    let list = |status: &str| -> Vec<Summary> {
        (0..24).map(|id| serde_json::from_value(json!({"Id": id.to_string(), "Status": status})).unwrap()).collect()
    };
    let mut inventory = Inventory::default();
    inventory.apply_list(at(0), list("Up 1 second (healthy)"));
    assert_eq!(inspect(&mut inventory, at(0)).len(), 24);
    let mut inspected = BTreeSet::new();
    for second in [5, 10, 15] {
        inventory.apply_list(at(second), list(&format!("Up {second} seconds (healthy)")));
        let ids = inspect(&mut inventory, at(second));
        assert_eq!(ids.len(), 8);
        inspected.extend(ids);
    }
    assert_eq!(inspected.len(), 24);
    inventory.apply_list(at(20), list("Up 20 seconds (unhealthy)"));
    assert_eq!(inspect(&mut inventory, at(20)).len(), 24);
}

#[test]
fn only_its_own_inspection_removes_a_container() {
    for engine in ENGINES {
        let mut inventory = Inventory::default();
        inventory.apply_list(at(0), decode(&recording(engine, "list")).unwrap());
        let ids = inspect(&mut inventory, at(0));
        for (second, is_removed, left) in [(5, false, 3), (10, true, 0)] {
            inventory.apply_list(at(second), Vec::new());
            while let Some(id) = inventory.start_inspection(at(second)) {
                inventory.finish_inspection(
                    at(second),
                    &id,
                    if is_removed { Ok(Presence::Removed) } else { Err("500") },
                );
            }
            assert!(
                ids.iter()
                    .all(|id| *inventory.get(id) == if is_removed { Presence::Removed } else { Presence::Unknown })
            );
            assert_eq!(inventory.problems().len(), left);
        }
        inventory.apply_list(at(15), Vec::new());
        assert_eq!(inventory.next_inspection(), None, "removed containers are forgotten");
    }
}

#[test]
fn a_huge_event_is_skipped() {
    let mut decoder = EventDecoder::default();
    for _ in 0..3 {
        assert!(decoder.push(&vec![b'{'; 1 << 20]).unwrap().is_empty());
    }
    assert!(decoder.push(b"\n").unwrap().is_empty());
    assert_eq!(decoder.push(&recording("docker", "events")).unwrap().len(), 8);
}
