//! The gossip keys. The primary key encrypts and all keys decrypt, so that a running cluster can rotate its key.

use aes_gcm::aead::{Aead as _, KeyInit as _, Payload};
use aes_gcm::aes::Aes192;
use aes_gcm::aes::cipher::consts::U12;
use aes_gcm::{Aes128Gcm, Aes256Gcm, AesGcm, Nonce};
use serde::{Deserialize, Serialize};

pub(super) const NONCE: usize = 12;
pub(super) const TAG: usize = 16;
/// Maximum number of keys. A packet that cannot be decrypted is tried with all of them.
pub const KEYS_MAX: usize = 16;

/// A gossip key. Its `Debug` output hides the bytes.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Key(Vec<u8>);

impl Key {
    pub fn reveal(&self) -> &[u8] {
        &self.0
    }

    /// Returns the key if its length is valid for AES.
    pub fn checked(self) -> Result<Self, KeyLengthError> {
        Cipher::new(&self).map(|_usable| self)
    }
}

impl From<Vec<u8>> for Key {
    fn from(bytes: Vec<u8>) -> Self {
        Self(bytes)
    }
}

impl std::fmt::Debug for Key {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Key(hidden)")
    }
}

/// A key of a length that AES does not have.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("has {0} bytes; a key has 16, 24 or 32: `lictor keygen` makes one")]
pub struct KeyLengthError(pub usize);

/// An operation on the keyring.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum KeyringOperation {
    List,
    /// Accept this key for decryption.
    Install(Key),
    /// Make this key the primary key.
    Use(Key),
    Remove(Key),
}

impl KeyringOperation {
    /// Checks that a member with these keys could apply the operation.
    pub fn check(&self, keys: &[Key]) -> Result<(), KeyringError> {
        Keyring::new(keys).or(Err(KeyringError::Length))?.apply(self, true)
    }
}

/// Why a member refuses a keyring operation. Clients match on some of these messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum KeyringError {
    #[error("Keyring is empty (encryption not enabled)")]
    Empty,
    #[error("No keyring to modify (encryption not enabled)")]
    Off,
    #[error("Requested key is not in the keyring")]
    Unknown,
    #[error("Removing the primary key is not allowed")]
    Primary,
    #[error("key size must be 16, 24 or 32 bytes")]
    Length,
    #[error("{KEYS_MAX} keys are installed: remove one first")]
    Full,
    #[error("another change of keys is under way: try again")]
    Busy,
    #[error("the members took too long to agree: try again")]
    Late,
    #[error("the other datacenters would keep their keys: change them through a server")]
    Federated,
}

#[derive(Clone)]
enum Cipher {
    Aes128(Box<Aes128Gcm>),
    Aes192(Box<AesGcm<Aes192, U12>>),
    Aes256(Box<Aes256Gcm>),
}

impl Cipher {
    fn new(key: &Key) -> Result<Self, KeyLengthError> {
        let key = key.reveal();
        let bad = KeyLengthError(key.len());
        Ok(match key.len() {
            16 => Self::Aes128(Box::new(Aes128Gcm::new_from_slice(key).or(Err(bad))?)),
            24 => Self::Aes192(Box::new(AesGcm::new_from_slice(key).or(Err(bad))?)),
            32 => Self::Aes256(Box::new(Aes256Gcm::new_from_slice(key).or(Err(bad))?)),
            _ => return Err(bad),
        })
    }
}

/// The keys of an agent; none if gossip is not encrypted.
#[derive(Clone)]
pub(super) struct Keyring(Vec<(Key, Cipher)>);

impl Keyring {
    pub(super) fn new(keys: &[Key]) -> Result<Self, KeyLengthError> {
        keys.iter().map(|key| Ok((key.clone(), Cipher::new(key)?))).collect::<Result<_, _>>().map(Self)
    }

    pub(super) const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// All keys, the primary key first.
    pub(super) fn keys(&self) -> Vec<Key> {
        self.0.iter().map(|(key, _)| key.clone()).collect()
    }

    /// Encrypts; `None` without a key.
    pub(super) fn seal(&self, nonce: [u8; NONCE], payload: Payload<'_, '_>) -> Option<Vec<u8>> {
        let nonce = Nonce::<U12>::from(nonce);
        let (_, cipher) = self.0.first()?;
        let sealed = match cipher {
            Cipher::Aes128(cipher) => cipher.encrypt(&nonce, payload),
            Cipher::Aes192(cipher) => cipher.encrypt(&nonce, payload),
            Cipher::Aes256(cipher) => cipher.encrypt(&nonce, payload),
        };
        Some(sealed.expect("AES-GCM only refuses messages of 64 GB and more"))
    }

    /// Decrypts with whichever key fits.
    pub(super) fn open(&self, nonce: [u8; NONCE], sealed: &[u8], header: &[u8]) -> Option<Vec<u8>> {
        let nonce = Nonce::<U12>::from(nonce);
        self.0.iter().find_map(|(_, cipher)| {
            let payload = Payload { msg: sealed, aad: header };
            let opened = match cipher {
                Cipher::Aes128(cipher) => cipher.decrypt(&nonce, payload),
                Cipher::Aes192(cipher) => cipher.decrypt(&nonce, payload),
                Cipher::Aes256(cipher) => cipher.decrypt(&nonce, payload),
            };
            opened.ok()
        })
    }

    /// Applies an operation. With `dry_run`, only checks that it could.
    pub(super) fn apply(&mut self, order: &KeyringOperation, dry_run: bool) -> Result<(), KeyringError> {
        let position = |key: &Key| self.0.iter().position(|(known, _)| known == key);
        match order {
            KeyringOperation::List if self.is_empty() => Err(KeyringError::Empty),
            KeyringOperation::List => Ok(()),
            _ if self.is_empty() => Err(KeyringError::Off),
            KeyringOperation::Install(key) => match position(key) {
                Some(_) => Ok(()),
                None if self.0.len() >= KEYS_MAX => Err(KeyringError::Full),
                None => {
                    let cipher = Cipher::new(key).or(Err(KeyringError::Length))?;
                    if !dry_run {
                        self.0.push((key.clone(), cipher));
                    }
                    Ok(())
                }
            },
            KeyringOperation::Use(key) => {
                let position = position(key).ok_or(KeyringError::Unknown)?;
                if !dry_run {
                    self.0[..=position].rotate_right(1);
                }
                Ok(())
            }
            KeyringOperation::Remove(key) => match position(key) {
                Some(0) => Err(KeyringError::Primary),
                Some(position) if !dry_run => {
                    self.0.remove(position);
                    Ok(())
                }
                _ => Ok(()),
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(byte: u8) -> Key {
        Key::from(vec![byte; 32])
    }

    #[test]
    fn keys_come_take_over_and_go() {
        let mut ring = Keyring::new(&[key(1)]).expect("a good key");
        let mut check = |order: KeyringOperation, expected: Result<(), KeyringError>, left: &[u8]| {
            let before = ring.keys();
            assert_eq!(ring.apply(&order, true), expected, "{order:?}");
            assert_eq!(ring.keys(), before, "a trial changes nothing");
            assert_eq!(ring.apply(&order, false), expected, "{order:?}");
            assert_eq!(ring.keys(), left.iter().map(|byte| key(*byte)).collect::<Vec<_>>(), "{order:?}");
        };
        check(KeyringOperation::Use(key(2)), Err(KeyringError::Unknown), &[1]);
        check(KeyringOperation::Install(key(2)), Ok(()), &[1, 2]);
        check(KeyringOperation::Install(key(3)), Ok(()), &[1, 2, 3]);
        check(KeyringOperation::Install(key(2)), Ok(()), &[1, 2, 3]);
        check(KeyringOperation::Use(key(3)), Ok(()), &[3, 1, 2]);
        check(KeyringOperation::Remove(key(3)), Err(KeyringError::Primary), &[3, 1, 2]);
        check(KeyringOperation::Remove(key(1)), Ok(()), &[3, 2]);
        check(KeyringOperation::Remove(key(1)), Ok(()), &[3, 2]);
        check(KeyringOperation::Install(Key::from(vec![0; 17])), Err(KeyringError::Length), &[3, 2]);
        let mut none = Keyring::new(&[]).expect("no keys");
        assert_eq!(none.apply(&KeyringOperation::Install(key(1)), false), Err(KeyringError::Off));
        assert_eq!(none.apply(&KeyringOperation::List, false), Err(KeyringError::Empty));
        assert_eq!(format!("{:?}", key(1)), "Key(hidden)");
    }
}
