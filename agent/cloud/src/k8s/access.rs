//! Finds the API server and the credentials for it: in a kubeconfig file, or else in this pod.

use super::kubeconfig::{Exec, Kubeconfig, User};
use crate::Error;
use crate::client::Settings;
use crate::system::{self, variable};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::Deserialize;
use serde_json::json;
use std::path::{Path, PathBuf};
use tokio::process::Command;

/// Where the kubelet mounts a pod's service account.
const SERVICE_ACCOUNT: &str = "/var/run/secrets/kubernetes.io/serviceaccount";

pub(super) struct ClusterAccess {
    pub(super) server: String,
    pub(super) settings: Settings,
    pub(super) token: Option<String>,
}

pub(super) async fn find(kubeconfig: Option<&str>) -> Result<ClusterAccess, Error> {
    let mut paths: Vec<PathBuf> = match (kubeconfig, variable("KUBECONFIG")) {
        (Some(path), _) => vec![path.into()],
        (None, Some(paths)) => std::env::split_paths(&paths).collect(),
        (None, None) => system::in_home(".kube/config").into_iter().collect(),
    };
    let absent = paths.first().map(|path| format!("{} does not exist", path.display()));
    paths.retain(|path| path.exists());
    if !paths.is_empty() {
        return configured(&Kubeconfig::load(&paths).await?).await;
    }
    let Some((host, port)) = variable("KUBERNETES_SERVICE_HOST").zip(variable("KUBERNETES_SERVICE_PORT")) else {
        let remedy = "name a kubeconfig file, or run this in a pod";
        return Err(Error::Missing { what: "Kubernetes cluster", cause: absent, remedy });
    };
    let directory = Path::new(SERVICE_ACCOUNT);
    Ok(ClusterAccess {
        server: if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") },
        settings: Settings { ca: Some(system::read(&directory.join("ca.crt")).await?), ..Settings::default() },
        token: Some(read_token(&directory.join("token")).await?),
    })
}

async fn configured(kubeconfig: &Kubeconfig) -> Result<ClusterAccess, Error> {
    let (cluster, user) = kubeconfig.current()?;
    let ca = pem(cluster.certificate_authority_data.as_deref(), cluster.certificate_authority.as_deref()).await?;
    let credentials = match user {
        Some(user) => credentials(user, &cluster.server, ca.as_deref()).await?,
        None => Credentials::default(),
    };
    let identity = credentials.client_certificate_data.zip(credentials.client_key_data);
    let identity = identity.map(|(certificate, key)| format!("{certificate}\n{key}").into_bytes());
    let ca = ca.map(String::into_bytes);
    let settings =
        Settings { ca, identity, insecure: cluster.insecure_skip_tls_verify == Some(true), ..Settings::default() };
    Ok(ClusterAccess {
        server: cluster.server.clone(),
        settings,
        token: credentials.token.filter(|token| !token.is_empty()),
    })
}

/// The fields are those of an `ExecCredential`'s status; certificate and key are PEM.
#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Credentials {
    token: Option<String>,
    client_certificate_data: Option<String>,
    client_key_data: Option<String>,
}

async fn credentials(user: &User, server: &str, ca: Option<&str>) -> Result<Credentials, Error> {
    if let Some(exec) = &user.exec {
        return run(exec, server, ca).await;
    }
    let token = match &user.token_file {
        Some(path) => Some(read_token(path).await?),
        None => user.token.clone(),
    };
    Ok(Credentials {
        token,
        client_certificate_data: pem(user.client_certificate_data.as_deref(), user.client_certificate.as_deref())
            .await?,
        client_key_data: pem(user.client_key_data.as_deref(), user.client_key.as_deref()).await?,
    })
}

/// Runs a credential plugin, such as `aws eks get-token`.
async fn run(exec: &Exec, server: &str, ca: Option<&str>) -> Result<Credentials, Error> {
    #[derive(Deserialize)]
    struct ExecCredential {
        status: Credentials,
    }
    let mut input = json!({"apiVersion": exec.api_version, "kind": "ExecCredential", "spec": {"interactive": false}});
    if exec.provide_cluster_info == Some(true) {
        input["spec"]["cluster"] =
            json!({"server": server, "certificate-authority-data": ca.map(|ca| STANDARD.encode(ca))});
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

/// PEM that is given in base64, or else as a file.
async fn pem(data: Option<&str>, path: Option<&Path>) -> Result<Option<String>, Error> {
    let bytes = match (data.filter(|data| !data.is_empty()), path) {
        (Some(data), _) => {
            let data: String = data.split_whitespace().collect();
            STANDARD.decode(data).or(Err(Error::Kubeconfig("has a certificate or key that is not base64")))?
        }
        (None, Some(path)) => system::read(path).await?,
        (None, None) => return Ok(None),
    };
    Ok(Some(String::from_utf8_lossy(&bytes).into_owned()))
}

async fn read_token(path: &Path) -> Result<String, Error> {
    Ok(String::from_utf8_lossy(&system::read(path).await?).trim().to_owned())
}
