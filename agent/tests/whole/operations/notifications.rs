//! The servers of a production cluster post to a chat. The simulator tests when they do.

use crate::support::cluster::{lictor, until, write};
use crate::support::production::Secure;
use crate::support::stand_in::StandIn;
use serde_json::{Value, json};

const HOOK: &str = "/hooks/s3cr3t";

/// Gives a server these `notify` blocks.
async fn configure(secure: &Secure, server: usize, blocks: &Value) {
    write(&secure.folder.join(format!("server{}/notify.json", server + 1)), &json!({"notify": blocks}).to_string());
    secure.put(&secure.servers[server], &secure.root, "/v1/agent/reload", Value::Null).await;
}

fn bodies(chat: &StandIn, path: &str) -> Vec<String> {
    chat.requests().into_iter().filter(|request| request.path == path).map(|request| request.body).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_message_has_no_markup_and_no_secret_and_a_failing_receiver_delays_no_other() {
    let secure = Secure::new(1).await;
    let chat = StandIn::start(secure.servers[0].ip, Some(&secure.folder.join("server1"))).await;
    chat.serve(|request| if request.path == HOOK { (200, "ok".to_owned()) } else { (302, HOOK.to_owned()) });
    let silent = tokio::net::TcpListener::bind((secure.cluster.ip(20), 0)).await.unwrap();
    let ca_file = secure.folder.join("operator/consul-agent-ca.pem");
    let block = |url: String| json!({"url": url, "after": "1s", "ca_file": ca_file, "headers": {"X-Key": "s3cr3t"}});
    let blocks = json!({
        "hangs": block(format!("http://{}{HOOK}", silent.local_addr().unwrap())),
        "moved": block(format!("{}{HOOK}/old", chat.url)),
        "ops": block(format!("{}{HOOK}", chat.url)),
    });
    configure(&secure, 0, &blocks).await;

    let name = "<!channel> @all [x](https://e.test) \u{1b}[2J";
    let check = json!({"CheckID": "c", "Name": name, "ServiceID": "web", "Status": "critical", "Output": "hunter2"});
    let instance = json!({"Node": "n", "Address": "10.0.0.1", "Service": {"Service": "web"}, "Check": check});
    secure.admin_request("PUT", "/v1/catalog/register", instance).await;
    let message = until("the message", async || bodies(&chat, HOOK).pop()).await;
    let text = "lictor in `dc1`: 1 newly in trouble.\nService `web` is down. Checks: `__channel_ _all _x__https:__e.test_ __2J`.";
    assert_eq!(serde_json::from_str::<Value>(&message).unwrap(), json!({"text": text}));
    assert!(chat.requests().iter().all(|request| request.header("x-key") == "s3cr3t"));

    let troubles = until("both failures", async || {
        let troubles = secure.admin_request("GET", "/v1/health/troubles", Value::Null).await;
        (troubles.contains("status 302") && troubles.contains("has not responded")).then_some(troubles)
    })
    .await;
    let own = secure.admin_request("GET", "/v1/agent/self", Value::Null).await;
    assert!(![troubles, own, secure.servers[0].log()].concat().contains("s3cr3t"));
    assert_eq!(bodies(&chat, HOOK).len(), 1, "the redirect is not followed");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_test_passes_only_if_every_server_delivers_the_same_blocks() {
    let secure = Secure::new(3).await;
    let client = secure.client(9, "web1").await;
    let chat = StandIn::start(secure.cluster.ip(20), None).await;
    chat.serve(|_| (204, String::new()));
    let token = secure.token("operator", r#"operator = "write""#).await;
    let expect = |token: &str, expected: i32, text: &str| {
        let (code, out, err) = lictor(Some(&client), &["operator", "notify", "-test", "-token", token]);
        let printed = out + &err;
        assert!(code == expected && printed.contains(text) && !printed.contains("s3cr3t"), "{code}: {printed}");
    };
    expect(&token, 1, "no notify block");

    let block = json!({"url": format!("{}{HOOK}", chat.url), "heartbeat_url": format!("{}/ping", chat.url)});
    for server in 0..2 {
        configure(&secure, server, &json!({"ops": block})).await;
    }
    expect(&token, 1, "lacks this block");
    configure(&secure, 2, &json!({"ops": {"url": block["url"]}})).await;
    expect(&token, 1, "differs");

    configure(&secure, 2, &json!({"ops": block})).await;
    let before = bodies(&chat, HOOK).len();
    expect(&secure.service_token("web").await, 1, "operator:write");
    expect(&token, 0, "delivered");
    let messages = bodies(&chat, HOOK).split_off(before);
    assert!(messages.len() == 3 && (1..=3).all(|number| messages.concat().contains(&format!("`server{number}`"))));
    assert!(bodies(&chat, "/ping").len() >= 3);

    chat.serve(|request| (if request.path == HOOK { 200 } else { 404 }, request.path.clone()));
    expect(&token, 1, "heartbeat_url: the receiver has responded with status 404");
}
