//! Registers the snapshot agent as a service with two TTL checks: the process is alive, and backups are saved.

use super::Settings;
use super::status::{Status, grace};
use lictor_catalog::model::Status as Health;
use lictor_client::bodies::check::CheckDefinition;
use lictor_client::bodies::service::ServiceDefinition;
use lictor_client::{Agent, ClientError, ProblemLog, Request, check_update};
use lictor_runtime::os::clock;
use std::cell::Cell;
use std::convert::Infallible;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::timeout;

const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(5);
const ALIVE_TTL: Duration = Duration::from_secs(30);
const STOP_TIMEOUT: Duration = Duration::from_secs(5);
/// The suffixes of the two check IDs.
const ALIVE: &str = "alive";
const SAVING: &str = "saving";

pub(super) struct Registration<'a, A> {
    client: &'a A,
    settings: &'a Settings,
    id: String,
    /// The version of the token that registered the service; `None` while it is not registered. The agent writes to the
    /// catalog with that token, so a new token needs a new registration.
    token_version: Cell<Option<u64>>,
}

impl<'a, A: Agent> Registration<'a, A> {
    pub(super) fn new(client: &'a A, settings: &'a Settings) -> Self {
        // The ID depends on the path, not the process, so that a restarted process replaces the failed instance.
        let directory = crc32c::crc32c(settings.path.as_os_str().as_encoded_bytes());
        Self { client, settings, id: format!("{}-{directory:08x}", settings.service), token_version: Cell::new(None) }
    }

    pub(super) fn id(&self) -> &str {
        &self.id
    }

    /// Updates the checks at each change of `status`, and as a heartbeat. A failed update does not stop the backups.
    pub(super) async fn maintain(&self, mut status: watch::Receiver<Status>) -> Infallible {
        let problems = ProblemLog::default();
        loop {
            let (health, output) = status.borrow_and_update().health(clock::unix_ms());
            let reported = self.report(health, &output).await;
            match reported.map_err(|error| error.message_with_missing_rule()) {
                Err(error) if problems.set(&error) => {
                    tracing::error!("cannot report the snapshot agent's health, retrying: {error}")
                }
                Ok(()) if problems.clear() => tracing::info!("the snapshot agent's health is reported again"),
                _ => {}
            }
            let _ = timeout(HEARTBEAT_INTERVAL, status.changed()).await;
        }
    }

    async fn report(&self, health: Health, output: &str) -> Result<(), ClientError> {
        let path = self.settings.path.display();
        // An expired TTL check shows its last output, so the output already includes the remedy.
        let heartbeat = format!("heartbeat of lictor snapshot agent for {path}; without it, restart that process");
        let update = async || {
            self.update(ALIVE, Health::Passing, &heartbeat).await?;
            self.update(SAVING, health, output).await
        };
        self.register().await?;
        match update().await {
            // The agent has lost the service or a check.
            Err(error) if error.is_not_found() => self.token_version.set(None),
            updated => return updated,
        }
        self.register().await?;
        update().await
    }

    /// Registers the service, unless it is already registered with the current token.
    async fn register(&self) -> Result<(), ClientError> {
        let current = Some(self.client.token_version());
        if self.token_version.get() != current {
            self.client.send(Request::put("/v1/agent/service/register").json(&self.definition())).await?.success()?;
            self.token_version.set(current);
        }
        Ok(())
    }

    /// Sets the liveness check to critical. The service stays registered, so that the end of backups is noticed.
    pub(super) async fn report_stop(&self) {
        let path = self.settings.path.display();
        let id = &self.id;
        let output = format!(
            "lictor snapshot agent for {path} was stopped; start it again, or run on its machine: lictor services deregister -id={id}"
        );
        let report = async {
            self.update(ALIVE, Health::Critical, &output).await?;
            // The update may have reloaded the token, which requires a new registration.
            self.register().await
        };
        match timeout(STOP_TIMEOUT, report).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => tracing::warn!("cannot report the stop; the check will expire: {error}"),
            Err(_) => tracing::warn!("cannot report the stop in time; the check will expire"),
        }
    }

    /// The service definition. Its checks have the same names as Consul's, since alerts may refer to them.
    fn definition(&self) -> ServiceDefinition {
        let Settings { service, interval, deregister_after, .. } = self.settings;
        let check = |kind, name: &str, ttl: Duration| CheckDefinition {
            check_id: self.check_id(kind),
            name: name.to_owned(),
            ttl: ttl.into(),
            status: Health::Passing.as_str().to_owned(),
            ..CheckDefinition::default()
        };
        let mut alive = check(ALIVE, "Consul Snapshot Agent Alive", ALIVE_TTL);
        if !deregister_after.is_zero() {
            alive.deregister_critical_service_after = (*deregister_after).into();
        }
        let saving = check(SAVING, "Consul Snapshot Agent Saving Snapshots", *interval + grace(*interval));
        let checks = vec![Some(alive.into()), Some(saving.into())];
        ServiceDefinition { id: self.id.clone(), name: service.clone(), checks, ..ServiceDefinition::default() }
    }

    fn check_id(&self, kind: &str) -> String {
        format!("{}:{kind}", self.id)
    }

    async fn update(&self, kind: &str, health: Health, output: &str) -> Result<(), ClientError> {
        self.client.send(check_update(&self.check_id(kind), health, output)).await?.success().map(drop)
    }
}
