//! The operator's terminal: commands with the management token, each of them recorded in `operator.log`.

use lictor_harness::cluster::{Agent, Cluster, Result};
use lictor_harness::production::Folder;
use serde_json::Value;
use std::collections::BTreeSet;
use std::fs::File;
use std::io::Write as _;
use std::path::Path;
use std::process::Stdio;
use std::time::{Duration, SystemTime};
use tokio::process::Command;
use tokio::time::{Instant, sleep, timeout};

/// For a command, and for anything that happens by itself. Some conditions are reported for 75 s after their cause.
const TIMEOUT: Duration = Duration::from_secs(100);

pub struct Operator {
    pub cluster: Cluster,
    pub folder: Folder,
    log: File,
}

pub struct Outcome {
    pub succeeded: bool,
    pub stdout: String,
    /// Both outputs.
    pub text: String,
}

/// A line of `list-peers`.
#[derive(Debug)]
pub struct Peer {
    pub name: String,
    pub id: String,
    pub leads: bool,
    pub votes: bool,
    pub index: u64,
}

impl Operator {
    pub fn new(cluster: Cluster, servers: u8) -> Result<Self> {
        let log = File::create(cluster.dir.join("operator.log"))?;
        Ok(Self { folder: Folder::init(&cluster, servers)?, cluster, log })
    }

    /// Appends to the log, with the time of day as the agents write it.
    pub fn note(&self, text: &str) {
        let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
        let seconds = now.as_secs();
        let millis = now.subsec_millis();
        let time = format!("{:02}:{:02}:{:02}.{millis:03}", seconds / 3600 % 24, seconds / 60 % 60, seconds % 60);
        // A drill does not depend on its log.
        let _ = writeln!(&self.log, "{time} {text}");
    }

    /// A command that may fail.
    pub async fn attempt(&self, agent: Option<&Agent>, words: &[&str]) -> Result<Outcome> {
        let mut command = Command::new(&self.cluster.program);
        command.args(words).current_dir(&self.cluster.dir).env_clear().stdin(Stdio::null()).kill_on_drop(true);
        if let Some(agent) = agent {
            command.env("CONSUL_HTTP_ADDR", agent.url("")).env("CONSUL_HTTP_TOKEN", &self.folder.root);
        }
        let line = format!("{}$ lictor {}", agent.map_or("", |agent| &agent.name), words.join(" "));
        let output = timeout(TIMEOUT, command.output()).await.map_err(|error| format!("{line}: {error}"))??;
        let stdout = String::from_utf8(output.stdout)?;
        let text = format!("{stdout}{}", String::from_utf8_lossy(&output.stderr)).trim().to_owned();
        self.note(&format!("{line}: {}\n{text}", output.status));
        Ok(Outcome { succeeded: output.status.success(), stdout, text })
    }

    /// The output of a command at an agent, which must succeed.
    pub async fn run(&self, agent: &Agent, words: &[&str]) -> Result<String> {
        let outcome = self.attempt(Some(agent), words).await?;
        if !outcome.succeeded {
            return Err(format!("`lictor {}` at {}: {}", words.join(" "), agent.name, outcome.text).into());
        }
        Ok(outcome.stdout)
    }

    /// Both outputs of a command that needs no agent, and must succeed.
    pub async fn run_alone(&self, words: &[&str]) -> Result<String> {
        let Outcome { succeeded, text, .. } = self.attempt(None, words).await?;
        if succeeded { Ok(text) } else { Err(format!("`lictor {}`: {text}", words.join(" ")).into()) }
    }

    /// For what is polled, since a request costs much less than a process.
    pub async fn get(&self, agent: &Agent, path: &str) -> Result<Value> {
        self.send(self.cluster.http.get(agent.url(path))).await
    }

    pub async fn put(&self, agent: &Agent, path: &str, body: &Value) -> Result<Value> {
        self.note(&format!("{}: PUT {path} {body}", agent.name));
        self.send(self.cluster.http.put(agent.url(path)).json(body)).await
    }

    pub async fn send(&self, request: reqwest::RequestBuilder) -> Result<Value> {
        let response = request.bearer_auth(&self.folder.root).send().await?;
        let url = response.url().clone();
        let status = response.status();
        if !status.is_success() {
            return Err(format!("{url}: {status}: {}", response.text().await?).into());
        }
        Ok(response.json().await?)
    }

    /// What `lictor operator raft list-peers` shows.
    pub async fn peers(&self, agent: &Agent) -> Result<Vec<Peer>> {
        let configuration = self.get(agent, "/v1/operator/raft/configuration").await?;
        let peer = |server: &Value| {
            Some(Peer {
                name: server["Node"].as_str()?.to_owned(),
                id: server["ID"].as_str()?.to_owned(),
                leads: server["Leader"].as_bool()?,
                votes: server["Voter"].as_bool()?,
                index: server["LastIndex"].as_u64()?,
            })
        };
        let peers = configuration["Servers"].as_array().and_then(|servers| servers.iter().map(peer).collect());
        Ok(peers.ok_or_else(|| format!("this is no list of servers: {configuration}"))?)
    }

    /// The names that `lictor members` shows as alive.
    pub async fn alive(&self, agent: &Agent) -> Result<BTreeSet<String>> {
        let members = self.get(agent, "/v1/agent/members").await?;
        let alive = members.as_array().into_iter().flatten().filter(|member| member["Status"] == 1);
        Ok(alive.filter_map(|member| Some(member["Name"].as_str()?.to_owned())).collect())
    }
}

/// The `agent.json` in a configuration directory.
pub fn read_config(files: &Path) -> Result<Value> {
    Ok(serde_json::from_slice(&std::fs::read(files.join("agent.json"))?)?)
}

/// Changes the `agent.json` in a configuration directory.
pub fn edit(files: &Path, change: impl FnOnce(&mut Value)) -> Result<()> {
    let mut config = read_config(files)?;
    change(&mut config);
    Ok(std::fs::write(files.join("agent.json"), format!("{config:#}"))?)
}

/// Asks until there is no error, less often as time passes. After `TIMEOUT`, returns the last one.
pub async fn eventually<T>(what: &str, mut ask: impl AsyncFnMut() -> Result<T>) -> Result<T> {
    let start = Instant::now();
    loop {
        match ask().await {
            Ok(found) => return Ok(found),
            Err(error) if start.elapsed() > TIMEOUT => {
                return Err(format!("waited {TIMEOUT:?} for {what}: {error}").into());
            }
            Err(_) => sleep(Duration::from_millis(100) + start.elapsed().min(Duration::from_secs(20)) / 10).await,
        }
    }
}
