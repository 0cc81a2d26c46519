//! When keys are fetched, on a clock and a network that the test controls.

use super::*;
use crate::acl::jwt::Signer;
use crate::acl::transport::Request;
use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use bytes::Bytes;
use futures_util::FutureExt as _;
use futures_util::future::{BoxFuture, poll_fn};
use lictor_base::cause::BoxError;
use serde_json::{Value, json};
use std::task::Poll;

#[derive(Debug, Default)]
struct Network {
    now: Instant,
    /// The response to every request; `None` while the issuer is down.
    body: Option<Value>,
    stalled: bool,
    requests: usize,
}

impl Transport for Arc<Mutex<Network>> {
    fn send(&self, _: Request) -> BoxFuture<'_, Result<(u16, Bytes), BoxError>> {
        self.lock().expect("unpoisoned").requests += 1;
        let response = poll_fn(|_| match &*self.lock().expect("unpoisoned") {
            Network { stalled: true, .. } => Poll::Pending,
            Network { body: Some(body), .. } => Poll::Ready(Ok((200, body.to_string().into()))),
            Network { body: None, .. } => Poll::Ready(Err("refused".into())),
        });
        response.boxed()
    }

    fn spawn(&self, _: BoxFuture<'static, ()>) {}

    fn sleep(&self, duration: Duration) -> BoxFuture<'_, ()> {
        let end = self.now() + duration;
        self.lock().expect("unpoisoned").now = end;
        async {}.boxed()
    }

    fn now(&self) -> Instant {
        self.lock().expect("unpoisoned").now
    }
}

struct Fixture {
    network: Arc<Mutex<Network>>,
    issuers: Issuers,
    trust: JwtValidator,
}

impl Fixture {
    fn new() -> Self {
        let network = Arc::<Mutex<Network>>::default();
        let trust = JwtValidator::parse(&json!({"JWKSURL": "http://issuer.invalid"})).expect("valid");
        Self { issuers: Issuers::new(Arc::clone(&network)), network, trust }
    }

    fn network(&self) -> std::sync::MutexGuard<'_, Network> {
        self.network.lock().expect("unpoisoned")
    }

    fn publish(&self, signer: &Signer) {
        let base64: String = signer.public_pem().lines().filter(|line| !line.starts_with('-')).collect();
        let der = STANDARD.decode(base64).expect("PEM");
        let (x, y) = der[der.len() - 64..].split_at(32);
        let key = json!({"kty": "EC", "crv": "P-256", "x": URL_SAFE_NO_PAD.encode(x), "y": URL_SAFE_NO_PAD.encode(y)});
        self.network().body = Some(json!({"keys": [{"kty": "oct"}, key]}));
    }

    /// Whether a login succeeds after these seconds, and how many requests there have been.
    fn login(&self, seconds: u64, signer: &Signer) -> (bool, usize) {
        let now = self.network().now + Duration::from_secs(seconds);
        self.network().now = now;
        let result = self.issuers.claims(&self.trust, &token(signer), 1).now_or_never().expect("no stall");
        (result.is_ok(), self.network().requests)
    }
}

fn token(signer: &Signer) -> String {
    signer.sign(&json!({"iat": 1})).expect("randomness")
}

fn signers() -> [Signer; 2] {
    [(); 2].map(|()| Signer::new().expect("randomness"))
}

#[test]
fn a_new_key_is_fetched_at_most_once_a_second_and_a_removed_one_expires() {
    let fixture = Fixture::new();
    let [old, new] = signers();
    fixture.publish(&old);
    assert_eq!(fixture.login(0, &old), (true, 1));
    fixture.publish(&new);
    assert_eq!(fixture.login(0, &new), (true, 2));
    assert_eq!(fixture.network().now, Instant(0) + FETCH_INTERVAL, "the login has waited");
    fixture.publish(&old);
    assert_eq!(fixture.login(29, &new), (true, 2));
    assert_eq!(fixture.login(1, &new), (false, 3));
}

#[test]
fn cached_keys_outlast_an_outage_for_a_day() {
    let fixture = Fixture::new();
    let [known, unknown] = signers();
    fixture.publish(&known);
    assert_eq!(fixture.login(0, &known), (true, 1));
    fixture.network().body = None;
    assert_eq!(fixture.login(60, &known), (true, 2));
    assert_eq!(fixture.login(9, &known), (true, 2));
    assert_eq!(fixture.login(0, &unknown), (false, 3));
    assert_eq!(fixture.login(24 * 3600, &known), (false, 4));
}

#[test]
fn a_bounded_number_of_logins_share_one_fetch() {
    let fixture = Fixture::new();
    let [signer, _] = signers();
    fixture.publish(&signer);
    fixture.network().stalled = true;
    let token = token(&signer);
    let login = || fixture.issuers.claims(&fixture.trust, &token, 1).boxed();
    let mut waiting: Vec<_> = (0..WAITERS_MAX).map(|_| login()).collect();
    assert!(waiting.iter_mut().all(|login| login.now_or_never().is_none()));
    assert!(matches!(login().now_or_never(), Some(Err(LoginError::Busy))));
    fixture.network().stalled = false;
    assert!(waiting.into_iter().all(|login| matches!(login.now_or_never(), Some(Ok(_)))));
    assert_eq!(fixture.network().requests, 1);
}

#[test]
fn token_reviews_are_limited_per_second() {
    let fixture = Fixture::new();
    let token = token(&signers()[0]);
    let ca = "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n";
    let config = json!({"Host": "k8s.invalid", "CACert": ca, "ServiceAccountJWT": token});
    let cluster = Kubernetes::parse(&config).expect("valid");
    let is_busy = || matches!(fixture.issuers.review(&cluster, &token, 0).now_or_never(), Some(Err(LoginError::Busy)));
    assert_eq!((0..LOGINS_MAX + 5).filter(|_| is_busy()).count(), 5);
    fixture.network().now = Instant(0) + Duration::from_secs(1);
    assert!(!is_busy());
}

#[test]
fn a_login_is_as_lenient_as_in_consul() {
    let [signer, _] = signers();
    let trust = JwtValidator::parse(&json!({"JWTValidationPubKeys": signer.public_pem(), "BoundAudiences": "a"}))
        .expect("valid");
    let validator = Validator::Jwt(trust.into());
    let issuers = Fixture::new().issuers;
    for (audience, is_valid) in [("a", true), ("b", false)] {
        let token = signer.sign(&json!({"iat": 1, "aud": audience})).expect("randomness") + "==\n";
        assert_eq!(issuers.identity(&validator, &token, 1).now_or_never().expect("no I/O").is_ok(), is_valid);
    }
}
