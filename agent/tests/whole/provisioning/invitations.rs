//! Invitations that the servers store, made without the directory `secure`.

use crate::provisioning::secure_ops::{refuse, succeed};
use crate::security::port::client::{Port, certificate_of};
use crate::support::cluster::{Agent, LICTOR, lictor, until, write};
use crate::support::production::Secure;
use serde_json::{Value, json};
use std::fs;

/// An operator with `acl:write` and the CA's certificate.
pub struct Operator {
    pub secure: Secure,
    token: String,
}

impl Operator {
    pub async fn new(servers: u8) -> Self {
        let secure = Secure::new(servers).await;
        Self { token: secure.token("inviter", r#"acl = "write""#).await, secure }
    }

    fn run_with(&self, token: &str, command: &str) -> (i32, String, String) {
        let flags =
            format!("-token={token} -ca-file={}", self.secure.folder.join("operator/consul-agent-ca.pem").display());
        let words = command.split(' ').take(2).chain(flags.split(' ')).chain(command.split(' ').skip(2));
        lictor(self.secure.servers.last(), &words.collect::<Vec<_>>())
    }

    #[track_caller]
    pub fn manage(&self, command: &str) -> String {
        let (code, out, err) = self.run_with(&self.secure.root, command);
        assert_eq!(code, 0, "{command}: {err}");
        out
    }

    /// The flag for `secure join`, and the invitation's ID.
    #[track_caller]
    pub fn invite(&self, flags: &str) -> (String, String) {
        let (code, out, err) = self.run_with(&self.token, &format!("secure join-token {flags}"));
        assert_eq!(code, 0, "{err}");
        let last_word = |text: &str| text.lines().next().unwrap().rsplit(' ').next().unwrap().to_owned();
        (last_word(&out), last_word(&err))
    }

    /// Starts a machine that defines the services `web` and `db`.
    pub fn machine(&self, host: u8, invitation: &str) -> Agent {
        let name = format!("machine{host}");
        let dir = self.secure.config_dir(&name);
        succeed(&dir, &["join", invitation]);
        write(&dir.join("services.hcl"), r#"services = [{ name = "web" }, { name = "db" }]"#);
        let mut agent = self.secure.cluster.unstarted(&[], host, &name, &[&format!("-config-dir={}", dir.display())]);
        agent.omit_name();
        agent.start();
        agent
    }

    pub fn invite_again(&self, agent: &mut Agent, flags: &[&str]) {
        succeed(&self.secure.config_dir(&agent.name), &[&["join"], flags].concat());
        agent.kill();
        agent.start();
    }

    pub async fn get(&self, path: &str) -> Vec<Value> {
        serde_json::from_str(&self.secure.admin_request("GET", path, Value::Null).await).unwrap()
    }

    /// Waits until the agent reaches its servers and has registered `web`, and returns its node.
    pub async fn serving(&self, agent: &Agent) -> Value {
        until("the machine's instance", async || {
            let request = self.secure.cluster.http.get(agent.url("/v1/health/service/web?passing&consistent"));
            let response = request.header("x-consul-token", &self.secure.root).send().await.ok()?;
            let rows: Vec<Value> = serde_json::from_str(&response.text().await.ok()?).ok()?;
            rows.into_iter().map(|row| row["Node"].clone()).find(|node| node["Address"] == agent.ip.to_string())
        })
        .await
    }

    pub async fn name_of(&self, agent: &Agent) -> String {
        self.serving(agent).await["Node"].as_str().unwrap().to_owned()
    }

    pub async fn status(&self, token: &str, method: &str, path: &str, body: Value) -> u16 {
        self.secure.send_request(&self.secure.servers[0], token, method, path, body).await.0
    }
}

pub fn tokens(agent: &Agent) -> Vec<String> {
    let settings: Value = serde_json::from_slice(&fs::read(agent.dir.join("auto-config.json")).unwrap()).unwrap();
    settings["acl"]["tokens"].as_object().unwrap().values().map(|token| token.as_str().unwrap().to_owned()).collect()
}

pub async fn logged(agent: &Agent, text: &str) {
    until(text, async || agent.log().contains(text).then_some(())).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_machine_of_a_group_gets_its_own_name_and_nothing_else() {
    let operator = Operator::new(3).await;
    let secure = &operator.secure;
    let (invitation, id) = operator.invite("-group=web -service=web");
    let [first, mut second] = [8, 9].map(|host| operator.machine(host, &invitation));
    let node = operator.serving(&first).await;
    let other = operator.name_of(&second).await;
    assert!(
        node["Node"] != other && other.starts_with("web-") && node["Meta"]["lictor-hostname"].is_string(),
        "{node}"
    );
    assert!(operator.get("/v1/catalog/service/db").await.is_empty());
    assert!(operator.manage("secure invitations").contains(&id));

    let config = secure.config_dir(&first.name);
    assert!(succeed(&config, &["join", &invitation]).contains("Nothing has changed"));
    let settings: Value = serde_json::from_slice(&fs::read(config.join("agent.json")).unwrap()).unwrap();
    let secret = settings["auto_config"]["intro_token"].as_str().unwrap();
    let random = secret.rsplit(':').next().unwrap();
    for path in ["/v1/acl/invitations", "/v1/acl/machines", "/v1/acl/tokens", "/v1/agent/self"] {
        let (status, body) = secure.send_request(&first, &secure.root, "GET", path, Value::Null).await;
        assert!(status == 200 && !body.contains(random), "{path}");
    }
    assert!(secure.servers.iter().chain([&first]).all(|agent| !agent.log().contains(random)));

    for token in tokens(&first).iter().map(String::as_str).chain([secret, ""]) {
        for (method, path, body) in [
            ("PUT", "/v1/acl/invitation", json!({"Group": "web"})),
            ("DELETE", &format!("/v1/acl/invitation/{id}"), Value::Null),
            ("GET", "/v1/acl/invitations", Value::Null),
            ("GET", "/v1/acl/machines", Value::Null),
            ("PUT", "/v1/catalog/deregister", json!({"Node": other})),
            ("PUT", "/v1/catalog/register", json!({"Node": other, "Address": "127.0.0.1"})),
        ] {
            assert_eq!(operator.status(token, method, path, body).await, 403, "{method} {path}");
        }
    }
    assert_eq!(Port::open(secure, Some(&certificate_of(&first)), &other).await.hello, 403);
    for token in [secure.root.clone(), id.clone(), format!("lictor:node:{random}"), format!("lictor:group:db:{random}")]
    {
        let request =
            lictor_api::rpc::SettingsRequest { datacenter: "dc1".to_owned(), node: "x".into(), token, passed: false };
        let (status, text) =
            secure.post_to_server_port(None, "/settings", lictor_api::rpc::encode(&request).to_vec()).await;
        assert!(status == 403 && (text.contains("JWT") || text.contains("is unknown")), "{text}");
    }
    assert_eq!(
        operator
            .status(&operator.token, "PUT", "/v1/acl/invitation", json!({"Group": "a", "Services": ["consul"]}))
            .await,
        400
    );

    // A service token can put an instance on another node, whose agent removes it, also under the ID of a server's.
    let planted = json!({"Node": other, "SkipNodeUpdate": true, "Service": {"ID": "consul", "Service": "web"}});
    secure.admin_request("PUT", "/v1/catalog/register", planted).await;
    second.kill();
    write(&second.dir.join("auto-config.json"), "damaged");
    second.start();
    until("its removal", async || (operator.get("/v1/catalog/service/web").await.len() == 2).then_some(())).await;
    logged(&secure.agent(10, "named", &config, &[]), "must be left out").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_revoked_machine_returns_only_with_a_later_invitation_also_after_a_new_gossip_key() {
    let operator = Operator::new(1).await;
    let secure = &operator.secure;
    let mut agent = operator.machine(8, &operator.invite("-group=web -service=web").0);
    let name = operator.name_of(&agent).await;
    secure.rotate_gossip_key();
    // Neither the certificate nor the command may rely on the description.
    let accessor = operator.get("/v1/acl/machines").await[0]["AccessorIDs"][0].clone();
    let edited =
        json!({"Description": "edited", "Local": true, "NodeIdentities": [{"NodeName": name, "Datacenter": "dc1"}]});
    secure.admin_request("PUT", &format!("/v1/acl/token/{}", accessor.as_str().unwrap()), edited).await;
    let old_tokens = tokens(&agent);
    // The machine stays with its first invitation.
    operator.invite("-group=web -service=web");
    let old_certificate = certificate_of(&agent);

    assert_eq!(
        operator.manage(&format!("secure revoke {name}")).matches("-machines").count(),
        2,
        "it had both invitations"
    );
    logged(&agent, "was revoked after this invitation").await;
    agent.stop().await;
    // As if it had stopped after the first step of the rotation.
    let keyring = agent.dir.join("serf/local.keyring");
    write(&keyring, &json!(secure.rotate_gossip_key()).to_string());
    let (later, id) = operator.invite("-group=web -service=web");
    operator.invite_again(&mut agent, &[&later]);
    assert_eq!(operator.name_of(&agent).await, name);
    for token in old_tokens {
        assert_eq!(operator.status(&token, "GET", "/v1/acl/token/self", Value::Null).await, 403);
    }
    assert_eq!(Port::open(secure, Some(&old_certificate), &name).await.hello, 403);

    operator.manage(&format!("secure revoke -invitation={id}"));
    logged(&operator.machine(9, &later), "is revoked already").await;
    operator.serving(&agent).await;
    operator.manage(&format!("secure revoke -invitation={id} -machines"));
    assert!(
        operator.get("/v1/catalog/service/web").await.is_empty() && operator.get("/v1/acl/machines").await.is_empty()
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn agents_and_sidecars_that_are_newer_than_a_backup_return_while_they_run() {
    let operator = Operator::new(1).await;
    let cluster = &operator.secure.cluster;
    let (invitation, _) = operator.invite("-group=web -service=web");
    let backup = cluster.dir.join("backup").display().to_string();
    operator.manage(&format!("snapshot save {backup}"));
    let agent = operator.machine(8, &invitation);
    let script = format!(
        "cd {} && TMPDIR=$PWD LICTOR_INVITATION={} exec {LICTOR} sidecar -name=web -port=8500 -bind={ip} -client={ip} -address={ip} -- sh -c 'env >variables; exec sleep 600'",
        cluster.dir.display(),
        invitation.trim_start_matches("-invitation="),
        ip = cluster.ip(9),
    );
    let sidecar = cluster.agent_within(&["sh", "-c", &script], 9, "sidecar", &[]);
    let names = [operator.name_of(&agent).await, operator.name_of(&sidecar).await];
    let variables = until("the program", async || {
        fs::read_to_string(cluster.dir.join("variables")).ok().filter(|text| !text.is_empty())
    });
    assert!(!variables.await.contains("INVITATION"));

    operator.manage(&format!("snapshot restore -whole {backup}"));
    assert_eq!([operator.name_of(&agent).await, operator.name_of(&sidecar).await], names);
    // A reload keeps the new tokens.
    operator.secure.configure(&agent, "more.json", json!({"service": {"id": "more", "name": "web"}})).await;
    until("the new instance", async || (operator.get("/v1/catalog/service/web").await.len() == 3).then_some(())).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_invitation_for_a_node_works_once_and_a_new_one_always() {
    let operator = Operator::new(1).await;
    assert!(operator.run_with(&operator.token, "secure join-token -node=SERVER1").2.contains("name of a server"));
    let (invitation, _) = operator.invite("-node=web1 -service=web");
    let mut agent = operator.machine(8, &invitation);
    assert_eq!(operator.name_of(&agent).await, "web1");
    logged(&operator.machine(9, &invitation), "is used already").await;

    // A spare signed invitation does not undo a revocation, once the agent has worked with it.
    let signed = || {
        succeed(&operator.secure.folder, &["join-token", "-node=web1"]).split_whitespace().last().unwrap().to_owned()
    };
    let first_tokens = tokens(&agent);
    fs::remove_file(agent.dir.join("auto-encrypt.pem")).unwrap();
    operator.invite_again(&mut agent, &[&signed()]);
    operator.serving(&agent).await;
    agent.kill();
    operator.manage("secure revoke web1");
    agent.start();
    logged(&agent, "invite the machine again").await;
    assert_eq!(tokens(&agent), first_tokens);
    operator.invite_again(&mut agent, &[&signed()]);
    logged(&agent, "enrolled again").await;

    // Earlier releases did not record the name in the settings.
    agent.stop().await;
    let settings = agent.dir.join("auto-config.json");
    write(&settings, &fs::read_to_string(&settings).unwrap().replace("enrolment", "unknown"));
    operator.invite_again(&mut agent, &[&operator.invite("-node=web2 -service=web").0, "-replace"]);
    assert_eq!(operator.name_of(&agent).await, "web2");

    let (group, _) = operator.invite("-group=web -service=web");
    refuse(&operator.secure.config_dir(&agent.name), &["join", &group], "another node or group");
    agent.stop().await;
    operator.invite_again(&mut agent, &[&group, "-replace"]);
    let name = operator.name_of(&agent).await;
    assert!(name.starts_with("web-"));

    let other = Operator::new(1).await;
    let (group, _) = other.invite("-group=web -service=web");
    refuse(&operator.secure.config_dir(&agent.name), &["join", &group], "another CA");
    operator.invite_again(&mut agent, &[&group, "-replace"]);
    assert_eq!(other.name_of(&agent).await, name);
}
