//! Enrols a new client agent: servers send it its settings with `auto_config`, and a certificate with
//! `auto_encrypt`. The agent cannot start without them, so it waits for the servers as long as it takes.

mod invitation;
pub(crate) mod refresh;

use self::invitation::ConfiguredInvitation;
use super::conditions;
use crate::driver::dispatch::Dispatcher;
use crate::net::join::{ResolveError, host_of, resolve, resolve_configured, resolve_servers};
use crate::net::mdns::MdnsDiscovery;
use crate::os::{clock, machine};
use crate::rpc::client::Client;
use crate::storage::datadir::{random_uuid, replace};
use crate::storage::{deferred, keyring};
use crate::tls::{Tls, TlsError};
use lictor_api::acl::invitation::InvitationKind;
use lictor_api::ca::{authority, pem};
use lictor_api::rpc::settings::EnrolledSettings;
use lictor_api::rpc::transport::RpcError;
use lictor_api::rpc::{CertificateRequest, Failed, Hello, SettingsRequest, VERSION};
use lictor_base::rng::Rng;
use lictor_base::sync::lock;
use lictor_catalog::model::{Condition, ConditionKind, HOST_NAME_META};
use lictor_config::facts::Facts;
use lictor_config::{AgentToken, AgentTokens, Introduction, Resolved};
use lictor_dispatch::tasks;
use lictor_dispatch::tasks::enrol::{AgentCertificate, Retry, ServerFailures, first_response, obtain};
use lictor_dispatch::tasks::reenrol::AgentInvitation as _;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateSec1KeyDer};
use serde_json::json;
use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use uuid::Uuid;

/// The file with the settings from the servers. With it, the agent can restart without an introduction token.
const FILE: &str = "auto-config.json";
/// The file with the agent's last certificate and key, with which it can start while no server responds.
const CERTIFICATE: &str = "auto-encrypt.pem";
/// The file with the random ID by which servers recognize this machine when it repeats its enrolment.
const MACHINE: &str = "auto-config-id";

/// How long the start waits for a new certificate if the agent has an earlier one.
const FIRST_CERTIFICATE_TIMEOUT: Duration = Duration::from_millis(300);
/// How long the start waits for the servers to accept a new invitation from a machine that is enrolled already.
const MOVE_TIMEOUT: Duration = Duration::from_secs(5);

/// Why this machine cannot ask for its settings, or cannot use them. Failures of servers are retried instead.
#[derive(Debug, thiserror::Error)]
pub(crate) enum AutoConfigError {
    #[error("{}: cannot be read: {cause}", path.display())]
    Read { path: PathBuf, cause: io::Error },
    #[error("{}: cannot be written: {cause}", path.display())]
    Write { path: PathBuf, cause: io::Error },
    #[error("{}: damaged; remove it and restart. If the invitation has expired, invite the agent again", path.display())]
    Damaged { path: PathBuf },
    #[error(transparent)]
    Tls(#[from] TlsError),
    #[error(transparent)]
    Random(io::Error),
}

/// Why one attempt at the servers has failed.
#[derive(Debug, thiserror::Error)]
enum AttemptError {
    #[error(transparent)]
    Prepare(#[from] AutoConfigError),
    #[error(transparent)]
    Resolve(#[from] ResolveError),
    #[error("no server responds")]
    Timeout,
    #[error(transparent)]
    Settings(ServerFailures),
    #[error("{failures}{hint}")]
    Certificate { failures: ServerFailures, hint: &'static str },
}

/// Repeats a request until it succeeds. `subject` starts the log line about a failure.
async fn retry_until_success<T>(
    subject: &'static str,
    config: &Resolved,
    mut request: impl AsyncFnMut() -> Result<T, AttemptError>,
) -> T {
    let mut retry = Retry::new(subject, Rng::new(clock::now().0));
    let mut saved = String::new();
    loop {
        let error = match request().await {
            Ok(response) => return response,
            Err(error) => error,
        };

        let problem = error.to_string();
        let delay = match error {
            AttemptError::Settings(failures) if failures.has_denial() => {
                retry.refused(&format!("{problem}. {}", ConditionKind::Enrolment.remedy()))
            }
            _ => retry.failed(&problem),
        };

        // Save the problem as a condition: no port is open yet, so `lictor doctor` can only read the data directory.
        if problem != saved
            && let Some(dir) = config.data_dir.clone()
        {
            let condition =
                Condition::new(ConditionKind::Enrolment, format!("at its last attempt, it was {subject}: {problem}"));
            let _is_logged_anyway = tokio::task::spawn_blocking(move || conditions::save(&dir, vec![condition])).await;
            saved = problem;
        }
        tokio::time::sleep(delay).await;
    }
}

/// The settings that servers gave to this agent, now or at an earlier start, as a configuration in JSON.
pub(crate) async fn settings(config: &Resolved, introduction: &Introduction) -> Result<String, AutoConfigError> {
    let file = config.data_dir.as_ref().map(|dir| dir.join(FILE));
    match file.as_deref().map_or(Ok(None), read_settings) {
        Ok(Some(saved)) if !is_superseded(&saved, config, introduction) => {
            let moved = move_to_invitation(config, introduction, &saved).await;
            return Ok(with_local_settings(moved.unwrap_or(saved), introduction));
        }
        // Enrol again: the servers have a record of this invitation, and decide whether it may be reused.
        Err(AutoConfigError::Damaged { path })
            if InvitationKind::of(introduction.token.reveal()).is_some_and(InvitationKind::is_stored) =>
        {
            tracing::warn!("{} is damaged, so the agent requests its settings again", path.display());
        }
        Err(error) => return Err(error),
        Ok(Some(saved)) => invitation::warn_of_new_name(&saved),
        Ok(None) => {}
    }

    let request = SettingsFetch::new(config, introduction)?;
    let received =
        retry_until_success("waiting for settings from the servers", config, async || request.send().await).await;
    if let Some(file) = &file {
        // Saved gossip keys of an earlier enrolment would take precedence over the key just received.
        keyring::discard_outdated(config, received.gossip_key().unwrap_or_default());
        write(file, &received.to_json())?;
    }
    Ok(with_local_settings(received, introduction))
}

/// Enrols again if the configured group invitation is not the one that issued the `saved` settings, so that revoking it
/// affects this machine. Returns the new settings; `None` if the saved ones stay in use.
async fn move_to_invitation(
    config: &Resolved,
    introduction: &Introduction,
    saved: &EnrolledSettings,
) -> Option<EnrolledSettings> {
    invitation::request(config, introduction).ok().filter(|request| invitation::is_move_due(saved, request))?;

    let attempt = async { SettingsFetch::new(config, introduction)?.send().await };
    let result = tokio::time::timeout(MOVE_TIMEOUT, attempt).await;
    let received = match result.unwrap_or(Err(AttemptError::Timeout)) {
        Ok(received) => received,
        Err(error) => {
            tracing::warn!("the agent keeps its tokens, and presents its invitation again at its next start: {error}");
            return None;
        }
    };

    if AgentToken::ALL.iter().any(|(kind, _)| received.token(*kind) != saved.token(*kind)) {
        tracing::info!("the machine has moved to its new invitation, and has new tokens");
    }
    invitation::warn_of_gossip_key(saved, &received);
    keyring::discard_outdated(config, received.gossip_key().unwrap_or_default());
    edit_settings(config, |saved| saved.clone_from(&received));
    Some(received)
}

fn is_superseded(saved: &EnrolledSettings, config: &Resolved, introduction: &Introduction) -> bool {
    invitation::request(config, introduction).is_ok_and(|request| invitation::renames(saved, &request))
}

fn read_settings(path: &Path) -> Result<Option<EnrolledSettings>, AutoConfigError> {
    match deferred::read(path) {
        Ok(saved) => {
            EnrolledSettings::parse(&saved).map(Some).ok_or_else(|| AutoConfigError::Damaged { path: path.to_owned() })
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(cause) => Err(AutoConfigError::Read { path: path.to_owned(), cause }),
    }
}

/// Changes the saved settings of a running agent. A failure is logged.
fn edit_settings(config: &Resolved, edit: impl FnOnce(&mut EnrolledSettings)) {
    // Two tasks edit the settings file.
    static EDITING: Mutex<()> = Mutex::new(());
    let Some(path) = config.data_dir.as_ref().map(|dir| dir.join(FILE)) else { return };
    let _editing = lock(&EDITING);
    let saved = read_settings(&path).and_then(|old| {
        let Some(mut new) = old.clone() else { return Ok(()) };
        edit(&mut new);
        if old.as_ref() == Some(&new) {
            return Ok(());
        }
        deferred::replace(&path, new.to_json().as_bytes()).map_err(|cause| AutoConfigError::Write { path, cause })
    });
    if let Err(error) = saved {
        tracing::warn!("the settings from the servers are not saved for the next start: {error}");
    }
}

/// The request of a starting agent for its settings.
struct SettingsFetch<'a> {
    config: &'a Resolved,
    introduction: &'a Introduction,
    message: SettingsRequest,
    machine: Uuid,
    client: Client,
}

impl<'a> SettingsFetch<'a> {
    fn new(config: &'a Resolved, introduction: &'a Introduction) -> Result<Self, AutoConfigError> {
        let message = invitation::request(config, introduction)?;
        let tls = Arc::new(Tls::of_agent(config)?);
        let client = Client::new(hello(config, Uuid::nil()), tls).bound_to(config.addresses.bind);
        Ok(Self { config, introduction, message, machine: machine_id(config.data_dir.as_deref())?, client })
    }

    /// Tries each server once.
    async fn send(&self) -> Result<EnrolledSettings, AttemptError> {
        let servers = resolve(&self.introduction.servers, self.config.ports.server).await?;
        let send = |server| request_from(&self.client, server, &self.message, self.machine);
        first_response(servers, send).await.map_err(AttemptError::Settings)
    }
}

/// The settings from one server, as they are saved.
async fn request_from(
    client: &Client,
    server: SocketAddr,
    request: &SettingsRequest,
    machine: Uuid,
) -> Result<EnrolledSettings, RpcError> {
    let mut settings =
        EnrolledSettings::parse(client.settings(server, request, machine).await?.as_bytes()).ok_or(RpcError::Lost)?;
    settings.record_issuer(request);
    Ok(settings)
}

fn write(path: &Path, text: &str) -> Result<(), AutoConfigError> {
    replace(path, text.as_bytes()).map_err(|cause| AutoConfigError::Write { path: path.to_owned(), cause })
}

/// The settings that servers gave to this agent at an earlier start, if they can be read.
pub fn saved_settings(config: &Resolved) -> Option<String> {
    let introduction = config.auto_config.introduction.as_ref()?;
    let saved = read_settings(&config.data_dir.as_ref()?.join(FILE)).ok()??;
    (!is_superseded(&saved, config, introduction)).then(|| with_local_settings(saved, introduction))
}

/// The files in `data_dir` whose removal makes the agent enrol again at its next start. Empty if that directory's agent
/// has not used the invitation `token`: a flag may have given the invited agent another directory.
pub fn enrolment_files(data_dir: &Path, token: &str) -> Vec<PathBuf> {
    match read_settings(&data_dir.join(FILE)) {
        Ok(Some(saved)) if saved.has_used(token) => vec![data_dir.join(CERTIFICATE), data_dir.join(FILE)],
        _ => Vec::new(),
    }
}

/// Loads or generates this machine's enrolment ID. It is saved before the first request, whose response may be lost.
fn machine_id(data_dir: Option<&Path>) -> Result<Uuid, AutoConfigError> {
    let file = data_dir.map(|dir| dir.join(MACHINE));
    if let Some(id) = file.as_ref().and_then(|file| std::fs::read_to_string(file).ok()?.trim().parse().ok()) {
        return Ok(id);
    }
    let id = random_uuid().map_err(AutoConfigError::Random)?;
    if let Some(file) = &file {
        write(file, &id.to_string())?;
    }
    Ok(id)
}

/// The settings from the servers as a configuration, with what this machine adds to them.
fn with_local_settings(settings: EnrolledSettings, introduction: &Introduction) -> String {
    let hosts = introduction.servers.iter().map(|server| host_of(server));
    settings.into_configuration(hosts, json!({HOST_NAME_META: machine::host_name()}))
}

/// Keeps the servers' addresses in the saved settings current. Runs for ever.
pub(crate) async fn follow_servers(dispatcher: Arc<Dispatcher>) {
    let config = &dispatcher.handle.facts.config;
    tasks::enrol::follow_servers(&*dispatcher, |servers| {
        tokio::task::block_in_place(|| edit_settings(config, |settings| settings.set_servers(servers)));
    })
    .await;
}

/// How the agent introduces itself to servers.
pub(crate) fn hello(config: &Resolved, node: Uuid) -> Hello {
    let datacenter = config.datacenter.clone();
    let name = config.node_name.clone();
    Hello { version: VERSION, datacenter, cluster: None, node, name }
}

/// Gets the agent's first certificate. If no server issues one at once, the agent starts with that of its last run,
/// and [`renew`] goes on trying. It also starts if it has to enrol again, which [`renew`] does.
pub(crate) async fn certificate(client: &Client, tls: &Tls, facts: &Arc<Facts>, tokens: &AgentTokens) {
    let config = &facts.config;
    let mdns = MdnsDiscovery::default();
    let certificate = Certificate::new(client, tls, config);

    let request = async || {
        let found = find_servers(facts, &mdns).await?;
        let hint =
            if found.is_port_uncertain { "; if the servers have another ports.server, set it here too" } else { "" };
        match obtain(&certificate, facts, found.addresses, tokens.for_agent()).await {
            Err(failures) if failures.is_token_refused() && certificate.invitation.is_usable() => {
                // Present the old certificate, so that servers refuse the agent as revoked rather than as unknown.
                use_stored_certificate(tls, config);
                client.hello_failed.notify_one();
                Ok(())
            }
            obtained => obtained.map_err(|failures| AttemptError::Certificate { failures, hint }),
        }
    };
    let stored = async {
        tokio::time::sleep(FIRST_CERTIFICATE_TIMEOUT).await;
        use_stored_certificate(tls, config)
    };

    tokio::select! {
        () = retry_until_success("waiting for a certificate from the servers", config, request) => {}
        true = stored => {
            tracing::info!("the agent starts with its last certificate, since no server has issued a new one yet");
            // Trigger a renewal: the configured names or the CA may have changed since the certificate was issued.
            client.hello_failed.notify_one();
        }
    }
}

/// Where an agent that has not joined yet may find servers.
struct ServerCandidates {
    addresses: Vec<SocketAddr>,
    /// Whether the servers' port may be wrong: it is assumed to be this agent's `ports.server`, although the gossip
    /// port of a server differs from this agent's.
    is_port_uncertain: bool,
}

/// The servers of `auto_config.server_addresses`, and then those of `retry_join`.
async fn find_servers(facts: &Arc<Facts>, mdns: &MdnsDiscovery) -> Result<ServerCandidates, ResolveError> {
    let config = &facts.config;
    if !config.gossips {
        let addresses = resolve_servers(&config.server_names(), facts, mdns).await?;
        return Ok(ServerCandidates { addresses, is_port_uncertain: false });
    }
    let servers = config.auto_config.introduction.as_ref().map_or(&[][..], |introduction| &introduction.servers);
    let mut names = config.join.names();
    // `retry_join` repeats the hosts of `server_addresses`, without their ports.
    names.retain(|name| !servers.iter().any(|server| host_of(server) == name));

    let listed = if servers.is_empty() { Ok(Vec::new()) } else { resolve(servers, config.ports.server).await };
    let members = if names.is_empty() { Ok(Vec::new()) } else { resolve_configured(&names, facts, mdns).await };
    // A name that does not resolve matters only if no other does.
    let (mut addresses, members) = match (listed, members) {
        (Ok(listed), Err(_)) if !listed.is_empty() => (listed, Vec::new()),
        (Err(_), Ok(members)) if !members.is_empty() => (Vec::new(), members),
        (listed, members) => (listed?, members?),
    };
    for address in members.iter().map(|member| SocketAddr::new(member.ip(), config.ports.server)) {
        if !addresses.contains(&address) {
            addresses.push(address);
        }
    }
    let is_port_uncertain = servers.is_empty() && members.iter().any(|member| member.port() != config.ports.serf_lan);
    Ok(ServerCandidates { addresses, is_port_uncertain })
}

/// Uses the certificate of the last run. An expired one still lets the agent answer DNS from its cache.
fn use_stored_certificate(tls: &Tls, config: &Resolved) -> bool {
    let stored = config.data_dir.as_ref().and_then(|dir| std::fs::read(dir.join(CERTIFICATE)).ok()).unwrap_or_default();
    match (CertificateDer::from_pem_slice(&stored), PrivateSec1KeyDer::from_pem_slice(&stored)) {
        (Ok(certificate), Ok(key)) => tls.show(&certificate, key.secret_sec1_der()).is_ok(),
        _ => false,
    }
}

/// Replaces the certificate when two thirds of its life have passed, and when a server rejects the agent: after a restored
/// backup the cluster may have another CA. Runs for ever.
pub(crate) async fn renew(dispatcher: Arc<Dispatcher>, tls: Arc<Tls>) {
    let certificate = Certificate::new(&dispatcher.client, &tls, &dispatcher.handle.facts.config);
    tasks::enrol::renew(&*dispatcher, &certificate, &certificate.invitation).await;
}

/// The agent's certificate in its TLS configuration and its data directory.
struct Certificate<'a> {
    client: &'a Client,
    tls: &'a Tls,
    config: &'a Resolved,
    invitation: ConfiguredInvitation<'a>,
}

impl<'a> Certificate<'a> {
    fn new(client: &'a Client, tls: &'a Tls, config: &'a Resolved) -> Self {
        Self { client, tls, config, invitation: ConfiguredInvitation::new(client, config) }
    }
}

impl AgentCertificate for Certificate<'_> {
    async fn request(&self, server: SocketAddr, request: CertificateRequest) -> Result<(), Failed> {
        let key = authority::generate().map_err(|error| Failed::Refused(error.to_string()))?;
        let certificate = self.client.certificate(server, &CertificateRequest { key: key.public, ..request }).await?;
        self.tls.show(&certificate, &key.private).map_err(|error| Failed::Refused(error.to_string()))?;
        if let Some(dir) = &self.config.data_dir {
            let text = pem::certificate(&certificate) + &pem::key(&key.private);
            if let Err(error) = deferred::replace(&dir.join(CERTIFICATE), text.as_bytes()) {
                tracing::warn!("the certificate is not kept for the next start: {}: {error}", dir.display());
            }
        }
        self.invitation.mark_used();
        Ok(())
    }

    fn validity(&self) -> Duration {
        if self.tls.is_issued_valid() { self.tls.issued_validity() } else { Duration::ZERO }
    }

    async fn rejected(&self) {
        self.client.hello_failed.notified().await;
    }
}

/// On a server: trusts the agents that have a certificate of the cluster's own CA, also after a rotation. Runs for ever.
pub(crate) async fn trust(dispatcher: Arc<Dispatcher>, tls: Arc<Tls>) {
    tasks::ca::trust_roots(&*dispatcher, |roots| tls.trust(roots.iter().map(|root| &*root.certificate))).await;
}
