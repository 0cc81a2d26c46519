//! Machines that enrol with a group's invitation. They save no settings, so each start presents the invitation again,
//! as if the last response had been lost.

use super::host::{SimHost, decoded};
use super::rpc::{CONNECT_TIMEOUT, Request};
use lictor_api::rpc::refresh::{RefreshRequest, RefreshResponse};
use lictor_api::rpc::settings::EnrolledSettings;
use lictor_api::rpc::{Failed, SettingsRequest};
use lictor_catalog::model::Secret;
use lictor_config::{AgentToken, AgentTokens, Introduction, Resolved};
use lictor_dispatch::host::Host as _;
use lictor_dispatch::tasks::reenrol::{AgentInvitation, SettingsChange};
use lictor_dispatch::tasks::refresh::RefreshClient;
use std::net::SocketAddr;
use std::time::Duration;

/// Leaves the agent with no credential but this invitation.
pub(super) fn configure(config: &mut Resolved, invitation: &Secret) {
    config.auto_config.introduction =
        Some(Introduction { token: invitation.clone(), token_file: None, servers: Vec::new() });
    config.acl.tokens = AgentTokens { agent: "unknown".to_owned().into(), ..AgentTokens::default() };
    config.services.clear();
}

impl AgentInvitation for SimHost {
    fn is_usable(&self) -> bool {
        self.facts().config.auto_config.introduction.is_some()
    }

    /// Returns none: simulated machines start with the gossip key, and find the servers by gossip.
    async fn servers(&self) -> Vec<SocketAddr> {
        Vec::new()
    }

    async fn present(&self, server: SocketAddr) -> Result<SettingsChange, Failed> {
        let facts = self.facts();
        let token = facts.config.auto_config.introduction.as_ref().ok_or(Failed::NotSent)?.token.reveal().to_owned();
        let request = SettingsRequest {
            datacenter: facts.config.datacenter.clone(),
            node: facts.node_name.clone(),
            token,
            passed: false,
        };
        let request = Request::Settings { request, machine: facts.node_id };
        let response = self.send(server, request, Duration::from_nanos(CONNECT_TIMEOUT)).await?;
        let AgentTokens { dns, files, .. } = self.resolver().tokens();
        let mut old = EnrolledSettings::default();
        old.set_token(AgentToken::Dns, dns.reveal());
        old.set_token(AgentToken::Files, files.reveal());
        Ok(SettingsChange::new(old, EnrolledSettings::parse(&response.body?).ok_or(Failed::Lost)?))
    }
}

impl RefreshClient for SimHost {
    async fn configured_servers(&self) -> Vec<SocketAddr> {
        let config = &self.facts().config;
        let members = config.join.retry_join.iter().filter_map(|name| name.parse::<SocketAddr>().ok());
        members.map(|member| SocketAddr::new(member.ip(), config.ports.server)).collect()
    }

    async fn refresh(&self, server: SocketAddr, request: &RefreshRequest) -> Result<RefreshResponse, Failed> {
        let response =
            self.send(server, Request::Refresh(request.clone()), Duration::from_nanos(CONNECT_TIMEOUT)).await?;
        decoded(&response.body?)
    }

    /// Does nothing, since simulated servers have no certificates.
    fn trust(&self, _: Vec<Vec<u8>>) {}
}
