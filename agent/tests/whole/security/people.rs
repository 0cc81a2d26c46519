//! People sign in through a client agent of a production cluster, and the audit log names them.

use crate::support::cluster::{Agent, LICTOR, lictor, require, until, write};
use crate::support::production::Secure;
use crate::support::provider::{CLIENT_ID, CLIENT_SECRET, Provider};
use serde_json::{Value, json};
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::process::{Child, Command, Stdio};

const REDIRECT_URI: &str = "http://localhost:8550/oidc/callback";

struct Company {
    secure: Secure,
    client: Agent,
    provider: Provider,
    /// A client that follows no redirect.
    browser: reqwest::Client,
}

impl Company {
    async fn new(servers: u8) -> Self {
        let secure = Secure::new(servers).await;
        let client = secure.client(9, "web1").await;
        let provider = Provider::start(secure.cluster.ip(20)).await;
        let browser = secure.tls(None).redirect(reqwest::redirect::Policy::none()).build().unwrap();
        let company = Self { secure, client, provider, browser };
        company.sso(&["-admins=platform", "-readers=engi\"neering"]);
        company
    }

    fn admin(&self, args: &[&str]) -> (i32, String, String) {
        let server = self.secure.servers.iter().find(|server| server.runs());
        let flags = args.iter().position(|arg| arg.starts_with('-')).unwrap_or(args.len());
        lictor(server, &[&args[..flags], &["-token", &self.secure.root], &args[flags..]].concat())
    }

    /// Runs `acl sso`, and returns all that it prints.
    fn sso(&self, flags: &[&str]) -> String {
        self.sso_at(&self.provider.server.url, [CLIENT_ID, CLIENT_SECRET], flags)
    }

    fn sso_at(&self, issuer: &str, [id, secret]: [&str; 2], flags: &[&str]) -> String {
        let file = self.secure.cluster.dir.join("secret");
        write(&file, &format!("{secret}\n"));
        let file = file.to_str().unwrap();
        let fixed = ["acl", "sso", "-name=company", "-issuer", issuer, "-client-id", id, "-client-secret-file", file];
        let (code, out, err) = self.admin(&[&fixed, flags].concat());
        assert!(code == 0 && out.contains(REDIRECT_URI) && !out.contains(secret), "{out}{err}");
        out + &err
    }

    async fn post(&self, step: &str, body: Value) -> (u16, String) {
        self.secure.send_request(&self.client, "", "POST", &format!("/v1/acl/oidc/{step}"), body).await
    }

    async fn auth_url(&self) -> String {
        let start = json!({"AuthMethod": "company", "RedirectURI": REDIRECT_URI, "ClientNonce": "mine"});
        let (status, body) = self.post("auth-url", start).await;
        assert_eq!(status, 200, "{body}");
        serde_json::from_str::<Value>(&body).unwrap()["AuthURL"].as_str().unwrap().to_owned()
    }

    /// The address to which the provider sends a browser that opens `url`.
    async fn visit(&self, url: &str) -> String {
        self.browser.get(url).send().await.unwrap().headers()["location"].to_str().unwrap().to_owned()
    }

    /// Begins a sign-in, and returns the body of its callback.
    async fn callback(&self) -> Value {
        let redirect = reqwest::Url::parse(&self.visit(&self.auth_url().await).await).unwrap();
        let mut callback = Value::from_iter(redirect.query_pairs());
        (callback["AuthMethod"], callback["ClientNonce"]) = (json!("company"), json!("mine"));
        callback
    }

    /// The secret of a person's new token.
    async fn sign_in(&self, name: &str, group: &str) -> String {
        self.provider.set_person(name, group);
        let (status, body) = self.post("callback", self.callback().await).await;
        assert_eq!(status, 200, "{body}");
        serde_json::from_str::<Value>(&body).unwrap()["SecretID"].as_str().unwrap().to_owned()
    }

    async fn refuses(&self, callback: Value, reason: &str) {
        let (status, body) = self.post("callback", callback).await;
        assert!(status >= 400 && body.contains(reason) && !body.contains(CLIENT_SECRET), "{reason}: {status} {body}");
    }

    async fn status(&self, token: &str, method: &str, path: &str) -> u16 {
        self.secure.send_request(&self.client, token, method, path, json!(1)).await.0
    }

    /// A command of a person, whose home directory is the cluster's.
    fn command(&self, args: &[&str]) -> Command {
        let mut command = Command::new(LICTOR);
        command.args(args).env_clear().env("HOME", &self.secure.cluster.dir).env("BROWSER", "/bin/true");
        command.env("CONSUL_HTTP_ADDR", self.client.url(""));
        command
    }

    /// Starts `login`, and returns it with the address that it shows.
    fn start_login(&self, flags: &[&str]) -> (Child, String) {
        let mut command = self.command(&[&["login", "-method=company"], flags].concat());
        command.env("CONSUL_HTTP_TOKEN_FILE", "/no/such/file").env("CONSUL_HTTP_TOKEN", "ended");
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
        let mut lines = BufReader::new(child.stderr.as_mut().unwrap()).lines().map(Result::unwrap);
        let url = lines.find(|line| line.contains("/authorize")).expect("an address").trim().to_owned();
        (child, url)
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_a_correct_sign_in_gives_a_token() {
    let company = Company::new(1).await;
    let [admin, reader] = [company.sign_in("ops", "platform").await, company.sign_in("dev", "engi\"neering").await];
    assert_eq!(
        [company.status(&admin, "PUT", "/v1/kv/a").await, company.status(&reader, "PUT", "/v1/kv/a").await],
        [200, 403]
    );
    assert_eq!(company.status(&reader, "GET", "/v1/kv/a").await, 200);
    let method =
        company.secure.send_request(&company.client, &reader, "GET", "/v1/acl/auth-method/company", json!(1)).await;
    assert!(method.0 == 200 && !method.1.contains(CLIENT_SECRET), "{method:?}");

    let callback = company.callback().await;
    for (field, value, reason) in [
        ("ClientNonce", "", "another client"),
        ("state", "AAAA", "unknown"),
        ("iss", "http://other", "issuer"),
        ("iss", "", "issuer"),
        ("code", "0", "invalid_grant"),
    ] {
        let mut wrong = callback.clone();
        wrong[field] = json!(value);
        company.refuses(wrong, reason).await;
    }
    assert_eq!(company.post("callback", callback.clone()).await.0, 200);
    company.refuses(callback, "already completed").await;

    let info = json!({"sub": "a", "groups": ["platform"]});
    for (claims, user_info, reason) in [
        (json!({"sub": "a", "nonce": "other"}), &info, "nonce"),
        (json!({"sub": "a", "aud": "other"}), &info, "aud"),
        (json!({"sub": "a", "aud": [CLIENT_ID, "other"]}), &info, "aud"),
        (json!({"sub": "a", "azp": "other"}), &info, "azp"),
        (json!({"sub": "a", "iss": "http://other"}), &info, "iss"),
        (json!({"sub": "a", "exp": 1_700_000_100}), &info, "exp"),
        (json!({"sub": "b"}), &info, "another subject"),
        (json!({"sub": "a", "groups": ["platform"]}), &Value::Null, "UserInfo"),
        (json!({"sub": "a", "_claim_names": {"groups": "src"}}), &json!({"sub": "a"}), "only referred to"),
        (json!({"sub": "a", "groups": ["sales"], "phone": "1"}), &json!({"sub": "a"}), "[\"sales\"]"),
    ] {
        company.provider.set_claims(claims, user_info.clone());
        company.refuses(company.callback().await, reason).await;
    }
    let unlisted = json!({"AuthMethod": "company", "RedirectURI": format!("{REDIRECT_URI}/")});
    assert_eq!(company.post("auth-url", unlisted).await.0, 400);

    // With `-claim=email`, only a verified address counts. The tokens of the former rules stay, and the command says so.
    assert!(company.sso(&["-claim=email", "-admins=ops@example.com"]).contains("still valid"));
    company.sign_in("ops", "none").await;
    company.provider.set_claims(json!({"sub": "a", "email": "ops@example.com"}), info);
    company.refuses(company.callback().await, "no binding rule").await;

    let callback = company.callback().await;
    company.provider.server.serve(|_| (503, String::new()));
    company.refuses(callback, &company.provider.server.url).await;
    assert!(company.secure.admin_request("GET", "/v1/health/troubles", Value::Null).await.contains("sign-in-failed"));
    assert_eq!(company.status(&admin, "PUT", "/v1/kv/a").await, 200);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_login_at_the_terminal_serves_only_its_shell_and_one_command_ends_it() {
    let company = Company::new(1).await;
    company.provider.set_person("ops", "platform");
    let (mut login, url) = company.start_login(&[]);
    writeln!(login.stdin.as_mut().unwrap(), "{REDIRECT_URI}?code=0&state=other\n{}", company.visit(&url).await)
        .unwrap();
    let output = login.wait_with_output().unwrap();
    let export = String::from_utf8(output.stdout).unwrap();
    let file = export.strip_prefix("export CONSUL_HTTP_TOKEN_FILE=").expect("a command").trim().trim_matches('\'');

    let put =
        |file: &str| company.command(&["kv", "put", "a", "1"]).env("CONSUL_HTTP_TOKEN_FILE", file).output().unwrap();
    assert!(put(file).status.success() && !put("").status.success());

    // A browser on this machine reaches the listener.
    let address = format!("{}:8550", company.secure.cluster.ip(21));
    company.sso(&["-admins=platform", &format!("-url=http://{address}/own")]);
    let mut method: Value =
        serde_json::from_str(&company.secure.admin_request("GET", "/v1/acl/auth-method/company", json!(1)).await)
            .unwrap();
    assert_eq!(method["Config"]["AllowedRedirectURIs"][1], format!("http://{address}/own/oidc/callback"));
    method["Config"]["AllowedRedirectURIs"][1] = json!(format!("http://{address}/oidc/callback"));
    company.secure.admin_request("PUT", "/v1/acl/auth-method/company", method).await;
    let (mut login, url) = company.start_login(&["-oidc-callback-listen-addr", &address]);
    assert_eq!(company.browser.get(format!("http://{address}/favicon.ico")).send().await.unwrap().status(), 400);
    assert_eq!(company.browser.get(company.visit(&url).await).send().await.unwrap().status(), 200);
    let mut rest = String::new();
    login.stderr.take().unwrap().read_to_string(&mut rest).unwrap();
    assert!(login.wait().unwrap().success() && rest.contains("Signed in as ops@example.com"), "{rest}");

    // Another person has chosen the same name.
    let claims = json!({"sub": "id-other", "preferred_username": "ops@example.com"});
    company.provider.set_claims(claims, json!({"sub": "id-other", "groups": "platform"}));
    assert_eq!(company.post("callback", company.callback().await).await.0, 200);
    let listed = || company.admin(&["acl", "token", "list", "-holder=ops@example.com"]).1.matches("Holder:").count();
    let (code, _, err) = company.admin(&["acl", "token", "delete", "-holder=ops@example.com"]);
    assert!(code == 1 && err.contains("id-ops") && err.contains("id-other") && listed() == 3, "{err}");

    assert_eq!(company.admin(&["acl", "token", "delete", "-holder=id-ops"]).0, 0);
    assert_eq!(listed(), 1);
    let rows = company.admin(&["audit", "-kind=acl-token"]).1;
    assert!(rows.contains("acl-token/ops@example.com") && rows.contains("ops@example.com (id-other)"), "{rows}");
    let error = String::from_utf8(put(file).stderr).unwrap();
    assert!(error.contains("run `lictor login` again"), "{error}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_audit_log_names_a_person_once_and_says_what_it_cannot_see() {
    let mut company = Company::new(3).await;
    let token = company.sign_in("ops", "platform").await;
    let reader = company.sign_in("dev", "engi\"neering").await;
    let intention = "/v1/connect/intentions/exact?source=web&destination=shop-api";
    company.secure.put(&company.client, &token, intention, json!({"Action": "deny"})).await;
    for server in &company.secure.servers {
        company.secure.put(server, &token, &format!("/v1/kv/via/{}", server.name), json!(1)).await;
    }
    assert_eq!(company.status(&reader, "DELETE", "/v1/kv/via/server1").await, 403);
    assert_eq!(company.status(&token, "POST", "/v1/acl/logout").await, 200);
    assert_eq!(company.status(&reader, "GET", "/v1/operator/audit").await, 403);
    company.client.kill();
    assert_eq!(company.admin(&["operator", "raft", "transfer-leader"]).0, 0);

    let rows = |flags: &[&str]| {
        let (code, out, err) = company.admin(&[&["audit", "-limit=50"], flags].concat());
        assert_eq!(code, 0, "{err}");
        Vec::from_iter(out.lines().skip(1).map(|line| Vec::from_iter(line.split_whitespace().skip(1)).join(" ")))
    };
    assert_eq!(
        rows(&["-kind=service-intentions", "SHOP-api"]),
        ["ops@example.com web1 write intention/web => shop-api"]
    );
    let writes = [3, 2, 1].map(|number| format!("ops@example.com server{number} write key/via/server{number}"));
    assert_eq!(rows(&["-who=id-ops", "-kind=key"]), writes);
    assert_eq!(rows(&["-denied", "-kind=key"]), ["dev@example.com web1 delete (denied) key/via/server1"]);
    assert_eq!(rows(&["-who=ops@"]).len(), 6, "with the login and the logout");
    assert!(rows(&["-kind=auth-method"])[0].starts_with('"'), "a description");

    let (code, _, err) = company.admin(&["audit", "-since=1h"]);
    assert!(code == 3 && err.contains("complete only from"), "{err}");
    company.secure.servers[2].kill();
    let (code, _, err) = company.admin(&["audit"]);
    assert!(code == 3 && err.contains("Lines of server3 may be missing"), "{err}");

    // The lines of a server that is removed are gone, so the logs are complete only from then on.
    let since = || serde_json::from_str::<Value>(&company.admin(&["audit", "-format=json"]).1).unwrap()["Since"].take();
    let before = since();
    let address = format!("-address={}:8300", company.secure.servers[2].ip);
    until("a shorter reach", async || {
        // Until gossip finds the server failed, the leader may add it again.
        company.admin(&["operator", "raft", "remove-peer", &address]);
        (since().as_str() > before.as_str() && company.admin(&["audit"]).0 == 0).then_some(())
    })
    .await;
}

/// A Vault in development mode; killed when dropped.
struct Vault {
    child: Child,
    url: String,
    http: reqwest::Client,
}

impl Drop for Vault {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

impl Vault {
    /// Sends a POST, or without a body a GET. Returns null if that fails, or has no response in JSON.
    async fn send(&self, token: &str, path: &str, body: Value) -> Value {
        let url = format!("{}/v1/{path}", self.url);
        let request = if body.is_null() { self.http.get(url) } else { self.http.post(url).body(body.to_string()) };
        let Ok(response) = request.header("x-vault-token", token).send().await else { return Value::Null };
        serde_json::from_slice(&response.bytes().await.unwrap()).unwrap_or_default()
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Vault: name it in VAULT, and pass --ignored"]
async fn a_person_signs_in_at_vault() {
    let program = std::env::var("VAULT").expect("VAULT must name Vault");
    require(&program);
    let company = Company::new(1).await;
    let address = format!("{}:8200", company.secure.cluster.ip(30));
    let flags = ["server", "-dev", "-dev-root-token-id=root", "-dev-no-store-token", "-dev-listen-address", &address];
    let child = Command::new(program).args(flags).stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap();
    let vault = Vault { child, url: format!("http://{address}"), http: company.browser.clone() };
    let root = async |path, body| vault.send("root", path, body).await;
    until("Vault", async || root("sys/auth", Value::Null).await["data"].as_object().map(drop)).await;

    root("sys/auth/userpass", json!({"type": "userpass"})).await;
    root("auth/userpass/users/ops", json!({"password": "password"})).await;
    let person = vault.send("", "auth/userpass/login/ops", json!({"password": "password"})).await["auth"].take();
    root("identity/group", json!({"name": "platform", "member_entity_ids": [person["entity_id"]]})).await;
    root("identity/oidc/scope/groups", json!({"template": "{\"groups\": {{identity.entity.groups.names}}}"})).await;
    root("identity/oidc/client/lictor", json!({"redirect_uris": [REDIRECT_URI], "assignments": ["allow_all"]})).await;
    let provider = json!({"allowed_client_ids": ["*"], "scopes_supported": ["groups"], "issuer": vault.url});
    root("identity/oidc/provider/company", provider).await;

    let client = root("identity/oidc/client/lictor", Value::Null).await["data"].take();
    let issuer = format!("{}/v1/identity/oidc/provider/company", vault.url);
    let credentials = ["client_id", "client_secret"].map(|field| client[field].as_str().unwrap());
    company.sso_at(&issuer, credentials, &["-scopes=groups", "-admins=platform"]);

    // Vault's page makes this request for the person.
    let url = company.auth_url().await;
    let path = format!("identity/oidc/provider/company/authorize?{}", url.split_once('?').unwrap().1);
    let mut callback = vault.send(person["client_token"].as_str().unwrap(), &path, Value::Null).await;
    (callback["AuthMethod"], callback["ClientNonce"], callback["Iss"]) = (json!("company"), json!("mine"), json!(""));
    let (status, body) = company.post("callback", callback).await;
    assert_eq!(status, 200, "{body}");
    let token: Value = serde_json::from_str(&body).unwrap();
    assert_eq!(
        (&token["Holder"]["Subject"], &token["Policies"][0]["Name"]),
        (&person["entity_id"], &json!("global-management"))
    );
}
