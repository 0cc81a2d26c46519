//! The commands that run for long do their jobs again after each disruption of their access to the agent.
//!
//! Each has its own production cluster and a narrow token, and goes through all disruptions in order.

mod jobs;
mod proxy;

use crate::support::cluster::{Agent, LICTOR, lictor, until, write};
use crate::support::production::Secure;
use crate::support::stand_in::StandIn;
use http::StatusCode;
use jobs::Job;
use proxy::Proxy;
use serde_json::Value;
use std::fs::{self, File};
use std::path::PathBuf;
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;
use tokio::process::{Child, Command};

#[derive(Clone, Copy, Debug, PartialEq)]
enum Disruption {
    /// The client agent leaves the cluster, and starts again.
    Restart,
    /// The data returns to a backup from before the command's start.
    Restore,
    /// So do the nodes and tokens.
    WholeRestore,
    /// All requests get this status for a while.
    Refusal(StatusCode),
    /// The token file gets a new token, and the old one is deleted.
    NewToken,
}

const DISRUPTIONS: [Disruption; 6] = [
    Disruption::Restart,
    Disruption::Restore,
    Disruption::WholeRestore,
    Disruption::Refusal(StatusCode::FORBIDDEN),
    Disruption::Refusal(StatusCode::TOO_MANY_REQUESTS),
    Disruption::NewToken,
];

/// Each command, with the disruptions that are meant to end it. It outlives all others.
const TABLE: [(Job, &[Disruption]); 6] = [
    (Job::Sidecar, &[]),
    (Job::DockerSync, &[]),
    (Job::KubernetesSync, &[]),
    (Job::Watch, &[]),
    // It ends the session. The lock is then really lost, so the child must not go on.
    (Job::Lock, &[Disruption::Restart]),
    (Job::SnapshotAgent, &[]),
];

/// Longer than the time between two heartbeats or renewals, so that these are refused too, and well below a session's TTL.
const REFUSAL_TIME: Duration = Duration::from_secs(8);

/// The surroundings of one command.
struct Site {
    job: Job,
    agent: Agent,
    secure: Secure,
    proxy: Arc<Proxy>,
    /// Docker, Kubernetes, or the sidecar's service.
    stand_in: StandIn,
}

impl Site {
    async fn new(job: Job) -> Self {
        let secure = Secure::new(1).await;
        // By default, the agent would accept a deleted token for another 30 s.
        let agent = secure.agent(2, "client", &secure.invited("client"), &[r#"-hcl=acl { token_ttl = "1s" }"#]);
        secure.joined(&agent).await;
        let proxy = Proxy::start(agent.ip).await;
        let stand_in = StandIn::start(agent.ip, None).await;
        let site = Self { job, agent, secure, proxy, stand_in };
        site.issue_token("first").await;
        site.snapshot(&["save"]);
        site
    }

    fn file(&self, name: &str) -> PathBuf {
        self.secure.cluster.dir.join(name)
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.file(name)).unwrap_or_default()
    }

    async fn issue_token(&self, name: &str) {
        write(&self.file(name), &self.secure.token(name, self.job.rules()).await);
        fs::rename(self.file(name), self.file("token")).unwrap();
    }

    fn snapshot(&self, words: &[&str]) {
        let file = self.file("start.snap");
        let arguments = [&["snapshot"], words, &["-token", &self.secure.root, file.to_str().unwrap()]].concat();
        let (code, _, error) = lictor(Some(&self.secure.servers[0]), &arguments);
        assert_eq!(code, 0, "{error}");
    }

    fn start(&self) -> Child {
        let log = File::options().append(true).create(true).open(self.file("command.log")).unwrap();
        let (name, arguments) = self.prepare_command();
        let mut command = Command::new(LICTOR);
        command.args(name.split(' ')).args(["-token-file=token", &format!("-http-addr={}", self.proxy.address)]);
        command.args(arguments.split_whitespace()).env("DOCKER_HOST", &self.stand_in.url);
        command.current_dir(&self.secure.cluster.dir).env("TMPDIR", &self.secure.cluster.dir);
        command.stdin(Stdio::piped()).stdout(log.try_clone().unwrap()).stderr(log).kill_on_drop(true).spawn().unwrap()
    }

    /// Also gives the command new work, which it has to catch up with.
    async fn disrupt(&mut self, disruption: Disruption, round: u16) {
        match disruption {
            Disruption::Restart => self.restart_agent().await,
            Disruption::Restore => self.snapshot(&["restore"]),
            Disruption::WholeRestore => self.snapshot(&["restore", "-whole"]),
            Disruption::Refusal(status) => return self.refuse(status, round).await,
            Disruption::NewToken => self.replace_token().await,
        }
        self.give_work(round).await;
    }

    async fn restart_agent(&mut self) {
        self.agent.stop().await;
        until("the node's removal", async || self.get("/v1/catalog/node/client").await.is_null().then_some(())).await;
        self.agent.start();
        self.secure.joined(&self.agent).await;
    }

    async fn refuse(&self, status: StatusCode, round: u16) {
        let before = self.proxy.count("/", status);
        self.proxy.set_refusal(Some(status));
        self.give_work(round).await;
        // The length of the refusal is the fault under test.
        tokio::time::sleep(REFUSAL_TIME).await;
        until(&format!("a response {status}"), async || (self.proxy.count("/", status) > before).then_some(())).await;
        self.proxy.set_refusal(None);
    }

    async fn replace_token(&self) {
        let old = self.read("token");
        let send = async |path| self.secure.send_request(&self.agent, &old, "GET", path, Value::Null).await;
        let token: Value = serde_json::from_str(&send("/v1/acl/token/self").await.1).unwrap();
        self.issue_token("second").await;
        let path = format!("/v1/acl/token/{}", token["AccessorID"].as_str().unwrap());
        self.secure.admin_request("DELETE", &path, Value::Null).await;
        // Until then, the agent's cache could hide a command that keeps the old token.
        until("the old token's refusal", async || (send("/v1/agent/services").await.0 == 403).then_some(())).await;
    }

    /// A response of the server, or null.
    async fn get(&self, path: &str) -> Value {
        let Secure { servers, root, .. } = &self.secure;
        let (_, body) = self.secure.send_request(&servers[0], root, "GET", path, Value::Null).await;
        serde_json::from_str(&body).unwrap_or_default()
    }

    async fn works(&self, command: &mut Child, round: u16, cause: &str) {
        let before = self.progress();
        until(&format!("its work after {cause}"), async || {
            assert_eq!(command.try_wait().unwrap(), None, "it has ended after {cause}:\n{}", self.read("command.log"));
            self.has_worked(round, before).await.then_some(())
        })
        .await;
    }
}

#[tokio::main(flavor = "multi_thread", worker_threads = 1)]
async fn check(job: Job, endings: &[Disruption]) {
    let mut site = Site::new(job).await;
    site.give_work(1).await;
    let mut command = site.start();
    site.works(&mut command, 1, "its start").await;
    for (round, disruption) in (2..).zip(DISRUPTIONS) {
        let cause = format!("{disruption:?}");
        site.disrupt(disruption, round).await;
        if endings.contains(&disruption) {
            let status = until(&format!("its end after {cause}"), async || command.try_wait().unwrap()).await;
            assert_eq!(status.code(), Some(1), "after {cause}");
            until(&format!("its child's end after {cause}"), async || (!site.child_runs()).then_some(())).await;
            command = site.start();
        }
        site.works(&mut command, round, &cause).await;
        println!("{job:?} works after {cause}");
    }
}

#[test]
fn each_command_works_after_each_disruption() {
    // With a thread for each row, a panic names its command and leaves the others running.
    std::thread::scope(|scope| {
        for (job, endings) in TABLE {
            let thread = std::thread::Builder::new().name(format!("{job:?}"));
            thread.spawn_scoped(scope, move || check(job, endings)).unwrap();
        }
    });
}
