//! Drains in a cluster that is being upgraded.

use super::{World, call, check, strings};
use crate::call::Plan;
use lictor_gossip::Member;
use std::sync::Arc;

#[test]
fn a_minimum_is_refused_while_a_server_is_of_an_earlier_release() {
    let world = &mut World::empty();
    world.facts.config.http_config.block_endpoints.clear();
    let tags = strings(&[("role", "consul"), ("dc", "dc1"), ("port", "8300"), ("level", "4")]).into();
    world.local.members = Arc::new([Member { tags, ..world.local.members[0].clone() }]);
    let refusal =
        "500 this needs feature level 5, and the cluster is at 4: upgrade all its servers first; nothing was changed";
    check("PUT /v1/agent/drain/node?min-available=1", world, refusal);
    assert!(matches!(world.plan(&call("PUT /v1/agent/drain/node?for=1m")), Plan::Act(_)));
    check("PUT /v1/agent/drain/service/", world, "400 Missing service ID");
}
