//! Commands on keys do no more than was asked, and say what a token hides.

use crate::support::cluster::{Cluster, LICTOR, lictor, until};
use crate::support::production::Secure;
use serde_json::{Value, json};

#[tokio::test]
async fn a_deletion_gets_its_narrowest_meaning() {
    let cluster = Cluster::new();
    let agent = cluster.agent(1, "dev", &["-dev"]);
    cluster.leader(std::slice::from_ref(&agent)).await;
    let run = |args: &[&str]| lictor(Some(&agent), &[&["kv"], args].concat());
    let keys = || run(&["get", "-keys", "-recurse"]).1.replace('\n', " ");
    for key in ["app/a", "apple/x", "db", "db/../x", "db/y"] {
        assert_eq!(run(&["put", key, "1"]).0, 0);
    }
    let all = "app/a apple/x db db/../x db/y ";

    for args in [&[][..], &[""], &["/"], &["//"], &["."], &["app"], &["-by-prefix", ""], &["-all", "app/"]] {
        let (code, _, error) = run(&[&["delete", "-recurse"], args].concat());
        assert_eq!((code, keys().as_str()), (1, all), "{args:?}: {error}");
    }
    for key in ["./", "app/..", "app/../"] {
        assert_eq!((run(&["delete", "-recurse", key]).0, keys().as_str()), (0, all), "{key}");
    }
    for (query, status) in [("app?recurse=false", 200), ("?recurse=0", 400), ("app?recurse=no", 400)] {
        let response = cluster.http.delete(format!("http://{}:8500/v1/kv/{query}", agent.ip)).send().await.unwrap();
        assert_eq!((response.status().as_u16(), keys().as_str()), (status, all), "{query}");
    }

    assert_eq!((run(&["delete", "-recurse", "db"]).0, keys().as_str()), (0, "app/a apple/x "));
    assert_eq!((run(&["delete", "-recurse", "-by-prefix", "appl"]).0, keys().as_str()), (0, "app/a "));
    assert_eq!((run(&["delete", "-recurse", "-all"]).0, keys().as_str()), (0, ""));
    for args in [&["maint", "-enable", "-service", ""][..], &["event", "-name=stop", "-node="]] {
        assert_eq!(lictor(Some(&agent), args).0, 1, "{args:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn what_a_token_hides_is_not_taken_for_nothing() {
    let secure = Secure::new(1).await;
    let client = secure.client(4, "client4").await;
    let address = format!("-http-addr={}:8500", client.ip);
    let shop = format!("-token={}", secure.token("shop", r#"key_prefix "shop/" { policy = "write" }"#).await);
    let run = |verb: &[&str], token: &str, args: &[&str]| lictor(None, &[verb, &[&address, token], args].concat());
    secure.admin_request("PUT", "/v1/kv/pay/a", json!(1)).await;
    secure.admin_request("PUT", "/v1/kv/shop/a", json!(1)).await;
    secure
        .admin_request(
            "PUT",
            "/v1/catalog/register",
            json!({"Node": "x", "Address": "10.0.0.1", "Service": {"Service": "pay"}}),
        )
        .await;

    for token in [shop.as_str(), "-token="] {
        for prefix in ["", "pay/"] {
            let (code, out, error) = run(&["kv", "export"], token, &[prefix]);
            assert!(
                code == 1 && out.is_empty() && error.contains("-partial") && error.contains("key_prefix"),
                "{error}"
            );
        }
        for args in [["-type=service", "-service=pay"], ["-type=keyprefix", "-prefix=pay/"]] {
            let (code, out, error) = run(&["watch"], token, &args);
            assert!(code == 1 && out.is_empty() && error.contains("may not read"), "{args:?}: {error}");
        }
    }
    for args in [&["-partial"][..], &["shop/"]] {
        let keys: Value = serde_json::from_str(&run(&["kv", "export"], &shop, args).1).unwrap();
        assert_eq!(keys, json!([{"key": "shop/a", "flags": 0, "value": "MQ=="}]));
    }
    let error = run(&["kv", "import"], &shop, &[r#"[{"key": "shop/b"}, {"key": "pay/b"}]"#]).2;
    assert!(error.contains("for key pay/b") && error.contains(r#"key "pay/b" { policy = "write" }"#), "{error}");

    // A running watch skips the result, and passes on the next one that it may see.
    let [log, seen] = ["log", "seen"].map(|name| secure.cluster.dir.join(name));
    let mut watch = tokio::process::Command::new(LICTOR);
    watch.args(["watch", &address, &shop, "-type=keyprefix", "-prefix=/", "cat", ">>", seen.to_str().unwrap()]);
    let _watch = watch.stderr(std::fs::File::create(&log).unwrap()).kill_on_drop(true).spawn().unwrap();
    let read = |path| std::fs::read_to_string(path).unwrap_or_default();
    until("the first result", async || read(&seen).contains("shop/a").then_some(())).await;
    secure.admin_request("DELETE", "/v1/kv/shop/a", Value::Null).await;
    until("the warning", async || read(&log).contains("skips an empty result").then_some(())).await;
    secure.admin_request("PUT", "/v1/kv/shop/c", json!(1)).await;
    until("the next result", async || read(&seen).contains("shop/c").then_some(())).await;
    assert_eq!(read(&seen).lines().count(), 2);
}
