//! An invitation as `secure join-token` prints it, and the configuration that a client agent makes of it.

use super::files::{self, CA, CONFIG, PRIVATE, PUBLIC};
use super::folder::Cluster;
use crate::cli::verb::CommandError;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use lictor_base::cause::cause;
use lictor_config::LogLevel;
use lictor_config::encoding::read_text;
use lictor_runtime::console;
use lictor_runtime::os::{INVITATION_FILE_VARIABLE, INVITATION_VARIABLE};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::path::{Path, PathBuf};

/// What precedes the invitation in the output of `secure join-token`.
const COMMAND: &str = "lictor secure join -invitation=";
/// The subdirectory of an agent's data directory that holds the configuration made from its invitation.
const ACCEPTED_DIR: &str = "invitation";

/// What a new agent needs to join. It is encoded as one command-line argument.
#[derive(Serialize, Deserialize)]
pub(crate) struct Invitation {
    /// The name of the invited node; `None` for an invitation for a group of nodes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) node: Option<String>,
    pub(super) token: String,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) no_gossip: bool,
    pub(super) cluster: Cluster,
}

impl Invitation {
    pub(crate) fn command(&self) -> String {
        format!("{COMMAND}{}", URL_SAFE_NO_PAD.encode(files::json(self)))
    }

    /// Decodes an invitation, or the whole [`Self::command`] that `secure join-token` prints. Ignores quotes and line
    /// breaks, which env files, YAML and mail may add. `source` names the text in an error.
    pub(crate) fn decode(text: &str, source: &str) -> Result<Self, CommandError> {
        let encoded = text.rsplit('=').next().unwrap_or_default();
        let encoded = encoded.replace(|c: char| c.is_whitespace() || matches!(c, '"' | '\'' | '\\'), "");
        let read = URL_SAFE_NO_PAD.decode(encoded).ok().and_then(|text| serde_json::from_slice(&text).ok());
        read.ok_or_else(|| {
            CommandError::Usage(format!("{source} is incomplete: copy the whole line of secure join-token"))
        })
    }

    /// The name and value of the environment variable that supplies an invitation, if one is set.
    pub(crate) fn variable(env: impl Fn(&str) -> Option<String>) -> Option<(&'static str, String)> {
        let read = |name| Some((name, env(name).filter(|value| !value.trim().is_empty())?));
        [INVITATION_VARIABLE, INVITATION_FILE_VARIABLE].into_iter().find_map(read)
    }

    /// The invitation of the flag `-invitation`, or else of the environment.
    pub(crate) fn read(
        flag: Option<String>,
        env: impl Fn(&str) -> Option<String>,
    ) -> Result<Option<Self>, CommandError> {
        match flag.map(|text| ("-invitation", text)).or_else(|| Self::variable(env)) {
            Some((INVITATION_FILE_VARIABLE, path)) => {
                let text = read_text(Path::new(&path)).map_err(|error| {
                    // The message omits the path, since it may be the secret invitation, given by mistake.
                    let cause = cause(&error);
                    CommandError::Refused(format!(
                        "the file that {INVITATION_FILE_VARIABLE} names cannot be read: {cause}"
                    ))
                })?;
                Self::decode(&text, &path).map(Some)
            }
            Some((source, text)) => Self::decode(&text, source).map(Some),
            None => Ok(None),
        }
    }

    pub(crate) const fn is_for_group(&self) -> bool {
        self.node.is_none()
    }

    /// The configuration with which a client agent enrols by this invitation. `dir` holds the agent's files.
    pub(super) fn settings(&self, dir: &Path) -> Value {
        let Self { node, token, no_gossip, cluster } = self;
        let mut settings = json!({
            "datacenter": cluster.datacenter, "domain": cluster.domain,
            "tls": {"defaults": {"ca_file": dir.join(CA).display().to_string()}, "internal_rpc": {"verify_server_hostname": true}},
            "auto_config": {"enabled": true, "intro_token": token, "server_addresses": cluster.servers},
        });
        if let Some(node) = node {
            settings["node_name"] = node.as_str().into();
        }
        if *no_gossip {
            settings["disable_gossip"] = true.into();
        }
        settings
    }

    /// Writes the agent's configuration into its data directory, and returns where it is.
    pub(crate) fn accept(&self, data_dir: &Path) -> Result<PathBuf, CommandError> {
        let dir = std::path::absolute(data_dir.join(ACCEPTED_DIR)).map_err(files::cannot("find", data_dir))?;
        self.write(&dir, data_dir)?;
        Ok(dir)
    }

    /// Falls back to the directory of an earlier [`Self::accept`] after [`Self::read`] has failed with `error`, since a
    /// secret's file is often removed after its first use.
    pub(crate) fn last_accepted(data_dir: Option<&Path>, error: CommandError) -> Result<PathBuf, CommandError> {
        match (data_dir.map(|dir| dir.join(ACCEPTED_DIR)), error) {
            (Some(dir), CommandError::Refused(reason)) if dir.join(CONFIG).exists() => {
                console::write(LogLevel::Warn, &format!("==> Warning: the agent keeps its last invitation: {reason}"));
                Ok(dir)
            }
            (_, error) => Err(error),
        }
    }

    /// Writes the agent's configuration into a directory, whose path must be absolute.
    pub(super) fn write(&self, dir: &Path, data_dir: &Path) -> Result<(), CommandError> {
        let mut settings = self.settings(dir);
        settings["data_dir"] = data_dir.display().to_string().into();
        files::make_dir(dir)?;
        files::write(dir, CA, PUBLIC, &self.cluster.authority)?;
        files::write(dir, CONFIG, PRIVATE, &files::json(&settings))
    }
}
