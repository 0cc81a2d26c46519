//! The routes of user events and of `/v1/watch`.

use super::entries::{agent_put, get};
use crate::http::event;
use crate::http::openapi::{BYTES, EVENTS, list, one, param, words};
use crate::http::properties::Property::{FollowsDc, FromWan, NeedsGossip};
use crate::http::route::Permission::{Filtered, Write};
use crate::http::route::ServedBy::Agent;
use crate::http::route::{Body, Route};
use crate::http::wire::WireEvent;
use lictor_catalog::acl::Resource;

pub(super) const ROUTES: &[Route] = &[
    agent_put("/v1/event/fire/{name}", Write(Resource::Event), Body::Payload, event::fire)
        .says("Fires a user event; the body is its payload", &[param::EVENT], one::<WireEvent<'_>>())
        .may_read(BYTES)
        .or(&[words(500, "The event is too large for gossip, or the agent is leaving.")])
        .with(&[NeedsGossip, FollowsDc, FromWan]),
    get("/v1/event/list", Filtered, Agent, event::list)
        .says(
            "The events that this agent has received, the oldest first",
            &[param::EVENTS, param::BLOCKING],
            list::<WireEvent<'_>>(),
        )
        .with(&[NeedsGossip]),
    get("/v1/watch", Filtered, Agent, super::serve_watch).says(
        "Streams several watches at once, and refuses unknown parameters; an addition to Consul's API",
        &[param::WATCH, param::FILTER, param::NEAR, param::META, param::TAG, param::PASSING],
        &[EVENTS],
    ),
];
