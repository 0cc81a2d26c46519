//! Agents as processes, for examples with their own cluster and for `agent/tests/whole`. They run the program `lictor`
//! on addresses of 127.0.0.0/8, where the default ports are free, with data and logs in a temporary directory. Every
//! process ends with the value that started it. This talks to agents over HTTP, like any client, and uses none of their
//! internals.
//!
//! With `LICTOR_CONSENSUS=paxos` in the environment, the servers run Paxos.

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use reqwest::Client;
use std::fs::{self, File};
use std::net::{Ipv4Addr, TcpListener};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::Duration;
use tempfile::TempDir;

/// Any error of the harness. Tests and examples only report it, so it has no variants.
pub type Error = Box<dyn std::error::Error + Send + Sync>;
/// The result of an operation of the harness.
pub type Result<T> = std::result::Result<T, Error>;

/// Maximum time for anything that should happen by itself.
pub const TIMEOUT: Duration = Duration::from_secs(30);

/// `<target>/<profile>` of the running example or test. Cargo does not fix the depth of a test in it.
pub(crate) fn profile_directory() -> Result<PathBuf> {
    let own = std::env::current_exe()?;
    let directory = own.ancestors().find(|directory| directory.join("examples").is_dir());
    Ok(directory.ok_or("this program is in no directory that cargo made")?.to_owned())
}

/// The path of the program: the one in `LICTOR`, or the one that cargo built next to the running example or test. If
/// there is none, cargo builds it. An existing program is used as it is, so rebuild it after a change.
pub fn lictor() -> Result<PathBuf> {
    if let Some(named) = std::env::var_os("LICTOR") {
        return Ok(named.into());
    }
    let built = profile_directory()?;
    let program = built.join("lictor");
    if !program.exists() {
        let profile = match built.file_name().and_then(|name| name.to_str()) {
            Some("debug") | None => "dev",
            Some(profile) => profile,
        };
        let cargo = std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
        let status = Command::new(cargo)
            .args(["build", "--bin", "lictor", "--profile", profile])
            .arg("--manifest-path")
            .arg(Path::new(env!("CARGO_MANIFEST_DIR")).join("../../Cargo.toml"))
            .status();
        if !status.is_ok_and(|status| status.success()) || !program.exists() {
            let program = program.display();
            return Err(format!("there is no {program}: run `cargo build`, or name a program in LICTOR").into());
        }
    }
    Ok(program)
}

/// A network and a directory for the agents of one program. The directory is removed when this is dropped, except after
/// a panic.
pub struct Cluster {
    /// The program of commands, and of agents that are made from now on.
    pub program: PathBuf,
    /// The `consensus` setting of agents that are made from now on; at first the value of `LICTOR_CONSENSUS`.
    pub consensus: Option<String>,
    /// The directory of data and logs.
    pub dir: PathBuf,
    /// The HTTP client behind `get` and `put`, for requests that need more: headers, or other addresses.
    pub http: Client,
    network: [u8; 3],
    /// Keeps other programs off the network, also while no agent runs.
    _claim: TcpListener,
    temporary: TempDir,
    keep_files: AtomicBool,
}

/// One agent; killed when dropped.
pub struct Agent {
    pub ip: Ipv4Addr,
    pub name: String,
    /// The agent's data directory. The agent's log file is next to it.
    pub dir: PathBuf,
    /// The program of its next start.
    pub program: PathBuf,
    /// A command that replaces itself with its arguments, through which the program is started.
    wrapper: Vec<String>,
    /// The arguments of its next start.
    pub args: Vec<String>,
    child: Option<Child>,
}

static NEXT: AtomicU32 = AtomicU32::new(0);

impl Cluster {
    pub fn new() -> Result<Self> {
        Self::of(lictor()?)
    }

    /// A cluster of another program than [`lictor`].
    pub fn of(program: PathBuf) -> Result<Self> {
        // reqwest leaves the choice of the cryptography provider to the program. Setting it twice does no harm.
        #[expect(deprecated, reason = "ring has no post-quantum key exchange")]
        let _ = rustls::crypto::ring::default_provider().install_default();
        let (network, claim) =
            free_network().ok_or("no free network in 127.128.0.0/9; does this system have all of 127.0.0.0/8?")?;
        let temporary = TempDir::with_prefix("lictor-")?;
        let dir = temporary.path().to_owned();
        let http = Client::builder().no_proxy().timeout(TIMEOUT).build()?;
        let consensus = std::env::var("LICTOR_CONSENSUS").ok();
        Ok(Self {
            program,
            consensus,
            dir,
            http,
            network,
            _claim: claim,
            temporary,
            keep_files: AtomicBool::new(false),
        })
    }

    pub fn ip(&self, host: u8) -> Ipv4Addr {
        let [a, b, c] = self.network;
        Ipv4Addr::new(a, b, c, host)
    }

    /// One of `expect` durable servers, which use hosts 1 to `expect`.
    pub fn server(&self, host: u8, expect: u8) -> Result<Agent> {
        let mut args = vec!["-server".to_owned(), format!("-bootstrap-expect={expect}")];
        args.extend((1..=expect).filter(|other| *other != host).map(|other| format!("-retry-join={}", self.ip(other))));
        self.agent(host, &format!("server{host}"), &args)
    }

    /// Durable servers on hosts 1 to `count`, once they have a leader and accept writes.
    pub async fn servers(&self, count: u8) -> Result<Vec<Agent>> {
        let servers = (1..=count).map(|host| self.server(host, count)).collect::<Result<Vec<_>>>()?;
        self.leader(&servers).await?;
        self.write(&servers[0], "ready", "yes").await?;
        Ok(servers)
    }

    /// A client agent that joins the servers on hosts 1 to 3.
    pub fn client(&self, host: u8) -> Result<Agent> {
        let args: Vec<String> = (1..=3).map(|server| format!("-retry-join={}", self.ip(server))).collect();
        self.agent(host, &format!("client{host}"), &args)
    }

    /// An agent with these additional arguments.
    pub fn agent(&self, host: u8, name: &str, args: &[String]) -> Result<Agent> {
        self.agent_within(&[], host, name, args)
    }

    /// The same, started through another program that execs it: `wrapper` comes before its command line.
    pub fn agent_within(&self, wrapper: &[String], host: u8, name: &str, args: &[String]) -> Result<Agent> {
        let mut agent = self.describe(wrapper, host, name, args);
        agent.start()?;
        Ok(agent)
    }

    /// The same, not started yet.
    pub fn describe(&self, wrapper: &[String], host: u8, name: &str, args: &[String]) -> Agent {
        let ip = self.ip(host);
        let dir = self.dir.join(name);
        let mut all = vec!["agent".to_owned(), format!("-node={name}"), format!("-bind={ip}"), format!("-client={ip}")];
        all.push(format!("-data-dir={}", dir.display()));
        all.extend(self.consensus.iter().map(|name| format!("-hcl=consensus = {name:?}")));
        all.extend_from_slice(args);
        let program = self.program.clone();
        let wrapper = wrapper.to_vec();
        Agent { ip, name: name.to_owned(), dir, program, wrapper, args: all, child: None }
    }

    /// Keeps data and logs when this value is dropped, for example after an error.
    pub fn keep(&self) {
        self.keep_files.store(true, Ordering::Relaxed);
    }

    /// The body of a successful answer.
    pub async fn get(&self, agent: &Agent, path: &str) -> Result<String> {
        Ok(self.http.get(agent.url(path)).send().await?.error_for_status()?.text().await?)
    }

    pub async fn put(&self, agent: &Agent, path: &str, body: impl Into<reqwest::Body>) -> Result<String> {
        Ok(self.http.put(agent.url(path)).body(body).send().await?.error_for_status()?.text().await?)
    }

    /// Writes a key, repeatedly until it is accepted.
    pub async fn write(&self, agent: &Agent, key: &str, value: &'static str) -> Result<()> {
        let path = format!("/v1/kv/{key}");
        until("a write to be accepted", async || self.put(agent, &path, value).await.ok().map(|_| ())).await
    }

    /// The index of the leader, once a running server names one that is running.
    pub async fn leader(&self, servers: &[Agent]) -> Result<usize> {
        until("a leader", async || self.find_leader(&servers.iter().collect::<Vec<_>>()).await).await
    }

    /// The same without waiting.
    pub async fn find_leader(&self, servers: &[&Agent]) -> Option<usize> {
        for queried in servers.iter().filter(|server| server.runs()) {
            let Ok(leader) = self.get(queried, "/v1/status/leader").await else { continue };
            let leads = |server: &&Agent| server.runs() && leader.trim() == format!("\"{}:8300\"", server.ip);
            if let Some(found) = servers.iter().position(leads) {
                return Some(found);
            }
        }
        None
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        if std::thread::panicking() || *self.keep_files.get_mut() {
            eprintln!("data and logs are kept in {}", self.dir.display());
            self.temporary.disable_cleanup(true);
        }
    }
}

impl Agent {
    pub fn url(&self, path: &str) -> String {
        format!("http://{}:8500{path}", self.ip)
    }

    /// Starts the agent, with the existing content of its directory.
    pub fn start(&mut self) -> Result<()> {
        if self.runs() {
            return Err(format!("{} runs already", self.name).into());
        }
        let log = File::options().append(true).create(true).open(self.log())?;
        let mut command = Command::new(self.wrapper.first().map_or(self.program.as_path(), Path::new));
        if let Some((_, words)) = self.wrapper.split_first() {
            command.args(words).arg(&self.program);
        }
        command.args(&self.args).stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
        let child = command.spawn().map_err(|error| format!("cannot start {}: {error}", self.program.display()))?;
        self.child = Some(child);
        Ok(())
    }

    /// Changes the address and the `retry_join` for the next start.
    pub fn move_to(&mut self, ip: Ipv4Addr, join: &[Ipv4Addr]) {
        self.args.retain(|arg| !arg.starts_with("-retry-join"));
        self.args.extend(join.iter().map(|ip| format!("-retry-join={ip}")));
        for flag in ["bind", "client"] {
            self.replace_argument(&format!("-{flag}={}", self.ip), &format!("-{flag}={ip}"));
        }
        self.ip = ip;
    }

    /// Changes the name for the next start; the data directory stays.
    pub fn rename(&mut self, name: &str) {
        self.replace_argument(&format!("-node={}", self.name), &format!("-node={name}"));
        name.clone_into(&mut self.name);
    }

    /// Leaves the node's name to its configuration.
    pub fn omit_name(&mut self) {
        self.args.retain(|arg| !arg.starts_with("-node="));
    }

    fn replace_argument(&mut self, old: &str, new: &str) {
        self.args.iter_mut().filter(|arg| *arg == old).for_each(|arg| new.clone_into(arg));
    }

    pub fn runs(&self) -> bool {
        self.child.is_some()
    }

    pub fn pid(&self) -> Option<u32> {
        self.child.as_ref().map(Child::id)
    }

    /// A line of `/proc/PID/status`, such as `VmRSS`.
    pub fn memory_kib(&self, field: &str) -> Result<u64> {
        let text = self.process_file("status")?;
        let value =
            text.lines().find_map(|line| line.strip_prefix(field)?.strip_prefix(':')?.split_whitespace().next());
        Ok(value.ok_or_else(|| format!("the process's status has no {field}"))?.parse()?)
    }

    /// The CPU time of the process, in steps of 10 ms.
    pub fn cpu_time(&self) -> Result<Duration> {
        let stat = self.process_file("stat")?;
        let fields = stat.rsplit_once(')').ok_or("the process's stat has no name")?.1.split_whitespace();
        // In user and in kernel mode.
        let ticks = fields.skip(11).take(2).map(str::parse::<u64>).sum::<std::result::Result<u64, _>>()?;
        Ok(Duration::from_millis(ticks * 10))
    }

    fn process_file(&self, name: &str) -> Result<String> {
        Ok(fs::read_to_string(format!("/proc/{}/{name}", self.pid().ok_or("the agent does not run")?))?)
    }

    pub fn log(&self) -> PathBuf {
        self.dir.with_extension("log")
    }

    /// How the agent ended, if it did.
    pub fn ended(&mut self) -> Option<ExitStatus> {
        let status = self.child.as_mut()?.try_wait().ok()??;
        self.child = None;
        Some(status)
    }

    /// SIGSTOP and SIGCONT pause the agent, as if its machine was suspended. On Linux, SIGSTOP returns once it has stopped.
    pub fn signal(&self, signal: Signal) -> Result<()> {
        let pid = self.pid().ok_or_else(|| format!("{} does not run", self.name))?;
        let pid = Pid::from_raw(i32::try_from(pid)?);
        kill(pid, signal)?;
        // The kernel signals one thread, and the others serve requests until that one is scheduled.
        #[cfg(target_os = "linux")]
        if signal == Signal::SIGSTOP {
            use nix::sys::wait::{Id, WaitPidFlag, waitid};
            waitid(Id::Pid(pid), WaitPidFlag::WSTOPPED | WaitPidFlag::WEXITED | WaitPidFlag::WNOWAIT)?;
        }
        Ok(())
    }

    /// SIGTERM: a client agent leaves the cluster, a server stays a member.
    pub async fn stop(&mut self) -> Result<ExitStatus> {
        self.signal(Signal::SIGTERM)?;
        until(&format!("the end of {}", self.name), async || self.ended()).await
    }

    /// SIGKILL: the agent cannot say goodbye.
    pub fn kill(&mut self) -> Option<ExitStatus> {
        let mut child = self.child.take()?;
        let _ = child.kill();
        child.wait().ok()
    }
}

impl Drop for Agent {
    fn drop(&mut self) {
        self.kill();
    }
}

/// Asks repeatedly until there is an answer. After `TIMEOUT`, returns an error that names what is missing.
pub async fn until<T>(what: &str, ask: impl AsyncFnMut() -> Option<T>) -> Result<T> {
    poll(what, Duration::from_millis(5), TIMEOUT, ask).await
}

/// As [`until`], with another pace and limit.
pub async fn poll<T>(
    what: &str,
    every: Duration,
    limit: Duration,
    mut ask: impl AsyncFnMut() -> Option<T>,
) -> Result<T> {
    let polling = async {
        let mut beat = tokio::time::interval(every);
        beat.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            beat.tick().await;
            if let Some(found) = ask().await {
                return found;
            }
        }
    };
    match tokio::time::timeout(limit, polling).await {
        Ok(found) => Ok(found),
        Err(_) => Err(format!("no sign of {what} within {limit:?}").into()),
    }
}

/// A network 127.a.b.0/24 that is not claimed and whose HTTP port is free, and the claim to it.
fn free_network() -> Option<([u8; 3], TcpListener)> {
    // Processes that run at the same time start at different places.
    let first = std::process::id().wrapping_mul(61);
    let place = || first.wrapping_add(NEXT.fetch_add(1, Ordering::Relaxed)) % (127 * 250);
    let networks = std::iter::repeat_with(place).map(|place| [127, 128 + (place / 250) as u8, (place % 250) as u8]);
    networks.take(100).find_map(|[a, b, c]| {
        let bind = |host, port| TcpListener::bind((Ipv4Addr::new(a, b, c, host), port)).ok();
        let claim = bind(254, 8299)?;
        // The agents of a program that was killed may still run.
        bind(1, 8500).map(|_| ([a, b, c], claim))
    })
}
