//! Passes what the responses to heartbeats report on to the agent's other tasks.

use crate::host::Host;
use crate::servers;
use crate::servers::state::{Heartbeat, Observation};
use lictor_api::rpc::BEAT;
use lictor_api::rpc::transport::ConnectionKind;
use lictor_api::rpc::views::{Content, History, HomeStatus, Registration, Update};
use lictor_base::time::Instant;
use lictor_catalog::Index;
use lictor_core::view::OUTDATED_AFTER;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

/// The bounds of the heartbeat interval that a server may set.
const INTERVAL_MIN: Duration = Duration::from_secs(1);
const INTERVAL_MAX: Duration = Duration::from_secs(60);

/// Reads the heartbeats of one subscription.
pub(super) struct HeartbeatReader {
    server: SocketAddr,
    interval: Duration,
    /// The version of the server's ACLs, and when a heartbeat first showed it.
    acls: Option<((Option<History>, Index), Instant)>,
}

impl HeartbeatReader {
    pub(super) const fn new(server: SocketAddr) -> Self {
        Self { server, interval: BEAT, acls: None }
    }

    pub(super) const fn interval(&self) -> Duration {
        self.interval
    }

    pub(super) fn read<H: Host>(&mut self, host: &H, update: &Update) {
        let Content::Home(status) = &update.content else { return };
        let HomeStatus { node, leader, .. } = **status;
        self.interval = Duration::from_millis(status.interval_ms.into()).clamp(INTERVAL_MIN, INTERVAL_MAX);

        let mut table = servers::table(host);
        table.record(self.server, Observation::Arrival(ConnectionKind::Shared), host.now());
        table.record(self.server, Observation::Response { leader }, host.now());
        table.record(self.server, Observation::Confirmation(host.now() - update.stamp.age), host.now());
        if update.stamp.age >= OUTDATED_AFTER {
            table.home.heartbeat = None;
            return;
        }
        table.set_heartbeat(
            Heartbeat {
                server: self.server,
                requested: Instant(update.request),
                registration: Registration { stamp: update.stamp, node },
                ahead_ms: i128::from(host.unix_ms()) - i128::from(status.server.unix_ms),
                status: Arc::new(HomeStatus::clone(status)),
            },
            host.now(),
        );
        let misrouted = table.take_misrouted(host.now());
        drop(table);
        misrouted.into_iter().for_each(|key| host.close(key));
        self.renew_tokens(host, update, status);
        host.state().servers().new_heartbeat.notify_one();
    }

    /// Renews the cached default and DNS tokens while the server's ACLs are unchanged, which saves their look-ups.
    fn renew_tokens<H: Host>(&mut self, host: &H, update: &Update, status: &HomeStatus) {
        let version = (update.stamp.history, status.acl_index);
        self.acls.take_if(|(known, _)| *known != version);
        let (_, unchanged_since) = *self.acls.get_or_insert_with(|| (version, host.now()));
        let resolver = host.resolver();
        for secret in [resolver.secret_for(""), resolver.secret_for_dns()] {
            resolver.renew(&secret, unchanged_since, Instant(update.request) - update.stamp.age, status.server.unix_ms);
        }
    }
}

/// Converts a heartbeat that reports an unknown token into `Content::UnknownToken`. Other updates stay as they are.
pub(super) fn for_cache(update: Update) -> Update {
    match &update.content {
        Content::Home(status) if !status.is_token_known => Update { content: Content::UnknownToken, ..update },
        _ => update,
    }
}
