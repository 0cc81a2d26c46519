//! Machines of a group that move to another invitation, are replaced, or have nothing but an invitation.

use crate::provisioning::invitations::{Operator, logged, tokens};
use crate::support::cluster::{Agent, LICTOR, until, write};
use serde_json::{Value, json};
use std::fs;

fn text(invitation: &str) -> &str {
    invitation.trim_start_matches("-invitation=")
}

/// Starts an agent with this variable, and without a configured invitation.
fn with_variable(operator: &Operator, host: u8, variable: &str, args: &[&str]) -> Agent {
    let mut agent = operator.secure.cluster.unstarted(&["env", variable], host, &format!("machine{host}"), args);
    agent.omit_name();
    agent.start();
    agent
}

async fn invitation_of(operator: &Operator, name: &str) -> Value {
    let machines = operator.get("/v1/acl/machines").await;
    machines.into_iter().find(|machine| machine["Node"] == name).unwrap_or_default()["InvitationID"].clone()
}

async fn trouble(operator: &Operator, field: &str, value: &str) -> Value {
    until(value, async || operator.get("/v1/health/troubles").await.into_iter().find(|one| one[field] == value)).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_machine_moves_to_its_new_invitation_and_a_revocation_names_the_others() {
    let mut operator = Operator::new(1).await;
    let (first, first_id) = operator.invite("-group=web -service=web");
    let [mut moved, mut other] = [8, 9].map(|host| operator.machine(host, &first));
    let [name, other_name] = [operator.name_of(&moved).await, operator.name_of(&other).await];
    let instance = async |operator: &Operator| {
        let rows = operator.get("/v1/catalog/service/web").await;
        rows.into_iter().find(|row| row["Node"] == name).unwrap()["ModifyIndex"].clone()
    };
    let before = instance(&operator).await;
    let old_tokens = tokens(&moved);

    let (second, second_id) = operator.invite("-group=web -service=web -service=db");
    operator.invite_again(&mut moved, &[&second]);
    until("its new service", async || operator.get("/v1/catalog/service/db").await.pop()).await;
    assert_eq!((invitation_of(&operator, &name).await, instance(&operator).await), (json!(second_id), before));
    for token in old_tokens {
        assert_eq!(operator.status(&token, "GET", "/v1/acl/token/self", Value::Null).await, 403);
    }

    // Without a server, and with a refused invitation, the other one starts with what it has.
    operator.secure.servers[0].kill();
    operator.invite_again(&mut other, &[&second]);
    operator.secure.cluster.up(&other).await;
    operator.secure.servers[0].start();
    operator.serving(&other).await;
    let report = operator.manage(&format!("secure revoke -invitation={second_id} -machines"));
    assert!(report.contains(&other_name) && report.contains(&format!("-invitation={first_id} -machines")), "{report}");
    assert_eq!(invitation_of(&operator, &name).await, Value::Null);
    moved.kill();
    other.kill();
    other.start();
    logged(&other, "at its next start: 127").await;
    operator.serving(&other).await;
    assert_eq!(invitation_of(&operator, &other_name).await, json!(first_id));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_invitation_in_the_environment_is_all_that_a_machine_needs() {
    let operator = Operator::new(1).await;
    let cluster = &operator.secure.cluster;
    let (invitation, id) = operator.invite("-group=web -service=web");
    let definitions = r#"-hcl=service { name = "web" }
        check { id = "disk", name = "disk", ttl = "1h", status = "passing" }"#;
    let (start, end) = text(&invitation).split_at(70);
    let quoted = with_variable(&operator, 8, &format!("LICTOR_INVITATION=\"{start}\\\n  {end}\"\r\n"), &[definitions]);
    let file = cluster.dir.join("invitation");
    write(&file, &format!("lictor secure join {invitation}\n"));
    let variable = format!("LICTOR_INVITATION_FILE={}", file.display());
    let mut from_file = with_variable(&operator, 9, &variable, &[definitions]);
    for agent in [&quoted, &from_file] {
        let path = format!("/v1/health/node/{}", operator.name_of(agent).await);
        until("its check", async || operator.get(&path).await.into_iter().find(|check| check["CheckID"] == "disk"))
            .await;
    }

    let configured = format!("-config-dir={}", operator.secure.invited("own").display());
    for (host, flag) in [(10, "-dev"), (11, "-server"), (12, &configured)] {
        let agent = with_variable(&operator, host, &variable, &[flag]);
        logged(&agent, "LICTOR_INVITATION_FILE is ignored").await;
        cluster.up(&agent).await;
    }
    let mut damaged = with_variable(&operator, 13, &format!("LICTOR_INVITATION={start}"), &[]);
    assert!(!damaged.ended().await.success() && damaged.log().contains("LICTOR_INVITATION is incomplete"));

    operator.manage(&format!("secure revoke -invitation={id}"));
    let _refused = with_variable(&operator, 14, &variable, &[]);
    let output = trouble(&operator, "Condition", "joiner-refused").await["Output"].to_string();
    assert!(output.contains("web") && output.contains("is revoked already"), "{output}");

    let name = operator.name_of(&from_file).await;
    fs::remove_file(&file).unwrap();
    from_file.kill();
    from_file.start();
    logged(&from_file, "keeps its last invitation").await;
    assert_eq!(operator.name_of(&from_file).await, name);
    write(&file, &operator.invite("-group=db").0);
    from_file.kill();
    from_file.start();
    logged(&from_file, &format!("lictor secure revoke {name}")).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lost_machine_only_warns_and_is_gone_once_its_address_is_reused() {
    let operator = Operator::new(1).await;
    let (invitation, _) = operator.invite("-group=web -service=web");
    let [steady, mut lost] = [8, 9].map(|host| operator.machine(host, &invitation));
    operator.serving(&steady).await;
    let name = operator.name_of(&lost).await;
    lost.kill();
    assert_eq!(trouble(&operator, "Node", &name).await["Status"], "warning");
    let metrics = operator.secure.admin_request("GET", "/v1/agent/metrics", Value::Null).await;
    assert!(metrics.contains("lictor.trouble") && !metrics.contains(&name));

    fs::remove_dir_all(&lost.dir).unwrap();
    lost.start();
    until("its removal", async || {
        operator.get("/v1/catalog/nodes").await.iter().all(|node| node["Node"] != name).then_some(())
    })
    .await;
    assert_ne!(operator.name_of(&lost).await, name);
    assert_eq!(operator.get("/v1/acl/machines").await.len(), 3);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_sidecar_that_is_killed_returns_as_the_same_machine_and_a_caller_needs_no_service() {
    let operator = Operator::new(1).await;
    let cluster = &operator.secure.cluster;
    let sidecar = |host, invitation: &str, flags: &str| {
        let dir = cluster.dir.display();
        let ip = cluster.ip(host);
        let script = format!("TMPDIR={dir} exec {LICTOR} sidecar {invitation} -bind={ip} -client={ip} {flags}");
        cluster.agent_within(&["sh", "-c", &script], host, &format!("sidecar{host}"), &[])
    };
    let directories = || {
        let names = fs::read_dir(&cluster.dir).unwrap().map(|entry| entry.unwrap().file_name());
        names.filter(|name| name.to_string_lossy().starts_with("lictor-sidecar-")).count()
    };
    let flags = format!("-name=web -port=8500 -address={}", cluster.ip(8));
    let mut web = sidecar(8, &operator.invite("-group=web -service=web").0, &flags);
    let name = operator.name_of(&web).await;
    web.kill();
    web.start();
    assert_eq!(operator.name_of(&web).await, name);
    assert_eq!((operator.get("/v1/acl/machines").await.len(), directories()), (1, 1));

    let (invitation, _) = operator.invite("-group=caller");
    let caller = sidecar(9, &invitation, &format!("-http-proxy={}:4140", cluster.ip(9)));
    let url = format!("http://{}:4140/v1/status/leader", caller.ip);
    let call = || cluster.http.get(&url).header("host", "web.service.consul").send();
    until("a call", async || call().await.ok().filter(|response| response.status() == 200)).await;
    web.kill();
    let mut refused = sidecar(10, &invitation, "-name=db -port=8500");
    assert!(!refused.ended().await.success() && refused.log().contains("join-token -service"), "{}", refused.log());
    assert_eq!(directories(), 2, "the caller's, and the one that the failure has left");
    let machines = operator.get("/v1/acl/machines").await.len();
    refused.start();
    assert!(!refused.ended().await.success());
    assert_eq!((operator.get("/v1/acl/machines").await.len(), directories()), (machines, 2));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_a_reboot_ends_the_sessions_of_a_machine() {
    let operator = Operator::new(1).await;
    let secure = &operator.secure;
    let mut agent = operator.machine(8, &operator.invite("-group=web -service=web -no-gossip").0);
    operator.serving(&agent).await;
    let create = async |agent: &Agent, name: &str| {
        secure.cluster.up(agent).await;
        secure.put(agent, &secure.root, "/v1/session/create", json!({"Name": name})).await;
    };
    let sessions =
        async || Vec::from_iter(operator.get("/v1/session/list").await.iter().map(|one| one["Name"].clone()));
    create(&agent, "earlier").await;
    agent.kill();
    write(&agent.dir.join("boot-id"), "another boot");
    agent.start();
    create(&agent, "later").await;
    assert_eq!(sessions().await, ["later"]);
    agent.kill();
    agent.start();
    create(&agent, "later").await;
    assert_eq!(sessions().await, ["later", "later"]);
}
