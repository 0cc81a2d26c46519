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
use std::path::PathBuf;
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
    #[serde(flatten)]
    request: Request,
    #[serde(flatten)]
    expected: Expected,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Request {
    Get(String),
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
}

impl Request {
    /// Returns the response and its index.
    async fn send(&self, cluster: &Cluster, agent: &Agent) -> Option<(Value, Option<u64>)> {
        match self {
            Self::Get(path) => {
                let response = cluster.http.get(agent.url(path)).send().await.ok()?.error_for_status().ok()?;
                let index =
                    response.headers().get("x-consul-index").and_then(|index| index.to_str().ok()?.parse().ok());
                Some((response.json().await.ok()?, index))
            }
            Self::Dig(name, kind) => Some((dig::resolve(agent.ip, name, kind.parse().unwrap()).await?.1.into(), None)),
        }
    }
}

impl Expected {
    fn compare(&self, found: &Value, index: Option<u64>) -> Result<(), String> {
        let rows = found.as_array().map_or(&[][..], Vec::as_slice);
        match self {
            Self::Answer(expected) => compare(expected, found, ""),
            Self::Holds(expected) => {
                let lost = expected.iter().find(|old| rows.iter().all(|row| compare(old, row, "").is_err()));
                lost.map_or(Ok(()), |row| Err(format!("{row} is lost")))
            }
            Self::Sha256(expected) if key_digest(rows) != *expected => Err(format!("the {} keys differ", rows.len())),
            Self::Index(least) if index < Some(*least) => Err(format!("the index fell from {least} to {index:?}")),
            Self::Sha256(_) | Self::Index(_) => Ok(()),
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
    // The data was written with the default engine.
    cluster.consensus = None;
    tar::Archive::new(GzDecoder::new(File::open(stored(commit, name)).unwrap())).unpack(&cluster.dir).unwrap();
    cluster
}

/// The data names the address of its agent, also as the target of checks. Test runs on one machine take turns at it.
async fn claim(ip: Ipv4Addr) -> TcpListener {
    until(&format!("a turn at {ip}"), async || TcpListener::bind((ip, 8299)).ok()).await
}

/// Waits for each response in a file of reads, since checks and elections take a moment.
async fn check(cluster: &Cluster, agent: &mut Agent, commit: &str, name: &str) {
    let reads = fs::read_to_string(stored(commit, name)).unwrap();
    assert!(!reads.is_empty(), "{commit}/{name} has no reads");
    for line in reads.lines() {
        let Read { request, expected } = serde_json::from_str(line).unwrap();
        let mut problem = "the request fails".to_owned();
        let outcome = poll(name, Duration::from_millis(50), Duration::from_secs(60), async || {
            assert!(
                harness::Agent::ended(agent).is_none(),
                "the agent has ended on the data of {commit}:\n{}",
                agent.log()
            );
            let (found, index) = request.send(cluster, agent).await?;
            expected.compare(&found, index).map_err(|difference| problem = difference).ok()
        })
        .await;
        assert!(outcome.is_ok(), "{commit}/{name}: {request:?}: {problem}");
    }
}

#[tokio::test]
async fn a_server_opens_the_directory_of_each_release() {
    let _claim = claim(SERVER_IP).await;
    for commit in COMMITS.lines() {
        let cluster = unpack(commit, "server.tar.gz");
        let mut server = cluster.unstarted(&[], 1, "single", SERVER_FLAGS);
        server.start_at(SERVER_IP, &[]);
        check(&cluster, &mut server, commit, "server.jsonl").await;

        // The result of a migration must last too.
        cluster.write(&server, "after", "migrated").await.unwrap();
        server.stop().await;
        server.start();
        check(&cluster, &mut server, commit, "server.jsonl").await;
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
            check(&cluster, &mut client, commit, "client.jsonl").await;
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
        check(&cluster, &mut server, commit, "backup.jsonl").await;
    }
}
