//! `lictor sidecar`.

mod endings;
pub mod mesh;
mod names;
mod pods;
#[cfg(target_os = "linux")]
mod resources;
mod servers;
mod supervision;
mod traffic;

use crate::support::cluster::{Agent, Cluster, LICTOR, send_request, until};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::Value;
use std::fs::{self, File};
use std::io::Write as _;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};

/// A running sidecar; killed when dropped.
pub struct Sidecar {
    child: Child,
    /// Of its output files, without the extension.
    path: PathBuf,
}

impl Sidecar {
    /// `flags` are separated by blanks.
    pub fn start(cluster: &Cluster, flags: &str, program: &[&str]) -> Self {
        let mut command = Command::new(LICTOR);
        command.arg("sidecar").args(flags.split_whitespace()).arg("--").args(program);
        Self::spawn(cluster, command)
    }

    fn spawn(cluster: &Cluster, command: Command) -> Self {
        Self::spawn_with(cluster, command, Stdio::piped())
    }

    pub fn spawn_with(cluster: &Cluster, mut command: Command, stdin: Stdio) -> Self {
        static NEXT: AtomicU32 = AtomicU32::new(0);
        let path = cluster.dir.join(format!("sidecar{}", NEXT.fetch_add(1, Ordering::Relaxed)));
        let file = |extension| File::create(path.with_extension(extension)).unwrap();
        command.current_dir(&cluster.dir).env("TMPDIR", &cluster.dir).env_remove("CONSUL_HTTP_ADDR");
        Self { child: command.stdin(stdin).stdout(file("out")).stderr(file("err")).spawn().unwrap(), path }
    }

    fn stdout(&self) -> String {
        fs::read_to_string(self.path.with_extension("out")).unwrap()
    }

    pub fn stderr(&self) -> String {
        fs::read_to_string(self.path.with_extension("err")).unwrap()
    }

    async fn prints(&self, text: &str) {
        until(text, async || self.stdout().contains(text).then_some(())).await;
    }

    pub async fn logs(&self, text: &str) {
        until(text, async || self.stderr().contains(text).then_some(())).await;
    }

    fn type_line(&mut self, line: &str) {
        writeln!(self.child.stdin.as_ref().unwrap(), "{line}").unwrap();
    }

    pub fn signal(&self, signal: Signal) {
        kill(Pid::from_raw(self.child.id().cast_signed()), signal).unwrap();
    }

    /// The process id that the program has printed first.
    fn program(&self) -> Pid {
        Pid::from_raw(self.stdout().lines().next().unwrap().parse().unwrap())
    }

    pub async fn exit_code(&mut self) -> i32 {
        until("the sidecar's exit", async || self.child.try_wait().unwrap()).await.code().unwrap()
    }
}

impl Drop for Sidecar {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// The catalog's instances of a service, each as `passing`, `critical` or `maintenance`, sorted.
async fn states(cluster: &Cluster, agent: &Agent, token: &str, service: &str) -> Vec<&'static str> {
    let (_, body) =
        send_request(cluster, agent, token, "GET", &format!("/v1/health/service/{service}"), &Value::Null).await;
    let Ok(instances) = serde_json::from_str::<Vec<Value>>(&body) else { return vec!["unknown"] };
    let state = |instance: &Value| {
        let checks = instance["Checks"].as_array().unwrap();
        if checks.iter().any(|check| check["Type"] == "maintenance") {
            "maintenance"
        } else if checks.iter().all(|check| check["Status"] == "passing") {
            "passing"
        } else {
            "critical"
        }
    };
    let mut states: Vec<_> = instances.iter().map(state).collect();
    states.sort_unstable();
    states
}
