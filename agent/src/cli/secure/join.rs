//! `secure join`: puts an invitation into the configuration of a client agent.

use super::files::{self, CA, CONFIG, PRIVATE, PUBLIC};
use super::init::merge;
use super::invitation::Invitation;
use super::{certificates, config_dir, config_dir_flag, start_command};
use crate::cli::args::{flag_value, is_on, required, text};
use crate::cli::os;
use crate::cli::verb::{CommandError, Environment, Output};
use clap::{ArgMatches, Command};
use lictor_api::acl::invitation::InvitationKind;
use lictor_config::flags::switch;
use lictor_runtime::background::enrol::enrolment_files;
use lictor_runtime::tls::ServerCas;
use rustls::pki_types::CertificateDer;
use serde_json::{Value, json};
use std::path::{Path, PathBuf};

const GOSSIP_SETTING: &str = "gossip setting";
const GETS_KEY: &str = "The machine runs without gossip, and this invitation would give it the gossip key. Make one with \
                        -no-gossip, or add -with-gossip if that is intended.";
const HAD_KEY: &str = "==> To withdraw a gossip key that it had, replace the key with lictor keyring.\n";
const IMAGE_WARNING: &str =
    "==> For an image, leave the agent's data directory empty: copies of one count as one machine\n";

pub(crate) fn arguments(command: Command) -> Command {
    let invitation = text(
        "invitation",
        "TEXT",
        "Invitation printed by secure join-token [env: LICTOR_INVITATION, LICTOR_INVITATION_FILE]",
    );
    let replace = switch("replace", "Also replace an invitation for another node, group, cluster or gossip setting");
    let with_gossip = switch("with-gossip", "With -replace, let a machine without gossip get the gossip key");
    command.args([invitation, replace, with_gossip, config_dir_flag()]).after_help(
        "Writes the configuration of a client agent, which gets its certificate, key and tokens at its first start. A \
         group's machine moves to a new invitation at its next start. Any other agent that has enrolled uses one only if the \
         servers refuse its token, or if its name changes.",
    )
}

pub(crate) fn run(matches: &ArgMatches, environment: &Environment) -> Result<Output, CommandError> {
    let invitation = match Invitation::read(flag_value(matches, "invitation"), environment.env)? {
        Some(invitation) => invitation,
        None => Invitation::decode(&required(matches, "invitation")?, "-invitation")?,
    };
    let dir = config_dir(matches)?;
    if dir.join(CONFIG).exists() {
        return update(&invitation, &dir, matches);
    }
    if dir.join(CA).exists() && !trusts(&dir, &os::fs::data_dir(), &invitation) && !is_on(matches, "replace") {
        return Err(conflict(&dir.join(CA), "CA"));
    }
    invitation.write(&dir, &os::fs::data_dir())?;
    let warning = if invitation.is_for_group() { IMAGE_WARNING } else { "" };
    Ok(Output::text(format!("==> Start the agent: {}\n{warning}", start_command(&dir))))
}

/// Replaces an earlier invitation, and keeps all other settings.
fn update(invitation: &Invitation, dir: &Path, matches: &ArgMatches) -> Result<Output, CommandError> {
    let may_differ = is_on(matches, "replace");
    let path = dir.join(CONFIG);
    let old: Value = serde_json::from_str(&files::read(&path)?).unwrap_or_default();
    let Some(old_token) = old["auto_config"]["intro_token"].as_str() else {
        return Err(CommandError::Refused(format!(
            "{} already exists, and is not from an invitation. Use another -folder, or remove it if no agent needs it.",
            path.display()
        )));
    };

    let enrolment = enrolment_files(&data_dir(&old), old_token);
    let had_gossip = old["disable_gossip"] != true;
    let gains_key = !had_gossip && !invitation.no_gossip;
    let mut new = old.clone();
    let report = match difference(invitation, &old, dir) {
        None => {
            let Invitation { token, cluster, .. } = invitation;
            merge(&mut new, json!({"auto_config": {"intro_token": token, "server_addresses": cluster.servers}}));
            if new == old {
                return Ok(Output::line("==> Nothing has changed: the agent has this invitation already."));
            }
            // Updates the CA file, so that a machine image with an empty data directory stops trusting a replaced CA.
            let configured = configured_cas(dir);
            if certificates(&cluster.authority).iter().any(|authority| !configured.contains(authority)) {
                files::write(dir, CA, PUBLIC, &cluster.authority)?;
            }
            if invitation.is_for_group() {
                "==> Replaced the invitation. Restart the agent, which then moves to it and gets new tokens."
            } else {
                "==> Replaced the invitation. After a restart, the agent uses it if it has no valid token."
            }
        }
        Some(_) if may_differ && gains_key && !is_on(matches, "with-gossip") => {
            return Err(CommandError::Refused(GETS_KEY.to_owned()));
        }
        Some(subject) if may_differ => {
            if let Some(settings) = new.as_object_mut() {
                settings.remove("node_name");
                settings.remove("disable_gossip");
            }
            merge(&mut new, invitation.settings(dir));
            files::write(dir, CA, PUBLIC, &invitation.cluster.authority)?;
            // With its old enrolment files, the agent would first rejoin its former cluster, which may be compromised.
            for file in &enrolment {
                files::remove(file)?;
            }
            if subject == GOSSIP_SETTING {
                "==> Replaced the invitation. Restart the agent.\n\
                 ==> It may keep its former tokens, unless you revoked it before you made this invitation."
            } else {
                "==> Replaced the invitation. Restart the agent, which then enrols with it.\n\
                 ==> Its former tokens stay valid until you run: lictor secure revoke FORMER_NAME"
            }
        }
        Some(subject) => return Err(conflict(&path, subject)),
    };

    // The cached CAs are removed only after an enrolment: without one, the directory may be another agent's.
    if may_differ && !enrolment.is_empty() {
        files::remove(&data_dir(&old).join(ServerCas::FILE))?;
    }
    files::write(dir, CONFIG, PRIVATE, &files::json(&new))?;

    let mut output = Output::line(report);
    if had_gossip && new["disable_gossip"] == true {
        output.stdout.extend(HAD_KEY.bytes());
    }
    Ok(output)
}

/// What the invitation would change about the agent's identity.
fn difference(invitation: &Invitation, config: &Value, dir: &Path) -> Option<&'static str> {
    let is_same_invitee = match &invitation.node {
        Some(node) => config["node_name"] == *node,
        None => {
            config["auto_config"]["intro_token"].as_str().and_then(InvitationKind::of)
                == InvitationKind::of(&invitation.token)
        }
    };
    if !trusts(dir, &data_dir(config), invitation) {
        Some("CA")
    } else if config["datacenter"] != invitation.cluster.datacenter {
        Some("datacenter")
    } else if is_same_invitee {
        // Only a new invitation is compared: the operator may have added `disable_gossip` to the current one.
        let is_new = config["auto_config"]["intro_token"] != invitation.token;
        (is_new && (config["disable_gossip"] == true) != invitation.no_gossip).then_some(GOSSIP_SETTING)
    } else {
        Some("node or group")
    }
}

fn data_dir(config: &Value) -> PathBuf {
    config["data_dir"].as_str().map_or_else(os::fs::data_dir, PathBuf::from)
}

fn configured_cas(dir: &Path) -> Vec<CertificateDer<'static>> {
    certificates(&files::read(&dir.join(CA)).unwrap_or_default())
}

/// Whether the agent trusts one of the invitation's CAs. During a CA replacement, either side may list two.
fn trusts(dir: &Path, data_dir: &Path, invitation: &Invitation) -> bool {
    let mut trusted = configured_cas(dir);
    trusted.extend(ServerCas::load(data_dir).in_place_of(&trusted));
    certificates(&invitation.cluster.authority).iter().any(|certificate| trusted.contains(certificate))
}

fn conflict(path: &Path, subject: &str) -> CommandError {
    CommandError::Refused(format!(
        "{} already exists, and is for another {subject}. Use another -folder, or add -replace to change the agent's {subject}.",
        path.display()
    ))
}
