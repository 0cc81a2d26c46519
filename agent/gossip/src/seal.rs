//! The envelope around every packet and TCP body: version, kind, cluster, and AES-GCM if there are keys.

use super::keyring::{Key, KeyLengthError, Keyring, NONCE, TAG};
use aes_gcm::aead::Payload;

/// The number of this wire format.
pub(super) const VERSION: u8 = 1;
pub const HEADER: usize = 6;
const SEALED: u8 = 0x80;

/// What an envelope carries. It is authenticated, so that a response cannot be played back as a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Packet = 0,
    Request = 1,
    Response = 2,
}

/// Why an envelope was not opened.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum OpenError {
    Truncated,
    Version(u8),
    Kind,
    /// Another datacenter or label.
    Cluster,
    /// Encrypted, but this agent has no key.
    Sealed,
    /// Not encrypted, but this agent has a key.
    Plain,
    /// Sealed with another key, or tampered with.
    Key,
}

/// The directions in which an agent with keys still allows plain text, while its cluster moves to encrypted gossip.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Plaintext {
    pub incoming: bool,
    pub outgoing: bool,
}

pub(super) struct Seal {
    pub(super) plaintext: Plaintext,
    keyring: Keyring,
    cluster: [u8; 4],
    seed: [u8; NONCE],
    nonces_used: u128,
}

impl Seal {
    /// # Errors
    /// [`KeyLengthError`] with the length of the key.
    pub(super) fn new(keys: &[Key], datacenter: &str, label: &str, seed: [u8; NONCE]) -> Result<Self, KeyLengthError> {
        let mut text = datacenter.as_bytes().to_vec();
        text.push(0);
        text.extend_from_slice(label.as_bytes());
        Ok(Self {
            plaintext: Plaintext::default(),
            keyring: Keyring::new(keys)?,
            cluster: crc32c::crc32c(&text).to_be_bytes(),
            seed,
            nonces_used: 0,
        })
    }

    /// A copy for another thread, which may wrap one payload only: the original skips just that one nonce.
    pub(super) fn split(&mut self) -> Self {
        let copy = Self { keyring: self.keyring.clone(), ..*self };
        self.nonces_used = self.nonces_used.wrapping_add(1);
        copy
    }

    pub(super) const fn keyring(&mut self) -> &mut Keyring {
        &mut self.keyring
    }

    /// The bytes that an envelope adds.
    pub(super) const fn overhead(&self) -> usize {
        if self.keyring.is_empty() { HEADER } else { HEADER + NONCE + TAG }
    }

    /// The next nonce, which must be unique per key (NIST SP 800-38D). The first is random over all 96 bits and the
    /// others count up from it, so two processes collide only if their ranges overlap.
    fn nonce(&mut self) -> [u8; NONCE] {
        let mut wide = [0; 16];
        wide[4..].copy_from_slice(&self.seed);
        let next = u128::from_be_bytes(wide).wrapping_add(self.nonces_used);
        self.nonces_used = self.nonces_used.wrapping_add(1);
        let mut nonce = [0; NONCE];
        nonce.copy_from_slice(&next.to_be_bytes()[4..]);
        nonce
    }

    fn header(&self, kind: Kind, sealed: bool) -> [u8; HEADER] {
        let mut header = [VERSION, kind as u8 | if sealed { SEALED } else { 0 }, 0, 0, 0, 0];
        // Only packets get the cluster's checksum. A TCP body names datacenter and label, so a refusal can show them.
        if kind == Kind::Packet {
            header[2..].copy_from_slice(&self.cluster);
        }
        header
    }

    /// Wraps a payload in an envelope, encrypted unless outgoing plain text is configured.
    pub(super) fn wrap(&mut self, kind: Kind, payload: &[u8]) -> Vec<u8> {
        if self.plaintext.outgoing { self.wrap_plain(kind, payload) } else { self.wrap_encrypted(kind, payload) }
    }

    /// Wraps a payload in an envelope, encrypted whenever there is a key.
    pub(super) fn wrap_encrypted(&mut self, kind: Kind, payload: &[u8]) -> Vec<u8> {
        let nonce = self.nonce();
        let header = self.header(kind, true);
        let sealed = self.keyring.seal(nonce, Payload { msg: payload, aad: &header });
        match sealed {
            None => self.wrap_plain(kind, payload),
            Some(sealed) => [header.as_slice(), &nonce, &sealed].concat(),
        }
    }

    /// Wraps a payload without encryption, for refusals that an agent without the key must be able to read.
    pub(super) fn wrap_plain(&self, kind: Kind, payload: &[u8]) -> Vec<u8> {
        [self.header(kind, false).as_slice(), payload].concat()
    }

    pub(super) fn open(&self, kind: Kind, bytes: &[u8]) -> Result<Vec<u8>, OpenError> {
        let (header, rest) = bytes.split_at_checked(HEADER).ok_or(OpenError::Truncated)?;
        if header[0] != VERSION {
            return Err(OpenError::Version(header[0]));
        }
        if header[1] & !SEALED != kind as u8 {
            return Err(OpenError::Kind);
        }
        if header != self.header(kind, header[1] & SEALED != 0) {
            return Err(OpenError::Cluster);
        }
        match (self.keyring.is_empty(), header[1] & SEALED != 0) {
            (true, false) => Ok(rest.to_vec()),
            (true, true) => Err(OpenError::Sealed),
            (false, false) if self.plaintext.incoming => Ok(rest.to_vec()),
            (false, false) => Err(OpenError::Plain),
            (false, true) => {
                let (nonce, sealed) = rest.split_first_chunk::<NONCE>().ok_or(OpenError::Truncated)?;
                self.keyring.open(*nonce, sealed, header).ok_or(OpenError::Key)
            }
        }
    }

    /// Whether this agent has keys, and the sender of this envelope has not used one.
    pub(super) fn is_unauthenticated(&self, kind: Kind, bytes: &[u8]) -> bool {
        !self.keyring.is_empty() && Self::open_plain(kind, bytes).is_some()
    }

    /// The payload of a plain envelope, even with a key: only for reading a refusal.
    pub(super) fn open_plain(kind: Kind, bytes: &[u8]) -> Option<&[u8]> {
        let (header, rest) = bytes.split_at_checked(HEADER)?;
        (header[0] == VERSION && header[1] == kind as u8).then_some(rest)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn seal(key: Option<usize>, datacenter: &str) -> Seal {
        let keys: Vec<Key> = key.map(|length| vec![7; length].into()).into_iter().collect();
        Seal::new(&keys, datacenter, "", [255; 12]).expect("a good key")
    }

    #[test]
    fn what_is_closed_opens_only_for_the_same_cluster_kind_and_key() {
        for key in [None, Some(16), Some(24), Some(32)] {
            let mut ours = seal(key, "dc1");
            let bytes = ours.wrap(Kind::Packet, b"ave");
            assert_eq!(bytes.len(), 3 + ours.overhead());
            assert_eq!(seal(key, "dc1").open(Kind::Packet, &bytes).as_deref(), Ok(b"ave".as_slice()));
            assert_eq!(seal(key, "dc2").open(Kind::Packet, &bytes), Err(OpenError::Cluster));
            assert_eq!(ours.open(Kind::Request, &bytes), Err(OpenError::Kind));
            for cut in 0..HEADER {
                assert_eq!(ours.open(Kind::Packet, &bytes[..cut]), Err(OpenError::Truncated));
            }
            if key.is_some() {
                assert_eq!(seal(None, "dc1").open(Kind::Packet, &bytes), Err(OpenError::Sealed));
                let mut bent = bytes.clone();
                bent[HEADER + NONCE] ^= 1;
                assert_eq!(ours.open(Kind::Packet, &bent), Err(OpenError::Key));
                assert_ne!(ours.wrap(Kind::Packet, b"ave"), bytes, "a nonce is used once");
            }
        }
        let bytes = seal(Some(16), "dc1").wrap(Kind::Packet, b"ave");
        assert_eq!(seal(Some(32), "dc1").open(Kind::Packet, &bytes), Err(OpenError::Key));
        assert_eq!(Seal::new(&[vec![0; 17].into()], "dc1", "", [0; 12]).err(), Some(KeyLengthError(17)));
    }
}
