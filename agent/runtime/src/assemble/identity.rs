//! The first stage of the start: which node this is, and the secrets that it has persisted.

use super::StartError;
use crate::os::clock;
use crate::storage::datadir::{self, DataDir};
use crate::storage::keyring;
use crate::storage::tokens::TokenFile;
use lictor_config::Resolved;
use lictor_gossip::Key;
use uuid::Uuid;

pub(super) struct NodeIdentity {
    pub(super) node_id: Uuid,
    /// Higher at each start, so that gossip about this run overrides that about earlier ones.
    pub(super) generation: u64,
    /// The data directory, locked. `None` under `-dev`.
    pub(super) data_dir: Option<DataDir>,
    /// The gossip keys, the primary one first.
    pub(super) gossip_keys: Vec<Key>,
    /// The former value of `encrypt`, if the operator has changed it since the last start.
    pub(super) replaced_key: Option<Key>,
    /// The agent's own tokens that were set over the API, if they are persisted.
    pub(super) tokens: Option<TokenFile>,
}

impl NodeIdentity {
    pub(super) fn load(config: &Resolved) -> Result<Self, StartError> {
        let data_dir = config.data_dir.as_ref().map(|path| DataDir::open(path, config.node_id)).transpose()?;
        let node_id = match data_dir.as_ref().map(|dir| dir.node_id).or(config.node_id) {
            Some(id) => id,
            None => datadir::random_uuid().map_err(StartError::Random)?,
        };
        let generation = data_dir.as_ref().map_or_else(clock::unix_ms, |dir| dir.starts);
        let replaced_key = keyring::replaced_key(config);
        let gossip_keys = keyring::load(config)?;
        let tokens = match &data_dir {
            Some(dir) if config.acl.enabled && config.acl.persist => Some(TokenFile::load(dir.path())?),
            _ => None,
        };
        Ok(Self { node_id, generation, data_dir, gossip_keys, replaced_key, tokens })
    }
}
