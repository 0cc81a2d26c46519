//! The agent's invitation (its credential for enrolment), and the record in its saved settings of which one it used.

use super::{AutoConfigError, FILE, edit_settings, machine_id, read_settings};
use crate::net::join::resolve;
use crate::rpc::client::Client;
use lictor_api::acl::invitation::InvitationKind;
use lictor_api::rpc::settings::EnrolledSettings;
use lictor_api::rpc::{Failed, SettingsRequest};
use lictor_catalog::enrolment::Invitee;
use lictor_config::encoding::read_text;
use lictor_config::{Introduction, Resolved};
use lictor_dispatch::tasks::reenrol::{AgentInvitation, SettingsChange};
use std::net::SocketAddr;

/// Builds the request for settings, with the introduction token from the configuration or from its file.
pub(super) fn request(config: &Resolved, introduction: &Introduction) -> Result<SettingsRequest, AutoConfigError> {
    let token = match &introduction.token_file {
        Some(path) if introduction.token.reveal().is_empty() => {
            let text = read_text(path).map_err(|cause| AutoConfigError::Read { path: path.clone(), cause })?;
            text.trim().to_owned()
        }
        _ => introduction.token.reveal().to_owned(),
    };
    Ok(SettingsRequest {
        datacenter: config.datacenter.clone(),
        node: config.node_name.as_str().into(),
        token,
        passed: false,
    })
}

/// Whether `request` presents a group invitation other than the one that issued `settings`.
pub(super) fn is_move_due(settings: &EnrolledSettings, request: &SettingsRequest) -> bool {
    matches!(InvitationKind::of(&request.token), Some(InvitationKind::Group(_)))
        && !settings.is_issued_by(&request.token)
}

pub(super) fn warn_of_gossip_key(old: &EnrolledSettings, new: &EnrolledSettings) {
    if !old.gossips() && new.gossips() {
        tracing::warn!(
            "the new invitation has given this machine the gossip key, unlike its last one, and it gossips once it starts with \
             that. If -no-gossip was forgotten, invite it again with that flag, and replace the gossip key"
        );
    }
}

pub(super) fn warn_of_new_name(saved: &EnrolledSettings) {
    let name = saved.node_name().or_else(|| saved.recorded_name()).unwrap_or("FORMER_NAME");
    tracing::warn!(
        "the invitation is for another group or node, so the agent enrols anew. Its former tokens stay valid until you run: \
         lictor secure revoke {name}"
    );
}

/// Whether an unused invitation gives the agent another name, so that the saved settings do not apply.
pub(super) fn renames(settings: &EnrolledSettings, request: &SettingsRequest) -> bool {
    let is_other_name = match (InvitationKind::of(&request.token), settings.node_name()) {
        (None, _) => false,
        (Some(InvitationKind::Group(group)), name) => {
            name.is_none_or(|name| !Invitee::Group(group.to_owned()).includes(name))
        }
        (Some(_), _) => settings.recorded_name().is_some_and(|name| name != &*request.node),
    };
    is_other_name && !settings.has_used(&request.token)
}

pub(super) struct ConfiguredInvitation<'a> {
    client: &'a Client,
    config: &'a Resolved,
    /// The request that presents the invitation. `None` if there is no introduction token, or it is not an invitation.
    request: Option<SettingsRequest>,
}

impl<'a> ConfiguredInvitation<'a> {
    pub(super) fn new(client: &'a Client, config: &'a Resolved) -> Self {
        // An unreadable token file is no error: it may have been removed after the enrolment.
        let request =
            config.auto_config.introduction.as_ref().and_then(|introduction| request(config, introduction).ok());
        Self { client, config, request: request.filter(|request| InvitationKind::of(&request.token).is_some()) }
    }

    pub(super) const fn exists(&self) -> bool {
        self.request.is_some()
    }

    fn saved_settings(&self) -> Option<EnrolledSettings> {
        read_settings(&self.config.data_dir.as_ref()?.join(FILE)).ok()?
    }

    /// Marks the invitation as used once the agent's token has worked, so that it cannot undo a later revocation.
    pub(super) fn mark_used(&self) {
        if let Some(request) = &self.request {
            edit_settings(self.config, |settings| settings.record_use(request));
        }
    }
}

impl AgentInvitation for ConfiguredInvitation<'_> {
    fn is_usable(&self) -> bool {
        self.request.as_ref().is_some_and(|request| {
            matches!(InvitationKind::of(&request.token), Some(InvitationKind::Group(_)))
                || self.saved_settings().is_some_and(|settings| !settings.has_used(&request.token))
        })
    }

    async fn servers(&self) -> Vec<SocketAddr> {
        let Some(introduction) = &self.config.auto_config.introduction else { return Vec::new() };
        // Ignore a failure: the gossip join task looks up the same names, and logs it.
        resolve(&introduction.servers, self.config.ports.server).await.unwrap_or_default()
    }

    async fn present(&self, server: SocketAddr) -> Result<SettingsChange, Failed> {
        let request = self.request.as_ref().ok_or(Failed::NotSent)?;
        let machine =
            machine_id(self.config.data_dir.as_deref()).map_err(|error| Failed::Refused(error.to_string()))?;
        let new = super::request_from(self.client, server, request, machine).await?;

        let old = self.saved_settings().unwrap_or_default();
        edit_settings(self.config, |settings| settings.clone_from(&new));

        match new.node_name() {
            Some(name) if name != self.config.node_name => Err(Failed::Refused(format!(
                "the machine's ID has changed, so its name is now {name}: restart the agent"
            ))),
            _ if !new.gossips() && self.config.gossips => {
                let reason = "its new invitation is without gossip: restart it, and then replace the gossip key";
                Err(Failed::Refused(reason.to_owned()))
            }
            _ => {
                warn_of_gossip_key(&old, &new);
                Ok(SettingsChange::new(old, new))
            }
        }
    }
}
