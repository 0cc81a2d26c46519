//! An OpenID provider that signs in the person that a test names, at once. It accepts a code any number of times.

use super::stand_in::{Request, StandIn};
use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use lictor_api::acl::digest;
use lictor_api::acl::jwt::Signer;
use serde_json::{Value, json};
use std::net::Ipv4Addr;
use std::sync::{Arc, Mutex};

pub const CLIENT_ID: &str = "lictor";
pub const CLIENT_SECRET: &str = "the-clients-secret";

#[derive(Default)]
struct State {
    /// The claims that are added to each ID token, or replace the correct ones.
    claims: Value,
    user_info: Value,
    /// The authorization requests. A code is a position in this list.
    requests: Vec<Request>,
}

pub struct Provider {
    pub server: StandIn,
    state: Arc<Mutex<State>>,
}

impl Provider {
    pub async fn start(ip: Ipv4Addr) -> Self {
        let server = StandIn::start(ip, None).await;
        let state = Arc::<Mutex<State>>::default();
        let (issuer, shared, signer) = (server.url.clone(), Arc::clone(&state), Signer::new().unwrap());
        server.serve(move |request| respond(&issuer, &signer, &mut shared.lock().unwrap(), request));
        Self { server, state }
    }

    /// Signs this person in from now on. Only UserInfo has the groups.
    pub fn set_person(&self, name: &str, group: &str) {
        let claims =
            json!({"sub": format!("id-{name}"), "email": format!("{name}@example.com"), "email_verified": true});
        self.set_claims(claims, json!({"sub": format!("id-{name}"), "groups": [group]}));
    }

    pub fn set_claims(&self, claims: Value, user_info: Value) {
        let mut state = self.state.lock().unwrap();
        state.claims = claims;
        state.user_info = user_info;
    }
}

fn respond(issuer: &str, signer: &Signer, state: &mut State, request: &Request) -> (u16, String) {
    let body = match &*request.path {
        "/.well-known/openid-configuration" => json!({
            "issuer": issuer,
            "jwks_uri": format!("{issuer}/keys"),
            "authorization_endpoint": format!("{issuer}/authorize"),
            "token_endpoint": format!("{issuer}/token"),
            "userinfo_endpoint": format!("{issuer}/me"),
            "id_token_signing_alg_values_supported": ["ES256"],
            "authorization_response_iss_parameter_supported": true,
        }),
        "/keys" => return (200, key_set(signer)),
        "/authorize" => {
            let response =
                [("code", &*state.requests.len().to_string()), ("state", &request.parameter("state")), ("iss", issuer)];
            let url = reqwest::Url::parse_with_params(&request.parameter("redirect_uri"), response).unwrap();
            state.requests.push(request.clone());
            return (302, url.into());
        }
        "/token" => match id_token(issuer, state, request) {
            Some(claims) => json!({"id_token": signer.sign(&claims).unwrap(), "access_token": "access"}),
            None => return (400, json!({"error": "invalid_grant"}).to_string()),
        },
        "/me" if request.header("authorization") == "Bearer access" && !state.user_info.is_null() => {
            state.user_info.clone()
        }
        _ => return (404, String::new()),
    };
    (200, body.to_string())
}

/// The claims of the ID token for a valid token request.
fn id_token(issuer: &str, state: &State, request: &Request) -> Option<Value> {
    let start = state.requests.get(request.parameter("code").parse::<usize>().ok()?)?;
    let is_valid = request.header("authorization")
        == format!("Basic {}", STANDARD.encode(format!("{CLIENT_ID}:{CLIENT_SECRET}")))
        && URL_SAFE_NO_PAD.encode(digest(&request.parameter("code_verifier"))) == start.parameter("code_challenge")
        && request.parameter("redirect_uri") == start.parameter("redirect_uri");

    let nonce = start.parameter("nonce");
    let mut claims =
        json!({"iss": issuer, "aud": CLIENT_ID, "nonce": nonce, "iat": 1_700_000_000, "exp": 4_900_000_000_u64});
    claims.as_object_mut()?.extend(state.claims.as_object()?.clone());
    is_valid.then_some(claims)
}

pub fn key_set(signer: &Signer) -> String {
    let base64: String = signer.public_pem().lines().filter(|line| !line.starts_with('-')).collect();
    let der = STANDARD.decode(base64).unwrap();
    let (x, y) = der[der.len() - 64..].split_at(32);
    let key = json!({"kty": "EC", "crv": "P-256", "x": URL_SAFE_NO_PAD.encode(x), "y": URL_SAFE_NO_PAD.encode(y)});
    json!({"keys": [key]}).to_string()
}
