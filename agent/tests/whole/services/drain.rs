//! `lictor drain` in a production cluster, through client agents and with narrow tokens.

use crate::support::cluster::{Agent, lictor, until};
use crate::support::dig;
use crate::support::production::Secure;
use serde_json::{Value, json};

/// Runs a command, and checks its exit code and a part of its output. Returns the output.
#[track_caller]
fn check(agent: &Agent, token: &str, command: &str, code: i32, part: &str) -> String {
    let token = format!("-token={token}");
    let args: Vec<&str> = command.split(' ').chain([token.as_str()]).collect();
    let (exit, stdout, stderr) = lictor(Some(agent), &args);
    let output = stdout + &stderr;
    assert!(exit == code && output.contains(part), "{command}: {exit}: {output}");
    output
}

/// Waits until `?passing` and DNS have the instances with these ports.
async fn serving(secure: &Secure, agent: &Agent, expected: &[u16]) {
    until(&format!("the instances {expected:?}"), async || {
        let (_, body) =
            secure.send_request(agent, &secure.root, "GET", "/v1/health/service/web?passing", Value::Null).await;
        let entries: Vec<Value> = serde_json::from_str(&body).ok()?;
        let passing: Vec<_> = entries.iter().map(|entry| &entry["Service"]["Port"]).collect();
        let mut resolved = dig::ports(agent.ip, "web").await?;
        resolved.sort_unstable();
        (json!(passing) == json!(expected) && resolved == expected).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_drain_is_maintenance_that_keeps_a_minimum_and_ends_by_itself() {
    let mut secure = Secure::new(3).await;
    let mut one = secure.client(4, "one").await;
    let two = secure.client(5, "two").await;
    let web = secure.service_token("web").await;
    let root = secure.root.clone();
    let node = secure.token("node", r#"node "two" { policy = "write" }"#).await;
    for (agent, port) in [(&one, 1), (&two, 2)] {
        secure.put(agent, &web, "/v1/agent/service/register", json!({"Name": "web", "Port": port})).await;
    }
    serving(&secure, &two, &[1, 2]).await;

    check(&one, &node, "drain -service web -min-available 1", 1, "403");
    check(&one, &node, "drain -service web -undo", 1, "403");
    check(&one, &web, "drain -node", 1, "403");
    check(&one, &web, "drain -service wed -min-available 1", 1, "Unknown service ID");
    check(&one, &web, "drain -service web -min-available=", 1, "400");
    check(&one, &web, "drain -service web -for 0s", 1, "400");

    check(&one, &web, "drain -service web -min-available 1 -reason deploy", 0, "Drained service \"web\"");
    check(&one, &root, "maint", 0, "Reason: deploy");
    let refusal = "409 (too few healthy instances: 1 must remain, but service \"web\" would keep 0";
    check(&two, &web, "drain -service web -min-available 1", 1, refusal);
    check(&two, &root, "drain -node -min-available 1", 1, refusal);
    assert!(!check(&two, &node, "drain -node -min-available 1", 1, "409").contains("web"));
    serving(&secure, &two, &[2]).await;
    check(&one, &web, "drain -service web -undo", 0, "Ended the drain");
    check(&two, &node, "drain -node -min-available 1", 0, "Drained the node");
    serving(&secure, &two, &[1]).await;
    check(&two, &node, "maint -disable", 0, "disabled");
    serving(&secure, &two, &[1, 2]).await;

    check(&one, &web, "drain -service web -for 1h", 0, "for 1h");
    check(&one, &root, "maint -enable -service web -reason repair", 0, "is now enabled");
    check(&one, &root, "maint -enable -service web -reason other", 0, "already for \"web\": repair");
    check(&one, &web, "drain -service web -for 1h", 1, "maint -disable");
    check(&one, &web, "drain -service web -undo", 1, "maint -disable");
    check(&one, &web, "maint -disable -service web", 0, "disabled");

    check(&one, &web, "drain -service web -for 1h -reason kept", 0, "for 1h");
    one.kill();
    one.start();
    secure.cluster.up(&one).await;
    until("the restored drain", async || {
        let (_, checks) = secure.send_request(&one, &root, "GET", "/v1/agent/checks", Value::Null).await;
        checks.contains("kept").then_some(())
    })
    .await;
    check(&one, &web, "drain -service web -for 100ms", 0, "for 100ms");
    serving(&secure, &two, &[1, 2]).await;

    // The agent needs the token in its cache.
    check(&two, &web, "drain -service web -undo", 0, "Ended the drain");
    secure.servers.iter_mut().for_each(Agent::kill);
    check(&two, &web, "drain -service web -min-available 1", 1, "No cluster leader");
    check(&two, &web, "drain -service web", 0, "Drained");
}
