//! With `verify_incoming`, members that have only the gossip key change nothing, and real agents still come and go.

use crate::support::cluster::{Agent, lictor, until, write};
use crate::support::production::Secure;
use serde_json::{Value, json};

async fn get(secure: &Secure, path: &str) -> Value {
    serde_json::from_str(&secure.admin_request("GET", path, Value::Null).await).unwrap()
}

async fn logs(agent: &Agent, text: &str) {
    until(text, async || agent.log().contains(text).then_some(())).await;
}

/// An agent with the gossip key, but without a certificate or a token. It has not joined yet.
async fn outsider(secure: &Secure, host: u8, name: &str, args: &[&str]) -> Agent {
    let config: Value =
        serde_json::from_slice(&std::fs::read(secure.folder.join("server1/agent.json")).unwrap()).unwrap();
    let common = ["-encrypt", config["encrypt"].as_str().unwrap(), "-node", name];
    let agent = secure.cluster.agent(host, &format!("outsider{host}"), &[&common, args].concat());
    secure.cluster.up(&agent).await;
    agent
}

fn join(secure: &Secure, agent: &Agent) {
    let (code, _, error) = lictor(Some(agent), &["join", &secure.servers[0].ip.to_string()]);
    assert_eq!(code, 0, "{error}");
}

/// Waits until the agent's node has its address and this `serfHealth`.
async fn is_listed(secure: &Secure, agent: &Agent, status: &str) {
    until(&format!("{} being {status} at {}", agent.name, agent.ip), async || {
        let node = get(secure, &format!("/v1/catalog/node/{}", agent.name)).await;
        let checks = get(secure, &format!("/v1/health/node/{}", agent.name)).await;
        (node["Node"]["Address"] == agent.ip.to_string() && checks[0]["Status"] == status).then_some(())
    })
    .await;
}

#[tokio::test]
async fn the_gossip_key_takes_over_no_node() {
    const ID: &str = "11111111-2222-3333-4444-555555555555";
    let secure = Secure::new(1).await;
    let node = json!({"Node": "db1", "ID": ID, "Address": secure.cluster.ip(99), "Service": {"Service": "db"}});
    secure.admin_request("PUT", "/v1/catalog/register", node).await;
    let mut failed = secure.client(4, "web1").await;
    is_listed(&secure, &failed, "passing").await;
    failed.kill();
    is_listed(&secure, &failed, "critical").await;
    let web1 = get(&secure, "/v1/catalog/node/web1").await;
    let id = web1["Node"]["ID"].as_str().unwrap();
    let state = async || {
        // This write follows whatever the leader has proposed.
        secure.admin_request("PUT", "/v1/kv/barrier", json!(1)).await;
        (get(&secure, "/v1/catalog/nodes").await, get(&secure, "/v1/health/state/any").await)
    };
    let before = state().await;
    let claims = [("db1", ""), ("db1", ID), ("other", ID), ("WEB1", ""), ("web1", id), ("another", id), ("new", "")];
    for (host, (name, id)) in (10..).zip(claims) {
        let mut agent = outsider(&secure, host, name, &[&format!("-node-id={id}")]).await;
        join(&secure, &agent);
        assert_eq!(state().await, before, "{name} {id} has joined");
        agent.stop().await;
        assert_eq!(state().await, before, "{name} {id} has left");
    }
}

#[tokio::test]
async fn the_gossip_key_lists_no_server_and_stops_none() {
    let secure = Secure::new(1).await;
    let server = &secure.servers[0];
    // Without verify_outgoing, a server would otherwise fall back to plain text.
    write(&secure.folder.join("server1/more.hcl"), "tls { internal_rpc { verify_server_hostname = false } }");
    secure.admin_request("PUT", "/v1/agent/reload", Value::Null).await;
    let impostor = outsider(&secure, 10, "impostor", &["-server"]).await;
    join(&secure, &impostor);
    logs(server, "claims to be a server").await;
    let client = secure.client(4, "web1").await;
    for path in ["catalog/service/consul", "status/peers", "operator/raft/configuration", "operator/autopilot/state"] {
        let (status, list) =
            secure.send_request(&client, &secure.root, "GET", &format!("/v1/{path}"), Value::Null).await;
        assert!(status == 200 && !list.contains(&impostor.ip.to_string()), "{path}: {list}");
    }

    let node = get(&secure, "/v1/catalog/node/server1").await;
    let copy = outsider(&secure, 11, "copy", &["-node-id", node["Node"]["ID"].as_str().unwrap()]).await;
    secure.send_request(server, &secure.root, "PUT", &format!("/v1/agent/join/{}", copy.ip), Value::Null).await;
    logs(server, "if you do not know that agent").await;
    secure.admin_request("PUT", "/v1/kv/alive", json!(1)).await;
}

#[tokio::test]
async fn an_agent_moves_is_rebuilt_and_is_renamed() {
    let secure = Secure::new(1).await;
    let mut agent = secure.client(4, "web1").await;
    is_listed(&secure, &agent, "passing").await;
    agent.kill();
    agent.start_at(secure.cluster.ip(5), &[]);
    is_listed(&secure, &agent, "passing").await;

    agent.kill();
    for dir in [&agent.dir, &secure.config_dir("web1")] {
        std::fs::remove_dir_all(dir).unwrap();
    }
    let mut agent = secure.client(6, "web1").await;
    is_listed(&secure, &agent, "passing").await;

    agent.kill();
    let node = get(&secure, "/v1/catalog/node/web1").await;
    let agent = secure.agent(6, "web2", &secure.invited("web2"), &["-node-id", node["Node"]["ID"].as_str().unwrap()]);
    is_listed(&secure, &agent, "passing").await;
    assert_eq!(get(&secure, "/v1/catalog/node/web1").await, Value::Null);
}

#[tokio::test]
async fn a_server_stops_for_a_real_recovery() {
    let mut secure = Secure::new(2).await;
    secure.servers[1].kill();
    let recover = |args: &[&str]| {
        lictor(Some(&secure.servers[0]), &[&["operator", "raft", "recover", "-token", &secure.root], args].concat())
    };
    until("the recovery", async || {
        let (_, out, err) = recover(&[]);
        let code = (out + &err).split("-confirm=").nth(1)?.get(..8)?.to_owned();
        (recover(&["-confirm", &code]).0 == 0).then_some(())
    })
    .await;
    secure.servers[1].start();
    secure.servers[1].ended().await;
    assert!(secure.servers[1].log().contains("was recovered without it, as server1"));
}
