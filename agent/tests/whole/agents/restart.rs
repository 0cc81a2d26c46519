//! A restart of a client agent is no departure.

use crate::support::cluster::until;
use crate::support::production::Secure;
use nix::sys::signal::Signal;
use serde_json::{Value, json};

#[tokio::test]
async fn sigquit_keeps_the_instances_and_sigterm_removes_them() {
    let secure = Secure::new(1).await;
    let mut client = secure.client(4, "client4").await;
    let token = secure.service_token("db").await;
    secure.put(&client, &token, "/v1/agent/service/register", json!({"Name": "db", "Port": 5432})).await;
    let instances = async || secure.admin_request("GET", "/v1/catalog/service/db", Value::Null).await;
    let before = until("the instance", async || Some(instances().await).filter(|list| list.contains("5432"))).await;

    client.signal(Signal::SIGQUIT);
    assert_eq!(client.ended().await.code(), Some(1));
    assert!(client.log().contains("stopping without leaving"));
    client.start();
    secure.joined(&client).await;
    assert_eq!(instances().await, before, "its indexes show that it was never removed");

    client.stop().await;
    until("its removal", async || (instances().await.trim() == "[]").then_some(())).await;
}
