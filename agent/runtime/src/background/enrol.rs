//! What servers give to client agents that are new: with `auto_config` the settings that they lack, with `auto_encrypt` a
//! certificate. The agent cannot start without them, so it waits for the servers as long as it takes.

use crate::driver::dispatch::Dispatcher;
use crate::net::join::{resolve, resolve_configured};
use crate::net::mdns::MdnsDiscovery;
use crate::os::clock;
use crate::rpc::client::Client;
use crate::storage::datadir::{random_uuid, replace};
use crate::tls::Tls;
use lictor_api::ca::{authority, pem};
use lictor_api::rpc::{AskedCertificate, AskedSettings, Failed, Hello, VERSION};
use lictor_api::tasks;
use lictor_api::tasks::enrol::{AgentCertificate, Retry, first_response, obtain};
use lictor_base::rng::Rng;
use lictor_config::dial::split;
use lictor_config::facts::Facts;
use lictor_config::{AgentTokens, Introduction, Resolved};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateSec1KeyDer};
use serde_json::Value;
use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use uuid::Uuid;

/// The settings in the data directory, with which the agent starts again without an introduction.
const FILE: &str = "auto-config.json";
/// The certificate in the data directory, with which the agent starts while no server answers.
const CERTIFICATE: &str = "auto-encrypt.pem";
/// The random id by which servers recognize this machine when it repeats its enrolment.
const MACHINE: &str = "auto-config-id";

/// Repeats a request until it succeeds. `subject` starts the log line about a failure.
async fn retry_until_success<T>(subject: &'static str, mut request: impl AsyncFnMut() -> Result<T, String>) -> T {
    let mut retry = Retry::new(subject, Rng::new(clock::now().0));
    loop {
        match request().await {
            Ok(received) => return received,
            Err(problem) => tokio::time::sleep(retry.failed(&problem)).await,
        }
    }
}

/// The settings that servers gave to this agent, now or at an earlier start, as a configuration in JSON.
///
/// # Errors
/// What is wrong on this machine.
pub async fn settings(config: &Resolved, introduction: &Introduction) -> Result<String, String> {
    let file = config.data_dir.as_ref().map(|dir| dir.join(FILE));
    let unusable = |path: &Path, error: &io::Error| format!("{}: cannot be read: {error}", path.display());
    if let Some(file) = &file {
        match std::fs::read_to_string(file) {
            Ok(saved) if is_complete(&saved) => return Ok(with_server_addresses(saved, introduction)),
            Ok(_) => {
                return Err(format!(
                    "{}: damaged; remove it and restart. If the invitation has expired, invite the agent again",
                    file.display()
                ));
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => return Err(unusable(file, &error)),
        }
    }
    let token = match &introduction.token_file {
        Some(file) if introduction.token.reveal().is_empty() => {
            std::fs::read_to_string(file).map_err(|error| unusable(file, &error))?.trim().to_owned()
        }
        _ => introduction.token.reveal().to_owned(),
    };
    let tls = Arc::new(Tls::new(&config.tls).map_err(|error| error.to_string())?);
    let client = Client::new(hello(config, Uuid::nil()), tls).bound_to(config.addresses.bind);
    let datacenter = config.datacenter.clone();
    let node = config.node_name.as_str().into();
    let request = AskedSettings { datacenter, node, token, passed: false };
    let machine = Some(machine_id(config.data_dir.as_deref())?);
    let received = retry_until_success("waiting for settings from the servers", async || {
        let servers = resolve(&introduction.servers, config.ports.server).await?;
        first_response(servers, |server| client.settings_for(server, &request, machine)).await
    })
    .await;
    if let Some(file) = &file {
        replace(file, received.as_bytes())
            .map_err(|error| format!("{}: cannot be written: {error}", file.display()))?;
    }
    Ok(with_server_addresses(received, introduction))
}

/// An empty file is a valid configuration, which would switch ACLs off.
fn is_complete(settings: &str) -> bool {
    serde_json::from_str::<Value>(settings).is_ok_and(|settings| settings["acl"]["enabled"].is_boolean())
}

/// The settings that servers gave to this agent at an earlier start, if they can be read.
pub fn saved_settings(config: &Resolved) -> Option<String> {
    let introduction = config.auto_config.introduction.as_ref()?;
    let saved = std::fs::read_to_string(config.data_dir.as_ref()?.join(FILE)).ok()?;
    Some(with_server_addresses(saved, introduction))
}

/// Saved before the first request, whose response may be lost.
fn machine_id(data_dir: Option<&Path>) -> Result<Uuid, String> {
    let file = data_dir.map(|dir| dir.join(MACHINE));
    if let Some(id) = file.as_ref().and_then(|file| std::fs::read_to_string(file).ok()?.trim().parse().ok()) {
        return Ok(id);
    }
    let id = random_uuid().map_err(|error| error.to_string())?;
    if let Some(file) = &file {
        replace(file, id.to_string().as_bytes())
            .map_err(|error| format!("{}: cannot be written: {error}", file.display()))?;
    }
    Ok(id)
}

/// Edits `retry_join` in saved settings; `None` if they are damaged.
fn with_retry_join(settings: &str, edit: impl FnOnce(&mut Vec<Value>)) -> Option<String> {
    let mut settings: Value = serde_json::from_str(settings).ok()?;
    edit(settings.get_mut("retry_join")?.as_array_mut()?);
    Some(settings.to_string())
}

/// Also joins gossip at the hosts of `server_addresses`, in case all saved servers have moved.
fn with_server_addresses(settings: String, introduction: &Introduction) -> String {
    let hosts = introduction.servers.iter().map(|server| Value::from(host_of(server)));
    with_retry_join(&settings, |members| members.extend(hosts)).unwrap_or(settings)
}

/// An address without its port and brackets.
fn host_of(server: &str) -> &str {
    split(server).map_or(server, |(host, _)| host)
}

/// Keeps the servers' addresses in the saved settings current. Runs for ever.
pub(crate) async fn follow_servers(dispatcher: Arc<Dispatcher>) {
    let file = dispatcher.handle.facts.config.data_dir.as_ref().map(|dir| dir.join(FILE));
    tasks::enrol::follow_servers(&*dispatcher, |servers| {
        let Some(file) = &file else { return };
        let save = || {
            let old = std::fs::read_to_string(file)?;
            let new = with_retry_join(&old, |members| {
                *members = servers.iter().map(|server| server.to_string().into()).collect()
            });
            new.filter(|new| *new != old).map_or(Ok(()), |new| replace(file, new.as_bytes()))
        };
        if let Err(error) = tokio::task::block_in_place(save) {
            tracing::warn!("the servers' addresses are not saved for the next start: {}: {error}", file.display());
        }
    })
    .await;
}

/// How the agent introduces itself to servers.
pub fn hello(config: &Resolved, node: Uuid) -> Hello {
    let datacenter = config.datacenter.clone();
    let name = config.node_name.clone();
    Hello { version: VERSION, datacenter, cluster: None, node, name }
}

/// Gets the agent's first certificate. If it gets none, it goes on with that of the last start while that is valid, as it would if
/// it had not been stopped.
pub async fn certificate(client: &Client, tls: &Tls, facts: &Arc<Facts>, tokens: &AgentTokens) {
    let config = &facts.config;
    let neighbours = MdnsDiscovery::default();
    let addresses = config.auto_config.introduction.as_ref().map_or(&[][..], |introduction| &introduction.servers);
    let mut names = config.join.names();
    // `retry_join` repeats the hosts of `server_addresses`, without their ports.
    names.retain(|name| !addresses.iter().any(|server| host_of(server) == name));
    retry_until_success("waiting for a certificate from the servers", async || {
        let request = async {
            let listed =
                if addresses.is_empty() { Ok(Vec::new()) } else { resolve(addresses, config.ports.server).await };
            let found =
                if names.is_empty() { Ok(Vec::new()) } else { resolve_configured(&names, facts, &neighbours).await };
            // A name that does not resolve matters only if no other does.
            let (mut servers, found) = match (listed, found) {
                (Ok(servers), Err(_)) if !servers.is_empty() => (servers, Vec::new()),
                (Err(_), Ok(found)) if !found.is_empty() => (Vec::new(), found),
                (listed, found) => (listed?, found?),
            };
            for server in found.iter().map(|member| SocketAddr::new(member.ip(), config.ports.server)) {
                if !servers.contains(&server) {
                    servers.push(server);
                }
            }
            let obtained = obtain(&Certificate { client, tls, config }, facts, servers, tokens.for_agent()).await;
            // Before it has joined, an agent cannot know the port of the servers.
            let has_other_ports =
                addresses.is_empty() && found.iter().any(|member| member.port() != config.ports.serf_lan);
            let hint = if has_other_ports { "; if the servers have another ports.server, set it here too" } else { "" };
            obtained.map_err(|problem| format!("{problem}{hint}"))
        };
        let Err(problem) = request.await else { return Ok(()) };
        if !use_stored_certificate(tls, config) {
            return Err(problem);
        }
        tracing::warn!("the agent starts with its last certificate, since it gets no new one: {problem}");
        Ok(())
    })
    .await;
}

/// Shows the certificate of the last start, if it is still valid.
fn use_stored_certificate(tls: &Tls, config: &Resolved) -> bool {
    let stored = config.data_dir.as_ref().and_then(|dir| std::fs::read(dir.join(CERTIFICATE)).ok()).unwrap_or_default();
    match (CertificateDer::from_pem_slice(&stored), PrivateSec1KeyDer::from_pem_slice(&stored)) {
        (Ok(certificate), Ok(key)) => {
            tls.show(&certificate, key.secret_sec1_der()).is_ok() && !tls.given_for().is_zero()
        }
        _ => false,
    }
}

/// Replaces the certificate when two thirds of its life have passed, and when a server does not let the agent in: after a restored
/// backup the cluster may have another authority. Runs for ever.
pub async fn renew(dispatcher: Arc<Dispatcher>, tls: Arc<Tls>) {
    let certificate = Certificate { client: &dispatcher.client, tls: &tls, config: &dispatcher.handle.facts.config };
    tasks::enrol::renew(&*dispatcher, &certificate).await;
}

/// The agent's certificate in its TLS configuration and its data directory.
struct Certificate<'a> {
    client: &'a Client,
    tls: &'a Tls,
    config: &'a Resolved,
}

impl AgentCertificate for Certificate<'_> {
    async fn request(&self, server: SocketAddr, request: AskedCertificate) -> Result<(), Failed> {
        let key = authority::generate().map_err(|error| Failed::Refused(error.to_string()))?;
        let certificate = self.client.certificate(server, &AskedCertificate { key: key.public, ..request }).await?;
        self.tls.show(&certificate, &key.private).map_err(|error| Failed::Refused(error.to_string()))?;
        if let Some(dir) = &self.config.data_dir {
            let text = pem::certificate(&certificate) + &pem::key(&key.private);
            if let Err(error) = replace(&dir.join(CERTIFICATE), text.as_bytes()) {
                tracing::warn!("the certificate is not kept for the next start: {}: {error}", dir.display());
            }
        }
        Ok(())
    }

    fn validity(&self) -> Duration {
        if self.tls.is_issued_valid() { self.tls.given_for() } else { Duration::ZERO }
    }

    async fn rejected(&self) {
        self.client.hello_failed.notified().await;
    }
}

/// On a server: trusts the agents that have a certificate of the cluster's own authority, whichever that is. Runs for ever.
pub async fn trust(dispatcher: Arc<Dispatcher>, tls: Arc<Tls>) {
    tasks::ca::trust_roots(&*dispatcher, |roots| tls.trust_all(roots.iter().map(|root| &*root.certificate))).await;
}
