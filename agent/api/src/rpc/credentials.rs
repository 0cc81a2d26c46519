//! The messages by which an agent authenticates at the server port, and gets new gossip keys without using gossip.
//!
//! The first request of a connection has an empty [`HEADER`]. A server that wants more than the certificate responds with
//! status 401 and a challenge, and the agent repeats the request with its [`Credentials`] in that header.

use super::request::Request;
use super::{decode, encode};
use crate::acl::digest;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use lictor_catalog::model::{Secret, Token};
use lictor_catalog::store::Acl;
use lictor_core::server::tags::ServerTags;
use lictor_gossip::{Key, KeyProof, Member, SealedKeys};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;
use uuid::Uuid;

pub const HEADER: &str = "x-lictor-credentials";
/// How long a server holds a [`KeysRequest`] while its keys do not change.
pub const KEYS_WAIT: Duration = Duration::from_secs(300);

/// The response to a challenge.
#[derive(Debug, Serialize, Deserialize)]
pub struct Credentials {
    /// A proof for each of the agent's gossip keys, since a rotation may be under way.
    pub keys: Vec<KeyProof>,
    /// The agent's own token; empty if it has none.
    pub token: Secret,
}

impl Credentials {
    pub fn new(challenge: Uuid, keys: &[Key], token: Secret) -> Self {
        Self { keys: keys.iter().map(|key| key.prove(challenge)).collect(), token }
    }

    pub fn to_header(&self) -> String {
        URL_SAFE_NO_PAD.encode(encode(self))
    }

    pub fn from_header(value: &[u8]) -> Option<Self> {
        decode(&URL_SAFE_NO_PAD.decode(value).ok()?).ok()
    }
}

/// A server's request that the leader add it to the cluster. It has proofs instead of tokens, because anyone can pose
/// as a server in gossip that has no key.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AdmissionRequest {
    /// For each of the server's tokens: the digest of the secret, and a proof that is valid only for this server.
    tokens: Vec<([u8; 32], KeyProof)>,
}

impl Request for AdmissionRequest {
    const PATH: &'static str = "/admission";
    type Response = ();
}

impl AdmissionRequest {
    pub fn new(server: &Member, secrets: &[&Secret]) -> Self {
        let prove = |secret: &&Secret| (digest(secret.reveal()), key_of(secret).prove(challenge_of(server)));
        Self { tokens: secrets.iter().filter(|secret| !secret.reveal().is_empty()).map(prove).collect() }
    }

    /// The tokens whose secrets this server has proved.
    pub fn tokens<'a>(&'a self, server: &Member, acl: &'a Acl) -> impl Iterator<Item = &'a Arc<Token>> {
        let challenge = challenge_of(server);
        self.tokens.iter().filter_map(move |(digest, proof)| {
            acl.token_by(digest).filter(|token| key_of(&token.secret).verifies(challenge, proof))
        })
    }
}

fn key_of(secret: &Secret) -> Key {
    secret.reveal().as_bytes().to_vec().into()
}

/// The challenge for a server's proofs. It covers log store and address, since a recipient could copy name and ID.
fn challenge_of(server: &Member) -> Uuid {
    let engine = ServerTags::of(server).and_then(|tags| tags.engine).map_or(0, |engine| engine.0);
    let hash = digest(&format!("{} {engine} {} {}", server.id, server.address, server.name));
    Uuid::from_bytes(std::array::from_fn(|at| hash[at]))
}

/// An agent without gossip waits until the servers' gossip keys differ from its own.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeysRequest {
    /// Random, so that no earlier response can be played back.
    pub id: Uuid,
    /// The fingerprints of the agent's keys, the primary one first.
    pub fingerprints: Vec<String>,
}

/// The servers' keys, sealed with one that the agent has. `None` if they have not changed.
pub type KeysResponse = Option<SealedKeys>;

impl Request for KeysRequest {
    const PATH: &'static str = "/keys";
    type Response = KeysResponse;
}
