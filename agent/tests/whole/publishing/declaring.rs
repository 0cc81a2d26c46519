//! `gateway init`.

use super::{Operator, inline_certificate, pair, secure_gateway};
use crate::support::cluster::{Cluster, lictor, write};
use serde_json::{Value, json};
use std::fs;
use std::os::unix::fs::PermissionsExt as _;

#[tokio::test]
async fn a_repeated_init_changes_only_what_it_names() {
    let operator = Operator::new().await;
    let files = operator.certificate_flags("shop");
    operator.check("gateway init -https-port=8443", 1, &["add -acme, or -cert and -key"]);
    operator.check("gateway init", 0, &["has HTTP on port 80."]);
    operator.check("gateway publish web old.shop.localhost", 0, &["http://old.shop.localhost/"]);
    operator.check(&format!("gateway init {files}"), 0, &["HTTPS on port 443", "plain text too: old.shop.localhost"]);
    assert_eq!(operator.addresses(), ["http://old.shop.localhost/ web", "https://old.shop.localhost/ web"]);
    operator.check("gateway publish web old.shop.localhost", 0, &["https://old.shop.localhost/"]);
    assert_eq!(operator.addresses(), ["https://old.shop.localhost/ web"]);

    let mut gateway = operator.read("api-gateway/edge").await;
    gateway["Meta"] = json!({"team": "shop"});
    gateway["Listeners"][1]["MaxRequestHeadersKB"] = 32.into();
    gateway["Listeners"].as_array_mut().unwrap().push(json!({"Name": "db", "Port": 5432, "Protocol": "tcp"}));
    operator.write(gateway).await;
    let mut expected = operator.read("api-gateway/edge").await;
    operator.check("gateway init", 0, &["HTTP on port 80, HTTPS on port 443, TCP on port 5432"]);
    operator.check(&format!("gateway init {files}"), 0, &[]);
    operator.check("gateway init -http-port=443", 1, &[r#"Port 443 belongs to the listener "https""#]);
    operator.check("gateway init -gateway=EDGE", 1, &[r#"spelled "edge""#]);
    assert_eq!(operator.read("api-gateway/edge").await, expected);

    operator.check("gateway init -http-port=443 -https-port=8443", 0, &["HTTP on port 443", "HTTPS on port 8443"]);
    expected["Listeners"][0]["Port"] = 443.into();
    expected["Listeners"][1]["Port"] = 8443.into();
    let moved = operator.read("api-gateway/edge").await;
    assert_eq!((&moved["Listeners"], &moved["Meta"]), (&expected["Listeners"], &expected["Meta"]));

    operator.write(inline_certificate("own", &pair("a.localhost"))).await;
    operator.write(secure_gateway("hand", "own")).await;
    operator.check(&format!("gateway init -gateway=hand {files}"), 0, &[r#""hand" has HTTPS on port 443."#]);
    let references = &operator.read("api-gateway/hand").await["Listeners"][0]["TLS"]["Certificates"];
    assert_eq!([&references[0]["Name"], &references[1]["Name"]], ["own", "hand-certificate"]);
    operator.check(
        "gateway init -gateway=hand -acme -accept-terms",
        0,
        &["Warning: the CA needs a plain HTTP listener"],
    );
    assert!(!operator.check("gateway init -acme -accept-terms", 0, &["a load balancer"]).contains("Warning"));
}

#[tokio::test]
async fn the_files_are_checked_and_the_token_is_kept_while_it_works() {
    let operator = Operator::new().await;
    operator.certificate_flags("a");
    operator.certificate_flags("b");
    let [chain, key, other_key, sink] = ["a.crt", "a.key", "b.key", "edge.token"].map(|name| operator.path(name));
    for (flags, error) in [
        (format!("-cert={chain} -key={other_key}"), "give a matching pair"),
        (format!("-cert={key} -key={chain}"), "holds no certificate"),
        (format!("-cert={chain} -key={chain}"), "holds no private key"),
        ("-gateway=Edge".to_owned(), "use lower-case letters"),
        ("-cert=absent.crt -key=absent.key".to_owned(), "absolute path"),
        (format!("-print -token-sink-file={sink}"), "-print writes nothing"),
    ] {
        operator.check(&format!("gateway init {flags}"), 1, &[error]);
    }
    assert_eq!(operator.read("api-gateway").await, json!([]));
    operator.check("gateway init -cert=/absent/a.crt -key=/absent/a.key", 0, &["were not checked"]);

    let root = &operator.secure.root;
    let init = format!("gateway init -token-sink-file={sink}");
    operator.check(&init, 1, &["HTTPS on port 443", r#"acl = "write""#]);
    assert!(!fs::exists(&sink).unwrap());
    let printed = operator.check_as(root, &init, 0, &["Wrote a new token", "-token-file="]);
    let secret = fs::read_to_string(&sink).unwrap();
    assert!(!printed.contains(secret.trim()) && fs::metadata(&sink).unwrap().permissions().mode() & 0o077 == 0);
    let (_, own) =
        operator.secure.send_request(&operator.client, secret.trim(), "GET", "/v1/acl/token/self", Value::Null).await;
    let own: Value = serde_json::from_str(&own).unwrap();
    assert_eq!(
        (&own["Local"], &own["TemplatedPolicies"][0]["TemplateName"]),
        (&json!(false), &json!("builtin/api-gateway"))
    );
    operator.check(&init, 0, &["Kept the token"]);
    assert_eq!(fs::read_to_string(&sink).unwrap(), secret);

    let accessor = own["AccessorID"].as_str().unwrap();
    operator.secure.admin_request("DELETE", &format!("/v1/acl/token/{accessor}"), Value::Null).await;
    fs::set_permissions(&sink, fs::Permissions::from_mode(0o640)).unwrap();
    operator.check_as(root, &init, 0, &["Replaced the token"]);
    assert_eq!(fs::metadata(&sink).unwrap().permissions().mode() & 0o777, 0o640);
    write(sink.as_ref(), &operator.token);
    operator.check_as(root, &init, 1, &["holds a valid token that may not run this gateway"]);
    assert_eq!(fs::read_to_string(&sink).unwrap().trim(), operator.token);
    operator.check_as(root, &format!("gateway init -token-sink-file={key}"), 1, &["must hold only the token"]);
}

#[tokio::test]
async fn without_acls_the_token_file_still_works() {
    let cluster = Cluster::new();
    let agent = cluster.agent(1, "dev1", &["-dev"]);
    cluster.leader(std::slice::from_ref(&agent)).await;
    let sink = cluster.dir.join("edge.token");
    for (verb, flag, expected) in
        [("init", "token-sink-file", "ACLs are disabled"), ("status", "token-file", "port 80")]
    {
        let (code, stdout, stderr) = lictor(Some(&agent), &["gateway", verb, &format!("-{flag}={}", sink.display())]);
        assert!(code == 0 && stdout.contains(expected) && stderr.is_empty(), "{stdout}{stderr}");
    }
}
