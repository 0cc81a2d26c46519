//! Limits of how much and of who, and what is written on a signal.

use crate::support::cluster::{Cluster, until, write};
use nix::sys::signal::Signal;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn writes_beyond_the_rate_are_refused_by_the_name_of_the_limit_until_it_is_lifted() {
    let cluster = Cluster::new();
    let file = cluster.dir.join("limits.hcl");
    write(&file, "limits { request_limits { mode = \"enforcing\" write_rate = 3 } }");
    let from = format!("-config-file={}", file.display());
    let agent = cluster.agent(1, "s1", &["-server", "-bootstrap-expect=1", &from]);
    cluster.leader(std::slice::from_ref(&agent)).await;
    let flood = async || {
        let mut refusals = Vec::new();
        for _ in 0..50 {
            let (code, text) = cluster.put(&agent, "/v1/kv/a", "b").await.unwrap();
            refusals.extend((code != 200).then_some((code, text)));
        }
        refusals
    };
    let refusals = flood().await;
    assert!(refusals.len() > 20, "{}", refusals.len());
    for (code, text) in refusals {
        assert!(code == 429 && text.contains("limits.request_limits.write_rate allows 3 a second"), "{code} {text}");
    }
    assert_eq!(cluster.get(&agent, "/v1/catalog/nodes").await.unwrap().0, 200, "reads have a limit of their own");
    write(&file, "");
    agent.signal(Signal::SIGHUP);
    until("the limit to be lifted", async || flood().await.is_empty().then_some(())).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_come_from_allowed_networks_and_are_named_by_a_program() {
    let cluster = Cluster::new();
    let allowed = format!("-serf-lan-allowed-cidrs={}/31", cluster.ip(2));
    let server = cluster.agent(3, "s1", &["-server", "-bootstrap-expect=1", &allowed]);
    cluster.leader(std::slice::from_ref(&server)).await;
    let names = cluster.dir.join("members");
    write(&names, &format!("{}\n", server.ip));
    let exec = format!("-retry-join=exec=cat {}", names.display());
    let client = cluster.agent(2, "c2", &[&exec]);
    until("both to be members", async || {
        let members = cluster.json(&server, "/v1/agent/members").await;
        (members.as_array().unwrap().len() == 2).then_some(())
    })
    .await;
    let outsider = cluster.agent(4, "c4", &[]);
    cluster.up(&outsider).await;
    let (code, text) = cluster.put(&outsider, &format!("/v1/agent/join/{}", client.ip), "").await.unwrap();
    assert_eq!(code, 200, "the client lets everyone in: {text}");
    let (code, text) = cluster.put(&outsider, &format!("/v1/agent/join/{}", server.ip), "").await.unwrap();
    assert!(code == 500 && text.contains(&format!("admits no agent from {}", outsider.ip)), "{code} {text}");
    let program = "/v1/agent/join/exec=cat%20%2Fetc%2Fpasswd";
    let (code, text) = cluster.put(&outsider, program, "").await.unwrap();
    assert!(code == 500 && text.contains("does not resolve"), "only the configuration names programs: {text}");
    let members = cluster.json(&server, "/v1/agent/members").await;
    assert_eq!(members.as_array().unwrap().len(), 2, "it does not hear of strangers either");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn metrics_are_written_on_a_signal() {
    let cluster = Cluster::new();
    let agent = cluster.agent(1, "s1", &["-server", "-bootstrap-expect=1"]);
    cluster.leader(std::slice::from_ref(&agent)).await;
    agent.signal(Signal::SIGUSR1);
    until("metrics", async || agent.log().contains("][G] 'consul.").then_some(())).await;
    assert!(agent.runs());
}
