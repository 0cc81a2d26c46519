//! `disable_gossip`, and the metadata that marks the node of such an agent.

use super::Resolved;
use super::dial::split;
use super::settings::Settings;
use lictor_catalog::model::NO_GOSSIP_META;
use std::collections::BTreeMap;

/// Applies `disable_gossip`. Returns a warning if a related setting is ignored or cannot work.
pub(crate) fn apply(settings: &Settings<'_>, resolved: &mut Resolved) -> Option<String> {
    if !resolved.gossips {
        return address_warning(resolved);
    }

    let (key, value) = NO_GOSSIP_META;
    if resolved.node_meta.get(key).is_some_and(|own| own == value) {
        resolved.node_meta.remove(key);
        return Some(format!("node_meta.{key} is ignored: only disable_gossip on a client agent sets it"));
    }
    settings.on("disable_gossip").then(|| "disable_gossip is ignored: servers always gossip".to_owned())
}

fn address_warning(resolved: &Resolved) -> Option<String> {
    let names = resolved.server_names();
    if names.is_empty() {
        return Some("disable_gossip needs the servers' addresses in retry_join".to_owned());
    }
    let has_gossip_port = |name: &&String| split(name).is_some_and(|(_, port)| port == Some(resolved.ports.serf_lan));
    let name = lictor_base::redact::join_entry(names.iter().find(has_gossip_port)?);
    Some(format!("{name} has the gossip port, but with disable_gossip it must lead to the server port"))
}

impl Resolved {
    /// Whether gossip refuses those who lack its key.
    pub const fn requires_gossip_key(&self) -> bool {
        self.encrypt.is_some() && !self.gossip_plaintext.incoming
    }

    /// Whether a new server must present a token, unless its certificate has the servers' name. If gossip requires a
    /// key, membership is proof enough.
    pub const fn admits_servers_by_token(&self) -> bool {
        self.acl.enabled && !self.acl.open && !self.requires_gossip_key()
    }

    /// `node_meta`, with the mark by which servers recognize an agent without gossip.
    pub fn marked_node_meta(&self) -> BTreeMap<String, String> {
        let mut meta = self.node_meta.clone();
        if !self.gossips {
            let (key, value) = NO_GOSSIP_META;
            meta.insert(key.to_owned(), value.to_owned());
        }
        meta
    }

    /// Where an agent without gossip finds the server port.
    pub fn server_names(&self) -> Vec<String> {
        match &self.auto_config.introduction {
            Some(introduction) if !introduction.servers.is_empty() => introduction.servers.clone(),
            _ => self.join.names(),
        }
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn only_the_setting_of_a_client_agent_disables_gossip() {
        for (text, gossips, warning) in [
            ("", true, None),
            (r#"disable_gossip = true retry_join = ["a", "b:8300"]"#, false, None),
            (r#"disable_gossip = true retry_join = ["a:8301"]"#, false, Some("a:8301 has the gossip port")),
            ("disable_gossip = true", false, Some("disable_gossip needs")),
            ("disable_gossip = true server = true", true, Some("disable_gossip is ignored")),
            (r#"node_meta { lictor-gossip = "off" }"#, true, Some("node_meta.lictor-gossip is ignored")),
        ] {
            let config = crate::of(&format!(r#"data_dir = "/" bind_addr = "127.0.0.1" {text}"#));
            let found = config.warnings.iter().find(|warning| warning.contains("disable_gossip"));
            assert_eq!((config.gossips, found.is_some()), (gossips, warning.is_some()), "{text}");
            assert!(found.zip(warning).is_none_or(|(found, warning)| found.starts_with(warning)), "{found:?}");
        }
    }
}
