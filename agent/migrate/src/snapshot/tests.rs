use super::*;
use flate2::Compression;
use flate2::write::GzEncoder;
use lictor_api::acl::digest;
use lictor_catalog::acl::{Level, Resource, Rule};
use lictor_catalog::model::AclPolicy;
use lictor_catalog::{AllowAll, Query, Status};
use serde_json::{Value, json};
use uuid::Uuid;

const LAST_INDEX: u64 = 500;

fn id(number: u128) -> Uuid {
    Uuid::from_u128(0xa << 124 | number)
}

fn encode(records: &[(u8, Value)]) -> Vec<u8> {
    let mut bytes = rmp_serde::to_vec(&json!({"LastIndex": LAST_INDEX})).unwrap();
    for (kind, record) in records {
        bytes.push(*kind);
        bytes.extend(rmp_serde::to_vec(record).unwrap());
    }
    bytes
}

/// Replaces a placeholder by bytes of the same length, which JSON could not hold.
fn patch(mut bytes: Vec<u8>, placeholder: &str, raw: &[u8]) -> Vec<u8> {
    let at = bytes.windows(placeholder.len()).position(|window| window == placeholder.as_bytes()).unwrap();
    bytes[at..at + placeholder.len()].copy_from_slice(raw);
    bytes
}

fn read(bytes: &[u8]) -> Result<(Store, Report), StateError> {
    State::read(&mut &*bytes, Target { datacenter: Some("new"), session_ttl_exact: false })?.finish(Index(0))
}

fn notes(report: &Report) -> Vec<(&str, u64)> {
    report.notes.iter().map(|note| (note.subject.as_str(), note.count)).collect()
}

fn node(more: &Value) -> (u8, Value) {
    let mut record = json!({"Node": "db", "Address": "db.example", "Datacenter": "old", "ID": "", "NodeMeta": null});
    record.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    (0, record)
}

fn archive(state: &[u8], summed: &[u8]) -> Vec<u8> {
    let meta = br#"{"Version":1,"Index":900,"Configuration":{"Servers":[{"ID":"10.0.0.1:8300"}]}}"#;
    let hex = |bytes| {
        ring::digest::digest(&ring::digest::SHA256, bytes)
            .as_ref()
            .iter()
            .map(|b| format!("{b:02x}"))
            .collect::<String>()
    };
    let sums = format!("{}  state.bin\n{}  meta.json\n", hex(summed), hex(meta));
    let mut tar = tar::Builder::new(GzEncoder::new(Vec::new(), Compression::fast()));
    for (name, content) in [("meta.json", &meta[..]), ("state.bin", state), ("SHA256SUMS", sums.as_bytes())] {
        let mut header = tar::Header::new_ustar();
        header.set_size(content.len() as u64);
        tar.append_data(&mut header, name, content).unwrap();
    }
    tar.into_inner().unwrap().finish().unwrap()
}

#[test]
fn keys_keep_their_bytes_flags_and_indexes() {
    let key = |key: &str| json!({"Key": key, "Value": "VV", "Flags": u64::MAX, "CreateIndex": 7, "ModifyIndex": 8});
    let tombstone = |key: &str, index: u64| (5, json!({"Key": key, "Value": null, "ModifyIndex": index}));
    let bytes = encode(&[(2, key("a/b")), (2, key("KK")), tombstone("a/b", 3), tombstone("a/tree/", 40)]);
    let (store, report) = read(&patch(patch(bytes, "VV", b"\xff\0"), "KK", b"a\xff")).unwrap();
    let entry = store.key("a/b").unwrap().entry();
    assert_eq!(
        (entry.value, entry.flags, entry.create_index, entry.modify_index),
        (&b"\xff\0"[..], u64::MAX, Index(7), Index(8))
    );
    assert_eq!(Query::KvList { prefix: "a/".into() }.run(&store, &AllowAll).0, Index(40));
    assert_eq!((store.sizes().keys, &report.notes[0].examples[..]), (1, &["a\\xff".to_owned()][..]));
}

#[test]
fn values_out_of_range_lose_no_row() {
    let service =
        |id: &str, port: u32| node(&json!({"Service": {"ID": id, "Service": id, "Port": port, "Tags": ["t"]}}));
    let check = |id: &str, status: &str| {
        node(&json!({"Check": {"CheckID": id, "ServiceID": id, "Status": status, "Output": "OO"}}))
    };
    let records = [
        node(&json!({})),
        node(&json!({"PeerName": "other", "Address": "192.0.2.1"})),
        service("consul", 8300),
        service("wide", 70_000),
        service("web", 80),
        check("web", "unknown"),
        check("gone", "passing"),
        node(
            &json!({"Check": {"CheckID": "slow", "Status": "warning", "Timeout": "-1s", "Definition": {"Interval": -1}}}),
        ),
    ];
    let (store, report) = read(&patch(encode(&records), "OO", b"o\xff")).unwrap();
    let node = store.node("DB").unwrap();
    let check = store.check("db", "web").unwrap();
    assert_eq!((node.address.as_str(), node.create_index), ("db.example", Index(LAST_INDEX)));
    assert_eq!((check.status, check.output.as_str(), &*check.service_name), (Status::Critical, "o\u{fffd}", "web"));
    assert_eq!(
        (store.service("db", "wide").unwrap().port, store.check("db", "slow").unwrap().status),
        (0, Status::Warning)
    );
    assert_eq!((store.sizes().instances, store.sizes().checks), (2, 2));
    let expected = [
        ("registrations of peers", 1),
        ("rows with values out of range", 3),
        ("invalid rows", 1),
        ("datacenter names", 1),
    ];
    assert_eq!(notes(&report), expected);
}

#[test]
fn a_proxy_shows_what_its_client_wrote() {
    let proxy = json!({"DestinationServiceName": "web", "Mode": "", "Expose": {"Checks": false},
        "Upstreams": [{"LocalBindPort": 1, "Config": {}}], "Config": {"timeout": 1500.0, "off": false}});
    let record = node(&json!({"Service": {"ID": "p", "Service": "p", "Kind": "connect-proxy", "Proxy": proxy}}));
    let (store, _) = read(&encode(&[record])).unwrap();
    let shown: Value = serde_json::from_str(&store.service("db", "p").unwrap().proxy).unwrap();
    let config = json!({"timeout": 1500, "off": false});
    assert_eq!(shown, json!({"DestinationServiceName": "web", "Upstreams": [{"LocalBindPort": 1}], "Config": config}));
}

#[test]
fn a_lock_needs_its_session() {
    let session = json!({"ID": id(1), "Node": "DB", "TTL": "10s", "Behavior": "delete", "Checks": ["c"]});
    let key = |key: &str, session| (2, json!({"Key": key, "Session": id(session), "LockIndex": 2}));
    let (store, _) = read(&encode(&[node(&json!({})), (3, session), key("held", 1), key("orphan", 2)])).unwrap();
    let holders = ["held", "orphan"].map(|key| store.key(key).unwrap().entry().session);
    assert_eq!(holders, [Some(id(1)), None]);
    let session = store.session(id(1)).unwrap();
    assert_eq!((session.ttl.span.as_secs(), session.ttl.text.as_str(), session.checks().count()), (20, "10s", 1));
}

#[test]
fn access_control_moves_without_granting_more() {
    let accessor = id(1).to_string().to_uppercase();
    let token = json!({"AccessorID": accessor, "SecretID": "any text", "Policies": [{"ID": id(2), "Name": "stale"}],
        "ExpirationTime": "TTTTTTTTTTTTTTT", "Rules": "key \"\" { policy = \"write\" }"});
    let policy = json!({"ID": id(2), "Name": "p", "Rules": "Key \"a\" { policy = \"deny\" }", "Datacenters": ["old"]});
    let management = json!({"ID": AclPolicy::MANAGEMENT, "Name": "root", "Rules": "of another release"});
    let rule = json!({"ID": id(3), "AuthMethod": "aws"});
    let method = json!({"Name": "aws", "Type": "aws-iam", "Config": {}});
    let records = [node(&json!({})), (17, token), (19, policy), (19, management), (25, rule), (27, method)];
    let time = b"\x01\0\0\0\x0e\xe2\xbf\xdb\xa6\x00\x0f\x42\x41\x00\x3c";
    let (store, report) = read(&patch(encode(&records), "TTTTTTTTTTTTTTT", time)).unwrap();
    let acl = store.acl();
    let token = acl.token_by(&digest("any text")).unwrap();
    assert_eq!((token.expires_ms, &token.grants.policies[..]), (Some(1_798_169_766_001), &[id(2)][..]));
    let row = lictor_catalog::query::Linked::of(acl, lictor_catalog::AclRow::Token(token.clone())).row;
    let lictor_catalog::AclRow::SpelledToken(_, spelling) = row else { panic!("{row:?}") };
    assert_eq!((&spelling.accessor, spelling.expiry.as_str()), (&accessor, "2026-12-25T04:36:06.001000001+01:00"));
    assert_eq!(acl.policy(id(2)).unwrap().rules, [Rule::exact(Resource::Key, "a", Level::Deny)]);
    assert!(acl.policy_named("root").unwrap().rules.contains(&Rule::every(Resource::Acl, Level::Write)));
    assert!(acl.policy(AclPolicy::READ_ONLY).is_some());
    assert_ne!(acl.bootstrapped(), Index(0), "tokens exist, so bootstrapping is closed");
    let subjects = ["legacy tokens", "auth methods", "binding rules", "datacenter names", "policies, roles and tokens"];
    assert_eq!(notes(&report), subjects.map(|subject| (subject, 1)));
    assert!(!report.to_string().contains("any text"));
}

#[test]
fn a_root_whose_key_is_elsewhere_is_skipped() {
    let root = |active| (13, json!({"ID": "0a", "Active": active, "RootCert": "pem"}));
    let config = json!({"Provider": "vault", "ClusterID": id(1), "Config": {"Token": "secret"}});
    let (store, report) = read(&encode(&[root(false), root(true), (15, config)])).unwrap();
    assert!(store.authority().is_none());
    assert_eq!(notes(&report), [("active CA roots", 1)]);
    assert_eq!(
        report.notes[0].examples,
        [format!("set connect.ca_config.cluster_id to {}, or all identities change", id(1))]
    );
}

#[test]
fn a_secondary_needs_no_key_for_its_root() {
    for (intermediate, subject) in [("pem", "CA roots of a secondary datacenter"), ("", "active CA roots")] {
        let root = json!({"Active": true, "RootCert": "root"});
        let key = json!({"RootCert": "root", "IntermediateCert": intermediate, "PrivateKey": "another"});
        let config = json!({"Provider": "consul", "ClusterID": id(1), "Config": {}});
        let (_, report) = read(&encode(&[(13, root), (14, key), (15, config)])).unwrap();
        assert_eq!(notes(&report), [(subject, 1)]);
    }
}

#[test]
fn what_could_mix_or_lose_permissions_is_refused() {
    let refused = |record| read(&encode(&[record])).unwrap_err().to_string();
    assert!(refused((64, json!({}))).contains("unknown type 64"));
    assert!(refused((2, json!({"Key": "a", "Namespace": "team"}))).contains("namespace \"team\""));
    assert!(refused(node(&json!({"Service": {"Partition": "eu"}}))).contains("partition \"eu\""));
    assert!(
        refused((19, json!({"ID": id(1), "Name": "p", "Rules": "{"})))
            .starts_with("ACLPolicy \"p\" cannot be imported")
    );
    assert!(refused((2, json!({"Key": "a", "ModifyIndex": u64::MAX}))).contains("index is beyond"));
    assert!(read(&encode(&[(2, json!({"Key": "a", "Namespace": "default"}))])).is_ok());
}

/// A snapshot with one config entry.
fn with_entry(kind: &str, entry: &Value) -> Vec<u8> {
    let request = [rmp_serde::to_vec(kind).unwrap(), rmp_serde::to_vec(&json!({"Entry": entry})).unwrap()].concat();
    [&encode(&[])[..], &[22, 0xda], &(request.len() as u16).to_be_bytes(), &request].concat()
}

#[test]
fn an_unknown_setting_is_reported_but_refused_in_an_intention() {
    let resolver = json!({"Name": "db", "ConnectTimeout": 7_000_000_000u64, "Novel": 1, "Unset": "", "Hash": 5});
    let (store, report) = read(&with_entry("service-resolver", &resolver)).unwrap();
    assert_eq!(store.config_entries().resolver("db").unwrap().connect_timeout.0, 7_000_000_000);
    assert_eq!(report.notes[0].examples, ["service-resolver/db: Novel"]);

    let source =
        |group: &str| json!({"Name": "db", "Sources": [{"Name": "a", "Action": "allow", "SamenessGroup": group}]});
    assert_eq!(read(&with_entry("service-intentions", &source(""))).unwrap().0.config_entries().intentions().len(), 1);
    let refused = read(&with_entry("service-intentions", &source("eu"))).unwrap_err().to_string();
    assert!(refused.starts_with("service-intentions \"db\" cannot be imported"), "{refused}");
}

#[test]
fn chains_beyond_the_limits_are_skipped_and_reported() {
    let mut snapshot = encode(&[]);
    let header = snapshot.len();
    for at in 0..35 {
        let resolver = json!({"Name": format!("r{at}"), "Redirect": {"Service": format!("r{}", at + 1)}});
        snapshot.extend(&with_entry("service-resolver", &resolver)[header..]);
    }
    let (store, report) = read(&snapshot).unwrap();
    let missing: Vec<_> = (0..35).filter(|at| store.config_entries().resolver(&format!("r{at}")).is_none()).collect();
    assert_eq!(missing, [0, 1, 2, 3]);
    assert_eq!(report.notes[0].count, 4);
    assert_eq!(report.notes[0].examples[0], r#"service-resolver "r0": more than 32 redirects lead to "r32""#);
}

#[test]
fn intentions_of_old_releases_become_entries_and_keep_their_ids() {
    let intention = |number: u64, source: &str, action: &str| {
        let id = id(number.into());
        (12, json!({"ID": id, "SourceName": source, "DestinationName": "db", "Action": action, "ModifyIndex": number}))
    };
    let (store, _) = read(&encode(&[intention(4, "*", "deny"), intention(9, "web", "allow")])).unwrap();
    let all = store.config_entries().intentions();
    let shown: Vec<_> = all.iter().map(|one| (&*one.source_name, &*one.action, one.modify_index)).collect();
    assert_eq!(shown, [("web", "allow", 9), ("*", "deny", 9)]);
    assert_eq!(store.config_entries().intention_by_id(&id(4).to_string()).unwrap().source_name, "*");
}

#[test]
fn nesting_and_size_are_bounded() {
    let record = |value: &[u8]| read(&[&encode(&[])[..], &[0], value].concat()).unwrap_err().to_string();
    assert!(record(&[0x91; 100_000]).contains("Register record at byte 14 does not decode"));
    assert!(record(&[&b"\xdd\xff\xff\xff\xff"[..], &vec![0xc0; 300_000]].concat()).contains("values"));
    assert!(record(b"\xdb\xff\xff\xff\xff").contains("does not decode"));
}

#[test]
fn damage_is_reported_as_such_and_not_as_its_effect() {
    let state = encode(&[(2, json!({"Key": "a"})), (22, json!("\u{4}mesh"))]);
    let snapshot = unpack(&archive(&state, &state)[..], Target::default()).unwrap();
    assert_eq!((snapshot.store.index(), snapshot.census.len()), (Index(900), 2));
    assert_eq!(notes(&snapshot.report.unwrap()), [("config entries", 1)]);
    let damaged = patch(state.clone(), "\u{2}", b"\x63");
    let error = unpack(&archive(&damaged, &state)[..], Target::default()).unwrap_err();
    assert!(matches!(error, Error::Archive(ArchiveError::Checksum("state.bin"))), "{error}");
    let error = unpack(&archive(&damaged, &damaged)[..], Target::default()).unwrap_err();
    assert!(matches!(error, Error::State(StateError::Type(0x63))), "{error}");
}
