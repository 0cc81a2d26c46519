use crate::*;
use lictor_base::json::Object;
use schemars::JsonSchema;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

/// What a client sends of a body that it has decoded.
fn resent<T: DeserializeOwned + Serialize>(body: &Value) -> Value {
    json!(Object::decode::<T>(body).unwrap())
}

fn assert_example_is_resent<T: DeserializeOwned + JsonSchema + Serialize>() {
    let example = &schemars::schema_for!(T).to_value()["examples"][0];
    assert!(example.is_object(), "{}", T::schema_name());
    assert_eq!(&resent::<T>(example), example);
}

#[test]
fn the_documented_examples_are_decoded_and_sent_unchanged() {
    assert_example_is_resent::<acl::BindingRuleDefinition>();
    assert_example_is_resent::<acl::PolicyDefinition>();
    assert_example_is_resent::<acl::RoleDefinition>();
    assert_example_is_resent::<acl::TokenDefinition>();
    assert_example_is_resent::<catalog::CoordinateUpdate>();
    assert_example_is_resent::<catalog::Registration>();
    assert_example_is_resent::<check::CheckDefinition>();
    assert_example_is_resent::<connect::CertificateSettings>();
    assert_example_is_resent::<operator::AutopilotSettings>();
    assert_example_is_resent::<query::QueryDefinition>();
    assert_example_is_resent::<service::ServiceDefinition>();
    assert_example_is_resent::<session::SessionRequest>();
    assert_example_is_resent::<txn::Operation>();
}

#[test]
fn a_zero_is_sent_only_where_it_differs_from_an_absent_field() {
    let session = json!({"Name": "", "NodeChecks": [], "ServiceChecks": [], "LockDelay": "0s"});
    assert_eq!(resent::<session::SessionRequest>(&session), json!({"NodeChecks": [], "LockDelay": "0s"}));
    let check = json!({"TCPUseTLS": false, "H2PingUseTLS": false, "ProxyHTTP": 1});
    assert_eq!(resent::<check::CheckDefinition>(&check), json!({"H2PingUseTLS": false}));
}

#[test]
fn both_parts_of_a_probe_are_read_in_any_spelling() {
    let probe = json!({"http": "http://a", "disable_redirects": true, "ttl": "1s", "Shell": ""});
    let expected = json!({"HTTP": "http://a", "DisableRedirects": true, "TTL": 1_000_000_000});
    assert_eq!(resent::<catalog::Probe>(&probe), expected);
}

#[test]
fn only_an_empty_object_in_a_list_is_no_check() {
    let service: service::ServiceDefinition = Object::decode(&json!({"Checks": [{}, null, {"HTTP": ""}]})).unwrap();
    assert_eq!(Vec::from_iter(service.checks.iter().map(Option::is_some)), [false, false, true]);
}
