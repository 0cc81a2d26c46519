//! The settings that servers send to an agent that enrols, and that it saves in `auto-config.json`.

use super::SettingsRequest;
use crate::acl::digest;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use lictor_config::AgentToken;
use serde::Deserialize as _;
use serde_json::{Value, json};
use std::net::SocketAddr;

/// The JSON key under which the use of an invitation is recorded. All releases ignore it in a configuration.
const RECORD: &str = "enrolment";

/// An enrolled agent's settings. They stay a configuration in JSON, so that unknown keys survive an edit.
/// They hold secrets, so the type is not `Debug`.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct EnrolledSettings(Value);

impl EnrolledSettings {
    /// Parses the settings; `None` if they lack `acl.enabled`, since an empty file would otherwise switch ACLs off.
    pub fn parse(text: &[u8]) -> Option<Self> {
        let configuration: Value = serde_json::from_slice(text).ok()?;
        configuration["acl"]["enabled"].is_boolean().then_some(Self(configuration))
    }

    pub fn to_json(&self) -> String {
        self.0.to_string()
    }

    /// The secret of a token; empty if the servers have sent none.
    pub fn token(&self, kind: AgentToken) -> &str {
        self.0["acl"]["tokens"][token_key(kind)].as_str().unwrap_or_default()
    }

    pub fn set_token(&mut self, kind: AgentToken, secret: &str) {
        self.0["acl"]["tokens"][token_key(kind)] = secret.into();
    }

    /// The primary gossip key in base64; empty without encryption.
    pub fn gossip_key(&self) -> Option<&str> {
        self.0["encrypt"].as_str()
    }

    pub fn gossips(&self) -> bool {
        self.0["disable_gossip"] != true
    }

    /// The gossip addresses of the servers.
    pub fn servers(&self) -> Vec<SocketAddr> {
        Vec::deserialize(&self.0["retry_join"]).unwrap_or_default()
    }

    pub fn set_servers(&mut self, servers: &[SocketAddr]) {
        self.0["retry_join"] = json!(servers);
    }

    /// The node name, if the servers have chosen it.
    pub fn node_name(&self) -> Option<&str> {
        self.0["node_name"].as_str()
    }

    /// Converts the settings into a configuration. `hosts` are added to `retry_join`, since the servers may all have
    /// moved. `node_meta` applies if the servers have chosen the node name.
    pub fn into_configuration<'a>(mut self, hosts: impl Iterator<Item = &'a str>, node_meta: Value) -> String {
        if let Some(members) = self.0.get_mut("retry_join").and_then(Value::as_array_mut) {
            members.extend(hosts.map(Value::from));
        }
        if self.node_name().is_some() {
            self.0["node_meta"] = node_meta;
        }
        self.to_json()
    }

    /// Notes that the agent has worked while it was configured with the invitation of this request.
    pub fn record_use(&mut self, request: &SettingsRequest) {
        let node = self.node_name().unwrap_or(&request.node);
        let issuer = &self.0[RECORD]["issuer"];
        self.0[RECORD] = json!({"invitation": fingerprint(&request.token), "node": node, "issuer": issuer});
    }

    /// Notes that the servers have sent these settings in response to this request.
    pub fn record_issuer(&mut self, request: &SettingsRequest) {
        self.record_use(request);
        self.0[RECORD]["issuer"] = fingerprint(&request.token).into();
    }

    pub fn has_used(&self, invitation: &str) -> bool {
        self.0[RECORD]["invitation"] == fingerprint(invitation)
    }

    /// Whether the servers issued these settings for this invitation. Always false for files of earlier releases.
    pub fn is_issued_by(&self, invitation: &str) -> bool {
        self.0[RECORD]["issuer"] == fingerprint(invitation)
    }

    /// The node name at the last use of an invitation.
    pub fn recorded_name(&self) -> Option<&str> {
        self.0[RECORD]["node"].as_str()
    }
}

fn token_key(kind: AgentToken) -> &'static str {
    AgentToken::ALL.into_iter().find_map(|(known, key)| (known == kind).then_some(key)).unwrap_or_default()
}

fn fingerprint(invitation: &str) -> String {
    STANDARD.encode(digest(invitation))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_edit_keeps_unknown_keys() {
        let mut settings = EnrolledSettings::parse(br#"{"acl":{"enabled":true,"later":1},"new":[]}"#).unwrap();
        settings.set_token(AgentToken::Dns, "secret");
        assert_eq!(settings.token(AgentToken::Dns), "secret");
        assert_eq!(settings.to_json(), r#"{"acl":{"enabled":true,"later":1,"tokens":{"dns":"secret"}},"new":[]}"#);
        assert!(EnrolledSettings::parse(b"{}").is_none());
    }
}
