//! Finds the API server and the credentials for it: in a kubeconfig file, or else in this pod.

use super::kubeconfig::{Cluster, Kubeconfig, User, given, warn_ignored};
use super::plugin::{self, Credentials};
use super::proxy;
use crate::Error;
use crate::api::{self, Api};
use crate::client::{Client, ClientError, Settings};
use crate::system::{self, variable};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use http::{HeaderValue, Request};
use reqwest::Url;
use rustls::pki_types::DnsName;
use std::path::{Path, PathBuf};

/// Where the kubelet mounts a pod's service account.
const SERVICE_ACCOUNT: &str = "/var/run/secrets/kubernetes.io/serviceaccount";

pub(super) struct ClusterAccess {
    pub(super) server: String,
    /// The name in the server's certificate, if it is not the server's own.
    tls_name: Option<String>,
    proxy: Option<Url>,
    settings: Settings,
    headers: Vec<(&'static str, String)>,
}

/// A client with the credentials that were valid at its creation.
pub(super) struct Connection {
    pub(super) client: Client,
    base: String,
    headers: Vec<(&'static str, String)>,
}

impl ClusterAccess {
    pub(super) async fn connect(self) -> Result<Connection, Error> {
        let Self { server, tls_name, proxy, mut settings, headers } = self;
        let mut url = api::url(&server, &[], &[])?;
        if let Some(proxy) = proxy {
            let client = proxy::client(proxy, &url, tls_name.as_deref(), &settings)?;
            return Ok(Connection { client, base: url.into(), headers });
        }
        if let Some(name) = tls_name {
            let host = url.host_str().zip(url.port_or_known_default()).ok_or(ClientError::Invalid)?;
            let addresses = tokio::net::lookup_host(format!("{}:{}", host.0, host.1)).await;
            let addresses = addresses.map_err(|error| ClientError::Connect(format!("{server}: {error}")))?;
            url.set_host(Some(&name)).or(Err(ClientError::Invalid))?;
            settings.resolved = Some((name, addresses.collect()));
        }
        Ok(Connection { client: Client::new(&settings)?, base: url.into(), headers })
    }
}

impl Connection {
    pub(super) fn request(&self, path: &[&str], query: &[(&str, Option<&str>)]) -> Result<Request<Bytes>, Error> {
        let mut request = api::get(&api::url(&self.base, path, query)?, None)?;
        for (name, value) in &self.headers {
            request
                .headers_mut()
                .append(*name, HeaderValue::from_bytes(value.as_bytes()).or(Err(ClientError::Invalid))?);
        }
        Ok(request)
    }

    /// The body of a successful response.
    pub(super) async fn get(&self, api: Api, path: &[&str], query: &[(&str, Option<&str>)]) -> Result<Bytes, Error> {
        let result = api.send(&self.client, self.request(path, query)?).await;
        if matches!(&result, Err(error @ Error::Denied { .. }) if !error.is_forbidden()) {
            plugin::forget().await;
        }
        result
    }
}

pub(super) async fn find(kubeconfig: Option<&str>) -> Result<ClusterAccess, Error> {
    // As in kubectl, a named file must exist: the pod's own cluster may be another one.
    if let Some(path) = kubeconfig.filter(|path| !path.is_empty()) {
        return configured(&Kubeconfig::load(&[path.into()]).await?).await;
    }

    let mut paths: Vec<PathBuf> = match variable("KUBECONFIG") {
        Some(paths) => std::env::split_paths(&paths).collect(),
        None => system::in_home(".kube/config").into_iter().collect(),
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
        tls_name: None,
        proxy: None,
        headers: vec![("authorization", format!("Bearer {}", read_token(&directory.join("token")).await?))],
    })
}

async fn configured(kubeconfig: &Kubeconfig) -> Result<ClusterAccess, Error> {
    let (cluster, user) = kubeconfig.current()?;
    let ca = pem(cluster.certificate_authority_data.as_deref(), cluster.certificate_authority.as_deref()).await?;
    let credentials = match user {
        Some(user) => credentials(user, cluster, ca.as_deref()).await?,
        None => Credentials::default(),
    };
    let identity = credentials.client_certificate_data.zip(credentials.client_key_data);
    let identity = identity.map(|(certificate, key)| format!("{certificate}\n{key}").into_bytes());
    let ca = ca.map(String::into_bytes);
    let settings =
        Settings { ca, identity, insecure: cluster.insecure_skip_tls_verify == Some(true), ..Settings::default() };
    Ok(ClusterAccess {
        server: cluster.server.clone(),
        tls_name: given(&cluster.tls_server_name).and_then(dns_name),
        proxy: given(&cluster.proxy_url).and_then(proxy::parse),
        settings,
        headers: user.map(|user| headers(user, given(&credentials.token))).unwrap_or_default(),
    })
}

fn dns_name(text: &str) -> Option<String> {
    let url = api::url(text, &[], &[]).ok();
    let name = url.as_ref().and_then(Url::domain).filter(|name| DnsName::try_from(*name).is_ok());
    if name.is_none() {
        warn_ignored("a tls-server-name that is no DNS name", "use a DNS name of the server's certificate");
    }
    name.map(str::to_owned)
}

fn headers(user: &User, token: Option<&str>) -> Vec<(&'static str, String)> {
    let basic = |name| format!("Basic {}", STANDARD.encode(format!("{name}:{}", given(&user.password).unwrap_or(""))));
    let authorization = token.map(|token| format!("Bearer {token}")).or_else(|| given(&user.username).map(basic));
    let mut headers = Vec::from_iter(authorization.map(|value| ("authorization", value)));
    // The API server refuses a UID or groups without a user.
    if let Some(name) = given(&user.r#as) {
        headers.push(("impersonate-user", name.to_owned()));
        headers.extend(given(&user.as_uid).map(|uid| ("impersonate-uid", uid.to_owned())));
        headers.extend(user.as_groups.iter().flatten().map(|group| ("impersonate-group", group.clone())));
    }
    headers
}

async fn credentials(user: &User, cluster: &Cluster, ca: Option<&str>) -> Result<Credentials, Error> {
    let own = own_credentials(user).await;
    let Some(exec) = &user.exec else { return own };
    match own {
        // As in kubectl, other credentials take precedence over a plugin.
        Ok(own)
            if [&own.token, &own.client_certificate_data, &user.username].into_iter().any(|it| given(it).is_some()) =>
        {
            return Ok(own);
        }
        Ok(_) => {}
        Err(error) => {
            warn_ignored("an unreadable credential beside its plugin", &format!("{error}; correct or remove it"))
        }
    }
    plugin::credentials(exec, cluster, ca).await
}

async fn own_credentials(user: &User) -> Result<Credentials, Error> {
    let token = match &user.token_file {
        Some(path) => Some(read_token(path).await?),
        None => user.token.clone(),
    };
    Ok(Credentials {
        token,
        client_certificate_data: pem(user.client_certificate_data.as_deref(), user.client_certificate.as_deref())
            .await?,
        client_key_data: pem(user.client_key_data.as_deref(), user.client_key.as_deref()).await?,
        expiration_timestamp: None,
    })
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
