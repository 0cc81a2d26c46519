//! Credential plugins, such as `aws eks get-token`.

use super::kubeconfig::{Cluster, Exec, warn_ignored};
use crate::{Error, system};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::Deserialize;
use serde_json::{Value, json};
use std::time::{Duration, SystemTime};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;
use tokio::process::Command;
use tokio::sync::Mutex;

/// How long credentials must still be valid, so that a request arrives in time.
const VALIDITY_MIN: Duration = Duration::from_secs(5);

/// The last plugin run and its credentials. The lock is held during a run, so that concurrent requests share one.
static CACHE: Mutex<Option<Run>> = Mutex::const_new(None);

struct Run {
    exec: Exec,
    cluster: Value,
    credentials: Credentials,
}

/// The fields are those of an `ExecCredential`'s status; certificate and key are PEM.
#[derive(Clone, Default, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Credentials {
    pub(super) token: Option<String>,
    pub(super) client_certificate_data: Option<String>,
    pub(super) client_key_data: Option<String>,
    pub(super) expiration_timestamp: Option<Value>,
}

impl Credentials {
    /// Whether the credentials last beyond `VALIDITY_MIN`. Without an expiry, they are valid until the API server
    /// refuses them.
    #[expect(clippy::disallowed_methods, reason = "the expiry is by the wall clock, and plugins are not simulated")]
    fn are_valid(&self) -> bool {
        let deadline = SystemTime::now() + VALIDITY_MIN;
        let is_later = |text: &str| OffsetDateTime::parse(text, &Rfc3339).is_ok_and(|expiry| expiry > deadline);
        self.expiration_timestamp.as_ref().is_none_or(|expiry| expiry.as_str().is_some_and(is_later))
    }
}

/// Runs the plugin, unless its last credentials are still valid.
pub(super) async fn credentials(exec: &Exec, cluster: &Cluster, ca: Option<&str>) -> Result<Credentials, Error> {
    let cluster = json!({
        "server": cluster.server, "certificate-authority-data": ca.map(|ca| STANDARD.encode(ca)),
        "tls-server-name": cluster.tls_server_name, "insecure-skip-tls-verify": cluster.insecure_skip_tls_verify,
        "proxy-url": cluster.proxy_url, "config": cluster.plugin_config(),
    });
    let mut cache = CACHE.lock().await;
    match &*cache {
        Some(last) if last.exec == *exec && last.cluster == cluster && last.credentials.are_valid() => {
            Ok(last.credentials.clone())
        }
        _ => {
            let credentials = run(exec, &cluster).await?;
            *cache = Some(Run { exec: exec.clone(), cluster, credentials: credentials.clone() });
            Ok(credentials)
        }
    }
}

/// Makes the next request run its plugin.
pub(super) async fn forget() {
    *CACHE.lock().await = None;
}

async fn run(exec: &Exec, cluster: &Value) -> Result<Credentials, Error> {
    #[derive(Deserialize)]
    struct ExecCredential {
        status: Credentials,
    }

    if exec.interactive_mode == "Always" {
        warn_ignored("interactiveMode: Always", "if the plugin fails without a terminal, use other credentials");
    }

    let mut input = json!({"apiVersion": exec.api_version, "kind": "ExecCredential", "spec": {"interactive": false}});
    if exec.provide_cluster_info == Some(true) {
        input["spec"]["cluster"] = cluster.clone();
    }
    let mut command = Command::new(&exec.command);
    command.args(exec.args.iter().flatten()).env("KUBERNETES_EXEC_INFO", input.to_string());
    command.envs(exec.env.iter().flatten().map(|variable| (&variable.name, &variable.value)));

    match serde_json::from_slice(&system::output(&mut command).await?) {
        Ok(ExecCredential { status }) => Ok(status),
        Err(_) => {
            let program = exec.command.display().to_string();
            Err(Error::Program { program, cause: "did not print an ExecCredential".to_owned() })
        }
    }
}
