//! Turns new settings of the CA into a command, whichever provider holds the old root and the new one.

use super::authority::FIRST_SERIAL;
use super::intermediate;
use super::rotation::{self, RootError};
use super::vault::{Session, Vault, VaultError};
use bytes::Bytes;
use lictor_catalog::command::{CaUpdate, MeshCommand, Successor};
use lictor_catalog::model::Rotation;
use lictor_catalog::replication::Intermediate;
use lictor_catalog::{Authority, Store};
use lictor_config::signing::{CaSettings, PROVIDER_KEY, VAULT};
use lictor_config::vault::VaultSettings;
use serde_json::{Value, json};
use std::sync::Arc;
use uuid::Uuid;

/// Why the CA could not be configured or renewed, with the built-in provider or with Vault.
#[derive(Debug, thiserror::Error)]
pub enum ProviderError {
    #[error(transparent)]
    Root(#[from] RootError),
    #[error(transparent)]
    Vault(#[from] VaultError),
    #[error("this datacenter has no usable credentials for Vault: give them with `lictor connect ca set-config`")]
    NotStored,
    #[error(
        "the root or the intermediate CA from Vault is not valid at this server's date: check both clocks, and the root's expiry"
    )]
    Date,
    #[error(
        "the active root has not signed the new one ({0}); if its credentials are refused, first set new ones with the present \
         RootPKIPath; to accept that proxies refuse each other until they have the new root, \
         use -force-without-cross-signing, or ForceWithoutCrossSigning in the API"
    )]
    CrossSigning(Box<Self>),
    #[error(
        "Vault cross-signs only self-signed roots, and the new one is an intermediate of another CA; to accept that proxies \
         refuse each other until they have it, use -force-without-cross-signing, or ForceWithoutCrossSigning in the API"
    )]
    NotSelfIssued,
}

/// Whether Vault holds the key of the active root. This also works in secondary datacenters.
pub fn is_vault(rotation: &Rotation) -> bool {
    serde_json::from_str::<Value>(&rotation.config).is_ok_and(|config| config[PROVIDER_KEY] == VAULT)
}

pub fn uses_vault(store: &Store) -> bool {
    store.rotation().is_some_and(|rotation| is_vault(rotation))
}

pub fn stored(store: &Store) -> Result<VaultSettings, ProviderError> {
    store.ca_provider().and_then(|text| serde_json::from_str(text.reveal()).ok()).ok_or(ProviderError::NotStored)
}

/// Whether the intermediate `signer` must be renewed: after half its lifetime, unless it lasts as long as its root.
pub fn is_due(root: &Authority, signer: &Authority, unix_ms: u64) -> bool {
    let due = if signer.not_after < root.not_after { signer.not_before.midpoint(signer.not_after) } else { u64::MAX };
    !(signer.not_before..due).contains(&(unix_ms / 1000))
}

/// The CA of a primary datacenter at one moment.
pub struct Ca<'a> {
    pub vault: &'a Vault,
    pub store: &'a Store,
    pub datacenter: &'a str,
    /// The trust domain to use if there is no root yet.
    pub trust_domain: Uuid,
    pub is_federated: bool,
    pub certifies_agents: bool,
    pub unix_ms: u64,
}

impl Ca<'_> {
    pub async fn configure(&self, settings: &CaSettings, forced: bool) -> Result<MeshCommand, ProviderError> {
        let Some(mut provider) = settings.vault.clone() else { return self.built_in(settings, forced).await };

        // Stored credentials never go to another server.
        if let Some(stored) = stored(self.store).ok().filter(|stored| stored.server == provider.server) {
            provider.credentials = provider.credentials.or(stored.credentials);
        }
        let session = self.vault.session(&provider).await?;

        let active = self.store.authority();
        let (trust_domain, serial) = active
            .map_or((self.trust_domain, FIRST_SERIAL), |active| (active.trust_domain, rotation::next_serial(active)));
        let root = session.root(trust_domain, settings, serial).await?;
        let root = Authority { serial, signing: settings.signing.clone(), ..root };
        rotation::allows_intermediates(&root)?;

        let intermediate = self.intermediate(&session, &root).await?;
        // Verify only a new root. The active one may work only with Envoy, which must not block new credentials.
        if active.is_none_or(|active| active.id != root.id) {
            rotation::verify_trial_leaf(&root, &intermediate.authority, self.unix_ms / 1000)?;
            if self.certifies_agents {
                rotation::verify_trial_agent(&root, &intermediate.authority, self.unix_ms / 1000)?;
            }
        }

        // Signing a new intermediate has tested the credentials. Prefer the current one if it is still suitable:
        // storing another evicts an old one that may still be in use.
        let present = self.store.intermediates().last().filter(|Intermediate { root: id, authority }| {
            *id == root.id
                && authority.signing.intermediate_life == root.signing.intermediate_life
                && !is_due(&root, authority, self.unix_ms)
        });
        let intermediate = present.cloned().unwrap_or(intermediate);

        let successor = match active {
            Some(active) if active.id == root.id && active.key.is_empty() => None,
            Some(active) => {
                Some(rotation::succession(active, root, settings, forced || uses_vault(self.store), self.unix_ms)?)
            }
            None => Some(Successor {
                predecessor: Bytes::new(),
                root,
                cross_signed: Bytes::new(),
                trust_predecessor_until_ms: 0,
            }),
        };

        let update =
            CaUpdate { signing: settings.signing.clone(), config: settings.written.clone(), forced, successor };
        Ok(self.delegation(self.cross_signed(update, true).await?, &provider, intermediate))
    }

    async fn built_in(&self, settings: &CaSettings, forced: bool) -> Result<MeshCommand, ProviderError> {
        let mut result = Err(RootError::Missing);
        if let Some(active) = self.store.authority() {
            let is_unsigned = forced || uses_vault(self.store);
            self.vault
                .environment
                .compute(&mut || result = rotation::update(active, settings, is_unsigned, self.unix_ms));
        }

        let update = CaUpdate { forced, ..result? };
        if self.certifies_agents
            && let Some(Successor { root, .. }) = &update.successor
        {
            rotation::verify_trial_agent(root, root, self.unix_ms / 1000)?;
        }
        Ok(MeshCommand::ConfigureCa(Box::new(self.cross_signed(update, false).await?)))
    }

    /// Has Vault cross-sign the new root if it holds the active one, and checks the roots' path length limits.
    async fn cross_signed(&self, mut update: CaUpdate, has_intermediate: bool) -> Result<CaUpdate, ProviderError> {
        let Some(active) = self.store.authority() else { return Ok(update) };
        let Some(successor) = &mut update.successor else { return Ok(update) };
        if uses_vault(self.store) && !update.forced {
            if !rotation::is_self_issued(&successor.root) {
                return Err(ProviderError::NotSelfIssued);
            }
            let signed = async {
                Ok(self.vault.session(&stored(self.store)?).await?.cross_sign(active, &successor.root).await?)
            };
            successor.cross_signed = signed.await.map_err(|error| ProviderError::CrossSigning(Box::new(error)))?;
        }
        if self.is_federated || has_intermediate {
            rotation::check_path_lengths(active, &update)?;
        }
        Ok(update)
    }

    /// Replaces only the intermediate.
    pub async fn renew(&self, session: &Session<'_>) -> Result<MeshCommand, ProviderError> {
        let (root, rotation) = self.store.authority().zip(self.store.rotation()).ok_or(RootError::Missing)?;
        let update = CaUpdate {
            signing: root.signing.clone(),
            config: rotation.config.clone(),
            forced: rotation.forced,
            successor: None,
        };
        Ok(self.delegation(update, &stored(self.store)?, self.intermediate(session, root).await?))
    }

    async fn intermediate(&self, session: &Session<'_>, root: &Authority) -> Result<Intermediate, ProviderError> {
        let key = intermediate::generate().map_err(RootError::from)?;
        let signed = session.sign_intermediate(root, self.datacenter, &key.request().map_err(RootError::from)?).await?;
        let authority = Arc::new(Authority { key: key.private, ..signed });
        super::authority::issuer(&authority).or(Err(VaultError::Response("certificate")))?;
        let is_valid = root.is_valid_at(self.unix_ms) && authority.is_valid_at(self.unix_ms);
        if is_valid { Ok(Intermediate { root: root.id.clone(), authority }) } else { Err(ProviderError::Date) }
    }

    fn delegation(&self, update: CaUpdate, provider: &VaultSettings, intermediate: Intermediate) -> MeshCommand {
        let cas = self.store.authority().map(|root| root.modify_index);
        MeshCommand::DelegateCa {
            update: Box::new(update),
            provider: json!(provider).to_string().into(),
            intermediate,
            cas,
        }
    }
}
