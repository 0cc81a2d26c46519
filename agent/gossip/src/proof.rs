//! Uses of a gossip key outside gossip. None of them reveals the key.

use super::keyring::{Key, Keyring, NONCE};
use aes_gcm::aead::Payload;
use ring::hmac;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// Proof that the sender has a gossip key. It is valid for one challenge.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyProof(Vec<u8>);

/// A list of keys that only the holders of one key can read, as the response to one request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SealedKeys {
    salt: Uuid,
    ciphertext: Vec<u8>,
}

const PROOF: &[u8] = b"lictor proof";
const FINGERPRINT: &[u8] = b"lictor fingerprint";
const SEAL: &[u8] = b"lictor keys";

impl Key {
    fn hmac(&self) -> hmac::Key {
        hmac::Key::new(hmac::HMAC_SHA256, self.reveal())
    }

    fn derive(&self, input: &[&[u8]]) -> Vec<u8> {
        hmac::sign(&self.hmac(), &input.concat()).as_ref().to_vec()
    }

    pub fn prove(&self, challenge: Uuid) -> KeyProof {
        KeyProof(self.derive(&[PROOF, challenge.as_bytes()]))
    }

    pub fn verifies(&self, challenge: Uuid, proof: &KeyProof) -> bool {
        hmac::verify(&self.hmac(), &[PROOF, challenge.as_bytes()].concat(), &proof.0).is_ok()
    }

    /// A short identifier of the key that does not reveal it.
    pub fn fingerprint(&self) -> String {
        data_encoding::HEXLOWER.encode(&self.derive(&[FINGERPRINT])[..6])
    }

    /// Derives a cipher for this pair of random IDs. It is used only once, so the nonce can be constant.
    fn cipher(&self, request: Uuid, salt: Uuid) -> Option<Keyring> {
        Keyring::new(&[self.derive(&[SEAL, request.as_bytes(), salt.as_bytes()]).into()]).ok()
    }

    /// Encrypts `keys` with this key. `request` and `salt` are random IDs, chosen by the receiver and the sender.
    pub fn seal(&self, keys: &[Self], request: Uuid, salt: Uuid) -> Option<SealedKeys> {
        let plaintext = postcard::to_vec(keys).ok()?;
        let ciphertext = self.cipher(request, salt)?.seal([0; NONCE], Payload::from(&plaintext[..]))?;
        Some(SealedKeys { salt, ciphertext })
    }

    /// Decrypts the keys. `None` if they were sealed with another key, or for another request.
    pub fn open(&self, sealed: &SealedKeys, request: Uuid) -> Option<Vec<Self>> {
        let plaintext = self.cipher(request, sealed.salt)?.open([0; NONCE], &sealed.ciphertext, &[])?;
        postcard::from_bytes(&plaintext).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(byte: u8) -> Key {
        vec![byte; 16].into()
    }

    #[test]
    fn a_proof_holds_for_one_key_and_one_challenge() {
        let proof = key(1).prove(Uuid::nil());
        assert!(key(1).verifies(Uuid::nil(), &proof));
        assert!(!key(2).verifies(Uuid::nil(), &proof));
        assert!(!key(1).verifies(Uuid::max(), &proof));
        assert!(!key(1).verifies(Uuid::nil(), &KeyProof(Vec::new())));
    }

    #[test]
    fn sealed_keys_open_with_one_key_and_for_one_request() {
        let keys = vec![key(2), key(1)];
        let sealed = key(1).seal(&keys, Uuid::nil(), Uuid::from_u128(7)).unwrap();
        assert!(!sealed.ciphertext.windows(16).any(|window| window == key(2).reveal()));
        assert_eq!(key(1).open(&sealed, Uuid::nil()), Some(keys));
        assert_eq!(key(2).open(&sealed, Uuid::nil()), None);
        assert_eq!(key(1).open(&sealed, Uuid::max()), None);
    }
}
