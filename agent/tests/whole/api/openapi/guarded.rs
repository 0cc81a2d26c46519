//! Under access control: a client without a token learns nothing and changes nothing, whatever it asks.

use super::schema::Generator;
use super::{DISRUPTIVE, Failures, World, valid_request};
use crate::support::cluster::until;
use lictor_base::rng::Rng;
use serde_json::json;

const ROOT: &str = "0b5bdc8e-7a1e-4f3c-9b0e-5e8a1f7c2d31";
/// In everything that only holders of a token may see.
const SECRET_MARKER: &str = "hush7c41";
/// Number of requests for each operation.
const ROUNDS: usize = 25;

/// Writes things of every kind, with the word in them.
async fn plant(world: &World) {
    let put = async |path: &str, body: serde_json::Value| {
        let request = world.cluster.http.put(world.agent.url(path)).header("x-consul-token", ROOT);
        let answer = request.body(body.to_string()).send().await.unwrap();
        let status = answer.status();
        assert_eq!(status, 200, "{path}: {}", answer.text().await.unwrap());
    };
    put("/v1/kv/a", json!(SECRET_MARKER)).await;
    put(
        "/v1/agent/service/register",
        json!({"Name": "web", "Tags": [SECRET_MARKER], "Meta": {"m": SECRET_MARKER}, "Port": 1}),
    )
    .await;
    let node = json!({"Node": "far", "Address": "127.0.0.9", "NodeMeta": {"m": SECRET_MARKER}});
    put("/v1/catalog/register", node).await;
    put("/v1/session/create", json!({"Name": SECRET_MARKER})).await;
    put("/v1/event/fire/deploy", json!(SECRET_MARKER)).await;
    put("/v1/acl/policy", json!({"Name": "web", "Description": SECRET_MARKER})).await;
    put("/v1/acl/role", json!({"Name": "web", "Description": SECRET_MARKER})).await;
    put("/v1/acl/token", json!({"Description": SECRET_MARKER})).await;
    let query = json!({"Name": "web", "Service": {"Service": "web", "Tags": [SECRET_MARKER]}});
    let request = world.cluster.http.post(world.agent.url("/v1/query")).header("x-consul-token", ROOT);
    assert_eq!(request.body(query.to_string()).send().await.unwrap().status(), 200);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_without_a_token_learns_and_changes_nothing() {
    // Without tokens of its own, the agent would report conditions meanwhile.
    let tokens = format!("initial_management = \"{ROOT}\" agent = \"{ROOT}\" dns = \"{ROOT}\"");
    let acl = format!("-hcl=acl {{ enabled = true default_policy = \"deny\" tokens {{ {tokens} }} }}");
    let world = World::with(&[&acl], ROOT).await;
    plant(&world).await;
    let mut before = world.state().await;
    until("a catalog that has all and stays unchanged", async || {
        let now = world.state().await;
        let all = ["web", SECRET_MARKER].iter().all(|word| now.values().any(|(_, body)| body.contains(word)));
        let settled = now == before && all;
        before = now;
        settled.then_some(())
    })
    .await;
    let shown = before.values().filter(|(_, body)| body.contains(SECRET_MARKER)).count();
    assert!(shown > 8, "the word is in {shown} lists for those who may see them");

    let mut failures = Failures::default();
    let mut rng = Rng::new(world.seed);
    let ids = ["a", "web", "far", "dev1", "any", "here"].map(str::to_owned).to_vec();
    for operation in world.document.operations().filter(|operation| !DISRUPTIVE.contains(&operation.id())) {
        for _ in 0..ROUNDS {
            let mut generator = Generator { document: &world.document, rng: rng.split(), ids: &ids };
            let request = valid_request(&mut generator, operation);
            let answer = request
                .send(world.agent.ip, "")
                .await
                .unwrap_or_else(|why| panic!("{}: {why}", world.describe(&request)));
            failures.add(answer.text().contains(SECRET_MARKER), || {
                format!("{}: {}", world.describe(&request), answer.text())
            });
        }
    }
    let after = world.state().await;
    for (list, rows) in &after {
        failures.add(before.get(list) != Some(rows), || format!("{list} changed: {:?} to {rows:?}", before.get(list)));
    }
}
