//! The settings of Vault as the provider of the mesh's root, under Consul's names.

use crate::signing::CaConfigError;
use lictor_base::json::Object;
use lictor_catalog::model::Secret;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The keys of `Config` that only this provider has.
pub const KEYS: [&str; 14] = [
    "Address",
    "Token",
    "AuthMethod",
    "RootPKIPath",
    "RootPKINamespace",
    "IntermediatePKIPath",
    "IntermediatePKINamespace",
    "Namespace",
    "CAFile",
    "CAPath",
    "CertFile",
    "KeyFile",
    "TLSServerName",
    "TLSSkipVerify",
];
const ADDRESS: &str = "https://127.0.0.1:8200";
/// Login parameters that are read from files: the auth method, the parameter with the path, and the one that it fills.
const FILES: [(&str, &str, &str); 4] = [
    ("approle", "role_id_file_path", "role_id"),
    ("approle", "secret_id_file_path", "secret_id"),
    ("jwt", "path", "jwt"),
    ("kubernetes", "token_path", "jwt"),
];
const KUBERNETES_TOKEN: &str = "/var/run/secrets/kubernetes.io/serviceaccount/token";

/// The settings of the Vault CA provider. The catalog stores them as JSON, so fields must not be renamed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VaultSettings {
    pub server: VaultServer,
    /// The credentials; `None` in settings that were read back from the API, which hides them.
    pub credentials: Option<Credentials>,
    /// The mount path of the root's PKI engine; empty in a secondary datacenter's configuration.
    pub root_path: String,
    pub root_namespace: String,
}

/// The Vault server to which credentials are sent. An empty string is an absent setting.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VaultServer {
    pub address: String,
    pub namespace: String,
    pub ca_file: String,
    pub ca_path: String,
    pub cert_file: String,
    pub key_file: String,
    pub server_name: String,
    pub skip_verify: bool,
}

/// How a server authenticates to Vault: with a fixed token, or by logging in with an auth method.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Credentials {
    Token(Secret),
    /// A login with an auth method. `files` maps further parameters to the files that hold their values.
    Login {
        mount: String,
        parameters: BTreeMap<String, Secret>,
        files: BTreeMap<String, String>,
    },
}

/// Reads a Vault path for use in URLs, without leading and trailing slashes.
fn path(config: &Object<'_>, key: &str) -> Result<String, CaConfigError> {
    let path = config.string(key)?.trim_matches('/').to_owned();
    let is_plain = path.chars().all(|c| c.is_ascii_alphanumeric() || "-_./".contains(c)) && !path.contains("..");
    is_plain
        .then_some(path)
        .ok_or(CaConfigError::Vault("a path or namespace may have only letters, digits, - _ . and /"))
}

impl VaultSettings {
    pub(crate) fn read(config: &Object<'_>) -> Result<Self, CaConfigError> {
        let address = lictor_catalog::mesh::or(config.string("Address")?.trim_end_matches('/'), ADDRESS).to_owned();
        if !address
            .split_once("://")
            .is_some_and(|(scheme, rest)| matches!(scheme, "http" | "https") && !rest.contains(['@', '?', '#']))
        {
            return Err(CaConfigError::Vault("Address must be a URL like https://vault.example:8200"));
        }

        let server = VaultServer {
            address,
            namespace: path(config, "Namespace")?,
            ca_file: config.string("CAFile")?,
            ca_path: config.string("CAPath")?,
            cert_file: config.string("CertFile")?,
            key_file: config.string("KeyFile")?,
            server_name: config.string("TLSServerName")?,
            skip_verify: config.get("TLSSkipVerify").is_some_and(|value| value == true || value == "true"),
        };

        let credentials = match (config.string("Token")?.trim(), config.object("AuthMethod")?) {
            ("", method) => method.as_ref().map(Credentials::login).transpose()?,
            (token, None) => Some(Credentials::Token(token.to_owned().into())),
            _ => {
                return Err(CaConfigError::Vault(
                    "only one of Vault token or Vault auth method can be provided, but not both",
                ));
            }
        };

        Ok(Self {
            server,
            credentials,
            root_path: path(config, "RootPKIPath")?,
            root_namespace: path(config, "RootPKINamespace")?,
        })
    }

    /// Whether a login sends the content of a server's file.
    pub fn sends_files(&self) -> bool {
        matches!(&self.credentials, Some(Credentials::Login { files, .. }) if !files.is_empty())
    }
}

impl Credentials {
    fn login(method: &Object<'_>) -> Result<Self, CaConfigError> {
        let kind = method.string("Type")?;
        let given = method.object("Params")?;
        // Keep only strings: other values are settings for Vault Agent.
        let texts = given
            .iter()
            .flat_map(Object::iter)
            .filter_map(|(key, value)| Some((key.to_owned(), value.as_str()?.to_owned())));
        let mut given: BTreeMap<_, _> = texts.collect();

        if !FILES.iter().any(|(known, ..)| *known == kind) {
            return Err(CaConfigError::Vault("the Type of AuthMethod must be approle, jwt or kubernetes"));
        }

        given.retain(|_, value| !value.is_empty());
        if kind == "kubernetes" {
            given.entry("token_path".to_owned()).or_insert_with(|| KUBERNETES_TOKEN.to_owned());
        }
        let files = FILES.iter().filter(|(known, ..)| *known == kind).filter_map(|(_, key, parameter)| {
            let file = given.remove(*key)?;
            if given.contains_key(*parameter) { None } else { Some(((*parameter).to_owned(), file)) }
        });
        let files = files.collect();

        let mount = lictor_catalog::mesh::or(&path(method, "MountPath")?, &kind).to_owned();
        Ok(Self::Login {
            mount,
            files,
            parameters: given.into_iter().map(|(key, value)| (key, value.into())).collect(),
        })
    }
}
