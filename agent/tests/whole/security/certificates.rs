//! Certificates and keys as other tools write them.

use crate::support::cluster::{Agent, Cluster, LICTOR, lictor, require, until, write};
use serde_json::json;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

/// Shell functions for the scripts below. A script leaves `ca.pem` (or the directory `trusted`), `cert.pem` and `key.pem`.
const FUNCTIONS: &str = r#"
set -e
NAMES=subjectAltName=DNS:server.dc1.consul,DNS:localhost
key() { case $2 in
    P-*) openssl genpkey -algorithm EC -pkeyopt ec_paramgen_curve:$2 -out $1;;
    ED25519) openssl genpkey -algorithm ED25519 -out $1;;
    *) openssl genrsa -out $1 $2;;
esac; }
# ca KEY [ARGUMENTS]
ca() { key ca.key $1; shift; openssl req -x509 -new -key ca.key -subj "${SUBJECT:-/CN=ca}" -days 9 -out ca.pem "$@"; }
# leaf KEY EXTENSIONS [ARGUMENTS]
leaf() {
    key key.pem $1; printf "$NAMES\n$2\n" > extensions; shift 2
    openssl req -new -key key.pem -subj "${LEAF:-/CN=leaf}" -out request
    openssl x509 -req -in request -CA ${BY:-ca}.pem -CAkey ${BY:-ca}.key -days 9 -extfile extensions -out cert.pem "$@"
}
# intermediate KEY EXTENSIONS
intermediate() { LEAF=/CN=sub leaf $1 "basicConstraints=critical,CA:TRUE\n$2"; mv cert.pem sub.pem; mv key.pem sub.key; BY=sub; }
plain() { ca P-256; leaf P-256 ""; }
own() { key key.pem $1; shift; openssl req -x509 -new -key key.pem -subj /CN=own -addext $NAMES -out cert.pem "$@"; cp cert.pem ca.pem; }
rewrite() { file=$1; shift; "$@" < $file > new; mv new $file; }
"#;

const ALGORITHMS: &[&str] = &[
    "ca P-256; leaf P-384 '' -sha512",
    "ca P-384; leaf P-256 '' -sha256",
    "ca P-384; leaf P-521 '' -sha512",
    "ca P-521; leaf P-256 '' -sha256",
    "ca P-521; leaf 2048 '' -sha384",
    "ca P-521 -sha512; leaf P-521 '' -sha512",
    "ca ED25519; leaf ED25519 ''",
    "ca 2048; leaf 3072 '' -sha512",
    "ca 2048 -sha1; leaf P-256 '' -sha384",
    "ca 2048; leaf P-256 '' -sigopt rsa_padding_mode:pss -sigopt rsa_pss_saltlen:digest",
    "ca 2048; leaf 2048 '' -sha512 -sigopt rsa_padding_mode:pss -sigopt rsa_pss_saltlen:digest",
];

const ENCODINGS: &[&str] = &[
    "ca P-256; leaf 2048 ''; rewrite key.pem openssl rsa -traditional",
    "ca P-256; leaf P-384 ''; rewrite key.pem openssl ec",
    "ca P-256; leaf P-521 ''; (openssl ecparam -name secp521r1; openssl ec -in key.pem) > new; mv new key.pem",
    "plain; rewrite key.pem openssl ec -no_public",
    "plain; rewrite key.pem openssl ec -conv_form compressed",
    "plain; rewrite key.pem sed 's/ PRIVATE/ EC PRIVATE/'",
    r"plain; for file in ca cert key; do rewrite $file.pem awk '{ printf $0 ORS }' ORS='\r\n'; done",
    "plain; rewrite ca.pem openssl x509 -text; rewrite cert.pem openssl x509 -text; rewrite key.pem openssl pkey -text",
    "plain; cat key.pem cert.pem ca.pem > all; cp all key.pem; cp all cert.pem",
    "ca 2048; mv ca.pem other; plain; cat other ca.pem other > new; mv new ca.pem",
    "plain; mkdir -p trusted/a/b; cp ca.pem trusted/a/b; echo text > trusted/a/README; ln -s .. trusted/a/loop",
];

const EXTENSIONS: &[&str] = &[
    "ca P-256; leaf P-256 extendedKeyUsage=anyExtendedKeyUsage",
    r"ca P-256; leaf P-256 'extendedKeyUsage=critical,serverAuth,clientAuth,codeSigning\nkeyUsage=critical,digitalSignature'",
    "ca P-256; leaf P-256 certificatePolicies=critical,2.999.1",
    "ca P-256; leaf P-256 basicConstraints=critical,CA:TRUE",
    r"ca P-256; leaf P-256 '2.999.2=ASN1:NULL\ncrlDistributionPoints=URI:http://ca.invalid/crl' -set_serial 0",
    "ca P-256 -addext 'nameConstraints=critical,permitted;DNS:consul,permitted;DNS:localhost'; leaf P-256 ''",
    "ca P-256 -addext 2.999.2=critical,ASN1:NULL; leaf P-256 ''",
    "SUBJECT=/DC=com/DC=example/OU=a/OU=b+CN=ca/emailAddress=a@example.com ca P-256; LEAF=/ leaf P-256 ''",
    "ca P-256; NAMES=subjectAltName=DNS:*.dc1.consul,DNS:localhost,URI:urn:a,email:a@example.com; leaf P-256 ''",
];

const CHAINS: &[&str] = &[
    "ca P-521; intermediate P-384 ''; leaf P-256 '' -sha512; cat sub.pem >> cert.pem",
    "ca P-256; intermediate P-256 ''; leaf P-256 ''; cat ca.pem sub.pem >> cert.pem",
    "ca P-256; intermediate P-256 ''; leaf P-256 ''; mv sub.pem ca.pem",
    r"ca P-256; intermediate P-256 'certificatePolicies=critical,2.999.1\ninhibitAnyPolicy=critical,0\nextendedKeyUsage=anyExtendedKeyUsage'
      leaf P-256 ''; cat sub.pem >> cert.pem",
    "key ca.key P-256; openssl req -new -key ca.key -subj /CN=old | openssl x509 -req -key ca.key -out ca.pem; leaf P-256 ''",
    "own P-256",
    "own P-521 -sha512",
    "own 2048 -sha1",
    "own P-256 -addext basicConstraints=critical,CA:FALSE",
    "plain; cp cert.pem ca.pem",
];

/// Runs a script in a new directory.
fn generate(cluster: &Cluster, script: &str) -> PathBuf {
    require("openssl");
    let folder = cluster.dir.join("certificates");
    std::fs::create_dir_all(&folder).unwrap();
    let mut shell = Command::new("sh");
    let output =
        shell.args(["-c", &format!("{FUNCTIONS}{script}")]).env("LICTOR", LICTOR).current_dir(&folder).output();
    let output = output.unwrap();
    assert!(output.status.success(), "{script}: {}", String::from_utf8_lossy(&output.stderr));
    folder
}

/// The name of the setting for the trusted certificates, and their path.
fn trusted(folder: &Path) -> (&'static str, PathBuf) {
    if folder.join("trusted").exists() { ("path", folder.join("trusted")) } else { ("file", folder.join("ca.pem")) }
}

/// Mutual TLS on all ports.
fn settings(folder: &Path, verify_name: bool) -> String {
    let (kind, ca) = trusted(folder);
    let certificate = folder.join("cert.pem");
    let key = folder.join("key.pem");
    format!(
        "enable_agent_tls_for_checks = true\ntls {{ defaults {{ ca_{kind} = {ca:?} cert_file = {certificate:?} key_file = {key:?} \
         verify_incoming = true verify_outgoing = true verify_server_hostname = {verify_name} }} }}"
    )
}

/// Registers a check, and returns its status and its first output.
async fn check(cluster: &Cluster, agent: &Agent, mut definition: serde_json::Value) -> (String, String) {
    definition["Name"] = json!("c");
    definition["Interval"] = json!("1s");
    cluster.put(agent, "/v1/agent/check/deregister/c", "").await.unwrap();
    cluster.put(agent, "/v1/agent/check/register", definition.to_string()).await.unwrap();
    until("the check's output", async || {
        let checks = cluster.json(agent, "/v1/agent/checks").await;
        let text = |name: &str| checks["c"][name].as_str().filter(|text| !text.is_empty()).map(str::to_owned);
        text("Status").zip(text("Output"))
    })
    .await
}

/// A server, and a client agent whose write has reached it.
async fn pair(cluster: &Cluster, settings: &str, script: &str) -> (Agent, Agent) {
    let settings = format!("-hcl={settings}");
    let server = cluster.agent(1, "server", &["-dev", "-https-port=8501", &settings]);
    until(&format!("a server with {script}"), async || cluster.get(&server, "/v1/status/leader").await.ok()).await;
    let client = cluster.agent(2, "client", &[&format!("-retry-join={}", server.ip), &settings]);
    let written = async || cluster.put(&client, "/v1/kv/a", "1").await.ok().filter(|(status, _)| *status == 200);
    until(&format!("a write with {script}"), written).await;
    (server, client)
}

/// Each set must work between agents, for the command line, and for checks.
async fn accepted(scripts: &[&str]) {
    for script in scripts {
        let cluster = Cluster::new();
        let folder = generate(&cluster, script);
        let (server, client) = pair(&cluster, &settings(&folder, true), script).await;
        let (kind, ca) = trusted(&folder);
        let url = format!("https://{}:8501", server.ip);
        let (code, value, error) = lictor(
            None,
            &[
                "kv",
                "get",
                &format!("-http-addr={url}"),
                "-tls-server-name=localhost",
                &format!("-ca-{kind}={}", ca.display()),
                &format!("-client-cert={}", folder.join("cert.pem").display()),
                &format!("-client-key={}", folder.join("key.pem").display()),
                "a",
            ],
        );
        assert_eq!((code, value.trim()), (0, "1"), "{script}: {error}");
        let definition = json!({"HTTP": format!("{url}/v1/status/leader"), "TLSServerName": "localhost"});
        let (status, output) = check(&cluster, &client, definition).await;
        assert_eq!(status, "passing", "{script}: {output}");
        assert!(!server.log().contains("runtime: TLS: "), "{script}: {}", server.log());
    }
}

#[tokio::test]
#[ignore = "needs openssl: install it, and pass --ignored"]
async fn curves_and_hashes() {
    accepted(ALGORITHMS).await;
}

#[tokio::test]
#[ignore = "needs openssl: install it, and pass --ignored"]
async fn key_encodings_and_files() {
    accepted(ENCODINGS).await;
}

#[tokio::test]
#[ignore = "needs openssl: install it, and pass --ignored"]
async fn extensions_and_names() {
    accepted(EXTENSIONS).await;
}

#[tokio::test]
#[ignore = "needs openssl: install it, and pass --ignored"]
async fn chains_and_pinned_certificates() {
    accepted(CHAINS).await;
}

#[tokio::test]
#[ignore = "needs openssl: install it, and pass --ignored"]
async fn version_1_works_where_no_name_is_verified() {
    let cluster = Cluster::new();
    let script = "plain; openssl x509 -req -in request -CA ca.pem -CAkey ca.key -out cert.pem";
    let folder = generate(&cluster, script);
    let (server, client) = pair(&cluster, &settings(&folder, false), script).await;
    let definition = |skip| json!({"TCP": format!("{}:8501", server.ip), "TCPUseTLS": true, "TLSSkipVerify": skip});
    assert_eq!(check(&cluster, &client, definition(true)).await.0, "passing");
    let (_, output) = check(&cluster, &client, definition(false)).await;
    assert!(output.contains("it has no subject alternative name"), "{output}");
}

#[tokio::test]
#[ignore = "needs openssl: install it, and pass --ignored"]
async fn a_check_reaches_openssl_on_p_521_with_either_version() {
    let cluster = Cluster::new();
    let folder = generate(&cluster, "ca P-521; NAMES='subjectAltName=DNS:*.internal'; leaf P-521 ''");
    let agent = cluster.agent(1, "agent", &["-dev", &format!("-hcl={}", settings(&folder, false))]);
    cluster.up(&agent).await;
    for (port, version) in [(9002, "-tls1_2"), (9003, "-tls1_3")] {
        let address = format!("{}:{port}", agent.ip);
        let mut server = tokio::process::Command::new("openssl");
        server.args(["s_server", "-www", version, "-accept", &address, "-groups", "P-521", "-Verify", "1"]);
        server.args(["-cert", "cert.pem", "-key", "key.pem", "-CAfile", "ca.pem"]).current_dir(&folder);
        let _server = server.stdout(Stdio::null()).stderr(Stdio::null()).kill_on_drop(true).spawn().unwrap();
        until("openssl's port", async || tokio::net::TcpStream::connect(&address).await.ok()).await;
        let definition = json!({"HTTP": format!("https://{address}/"), "TLSServerName": "web.internal"});
        let (status, output) = check(&cluster, &agent, definition).await;
        assert_eq!(status, "passing", "{version}: {output}");
    }
}

#[test]
#[ignore = "needs openssl: install it, and pass --ignored"]
fn validate_names_the_cause_and_the_remedy() {
    for (script, expected) in [
        ("plain; rewrite key.pem openssl pkcs8 -topk8 -passout pass:secret", "passphrase; decrypt it"),
        ("plain; rewrite key.pem openssl ec -aes128 -passout pass:secret", "passphrase; decrypt it"),
        ("ca P-256; leaf 1024 ''", "unsupported kind; use"),
        ("ca P-256; leaf P-224 ''", "unsupported kind; use"),
        ("ca 1024; leaf P-256 ''", "fewer than 2048 bits"),
        ("ca 2048; leaf P-256 '' -sha1", "unsupported algorithm; have it signed"),
        ("ca P-256; leaf P-256 2.999.2=critical,ASN1:NULL", "critical extension; issue it"),
        ("ca P-256 -addext 'nameConstraints=permitted;DNS:example'; leaf P-256 ''", "name constraints"),
        ("plain; key key.pem P-521", "the key is not that of the certificate"),
    ] {
        let cluster = Cluster::new();
        let folder = generate(&cluster, script);
        let file = folder.join("agent.hcl");
        write(&file, &format!("data_dir = \"/d\"\n{}", settings(&folder, true)));
        let (_, _, warnings) = lictor(None, &["validate", file.to_str().unwrap()]);
        assert!(warnings.contains(expected), "{script}: {warnings}");
    }
}

#[test]
#[ignore = "needs openssl: install it, and pass --ignored"]
fn cert_create_signs_with_any_ca() {
    let sign =
        "$LICTOR tls cert create -server -ca=ca.pem -key=ca.key; openssl verify -CAfile ca.pem dc1-server-consul-0.pem";
    for ca in [
        "ca 2048; rewrite ca.key openssl rsa -traditional",
        "ca P-384; rewrite ca.key openssl ec",
        "ca P-521",
        "ca ED25519",
        "ca P-256 -addext subjectKeyIdentifier=none -addext authorityKeyIdentifier=none",
        "SUBJECT=/C=DE/DC=com/DC=example/OU=a/OU=b/OU=c+CN=ca/emailAddress=a@example.com ca P-256",
    ] {
        generate(&Cluster::new(), &format!("{ca}; {sign}"));
    }
}
