//! The parameter `state` of a sign-in: all that its second step needs, encrypted with a key that only this process has.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use lictor_base::sync::lock;
use lictor_base::time::Instant;
use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::rand::{SystemRandom, generate};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, OnceLock};
use std::time::Duration;

/// The time that a person has to sign in.
const LIFETIME: Duration = Duration::from_mins(10);
/// Maximum length of a state that is opened, in bytes.
const STATE_MAX: usize = 8 << 10;

/// A sign-in that has begun.
#[derive(Serialize, Deserialize)]
pub(super) struct Attempt {
    /// The end of its lifetime, as an [`Instant`].
    expiry: u64,
    nonce: [u8; 16],
    verifier: [u8; 32],
    /// The SHA-256 of the client's nonce.
    pub(super) client_nonce: [u8; 32],
    pub(super) redirect_uri: String,
    pub(super) meta: BTreeMap<String, String>,
}

impl Attempt {
    /// A new attempt; `None` if the system's random number generator fails.
    pub(super) fn new(
        client_nonce: [u8; 32],
        redirect_uri: String,
        meta: BTreeMap<String, String>,
        now: Instant,
    ) -> Option<Self> {
        let nonce = generate(&SystemRandom::new()).ok()?.expose();
        let verifier = generate(&SystemRandom::new()).ok()?.expose();
        Some(Self { expiry: (now + LIFETIME).0, nonce, verifier, client_nonce, redirect_uri, meta })
    }

    /// The nonce that the ID token must have.
    pub(super) fn nonce(&self) -> String {
        URL_SAFE_NO_PAD.encode(self.nonce)
    }

    /// The code verifier of PKCE.
    pub(super) fn verifier(&self) -> String {
        URL_SAFE_NO_PAD.encode(self.verifier)
    }
}

/// Seals and opens attempts, and lets each succeed once.
#[derive(Debug, Default)]
pub(in crate::acl) struct States {
    key: OnceLock<LessSafeKey>,
    /// The number of sealed states, which is the cipher's next nonce.
    count: AtomicU64,
    /// The expiry and nonce of each attempt that has succeeded, until it expires. The rate of logins bounds them.
    used: Mutex<BTreeSet<(u64, [u8; 16])>>,
}

impl States {
    /// The state of an attempt, valid only with the same `context`; `None` if no key can be generated.
    pub(super) fn seal(&self, attempt: &Attempt, context: &[u8]) -> Option<String> {
        let fresh: [u8; 32] = generate(&SystemRandom::new()).ok()?.expose();
        let fresh = UnboundKey::new(&CHACHA20_POLY1305, &fresh).ok()?;
        let key = self.key.get_or_init(|| LessSafeKey::new(fresh));

        let mut nonce = [0; NONCE_LEN];
        nonce[..8].copy_from_slice(&self.count.fetch_add(1, Ordering::Relaxed).to_le_bytes());
        let mut sealed = postcard::serialize_with_flavor(attempt, Vec::new()).ok()?;
        key.seal_in_place_append_tag(Nonce::assume_unique_for_key(nonce), Aad::from(context), &mut sealed).ok()?;
        Some(URL_SAFE_NO_PAD.encode([&nonce[..], &sealed].concat()))
    }

    /// The attempt in a state; `None` unless this process has sealed it with this `context`, and it has not expired.
    pub(super) fn open(&self, state: &str, context: &[u8], now: Instant) -> Option<Attempt> {
        if state.len() > STATE_MAX {
            return None;
        }
        let mut bytes = URL_SAFE_NO_PAD.decode(state).ok()?;
        let (nonce, sealed) = bytes.split_first_chunk_mut()?;
        let plain = self.key.get()?.open_in_place(Nonce::assume_unique_for_key(*nonce), Aad::from(context), sealed);
        let attempt: Attempt = postcard::from_bytes_exact(plain.ok()?).ok()?;
        (now.0 < attempt.expiry).then_some(attempt)
    }

    pub(super) fn is_used(&self, attempt: &Attempt) -> bool {
        lock(&self.used).contains(&(attempt.expiry, attempt.nonce))
    }

    /// Records the success of an attempt. Returns false if it has succeeded before, or has expired meanwhile.
    pub(super) fn mark_used(&self, attempt: &Attempt, now: Instant) -> bool {
        let mut used = lock(&self.used);
        *used = used.split_off(&(now.0, [0; 16]));
        now.0 < attempt.expiry && used.insert((attempt.expiry, attempt.nonce))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn attempt(now: Instant) -> Attempt {
        Attempt::new([1; 32], "http://localhost/".to_owned(), BTreeMap::new(), now).unwrap()
    }

    #[test]
    fn a_state_opens_only_unchanged_in_its_process_context_and_lifetime() {
        let (states, other, now) = (States::default(), States::default(), Instant(0));
        let state = states.seal(&attempt(now), b"a").unwrap();
        other.seal(&attempt(now), b"a").unwrap();
        assert!(states.open(&state, b"a", now).is_some());
        assert!(other.open(&state, b"a", now).is_none() && states.open(&state, b"b", now).is_none());
        assert!(states.open(&state, b"a", now + LIFETIME).is_none());

        let bytes = URL_SAFE_NO_PAD.decode(&state).unwrap();
        for position in 0..bytes.len() {
            let mut changed = bytes.clone();
            changed[position] ^= 1;
            for wrong in [&changed[..], &bytes[..position]] {
                assert!(states.open(&URL_SAFE_NO_PAD.encode(wrong), b"a", now).is_none(), "{position}");
            }
        }
    }

    #[test]
    fn only_the_attempts_that_have_succeeded_and_not_expired_take_memory() {
        let states = States::default();
        let first = attempt(Instant(0));
        states.seal(&first, b"").unwrap();
        assert!(lock(&states.used).is_empty());
        assert!(states.mark_used(&first, Instant(0)) && !states.mark_used(&first, Instant(0)));

        let later = Instant(1) + LIFETIME;
        assert!(states.mark_used(&attempt(later), later) && !states.mark_used(&first, later));
        assert_eq!(lock(&states.used).len(), 1);
    }
}
