//! Real agents with real sockets and disks. Each test gets its own network 127.a.b.0/24, in which default ports are
//! free.

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::Value;
use std::fs::{self, File};
use std::future::Future;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

pub const LICTOR: &str = env!("CARGO_BIN_EXE_lictor");

/// The network and the directory of one test.
pub struct Cluster {
    prefix: [u8; 3],
    pub dir: PathBuf,
    pub http: reqwest::Client,
    /// The value of `consensus` for agents that are made from now on; at first that of `LICTOR_CONSENSUS`.
    pub consensus: Option<String>,
}

/// One running agent; killed when dropped.
pub struct Agent {
    pub ip: Ipv4Addr,
    pub dir: PathBuf,
    pub name: String,
    child: Option<Child>,
    args: Vec<String>,
    /// The program, after any command that runs it.
    program: Vec<String>,
}

/// Maximum time for any expected state, even on a busy machine. Speed is measured by the simulator and by
/// `examples/figures.rs`.
const TIMEOUT: Duration = Duration::from_secs(60);

static NEXT: AtomicU32 = AtomicU32::new(0);

impl Cluster {
    pub fn new() -> Self {
        let _ = rustls::crypto::ring::default_provider().install_default();
        // Processes that test at the same time start at different places, and networks in use are skipped.
        let prefix = loop {
            let place = std::process::id().wrapping_mul(61).wrapping_add(NEXT.fetch_add(1, Ordering::Relaxed)) % 60_000;
            let prefix = [127, 1 + (place / 250) as u8, (place % 250) as u8];
            let probe = SocketAddr::from((Ipv4Addr::new(prefix[0], prefix[1], prefix[2], 250), 8500));
            if TcpListener::bind(probe).is_ok() {
                break prefix;
            }
        };
        let dir = std::env::temp_dir().join(format!("lictor-test-{}-{}-{}", std::process::id(), prefix[1], prefix[2]));
        fs::create_dir_all(&dir).expect("the temporary directory is writable");
        let http = reqwest::Client::builder().no_proxy().timeout(Duration::from_secs(30)).build().expect("a client");
        Self { prefix, dir, http, consensus: std::env::var("LICTOR_CONSENSUS").ok() }
    }

    pub fn ip(&self, host: u8) -> Ipv4Addr {
        Ipv4Addr::new(self.prefix[0], self.prefix[1], self.prefix[2], host)
    }

    /// Starts an agent on `host` with these additional arguments. It keeps its directory when it is started again.
    pub fn agent(&self, host: u8, name: &str, args: &[&str]) -> Agent {
        self.agent_within(&[], host, name, args)
    }

    /// As [`Cluster::agent`], through a command that replaces itself with its arguments.
    pub fn agent_within(&self, wrapper: &[&str], host: u8, name: &str, args: &[&str]) -> Agent {
        let program = wrapper.iter().chain([&LICTOR]).map(|&word| word.to_owned()).collect();
        let ip = self.ip(host);
        let dir = self.dir.join(name);
        let mut all: Vec<String> = ["agent", "-log-level=debug"].map(str::to_owned).to_vec();
        all.push(format!("-bind={ip}"));
        all.push(format!("-client={ip}"));
        all.push(format!("-node={name}"));
        all.push(format!("-data-dir={}", dir.display()));
        all.extend(self.consensus.iter().map(|name| format!("-hcl=consensus = {name:?}")));
        all.extend(args.iter().map(|&arg| arg.to_owned()));
        let mut agent = Agent { ip, dir, name: name.to_owned(), child: None, args: all, program };
        agent.start();
        agent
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
        until("a leader", async || {
            for server in servers.iter().filter(|server| server.runs()) {
                let Ok(leader) = self.get(server, "/v1/status/leader").await else { continue };
                let found = servers
                    .iter()
                    .position(|candidate| candidate.runs() && leader.1.trim() == format!("\"{}:8300\"", candidate.ip));
                if found.is_some() {
                    return found;
                }
            }
            None
        })
        .await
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

impl Drop for Cluster {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("logs are kept in {}", self.dir.display());
        } else {
            let _ = fs::remove_dir_all(&self.dir);
        }
    }
}

impl Agent {
    pub fn url(&self, path: &str) -> String {
        format!("http://{}:8500{path}", self.ip)
    }

    pub fn pid(&self) -> u32 {
        self.child.as_ref().expect("it runs").id()
    }

    pub fn runs(&self) -> bool {
        self.child.is_some()
    }

    /// Starts the agent, with the existing content of its directory.
    pub fn start(&mut self) {
        assert!(self.child.is_none(), "{} runs already", self.name);
        fs::create_dir_all(&self.dir).expect("the test's directory is writable");
        let log = File::options().append(true).create(true).open(self.log_path()).expect("a log file");
        let child = Command::new(&self.program[0])
            .args(&self.program[1..])
            .args(&self.args)
            .stdin(Stdio::null())
            .stdout(log.try_clone().expect("a second handle"))
            .stderr(log)
            .spawn()
            .expect("the binary starts");
        self.child = Some(child);
    }

    /// Restarts the agent at another address.
    pub fn start_at(&mut self, ip: Ipv4Addr, join: &[Ipv4Addr]) {
        let old = self.ip.to_string();
        self.args.retain(|arg| !arg.starts_with("-retry-join"));
        for arg in &mut self.args {
            if *arg == format!("-bind={old}") || *arg == format!("-client={old}") {
                *arg = arg.replace(&old, &ip.to_string());
            }
        }
        self.args.extend(join.iter().map(|ip| format!("-retry-join={ip}")));
        self.ip = ip;
        self.start();
    }

    /// Changes the name for the next start; the data directory stays.
    pub fn rename(&mut self, name: &str) {
        let old = format!("-node={}", self.name);
        self.args.iter_mut().filter(|arg| **arg == old).for_each(|arg| *arg = format!("-node={name}"));
        name.clone_into(&mut self.name);
    }

    /// SIGTERM: a client agent leaves the cluster, a server stays a member.
    pub async fn stop(&mut self) {
        self.signal(Signal::SIGTERM);
        self.ended().await;
    }

    /// SIGKILL: the agent cannot say goodbye.
    pub fn kill(&mut self) {
        if let Some(mut child) = self.child.take() {
            let _ = child.kill();
            let _ = child.wait();
        }
    }

    /// SIGSTOP and SIGCONT pause the agent, as if its machine was suspended.
    pub fn signal(&self, signal: Signal) {
        let pid = self.child.as_ref().expect("it runs").id();
        kill(Pid::from_raw(i32::try_from(pid).unwrap()), signal).expect("a child of ours");
    }

    /// From now on, an allocation beyond this many bytes aborts the agent.
    #[cfg(target_os = "linux")]
    pub fn limit_memory(&self, bytes: u64) {
        let pid = i32::try_from(self.child.as_ref().expect("it runs").id()).unwrap();
        rlimit::prlimit(pid, rlimit::Resource::DATA, Some((bytes, bytes)), None).expect("a child of ours");
    }

    /// Waits until the agent stops by itself.
    pub async fn ended(&mut self) -> ExitStatus {
        let child = self.child.as_mut().expect("it runs");
        let status = until("its end", async || child.try_wait().expect("a child of ours")).await;
        self.child = None;
        status
    }

    fn log_path(&self) -> PathBuf {
        self.dir.with_extension("log")
    }

    pub fn log(&self) -> String {
        fs::read_to_string(self.log_path()).unwrap_or_default()
    }
}

impl Drop for Agent {
    fn drop(&mut self) {
        self.kill();
    }
}

/// Asks repeatedly until there is a result, and panics with a description after a timeout.
#[track_caller]
pub fn until<T>(what: &str, mut ask: impl AsyncFnMut() -> Option<T>) -> impl Future<Output = T> {
    let what = what.to_owned();
    let place = std::panic::Location::caller();
    async move {
        let asked = async {
            let mut beat = tokio::time::interval(Duration::from_millis(20));
            loop {
                beat.tick().await;
                if let Some(found) = ask().await {
                    return found;
                }
            }
        };
        match tokio::time::timeout(TIMEOUT, asked).await {
            Ok(found) => found,
            Err(_) => panic!("{place}: no sign of {what} within {TIMEOUT:?}"),
        }
    }
}

/// Status and body of an answer to a client with this token.
pub async fn ask(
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

/// Reports a test that this machine cannot run. It writes past the harness, which hides the output of passing tests.
pub fn skipped(reason: &str) {
    use std::io::Write as _;
    let _ = writeln!(std::io::stderr(), "NOT RUN: {}: {reason}", std::thread::current().name().unwrap_or_default());
}
