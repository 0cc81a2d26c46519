use super::*;
use clap::Command;
use lictor_catalog::model::Signing;
use lictor_gossip::Key;
use proptest::prelude::*;
use serde_json::json;
use std::path::PathBuf;
use std::time::Duration;

fn host() -> Host {
    Host::new("box", &[("lo", [127, 0, 0, 1].into()), ("eth0", [10, 0, 0, 7].into())])
}

fn fixture(name: &str) -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("src/fixtures").join(name)
}

fn files(names: &[&str]) -> AgentArgs {
    AgentArgs { paths: names.iter().map(|name| fixture(name)).collect(), ..AgentArgs::default() }
}

fn fragments(texts: &[&str]) -> AgentArgs {
    AgentArgs { fragments: texts.iter().map(|text| (*text).to_owned()).collect(), ..AgentArgs::default() }
}

fn flags(argv: &[&str]) -> AgentArgs {
    let matches =
        flags::arguments(Command::new("agent")).no_binary_name(true).try_get_matches_from(argv).expect("flags");
    flags::read(&matches).expect("arguments")
}

#[track_caller]
fn loaded(args: AgentArgs) -> Resolved {
    load(&args, &host()).expect("a configuration")
}

#[test]
fn the_command_is_sound() {
    Command::debug_assert(flags::arguments(Command::new("agent")));
}

#[test]
fn figures_are_named_and_filtered_as_configured() {
    let plain = loaded(AgentArgs { dev: true, ..AgentArgs::default() }).telemetry;
    assert_eq!((plain.prefix.as_str(), plain.hostname.as_str(), plain.prometheus), ("consul", "box", false));
    let text = r#"telemetry { metrics_prefix = "lictor" disable_hostname = true prometheus_retention_time = "24h"
                              prefix_filter = ["+lictor.raft", "-lictor.rpc"] filter_default = false }"#;
    let own = loaded(AgentArgs { dev: true, ..fragments(&[text]) });
    assert_eq!(own.warnings, [""; 0]);
    let own = own.telemetry;
    assert_eq!((own.prefix.as_str(), own.hostname.as_str(), own.prometheus), ("lictor", "", true));
    assert_eq!(own.filters, [("lictor.raft".to_owned(), true), ("lictor.rpc".to_owned(), false)]);
    assert!(!own.filter_default);
    let odd = loaded(AgentArgs { dev: true, ..fragments(&[r#"telemetry { prefix_filter = ["raft"] }"#]) });
    assert!(odd.warnings[0].contains("Filter rule must begin with either '+' or '-': \"raft\""), "{:?}", odd.warnings);
    assert_eq!(odd.telemetry.filters, []);
}

#[test]
fn a_documented_server_loads() {
    let server = loaded(files(&["server.hcl"]));
    assert_eq!(server.datacenter, "east-aws");
    assert_eq!(server.primary_datacenter, "east-aws");
    assert_eq!((server.server, server.bootstrap, server.bootstrap_expect), (true, false, 3));
    assert_eq!(server.node_name, "foobar");
    assert_eq!(server.addresses.bind.to_string(), "10.0.0.7");
    assert_eq!(server.addresses.advertise.to_string(), "10.0.0.7");
    let http: Vec<String> = server.addresses.http.iter().map(ToString::to_string).collect();
    assert_eq!(http, ["10.0.0.7:8501", "127.0.0.1:8501"]);
    assert_eq!(server.addresses.dns[0].to_string(), "10.0.0.7:53");
    assert_eq!(server.addresses.server_rpc.to_string(), "10.0.0.7:8300");
    assert_eq!(server.encrypt.as_ref().map(Key::reveal), Some(&b"0123456789abcdef"[..]));
    assert_eq!(server.join.retry_join, ["10.0.0.2", "10.0.0.3:8301"]);
    assert_eq!((server.leave.leave_on_terminate, server.leave.skip_leave_on_interrupt), (true, true));
    assert_eq!(server.log.level, LogLevel::Warn);
    assert_eq!(server.node_meta["rack"], "r1");
    assert_eq!(server.raft.multiplier, Some(2));
    assert_eq!(server.leave.leave_drain_time, Duration::from_secs(1));
    assert_eq!(server.http_config.response_headers, [("Access-Control-Allow-Origin".to_owned(), "*".to_owned())]);
    assert_eq!(server.http_config.block_endpoints, ["/v1/debug"]);
    let dns = &server.dns_config;
    assert_eq!((dns.a_record_limit, dns.only_passing, dns.soa.min_ttl, dns.soa.refresh), (4, true, 60, 3600));
    assert_eq!(dns.service_ttl["web-*"], Duration::from_secs(30));
    assert_eq!((server.limits.kv_max_value_size, server.limits.txn_max_req_len), (1 << 20, 1 << 20));
    assert!(server.ui.enabled);
    let warnings = server.warnings.join("\n");
    assert!(warnings.contains("provider=azure"), "{warnings}");
    assert_eq!(dns.recursors, ["8.8.8.8:53".parse().expect("an address")]);
}

#[test]
fn every_key_of_the_clients_harness_is_accepted() {
    let server = loaded(files(&["harness.json"]));
    assert_eq!(server.node_id.expect("an id").to_string(), "6d7d2f4c-5b0f-4c34-9a3f-0c2a1f4b8a11");
    assert_eq!((server.bootstrap, server.bootstrap_expect, server.raft.multiplier), (true, 1, Some(1)));
    assert_eq!((server.datacenter.as_str(), server.primary_datacenter.as_str()), ("dc2", "dc1"));
    assert_eq!(server.addresses.http, [HttpAddr::Tcp("127.0.0.1:20002".parse().expect("an address"))]);
    let debug: Value = serde_json::from_str(&server.debug).expect("JSON");
    assert_eq!(debug["SerfAdvertiseAddrLAN"], "tcp://127.0.0.1:20004");
    assert_eq!(debug["EncryptKey"], "hidden");
    assert!(!server.debug.contains("MDEyMzQ1"), "the key stays out of sight");
    assert!(
        server.tls.incomplete.is_none()
            && server.tls.https.verify_incoming
            && server.tls.rpc.verify_incoming
            && server.tls.verify_outgoing
    );
}

#[test]
fn dev_needs_nothing_and_can_be_overridden() {
    let dev = loaded(flags(&["--dev"]));
    assert_eq!((dev.server, dev.bootstrap, dev.dev, dev.data_dir.is_none()), (true, true, true, true));
    assert_eq!(dev.addresses.bind.to_string(), "127.0.0.1");
    assert_eq!((dev.ports.grpc, dev.raft.multiplier, dev.log.level), (Some(8502), Some(1), LogLevel::Debug));
    assert_eq!((dev.ui.enabled, dev.leave.skip_leave_on_interrupt), (true, true));
    assert_eq!(dev.node_name, "box");
    assert_eq!(dev.warnings, Vec::<String>::new());
    let dev = loaded(flags(&["--dev", "--client=0.0.0.0", "--bind=10.0.0.7", "--http-port=-1", "--log-level=err"]));
    assert_eq!(
        (dev.addresses.http.len(), dev.addresses.dns[0].to_string().as_str(), dev.log.level),
        (0, "0.0.0.0:8600", LogLevel::Error)
    );
    assert_eq!(dev.addresses.advertise.to_string(), "10.0.0.7");
}

#[test]
fn a_client_has_consuls_defaults() {
    let client = loaded(flags(&["--data-dir=/d"]));
    assert_eq!(
        (client.server, client.leave.leave_on_terminate, client.leave.skip_leave_on_interrupt),
        (false, true, false)
    );
    assert_eq!(
        (client.addresses.bind.to_string().as_str(), client.addresses.advertise.to_string().as_str()),
        ("0.0.0.0", "10.0.0.7")
    );
    assert_eq!((client.addresses.serf_wan, client.ports.grpc_tls, client.raft.multiplier), (None, None, None));
    assert_eq!(client.check_config.check_update_interval, Duration::from_secs(300));
    assert_eq!(client.reconnect_timeout, Duration::from_secs(72 * 3600));
    assert_eq!(client.dns_config.domain, "consul.");
}

#[test]
fn later_sources_win_lists_grow_and_maps_merge() {
    let base = "data_dir = \"/d\" log_level = \"warn\" retry_join = [\"a\"] node_meta { x = \"1\" y = \"1\" }";
    let over = "log_level = \"error\" retry_join = [\"b\"] node_meta { y = \"2\" } ports { dns = 53 }";
    let mut args = flags(&["--retry-join=c", "--retry-join=d", "--node-meta=z:3:4", "--dns-port=54", "--server"]);
    args.fragments = vec![base.to_owned(), over.to_owned()];
    let merged = loaded(args);
    assert_eq!(merged.log.level, LogLevel::Error);
    assert_eq!(merged.join.retry_join, ["a", "b", "c", "d"]);
    assert_eq!(json!(merged.node_meta), json!({"x": "1", "y": "2", "z": "3:4"}));
    assert_eq!(merged.ports.dns, Some(54));
    assert!(merged.server);
}

#[test]
fn files_and_directories_are_read_in_order() {
    let scratch = tempfile::tempdir().unwrap();
    let root = scratch.path();
    let sub = root.join("conf.d");
    std::fs::create_dir_all(sub.join("deeper.hcl")).expect("made");
    let write = |path: PathBuf, text: &str| std::fs::write(path, text).expect("written");
    write(root.join("first.json"), "{\"DATACENTER\": \"first\", \"node_name\": \"first\"}");
    write(root.join("empty.json"), "");
    write(root.join("empty.hcl"), "\n");
    write(root.join("odd.conf"), "node_name = \"odd\"");
    write(root.join("LOUD.HCL"), "node_name = \"loud\"");
    write(sub.join("b.json"), "{\"node_name\": \"b\", \"retry_join\": [\"b\"]}");
    write(sub.join("a.hcl"), "node_name = \"a\"\nretry_join = [\"a\"]");
    write(sub.join("c.txt"), "this is not read");
    let flag = |name: &str, path: &str| format!("--config-{name}={}", root.join(path).display());
    let argv =
        [flag("file", "first.json"), flag("dir", "conf.d"), flag("file", "empty.json"), flag("file", "empty.hcl")];
    let mut argv: Vec<&str> = argv.iter().map(String::as_str).collect();
    argv.push("--data-dir=/d");
    let read = loaded(flags(&argv));
    assert_eq!((read.datacenter.as_str(), read.node_name.as_str()), ("first", "b"));
    assert_eq!(read.join.retry_join, ["a", "b"]);
    let swapped = [argv[1], argv[0], "--data-dir=/d"];
    assert_eq!(loaded(flags(&swapped)).node_name, "first");
    let odd = flag("file", "odd.conf");
    let error = load(&flags(&[&odd, "--data-dir=/d"]), &host()).expect_err("named, and not read").to_string();
    assert!(error.contains("odd.conf has unknown extension; must be .hcl or .json"), "{error}");
    assert_eq!(loaded(flags(&[&flag("file", "LOUD.HCL"), "--data-dir=/d"])).node_name, "loud");
    assert!(read.warnings.iter().any(|warning| warning.contains("skipping file") && warning.contains("c.txt")));
    assert_eq!(loaded(flags(&[&odd, "--data-dir=/d", "--config-format=hcl"])).node_name, "odd");
    write(root.join("bad.json"), "{\n  \"a\": }");
    let error = load(&flags(&[&flag("file", "bad.json")]), &host()).expect_err("bad").to_string();
    assert_eq!(error, format!("{}:2:8: expected value", root.join("bad.json").display()));
}

#[test]
fn definitions_gather_from_all_spellings() {
    let text = r#"
        service { name = "a" check { ttl = "1s" } check { ttl = "2s" } }
        services = [{ name = "b" }]
        services { name = "c" checks { ttl = "3s" } }
        check { name = "x" ttl = "9s" }
        checks = [{ name = "y" ttl = "9s" }]
    "#;
    let mut warnings = Vec::new();
    let args = fragments(&[text, "service { name = \"d\" }"]);
    let raw = merge(&args, &[], Errors::default(), &mut warnings).expect("merged");
    let list = |path: &str| -> Value {
        let list = raw.get(path).expect("there").value.as_array().expect("a list");
        list.iter().map(|definition| raw::parse_definition(definition.as_str().expect("a text")).0).collect()
    };
    let expected = json!([{"name": "a", "checks": [{"ttl": "1s"}, {"ttl": "2s"}]}, {"name": "b"},
                          {"name": "c", "checks": [{"ttl": "3s"}]}, {"name": "d"}]);
    assert_eq!(list("services"), expected);
    assert_eq!(list("checks"), json!([{"name": "x", "ttl": "9s"}, {"name": "y", "ttl": "9s"}]));
}

#[track_caller]
fn check_refused(text: &str, expected: &str) {
    let base = "data_dir = \"/d\"";
    let error = load(&fragments(&[base, text]), &host()).expect_err(text).to_string();
    assert!(error.contains(expected), "{text}\n  said: {error}\n  want: {expected}");
}

#[test]
fn a_long_list_of_errors_ends_with_a_count() {
    let keys = serde_json::Map::from_iter((0..10_000).map(|number| (format!("unknown_{number}"), json!(1))));
    let error = load(&fragments(&[&json!(keys).to_string()]), &host()).unwrap_err();

    let texts = error.texts();
    assert_eq!((texts.len(), texts[100].as_str()), (101, "and 9900 more"));
    assert!(error.to_string().starts_with("10000 errors occurred:"));
}

#[test]
fn each_mistake_is_named_with_its_remedy() {
    let here = "-hcl fragment 2: ";
    let check = |text: &str, expected: &str| check_refused(text, &format!("{here}{expected}"));
    check("datacentre = \"x\"", "invalid config key \"datacentre\"; did you mean \"datacenter\"?");
    check("ports { htpp = 1 }", "invalid config key \"ports.htpp\"; did you mean \"ports.http\"?");
    check("zzzzzzzzzzz = 1", "invalid config key \"zzzzzzzzzzz\"");
    check("server = \"yes\"", "server: expected true or false, got the text \"yes\"");
    check("ports { http = \"1\" }", "ports.http: expected a number, got the text \"1\"");
    check("ports = 1", "ports: expected a block, got 1");
    check("node_meta { a = 1 }", "node_meta.a: expected a text, got 1");
    check("retry_join = [1]", "retry_join: expected texts in this list, got 1");
    check("retry_interval = \"soon\"", "retry_interval = \"soon\": ");
    check("retry_interval = 30", "retry_interval: expected a duration such as \"10s\", got 30");
    check("datacenter = \"a.b\"", "datacenter = \"a.b\": may have letters, digits, - and _ only");
    check("node_id = \"x\"", "node_id = \"x\": must be a UUID");
    check("bind_addr = \"x\"", "bind_addr = \"x\": \"x\" is not an IP address");
    check("client_addr = \"{{ GetAllInterfaces }}\"", "client_addr = \"{{ GetAllInterfaces }}\": the template ends in");
    check(
        "addresses { dns = \"unix:///x\" }",
        "addresses.dns = \"unix:///x\": a unix socket is possible only for HTTP",
    );
    check("advertise_addr = \"0.0.0.0\"", "advertise_addr = \"0.0.0.0\": is no address that can be reached");
    check("ports { http = 70000 }", "ports.http = 70000: must be a port from 1 to 65535");
    check("ports { server = -1 }", "ports.server = -1: cannot be switched off");
    check("encrypt = \"????\"", "encrypt = (hidden): is not base64");
    check("encrypt = \"aGVsbG8=\"", "encrypt = (hidden): has 5 bytes; a key has 16, 24 or 32");
    check("log_level = \"loud\"", "log_level = \"loud\": must be trace, debug");
    check(
        "limits { kv_max_value_size = 65011713 }",
        "limits.kv_max_value_size = 65011713: must be at most 65011712: servers could not replicate more",
    );
    check("limits { txn_max_req_len = 100000000 }", "limits.txn_max_req_len = 100000000: must be at most 65011712");
    check(
        "performance { raft_multiplier = 11 }",
        "performance.raft_multiplier = 11: must be a whole number from 0 to 10",
    );
    check("domain = \"a b\"", "domain = \"a b\": is not a domain");
    check("alt_domain = \"node.x\"", "alt_domain = \"node.x\": cannot start with node");
    check(
        "dns_config { recursor_strategy = \"best\" }",
        "dns_config.recursor_strategy = \"best\": must be one of sequential, ",
    );
    check("serf_lan_allowed_cidrs = [\"x\"]", "serf_lan_allowed_cidrs = [\"x\"]: \"x\" is not a network");
    check("segment = \"x\"", "segment = \"x\": network segments are not supported");
    check(
        "http_config { block_endpoints = [\"v1\"] }",
        "http_config.block_endpoints = [\"v1\"]: \"v1\" must begin with /",
    );
    check("http_config { response_headers { \"a b\" = \"\" } }", "http_config.response_headers = ");
    check("dns_config { service_ttl { x = \"y\" } }", "dns_config.service_ttl = {\"x\":\"y\"}: x: ");
    check_refused("a = 1\nb = = 1", "-hcl fragment 2:2:5: expected a value, found '='");
}

#[test]
fn all_mistakes_of_the_files_are_told_at_once_and_before_those_of_the_machine() {
    let text = "node_id = \"x\" bind_addr = \"{{ GetInterfaceIP \\\"eth9\\\" }}\" service { name = \"a\" port = -1 }";
    let error = load(&fragments(&[text, "bootstrap = true"]), &host()).expect_err("wrong").to_string();
    let expected = "4 errors occurred:
  * -hcl fragment 1: service \"a\": port: -1 is out of range 0 to 65535
  * data_dir cannot be empty; set data_dir, give -data-dir=<path>, or use -dev to keep everything in memory
  * -hcl fragment 2: 'bootstrap = true' requires 'server = true'; add it (-server)
  * -hcl fragment 1: node_id = \"x\": must be a UUID of 36 characters, such as 8f246b77-f3e1-ff88-5b48-8ec93abf3e05";
    assert_eq!(error, expected);
    let text = "datacentre = 1 service { name = \"a\" prot = 1 } ports = 2";
    let error = load(&fragments(&["a = = 1", text]), &host()).expect_err("wrong").to_string();
    assert_eq!(error.lines().count(), 5, "{error}");
}

#[test]
fn definitions_that_cannot_be_run_are_named_with_their_file() {
    let script = "data_dir = \"/d\" service { name = \"web\" check { args = [\"true\"] interval = \"1s\" } }";
    let error = load(&fragments(&[script]), &host()).expect_err("no scripts").to_string();
    assert!(error.starts_with("-hcl fragment 1: service \"web\": check \"service:web\": it runs a program"), "{error}");
    let allowed = "enable_local_script_checks = true";
    assert_eq!(loaded(fragments(&[script, allowed])).services.len(), 1);
    let web = "data_dir = \"/d\" services { name = \"web\" }";
    let said = loaded(fragments(&[web, "service { id = \"WEB\" name = \"w\" }"])).warnings;
    let expected = "-hcl fragment 2: service \"WEB\" takes the place of the one in -hcl fragment 1: both have this id";
    assert_eq!(said, [expected]);
}

#[test]
fn node_meta_is_refused_in_consuls_words() {
    let check = |pair: &str, expected: &str| check_refused(&format!("node_meta {{ {pair} }}"), expected);
    check("\"\" = \"x\"", "Key cannot be blank");
    check("\"a b\" = \"x\"", "Couldn't load metadata pair ('a b', 'x'): Key contains invalid characters");
    check(&format!("{} = \"x\"", "k".repeat(129)), "Key is too long (limit: 128 characters)");
    check("consul-x = \"y\"", "Key prefix 'consul-' is reserved for internal use");
    check(&format!("k = \"{}\"", "v".repeat(513)), "Value is too long (limit: 512 characters)");
    let many: String = (0..65).map(|n| format!("k{n} = \"v\"\n")).collect();
    check(&many, "has 65 keys; at most 64 are possible");
}

#[test]
fn settings_that_do_not_go_together() {
    check_refused("server = true bootstrap = true bootstrap_expect = 3", "mutually exclusive");
    check_refused("bootstrap = true", "'bootstrap = true' requires 'server = true'");
    check_refused("bootstrap_expect = 3", "'bootstrap_expect > 0' requires 'server = true'");
    check_refused("ports { http = 8600 }", "ports.dns and ports.http are both on 127.0.0.1:8600");
    check_refused("ports { dns = 8301 }", "ports.serf_lan and ports.dns are both on 0.0.0.0:8301");
    check_refused("server = true ports { serf_wan = 8301 }", "ports.serf_lan and ports.serf_wan are both on");
    let elsewhere = "data_dir = \"/d\" bind_addr = \"10.0.0.7\" ports { http = 8301 }";
    assert!(load(&fragments(&[elsewhere]), &host()).is_ok(), "another address is another place");
    let error = load(&AgentArgs::default(), &host()).expect_err("no directory").to_string();
    assert!(error.starts_with("data_dir cannot be empty"), "{error}");
    let one = loaded(fragments(&["data_dir = \"/d\" server = true bootstrap_expect = 1"]));
    assert_eq!((one.bootstrap, one.bootstrap_expect, one.warnings.len()), (true, 1, 1));
}

#[test]
fn flags_of_the_wrong_kind_are_named() {
    let check = |flag: &str, expected: &str| {
        let matches =
            flags::arguments(Command::new("agent")).no_binary_name(true).try_get_matches_from([flag]).expect("flags");
        assert_eq!(flags::read(&matches).expect_err(flag).to_string(), expected);
    };
    check("--http-port=x", "-http-port=x: not a whole number");
    check("--node-meta=x", "-node-meta=x: write key:value");
    check("--config-format=toml", "-config-format=toml: there are only hcl and json");
    assert!(
        flags::arguments(Command::new("agent")).no_binary_name(true).try_get_matches_from(["--server=maybe"]).is_err()
    );
    let last = flags(&["--node=a", "--node=b", "--server", "--server=0"]);
    let resolved = loaded(AgentArgs { fragments: vec!["data_dir = \"/d\"".to_owned()], ..last });
    assert_eq!((resolved.node_name.as_str(), resolved.server), ("b", false));
}

proptest! {
    #[test]
    fn no_text_makes_loading_panic(text in "(?s)(ports|dns_config|service|node_meta|data_dir|[a-z]{0,3}| |=|\\{|\\}|\\[|\\]|\"|[0-9]|-|,|\n|é){0,30}") {
        let _ = load(&fragments(&[&text]), &host());
        for format in [Format::Hcl, Format::Json] {
            if let Ok(map) = file::parse("x", &text, format, &mut Vec::new()) {
                let _ = Raw::read("x", &map);
            }
        }
    }

    #[test]
    fn no_json_makes_loading_panic(bytes in proptest::collection::vec(any::<u8>(), 0..200)) {
        let text = String::from_utf8_lossy(&bytes);
        let _ = file::parse("x", &text, Format::Json, &mut Vec::new());
    }
}

#[test]
fn what_a_file_says_of_autopilot_and_connect_is_kept() {
    let bare = loaded(flags(&["--data-dir=/d"]));
    assert_eq!((bare.connect, &bare.autopilot), (true, &lictor_catalog::Autopilot::default()));
    let mut args = flags(&["--data-dir=/d", "--server"]);
    let block = "cleanup_dead_servers = false last_contact_threshold = \"1s\" max_trailing_logs = 9 min_quorum = 3 \
                 server_stabilization_time = \"3s\" upgrade_version_tag = \"v\"";
    args.fragments = vec![format!("connect {{ enabled = false }} autopilot {{ {block} }}")];
    let set = loaded(args);
    let autopilot = &set.autopilot;
    assert_eq!((set.connect, autopilot.cleanup_dead_servers, autopilot.max_trailing_logs), (false, false, 9));
    assert_eq!(
        (autopilot.last_contact_threshold, autopilot.server_stabilization_time),
        (Duration::from_secs(1), Duration::from_secs(3))
    );
    assert_eq!((autopilot.min_quorum, autopilot.upgrade_version_tag.as_str()), (3, "v"));
    let debug: Value = serde_json::from_str(&set.debug).expect("JSON");
    assert_eq!((&debug["AutopilotMinQuorum"], &debug["ConnectEnabled"]), (&json!(3), &json!(false)));
    assert_eq!((bare.trust_domain, &bare.signing), (None, &Signing::default()));
    let domain = "11111111-2222-3333-4444-555555555555";
    for config in [
        format!("ca_provider = \"consul\" ca_config {{ cluster_id = \"{domain}\" leaf_cert_ttl = \"1h\" }}"),
        format!("ca_config = {{ ClusterID = \"{domain}\", LeafCertTTL = \"1h\", CSRMaxPerSecond = 9 }}"),
    ] {
        let text = format!("connect {{ {config} }}");
        let set = loaded(fragments(&["data_dir = \"/d\"", &text]));
        assert_eq!(set.trust_domain.map(|id| id.to_string()).as_deref(), Some(domain));
        assert_eq!(set.signing, Signing { leaf_life: Duration::from_secs(3600), ..Signing::default() });
    }
    let check = |text: &str, expected: &str| check_refused(text, expected);
    check("autopilot { min_quorum = -1 }", "autopilot.min_quorum = -1: must be a whole number from 0 to 4294967295");
    check("autopilot { last_contact_threshold = \"soon\" }", "autopilot.last_contact_threshold = \"soon\"");
    check("connect { ca_provider = \"vault\" }", "connect.ca_provider = \"vault\": it needs connect.ca_config");
    check("connect { ca_config { leaf_cert_ttl = \"1m\" } }", "leaf cert TTL must be greater or equal than 1h0m0s");
    check("connect { ca_config { cluster_id = \"x\" } }", "cluster_id must be a UUID");
    check("connect { ca_config = 7 }", "connect.ca_config = 7: expected a JSON object, got a number");
}

#[test]
fn what_has_no_effect_yet_is_said_and_what_has_is_kept() {
    let said = |text: &str| loaded(fragments(&["data_dir = \"/d\"", text])).warnings.join("; ");
    let quiet =
        "ports { https = -1 grpc = 0 } discovery_max_stale = \"0s\" limits { request_limits { mode = \"disabled\" } }";
    assert_eq!(said(quiet), "");
    let loud =
        "ports { grpc = 8502 } raft_snapshot_threshold = 9 discovery_max_stale = \"5s\" translate_wan_addrs = true";
    assert_eq!(said(loud), "-hcl fragment 2: without effect so far: raft_snapshot_threshold");
    let text = "http_config { allow_write_http_from = [\"127.0.0.0/8\"] } tagged_addresses { lan = \"10.9.9.9\" }";
    let kept = loaded(fragments(&["data_dir = \"/d\"", text]));
    assert_eq!((kept.http_config.write_from.len(), kept.tagged_addresses["lan"].as_str()), (1, "10.9.9.9"));
    assert_eq!(kept.warnings, Vec::<String>::new());
    check_refused(
        "http_config { allow_write_http_from = [\"127.0.0.1\"] }",
        "http_config.allow_write_http_from = [\"127.0.0.1\"]: \"127.0.0.1\" is not a network; write an address",
    );
}

#[test]
fn what_is_written_twice_is_told_and_nothing_of_a_block_is_lost() {
    let said = |name: &str, text: &str| {
        let scratch = tempfile::tempdir().unwrap();
        let path = scratch.path().join(name);
        std::fs::write(&path, text).expect("written");
        let args = AgentArgs { paths: vec![path.clone()], ..flags(&["--data-dir=/d"]) };
        let read = load(&args, &host());
        let file = path.display().to_string();
        read.map(|read| (read.warnings.join("; ").replace(&file, "f"), read))
            .map_err(|error| error.to_string().replace(&file, "f"))
    };
    for (name, text) in
        [("a.hcl", "datacenter = \"a\"\ndatacenter = \"b\""), ("a.json", r#"{"datacenter": "a", "datacenter": "b"}"#)]
    {
        let (warnings, read) = said(name, text).expect("valid");
        assert_eq!(
            (warnings.as_str(), read.datacenter.as_str()),
            ("f: datacenter is written twice; the last one counts", "b")
        );
    }
    let (warnings, read) = said("b.hcl", "ports { http = 1 dns = 2 }\nports { http = 3 }").expect("valid");
    assert_eq!(
        (warnings.as_str(), read.ports.http, read.ports.dns),
        ("f: ports.http is written twice; the last one counts", Some(3), Some(2))
    );
    let two = r#"{"service": {"name": "a", "port": 80.0}, "service": {"name": "b"}, "ports": {"dns": 8.53e3}}"#;
    let (warnings, read) = said("c.json", two).expect("valid");
    assert_eq!((warnings.as_str(), read.services.len(), read.ports.dns), ("", 2, Some(8530)));
    let spelled = said("d.json", r#"{"Datacenter": "a", "datacenter": "b"}"#).expect_err("which one?");
    assert_eq!(
        spelled,
        "f:1:2: datacenter is written twice, as \"Datacenter\" and as \"datacenter\"; leave one of them out"
    );
}

#[test]
fn tls_counts_where_it_is_said_and_has_all_that_it_needs() {
    let files = "ca_file = \"ca\" cert_file = \"cert\" key_file = \"key\"";
    let tls = |text: &str| loaded(fragments(&["data_dir = \"/d\"", text])).tls;
    let faces = |tls: &TlsConfig| (tls.https.verify_incoming, tls.rpc.verify_incoming, tls.verify_outgoing);
    assert_eq!(tls(""), TlsConfig::default());
    let new = format!("tls {{ defaults {{ {files} verify_incoming = true }} https {{ verify_incoming = false }} }}");
    let old = format!("{files} verify_incoming = true verify_incoming_https = false");
    for text in [new, old] {
        let tls = tls(&text);
        assert_eq!(faces(&tls), (false, true, false), "{text}");
        assert_eq!(
            (&tls.https.own, &tls.rpc.own),
            (&Some(("cert".into(), "key".into())), &Some(("cert".into(), "key".into())))
        );
    }
    let named = tls(
        "datacenter = \"east\" tls { defaults { ca_file = \"ca\" } internal_rpc { verify_server_hostname = true } }",
    );
    assert_eq!((named.verify_outgoing, named.server_name.as_deref()), (true, Some("server.east.consul")));
    for (text, lacking) in [
        ("tls { defaults { verify_outgoing = true } }", "verifying servers needs a CA"),
        ("verify_incoming = true", "verifying clients needs a CA"),
        ("verify_incoming = true ca_file = \"ca\"", "needs a certificate of the agent's own"),
    ] {
        let told = tls(text).incomplete.expect(text);
        assert!(told.contains(lacking), "{told}");
    }
    check_refused(
        "tls { https { verify_server_hostname = true } }",
        "is only valid in tls.defaults and tls.internal_rpc",
    );
    check_refused("tls { defaults { tls_cipher_suites = \"NONE\" } }", "there is no cipher suite NONE");
    check_refused(
        "tls { defaults { tls_cipher_suites = \"TLS_RSA_WITH_AES_128_CBC_SHA\" } }",
        "names weak ciphers only",
    );
}

#[test]
fn enrolment_settings_of_the_other_role_are_ignored_with_a_warning() {
    for (text, key) in [
        ("auto_encrypt { allow_tls = true }", "auto_encrypt.allow_tls"),
        ("auto_config { authorization { enabled = true } }", "auto_config.authorization.enabled"),
        ("server = true auto_encrypt { tls = true }", "auto_encrypt.tls"),
        ("server = true auto_config { enabled = true }", "auto_config.enabled"),
    ] {
        let config = loaded(fragments(&["data_dir = \"data\"", text]));
        assert!(config.warnings.iter().any(|warning| warning.starts_with(&format!("{key} is ignored"))), "{text}");
        assert_eq!((config.tls.auto_encrypt, config.auto_config), Default::default());
    }
}

#[test]
fn any_data_dir_overrides_the_default_one() {
    let data_dir = |texts: &[&str]| loaded(fragments(texts)).data_dir;
    assert_eq!(data_dir(&["default_data_dir = \"/package\""]), Some("/package".into()));
    assert_eq!(data_dir(&["data_dir = \"/own\"", "default_data_dir = \"/package\""]), Some("/own".into()));
    let dev = loaded(AgentArgs { dev: true, ..fragments(&["default_data_dir = \"/package\""]) });
    assert_eq!((dev.data_dir, dev.warnings), (None, Vec::new()));
}

#[test]
fn a_file_that_is_named_twice_applies_once_at_its_last_position() {
    let scratch = tempfile::tempdir().unwrap();
    let dir = scratch.path();
    std::fs::write(dir.join("a.hcl"), "data_dir = \"/a\" retry_join = [\"a\"] service { name = \"web\" }")
        .expect("writable");
    std::fs::write(dir.join("b.hcl"), "data_dir = \"/b\"").expect("writable");
    let config = loaded(AgentArgs { paths: vec![dir.to_owned(), dir.join("./a.hcl")], ..AgentArgs::default() });
    assert_eq!(config.data_dir, Some("/a".into()));
    assert_eq!(config.join.names(), ["a"]);
    assert_eq!(config.warnings, Vec::<String>::new());
}

/// What an agent says of a file with this text.
fn said_of(path: &PathBuf, text: &[u8]) -> String {
    std::fs::write(path, text).expect("a folder for tests");
    let args = AgentArgs { paths: vec![path.clone()], ..fragments(&["data_dir = \"/d\""]) };
    let told = match load(&args, &host()) {
        Err(error) => error.texts(),
        Ok(resolved) => resolved.warnings.iter().map(|warning| format!("warning: {warning}")).collect(),
    };
    told.iter().map(|line| format!("{}\n", line.replace(&path.display().to_string(), "f"))).collect()
}

#[test]
fn mistakes_are_named_with_their_place_however_the_file_was_saved() {
    const CASE: &str = "\n--- ";
    const SAID: &str = "\n>>>";
    let stored = std::fs::read_to_string(fixture("refused.txt")).expect("the cases");
    let (about, cases) = stored.split_once(CASE).expect("a case");
    let mut now = about.to_owned();
    let mut differing = Vec::new();
    for case in cases.split(CASE) {
        let (format, text) = case.split_once('\n').expect("a format, and a text");
        let (text, expected) = text.split_once(SAID).expect("what is said of it");
        let scratch = tempfile::tempdir().unwrap();
        let path = scratch.path().join(format!("refused.{format}"));
        let said = said_of(&path, text.as_bytes());
        let windows = text.replace('\n', "\r\n");
        let wide: Vec<u8> = std::iter::once(0xfeff).chain(windows.encode_utf16()).flat_map(u16::to_le_bytes).collect();
        for saved in [format!("\u{feff}{text}").into_bytes(), windows.into_bytes(), wide] {
            assert_eq!(said_of(&path, &saved), said, "{text}");
        }
        now += &format!("{CASE}{format}\n{text}{SAID}\n{}", said.trim());
        if expected.trim() != said.trim() {
            differing.push(format!("{text}\n{said}"));
        }
    }
    if std::env::var_os("WRITE_DOCS").is_some() {
        std::fs::write(fixture("refused.txt"), now).expect("writable");
    } else {
        assert!(differing.is_empty(), "{}", differing.join("\n"));
    }
}

#[test]
fn an_agent_is_not_its_own_recursor() {
    let read = loaded(fragments(&[
        "data_dir = \"/d\" ports { dns = 53 } recursors = [\"127.0.0.1\", \"10.0.0.9:5353\", \"a.example\"]",
    ]));
    assert_eq!(read.dns_config.recursors, ["10.0.0.9:5353".parse().expect("an address")]);
    let warnings = read.warnings.join("\n");
    assert!(warnings.contains("127.0.0.1 is this agent itself"), "{warnings}");
    check_refused("recursors = [\"0.0.0.0\"]", "0.0.0.0 is no address that can be asked");
}

#[test]
fn recursors_given_by_name_keep_their_place() {
    let read = loaded(fragments(&[r#"data_dir = "/d" recursors = ["a", ":5300", "gone", "b:54 ::1", "a", "b:8600"]"#]));
    let look_up = |host: &str, port| match host {
        "gone" => Err(std::io::Error::other("no such host")),
        _ => Ok(vec![([0; 16], port).into(), ([127, 0, 0, 1], port).into()]),
    };
    let mut warnings = Vec::new();
    let servers = read.recursors(look_up, |warning| warnings.push(warning));
    assert_eq!(format!("{servers:?}"), "[127.0.0.1:53, 127.0.0.1:5300, 127.0.0.1:54, [::1]:53]");
    assert!(warnings[0].contains("no such host") && warnings[1].contains("this agent itself"), "{warnings:?}");
}

#[test]
fn json_is_read_as_hcl_and_a_negative_limit_is_none() {
    let read =
        loaded(fragments(&[r#" {"data_dir": "/d", "retry_max": -1, "limits": {"http_max_conns_per_client": -1}}"#]));
    assert_eq!((read.join.retry_max, read.limits.http_max_conns_per_client), (0, 0));
}

#[test]
fn grpc_has_its_own_addresses_and_certificates_and_a_mistake_only_closes_it() {
    let text = r#"data_dir = "/d" ports { grpc = 8502 grpc_tls = 8503 } addresses { grpc = "unix:///g 127.0.0.2" }
        tls { defaults { ca_file = "/ca" } grpc { cert_file = "/c" key_file = "/k" } }"#;
    let grpc = loaded(fragments(&[text])).grpc;
    let texts = |addresses: Vec<HttpAddr>| addresses.iter().map(ToString::to_string).collect::<Vec<_>>();
    assert_eq!(texts(grpc.plain_addresses()), ["127.0.0.2:8502", "unix:///g"]);
    assert_eq!(texts(grpc.tls_addresses()), ["127.0.0.1:8503"]);
    assert_eq!((grpc.tls.ca_file, grpc.tls.own), (Some("/ca".into()), Some(("/c".into(), "/k".into()))));
    let mistaken = loaded(fragments(&[text, r#"addresses { grpc = "nowhere" }"#]));
    assert!(mistaken.grpc.plain_addresses().is_empty());
    assert!(mistaken.warnings.iter().any(|warning| warning.contains("addresses.grpc")), "{:?}", mistaken.warnings);
}

#[test]
fn the_defaults_for_stale_reads_and_intentions_are_read() {
    let read = loaded(fragments(&[r#"data_dir = "/d" discovery_max_stale = "5m" default_intention_policy = "deny""#]));
    assert_eq!((read.http_config.discovery_max_stale.as_secs(), read.intentions_allow), (300, Some(false)));
}

#[test]
fn an_agent_keeps_its_address_when_the_machine_gains_another() {
    let [own, bridge, public] = ["10.0.0.5", "172.17.0.1", "192.0.2.1"].map(|ip| ip.parse().unwrap());
    let args = AgentArgs { fragments: vec![r#"data_dir = "/d""#.to_owned()], ..AgentArgs::default() };
    let (sources, _) = Sources::load(args.clone(), &Host::new("box", &[("eth0", own)])).unwrap();
    let later = Host::new("box", &[("docker0", bridge), ("eth0", own), ("eth1", public)]);
    assert_eq!(sources.read_again(&later).unwrap().config.addresses.advertise, own);
    assert!(load(&args.prefer_address(public), &later).is_err(), "a public address needs a setting");
}
