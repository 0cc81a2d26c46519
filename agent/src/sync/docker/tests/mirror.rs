use super::super::inventory::Presence;
use super::super::marks::AgentState;
use super::super::ownership::needs_node_address;
use super::fixture::Fixture;
use serde_json::json;

#[test]
fn only_differences_are_written() {
    let mut fixture = Fixture::with_web();
    assert_eq!(fixture.step(3600), "");
    fixture.set_check("container:web", "web", "critical");
    assert_eq!(fixture.step(5), "running web");
    fixture.mirror.set_token_version(1);
    assert_eq!(fixture.step(5), "register web");
    fixture.run("m", "paused", "SERVICE_ID=web");
    assert_eq!(fixture.step(5), "paused web");
    fixture.agent = AgentState::default();
    assert_eq!(fixture.step(5), "register web");
    assert_eq!(fixture.agent.checks["container:web"].status.as_str(), "critical");
    fixture.run("m", "exited", "");
    assert_eq!(fixture.step(5), "deregister web");
    assert_eq!(fixture.step(5), "");
}

#[test]
fn heartbeats_are_sent_on_request() {
    let mut fixture = Fixture::with_web();
    fixture.settings.critical_when_stopped = true;
    assert_eq!([5, 5, 5, 5].map(|seconds| fixture.step(seconds)), ["", "running web", "", "running web"]);
}

#[test]
fn a_failing_check_is_run_early_only_at_the_start_and_later_gets_the_node_address_again() {
    let mut fixture = Fixture::with_web();
    fixture.set_check("service:web", "web", "critical");
    assert_eq!([9, 1, 20, 1].map(|seconds| fixture.step(seconds)), ["check web", "", "register web", ""]);
}

#[test]
fn an_id_stays_with_its_container_until_that_is_known_to_be_gone() {
    let mut fixture = Fixture::with_web();
    fixture.run("a", "healthy", "SERVICE_ID=WEB");
    assert_eq!(fixture.step(5), "");
    assert!(fixture.problems().starts_with(r#"container a: cannot register "WEB": the container m has this ID"#));
    fixture.observe("m", Presence::Unknown);
    assert_eq!(fixture.step(5), "");
    fixture.observe("m", Presence::Removed);
    assert_eq!([5, 0].map(|seconds| fixture.step(seconds)), ["deregister web", "register WEB"]);
    assert_eq!(fixture.agent.checks["service:web"].status.as_str(), "critical");
    assert_eq!(fixture.problems(), "");
}

#[test]
fn an_instance_ends_with_its_container_although_the_successor_is_refused() {
    let mut fixture = Fixture::with_web();
    fixture.observe("m", Presence::Removed);
    fixture.run("a", "healthy", "SERVICE_ID=web SERVICE_NAME=denied");
    assert_eq!([5, 0].map(|seconds| fixture.step(seconds)), ["deregister web", "refused web"]);
}

#[test]
fn other_services_are_neither_replaced_nor_removed() {
    let marks = json!({"external-source": "docker", "docker-source": "podman", "docker-container": "a"});
    for service in [
        json!({"ID": "db:1", "Name": "db", "Port": 8080}),
        json!({"ID": "DB:1", "Name": "web", "Port": 1}),
        json!({"ID": "db:1", "Name": "web", "Port": 8080, "Meta": marks}),
        json!({"ID": "db", "Name": "db", "Checks": [{"CheckID": "service:db:1"}]}),
    ] {
        let mut fixture = Fixture::new();
        fixture.register(service);
        fixture.run("a", "healthy", "SERVICE_ID=db:1");
        assert_eq!(fixture.step(5), "");
        assert!(fixture.problems().contains("the agent has another"));
        fixture.observe("a", Presence::Removed);
        assert_eq!(fixture.step(5), "");
    }
}

#[test]
fn an_instance_of_registrator_is_adopted_and_stays_in_service() {
    let mut fixture = Fixture::new();
    fixture.register(json!({"ID": "h:a:80", "Name": "web", "Address": "127.0.1.1", "Port": 8080}));
    fixture.run("a", "healthy", "");
    assert_eq!(fixture.step(0), "register h:a:80");
    assert_eq!(Vec::from_iter(fixture.agent.checks.values().map(|check| check.status.as_str())), ["passing"; 2]);
}

#[test]
fn a_container_cannot_adopt_a_service_by_declaring_its_port() {
    let mut fixture = Fixture::new();
    fixture.settings.internal = true;
    fixture.run("a", "healthy", "SERVICE_NAME= SERVICE_5432_NAME=db SERVICE_ID=db");
    for (address, writes) in [("", ""), ("172.17.0.2", "register db")] {
        fixture.register(json!({"ID": "db", "Name": "db", "Address": address, "Port": 5432}));
        assert_eq!(fixture.step(5), writes);
    }
}

#[test]
fn maintenance_outlasts_a_stop_but_not_the_container() {
    let mut fixture = Fixture::with_web();
    fixture.drain("web");
    fixture.run("m", "paused", "SERVICE_ID=web");
    assert_eq!(fixture.step(5), "paused web");
    fixture.run("m", "exited", "");
    assert_eq!([5, 5].map(|seconds| fixture.step(seconds)), ["stopped web", ""]);
    fixture.run("m", "healthy", "SERVICE_ID=web SERVICE_TAGS=new");
    assert_eq!([5, 0].map(|seconds| fixture.step(seconds)), ["register web", "running web"]);
    fixture.observe("m", Presence::Removed);
    assert_eq!([5, 5, 5].map(|seconds| fixture.step(seconds)), ["removed web", "", "deregister web"]);
}

#[test]
fn a_refused_write_is_retried_later_and_delays_no_other() {
    let mut fixture = Fixture::with_web();
    fixture.run("a", "healthy", "SERVICE_NAME=denied");
    assert_eq!(fixture.step(0), "refused h:a:80");
    fixture.run("m", "unhealthy", "SERVICE_ID=web");
    assert_eq!([1, 4].map(|seconds| fixture.step(seconds)), ["unhealthy web", "refused h:a:80"]);
    assert_eq!(fixture.problems(), r#"container a: cannot register "h:a:80": 403"#);
    fixture.observe("a", Presence::Removed);
    assert_eq!(fixture.step(5), "");
    assert_eq!(fixture.problems(), "");
}

#[test]
fn http_checks_and_loopback_depend_on_the_node_address() {
    let mut fixture = Fixture::new();
    fixture.run("a", "ports", "SERVICE_80_NAME=a SERVICE_80_CHECK_HTTP=/ SERVICE_9000_NAME=b");
    assert_eq!(fixture.step(0), "");
    assert!(fixture.problems().contains("agent:read") && fixture.problems().contains("only on loopback"));
    for (address, writes) in [
        ("127.0.0.1", "register h:a:80, register h:a:9000"),
        ("unknown", "running h:a:80, running h:a:9000"),
        ("10.0.0.1", "deregister h:a:9000, register h:a:80"),
    ] {
        fixture.agent.address = address.parse().ok();
        assert_eq!(fixture.step(10), writes);
    }
}

#[test]
fn nothing_is_written_or_renewed_while_the_engine_fails() {
    let mut fixture = Fixture::with_web();
    fixture.settings.critical_when_stopped = true;
    fixture.inventory.invalidate();
    assert_eq!(fixture.step(10), "");
    fixture.run("m", "healthy", "SERVICE_ID=web");
    assert_eq!(fixture.step(0), "running web");
    fixture.inventory.invalidate();
    fixture.agent = AgentState::default();
    assert_eq!(fixture.step(10), "");
}

#[test]
fn a_stop_signal_counts_even_if_the_engine_then_fails() {
    let mut fixture = Fixture::with_web();
    let event = json!({"Action": "kill", "Actor": {"ID": "m", "Attributes": {"signal": "15"}}});
    fixture.inventory.apply_event(fixture.now, &serde_json::from_value(event).unwrap());
    fixture.inventory.invalidate();
    assert_eq!(fixture.step(0), "stopping web");
}

#[test]
fn a_port_is_that_of_the_family_of_the_node() {
    for (is_ipv6, expected) in
        [(false, &[("h:a:80", 1), ("h:b:80", 2), ("h:c:80", 9)][..]), (true, &[("h:b:80", 1), ("h:c:80", 9)])]
    {
        let mut fixture = Fixture::new();
        for (id, bindings) in
            [("a", &[("0.0.0.0", "1")][..]), ("b", &[("0.0.0.0", "2"), ("::", "1")]), ("c", &[("", "9")])]
        {
            let bindings = Vec::from_iter(bindings.iter().map(|(ip, port)| json!({"HostIp": ip, "HostPort": port})));
            let ports = serde_json::from_value(json!({"80/tcp": bindings})).unwrap();
            fixture.run_with(id, "", |container| container.network_settings.ports = ports);
            assert_eq!(needs_node_address(&fixture.settings, &fixture.inventory), id != "a");
        }
        assert_eq!(fixture.problems().matches("IPv4 is assumed").count(), 2);
        fixture.agent.address = if is_ipv6 { "fd00::1" } else { "10.0.0.1" }.parse().ok();
        fixture.step(0);
        assert_eq!(
            Vec::from_iter(fixture.agent.services.values().map(|service| (&*service.id, service.port))),
            expected
        );
        assert_eq!(fixture.problems().contains("leads elsewhere at [::]:1"), is_ipv6);
    }
}

#[test]
fn a_second_network_changes_no_address() {
    let mut fixture = Fixture::new();
    fixture.settings.internal = true;
    let [front, back] = ["10.0.1.2", "10.0.2.2"].map(|ip| json!({"IPAddress": ip}));
    for (networks, address) in [
        (json!({"front": front}), "10.0.1.2"),
        (json!({"back": back, "front": front}), "10.0.1.2"),
        (json!({"back": back}), "10.0.2.2"),
    ] {
        fixture.run_with("a", "", |container| {
            container.network_settings.networks = serde_json::from_value(networks).unwrap()
        });
        fixture.step(0);
        assert_eq!(fixture.agent.services["h:a:80"].address, address);
    }
}
