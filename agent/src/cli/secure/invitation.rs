//! `secure join-token` and `secure join`: an invitation, and the configuration that a client agent makes of it.

use super::files::{self, CA, CONFIG, PRIVATE, PUBLIC};
use super::folder::{self, Cluster, INVITATION_KEY};
use super::init::merge;
use super::{ISSUER, config_dir, config_dir_flag, connection, no_randomness, random_uuid, start_command};
use crate::cli::args::{required, text};
use crate::cli::os;
use crate::cli::tls::now;
use crate::cli::verb::{CommandError, Environment, Output};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use clap::{ArgMatches, Command};
use lictor_api::acl::jwt;
use lictor_base::time::parse_duration;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::path::Path;

/// What a new agent needs to join. It is encoded as one command-line argument.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Invitation {
    node: String,
    token: String,
    cluster: Cluster,
}

pub(crate) fn join_token_arguments(command: Command) -> Command {
    command
        .args([
            text("node", "NAME", "Name of the new agent"),
            text("valid", "DURATION", "How long the invitation is valid").default_value("1h"),
            folder::datacenter_flag(),
            folder::flag(),
        ])
        .after_help("Prints a command to run once on the new machine.")
}

pub(crate) fn join_token(matches: &ArgMatches, environment: &Environment) -> Result<Output, CommandError> {
    let node = required(matches, "node")?;
    let valid = required(matches, "valid")?;
    let life = parse_duration(&valid).map_err(|bad| CommandError::Usage(format!("-valid={valid}: {bad}")))?;
    let folder = connection::selected(matches, environment)?;
    let key = folder.operator().join(INVITATION_KEY);
    let signer = jwt::Signer::read(&files::read(&key)?).ok_or_else(|| files::damaged(&key))?;
    let audience = folder.audience();
    let cluster = Cluster { servers: folder.servers().into_values().collect(), secret: None, ..folder.cluster };
    let issued = now();
    let claims = json!({
        "iss": ISSUER, "aud": audience, "sub": node, "iat": issued, "exp": issued + life.as_secs(), "jti": random_uuid()?,
    });
    let token = signer.sign(&claims).ok_or_else(no_randomness)?;
    let invitation = URL_SAFE_NO_PAD.encode(files::json(&Invitation { node, token, cluster }));
    Ok(Output::line(format_args!("lictor secure join -invitation={invitation}")))
}

pub(crate) fn join_arguments(command: Command) -> Command {
    command.args([text("invitation", "TEXT", "Invitation printed by secure join-token"), config_dir_flag()]).after_help(
        "Writes the configuration of a client agent, which gets its certificate, key and token at its first start.",
    )
}

pub(crate) fn join(matches: &ArgMatches, _: &Environment) -> Result<Output, CommandError> {
    let invitation = Invitation::decode(&required(matches, "invitation")?)?;
    let dir = config_dir(matches)?;
    let Some(existing) = [CONFIG, CA].map(|name| dir.join(name)).into_iter().find(|path| path.exists()) else {
        invitation.write(&dir)?;
        return Ok(Output::line(format_args!("==> Start the agent: {}", start_command(&dir))));
    };
    if !invitation.replace_in(&dir)? {
        return Err(CommandError::Refused(format!(
            "{} already exists, and is not from an invitation of this node to this cluster. Use another -folder, or remove {CONFIG} and {CA} if no agent needs them.",
            existing.display()
        )));
    }
    Ok(Output::line("==> Replaced the invitation. Restart the agent if it is waiting for its settings."))
}

impl Invitation {
    pub(crate) fn decode(text: &str) -> Result<Self, CommandError> {
        let read = URL_SAFE_NO_PAD.decode(text).ok().and_then(|text| serde_json::from_slice(&text).ok());
        read.ok_or_else(|| {
            CommandError::Usage("-invitation is incomplete: copy the whole line of secure join-token".to_owned())
        })
    }

    /// Replaces an earlier invitation of this node to this cluster, and keeps all other settings. Returns whether there is one.
    fn replace_in(&self, dir: &Path) -> Result<bool, CommandError> {
        let Self { node, token, cluster } = self;
        let Ok(mut config) = files::read_json::<Value>(&dir.join(CONFIG)) else { return Ok(false) };
        let is_same = config["auto_config"]["intro_token"].is_string()
            && config["node_name"] == *node
            && config["datacenter"] == cluster.datacenter
            && files::read(&dir.join(CA)).is_ok_and(|authority| authority == cluster.authority);
        if is_same {
            merge(&mut config, json!({"auto_config": {"intro_token": token, "server_addresses": cluster.servers}}));
            files::write(dir, CONFIG, PRIVATE, &files::json(&config))?;
        }
        Ok(is_same)
    }

    /// Writes the agent's configuration into a directory, whose path must be absolute.
    pub(crate) fn write(&self, dir: &Path) -> Result<(), CommandError> {
        let Self { node, token, cluster } = self;
        let authority = dir.join(CA).display().to_string();
        let settings = json!({
            "node_name": node, "datacenter": cluster.datacenter, "domain": cluster.domain, "data_dir": os::fs::data_dir().display().to_string(),
            "tls": {"defaults": {"ca_file": authority}, "internal_rpc": {"verify_server_hostname": true}},
            "auto_config": {"enabled": true, "intro_token": token, "server_addresses": cluster.servers},
        });
        files::make_dir(dir)?;
        files::write(dir, CA, PUBLIC, &cluster.authority)?;
        files::write(dir, CONFIG, PRIVATE, &files::json(&settings))
    }
}
