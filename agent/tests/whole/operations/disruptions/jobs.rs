//! How each command is run, how it is given work, and what shows that it has done the work.

use super::Site;
use crate::imports::{docker, kubernetes};
use crate::servers::backups;
use crate::support::cluster::write;
use crate::support::stand_in::StandIn;
use http::StatusCode;
use nix::sys::signal::kill;
use nix::unistd::Pid;
use serde_json::{Value, json};

const UPSTREAM_PORT: u16 = 9000;

#[derive(Clone, Copy, Debug)]
pub enum Job {
    Sidecar,
    DockerSync,
    KubernetesSync,
    Watch,
    Lock,
    SnapshotAgent,
}

impl Job {
    pub const fn rules(self) -> &'static str {
        match self {
            Self::Sidecar => {
                r#"service "web" { policy = "write" } service "db" { policy = "read" } node_prefix "" { policy = "read" }"#
            }
            Self::DockerSync => docker::RULES,
            Self::KubernetesSync => kubernetes::RULES,
            Self::Watch => r#"key "watched" { policy = "read" }"#,
            Self::Lock => r#"key_prefix "job/" { policy = "write" } session "client" { policy = "write" }"#,
            Self::SnapshotAgent => backups::RULES,
        }
    }
}

impl Site {
    /// Writes the command's files, and returns its name and its own arguments.
    pub(super) fn prepare_command(&self) -> (&'static str, String) {
        let StandIn { url, port, .. } = &self.stand_in;
        match self.job {
            Job::Sidecar => {
                let upstream = format!("-upstream-bind={} -http-upstream=db:{UPSTREAM_PORT}", self.agent.ip);
                ("sidecar", format!("-name=web -id=web -port={port} -check={url} -check-interval=1s {upstream}"))
            }
            Job::DockerSync => ("sync docker", String::new()),
            Job::KubernetesSync => {
                let config = json!({
                    "current-context": "c",
                    "contexts": [{"name": "c", "context": {"cluster": "c", "user": "c"}}],
                    "users": [{"name": "c", "user": {"token": "t"}}],
                    "clusters": [{"name": "c", "cluster": {"server": url}}],
                });
                write(&self.file("kubeconfig"), &config.to_string());
                ("sync kubernetes", "-kubeconfig=kubeconfig".to_owned())
            }
            Job::Watch => ("watch", "-type=key -key=watched cat".to_owned()),
            Job::Lock => {
                // The child reads its input, so that it ends with the test.
                write(&self.file("child.sh"), "echo $$ >child.pid; exec cat");
                // With these retries only the session decides, and not the speed of the machine.
                ("lock", "-monitor-retry=60 -pass-stdin -shell=false job sh child.sh".to_owned())
            }
            Job::SnapshotAgent => ("snapshot agent", "-interval=1s -retain=0 -local-path=backups".to_owned()),
        }
    }

    /// Makes a change that differs in each round.
    pub(super) async fn give_work(&self, round: u16) {
        match self.job {
            Job::Sidecar => {
                self.lose_registration(round).await;
                self.move_upstream(round).await;
            }
            Job::DockerSync => {
                let container = docker::container(&format!("web{round}"), "web", self.stand_in.port);
                docker::serve(&self.stand_in, vec![container], None);
            }
            Job::KubernetesSync => {
                let event = json!({"type": "MODIFIED", "object": kubernetes::slice("web", round)});
                kubernetes::serve(&self.stand_in, "one", round, Some(event));
            }
            Job::Watch => {
                self.secure.admin_request("PUT", &format!("/v1/kv/watched?flags={round}"), Value::Null).await;
            }
            // These work on a schedule.
            Job::Lock | Job::SnapshotAgent => {}
        }
    }

    /// The sidecar has to register again. The check's output then shows the round in the catalog.
    async fn lose_registration(&self, round: u16) {
        let path = "/v1/agent/service/deregister/web";
        let (status, body) = self.secure.send_request(&self.agent, &self.secure.root, "PUT", path, Value::Null).await;
        assert!(matches!(status, 200 | 404), "{body}");
        self.stand_in.serve(move |_| (200, format!("round {round}")));
    }

    async fn move_upstream(&self, round: u16) {
        let instance = StandIn::start(self.agent.ip, None).await;
        instance.serve(move |_| (200, round.to_string()));
        let node = json!({"Node": "db", "Address": self.agent.ip, "Service": {"Service": "db", "Port": instance.port}});
        self.secure.admin_request("PUT", "/v1/catalog/register", node).await;
    }

    /// How often a command with a schedule has done its work.
    pub(super) fn progress(&self) -> usize {
        match self.job {
            Job::Lock => self.proxy.count("/v1/session/renew/", StatusCode::OK),
            Job::SnapshotAgent => backups::snapshots(&self.file("backups")).len(),
            _ => 0,
        }
    }

    /// Whether the work of this round is done. `before` is the progress at the end of the disruption.
    pub(super) async fn has_worked(&self, round: u16, before: usize) -> bool {
        match self.job {
            Job::Sidecar => {
                let passing = self.get("/v1/health/service/web?passing").await.to_string();
                passing.contains(&format!("round {round}")) && self.call_upstream().await == Some(round)
            }
            Job::DockerSync => self.has_only("web", "ID", json!(format!("web{round}"))).await,
            Job::KubernetesSync => self.has_only("web-shop", "Port", json!(round)).await,
            Job::Watch => self.read("command.log").contains(&format!("\"Flags\":{round}")),
            Job::Lock => {
                self.progress() > before
                    && self.child_runs()
                    && self.get("/v1/kv/job/.lock").await[0]["Session"].is_string()
            }
            // One snapshot may have been under way already.
            Job::SnapshotAgent => self.progress() > before + 1,
        }
    }

    /// Whether a service has exactly one passing instance, with this value in a field.
    async fn has_only(&self, service: &str, field: &str, value: Value) -> bool {
        let instances = self.get(&format!("/v1/health/service/{service}?passing")).await;
        instances[0]["Service"][field] == value && instances[1].is_null()
    }

    async fn call_upstream(&self) -> Option<u16> {
        let request = self.secure.cluster.http.get(format!("http://{}:{UPSTREAM_PORT}/", self.agent.ip));
        request.send().await.ok()?.json().await.ok()
    }

    pub(super) fn child_runs(&self) -> bool {
        self.read("child.pid").trim().parse().is_ok_and(|pid| kill(Pid::from_raw(pid), None).is_ok())
    }
}
