//! docs/services.md, "Replace an instance": one client agent deploys continuously while the leader is killed, frozen and cut
//! off. `dig` must get an SRV record at both client agents all the time.

use crate::namespace::set_cut_off;
use crate::operator::eventually;
use crate::site::Site;
use lictor_harness::cluster::{Error, Result};
use nix::sys::signal::Signal;
use serde_json::{Value, json};
use std::cell::Cell;
use std::net::Ipv4Addr;
use std::time::Duration;
use tokio::process::Command;
use tokio::time::sleep;

const SERVICE: &str = "app";
/// Longer than a request waits for the catalog, and than gossip takes to find a failure.
const OUTAGE: Duration = Duration::from_secs(8);
/// Between two deploys, and between two queries at one agent.
const INTERVAL: Duration = Duration::from_millis(50);

/// The program that deploys, with the service's own token.
struct Deployer {
    http: reqwest::Client,
    url: String,
    token: String,
    version: Cell<u64>,
    is_stopping: Cell<bool>,
}

impl Deployer {
    async fn put(&self, path: &str, body: &Value) -> Result<()> {
        let request = self.http.put(format!("{}/{path}", self.url)).bearer_auth(&self.token).body(body.to_string());
        request.send().await?.error_for_status()?;
        Ok(())
    }

    async fn register(&self, version: u64) -> Result<()> {
        self.put("register", &json!({"Name": SERVICE, "ID": format!("{SERVICE}-{version}"), "Port": 80})).await
    }

    async fn deregister(&self, version: u64) -> Result<()> {
        self.put(&format!("deregister/{SERVICE}-{version}"), &Value::Null).await
    }

    async fn run(&self) -> Result<()> {
        while !self.is_stopping.get() {
            let old = self.version.replace(self.version.get() + 1);
            sleep(INTERVAL).await;
            self.register(old + 1).await?;
            self.deregister(old).await?;
        }
        Ok(())
    }
}

async fn dig(agent: Ipv4Addr) -> Result<()> {
    let name = format!("{SERVICE}.service.consul");
    let mut command = Command::new("dig");
    command.args([&format!("@{agent}"), "-p", "8600", &name, "SRV"]).kill_on_drop(true);
    let output = command.output().await.map_err(|error| format!("cannot run dig: {error}"))?;
    let text = String::from_utf8_lossy(&output.stdout);
    if text.contains(" 80 ") && text.contains("ANSWER SECTION") {
        Ok(())
    } else {
        Err(format!("no SRV record: {text}").into())
    }
}

/// Runs until a query fails.
async fn watch(agent: Ipv4Addr) -> Error {
    loop {
        if let Err(violation) = dig(agent).await {
            return violation;
        }
        sleep(INTERVAL).await;
    }
}

impl Site<'_> {
    pub async fn deploy(&mut self) -> Result<()> {
        let deployer = Deployer {
            http: self.operator.cluster.http.clone(),
            url: self.clients[0].url("/v1/agent/service"),
            token: self.create_token(&format!("-service-identity={SERVICE}")).await?,
            version: Cell::new(0),
            is_stopping: Cell::new(false),
        };
        let [own, other] = [0, 1].map(|client| self.clients[client].ip);
        deployer.register(0).await?;
        for agent in [own, other] {
            eventually("the first instance", async || dig(agent).await).await?;
        }
        let faults = async {
            self.fail_leaders().await?;
            self.members_agree().await?;
            deployer.is_stopping.set(true);
            Ok(())
        };
        tokio::select! {
            result = futures_util::future::try_join(faults, deployer.run()) => result?,
            violation = watch(own) => return Err(violation),
            violation = watch(other) => return Err(violation),
        };
        deployer.deregister(deployer.version.get()).await?;
        eventually("the removal of all instances", async || {
            let left = self.operator.get(&self.clients[1], &format!("/v1/catalog/service/{SERVICE}")).await?;
            if left == json!([]) { Ok(()) } else { Err(left.to_string().into()) }
        })
        .await
    }

    async fn fail_leaders(&mut self) -> Result<()> {
        let leader = self.leader_to("kill").await?;
        self.servers[leader].kill();
        sleep(OUTAGE).await;
        self.servers[leader].start()?;

        let leader = self.leader_to("freeze").await?;
        self.servers[leader].signal(Signal::SIGSTOP)?;
        sleep(OUTAGE).await;
        self.servers[leader].signal(Signal::SIGCONT)?;

        let leader = self.leader_to("cut off").await?;
        set_cut_off(self.servers[leader].ip, true)?;
        sleep(OUTAGE).await;
        set_cut_off(self.servers[leader].ip, false)
    }

    /// Waits until the last fault is over, and returns the leader's place.
    async fn leader_to(&self, fault: &str) -> Result<usize> {
        self.members_agree().await?;
        let leader = self.voters().await?;
        self.operator.note(&format!("{fault} {}", self.servers[leader].name));
        Ok(leader)
    }
}
