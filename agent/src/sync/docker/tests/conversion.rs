use super::super::checks::Health;
use super::super::objects::signal_number;
use super::*;
use lictor_base::json::Object;
use serde_json::json;

/// Compares the instances, and the beginnings of the errors, for both engines.
#[track_caller]
fn check(settings: &Settings, name: &str, labels: &str, instances: &[&str], errors: &[&str]) {
    for engine in ENGINES {
        let container = convert(settings, &inspection(engine, name, labels));
        let found = container.instances.iter().map(|instance| {
            let address = instance.address_text();
            format!("{} {} {address}:{} [{}]", instance.id, instance.name, instance.port, instance.tags.join("|"))
        });
        assert_eq!(Vec::from_iter(found), instances, "{engine}");
        assert_eq!(container.errors.len(), errors.len(), "{engine}: {:?}", container.errors);
        for (error, start) in container.errors.iter().zip(errors) {
            assert!(error.to_string().starts_with(start), "{engine}: {error}");
        }
    }
}

#[test]
fn only_named_ports_that_clients_can_reach_are_registered() {
    check(&settings(), "healthy", "", &["h:web:80 web :8080 [v1]"], &[]);
    check(
        &settings(),
        "healthy",
        "SERVICE_81_NAME=admin",
        &["h:web:80 web :8080 [v1]"],
        &["port 81 is not registered"],
    );
    check(&settings(), "healthy", "SERVICE_IGNORE=yes SERVICE_81_NAME=admin", &[], &[]);
    check(&settings(), "ports", "SERVICE_8081_NAME=a", &[], &["SERVICE_8081_NAME names the host's port"]);
    check(&settings(), "exited", "", &[], &[]);
    check(&settings(), "ports", "", &[], &[]);
    check(&settings(), "host", "", &["h:host:80 web :80 []"], &[]);
}

#[test]
fn several_ports_are_named_as_by_registrator() {
    let all = [
        "h:ports:53:udp httpd-53 :5353 [udp]",
        "h:ports:80 httpd-80 :8081 []",
        "tls shop 10.99.0.1:8443 []",
        "h:ports:9000 httpd-9000 127.0.0.1:9000 []",
    ];
    check(&Settings { all: true, ..settings() }, "ports", "SERVICE_443_NAME=shop SERVICE_443_ID=tls", &all, &[]);
    check(
        &settings(),
        "ports",
        "SERVICE_NAME=a SERVICE_IGNORE=1 SERVICE_80_IGNORE=",
        &["h:ports:80 a-80 :8081 []"],
        &[],
    );
}

#[test]
fn labels_override_variables_and_flags_add_tags() {
    let settings = Settings { tags: vec!["all".into()], tag_labels: vec!["traefik.".into()], ..settings() };
    let labels = r"SERVICE_TAGS=a\,b,c traefik.rule=Host(`a`,`b`) other=1";
    check(&settings, "healthy", labels, &["h:web:80 web :8080 [a,b|c|all|traefik.rule=Host(`a`,`b`)]"], &[]);
    check(
        &settings,
        "healthy",
        "SERVICE_TAGS=a SERVICE_80_tags=b SERVICE_8080_TAGS=c",
        &["h:web:80 web :8080 [b|all]"],
        &[],
    );
}

#[test]
fn ip_replaces_every_address_but_loopback() {
    let settings = Settings { ip: "192.0.2.1".parse().ok(), ..settings() };
    let instances =
        ["h:ports:80 a 192.0.2.1:8081 []", "h:ports:443 b 192.0.2.1:8443 []", "h:ports:9000 c 127.0.0.1:9000 []"];
    check(&settings, "ports", "SERVICE_80_NAME=a SERVICE_443_NAME=b SERVICE_9000_NAME=c", &instances, &[]);
}

#[test]
fn an_internal_address_is_of_the_named_or_the_initial_network() {
    let settings = Settings { internal: true, ..settings() };
    let error = "not registered: set SERVICE_NETWORK to one of its networks: back, front";
    check(&settings, "ports", "SERVICE_NAME=a SERVICE_NETWORK=side", &[], &[error]);
    check(&settings, "host", "", &["h:host:80 web :80 []"], &[]);
    let addresses = |engine, name, labels| {
        let instances = convert(&settings, &inspection(engine, name, labels)).instances;
        Vec::from_iter(instances.iter().map(|instance| format!("{}:{}", instance.address_text(), instance.port)))
    };
    assert_eq!(addresses("docker", "ports", "SERVICE_7_NAME=a"), ["172.18.0.2:7"]);
    assert_eq!(addresses("docker", "healthy", ""), ["172.17.0.2:80", "172.17.0.2:81"]);
    assert_eq!(addresses("podman", "healthy", ""), ["10.88.0.2:80", "10.88.0.2:81"]);
    assert_eq!(addresses("docker", "ports", "SERVICE_7_NAME=a SERVICE_NETWORK=front"), ["172.18.0.2:7"]);
    assert_eq!(addresses("podman", "ports", "SERVICE_53_NAME=a SERVICE_NETWORK=back"), ["10.89.1.2:53"]);
}

#[test]
fn a_task_of_swarm_is_not_at_its_ingress_address() {
    let networks = serde_json::json!({"ingress": {"IPAddress": "10.0.0.5"}, "shop": {"IPAddress": "10.0.1.5"}});
    let mut task = inspection("docker", "healthy", "");
    task.network_settings = serde_json::from_value(serde_json::json!({"Networks": networks})).unwrap();
    assert_eq!(task.default_address(), Some([10, 0, 1, 5].into()));
}

#[test]
fn states_and_stop_settings_are_read_from_both_engines() {
    for engine in ENGINES {
        let states = ["starting", "healthy", "unhealthy", "paused", "exited", "ports"];
        let found = states.map(|name| container(engine, name, "").health.as_str());
        assert_eq!(found, ["starting", "running", "unhealthy", "paused", "stopped", "running"]);
        let default_seconds = if engine == "docker" { 60 } else { 10 };
        for (name, signal, seconds) in [("healthy", 15, default_seconds), ("ports", 3, 30)] {
            let container = container(engine, name, "");
            assert_eq!(container.stop_signal, Some(signal));
            assert_eq!(container.stop_timeout.as_secs(), seconds);
        }
    }
    assert_eq!(container("podman", "stopping", "").health, Health::Stopping);
    let mut recent = inspection("podman", "stopping", "");
    recent.state.status = "running".to_owned();
    assert_eq!(Health::of(&recent.state), Health::Stopping);
    assert_eq!(["winch", "SIGRTMIN+3", "SIGRTMIN+255"].map(signal_number), [Some(28), Some(37), None]);
}

#[test]
fn metadata_has_no_variables_and_no_forged_marks() {
    for engine in ENGINES {
        let inspection = inspection(engine, "healthy", "SERVICE_ZONE=a SERVICE_80_ZONE=b SERVICE_DOCKER-CONTAINER=c");
        let container = convert(&settings(), &inspection);
        let meta = json!({"zone": "b", "external-source": "docker", "docker-source": "default", "docker-container": inspection.id});
        assert_eq!(json!(container.instances[0].meta), meta);
        assert!(!format!("{container:?}").contains("hunter2"));
    }
    let error = decode::<Inspection>(br#"{"Config": {"Env": "SERVICE_PASSWORD=hunter2"}}"#).err().unwrap();
    assert!(!error.to_string().contains("hunter2"));
}

#[test]
fn a_wrong_label_is_named() {
    for label in [
        "SERVICE_NAME=Consul",
        "SERVICE_80_NAME=a\nb",
        "SERVICE_ID=a/../db",
        "SERVICE_ID=..",
        "SERVICE_CHECK_HTTP=@example.com/",
        "SERVICE_CHECK_HTTP_METHOD=( SERVICE_CHECK_HTTP=/",
        "SERVICE_CHECK_TTL=10",
        "SERVICE_CHECK_INTERVAL=0s",
        "SERVICE_CHECK_INITIAL_STATUS=up",
    ] {
        let (name, _) = label.split_once('=').unwrap();
        check(&settings(), "healthy", label, &[], &[&format!("not registered: {name} must be")]);
    }
    for name in ["SERVICE_CHECK_SCRIPT", "SERVICE_80_CHECK_CMD", "SERVICE_CHECK_HTPP", "SERVICE_A.B"] {
        check(
            &settings(),
            "healthy",
            &format!("{name}=a"),
            &["h:web:80 web :8080 [v1]"],
            &[&format!("{name} is ignored")],
        );
    }
}

#[test]
fn a_container_has_limits() {
    let tags = format!("SERVICE_TAGS={}", "a".repeat(33_000));
    check(&settings(), "healthy", &tags, &[], &["not registered: its settings"]);
    let ports: String = (1..=129).map(|port| format!("SERVICE_{port}_NAME=a ")).collect();
    check(&settings(), "host", &ports, &[], &["not registered: it has more than 128 ports"]);
    let meta = |count| String::from_iter((0..count).map(|number| format!("SERVICE_K{number}=a ")));
    check(&settings(), "healthy", &meta(61), &["h:web:80 web :8080 [v1]"], &[]);
    check(&settings(), "healthy", &meta(62), &[], &["not registered: it has more than 61"]);
}

#[test]
fn check_keys_become_definitions_that_the_agent_accepts() {
    for (keys, expected) in [
        ("SCRIPT=reboot", json!({"TCP": "[fd00::1]:1", "Interval": "10s"})),
        ("TCP=1 GRPC=1 INTERVAL=2s TIMEOUT=1s", json!({"TCP": "[fd00::1]:1", "Interval": "2s", "Timeout": "1s"})),
        ("TTL=9s TCP=1 INTERVAL=2s DEREGISTER_AFTER=5m", json!({"TTL": "9s", "DeregisterCriticalServiceAfter": "5m"})),
        ("GRPC=1 GRPC_USE_TLS=1", json!({"GRPC": "[fd00::1]:1", "GRPCUseTLS": true, "Interval": "10s"})),
        ("HTTP=/a?b HTTPS=/", json!({"HTTP": "http://[fd00::1]:1/a?b", "DisableRedirects": true, "Interval": "10s"})),
        (
            "HTTPS=/ HTTPS_METHOD=HEAD TLS_SKIP_VERIFY=1",
            json!({"HTTP": "https://[fd00::1]:1/", "Method": "HEAD", "TLSSkipVerify": true, "DisableRedirects": true, "Interval": "10s"}),
        ),
    ] {
        let labels: String = keys.split(' ').map(|key| format!("SERVICE_CHECK_{key} ")).collect();
        let container = container("docker", "healthy", &labels);
        let check = container.instances[0].check.as_ref().unwrap();
        let definition = check.definition("[fd00::1]:1".parse().unwrap());
        lictor_local::ServiceSpec::parse(&json!({"Name": "web", "Check": definition})).unwrap();
        let expected: lictor_client::bodies::check::CheckDefinition = Object::decode(&expected).unwrap();
        assert_eq!(json!(definition), json!(expected));
    }
    for (labels, has_check) in [("", false), ("SERVICE_CHECK_HTTP=/", false), ("SERVICE_CHECK_TTL=9s", true)] {
        let udp = container("docker", "ports", &format!("SERVICE_53_NAME=dns {labels}"));
        assert_eq!(udp.instances[0].check.is_some(), has_check, "{labels}");
    }
}

#[test]
fn copied_labels_go_to_one_port() {
    let settings = Settings { tag_labels: vec!["t.".into()], ..settings() };
    for (labels, expected, errors) in [
        ("t.a=1", "80: t.a=1", 0),
        ("t.a=1 SERVICE_80_IGNORE=1", "443: t.a=1", 0),
        ("t.a=1 SERVICE_80_IGNORE=False", "80: t.a=1", 0),
        ("t.a=1 SERVICE_80_CHECK_HTTP=wrong", "", 1),
        ("t.Server.Port=443", "443: t.Server.Port=8443", 0),
        ("t.server.port=8443", "443: t.server.port=8443", 0),
        ("t.server.port=80 SERVICE_80_IGNORE=1", "443: t.server.port=8081", 0),
        ("t.udp.services.a.server.port=53", "53:udp: t.udp.services.a.server.port=5353", 0),
        ("t.server.port=7", "", 1),
        ("t.a.server.port=80 t.b.server.port=9000", "", 1),
    ] {
        let container = convert(&settings, &inspection("docker", "ports", &format!("SERVICE_NAME=a {labels}")));
        let copied = container.instances.iter().flat_map(|instance| {
            let tags = instance.tags.iter().filter(|tag| tag.starts_with("t."));
            tags.map(|tag| format!("{}: {tag}", instance.id.trim_start_matches("h:ports:")))
        });
        assert_eq!((&*Vec::from_iter(copied).join(", "), container.errors.len()), (expected, errors), "{labels}");
    }
}

#[test]
fn a_one_off_container_is_skipped_and_a_member_of_a_pod_should_name_its_port() {
    check(&settings(), "healthy", "com.docker.compose.oneoff=True", &[], &[]);
    check(&settings(), "healthy", "com.docker.compose.oneoff=False", &["h:web:80 web :8080 [v1]"], &[]);
    for (labels, errors) in [("SERVICE_NAME=a", 1), ("SERVICE_80_NAME=a", 0)] {
        let mut member = inspection("podman", "ports", labels);
        member.host_config.network_mode = "container:infra".to_owned();
        assert_eq!(convert(&settings(), &member).errors.len(), errors);
    }
}

#[test]
fn the_added_tcp_check_can_be_switched_off() {
    for (no_tcp_check, labels, has_check) in [
        (false, "SERVICE_CHECK_TCP=false", false),
        (false, "SERVICE_CHECK_TCP=false SERVICE_CHECK_GRPC=1", true),
        (true, "", false),
        (true, "SERVICE_CHECK_TCP=yes", true),
        (true, "SERVICE_CHECK_HTTP=/", true),
    ] {
        let container = convert(&Settings { no_tcp_check, ..settings() }, &inspection("docker", "healthy", labels));
        assert_eq!(container.instances[0].check.is_some(), has_check, "{labels}");
    }
}

#[test]
fn copied_labels_avoid_a_port_on_loopback() {
    let mut inspection = inspection("docker", "ports", "SERVICE_NAME=a t.a=1");
    let ports = &mut inspection.network_settings.ports;
    let loopback = ports.remove("9000/tcp").unwrap();
    ports.insert("22/tcp".to_owned(), loopback);
    let container = convert(&Settings { tag_labels: vec!["t.".into()], ..settings() }, &inspection);
    assert_eq!(container.instances.iter().find(|instance| instance.tags == ["t.a=1"]).unwrap().id, "h:ports:80");
}
