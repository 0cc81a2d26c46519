//! Real agents with real sockets and disks: `agent/harness/src/cluster.rs`, with panics in place of errors. Each
//! test gets its own network 127.a.b.0/24, in which default ports are free.

use super::schedule;
use lictor_harness::cluster as harness;
use lictor_harness::namespace::unshare;
use nix::sys::signal::Signal;
use serde_json::Value;
use std::fs;
use std::future::Future;
use std::net::Ipv4Addr;
use std::ops::{Deref, DerefMut};
use std::path::Path;
use std::process::{Command, ExitStatus, Stdio};
use std::time::Duration;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

pub const LICTOR: &str = env!("CARGO_BIN_EXE_lictor");

/// The network and the directory of one test.
pub struct Cluster(harness::Cluster);

/// One running agent; killed when dropped.
pub struct Agent(harness::Agent);

macro_rules! wraps {
    ($name:ident) => {
        impl Deref for $name {
            type Target = harness::$name;

            fn deref(&self) -> &Self::Target {
                &self.0
            }
        }

        impl DerefMut for $name {
            fn deref_mut(&mut self) -> &mut Self::Target {
                &mut self.0
            }
        }
    };
}
wraps!(Cluster);
wraps!(Agent);

/// Maximum time for any expected state, even on a busy machine. Speed is measured by the simulator and by
/// `agent/harness/benchmarks/figures.rs`.
pub const TIMEOUT: Duration = Duration::from_secs(60);

impl Cluster {
    pub fn new() -> Self {
        schedule::share_machine();
        let program = std::env::var_os("LICTOR_AGENT_BINARY").unwrap_or_else(|| LICTOR.into());
        Self(harness::Cluster::of(program.into()).unwrap())
    }

    /// Starts an agent on `host` with these additional arguments. It keeps its directory when it is started again.
    pub fn agent(&self, host: u8, name: &str, args: &[&str]) -> Agent {
        self.agent_within(&[], host, name, args)
    }

    /// As [`Cluster::agent`], through a command that replaces itself with its arguments.
    pub fn agent_within(&self, wrapper: &[&str], host: u8, name: &str, args: &[&str]) -> Agent {
        let mut agent = self.unstarted(wrapper, host, name, args);
        agent.start();
        agent
    }

    /// As [`Cluster::agent_within`], but not started yet.
    pub fn unstarted(&self, wrapper: &[&str], host: u8, name: &str, args: &[&str]) -> Agent {
        if args.iter().any(|arg| arg.strip_prefix("-bootstrap-expect=").is_some_and(|count| count != "1")) {
            schedule::note_several_servers();
        }
        let owned = |words: &[&str]| words.iter().map(|&word| word.to_owned()).collect::<Vec<_>>();
        let args = [&["-log-level=debug"], args].concat();
        Agent(self.describe(&owned(wrapper), host, name, &owned(&args)))
    }

    /// One of three servers, which use hosts 1 to 3.
    pub fn server(&self, host: u8) -> Agent {
        let join = self.ip(if host == 1 { 2 } else { 1 });
        self.agent(
            host,
            &format!("server{host}"),
            &["-server", "-bootstrap-expect=3", &format!("-retry-join={join}"), &format!("-retry-join={}", self.ip(3))],
        )
    }

    pub fn client(&self, host: u8) -> Agent {
        let join: Vec<String> = (1..=3).map(|server| format!("-retry-join={}", self.ip(server))).collect();
        self.agent(host, &format!("client{host}"), &join.iter().map(String::as_str).collect::<Vec<_>>())
    }

    /// Three servers that have a leader.
    pub async fn three(&self) -> [Agent; 3] {
        let servers = [self.server(1), self.server(2), self.server(3)];
        self.leader(&servers).await;
        servers
    }

    /// The number of the leader, once it is a running server.
    pub async fn leader(&self, servers: &[Agent]) -> usize {
        let servers: Vec<&harness::Agent> = servers.iter().map(Deref::deref).collect();
        until("a leader", async || self.find_leader(&servers).await).await
    }

    pub async fn get(&self, agent: &Agent, path: &str) -> reqwest::Result<(u16, String)> {
        let response = self.http.get(agent.url(path)).send().await?;
        Ok((response.status().as_u16(), response.text().await?))
    }

    pub async fn put(
        &self,
        agent: &Agent,
        path: &str,
        body: impl Into<reqwest::Body>,
    ) -> reqwest::Result<(u16, String)> {
        let response = self.http.put(agent.url(path)).body(body).send().await?;
        Ok((response.status().as_u16(), response.text().await?))
    }

    /// Waits until the agent answers HTTP requests.
    pub async fn up(&self, agent: &Agent) {
        until("its HTTP port", async || self.get(agent, "/v1/agent/version").await.ok()).await;
    }

    pub async fn json(&self, agent: &Agent, path: &str) -> Value {
        let (status, body) = self.get(agent, path).await.expect("the agent answers");
        serde_json::from_str(&body).unwrap_or_else(|error| panic!("{path} answered {status} {body:?}: {error}"))
    }
}

impl Agent {
    pub fn pid(&self) -> u32 {
        self.0.pid().expect("it runs")
    }

    /// Starts the agent, with the existing content of its directory.
    pub fn start(&mut self) {
        fs::create_dir_all(&self.dir).expect("the test's directory is writable");
        self.0.start().unwrap();
    }

    /// Restarts the agent at another address.
    pub fn start_at(&mut self, ip: Ipv4Addr, join: &[Ipv4Addr]) {
        self.move_to(ip, join);
        self.start();
    }

    /// SIGTERM: a client agent leaves the cluster, a server stays a member.
    pub async fn stop(&mut self) {
        self.signal(Signal::SIGTERM);
        self.ended().await;
    }

    pub fn kill(&mut self) {
        self.0.kill();
    }

    pub fn signal(&self, signal: Signal) {
        self.0.signal(signal).unwrap();
    }

    /// From now on, an allocation beyond this many bytes aborts the agent.
    #[cfg(target_os = "linux")]
    pub fn limit_memory(&self, bytes: u64) {
        let pid = i32::try_from(self.pid()).unwrap();
        rlimit::prlimit(pid, rlimit::Resource::DATA, Some((bytes, bytes)), None).expect("a child of ours");
    }

    /// Waits until the agent stops by itself.
    pub async fn ended(&mut self) -> ExitStatus {
        until("its end", async || self.0.ended()).await
    }

    pub fn log(&self) -> String {
        fs::read_to_string(self.0.log()).unwrap_or_default()
    }
}

/// Polls until there is a result, and panics with a description after a timeout.
#[track_caller]
pub fn until<T>(what: &str, probe: impl AsyncFnMut() -> Option<T>) -> impl Future<Output = T> {
    let what = what.to_owned();
    let place = std::panic::Location::caller();
    async move {
        let found = harness::poll(&what, Duration::from_millis(20), TIMEOUT, probe).await;
        found.unwrap_or_else(|error| panic!("{place}: {error}"))
    }
}

/// Sends an HTTP request with this token, and returns the status and the body.
pub async fn send_request(
    cluster: &Cluster,
    agent: &Agent,
    token: &str,
    method: &str,
    path: &str,
    body: &Value,
) -> (u16, String) {
    let method = reqwest::Method::from_bytes(method.as_bytes()).unwrap();
    let request = cluster.http.request(method, agent.url(path)).header("x-consul-token", token);
    let body = if body.is_null() { String::new() } else { body.to_string() };
    let answer = request.body(body).send().await.expect("the agent answers");
    (answer.status().as_u16(), answer.text().await.expect("a text"))
}

/// Sends raw bytes, and returns the answer until the agent closes the connection or has sent its first line.
pub async fn raw(agent: Ipv4Addr, port: u16, bytes: &[u8]) -> String {
    let mut stream = TcpStream::connect((agent, port)).await.unwrap();
    let sent = stream.write_all(bytes).await;
    let mut back = Vec::new();
    let mut chunk = [0; 4096];
    while !back.windows(2).any(|pair| pair == b"\r\n") {
        let read = tokio::time::timeout(Duration::from_secs(20), stream.read(&mut chunk)).await;
        match read.unwrap_or_else(|_| panic!("port {port} neither answers nor closes: {sent:?}")) {
            Ok(length @ 1..) => back.extend_from_slice(&chunk[..length]),
            _ => break,
        }
    }
    String::from_utf8_lossy(&back).lines().next().unwrap_or_default().to_owned()
}

/// The seed given by `LICTOR_SEED`, or this one.
pub fn seed(default: u64) -> u64 {
    std::env::var("LICTOR_SEED").ok().and_then(|seed| seed.parse().ok()).unwrap_or(default)
}

/// Runs a command and returns its exit code, stdout and stderr.
pub fn lictor(http: Option<&Agent>, args: &[&str]) -> (i32, String, String) {
    let mut command = Command::new(LICTOR);
    command.args(args).stdin(Stdio::null()).env_remove("CONSUL_HTTP_ADDR");
    if let Some(agent) = http {
        command.env("CONSUL_HTTP_ADDR", format!("{}:8500", agent.ip));
    }
    let output = command.output().expect("the binary runs");
    let text = |bytes: Vec<u8>| String::from_utf8_lossy(&bytes).into_owned();
    (output.status.code().unwrap_or(-1), text(output.stdout), text(output.stderr))
}

pub fn write(path: &Path, text: &str) {
    fs::write(path, text).expect("the test's directory is writable");
}

/// Whether this is the run inside the namespaces of these flags of `unshare`. Outside, it repeats the current test there,
/// after the shell command `setup`.
pub fn is_in_namespaces(flags: &[&str], setup: &str) -> bool {
    const MARK: &str = "LICTOR_TEST_NAMESPACE";
    if std::env::var_os(MARK).is_some() {
        return true;
    }
    schedule::share_machine();
    let mut command = unshare(flags).unwrap();
    command.args(["sh", "-c", &format!(r#"{setup} && exec "$@""#), "sh"]).env(MARK, "1");
    let test = std::thread::current().name().unwrap().to_owned();
    let output = command.arg(std::env::current_exe().unwrap()).args(["--ignored", "--exact", &test]).output().unwrap();
    let errors = String::from_utf8_lossy(&output.stderr);
    let report = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success() && report.contains("1 passed"), "{report}{errors}");
    false
}

/// Panics with the name of a program if it cannot be run.
pub fn require(program: &str) {
    let output = Command::new(program).arg("--version").stdin(Stdio::null()).output();
    output.unwrap_or_else(|error| panic!("cannot run {program}: {error}"));
}
