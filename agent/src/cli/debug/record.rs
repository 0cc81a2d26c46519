//! The requests of a recording, and their schedule. A failed request is reported and skipped; only a failed write ends
//! the recording.

use super::bundle::Bundle;
use super::{Settings, print_step, print_warning};
use crate::cli::client::{Client, ClientError};
use lictor_api::http::wire::rfc3339;
use lictor_base::time::format_duration;
use lictor_client::{Agent as _, Request};
use lictor_runtime::os::clock;
use lictor_runtime::os::signals::{Signal, Signals};
use std::io::{self, Write as _};
use std::time::Duration;
use tokio::time::{MissedTickBehavior, interval, sleep, timeout};

/// Maximum time by which the last interval may exceed the whole duration.
const GRACE: Duration = Duration::from_secs(2);

/// What can be captured, by Consul's names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Target {
    Metrics,
    Logs,
    Host,
    Agent,
    Members,
}

impl Target {
    pub(super) const ALL: [Self; 5] = [Self::Metrics, Self::Logs, Self::Host, Self::Agent, Self::Members];

    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Metrics => "metrics",
            Self::Logs => "logs",
            Self::Host => "host",
            Self::Agent => "agent",
            Self::Members => "members",
        }
    }

    /// The target with this name. `cluster` is Consul's former name for `members`.
    pub(super) fn named(name: &str) -> Option<Self> {
        let name = if name == "cluster" { "members" } else { name };
        Self::ALL.into_iter().find(|target| target.name() == name)
    }
}

/// How a recording ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RecordingEnd {
    InTime,
    /// A signal interrupted the recording.
    Early,
}

/// Captures an agent's state, metrics and log into a bundle.
pub(super) struct Recorder<'a> {
    pub(super) client: &'a Client,
    pub(super) bundle: &'a Bundle,
    pub(super) settings: &'a Settings,
    pub(super) version: &'a str,
}

impl Recorder<'_> {
    /// Records for the requested duration, or until SIGINT or SIGTERM.
    ///
    /// # Errors
    /// Errors of writing.
    pub(super) async fn record(&self) -> io::Result<RecordingEnd> {
        let mut stop = Signals::new(&[Signal::SIGINT, Signal::SIGTERM, Signal::SIGQUIT])?;
        let all = async {
            self.capture_static().await?;
            if self.wants(Target::Metrics) || self.wants(Target::Logs) {
                tokio::try_join!(self.capture_metrics(), self.capture_log())?;
            }
            Ok(RecordingEnd::InTime)
        };
        tokio::select! {
            ended = all => ended,
            _ = stop.next() => Ok(RecordingEnd::Early),
        }
    }

    fn wants(&self, target: Target) -> bool {
        self.settings.targets.contains(&target)
    }

    /// Captures everything that is requested only once.
    async fn capture_static(&self) -> io::Result<()> {
        let index = serde_json::json!({
            "Version": 1,
            "AgentVersion": self.version,
            "Interval": format_duration(self.settings.interval),
            "Duration": format_duration(self.settings.duration),
            "Targets": self.settings.targets.iter().map(|target| target.name()).collect::<Vec<_>>(),
        });
        self.bundle.file("index.json")?.write_all(format!("{index:#}\n").as_bytes())?;
        for (target, file, path) in [
            (Some(Target::Host), "host.json", "/v1/agent/host"),
            (Some(Target::Agent), "agent.json", "/v1/agent/self"),
            (Some(Target::Members), "members.json", "/v1/agent/members"),
            (None, "listpeers.json", "/v1/operator/raft/configuration"),
        ] {
            if target.is_none_or(|target| self.wants(target)) {
                match self.get(path).await {
                    Ok(body) => self.bundle.file(file)?.write_all(&body)?,
                    Err(error) => print_warning(format_args!("{file} could not be captured: {error}")),
                }
            }
        }
        Ok(())
    }

    async fn get(&self, path: &str) -> Result<Vec<u8>, ClientError> {
        let response = self.client.send(Request::get(path).query("pretty", "")).await?;
        Ok(response.success()?.body.into())
    }

    /// Captures the metrics at each interval, as a sequence of JSON objects.
    async fn capture_metrics(&self) -> io::Result<()> {
        let Settings { duration, interval: length, .. } = self.settings;
        let last = duration.as_nanos() / length.as_nanos().max(1);
        let mut ticker = interval(*length);
        ticker.set_missed_tick_behavior(MissedTickBehavior::Delay);

        let intervals = async {
            let mut file = if self.wants(Target::Metrics) { Some(self.bundle.file("metrics.json")?) } else { None };
            for number in 0..=last {
                ticker.tick().await;
                if number == 0 {
                    print_step(format_args!("Beginning capture interval {} ({number})", now()));
                }
                if let Some(file) = &mut file {
                    match self.get("/v1/agent/metrics").await {
                        Ok(body) => file.write_all(&body).and_then(|()| file.write_all(b"\n"))?,
                        Err(error) => {
                            print_warning(format_args!("Capture failed {} ({number}): {error}", now()));
                            continue;
                        }
                    }
                }
                print_step(format_args!("Capture successful {} ({number})", now()));
            }
            Ok(())
        };

        timeout(*duration + GRACE, intervals).await.unwrap_or(Ok(()))
    }

    /// Captures the log as it is written. If the agent is lost, the recorder tries again after each interval.
    async fn capture_log(&self) -> io::Result<()> {
        let query = [("loglevel", "TRACE".to_owned())];
        let following = async {
            let mut file = if self.wants(Target::Logs) { self.bundle.file("consul.log")? } else { return Ok(()) };
            loop {
                match self.client.open(Request::get("/v1/agent/monitor").queries(query.clone())).await {
                    Ok(mut response) => {
                        while let Ok(Some(chunk)) = response.chunk().await {
                            file.write_all(&chunk)?;
                        }
                        print_warning("The agent ended its log, or was lost; it is looked for again");
                    }
                    Err(error) => print_warning(format_args!("consul.log could not be captured: {error}")),
                }
                sleep(self.settings.interval).await;
            }
        };
        timeout(self.settings.duration, following).await.unwrap_or(Ok(()))
    }
}

fn now() -> String {
    rfc3339(clock::unix_ms())
}
