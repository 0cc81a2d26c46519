//! What each release stored opens in this version. `agent/tests/released/README.md` describes the data.

use crate::support::cluster::{Agent, Cluster, lictor, until, write};
use crate::support::dig;
use flate2::read::GzDecoder;
use lictor_harness::checkout;
use lictor_harness::cluster::{self as harness, poll};
use ring::digest::{SHA256, digest};
use serde::Deserialize;
use serde_json::Value;
use std::fs::{self, File};
use std::net::{Ipv4Addr, TcpListener};
use std::path::{Path, PathBuf};
use std::slice;
use std::time::Duration;

const COMMITS: &str = include_str!("../released/commits");
const SERVER_IP: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 31);
const CLIENT_IP: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 21);
const SERVER_FLAGS: &[&str] = &[
    "-server",
    "-bootstrap",
    "-datacenter=dc9",
    "-domain=example",
    "-node-meta=rack:r1",
    "-encrypt=pUqJrVyVRj5jsiYEkM/tFQYfWyJIv4s3XkvDwy7Cu5s=",
];

/// A request, and how the release responded to it.
#[derive(Deserialize)]
struct Read {
    /// The name of the agent, if there are several.
    at: Option<String>,
    #[serde(default)]
    token: String,
    /// The shared port, for a write.
    port: Option<u16>,
    #[serde(default)]
    body: Value,
    #[serde(flatten)]
    request: Request,
    #[serde(flatten)]
    expected: Expected,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Request {
    Get(String),
    Put(String),
    /// A name and a type of record.
    Dig(String, String),
}

#[derive(Deserialize)]
#[serde(rename_all = "lowercase")]
enum Expected {
    /// The response, whose objects may have gained fields.
    Answer(Value),
    /// Rows of a list that may have grown.
    Holds(Vec<Value>),
    /// The [`key_digest`] of a long response.
    Sha256(String),
    /// The least `X-Consul-Index`.
    Index(u64),
    Status(u16),
}

/// How the release started an agent of a cluster.
#[derive(Deserialize)]
struct StoredAgent {
    name: String,
    address: Ipv4Addr,
    args: Vec<String>,
}

struct Response {
    status: u16,
    index: Option<u64>,
    body: Value,
}

impl Read {
    async fn send(&self, cluster: &Cluster, agent: &Agent) -> Option<Response> {
        let request = match &self.request {
            Request::Get(path) => cluster.http.get(agent.url(path)),
            Request::Put(path) => {
                cluster.http.put(format!("http://{}:{}{path}", agent.ip, self.port?)).json(&self.body)
            }
            Request::Dig(name, kind) => {
                let (_, records) = dig::resolve(agent.ip, name, kind.parse().unwrap()).await?;
                return Some(Response { status: 200, index: None, body: records.into() });
            }
        };

        let response = request.header("x-consul-token", &self.token).send().await.ok()?;
        let status = response.status().as_u16();
        let index = response.headers().get("x-consul-index").and_then(|index| index.to_str().ok()?.parse().ok());
        let text = response.text().await.ok()?;
        let body = serde_json::from_str(&text).unwrap_or_else(|_| text.into());
        Some(Response { status, index, body })
    }
}

impl Expected {
    fn compare(&self, Response { status, index, body }: Response) -> Result<(), String> {
        let expected_status = if let Self::Status(status) = self { *status } else { 200 };
        if status != expected_status {
            return Err(format!("the status is {status}: {body}"));
        }
        let rows = body.as_array().map_or(&[][..], Vec::as_slice);
        match self {
            Self::Answer(expected) => compare(expected, &body, ""),
            Self::Holds(expected) => {
                let lost = expected.iter().find(|old| rows.iter().all(|row| compare(old, row, "").is_err()));
                lost.map_or(Ok(()), |row| Err(format!("{row} is lost")))
            }
            Self::Sha256(expected) if key_digest(rows) != *expected => Err(format!("the {} keys differ", rows.len())),
            Self::Index(least) if index < Some(*least) => Err(format!("the index fell from {least} to {index:?}")),
            Self::Sha256(_) | Self::Index(_) | Self::Status(_) => Ok(()),
        }
    }
}

/// Names the first part of `expected` that `found` lacks.
fn compare(expected: &Value, found: &Value, path: &str) -> Result<(), String> {
    match (expected, found) {
        (Value::Object(expected), Value::Object(found)) => expected.iter().try_for_each(|(key, old)| {
            let path = format!("{path}.{key}");
            compare(old, found.get(key).ok_or_else(|| format!("{path} is missing"))?, &path)
        }),
        (Value::Array(expected), Value::Array(found)) if expected.len() == found.len() => {
            (0..expected.len()).try_for_each(|at| compare(&expected[at], &found[at], &format!("{path}[{at}]")))
        }
        _ if expected == found => Ok(()),
        _ => Err(format!("{path} is {found} instead of {expected}")),
    }
}

/// The SHA-256 of a JSON list with a list of fields for each key, and a blank after each comma.
fn key_digest(rows: &[Value]) -> String {
    let fields = ["Key", "Value", "Flags", "LockIndex", "Session", "CreateIndex", "ModifyIndex"];
    let rows: Vec<String> = rows.iter().map(|row| fields.map(|field| row[field].to_string()).join(", ")).collect();
    let text = format!("[[{}]]", rows.join("], ["));
    digest(&SHA256, text.as_bytes()).as_ref().iter().map(|byte| format!("{byte:02x}")).collect()
}

fn stored(commit: &str, name: &str) -> PathBuf {
    checkout::root().join("agent/tests/released").join(commit).join(name)
}

fn unpack(commit: &str, name: &str) -> Cluster {
    let mut cluster = Cluster::new();
    // The data decides the engine.
    cluster.consensus = None;
    tar::Archive::new(GzDecoder::new(File::open(stored(commit, name)).unwrap())).unpack(&cluster.dir).unwrap();
    cluster
}

/// The data names the address of its agent, also as the target of checks. Tests on one machine take turns at it.
async fn claim(ip: Ipv4Addr) -> TcpListener {
    let bind = async || TcpListener::bind((ip, 8299)).ok();
    poll(&format!("a turn at {ip}"), Duration::from_millis(50), Duration::from_secs(900), bind).await.unwrap()
}

/// Waits for each response in a file of reads, since checks and elections take a moment.
async fn check(cluster: &Cluster, agents: &mut [Agent], commit: &str, name: &str) {
    let reads = fs::read_to_string(stored(commit, name)).unwrap();
    assert!(!reads.is_empty(), "{commit}/{name} has no reads");
    for line in reads.lines() {
        let read: Read = serde_json::from_str(line).unwrap();
        let agent = agents.iter_mut().find(|agent| read.at.as_ref().is_none_or(|name| *name == agent.name)).unwrap();
        let mut problem = "the request fails".to_owned();
        let outcome = poll(name, Duration::from_millis(50), Duration::from_secs(60), async || {
            assert!(
                harness::Agent::ended(agent).is_none(),
                "the agent has ended on the data of {commit}:\n{}",
                agent.log()
            );
            let response = read.send(cluster, agent).await?;
            read.expected.compare(response).map_err(|difference| problem = difference).ok()
        })
        .await;
        assert!(outcome.is_ok(), "{commit}/{name}: {:?}: {problem}", read.request);
    }
}

#[tokio::test]
async fn a_server_opens_the_directory_of_each_release() {
    let _claim = claim(SERVER_IP).await;
    for commit in COMMITS.lines() {
        let cluster = unpack(commit, "server.tar.gz");
        let mut server = cluster.unstarted(&[], 1, "single", SERVER_FLAGS);
        server.start_at(SERVER_IP, &[]);
        check(&cluster, slice::from_mut(&mut server), commit, "server.jsonl").await;

        // The result of a migration must last too.
        cluster.write(&server, "after", "migrated").await.unwrap();
        server.stop().await;
        server.start();
        check(&cluster, slice::from_mut(&mut server), commit, "server.jsonl").await;
        assert_eq!(cluster.get(&server, "/v1/kv/after?raw").await.unwrap().1, "migrated", "{commit}");
    }
}

#[tokio::test]
async fn a_client_agent_without_servers_opens_the_directory_of_each_release() {
    let _claim = claim(CLIENT_IP).await;
    for commit in COMMITS.lines() {
        let cluster = unpack(commit, "client.tar.gz");
        // The agent dials its former peers, whose addresses may belong to other programs now.
        let peers = cluster.dir.join("client1/peers");
        let [a, b, c, _] = cluster.ip(0).octets();
        write(&peers, &fs::read_to_string(&peers).unwrap().replace("127.0.0.", &format!("{a}.{b}.{c}.")));
        let config = format!("-config-file={}", cluster.dir.join("client1.hcl").display());
        let mut client = cluster.unstarted(&[], 1, "client1", &[&config]);
        // The second run opens what the first has migrated.
        for _ in 0..2 {
            client.start_at(CLIENT_IP, &[]);
            check(&cluster, slice::from_mut(&mut client), commit, "client.jsonl").await;
            client.stop().await;
        }
    }
}

#[tokio::test]
async fn the_backup_of_each_release_is_restored() {
    for commit in COMMITS.lines() {
        let cluster = Cluster::new();
        let mut server = cluster.agent(1, "new", &["-dev"]);
        cluster.write(&server, "replaced", "by the restore").await.unwrap();
        let backup = stored(commit, "backup.snap");
        for command in ["inspect", "restore"] {
            let (code, _, error) = lictor(Some(&server), &["snapshot", command, backup.to_str().unwrap()]);
            assert_eq!(code, 0, "{commit}: {command}: {error}");
        }
        check(&cluster, slice::from_mut(&mut server), commit, "backup.jsonl").await;
    }
}

/// Opens a cluster as each release since `first` has stored it.
async fn open_cluster(name: &str, first: &str) {
    // The stored clusters share their addresses, so one claim covers them all.
    let _claim = claim(CLIENT_IP).await;
    let (_, later) = COMMITS.split_at(COMMITS.find(first).unwrap());
    for commit in later.lines() {
        let cluster = unpack(commit, &format!("{name}.tar.gz"));
        let description = fs::read(stored(commit, &format!("{name}.json"))).unwrap();
        // The arguments and the configuration have relative paths.
        let in_directory = ["sh", "-c", r#"cd "$0" && exec "$@""#, cluster.dir.to_str().unwrap()];
        let mut agents = Vec::new();
        for StoredAgent { name, address, args } in serde_json::from_slice::<Vec<_>>(&description).unwrap() {
            let mut agent = cluster.unstarted(&in_directory, 1, &name, &[]);
            agent.ip = address;
            agent.args = args;
            agents.push(agent);
        }
        // The second run opens what the first has migrated.
        let reads = format!("{name}.jsonl");
        for is_last in [false, true] {
            agents.iter_mut().for_each(Agent::start);
            check(&cluster, &mut agents, commit, &reads).await;
            if is_last {
                write_key(&cluster, &agents[0], &stored(commit, &reads)).await;
            }
            agents.iter_mut().for_each(Agent::kill);
        }
    }
}

/// Writes with the token of the first read, which may do everything.
async fn write_key(cluster: &Cluster, agent: &Agent, reads: &Path) {
    let reads = fs::read_to_string(reads).unwrap();
    let Read { token, .. } = serde_json::from_str(reads.lines().next().unwrap()).unwrap();
    until("a write to the opened data", async || {
        let request = cluster.http.put(agent.url("/v1/kv/written")).header("x-consul-token", &token);
        request.send().await.ok()?.status().is_success().then_some(())
    })
    .await;
}

#[tokio::test]
async fn a_secure_cluster_keeps_its_tokens_and_their_permissions() {
    open_cluster("secure", "ea232a65").await;
}

#[tokio::test]
async fn invitations_and_their_machines_stay() {
    open_cluster("groups", "ea232a65").await;
}

#[tokio::test]
async fn servers_that_were_killed_open_their_paxos_logs() {
    open_cluster("paxos", "ea232a65").await;
}

#[tokio::test]
async fn instances_of_the_shared_port_stay() {
    open_cluster("shared", "ff7e866f").await;
}

#[tokio::test]
async fn a_cluster_that_was_held_at_an_old_level_opens() {
    open_cluster("held", "ff7e866f").await;
}

#[tokio::test]
async fn restores_that_merged_and_definitions_at_the_shared_port_stay() {
    open_cluster("merged", "73b4b6d6").await;
}

#[tokio::test]
async fn a_token_that_was_deleted_just_before_the_level_rose_stays_deleted() {
    open_cluster("finished", "73b4b6d6").await;
}
