//! A client of Vault's PKI engine, which holds the root's key and signs intermediate CAs.

use super::identity::ROOT_NAME;
use super::{authority, pem};
use bytes::Bytes;
use futures_util::future::BoxFuture;
use lictor_base::cause::BoxError;
use lictor_base::sync::lock;
use lictor_catalog::Authority;
use lictor_catalog::mesh::or;
use lictor_catalog::model::Secret;
use lictor_config::signing::CaSettings;
use lictor_config::vault::{Credentials, VaultServer, VaultSettings};
use serde_json::{Value, json};
use std::collections::VecDeque;
use std::fmt::Debug;
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;
use uuid::Uuid;

/// Maximum number of cached logins. A change of the settings needs both the old login and the new one.
const LOGINS_MAX: usize = 4;

/// What the CA needs from the process.
pub trait CaEnvironment: Debug + Send + Sync {
    /// Sends a request, and returns its status and body. Limits time and size, and follows one redirect (of a standby).
    fn send<'a>(
        &'a self,
        server: &'a VaultServer,
        request: VaultRequest<'a>,
    ) -> BoxFuture<'a, Result<(u16, Bytes), BoxError>>;
    /// Reads a small text file.
    fn read_file(&self, path: &str) -> Result<String, BoxError>;
    /// Runs work that takes seconds, without delaying other tasks.
    fn compute(&self, work: &mut dyn FnMut());
}

/// One request to Vault's HTTP API. It may hold credentials, so it is not `Debug`.
pub struct VaultRequest<'a> {
    /// The path below `/v1/`.
    pub path: &'a str,
    pub namespace: &'a str,
    pub token: &'a str,
    /// The JSON body; `None` for a GET.
    pub body: Option<Value>,
}

/// Why an operation with Vault failed: incomplete settings, a failed request, or an unusable response.
#[derive(Debug, thiserror::Error)]
pub enum VaultError {
    #[error("must provide a Vault token or configure a Vault auth method")]
    NoCredentials,
    #[error("must provide a valid path to a root PKI backend")]
    NoPath,
    #[error("Vault at {address} cannot be reached: {cause}")]
    Transport { address: String, cause: BoxError },
    #[error("the credentials for Vault cannot be read: {0}")]
    File(BoxError),
    #[error("Vault responds to {path} with {status}: {reason}")]
    Status { path: String, status: u16, reason: String },
    #[error("Vault's response has no usable {0}: check Address and RootPKIPath")]
    Response(&'static str),
    #[error(
        "Vault now has another root at {0}: make the former one its default issuer again, or accept the new one with \
         `lictor connect ca set-config -force-without-cross-signing`"
    )]
    OtherRoot(String),
}

/// The client for Vault. It caches the tokens of its logins, and does its I/O through a `CaEnvironment`.
#[derive(Debug)]
pub struct Vault {
    pub(super) environment: Box<dyn CaEnvironment>,
    /// The tokens of the latest logins.
    logins: Mutex<VecDeque<Login>>,
}

#[derive(Debug)]
struct Login {
    server: VaultServer,
    credentials: Credentials,
    token: Secret,
}

impl Vault {
    pub fn new(environment: impl CaEnvironment + 'static) -> Self {
        Self { environment: Box::new(environment), logins: Mutex::default() }
    }

    fn logins(&self) -> MutexGuard<'_, VecDeque<Login>> {
        lock(&self.logins)
    }

    /// Opens a session: renews the Vault token if that is due, or logs in if there is no valid token.
    pub async fn session<'a>(&'a self, settings: &'a VaultSettings) -> Result<Session<'a>, VaultError> {
        let credentials = settings.credentials.as_ref().ok_or(VaultError::NoCredentials)?;
        if settings.root_path.is_empty() {
            return Err(VaultError::NoPath);
        }

        let session = |token| Session { vault: self, settings, token, token_life: None };
        let (mount, parameters, files) = match credentials {
            Credentials::Token(token) => return session(token.clone()).renewed().await,
            Credentials::Login { mount, parameters, files } => (mount, parameters, files),
        };

        let is_same = |login: &&Login| login.server == settings.server && login.credentials == *credentials;
        let cached = self.logins().iter().find(is_same).map(|login| login.token.clone());
        if let Some(token) = cached {
            match session(token).renewed().await {
                Err(VaultError::Status { status: 403, .. }) => {}
                result => return result,
            }
        }

        let mut body = json!(parameters);
        for (parameter, path) in files {
            let content = self.environment.read_file(path).map_err(VaultError::File)?;
            body[parameter] = content.trim_start_matches('\u{feff}').trim().into();
        }
        let response = session(Secret::default()).auth(&format!("{mount}/login"), Some(body)).await?;
        let token =
            Secret::from(response["auth"]["client_token"].as_str().ok_or(VaultError::Response("token"))?.to_owned());

        let login = Login { server: settings.server.clone(), credentials: credentials.clone(), token: token.clone() };
        self.logins().push_front(login);
        self.logins().truncate(LOGINS_MAX);
        session(token).renewed().await
    }
}

/// A client for Vault requests with a valid token.
pub struct Session<'a> {
    vault: &'a Vault,
    settings: &'a VaultSettings,
    token: Secret,
    /// The token's lifetime; `None` if it does not expire.
    pub token_life: Option<Duration>,
}

impl Session<'_> {
    /// Sends a request, and returns the response as JSON. A body that is not JSON becomes a string.
    async fn send(&self, namespace: &str, path: String, body: Option<Value>) -> Result<Value, VaultError> {
        let server = &self.settings.server;
        let request =
            VaultRequest { path: &path, namespace: or(namespace, &server.namespace), token: self.token.reveal(), body };
        let response = self.vault.environment.send(server, request).await;
        let (status, body) =
            response.map_err(|cause| VaultError::Transport { address: server.address.clone(), cause })?;
        let body: Value = serde_json::from_slice(&body).unwrap_or_else(|_| String::from_utf8_lossy(&body).into());
        if (200..300).contains(&status) {
            return Ok(body);
        }
        let words = body["errors"][0].as_str().unwrap_or("no reason is given").split_whitespace();
        Err(VaultError::Status { path, status, reason: format!("{:.300}", Vec::from_iter(words).join(" ")) })
    }

    async fn auth(&self, path: &str, body: Option<Value>) -> Result<Value, VaultError> {
        self.send("", format!("auth/{path}"), body).await
    }

    /// Sends a request in the root's namespace. The token may have expired since it was checked, so a denied request is
    /// repeated in a new session. That happens twice, since checking a token may spend its last use.
    async fn send_with_retry(&self, path: String, body: Option<Value>) -> Result<Value, VaultError> {
        let namespace = &self.settings.root_namespace;
        let mut result = self.send(namespace, path.clone(), body.clone()).await;
        for _ in 0..2 {
            if !matches!(result, Err(VaultError::Status { status: 403, .. })) {
                break;
            }
            let session = Box::pin(self.vault.session(self.settings)).await?;
            result = session.send(namespace, path.clone(), body.clone()).await;
        }
        result
    }

    async fn pki(&self, path: &str, body: Option<Value>) -> Result<Value, VaultError> {
        self.send_with_retry(format!("{}/{path}", self.settings.root_path), body).await
    }

    async fn renewed(self) -> Result<Self, VaultError> {
        let token = self.auth("token/lookup-self", None).await?["data"].clone();
        let [left, life] = ["ttl", "creation_ttl"].map(|key| token[key].as_u64().unwrap_or(0));
        if token["renewable"] == true && left < life - life / 3 {
            // Without an increment, Vault repeats the last one. A failure is ignored: the token is still valid, and its
            // expiry is reported elsewhere.
            let _ = self.auth("token/renew-self", Some(json!({"increment": life}))).await;
        }
        Ok(Self { token_life: (life > 0).then_some(Duration::from_secs(life)), ..self })
    }

    async fn stored_root(&self, trust_domain: Uuid) -> Result<Option<Authority>, VaultError> {
        match self.pki("ca/pem", None).await?.as_str() {
            Some("") => Ok(None),
            text => text
                .and_then(|text| authority::without_key(trust_domain, text))
                .map(Some)
                .ok_or(VaultError::Response("root")),
        }
    }

    /// Mounts the engine and generates a root, where these are missing.
    pub(super) async fn root(
        &self,
        trust_domain: Uuid,
        settings: &CaSettings,
        serial: u64,
    ) -> Result<Authority, VaultError> {
        let life = settings.signing.root_life.as_secs().to_string();
        match self.stored_root(trust_domain).await {
            Ok(Some(root)) => return Ok(root),
            Ok(None) => {}
            Err(VaultError::Status { status: 404, .. }) => {
                let mount = json!({"type": "pki", "config": {"max_lease_ttl": life, "default_lease_ttl": life}});
                self.send_with_retry(format!("sys/mounts/{}", self.settings.root_path), Some(mount)).await?;
            }
            Err(error) => return Err(error),
        }

        let (kind, bits) = settings.key_kind.unwrap_or(("ec", 256));
        let mut request = subject(trust_domain, &format!("Vault root {serial}"));
        request["key_type"] = kind.into();
        request["key_bits"] = bits.into();
        request["ttl"] = life.into();
        self.pki("root/generate/internal", Some(request)).await?;

        self.stored_root(trust_domain).await?.ok_or(VaultError::Response("root"))
    }

    /// Fails unless Vault still signs with this root.
    pub async fn confirm(&self, root: &Authority) -> Result<(), VaultError> {
        let is_same = self.stored_root(root.trust_domain).await?.is_some_and(|stored| stored.id == root.id);
        if is_same { Ok(()) } else { Err(VaultError::OtherRoot(self.settings.root_path.clone())) }
    }

    /// Has Vault sign an intermediate CA. Only the public key of the signing request `request` is used.
    pub async fn sign_intermediate(
        &self,
        root: &Authority,
        datacenter: &str,
        request: &str,
    ) -> Result<Authority, VaultError> {
        let mut body = subject(root.trust_domain, &format!("datacenter {datacenter}"));
        body["csr"] = request.into();
        body["ttl"] = root.signing.intermediate_life.as_secs().into();
        body["max_path_length"] = 0.into();
        self.sign(root, "root/sign-intermediate", body).await
    }

    pub(super) async fn cross_sign(&self, root: &Authority, next: &Authority) -> Result<Bytes, VaultError> {
        let body = json!({"certificate": pem::certificate(&next.certificate)});
        Ok(self.sign(root, "root/sign-self-issued", body).await?.certificate)
    }

    async fn sign(&self, root: &Authority, path: &str, body: Value) -> Result<Authority, VaultError> {
        self.confirm(root).await?;
        let response = self.pki(path, Some(body)).await?;
        let signed =
            response["data"]["certificate"].as_str().and_then(|text| authority::without_key(root.trust_domain, text));
        signed.ok_or(VaultError::Response("certificate"))
    }
}

/// The Vault parameters for a CA's subject and URI, which match those of the built-in provider.
fn subject(trust_domain: Uuid, unit: &str) -> Value {
    json!({
        "common_name": format!("{ROOT_NAME}{trust_domain}"), "exclude_cn_from_sans": true, "ou": unit,
        "uri_sans": format!("spiffe://{}", authority::trust_domain(trust_domain)),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt as _;
    use std::sync::Arc;

    #[derive(Debug, Default)]
    struct MockState {
        logins: u32,
        valid_token: Option<String>,
        /// Of each token, as `token_num_uses`; 0 is no limit.
        uses_max: u32,
        uses: u32,
    }

    impl CaEnvironment for Arc<Mutex<MockState>> {
        fn send<'a>(
            &'a self,
            _: &'a VaultServer,
            request: VaultRequest<'a>,
        ) -> BoxFuture<'a, Result<(u16, Bytes), BoxError>> {
            let mut state = self.lock().unwrap();
            let status = match request.path {
                "auth/approle/login" => {
                    state.logins += 1;
                    state.uses = 0;
                    state.valid_token = Some(state.logins.to_string());
                    200
                }
                "auth/token/lookup-self" | "pki/allowed" if state.valid_token.as_deref() == Some(request.token) => {
                    state.uses += 1;
                    if state.uses == state.uses_max {
                        state.valid_token = None;
                    }
                    200
                }
                _ => 403,
            };
            let body = json!({"auth": {"client_token": state.valid_token}});
            Box::pin(std::future::ready(Ok((status, body.to_string().into()))))
        }

        fn read_file(&self, path: &str) -> Result<String, BoxError> {
            Err(format!("{path} does not exist").into())
        }

        fn compute(&self, work: &mut dyn FnMut()) {
            work();
        }
    }

    #[test]
    fn a_session_logs_in_again_only_after_its_token_has_expired() {
        let settings = json!({
            "server": {
                "address": "", "namespace": "", "ca_file": "", "ca_path": "", "cert_file": "", "key_file": "",
                "server_name": "", "skip_verify": false,
            },
            "credentials": {"Login": {"mount": "approle", "parameters": {}, "files": {}}},
            "root_path": "pki", "root_namespace": "",
        });
        let settings: VaultSettings = serde_json::from_value(settings).unwrap();
        let state = Arc::new(Mutex::new(MockState::default()));
        let vault = Vault::new(Arc::clone(&state));
        let session = vault.session(&settings).now_or_never().unwrap().unwrap();
        let request = |path: &str| session.pki(path, None).now_or_never().unwrap();

        assert!(matches!(request("denied"), Err(VaultError::Status { status: 403, path, .. }) if path == "pki/denied"));
        assert_eq!(state.lock().unwrap().logins, 1);

        state.lock().unwrap().valid_token = None;
        for _ in 0..2 {
            request("allowed").unwrap();
            assert_eq!(state.lock().unwrap().logins, 2);
        }

        for uses_max in 2..6 {
            state.lock().unwrap().valid_token = None;
            state.lock().unwrap().uses_max = uses_max;
            for _ in 0..10 {
                request("allowed").unwrap();
            }
        }
    }
}
