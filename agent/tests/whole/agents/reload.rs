//! The configuration is read again while the agent runs.

use crate::support::cluster::{Agent, Cluster, lictor, until, write};
use nix::sys::signal::Signal;
use serde_json::{Value, json};
use std::fs;
use std::path::{Path, PathBuf};

const WEB: &str = r#"service { name = "web" port = 80 check { ttl = "1h" } }"#;

/// An agent with these files of configuration.
async fn agent(cluster: &Cluster, files: &[(&str, &str)], flags: &[&str]) -> (Agent, PathBuf) {
    let dir = cluster.dir.join("conf");
    fs::create_dir_all(&dir).unwrap();
    files.iter().for_each(|(name, text)| write(&dir.join(name), text));
    let from = format!("-config-dir={}", dir.display());
    let agent = cluster.agent(1, "s1", &[&["-server", "-bootstrap-expect=1", &from], flags].concat());
    cluster.leader(std::slice::from_ref(&agent)).await;
    (agent, dir)
}

async fn port(cluster: &Cluster, agent: &Agent, service: &str) -> Value {
    cluster.json(agent, &format!("/v1/agent/service/{service}")).await["Port"].clone()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_broken_file_keeps_its_services_and_the_others_change() {
    let cluster = Cluster::new();
    let many: Vec<(String, String)> =
        (10..99).map(|n| (format!("{n}.hcl"), format!("service {{ name = \"s{n}\" port = {n} }}"))).collect();
    let mut files: Vec<(&str, &str)> = many.iter().map(|(name, text)| (&**name, &**text)).collect();
    files.push(("web.hcl", WEB));
    let (agent, dir) = agent(&cluster, &files, &[]).await;
    cluster.put(&agent, "/v1/agent/service/register", r#"{"Name": "api"}"#).await.unwrap();
    cluster.put(&agent, "/v1/agent/check/pass/service:web", "").await.unwrap();
    cluster.put(&agent, "/v1/agent/service/maintenance/s10?enable=true&reason=dig", "").await.unwrap();
    let index = cluster.http.get(agent.url("/v1/kv/k")).send().await.unwrap();
    let index = index.headers()["x-consul-index"].to_str().unwrap().to_owned();
    let waiting = tokio::spawn(cluster.http.get(agent.url(&format!("/v1/kv/k?index={index}&wait=60s"))).send());

    write(&dir.join("11.hcl"), "service {\n  name = \"s11\"\n  port = }\n");
    write(&dir.join("12.hcl"), r#"service { name = "s12" port = 1200 }"#);
    write(&dir.join("13.hcl"), r#"service { name = "s13" check { http = "localhost" } }"#);
    write(&dir.join("new.hcl"), r#"service { nmae = "new" }"#);
    fs::remove_file(dir.join("14.hcl")).unwrap();
    write(&dir.join("more.json"), r#"{"service": {"name": "more"}, "node_meta": {"rack": "r2"}, "domain": "other"}"#);
    let (code, out, err) = lictor(Some(&agent), &["reload"]);
    assert_eq!((code, &*out), (1, ""), "{err}");
    assert!(
        err.contains("11.hcl:3:10: ")
            && err.contains("13.hcl:1:24: service")
            && err.contains("did you mean \"service.name\"?"),
        "{err}"
    );

    assert_eq!(port(&cluster, &agent, "s11").await, 11, "what it held before");
    assert_eq!(port(&cluster, &agent, "s13").await, 13, "what it held before");
    assert_eq!(port(&cluster, &agent, "s12").await, 1200);
    assert_eq!(cluster.get(&agent, "/v1/agent/service/s14").await.unwrap().0, 404);
    assert_eq!(cluster.get(&agent, "/v1/agent/service/new").await.unwrap().0, 404);
    let services = cluster.json(&agent, "/v1/agent/services").await;
    assert_eq!(services.as_object().unwrap().len(), 91, "88 of the files, web, more, and api from the API");
    let checks = cluster.json(&agent, "/v1/agent/checks").await;
    assert_eq!(checks["service:web"]["Status"], "passing", "a status outlives a reload");
    assert_eq!(checks["_service_maintenance:s10"]["Notes"], "dig");
    until("the node's metadata in the catalog", async || {
        let nodes = cluster.json(&agent, "/v1/catalog/nodes").await;
        (nodes[0]["Meta"]["rack"] == "r2").then_some(())
    })
    .await;
    assert!(!waiting.is_finished(), "a waiting client goes on waiting");
    cluster.put(&agent, "/v1/kv/k", "1").await.unwrap();
    assert_eq!(waiting.await.unwrap().unwrap().status(), 200);

    for name in ["11.hcl", "13.hcl", "new.hcl"] {
        fs::remove_file(dir.join(name)).unwrap();
    }
    write(&dir.join("more.json"), r#"{"discard_check_output": true, "domain": "third"}"#);
    let report = |code: i32| {
        let (ended, out, err) = lictor(Some(&agent), &["reload", "-format=json"]);
        assert_eq!(ended, code, "{out}{err}");
        serde_json::from_str::<Value>(&out).unwrap()
    };
    let applied = json!(["discard_check_output", "node_meta", "services"]);
    assert_eq!(report(0), json!({"Applied": applied, "NeedsRestart": ["domain"], "Refused": []}));
    write(&dir.join("12.hcl"), r#"service { name = "s12" port = 1201 } watches = [{ type = "keys" args = ["x"] }]"#);
    let refused = "watches: number 1: Unsupported watch type: keys";
    let applied = json!(["services", "watches"]);
    assert_eq!(report(1), json!({"Applied": applied, "NeedsRestart": ["domain"], "Refused": [refused]}));
    assert_eq!(port(&cluster, &agent, "s12").await, 1201);
    fs::remove_dir_all(&dir).unwrap();
    let (code, _, err) = lictor(Some(&agent), &["reload"]);
    assert_eq!(code, 1, "{err}");
    assert_eq!(port(&cluster, &agent, "s12").await, 1201, "a directory that is gone removes nothing");
}

fn lines(path: &Path) -> usize {
    fs::read_to_string(path).unwrap_or_default().lines().count()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_watch_that_stays_does_not_run_again() {
    let cluster = Cluster::new();
    let kept = cluster.dir.join("kept");
    let new = cluster.dir.join("new");
    let watch = |key: &str, file: &Path| {
        let args = ["sh", "-c", &format!("echo >> {}", file.display())];
        json!({"type": "key", "key": key, "args": args})
    };
    let first = json!({"watches": [watch("a", &kept)]}).to_string();
    let (agent, dir) = agent(&cluster, &[("watches.json", &first)], &[]).await;
    cluster.put(&agent, "/v1/kv/a", "1").await.unwrap();
    let seen = until("the watch to run", async || Some(lines(&kept)).filter(|lines| *lines > 0)).await;
    write(&dir.join("watches.json"), &json!({"watches": [watch("a", &kept), watch("b", &new)]}).to_string());
    for _ in 0..10 {
        agent.signal(Signal::SIGHUP);
        let (code, _, err) = lictor(Some(&agent), &["reload"]);
        assert_eq!(code, 0, "{err}");
    }
    cluster.put(&agent, "/v1/kv/b", "1").await.unwrap();
    until("the new watch to run", async || (lines(&new) > 0).then_some(())).await;
    let ran = lines(&kept);
    assert!(ran <= seen + 1, "{ran} runs, {seen} before: at most the one that was under way");
    cluster.put(&agent, "/v1/kv/a", "2").await.unwrap();
    until("the old watch to run again", async || (lines(&kept) > ran).then_some(())).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn changed_files_are_read_without_being_asked() {
    let cluster = Cluster::new();
    let (agent, dir) = agent(&cluster, &[("web.hcl", WEB)], &["-auto-reload-config"]).await;
    write(&dir.join("web.hcl"), r#"service { name = "web" port = 8080 }"#);
    until("the new port", async || (port(&cluster, &agent, "web").await == 8080).then_some(())).await;
}

#[cfg(target_os = "linux")]
#[tokio::test]
async fn validate_judges_the_files_of_a_running_agent_with_its_flags_on_this_machine() {
    let cluster = Cluster::new();
    // Without the agent's flags, this file lacks a data directory.
    let (agent, dir) = agent(&cluster, &[("web.hcl", r#"service { name = "web" }"#)], &[]).await;
    let validate = |pid: u32| lictor(None, &["validate", &format!("-pid={pid}")]);
    assert_eq!(validate(agent.pid()), (0, "Configuration is valid!\n".to_owned(), String::new()));
    for (text, cause) in
        [(r#"service { name = "db" prot = 1 }"#, "service.prot"), (r#"ca_file = "/missing""#, "/missing")]
    {
        write(&dir.join("bad.hcl"), text);
        let (code, _, error) = validate(agent.pid());
        assert!(code == 1 && error.contains(cause), "{error}");
    }
    let (code, _, error) = validate(std::process::id());
    assert!(code == 1 && error.contains("is not `lictor agent`"), "{error}");
}
