//! The agent's own tokens, as they were set over the API. They are persisted in the data directory if
//! `acl.enable_token_persistence` is set, and take precedence over those of the configuration.
//!
//! The file is Consul's: `{"default": "…", "agent": "…"}`.

use super::deferred;
use lictor_catalog::model::Secret;
use lictor_config::{AgentToken, AgentTokens};
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

/// The file with the tokens, keyed by their names in the API.
const FILE: &str = "acl-tokens.json";

const REMEDY: &str = "mend it, or remove it and set the tokens again: set-agent-token";

/// Why the file of tokens cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum TokenFileError {
    #[error("{}: {cause}; {REMEDY}", path.display())]
    Read { path: PathBuf, cause: io::Error },
    /// Invalid JSON. Only the line number is kept, since the parser's error may quote a token.
    #[error("{}: line {line} is no list of tokens in JSON; {REMEDY}", path.display())]
    Syntax { path: PathBuf, line: usize },
    #[error("the token counts, but not after a restart: {} cannot be written: {cause}", path.display())]
    Write { path: PathBuf, cause: io::Error },
}

/// The file of tokens, and its content.
#[derive(Debug)]
pub struct TokenFile {
    path: PathBuf,
    tokens: BTreeMap<String, String>,
}

impl TokenFile {
    /// Reads the tokens in this data directory.
    pub fn load(data_dir: &Path) -> Result<Self, TokenFileError> {
        let path = data_dir.join(FILE);
        let mut tokens: BTreeMap<String, String> = match std::fs::read(&path) {
            Ok(text) => serde_json::from_slice(&text)
                .map_err(|error| TokenFileError::Syntax { path: path.clone(), line: error.line() })?,
            Err(error) if error.kind() == io::ErrorKind::NotFound => BTreeMap::new(),
            Err(cause) => return Err(TokenFileError::Read { path, cause }),
        };
        // Up to Consul 1.10, the recovery token was called `agent_master`.
        if let Some(recovery) = tokens.remove("agent_master") {
            tokens.entry("agent_recovery".to_owned()).or_insert(recovery);
        }
        Ok(Self { path, tokens })
    }

    /// Puts the persisted tokens in place of those of the configuration.
    pub fn apply(&self, tokens: &mut AgentTokens) {
        for (which, name) in AgentToken::ALL {
            if let Some(stored) = self.tokens.get(name) {
                let configured = std::mem::replace(which.of(tokens), Secret::from(stored.clone()));
                if !configured.reveal().is_empty() && configured != *which.of(tokens) {
                    tracing::warn!(
                        "acl.tokens.{name} has no effect, because {} has another token: change that one with \
                         `lictor acl set-agent-token`",
                        self.path.display()
                    );
                }
            }
        }
    }

    /// Persists a token. An empty secret removes it.
    pub(crate) fn store(&mut self, which: AgentToken, secret: &Secret) -> Result<(), TokenFileError> {
        let Some((_, name)) = AgentToken::ALL.into_iter().find(|(token, _)| *token == which) else { return Ok(()) };
        if secret.reveal().is_empty() {
            self.tokens.remove(name);
        } else {
            self.tokens.insert(name.to_owned(), secret.reveal().to_owned());
        }
        let write = || deferred::replace(&self.path, &serde_json::to_vec(&self.tokens)?);
        write().map_err(|cause| TokenFileError::Write { path: self.path.clone(), cause })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt as _;

    #[test]
    fn tokens_outlive_the_process_for_its_user_alone() {
        let scratch = tempfile::tempdir().unwrap();
        let dir = scratch.path();
        let secret = |text: &str| Secret::from(text.to_owned());
        let mut stored = TokenFile::load(dir).expect("none yet");
        stored.store(AgentToken::Default, &secret("a")).expect("written");
        stored.store(AgentToken::Dns, &secret("b")).expect("written");
        stored.store(AgentToken::Dns, &secret("")).expect("written");
        let path = dir.join(FILE);
        assert_eq!(std::fs::read_to_string(&path).expect("there"), r#"{"default":"a"}"#);
        assert_eq!(std::fs::metadata(&path).expect("there").permissions().mode() & 0o777, 0o600);
        let mut tokens = AgentTokens { default: secret("old"), agent: secret("own"), ..AgentTokens::default() };
        TokenFile::load(dir).expect("readable").apply(&mut tokens);
        assert_eq!((tokens.default.reveal(), tokens.agent.reveal()), ("a", "own"));
        std::fs::write(&path, "{\"default\": \"tell-nobody\" \"agent\"}").expect("written");
        let refused = TokenFile::load(dir).map(drop).expect_err("damaged").to_string();
        assert!(refused.contains("acl-tokens.json: line 1 ") && !refused.contains("tell-nobody"), "{refused}");
    }
}
