//! Logins by keys at a URL and by Kubernetes, through a client agent of a production cluster.

use crate::support::cluster::{Agent, lictor, until, write};
use crate::support::production::Secure;
use crate::support::provider::key_set;
use crate::support::stand_in::{Request, StandIn};
use lictor_api::acl::jwt::Signer;
use serde_json::{Value, json};

/// A key set, and a token for each algorithm that Python's `cryptography` has signed with its keys.
const SIGNED: &str = include_str!("login/signed.json");

/// A cluster, a client agent, and an issuer on HTTPS with the first server's certificate.
struct Setup {
    secure: Secure,
    client: Agent,
    issuer: StandIn,
    ca: String,
}

impl Setup {
    async fn new(servers: u8) -> Self {
        let secure = Secure::new(servers).await;
        let client = secure.client(9, "client").await;
        let issuer = StandIn::start(secure.servers[0].ip, Some(&secure.folder.join("server1"))).await;
        let ca = std::fs::read_to_string(secure.folder.join("operator/consul-agent-ca.pem")).unwrap();
        Self { secure, client, issuer, ca }
    }

    async fn put_method(&self, config: Value) -> (u16, String) {
        let method = json!({"Name": "m", "Type": "jwt", "Config": config});
        self.secure.send_request(&self.client, &self.secure.root, "PUT", "/v1/acl/auth-method", method).await
    }

    /// A method whose logins get the identity of the service in `sub`.
    async fn create_method(&self, mut config: Value) {
        config["ClaimMappings"] = json!({"sub": "service"});
        let (status, response) = self.put_method(config).await;
        assert_eq!(status, 200, "{response}");
        self.bind("", "${value.service}").await;
    }

    async fn bind(&self, selector: &str, service: &str) {
        let rule = json!({"AuthMethod": "m", "Selector": selector, "BindType": "service", "BindName": service});
        self.secure.admin_request("PUT", "/v1/acl/binding-rule", rule).await;
    }

    /// The service of the new token, or the refusal.
    async fn login(&self, bearer: &str) -> Result<String, String> {
        let request = json!({"AuthMethod": "m", "BearerToken": bearer});
        match self.secure.send_request(&self.client, "", "POST", "/v1/acl/login", request).await {
            (200, token) => {
                let token: Value = serde_json::from_str(&token).unwrap();
                Ok(token["ServiceIdentities"][0]["ServiceName"].as_str().unwrap().to_owned())
            }
            (_, refusal) => Err(refusal),
        }
    }

    async fn refuses(&self, bearer: &str, reason: &str) {
        let refusal = self.login(bearer).await.unwrap_err();
        assert!(refusal.contains(reason) && !refusal.contains(bearer), "{reason}: {refusal}");
    }

    fn publish(&self, signer: &Signer) {
        let keys = key_set(signer);
        self.issuer.serve(move |_| (200, keys.clone()));
    }
}

fn token(signer: &Signer, subject: &str) -> String {
    signer.sign(&json!({"sub": subject, "iat": 1_700_000_000, "exp": 4_900_000_000_u64})).unwrap()
}

#[tokio::test]
async fn keys_at_a_url_follow_rotation_an_outage_and_a_change_of_leader() {
    let mut setup = Setup::new(3).await;
    let [old, new] = [(); 2].map(|()| Signer::new().unwrap());
    let by_old = token(&old, "web");
    let by_new = token(&new, "db");
    setup.publish(&old);
    setup
        .create_method(json!({"JWKSURL": setup.issuer.url, "JWKSCACert": setup.ca, "JWKSCacheDuration": 1_000_000_000}))
        .await;
    assert_eq!(setup.login(&by_old).await.as_deref(), Ok("web"));
    setup.refuses(&by_new, "no known key").await;

    setup.publish(&new);
    until("the removed key's refusal", async || setup.login(&by_old).await.err()).await;
    assert_eq!(setup.login(&by_new).await.as_deref(), Ok("db"));

    setup.issuer.serve(|_| (503, String::new()));
    until("the outage", async || setup.login(&by_old).await.unwrap_err().contains("status 503").then_some(())).await;
    assert_eq!(setup.login(&by_new).await.as_deref(), Ok("db"));

    setup.publish(&new);
    let leader = setup.secure.cluster.leader(&setup.secure.servers).await;
    setup.secure.servers[leader].kill();
    assert_eq!(until("a login at the new leader", async || setup.login(&by_new).await.ok()).await, "db");
}

#[tokio::test]
async fn a_method_is_stored_only_with_a_usable_url_and_takes_every_kind_of_key() {
    let setup = Setup::new(1).await;
    setup.issuer.serve(|request| match request.path.as_str() {
        "/keys" => (200, SIGNED.to_owned()),
        "/moved" => (302, "/keys".to_owned()),
        "/loop" => (302, "/loop".to_owned()),
        "/plain" => (302, format!("http://{}/keys", request.header("host"))),
        "/large" => (200, " ".repeat(2 << 20)),
        "/page" => (200, "<html>".to_owned()),
        _ => (404, String::new()),
    });
    let config = |path: &str, ca: &str| json!({"JWKSURL": format!("{}{path}", setup.issuer.url), "JWKSCACert": ca, "BoundAudiences": ["consul"]});
    for (path, ca, reason) in [
        ("/keys", "", "certificate"),
        ("/absent", &setup.ca, "status 404"),
        ("/loop", &setup.ca, "too many redirects"),
        ("/plain", &setup.ca, "from HTTPS to HTTP"),
        ("/large", &setup.ca, "larger than"),
        ("/page", &setup.ca, "not a JSON Web Key Set"),
    ] {
        let (status, refusal) = setup.put_method(config(path, ca)).await;
        let is_explained = refusal.contains("Invalid Auth Method: error checking JWKSURL") && refusal.contains(reason);
        assert!(status == 500 && is_explained, "{path}: {refusal}");
    }
    let requests = setup.issuer.requests().len();
    let method = json!({"Name": "m", "Type": "jwt", "Config": config("/keys", &setup.ca)});
    assert_eq!(setup.secure.send_request(&setup.client, "", "PUT", "/v1/acl/auth-method", method).await.0, 403);
    assert_eq!(setup.issuer.requests().len(), requests, "an anonymous caller chooses no URL");

    setup.create_method(config("/moved", &setup.ca)).await;
    let signed: Value = serde_json::from_str(SIGNED).unwrap();
    for (algorithm, bearer) in signed["tokens"].as_object().unwrap() {
        let bearer = bearer.as_str().unwrap();
        assert_eq!(setup.login(bearer).await.as_deref(), Ok("web"), "{algorithm}");
        let mut parts: Vec<&str> = bearer.split('.').collect();
        parts[1] = "e30";
        setup.refuses(&parts.join("."), "no known key").await;
    }
}

#[tokio::test]
async fn discovery_binds_the_issuer() {
    let setup = Setup::new(1).await;
    let signer = Signer::new().unwrap();
    let url = setup.issuer.url.clone();
    let keys = key_set(&signer);
    let document = json!({"issuer": url, "jwks_uri": format!("{url}/keys")}).to_string();
    let discovery = "/.well-known/openid-configuration";
    setup.issuer.serve(move |request| (200, if request.path.ends_with(discovery) { &document } else { &keys }.clone()));
    let config = |url: &str| json!({"OIDCDiscoveryURL": url, "OIDCDiscoveryCACert": setup.ca});
    let (_, refusal) = setup.put_method(config(&format!("{url}/other"))).await;
    assert!(refusal.contains("error checking OIDCDiscoveryURL: the provider's issuer is"), "{refusal}");
    setup.create_method(config(&url)).await;
    let by = |issuer: &str| {
        signer.sign(&json!({"iss": issuer, "sub": "web", "aud": "any", "iat": 1, "exp": 4.9e9})).unwrap()
    };
    setup.refuses(&by(&url), "set BoundAudiences").await;

    let mut bound = config(&url);
    bound["BoundAudiences"] = json!(["any"]);
    bound["ClaimMappings"] = json!({"sub": "service"});
    assert_eq!(setup.put_method(bound).await.0, 200);
    assert_eq!(setup.login(&by(&url)).await.as_deref(), Ok("web"));
    setup.refuses(&by("another"), "invalid issuer").await;
    setup.refuses(&signer.sign(&json!({"iss": url, "iat": 1})).unwrap(), "must expire").await;
}

#[tokio::test]
async fn auto_config_verifies_introductions_by_keys_at_a_url() {
    let mut setup = Setup::new(1).await;
    let signer = Signer::new().unwrap();
    setup.publish(&signer);
    setup.secure.servers[0].stop().await;
    let own = setup.secure.folder.join("server1");
    for file in std::fs::read_dir(&own).unwrap().map(|entry| entry.unwrap().path()) {
        let Ok(mut config) = serde_json::from_slice::<Value>(&std::fs::read(&file).unwrap()) else { continue };
        if let Some(authorization) = config.pointer_mut("/auto_config/authorization/static") {
            *authorization = json!({"jwks_url": setup.issuer.url, "jwks_ca_cert": setup.ca});
            write(&file, &config.to_string());
        }
    }
    setup.secure.servers[0].start();
    let settings = json!({"tls": {"defaults": {"ca_file": setup.secure.folder.join("operator/consul-agent-ca.pem"),
        "verify_outgoing": true}, "internal_rpc": {"verify_server_hostname": true}},
        "auto_config": {"enabled": true, "intro_token": token(&signer, "new"), "server_addresses": [setup.secure.servers[0].ip]}});
    let files = setup.secure.config_dir("new");
    std::fs::create_dir(&files).unwrap();
    write(&files.join("agent.json"), &settings.to_string());
    setup.secure.healthy().await;
    setup.secure.joined(&setup.secure.agent(10, "new", &files, &[])).await;
}

/// An API server that knows the users of these tokens, and quotes any other token in its refusal.
fn api_server(request: &Request, reviewer: &str, users: &[(String, &str)]) -> (u16, String) {
    if request.header("authorization") != format!("Bearer {reviewer}") {
        return (401, request.header("authorization").to_owned());
    }
    let response = match request.path.as_str() {
        "/apis/authentication.k8s.io/v1/tokenreviews" => {
            let review: Value = serde_json::from_str(&request.body).unwrap();
            match users.iter().find(|(token, _)| review["spec"]["token"] == *token) {
                Some((_, user)) => json!({"status": {"authenticated": true, "user": {"username": user, "uid": "7"}}}),
                None => json!({"status": {"error": format!("unknown: {}", review["spec"]["token"])}}),
            }
        }
        "/api/v1/namespaces/shop/serviceaccounts/renamed" => {
            json!({"metadata": {"annotations": {"consul.hashicorp.com/service-name": "api"}}})
        }
        _ => json!({"metadata": {}}),
    };
    (201, response.to_string())
}

#[tokio::test]
async fn kubernetes_reviews_service_account_tokens() {
    let setup = Setup::new(1).await;
    let signer = Signer::new().unwrap();
    let names = [
        "system:serviceaccount:shop:web",
        "system:serviceaccount:shop:renamed",
        "system:serviceaccount:lab:web",
        "admin",
    ];
    let users = names.map(|name| (token(&signer, name), name));
    let reviewer = token(&signer, "reviewer");
    let known = (reviewer.clone(), users.clone());
    setup.issuer.serve(move |request| api_server(request, &known.0, &known.1));
    let method = |arguments: &[&str]| {
        let root = format!("-token={}", setup.secure.root);
        lictor(Some(&setup.client), &[&["acl", "auth-method"], arguments, &["-name=m", &root]].concat())
    };
    let host = format!("-kubernetes-host={}", setup.issuer.url);
    let (code, _, error) = method(&["create", "-type=kubernetes", &host]);
    assert!(code == 1 && error.contains("Missing required '-kubernetes-ca-cert' flag"), "{error}");
    let ca = format!("-kubernetes-ca-cert={}", setup.ca);
    let wrong = token(&signer, "wrong");
    let (code, _, error) =
        method(&["create", "-type=kubernetes", &host, &ca, "-kubernetes-service-account-jwt", &wrong]);
    assert_eq!(code, 0, "{error}");
    setup.bind("serviceaccount.namespace == shop", "${serviceaccount.name}-${serviceaccount.uid}").await;
    let refusal = setup.login(&users[0].0).await.unwrap_err();
    assert!(refusal.contains("status 401") && !refusal.contains(&wrong), "{refusal}");

    assert_eq!(method(&["update", "-kubernetes-service-account-jwt", &reviewer]).0, 0);
    assert_eq!(setup.login(&users[0].0).await.as_deref(), Ok("web-7"));
    assert_eq!(setup.login(&users[1].0).await.as_deref(), Ok("api-7"));
    setup.refuses(&users[2].0, "Permission denied").await;
    setup.refuses(&users[3].0, "not a service account").await;
    setup.refuses(&wrong, "lookup failed: unknown").await;
    let requests = setup.issuer.requests().len();
    setup.refuses("not-a-jwt", "three parts").await;
    assert_eq!(setup.issuer.requests().len(), requests);
    let logs = setup.client.log() + &setup.secure.servers[0].log();
    assert!([&reviewer, &wrong, &users[0].0].iter().all(|secret| !logs.contains(*secret)));
}
