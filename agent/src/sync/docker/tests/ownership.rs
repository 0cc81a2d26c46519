use super::super::inventory::Presence;
use super::super::objects::Info;
use super::fixture::Fixture;
use serde_json::json;

/// An instance as 9b0f703 registers it.
fn register_unmarked(fixture: &mut Fixture, id: &str, container: &str) {
    let meta =
        json!({"external-source": "docker", "docker-source": fixture.settings.source(), "docker-container": container});
    let checks = ["container", "service"].map(|kind| json!({"CheckID": format!("{kind}:{id}"), "Status": "passing"}));
    fixture.register(json!({"ID": id, "Name": "web", "Port": 8080, "Tags": ["v1"], "Meta": meta, "Checks": checks}));
}

#[test]
fn an_instance_of_an_earlier_release_keeps_its_id_and_its_health() {
    let mut fixture = Fixture::new();
    register_unmarked(&mut fixture, "former:a:80", "a");
    fixture.run("a", "healthy", "");
    assert_eq!([0, 0].map(|seconds| fixture.step(seconds)), ["running former:a:80, register former:a:80", ""]);
    assert!(fixture.agent.checks.values().all(|check| check.status.as_str() == "passing"));
}

#[test]
fn a_leftover_of_an_earlier_release_is_removed_only_by_its_source_or_host_name() {
    for (source, id, is_removed) in
        [(None, "h:a:80", true), (None, "h2:a:80", false), (None, "web", false), (Some("s"), "web", true)]
    {
        let mut fixture = Fixture::new();
        fixture.settings.source = source.map(str::to_owned);
        register_unmarked(&mut fixture, id, "a");
        fixture.observe("a", Presence::Removed);
        assert_eq!(fixture.step(0).starts_with("deregister"), is_removed, "{id}");
        assert_eq!(fixture.problems().contains(id), !is_removed, "{id}");
    }
}

#[test]
fn stored_notes_keep_their_meaning() {
    let info =
        |id: &str| serde_json::from_value::<Info>(json!({"Name": "h", "ID": id, "DockerRootDir": "56789"})).unwrap();
    assert_eq!(info("1234").identity(&info("1234")), "h/e3069283");
    assert_eq!(info("a").identity(&info("b")), info("c").identity(&info("d")));
    for (engine, writes) in [("h/e3069283", "deregister web"), ("h/00000000", "")] {
        let mut fixture = Fixture { engine, ..Fixture::new() };
        register_unmarked(&mut fixture, "web", "a");
        fixture.agent.checks.get_mut("container:web").unwrap().notes =
            r#"{"Engine":"h/e3069283","StartedAt":"1"}"#.into();
        fixture.observe("a", Presence::Removed);
        assert_eq!(fixture.step(0), writes);
    }
}

#[test]
fn a_renamed_engine_keeps_its_instances_and_a_copy_of_its_machine_does_not_take_them() {
    for (ip, writes) in [("10.0.0.1", "running h:a:80, register h:a:80"), ("10.0.0.2", "register h2:a:80")] {
        let mut fixture = Fixture::new();
        fixture.settings.ip = "10.0.0.1".parse().ok();
        fixture.run("a", "healthy", "");
        fixture.step(0);
        fixture.restart("h2");
        fixture.engine = "e2";
        fixture.settings.ip = ip.parse().ok();
        fixture.run("a", "healthy", "");
        assert_eq!(fixture.step(0), writes);
    }
}

#[test]
fn after_a_reset_of_the_engine_only_the_same_address_replaces_an_instance() {
    for (ip, writes) in [("", ["deregister web", "register web"]), ("10.0.0.2", ["", ""])] {
        let mut fixture = Fixture { engine: "e2", ..Fixture::with_web() };
        fixture.restart("h");
        fixture.settings.ip = ip.parse().ok();
        fixture.observe("m", Presence::Removed);
        fixture.run("a", "healthy", "SERVICE_ID=web");
        assert_eq!([0, 0].map(|seconds| fixture.step(seconds)), writes);
    }
}

#[test]
fn a_renamed_container_keeps_its_id_and_the_next_one_of_that_name_gets_another() {
    let mut fixture = Fixture::new();
    let named = |fixture: &mut Fixture, id, name: &str| {
        fixture.run_with(id, "SERVICE_CHECK_TTL=1h", |container| container.name = name.into())
    };
    named(&mut fixture, "b", "web");
    assert_eq!([0, 0].map(|seconds| fixture.step(seconds)), ["register h:web:80", "running h:web:80"]);
    named(&mut fixture, "a", "web");
    assert_eq!(fixture.step(0), "");
    named(&mut fixture, "b", "old");
    assert_eq!([0, 0].map(|seconds| fixture.step(seconds)), ["register a:web:80", "running a:web:80"]);
    fixture.observe("b", Presence::Removed);
    assert_eq!([0, 0].map(|seconds| fixture.step(seconds)), ["deregister h:web:80", ""]);
}

#[test]
fn no_health_survives_a_start_even_if_the_sync_restarts_at_each_step() {
    let mut fixture = Fixture::with_web();
    for writes in ["stopped web", "uncheck web", "register web", "running web, register web"] {
        fixture.restart("h");
        fixture.run_with("m", "SERVICE_ID=web", |container| container.state.started_at = Some("later".into()));
        assert_eq!(fixture.step(0), writes);
        assert!(fixture.agent.checks.values().any(|check| check.status.as_str() == "critical"), "after {writes}");
    }
}

#[test]
fn a_replacement_keeps_the_maintenance_and_nothing_else() {
    let mut fixture = Fixture::with_web();
    fixture.drain("web");
    fixture.observe("m", Presence::Removed);
    assert_eq!(fixture.step(0), "removed web");
    fixture.run("a", "healthy", "SERVICE_ID=web");
    assert_eq!(
        [9, 0, 60].map(|seconds| fixture.step(seconds)),
        ["uncheck web", "register web", "running web, register web"]
    );
    assert!(fixture.agent.is_in_maintenance("web"));
}

#[test]
fn a_replacement_keeps_the_maintenance_under_a_former_host_name_and_through_a_failure_of_the_engine() {
    let mut fixture = Fixture::new();
    fixture.run("a", "healthy", "");
    fixture.step(0);
    fixture.drain("h:a:80");
    fixture.restart("h2");
    fixture.observe("a", Presence::Removed);
    assert_eq!(fixture.step(0), "removed h:a:80");
    fixture.inventory.invalidate();
    assert_eq!(fixture.step(60), "");
    fixture.inventory.apply_list(fixture.now, Vec::new());
    assert_eq!(fixture.step(0), "removed h:a:80");
    fixture.run_with("b", "", |container| container.name = "a".into());
    assert_eq!([0, 0].map(|seconds| fixture.step(seconds)), ["uncheck h:a:80", "register h:a:80"]);
}

#[test]
fn two_syncs_of_one_engine_keep_the_same_of_two_ids() {
    for host_name in ["h1", "h2"] {
        let mut fixture = Fixture::new();
        fixture.restart(host_name);
        register_unmarked(&mut fixture, "h1:a:80", "a");
        register_unmarked(&mut fixture, "h2:a:80", "a");
        fixture.run("a", "healthy", "");
        assert!(fixture.step(0).starts_with("deregister h2:a:80"));
    }
}

#[test]
fn an_identity_that_is_learned_late_replaces_the_host_name() {
    let mut fixture = Fixture { engine: "e2", ..Fixture::with_web() };
    assert_eq!([0, 0].map(|seconds| fixture.step(seconds)), ["register web", ""]);
    assert!(fixture.agent.checks["container:web"].notes.contains("e2"));
}
