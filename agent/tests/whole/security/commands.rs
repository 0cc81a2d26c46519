//! Commands change only what was named, and say what they could not see.

use crate::provisioning::upkeep::manage;
use crate::support::cluster::lictor;
use crate::support::production::Secure;
use serde_json::{Value, json};

/// Runs a command with this token. Returns its exit code and standard error.
fn run(secure: &Secure, token: &str, command: &str, arguments: &[&str]) -> (i32, String) {
    let words = Vec::from_iter(command.split(' ').chain(["-token", token]).chain(arguments.iter().copied()));
    let (code, _, error) = lictor(secure.servers.first(), &words);
    (code, error)
}

async fn create_token(secure: &Secure, body: Value) -> String {
    let token: Value = serde_json::from_str(&secure.admin_request("PUT", "/v1/acl/token", body).await).unwrap();
    token["AccessorID"].as_str().unwrap().to_owned()
}

#[tokio::test]
async fn an_update_keeps_the_identities_that_it_does_not_name() {
    let secure = Secure::new(1).await;
    let identities = json!({"ServiceIdentities": [{"ServiceName": "shop"}], "NodeIdentities": [{"NodeName": "web1", "Datacenter": "dc1"}]});
    let accessor = format!("-accessor-id={}", create_token(&secure, identities).await);

    for (flag, expected) in [
        ("-description=text", [true, true]),
        ("-append-policy-name=builtin/global-read-only", [true, true]),
        ("-service-identity=other", [false, true]),
        ("-clear-identities", [false, false]),
    ] {
        let (_, token, _) =
            lictor(secure.servers.first(), &["acl", "token", "update", "-token", &secure.root, &accessor, flag]);
        assert!(token.starts_with("AccessorID"), "{flag}");
        assert_eq!(["shop", "web1"].map(|name| token.contains(name)), expected, "{flag}: {token}");
    }
}

#[tokio::test]
async fn a_policy_or_a_role_in_use_is_deleted_only_with_a_flag() {
    let secure = Secure::new(1).await;
    for name in ["of-token", "of-role", "of"] {
        secure.admin_request("PUT", "/v1/acl/policy", json!({"Name": name})).await;
    }
    secure.admin_request("PUT", "/v1/acl/role", json!({"Name": "team", "Policies": [{"Name": "of-role"}]})).await;
    let accessor =
        create_token(&secure, json!({"Policies": [{"Name": "of-token"}], "Roles": [{"Name": "team"}]})).await;

    assert_eq!(run(&secure, &secure.root, "acl policy delete", &["-name=of"]).0, 0);
    for (command, name, user) in [
        ("acl policy delete", "-name=of-token", &*accessor),
        ("acl policy delete", "-name=of-role", "team"),
        ("acl role delete", "-name=team", &accessor),
    ] {
        let (code, refusal) = run(&secure, &secure.root, command, &[name]);
        assert!(code == 1 && refusal.contains(user), "{refusal}");
        assert_eq!(run(&secure, &secure.root, command, &[name, "-in-use"]), (0, String::new()));
    }
}

#[tokio::test]
async fn lists_warn_of_hidden_rows_and_empty_limits_are_refused() {
    let secure = Secure::new(1).await;
    let token =
        secure.token("narrow", r#"key_prefix "app/open" { policy = "read" } key "app/" { policy = "list" }"#).await;
    for key in ["app/open", "app/secret"] {
        manage(&secure, &["kv", "put", key, "1"]);
    }
    for (command, arguments) in [("kv get", &["-recurse", "app/"][..]), ("watch", &["-type=services"])] {
        let (code, warning) = run(&secure, &token, command, arguments);
        assert!(code == 0 && warning.matches("hidden").count() == 1, "{command}: {warning}");
        assert_eq!(run(&secure, &secure.root, command, arguments), (0, String::new()));
    }

    for (command, arguments) in [
        ("acl token create", &["-expires-ttl=", "-service-identity=web"][..]),
        ("acl binding-rule create", &["-selector=", "-method=sso", "-bind-name=web"]),
        ("kv put", &["-datacenter=", "key", "1"]),
    ] {
        let (code, refusal) = run(&secure, &secure.root, command, arguments);
        assert!(code == 1 && refusal.contains(arguments[0].trim_end_matches('=')), "{refusal}");
    }
}
