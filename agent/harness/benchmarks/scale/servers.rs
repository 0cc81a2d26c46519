//! Three real servers with TLS, encrypted gossip and default deny, and what they use.

use lictor_gossip::{Member, MemberStatus};
use lictor_harness::cluster::{Agent, Cluster, Result, until};
use reqwest::Method;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

pub(crate) const MANAGEMENT_TOKEN: &str = "11111111-2222-4333-8444-555555555555";
const DNS_TOKEN: &str = "66666666-7777-4888-8999-000000000000";
const GOSSIP_KEY: &str = "AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA=";
/// The host number of the light agents' gossip address.
const RESPONDER_HOST: u8 = 9;

pub(crate) struct Servers {
    pub(crate) cluster: Cluster,
    pub(crate) agents: Vec<Agent>,
}

/// The totals of the three servers.
#[derive(Clone, Copy, Default)]
pub(crate) struct Usage {
    pub(crate) cpu: Duration,
    /// That of the leader's state machine, which runs consensus.
    pub(crate) leader_thread: Duration,
    pub(crate) memory_kib: u64,
}

/// The settings that servers and client agents share, in HCL.
fn security(cluster: &Cluster, role: &str) -> String {
    let dir = cluster.dir.display();
    format!(
        r#"encrypt = "{GOSSIP_KEY}"
        acl {{ enabled = true, default_policy = "deny" }}
        tls {{
          defaults {{ ca_file = "{dir}/consul-agent-ca.pem", verify_outgoing = true }}
          internal_rpc {{
            cert_file = "{dir}/dc1-{role}-consul-0.pem", key_file = "{dir}/dc1-{role}-consul-0-key.pem"
            verify_incoming = true, verify_server_hostname = true
          }}
        }}
        "#
    )
}

impl Servers {
    pub(crate) async fn start() -> Result<Self> {
        let cluster = Cluster::new()?;
        for command in ["ca create", "cert create -server", "cert create -client"] {
            let mut tls = Command::new(&cluster.program);
            tls.arg("tls").args(command.split(' ')).current_dir(&cluster.dir).output()?;
        }
        let tokens = format!(
            r#"acl {{ tokens {{ initial_management = "{MANAGEMENT_TOKEN}", agent = "{MANAGEMENT_TOKEN}" }} }}"#
        );
        let mut args = vec!["-server".to_owned(), "-bootstrap-expect=3".to_owned()];
        args.extend([security(&cluster, "server"), tokens].map(|hcl| format!("-hcl={hcl}")));
        args.extend((1..=3).map(|host| format!("-retry-join={}", cluster.ip(host))));
        let agents =
            (1..=3).map(|host| cluster.agent(host, &format!("a-server-{host}"), &args)).collect::<Result<_>>()?;
        let servers = Self { cluster, agents };
        let rules = json!({"Name": "dns", "Rules": r#"service_prefix "" { policy = "read" } node_prefix "" { policy = "read" }"#});
        until("a leader", async || servers.request(0, Method::PUT, "/v1/acl/policy", &rules).await.ok()).await?;
        let token = json!({"SecretID": DNS_TOKEN, "Policies": [{"Name": "dns"}]});
        servers.request(0, Method::PUT, "/v1/acl/token", &token).await?;
        Ok(servers)
    }

    pub(crate) fn client_config(&self, gossips: bool) -> String {
        let address = self.cluster.ip(RESPONDER_HOST);
        let common = security(&self.cluster, "client");
        let servers = json!(Vec::from_iter(self.agents.iter().map(|server| server.ip)));
        format!(
            r#"{common} bind_addr = "{address}" data_dir = "/" acl {{ tokens {{ dns = "{DNS_TOKEN}" }} }}
            retry_join = {servers} disable_gossip = {}"#,
            !gossips
        )
    }

    /// Creates the token of one agent: for its node, and for its service.
    pub(crate) async fn token(&self, node: String, service: String) -> Result<String> {
        let token = json!({
            "NodeIdentities": [{"NodeName": node, "Datacenter": "dc1"}],
            "ServiceIdentities": [{"ServiceName": service}],
        });
        let token = self.request(0, Method::PUT, "/v1/acl/token", &token).await?;
        Ok(token["SecretID"].as_str().ok_or("no secret")?.to_owned())
    }

    pub(crate) async fn request(&self, server: usize, method: Method, path: &str, body: &Value) -> Result<Value> {
        let request = self.cluster.http.request(method, self.agents[server].url(path)).bearer_auth(MANAGEMENT_TOKEN);
        Ok(request.body(body.to_string()).send().await?.error_for_status()?.json().await?)
    }

    pub(crate) async fn get(&self, server: usize, path: &str) -> Result<Value> {
        self.request(server, Method::GET, path, &Value::Null).await
    }

    /// Each server as it lists itself in gossip, once it has a cluster.
    pub(crate) async fn members(&self) -> Result<Vec<Member>> {
        let mut members = Vec::new();
        for (server, agent) in self.agents.iter().enumerate() {
            let own = async || Some(self.get(server, "/v1/agent/self").await.ok()?["Member"].take());
            let member =
                until("a cluster", async || own().await.filter(|own| own["Tags"]["cluster"].is_string())).await?;
            let tags: BTreeMap<String, String> = serde_json::from_value(member["Tags"].clone())?;
            members.push(Member {
                id: tags.get("id").ok_or("no ID")?.parse()?,
                name: agent.name.as_str().into(),
                address: SocketAddr::new(agent.ip.into(), serde_json::from_value(member["Port"].clone())?),
                status: MemberStatus::Alive,
                tags: Arc::new(tags),
            });
        }
        Ok(members)
    }

    /// The position of the leader, and its term.
    pub(crate) async fn leader(&self) -> Result<(usize, u64)> {
        until("a leader", async || {
            for server in 0..self.agents.len() {
                let Ok(own) = self.get(server, "/v1/agent/self").await else { continue };
                if own["Stats"]["raft"]["state"] == "Leader" {
                    return Some((server, own["Stats"]["raft"]["term"].as_str()?.parse().ok()?));
                }
            }
            None
        })
        .await
    }

    /// The number of instances of the services `web-N` that are in the catalog, and pass with their nodes.
    pub(crate) async fn passing_instances(&self) -> Result<u64> {
        let services = self.get(self.leader().await?.0, "/v1/internal/ui/services").await?;
        let is_web = |service: &&Value| service["Name"].as_str().is_some_and(|name| name.starts_with("web"));
        let checks = services.as_array().into_iter().flatten().filter(is_web);
        Ok(checks.filter_map(|service| service["ChecksPassing"].as_u64()).sum::<u64>() / 2)
    }

    /// The checks `serfHealth` of the light agents that are in this state.
    pub(crate) async fn agent_checks(&self, state: &str) -> Result<Vec<Value>> {
        let path = format!(r#"/v1/health/state/{state}?filter=CheckID == serfHealth and Node matches "^light""#);
        Ok(serde_json::from_value(self.get(self.leader().await?.0, &path).await?)?)
    }

    pub(crate) fn usage(&self, leader: usize) -> Result<Usage> {
        let mut usage = Usage::default();
        for (server, agent) in self.agents.iter().enumerate() {
            usage.memory_kib += agent.memory_kib("RssAnon")?;
            usage.cpu += agent.cpu_time()?;
            let threads = std::fs::read_dir(format!("/proc/{}/task", agent.pid().ok_or("a server has ended")?))?;
            for thread in threads.flatten().map(|thread| thread.path()).filter(|_| server == leader) {
                if std::fs::read_to_string(thread.join("comm")).is_ok_and(|name| name.trim() == "agent") {
                    let times = std::fs::read_to_string(thread.join("schedstat"))?;
                    usage.leader_thread = Duration::from_nanos(times.split(' ').next().unwrap_or_default().parse()?);
                }
            }
        }
        Ok(usage)
    }
}
