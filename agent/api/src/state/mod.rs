//! What an agent remembers between requests. Nothing here sends a request or reads a clock.

pub mod cache;
mod date;
pub mod federation;
pub(crate) mod leaves;
mod sent_rows;
pub(crate) mod server_views;
pub mod servers;
pub(crate) mod signal;

use crate::acl::Issuers;
use crate::conditions::Conditions;
use crate::hub::Thresholds;
use cache::ClientCache;
use federation::Federation;
use leaves::LeafCache;
use lictor_config::{Options, WanConfig};
use server_views::ServerViews;
use servers::KnownServers;

/// The state of one agent's request path, in the runtime and in the simulator.
#[derive(Debug)]
pub struct State {
    pub(crate) thresholds: Thresholds,
    pub(crate) issuers: Option<Issuers>,
    pub(crate) leaves: LeafCache,
    pub(crate) date: date::DateMonitor,
    pub(crate) server_views: ServerViews,
    options: Options,
    servers: KnownServers,
    federation: Federation,
    cache: ClientCache,
    conditions: Conditions,
}

impl State {
    /// Without `issuers`, logins work only by keys that their auth method lists.
    pub fn new(options: Options, wan: &WanConfig, thresholds: Thresholds, issuers: Option<Issuers>) -> Self {
        let federation = Federation::default();
        federation.configure(wan);
        Self {
            thresholds,
            issuers,
            leaves: LeafCache::default(),
            date: date::DateMonitor::default(),
            server_views: ServerViews::default(),
            options,
            servers: KnownServers::default(),
            federation,
            cache: ClientCache::default(),
            conditions: Conditions::default(),
        }
    }

    pub const fn options(&self) -> &Options {
        &self.options
    }

    pub const fn servers(&self) -> &KnownServers {
        &self.servers
    }

    pub const fn federation(&self) -> &Federation {
        &self.federation
    }

    pub const fn cache(&self) -> &ClientCache {
        &self.cache
    }

    pub const fn conditions(&self) -> &Conditions {
        &self.conditions
    }
}
