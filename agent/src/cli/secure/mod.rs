//! `secure`: all that a cluster needs so that only its own agents and clients take part, in files that are ready to use.

use super::args::{required, text, texts, word, words};
use super::tls::{authority_files, create, now, refused};
use super::verb::{Failure, Output, World};
use crate::acl::jwt;
use crate::ca::agents::{self, NewAuthority, NewCertificate, Pair};
use crate::cause::cause;
use crate::time::parse_duration;
use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use clap::{ArgMatches, Command};
use ring::rand::{SecureRandom as _, SystemRandom};
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::fs::DirBuilder;
use std::net::IpAddr;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

/// Issuer and audience of introductions.
const WORD: &str = "lictor";
/// Life of the authority and of the servers' certificates in days.
const AUTHORITY_DAYS: u32 = 3650;
const SERVER_DAYS: u32 = 730;

/// What stays with the operator, in the folder `operator`.
const CLUSTER: &str = "cluster.json";
const INTRODUCTIONS: &str = "introductions-key.pem";
const MANAGEMENT: &str = "management-token";

/// What introductions are made of, beside their key.
#[derive(Debug, Serialize, Deserialize)]
struct Known {
    datacenter: String,
    domain: String,
    servers: Vec<IpAddr>,
    authority: String,
}

/// What a new agent is given, in one word.
#[derive(Debug, Serialize, Deserialize)]
struct Invitation {
    node: String,
    token: String,
    cluster: Known,
}

pub(crate) fn init_arguments(command: Command) -> Command {
    command
        .args([
            texts("server", "IP", "Address of a server; once for each"),
            text("folder", "PATH", "Where the files go").default_value("secure"),
            text("installed", "PATH", "Where each server will have its files; by default they are used where they are made"),
            text("datacenter", "NAME", "Datacenter").default_value("dc1"),
            text("domain", "NAME", "Domain of the cluster").default_value("consul"),
        ])
        .after_help(
            "Makes an authority, certificates, the key of gossip, tokens and the configuration of each server. Copy the folder of\n\
             each server to it, and keep the folder operator. Replaces no file.",
        )
}

pub(crate) fn init(matches: &ArgMatches, _: &World) -> Result<Output, Failure> {
    let servers = words(matches, "server").iter().map(|server| server.parse()).collect::<Result<Vec<IpAddr>, _>>();
    let servers = servers.map_err(|_bad| Failure::Usage("-server must be an IP address".to_owned()))?;
    if servers.is_empty() {
        return Err(Failure::Usage("Give the address of each server: -server=IP".to_owned()));
    }
    let folder = std::path::absolute(required(matches, "folder")?);
    let folder = folder.map_err(|error| Failure::Refused(format!("-folder: {}", cause(&error))))?;
    let (datacenter, domain) = (required(matches, "datacenter")?, required(matches, "domain")?);
    let installed = word(matches, "installed").map(PathBuf::from);
    if folder.exists() {
        return Err(Failure::Refused(format!("{} already exists.", folder.display())));
    }

    let new = NewAuthority { name: format!("{domain} agents"), days: AUTHORITY_DAYS, ..NewAuthority::default() };
    let authority = agents::found(&new, now()).map_err(refused)?;
    let introductions = jwt::Signer::new().ok_or_else(no_randomness)?;
    let mut gossip = [0; 32];
    SystemRandom::new().fill(&mut gossip).map_err(|_unspecified| no_randomness())?;
    let secrets = Secrets { gossip: STANDARD.encode(gossip), management: secret()?, agent: secret()?, dns: secret()? };
    let cluster = Known { datacenter, domain, servers, authority: authority.certificate.clone() };

    let operator = made(&folder.join("operator"))?;
    let [certificate, key] = authority_files(&cluster.domain);
    create(&operator.join(certificate), 0o644, &authority.certificate)?;
    create(&operator.join(key), 0o600, &authority.key)?;
    create(&operator.join(INTRODUCTIONS), 0o600, &introductions.pem())?;
    create(&operator.join(MANAGEMENT), 0o600, &format!("{}\n", secrets.management))?;
    create(&operator.join(CLUSTER), 0o600, &json(&cluster))?;
    let mut told = String::new();
    for (number, address) in (1..).zip(&cluster.servers) {
        let own = made(&folder.join(format!("server{number}")))?;
        let name = format!("server.{}.{}", cluster.datacenter, cluster.domain);
        let new = NewCertificate {
            names: vec![name, "localhost".to_owned()],
            addresses: vec![*address, [127, 0, 0, 1].into()],
            days: SERVER_DAYS,
            for_agents: true,
        };
        let Pair { certificate, key } = agents::certify(&new, &authority, now()).map_err(refused)?;
        create(&own.join("authority.pem"), 0o644, &authority.certificate)?;
        create(&own.join("certificate.pem"), 0o644, &certificate)?;
        create(&own.join("key.pem"), 0o600, &key)?;
        let (public, there) = (introductions.public_pem(), installed.as_ref().unwrap_or(&own));
        create(&own.join("agent.json"), 0o600, &json(&server(&cluster, *address, there, &secrets, &public)))?;
        if installed.is_some() {
            told += &format!("==> Copy {} to {} on {address}\n", own.display(), there.display());
        }
        told += &format!("==> Start on {address}: lictor agent -config-dir={} -data-dir=PATH\n", there.display());
    }
    told += &format!("==> Keep {}: it lets new agents in, and holds the management token\n", operator.display());
    Ok(Output::text(told))
}

struct Secrets {
    gossip: String,
    management: String,
    agent: String,
    dns: String,
}

/// The configuration of a server.
fn server(cluster: &Known, own: IpAddr, installed: &Path, secrets: &Secrets, public: &str) -> serde_json::Value {
    let file = |name: &str| installed.join(name).display().to_string();
    let others: Vec<&IpAddr> = cluster.servers.iter().filter(|server| **server != own).collect();
    json!({
        "server": true, "bootstrap_expect": cluster.servers.len(), "datacenter": cluster.datacenter,
        "domain": cluster.domain, "bind_addr": own, "retry_join": others, "encrypt": secrets.gossip,
        // Without TLS only this machine is served.
        "client_addr": "127.0.0.1", "addresses": {"https": own}, "ports": {"https": 8501},
        "tls": {
            "defaults": {"ca_file": file("authority.pem"), "cert_file": file("certificate.pem"), "key_file": file("key.pem")},
            "internal_rpc": {"verify_incoming": true, "verify_server_hostname": true},
        },
        "acl": {
            "enabled": true, "default_policy": "deny", "create_tokens": true,
            "tokens": {"initial_management": secrets.management, "agent": secrets.agent, "dns": secrets.dns},
        },
        "auto_config": {"authorization": {"enabled": true, "static": {
            "jwt_validation_pub_keys": [public], "bound_issuer": WORD, "bound_audiences": [WORD],
            "claim_mappings": {"sub": "node_name"}, "claim_assertions": ["value.node_name == \"${node}\""],
        }}},
    })
}

pub(crate) fn join_token_arguments(command: Command) -> Command {
    command
        .args([
            text("node", "NAME", "Name of the new agent"),
            text("valid", "DURATION", "How long it can be used").default_value("1h"),
            text("folder", "PATH", "Where the files of secure init are").default_value("secure"),
        ])
        .after_help("Prints a command to run once on the new machine.")
}

pub(crate) fn join_token(matches: &ArgMatches, _: &World) -> Result<Output, Failure> {
    let (node, valid) = (required(matches, "node")?, required(matches, "valid")?);
    let life = parse_duration(&valid).map_err(|bad| Failure::Usage(format!("-valid={valid}: {bad}")))?;
    let operator = PathBuf::from(required(matches, "folder")?).join("operator");
    let read = |name: &str| {
        let path = operator.join(name);
        std::fs::read_to_string(&path)
            .map_err(|error| Failure::Refused(format!("{} cannot be read: {}", path.display(), cause(&error))))
    };
    let damaged = |name: &str| Failure::Refused(format!("{} is damaged", operator.join(name).display()));
    let cluster: Known = serde_json::from_str(&read(CLUSTER)?).map_err(|_secret| damaged(CLUSTER))?;
    let signer = jwt::Signer::read(&read(INTRODUCTIONS)?).ok_or_else(|| damaged(INTRODUCTIONS))?;
    let begun = now();
    let claims = json!({"iss": WORD, "aud": WORD, "sub": node, "iat": begun, "exp": begun + life.as_secs()});
    let token = signer.sign(&claims).ok_or_else(no_randomness)?;
    let invitation = URL_SAFE_NO_PAD.encode(json(&Invitation { node, token, cluster }));
    Ok(Output::line(format_args!("lictor secure join -invitation={invitation}")))
}

pub(crate) fn join_arguments(command: Command) -> Command {
    command
        .args([
            text("invitation", "TEXT", "What secure join-token has printed"),
            text("folder", "PATH", "Where the agent's files go").default_value("/etc/lictor"),
        ])
        .after_help(
            "Writes the configuration of a client agent, which gets its certificate, key and token at its first start.",
        )
}

pub(crate) fn join(matches: &ArgMatches, _: &World) -> Result<Output, Failure> {
    let text = required(matches, "invitation")?;
    let read = URL_SAFE_NO_PAD.decode(&text).ok().and_then(|text| serde_json::from_slice::<Invitation>(&text).ok());
    let unreadable =
        || Failure::Usage("-invitation is incomplete: copy the whole line of secure join-token".to_owned());
    let Invitation { node, token, cluster } = read.ok_or_else(unreadable)?;
    let folder = std::path::absolute(required(matches, "folder")?);
    let folder = folder.map_err(|error| Failure::Refused(format!("-folder: {}", cause(&error))))?;
    let configuration = folder.join("agent.json");
    if configuration.exists() {
        return Err(Failure::Refused(format!("{} already exists.", configuration.display())));
    }
    let authority = made(&folder)?.join("authority.pem");
    let settings = json!({
        "node_name": node, "datacenter": cluster.datacenter, "domain": cluster.domain,
        "tls": {"defaults": {"ca_file": authority}, "internal_rpc": {"verify_server_hostname": true}},
        "auto_config": {"enabled": true, "intro_token": token, "server_addresses": cluster.servers},
    });
    create(&authority, 0o644, &cluster.authority)?;
    create(&configuration, 0o600, &json(&settings))?;
    Ok(Output::line(format_args!("==> Start the agent: lictor agent -config-dir={} -data-dir=PATH", folder.display())))
}

/// A new folder for its owner alone, or one that is there.
fn made(folder: &Path) -> Result<PathBuf, Failure> {
    let made = DirBuilder::new().recursive(true).mode(0o700).create(folder);
    made.map_err(|error| Failure::Refused(format!("cannot make {}: {}", folder.display(), cause(&error))))?;
    Ok(folder.to_owned())
}

fn json<T: Serialize>(value: &T) -> String {
    serde_json::to_string_pretty(value).expect("a value with text for keys, in memory") + "\n"
}

fn secret() -> Result<String, Failure> {
    let mut bytes = [0; 16];
    SystemRandom::new().fill(&mut bytes).map_err(|_unspecified| no_randomness())?;
    Ok(uuid::Builder::from_random_bytes(bytes).into_uuid().to_string())
}

fn no_randomness() -> Failure {
    Failure::Refused("the system gives no randomness".to_owned())
}
