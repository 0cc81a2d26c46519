//! `lictor services configure`, with a service's own token at a client agent.

use crate::support::cluster::lictor;
use crate::support::production::Secure;
use serde_json::{Value, json};

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_settings_keep_each_other_and_the_rest_of_the_entry() {
    let secure = Secure::new(1).await;
    let client = secure.client(4, "client4").await;
    let token = format!("-token={}", secure.service_token("web").await);
    let address = format!("-http-addr={}:8500", client.ip);
    let configure = |args: &[&str]| lictor(None, &[&["services", "configure", &address, &token], args].concat());
    let read = async || {
        let body = secure.admin_request("GET", "/v1/config/service-defaults/web", Value::Null).await;
        let mut entry: Value = serde_json::from_str(&body).unwrap();
        entry["ModifyIndex"].take();
        entry
    };
    let entry = json!({
        "Kind": "service-defaults", "Name": "web", "Protocol": "http", "Meta": {"team": "shop"},
        "UpstreamConfig": {"Defaults": {"PassiveHealthCheck": {"Interval": "7s", "MaxFailures": 3}}},
    });
    secure.admin_request("PUT", "/v1/config", entry).await;
    let original = read().await;

    std::thread::scope(|scope| {
        for flag in ["-min-available=50%", "-probe", "-reporters=api,shop"] {
            scope.spawn(move || assert_eq!(configure(&[flag, "web"]).1, "Configured service: web\n"));
        }
    });
    let meta =
        json!({"team": "shop", "lictor-min-available": "50%", "lictor-probe": "true", "lictor-reporters": "api,shop"});
    assert_eq!(read().await["Meta"], meta);
    let file = secure.cluster.dir.join("web.json");
    std::fs::write(&file, original.to_string()).unwrap();
    let (code, _, notes) = lictor(None, &["config", "write", &address, &token, file.to_str().unwrap()]);
    assert_eq!((code, &read().await["Meta"]), (0, &meta), "a file that omits the settings keeps them: {notes}");
    for (args, code, message) in [
        (&["web"][..], 1, "at least one"),
        (&["-min-available=150%", "web"], 1, "use a count"),
        (&["-min-available=1", "db"], 1, "Permission denied"),
        (&["-reporters=*", "web"], 0, "Warning: "),
    ] {
        let result = configure(args);
        assert!(result.0 == code && result.2.contains(message), "{args:?}: {result:?}");
    }
    assert_eq!(configure(&["-min-available=0", "web"]).0, 0);
    assert_eq!(read().await["Meta"]["lictor-min-available"], "0", "it declares the service optional");
    assert_eq!(configure(&["-min-available=none", "-probe=false", "-reporters=", "web"]).0, 0);
    assert_eq!(read().await, original);
}
