//! A cluster that moves to encrypted gossip, and stays there.

use crate::support::cluster::{Agent, Cluster, until};

const KEY: &str = "-encrypt=MDEyMzQ1Njc4OWFiY2RlZg==";
const ACCEPT_PLAIN: &str = "-hcl=encrypt_verify_incoming = false";
const SEND_PLAIN: &str = "-hcl=encrypt_verify_outgoing = false";

async fn logs(agent: &Agent, text: &str) {
    until(text, async || agent.log().contains(text).then_some(())).await;
}

#[tokio::test]
async fn each_step_to_encryption_works_beside_the_one_before() {
    let steps: [&[&str]; 4] = [&[], &[KEY, ACCEPT_PLAIN, SEND_PLAIN], &[KEY, ACCEPT_PLAIN], &[KEY]];
    for (first, second) in [(0, 1), (1, 0), (1, 2), (2, 1), (2, 3), (3, 2)] {
        let cluster = Cluster::new();
        let server = cluster.agent(1, "one", &[&["-server", "-bootstrap"], steps[first]].concat());
        cluster.up(&server).await;
        let join = format!("-retry-join={}", server.ip);
        let mut client = cluster.agent(2, "two", &[&[join.as_str()], steps[second]].concat());
        logs(&client, "Synced node info").await;
        let (status, keys) = cluster.get(&client, "/v1/operator/keyring").await.unwrap();
        assert_eq!(status == 200, first > 0 && second > 0, "{keys}");
        // A join goes over TCP, a leave over UDP.
        client.stop().await;
        logs(&server, &format!("member two at {}:8301 left", client.ip)).await;
    }
}

#[tokio::test]
async fn a_saved_key_is_never_dropped_silently() {
    let cluster = Cluster::new();
    let starts: [(&[&str], &str, &str); 4] = [
        (&[KEY], "true", "Encryption: gossip"),
        (&[], "true", "gossip stays encrypted"),
        (&["-encrypt=ZmVkY2JhOTg3NjU0MzIxMA=="], "true", "encrypt has changed"),
        (&["-disable-keyring-file"], "false", "gossip is not encrypted"),
    ];
    for (args, encrypted, message) in starts {
        let agent = cluster.agent(1, "one", args);
        cluster.up(&agent).await;
        assert_eq!(cluster.json(&agent, "/v1/agent/self").await["Stats"]["serf_lan"]["encrypted"], encrypted);
        logs(&agent, message).await;
    }
}
