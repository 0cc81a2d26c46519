//! With `log_json`, everything that a process writes is JSON.

use crate::support::cluster::{Cluster, lictor, until, write};
use nix::sys::signal::Signal;
use serde_json::Value;
use std::os::unix::fs::PermissionsExt;

#[track_caller]
fn lines(output: &str) -> Vec<Value> {
    output.lines().map(|line| serde_json::from_str(line).unwrap_or_else(|_| panic!("not JSON: {line}"))).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_agent_and_a_sidecar_write_only_json_from_start_to_stop() {
    let cluster = Cluster::new();
    let mut agent = cluster.agent(1, "one", &["-dev", "-hcl=log_json = true"]);
    until("its start", async || agent.log().contains("Consul agent running!").then_some(())).await;
    let mut twin = cluster.agent(1, "twin", &["-dev", "-log-json"]);
    assert!(!twin.ended().await.success());
    assert!(lines(&twin.log()).last().unwrap()["@message"].as_str().unwrap().starts_with("lictor does not start: "));

    until("a dump of the metrics", async || {
        agent.signal(Signal::SIGUSR1);
        agent.log().contains("[G]").then_some(())
    })
    .await;
    let program = cluster.dir.join("program");
    write(&program, "#!/no/such/interpreter\n");
    std::fs::set_permissions(&program, PermissionsExt::from_mode(0o700)).unwrap();
    let sidecar = ["sidecar", "-log-json", "-name=web", "-port=9000", program.to_str().unwrap()];
    let (_, _, error) = lictor(Some(&agent), &sidecar);
    assert!(lines(&error).iter().any(|line| line["@message"].to_string().contains("cannot be run")), "{error}");

    agent.stop().await;
    assert!(lines(&agent.log()).iter().any(|line| line["node"] == "one" && line["acls"] == "off"));
}

#[test]
fn errors_before_the_log_has_started_are_json() {
    let cluster = Cluster::new();
    let file = cluster.dir.join("wrong.hcl");
    write(&file, "log_json = true\nsrever = true\nsnapshot_agent { log { json = true } retian = 1 }");
    let file = format!("-config-file={}", file.display());
    for (arguments, expected) in [
        (&["agent", "-log-json", "-srever"][..], "has no flag -srever"),
        (&["agent", "-log-json"], "data_dir"),
        (&["agent", &file], "srever"),
        (&["sidecar", "-log-json", "-upstream=:"], "-upstream"),
        (&["sidecar", "-upstream=web:9000", &file], "srever"),
        (&["snapshot", "agent", &file], "retian"),
    ] {
        let (code, out, error) = lictor(None, arguments);
        assert!(code == 1 && out.is_empty() && error.contains(expected), "{arguments:?}: {out}{error}");
        assert_eq!(lines(&error)[0]["@level"], "error");
    }
}
