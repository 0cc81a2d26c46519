//! The hybrid key exchange X25519MLKEM768 for rustls, from ring's X25519 and RustCrypto's ML-KEM.
//!
//! In both key shares and in the shared secret, the part of ML-KEM comes first.

use getrandom::SysRng;
use ml_kem::ml_kem_768::{DecapsulationKey, EncapsulationKey};
use ml_kem::{B32, Decapsulate as _, Generate as _, KeyExport as _, TryKeyInit as _};
use rustls::crypto::ring::kx_group::X25519;
use rustls::crypto::{ActiveKeyExchange, CompletedKeyExchange, SharedSecret, SupportedKxGroup};
use rustls::{Error, NamedGroup, PeerMisbehaved, ProtocolVersion};

const X25519_SHARE_SIZE: usize = 32;
const INVALID_SHARE: Error = Error::PeerMisbehaved(PeerMisbehaved::InvalidKeyShare);

#[derive(Debug)]
pub(crate) struct Group;

impl SupportedKxGroup for Group {
    fn start(&self) -> Result<Box<dyn ActiveKeyExchange>, Error> {
        let classical = X25519.start()?;
        let key = DecapsulationKey::try_generate_from_rng(&mut SysRng).or(Err(Error::FailedToGetRandomBytes))?;
        let share = [&key.encapsulation_key().to_bytes()[..], classical.pub_key()].concat();
        Ok(Box::new(Exchange { classical, key, share }))
    }

    fn start_and_complete(&self, client_share: &[u8]) -> Result<CompletedKeyExchange, Error> {
        let (key, point) = client_share.split_last_chunk::<X25519_SHARE_SIZE>().ok_or(INVALID_SHARE)?;
        let key = EncapsulationKey::new_from_slice(key).or(Err(INVALID_SHARE))?;
        let classical = X25519.start_and_complete(point)?;

        // The crate's `encapsulate` does the same, but panics if the system has no randomness.
        let randomness = B32::try_generate_from_rng(&mut SysRng).or(Err(Error::FailedToGetRandomBytes))?;
        let (ciphertext, secret) = key.encapsulate_deterministic(&randomness);

        Ok(CompletedKeyExchange {
            group: self.name(),
            pub_key: [&ciphertext[..], &classical.pub_key].concat(),
            secret: [&secret[..], classical.secret.secret_bytes()].concat().into(),
        })
    }

    fn name(&self) -> NamedGroup {
        NamedGroup::X25519MLKEM768
    }

    fn usable_for_version(&self, version: ProtocolVersion) -> bool {
        version == ProtocolVersion::TLSv1_3
    }
}

/// The client's side of a key exchange in progress.
struct Exchange {
    classical: Box<dyn ActiveKeyExchange>,
    key: DecapsulationKey,
    share: Vec<u8>,
}

impl ActiveKeyExchange for Exchange {
    fn complete(self: Box<Self>, server_share: &[u8]) -> Result<SharedSecret, Error> {
        let (ciphertext, point) = server_share.split_last_chunk::<X25519_SHARE_SIZE>().ok_or(INVALID_SHARE)?;
        let secret = self.key.decapsulate_slice(ciphertext).or(Err(INVALID_SHARE))?;
        let classical = self.classical.complete(point)?;
        Ok([&secret[..], classical.secret_bytes()].concat().into())
    }

    /// The share of X25519 is also sent alone, so that a server without the hybrid needs no second hello.
    fn hybrid_component(&self) -> Option<(NamedGroup, &[u8])> {
        Some((self.classical.group(), self.classical.pub_key()))
    }

    fn complete_hybrid_component(self: Box<Self>, server_share: &[u8]) -> Result<SharedSecret, Error> {
        self.classical.complete(server_share)
    }

    fn pub_key(&self) -> &[u8] {
        &self.share
    }

    fn group(&self) -> NamedGroup {
        NamedGroup::X25519MLKEM768
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_sides_refuse_a_malformed_share() {
        let client_share = Group.start().unwrap().pub_key().to_vec();
        let server_share = Group.start_and_complete(&client_share).unwrap().pub_key;
        assert_eq!((client_share.len(), server_share.len()), (1216, 1120));

        let damaged = |share: &[u8]| {
            let (post_quantum, point) = share.split_at(share.len() - X25519_SHARE_SIZE);
            let of_low_order = [post_quantum, &[0; X25519_SHARE_SIZE]].concat();
            [Vec::new(), point.to_vec(), share[1..].to_vec(), [&[0], share].concat(), of_low_order]
        };
        let above_modulus = [&[0xff; 2], &client_share[2..]].concat();
        for share in damaged(&client_share).into_iter().chain([above_modulus]) {
            assert_eq!(Group.start_and_complete(&share).err(), Some(INVALID_SHARE));
        }
        for share in damaged(&server_share) {
            assert_eq!(Group.start().unwrap().complete(&share).err(), Some(INVALID_SHARE));
        }
    }
}
