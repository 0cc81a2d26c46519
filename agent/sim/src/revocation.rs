//! Deletes and narrows the token of running instances, while these fail, recover, and enter and leave maintenance.
//!
//! Every agent of a production cluster has an instance of the service. DNS must follow their health all the same.

use super::client::call;
use super::production::Token;
use super::world::World;
use lictor_api::call::Method::{Delete, Put};
use lictor_base::rng::Rng;
use lictor_catalog::{Index, Store};
use serde_json::json;
use std::collections::BTreeMap;

pub(super) const SERVICE: &str = "db";

/// The state of the workload that revokes and repairs the token of `SERVICE`.
pub(super) struct Revocation {
    /// When the revocations end, in ns. From then on, the workload only repairs the token.
    end: u64,
    /// For each node: its create index and the last restore, as they were when the catalog last listed its instance.
    listed: BTreeMap<String, (Index, Option<u64>)>,
    rng: Rng,
}

fn is_token_valid(store: &Store) -> bool {
    store.acl().token(Token::of_service(SERVICE).accessor()).is_some_and(|token| !token.grants.services.is_empty())
}

impl Revocation {
    pub(super) fn new(seed: u64, end: u64) -> Self {
        Self { end, listed: BTreeMap::new(), rng: Rng::new(seed ^ 0x4e70_ca71) }
    }

    /// Whether an instance was lost with its node or by a restore, and has no token with which it could return.
    pub(super) fn excuses_absence(&mut self, store: &Store, node: &str) -> bool {
        let Some(row) = store.node(node) else { return false };
        let generation = (row.create_index, store.last_restore());
        if store.service(node, SERVICE).is_some() {
            self.listed.insert(node.to_owned(), generation);
        }
        self.listed.get(node) != Some(&generation) && !is_token_valid(store)
    }
}

impl World {
    pub(super) fn tick_revocation(&mut self) {
        // Pause while the last phase's fault has revoked a token, which that phase repairs itself.
        if self.discovery.revoked.is_some() {
            return;
        }
        let Some(Revocation { end, rng, .. }) = &mut self.discovery.revocation else { return };
        let Some((_, (_, store))) = self.discovery.states.last_key_value() else { return };
        let token = Token::of_service(SERVICE);
        let token_path = format!("/v1/acl/token/{}", token.accessor());
        let repair = || {
            let path = if store.acl().token(token.accessor()).is_some() { &token_path } else { "/v1/acl/token" };
            call(Put, path, &token.definition(json!({"ServiceIdentities": [{"ServiceName": SERVICE}]})))
        };
        let at_agent = |path: String| call(Put, &format!("/v1/agent/{path}"), "");
        let node = usize::try_from(rng.below(self.nodes.len() as u64)).unwrap_or(0);
        let request = match rng.below(200) {
            0..20 if self.now >= *end && !is_token_valid(store) => repair(),
            _ if self.now >= *end => return,
            0 => repair(),
            1 => call(Delete, &token_path, ""),
            2 => call(Put, &token_path, &token.definition(json!({}))),
            3..7 => at_agent(format!("check/fail/service:{SERVICE}:1")),
            7..15 => at_agent(format!("check/pass/service:{SERVICE}:1")),
            15 => at_agent(format!("service/maintenance/{SERVICE}?enable=true")),
            16..20 => at_agent(format!("service/maintenance/{SERVICE}?enable=false")),
            _ => return,
        };
        self.administer(node, request);
    }
}
