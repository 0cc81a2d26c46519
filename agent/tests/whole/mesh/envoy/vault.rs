//! A real Vault as the CA. `VAULT` names the program.

use super::*;
use http_body_util::StreamBody;
use hyper::body::{Frame, Incoming};
use std::path::PathBuf;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

const CONFIGURATION: &str = "/v1/connect/ca/configuration";

/// A server with TLS; killed when dropped.
struct Vault {
    child: Child,
    address: String,
    dir: PathBuf,
    http: reqwest::Client,
}

impl Drop for Vault {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

impl Vault {
    /// It has the policy of the manual, as `lictor`.
    async fn start(cluster: &Cluster) -> Self {
        let program = std::env::var("VAULT").expect("VAULT must name Vault");
        require(&program);
        let address = format!("{}:8200", cluster.ip(30));
        let dir = cluster.dir.join("vault");
        std::fs::create_dir_all(&dir).unwrap();
        let mut command = Command::new(program);
        command.args([
            "server",
            "-dev-tls",
            "-dev-root-token-id=root",
            "-dev-no-store-token",
            "-dev-listen-address",
            &address,
            "-dev-tls-cert-dir",
        ]);
        let child =
            command.arg(&dir).stdout(File::create(dir.join("log")).unwrap()).stderr(Stdio::null()).spawn().unwrap();
        let tls = lictor_pki::client::config(lictor_pki::ServerTrust::Anyone, None, &["http/1.1"]);
        let http = reqwest::Client::builder().no_proxy().tls_backend_preconfigured(tls).build().unwrap();
        let vault = Self { child, address: format!("https://{address}"), dir, http };
        until("Vault", async || vault.unseal_key()).await;
        let policy =
            include_str!("../../../../../docs/mesh-ca.md").split("```vault\n").nth(1).unwrap().split("```").next();
        vault.post("sys/policies/acl/lictor", json!({"policy": policy})).await;
        vault
    }

    fn unseal_key(&self) -> Option<String> {
        let log = std::fs::read_to_string(self.dir.join("log")).ok()?;
        Some(log.split_once("Unseal Key: ")?.1.split_once('\n')?.0.to_owned())
    }

    async fn post(&self, path: &str, body: Value) -> Value {
        let request = self.http.post(format!("{}/v1/{path}", self.address)).header("x-vault-token", "root");
        let response = request.body(body.to_string()).send().await.unwrap();
        let status = response.status();
        let text = response.text().await.unwrap();
        assert!(status.is_success(), "{path}: {text}");
        serde_json::from_str(&text).unwrap_or_default()
    }

    /// Shortens the rest of a token's life to an hour, and waits until its holder has extended it.
    async fn expect_renewal(&self, token: &Value) {
        let shortened = self.post("auth/token/renew", json!({"token": token, "increment": 3600})).await;
        assert_eq!(shortened["auth"]["lease_duration"], 3600);
        until("the renewal of the token", async || {
            let found = self.post("auth/token/lookup", json!({"token": token})).await;
            (found["data"]["ttl"].as_u64()? > 3600).then_some(())
        })
        .await;
    }

    fn config(&self, key: &str, credentials: &Value) -> Value {
        json!({
            "Address": self.address, "CAFile": self.dir.join("vault-ca.pem"), "TLSServerName": "localhost",
            "RootPKIPath": "connect-root", "IntermediatePKIPath": "connect-intermediate", key: credentials,
        })
    }
}

/// Returns each gRPC message of a stream.
async fn grpc_echo(ip: Ipv4Addr) {
    let listener = TcpListener::bind((ip, 8081)).await.unwrap();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let echo = service_fn(async |request: http::Request<Incoming>| {
                http::Response::builder().header("content-type", "application/grpc").body(request.into_body())
            });
            tokio::spawn(
                hyper::server::conn::http2::Builder::new(TokioExecutor::new())
                    .serve_connection(TokioIo::new(stream), echo),
            );
        }
    });
}

/// Opens a stream. The result sends a message, and expects it back.
async fn grpc_stream(ip: Ipv4Addr, port: u16) -> Option<impl AsyncFnMut()> {
    let stream = TokioIo::new(TcpStream::connect((ip, port)).await.ok()?);
    let (mut client, connection) = hyper::client::conn::http2::handshake(TokioExecutor::new(), stream).await.ok()?;
    tokio::spawn(connection);
    let (sender, mut messages) = tokio::sync::mpsc::unbounded_channel::<Result<Frame<Bytes>, Infallible>>();
    let body = StreamBody::new(futures_util::stream::poll_fn(move |context| messages.poll_recv(context)));
    let request =
        http::Request::post("http://echo/Echo/Stream").header("content-type", "application/grpc").body(body).unwrap();
    let mut response =
        client.send_request(request).await.ok().filter(|response| !response.headers().contains_key("grpc-status"))?;
    Some(async move || {
        let message = Bytes::from_static(&[0, 0, 0, 0, 1, 7]);
        sender.send(Ok(Frame::data(message.clone()))).unwrap();
        assert_eq!(response.frame().await.unwrap().unwrap().into_data().unwrap(), message);
    })
}

#[tokio::test]
#[ignore = "needs Envoy and Vault: name them in ENVOY and VAULT, and pass --ignored"]
async fn connections_survive_new_roots_a_move_to_vault_and_a_restart_of_the_agent() {
    let program = program();
    let (mesh, mut client) = Mesh::with_client(program, 3).await;
    let vault = Vault::start(&mesh.secure.cluster).await;
    for (name, protocol) in [("api", "tcp"), ("echo", "grpc")] {
        mesh.entry(json!({"Kind": "service-defaults", "Name": name, "Protocol": protocol})).await;
    }
    mesh.intention("web", "*", json!({"Action": "allow"})).await;
    let ip = mesh.secure.cluster.ip(22);
    grpc_echo(ip).await;
    let proxy = json!({"DestinationServiceName": "echo", "LocalServiceAddress": ip, "LocalServicePort": 8081});
    let service =
        json!({"Kind": "connect-proxy", "Name": "echo-sidecar-proxy", "Address": ip, "Port": 21100, "Proxy": proxy});
    mesh.secure.put(&client, &mesh.secure.root, "/v1/agent/service/register", service).await;
    let echo = mesh.envoy(&client, ip, mesh.token(&["echo"]).await, &["-proxy-id", "echo-sidecar-proxy"]);
    let api = mesh.service(&client, 20, "api", &[]).await;
    let web = mesh.service(&client, 21, "web", &["api", "echo"]).await;
    mesh.expect(&web, UPSTREAM, "/", "api").await;
    let mut round_trip = until("a gRPC stream", async || grpc_stream(web.ip, UPSTREAM + 1).await).await;
    let mut stream = TcpStream::connect((web.ip, UPSTREAM)).await.unwrap();

    let token = vault.post("auth/token/create", json!({"policies": ["lictor"], "ttl": "24h"})).await;
    let token = &token["auth"]["client_token"];
    let to_vault = json!({"Provider": "vault", "Config": vault.config("Token", token)});
    let built_in =
        |kind, bits| json!({"Provider": "consul", "Config": {"PrivateKeyType": kind, "PrivateKeyBits": bits}});
    // A restarted agent renews its leaves.
    for config in [Some(to_vault), None, Some(built_in("ec", 384)), Some(built_in("rsa", 2048))] {
        let old = [mesh.serial(&api).await, mesh.serial(&echo).await, mesh.serial(&web).await];
        let change = async {
            match &config {
                Some(config) => mesh.secure.put(&client, &mesh.secure.root, CONFIGURATION, config.clone()).await,
                None => {
                    vault.expect_renewal(token).await;
                    client.kill();
                    client.start();
                }
            }
            for (envoy, old) in [&api, &echo, &web].into_iter().zip(old) {
                until("a new certificate", async || {
                    (!mesh.serial(envoy).await.as_array()?.contains(&old[0])).then_some(())
                })
                .await;
            }
        };
        mesh.without_failure(&web, &format!("{config:?}"), change).await;
        round_trip().await;
    }
    mesh.expect(&api, 19000, "/stats?filter=listener_modified", "listener_manager.listener_modified: 0").await;
    stream.write_all(b"GET / HTTP/1.0\r\n\r\n").await.unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).await.unwrap();
    assert!(response.ends_with("api"), "{response}");
    assert!(mesh.secure.servers.iter().all(|server| !server.log().contains(token.as_str().unwrap())));
}

#[tokio::test]
#[ignore = "needs Vault: name it in VAULT, and pass --ignored"]
async fn a_new_federation_logs_in_renews_its_intermediates_and_outlasts_a_sealed_vault() {
    let cluster = Cluster::new();
    let vault = Vault::start(&cluster).await;
    vault.post("sys/auth/approle", json!({"type": "approle"})).await;
    vault
        .post(
            "auth/approle/role/lictor",
            json!({"role_id": "lictor", "token_policies": "lictor", "token_ttl": 5, "token_max_ttl": 5}),
        )
        .await;
    let secret = vault.post("auth/approle/role/lictor/secret-id", json!({})).await["data"]["secret_id"]
        .as_str()
        .unwrap()
        .to_owned();
    crate::support::cluster::write(&vault.dir.join("secret"), &format!("{secret}\r\n"));
    // With the 30 s before its start, an intermediate is due after 10 s.
    let limit = async |life| vault.post("sys/mounts/connect-root/tune", json!({"max_lease_ttl": life})).await;
    vault.post("sys/mounts/connect-root", json!({"type": "pki"})).await;
    let root =
        vault.post("connect-root/root/generate/internal", json!({"common_name": "Example", "key_type": "ec"})).await;
    limit("50s").await;
    let login =
        json!({"Type": "approle", "Params": {"role_id": "lictor", "secret_id_file_path": vault.dir.join("secret")}});
    let connect = json!({"enabled": true, "ca_provider": "vault", "ca_config": vault.config("AuthMethod", &login)});
    let file = cluster.dir.join("server.json");
    crate::support::cluster::write(
        &file,
        &json!({"connect": connect, "primary_datacenter": "dc1", "retry_join_wan": [cluster.ip(1)]}).to_string(),
    );
    let servers = [(1, "dc1"), (2, "dc2")].map(|(host, name)| {
        cluster.agent(
            host,
            name,
            &["-server", "-bootstrap-expect=1", "-datacenter", name, "-config-file", file.to_str().unwrap()],
        )
    });
    for server in &servers {
        cluster.up(server).await;
        let active = async || cluster.json(server, "/v1/connect/ca/roots").await["Roots"][0].clone();
        until("a second intermediate", async || active().await["IntermediateCerts"].get(1).map(drop)).await;
        assert_eq!(active().await["RootCert"].as_str().unwrap().trim(), root["data"]["certificate"]);
    }
    limit("700h").await;
    let shown = cluster.json(&servers[0], CONFIGURATION).await;
    assert!(shown["Provider"] == "vault" && shown["Config"].get("AuthMethod").is_none(), "{shown}");
    assert_eq!(cluster.put(&servers[1], CONFIGURATION, shown.to_string()).await.unwrap(), (200, String::new()));
    let elsewhere = cluster.put(&servers[0], CONFIGURATION, shown.to_string().replace(":8200", ":8209")).await.unwrap();
    assert!(elsewhere.1.contains("must provide a Vault token"), "{elsewhere:?}");

    let troubles = async || cluster.json(&servers[0], "/v1/health/troubles").await.to_string();
    vault.post("sys/seal", json!({})).await;
    let trouble =
        until("the trouble", async || Some(troubles().await).filter(|text| text.contains("certificates work until 2")))
            .await;
    assert!(trouble.contains("Vault is sealed"), "{trouble}");
    for server in &servers {
        let leaf = cluster.json(server, "/v1/agent/connect/ca/leaf/web").await;
        assert_eq!(leaf["CertPEM"].as_str().unwrap().matches("BEGIN").count(), 2);
    }
    vault.post("sys/unseal", json!({"key": vault.unseal_key()})).await;
    until("its end", async || (!troubles().await.contains("Vault")).then_some(())).await;
    assert!(!servers[0].log().contains(&secret));
}
