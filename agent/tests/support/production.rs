//! A production cluster for tests, as `lictor secure init` makes it: TLS, encrypted gossip and default deny.
//!
//! Start with [`Secure::new`], add client agents with [`Secure::client`], and give each service its own
//! [`Secure::service_token`].

use super::cluster::{Agent, Cluster, LICTOR, lictor, send_request, until, write};
use super::schedule;
use lictor_harness::production::{self, Folder};
use serde_json::{Value, json};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

/// The cluster, and the files of its operator.
pub struct Secure {
    pub cluster: Cluster,
    pub folder: PathBuf,
    pub servers: Vec<Agent>,
    /// The management token.
    pub root: String,
}

impl Secure {
    /// Servers from one command, with their leader.
    pub async fn new(count: u8) -> Self {
        if count > 1 {
            schedule::note_several_servers();
        }
        let cluster = Cluster::new();
        let Folder { path: folder, root } = Folder::init(&cluster, count).unwrap();
        let again = Folder::init(&cluster, count).err().expect("nothing is replaced").to_string();
        assert!(again.contains("already exists"), "{again}");
        let start = |host| {
            let own = format!("-config-dir={}", folder.join(format!("server{host}")).display());
            cluster.agent(host, &format!("server{host}"), &[&own])
        };
        let servers: Vec<Agent> = (1..=count).map(start).collect();
        cluster.leader(&servers).await;
        let secure = Self { cluster, folder, servers, root };
        secure.healthy().await;
        secure
    }

    /// Waits until every server accepts the management token, and all of them are healthy voters.
    pub async fn healthy(&self) {
        for server in &self.servers {
            self.cluster.up(server).await;
            until("healthy servers", async || {
                let (_, health) =
                    self.send_request(server, &self.root, "GET", "/v1/operator/autopilot/health", Value::Null).await;
                let health: Value = serde_json::from_str(&health).ok()?;
                let voters = health["Servers"].as_array()?.iter().filter(|server| server["Voter"] == true).count();
                (health["Healthy"] == true && voters == self.servers.len()).then_some(())
            })
            .await;
        }
    }

    /// A client agent that has enrolled and is in the catalog. Its token is a node identity.
    pub async fn client(&self, host: u8, name: &str) -> Agent {
        let agent = self.agent(host, name, &self.invited(name), &[]);
        self.joined(&agent).await;
        agent
    }

    /// The configuration directory of a client agent.
    pub fn config_dir(&self, name: &str) -> PathBuf {
        production::config_dir(&self.cluster, name)
    }

    /// Writes a configuration file of a client agent, and reloads the agent.
    pub async fn configure(&self, agent: &Agent, file: &str, config: Value) {
        write(&self.config_dir(&agent.name).join(file), &config.to_string());
        self.put(agent, &self.root, "/v1/agent/reload", Value::Null).await;
    }

    /// The secret of a new token that may write this service and nothing else.
    pub async fn service_token(&self, service: &str) -> String {
        self.token(service, &format!("service {service:?} {{ policy = \"write\" }}")).await
    }

    /// A write that must succeed.
    pub async fn put(&self, agent: &Agent, token: &str, path: &str, body: Value) {
        let (status, response) = self.send_request(agent, token, "PUT", path, body).await;
        assert_eq!(status, 200, "{path}: {response}");
    }

    /// The files of an agent that was invited under this name.
    pub fn invited(&self, name: &str) -> PathBuf {
        production::invite(&self.cluster, name).unwrap()
    }

    pub fn agent(&self, host: u8, name: &str, files: &Path, more: &[&str]) -> Agent {
        let files = format!("-config-dir={}", files.display());
        self.cluster.agent(host, name, &[&[files.as_str()], more].concat())
    }

    /// Sends an HTTP request, and returns the status and the body.
    pub async fn send_request(
        &self,
        agent: &Agent,
        token: &str,
        method: &str,
        path: &str,
        body: Value,
    ) -> (u16, String) {
        send_request(&self.cluster, agent, token, method, path, &body).await
    }

    /// Sends a request with the operator's token to the first server, and expects 200.
    pub async fn admin_request(&self, method: &str, path: &str, body: Value) -> String {
        let (status, answer) = self.send_request(&self.servers[0], &self.root, method, path, body).await;
        assert_eq!(status, 200, "{path}: {answer}");
        answer
    }

    pub async fn joined(&self, agent: &Agent) {
        until("the new agent in the catalog", async || {
            let request = self.cluster.http.get(agent.url("/v1/catalog/nodes")).header("x-consul-token", &self.root);
            request.send().await.ok()?.text().await.ok()?.contains(&format!("\"{}\"", agent.name)).then_some(())
        })
        .await;
    }

    /// The secret of a new token with these rules, in a policy of this name.
    pub async fn token(&self, name: &str, rules: &str) -> String {
        self.admin_request("PUT", "/v1/acl/policy", json!({"Name": name, "Rules": rules})).await;
        let token = self.admin_request("PUT", "/v1/acl/token", json!({"Policies": [{"Name": name}]})).await;
        serde_json::from_str::<Value>(&token).unwrap()["SecretID"].as_str().unwrap().to_owned()
    }

    /// Returns the old and the new key.
    pub fn rotate_gossip_key(&self) -> [String; 2] {
        let keyring = |flag: &str| {
            let (code, out, err) = lictor(Some(&self.servers[0]), &["keyring", "-token", &self.root, flag]);
            assert_eq!(code, 0, "{err}");
            out
        };
        let keys = keyring("-list");
        let old = keys.split_whitespace().find(|word| word.ends_with('=')).unwrap();
        let new = lictor(None, &["keygen"]).1;
        for (step, key) in [("install", new.trim()), ("use", new.trim()), ("remove", old)] {
            keyring(&format!("-{step}={key}"));
        }
        [old, new.trim()].map(str::to_owned)
    }

    /// A client over TLS that shows this certificate.
    pub fn tls(&self, own: Option<&[u8]>) -> reqwest::ClientBuilder {
        let ca = std::fs::read(self.folder.join("operator/consul-agent-ca.pem")).unwrap();
        let ca = reqwest::Certificate::from_pem(&ca).unwrap();
        let client = reqwest::Client::builder().no_proxy().timeout(Duration::from_secs(30));
        let client = client.tls_certs_only([ca]);
        match own {
            Some(own) => client.identity(reqwest::Identity::from_pem(own).unwrap()),
            None => client,
        }
    }

    /// Posts to the first server's server port, with `own` as the client certificate.
    pub async fn post_to_server_port(&self, own: Option<&[u8]>, path: &str, body: Vec<u8>) -> (u16, String) {
        let client = self.tls(own).http2_prior_knowledge().build().unwrap();
        let url = format!("https://{}:8300{path}", self.servers[0].ip);
        let machine = uuid::Uuid::from_u128(1).to_string();
        let answer = client.post(url).header(lictor_api::rpc::MACHINE, machine).body(body).send().await.unwrap();
        (answer.status().as_u16(), answer.text().await.unwrap())
    }

    /// A certificate and its key that the operator makes.
    pub fn certificate(&self, kind: &str) -> Vec<u8> {
        let operator = self.folder.join("operator");
        let made = Command::new(LICTOR).args(["tls", "cert", "create", kind]).current_dir(&operator).output().unwrap();
        assert!(made.status.success(), "{}", String::from_utf8_lossy(&made.stderr));
        let name = format!("dc1{kind}-consul-0");
        let read = |end: &str| std::fs::read(operator.join(format!("{name}{end}.pem"))).unwrap();
        [read(""), read("-key")].concat()
    }
}
