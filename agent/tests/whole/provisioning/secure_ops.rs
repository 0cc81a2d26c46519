//! A secure cluster after its first day: more servers, new certificates, a new CA, lost machines and tokens.

use crate::support::cluster::{Agent, Cluster, LICTOR, lictor, until, write};
use crate::support::production::Secure;
use serde_json::{Value, json};
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::Command;

/// The exit code and the whole output of `lictor secure` on this folder.
fn run(folder: &Path, args: &[&str]) -> (i32, String) {
    let (code, out, err) =
        lictor(None, &[&["secure", args[0], "-folder", folder.to_str().unwrap()], &args[1..]].concat());
    (code, out + &err)
}

#[track_caller]
pub fn succeed(folder: &Path, args: &[&str]) -> String {
    let (code, output) = run(folder, args);
    assert_eq!(code, 0, "{output}");
    output
}

#[track_caller]
pub fn refuse(folder: &Path, args: &[&str], reason: &str) {
    let (code, output) = run(folder, args);
    assert!(code == 1 && output.contains(reason), "{output}");
}

/// The certificate of a server's HTTPS port, if the operator's CA verifies it for that address.
async fn certificate(secure: &Secure, server: &Agent) -> Option<Vec<u8>> {
    let client = secure.tls(None).tls_info(true).build().unwrap();
    let response = client.get(format!("https://{}:8501/v1/status/leader", server.ip)).send().await.ok()?;
    Some(response.extensions().get::<reqwest::tls::TlsInfo>()?.peer_certificate()?.to_vec())
}

#[test]
fn the_files_are_valid_and_fit_the_package() {
    let cluster = Cluster::new();
    let folder = cluster.dir.join("secure");
    let client = cluster.dir.join("lictor.d");
    let steps = succeed(&folder, &["init", "-server=127.0.0.1", "-installed=/etc/lictor.d"]);
    assert!(steps.contains("systemctl enable") && steps.contains("3650 days"), "{steps}");
    assert!(succeed(&folder, &["add-server", "-server=127.0.0.2"]).contains("server2 to /etc/lictor.d"));
    assert!(succeed(&folder, &["add-server", "-server=127.0.0.2"]).contains("is a server already"));
    refuse(&folder, &["renew", "-server=127.0.0.3"], "is not a server");
    fs::remove_dir_all(folder.join("server1")).unwrap();
    assert!(succeed(&folder, &["add-server", "-server=127.0.0.1"]).contains("server1 to /etc/lictor.d"));
    let key = fs::read(folder.join("server1/key.pem")).unwrap();
    let renewed = succeed(&folder, &["renew"]);
    assert!(renewed.contains("lictor secure install -certificates") && renewed.contains("for 3650 days"), "{renewed}");
    assert!(!renewed.contains("Warning") && !succeed(&folder, &["renew", "-days=730"]).contains("Safari"));
    assert!(succeed(&folder, &["renew", "-days=4000"]).contains("the CA expires before"));
    assert_eq!(fs::read(folder.join("operator/old1-server1-key.pem")).unwrap(), key);

    fs::create_dir(&client).unwrap();
    fs::set_permissions(&client, fs::Permissions::from_mode(0o750)).unwrap();
    write(&client.join("bind.hcl"), "bind_addr = \"127.0.0.3\"");
    let invitation = succeed(&folder, &["join-token", "-node=web1"]);
    succeed(&client, &invitation.split_whitespace().skip(2).collect::<Vec<_>>());
    assert!(fs::read_to_string(client.join("agent.json")).unwrap().contains("127.0.0.2"));
    for (dir, mode) in [(folder.join("server1"), 0o600), (folder.join("server2"), 0o600), (client, 0o640)] {
        assert_eq!(fs::metadata(dir.join("agent.json")).unwrap().permissions().mode() & 0o777, mode);
        // The name of this machine may deserve a warning.
        write(&dir.join("name.hcl"), "node_name = \"web1\"");
        let (code, _, warnings) = lictor(None, &["validate", dir.to_str().unwrap()]);
        // The files of a server are not installed on this machine.
        let is_expected = |line: &str| {
            (line.contains("/etc/lictor.d/") && line.contains("cannot be read")) || line.contains("two servers")
        };
        assert!(code == 0 && warnings.lines().all(is_expected), "{warnings}");
    }
}

#[tokio::test]
async fn an_added_server_votes_and_reloads_a_renewed_certificate() {
    let mut secure = Secure::new(1).await;
    secure.rotate_gossip_key();
    succeed(&secure.folder, &["add-server", &format!("-server={}", secure.cluster.ip(2))]);
    let server = secure.agent(2, "server2", &secure.folder.join("server2"), &[]);
    secure.servers.push(server);
    secure.healthy().await;
    for log in secure.servers.iter().map(Agent::log) {
        let banner = ["HTTPS: 127.", "TLS: verify_incoming", "ACLs: enabled, default deny"];
        // A cluster that began with one server warns when the tests select Paxos.
        let warns = log.lines().any(|line| {
            line.contains("WARN") && !["runs Raft although", "two servers"].iter().any(|text| line.contains(text))
        });
        assert!(banner.iter().all(|line| log.contains(line)) && !warns, "{log}");
    }
    assert_eq!(secure.admin_request("GET", "/v1/agent/members", Value::Null).await.matches(r#""acls":"1""#).count(), 2);

    // The certificate is not among the configuration's paths.
    secure.servers[1].kill();
    let file = format!("-config-file={}", secure.folder.join("server2/agent.json").display());
    let server = secure.cluster.agent(2, "server2", &[&file, "-auto-reload-config"]);
    let first = until("HTTPS", async || certificate(&secure, &server).await).await;
    succeed(&secure.folder, &["renew"]);
    until("the new certificate", async || certificate(&secure, &server).await.filter(|new| *new != first)).await;
    for changed in [true, false] {
        let report = secure.admin_request("PUT", "/v1/agent/reload?report", Value::Null).await;
        assert_eq!(report.contains("tls.internal_rpc.cert_file"), changed, "{report}");
    }
}

#[tokio::test]
async fn the_ca_is_replaced_in_three_steps() {
    let secure = Secure::new(1).await;
    let new = &secure.cluster.dir;
    let operator = secure.folder.join("operator");
    assert!(Command::new(LICTOR).args(["tls", "ca", "create"]).current_dir(new).output().unwrap().status.success());
    let read = |dir: &Path, name: &str| fs::read_to_string(dir.join(name)).unwrap();
    let ca = "consul-agent-ca.pem";
    let key = "consul-agent-ca-key.pem";
    let steps = [(ca, read(&operator, ca) + &read(new, ca)), (key, read(new, key)), (ca, read(new, ca))];
    for (host, (file, content)) in (4..).zip(steps) {
        write(&operator.join(file), &content);
        succeed(&secure.folder, &["renew"]);
        secure.admin_request("PUT", "/v1/agent/reload", Value::Null).await;
        let agent = secure.client(host, &format!("web{host}")).await;
        assert_eq!(read(&secure.config_dir(&agent.name), "authority.pem"), read(&operator, ca));
    }
    assert!(certificate(&secure, &secure.servers[0]).await.is_some());
}

#[tokio::test]
async fn a_revoked_node_loses_its_tokens_and_stays_out_of_the_catalog() {
    let secure = Secure::new(1).await;
    let mut lost = secure.client(4, "web1").await;
    for description in ["Auto Config DNS Token for Node \"web1\"", "Auto Config Token for Node \"web10\""] {
        secure.admin_request("PUT", "/v1/acl/token", json!({"Description": description})).await;
    }
    refuse(&secure.folder, &["revoke", "server1"], "is a server");
    refuse(&secure.folder, &["revoke", "web2"], "no node, member or token");
    refuse(&secure.folder, &["revoke", "-token=anonymous", "web1"], "403");
    assert!(succeed(&secure.folder, &["revoke", "WEB1"]).contains("gossip key"));
    let get = async |path: &str| secure.admin_request("GET", path, Value::Null).await;
    let tokens = get("/v1/acl/tokens").await;
    assert!(!tokens.contains(r#"for Node \"web1\""#) && tokens.contains("web10"), "{tokens}");

    let _later = secure.client(5, "db1").await;
    until("a pass of the leader", async || get("/v1/health/node/db1").await.contains("passing").then_some(())).await;
    assert!(!get("/v1/catalog/nodes").await.contains("web1"));
    lost.kill();
    until("its failure", async || get("/v1/agent/members").await.contains(r#""Status":4"#).then_some(())).await;
    succeed(&secure.folder, &["revoke", "web1"]);
    until("its removal", async || (!get("/v1/agent/members").await.contains("web1")).then_some(())).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_operators_shell_outlives_its_first_server() {
    let mut secure = Secure::new(3).await;
    let folder = secure.folder.clone();
    let shell = |command: &str| {
        let script = format!(". operator/env && {LICTOR} {command} 2>&1");
        let output = Command::new("sh").args(["-c", &script]).current_dir(&folder).output().unwrap();
        (output.status.success(), String::from_utf8(output.stdout).unwrap())
    };
    assert!(
        secure
            .admin_request("GET", "/v1/agent/metrics?format=prometheus", Value::Null)
            .await
            .contains("consul_raft_peers")
    );
    secure.servers[0].kill();
    secure.cluster.leader(&secure.servers).await;
    until("a write", async || shell("kv put a 1").0.then_some(())).await;
    for command in ["members", "snapshot save backup", "snapshot restore backup"] {
        let (has_succeeded, output) = shell(command);
        assert!(has_succeeded && output.matches("cannot be reached").count() == 1, "{command}: {output}");
    }
    for command in ["leave", "reload", "info", "operator raft recover", "members -http-addr=$CONSUL_HTTP_ADDR"] {
        let (has_succeeded, output) = shell(command);
        assert!(!has_succeeded && output.contains("no agent answers"), "{command}: {output}");
    }
    succeed(&folder, &["remove-server", &format!("-server={}", secure.servers[0].ip)]);
    assert_eq!(shell("kv get a"), (true, "1\n".to_owned()));
}

#[test]
fn a_removed_server_is_listed_nowhere_and_the_others_keep_their_directories() {
    let cluster = Cluster::new();
    let folder = cluster.dir.join("secure");
    let read = |file: &str| fs::read_to_string(folder.join(file)).unwrap();
    succeed(&folder, &["init", "-server=127.0.0.91", "-server=localhost"]);
    write(&folder.join("operator/env"), &(read("operator/env") + "export OWN=1\n"));
    let other_job = "      - targets: [other]\n";
    write(&folder.join("operator/prometheus.yml"), &format!("{other_job}{}", read("operator/prometheus.yml")));
    assert!(
        succeed(&folder, &["remove-server", "-server=127.0.0.91"]).contains("leave -http-addr=https://127.0.0.91:8501")
    );
    refuse(&folder, &["remove-server", "-server=localhost"], "the last server");
    refuse(&folder, &["remove-server", "-server=127.0.0.93"], "which has localhost");
    succeed(&folder, &["add-server", "-server=127.0.0.93"]);
    let invitation = succeed(&folder, &["join-token", "-node=web1"]);
    succeed(&folder.join("client"), &invitation.split_whitespace().skip(2).collect::<Vec<_>>());
    let renewed = succeed(&folder, &["renew"]);
    assert!(renewed.lines().any(|line| line.contains("localhost") && line.ends_with("server2")), "{renewed}");
    for text in ["operator/env", "operator/prometheus.yml", "server3/agent.json", "client/agent.json"]
        .map(read)
        .into_iter()
        .chain([renewed])
    {
        assert!(!text.contains("127.0.0.91") && text.contains("localhost") && text.contains("127.0.0.93"), "{text}");
    }
    let key = lictor(None, &["keygen"]).1;
    refuse(&folder, &["renew", "-gossip-key="], "lictor keygen");
    succeed(&folder, &["renew", "-gossip-key", key.trim()]);
    assert!((1..=3).all(|number| read(&format!("server{number}/agent.json")).contains(key.trim())));
    assert!(succeed(&folder, &["add-server", "-server=127.0.0.91"]).contains("server4"));
    assert!(
        read("server1/agent.json").contains("initial_management")
            && read("operator/prometheus.yml").starts_with(other_job)
    );
    assert!(read("operator/env").contains("127.0.0.91") && read("operator/env").contains("OWN=1"));
}
