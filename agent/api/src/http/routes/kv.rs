//! The routes of keys, locks, sessions and transactions.

use super::entries::{catalog_write, get};
use super::responses::{INVALID_REQUEST, NOT_FOUND, ROLLED_BACK, STALE_SEQUENCER, TRUE};
use crate::call::Method;
use crate::http::audit::Target;
use crate::http::openapi::unions::{Keys, Written};
use crate::http::openapi::{BYTES, TEXT, json, list, one, param};
use crate::http::properties::Property::{ChangesDns, CreatesSession, InConsul, NoIndex, Repeatable, Routine, Urgent};
use crate::http::route::Permission::Filtered;
use crate::http::route::ServedBy::Catalog;
use crate::http::route::{Body, Route};
use crate::http::wire::{WireId, WireSequencer, WireSession, WireTxn};
use crate::http::{kv, lock, session, txn};
use lictor_bodies::session::SessionRequest;
use lictor_bodies::txn::Operation;

pub(super) const KEYS: &[Route] = &[
    get("/v1/kv/{key}", Filtered, Catalog, kv::get)
        .says("A key, or all keys with this prefix", &[param::READ, param::KEYS], &[json::<Keys>(), TEXT])
        .or(&[NOT_FOUND])
        .with(&[NoIndex, InConsul]),
    catalog_write(Method::Put, "/v1/kv/{key}", Filtered, Body::KvValue, kv::put)
        .says(
            "Writes a key, and acquires or releases its lock; `false` if a condition is not met",
            &[param::KEY_PUT],
            one::<Written>(),
        )
        .audits_write(Target::Key)
        .may_read(BYTES)
        .or(&[STALE_SEQUENCER, INVALID_REQUEST])
        .with(&[InConsul]),
    catalog_write(Method::Delete, "/v1/kv/{key}", Filtered, Body::None, kv::delete)
        .says("Deletes a key, or all keys with this prefix", &[param::KEY_DELETE], TRUE)
        .audits_deletion(Target::Key)
        .or(&[STALE_SEQUENCER])
        .with(&[InConsul]),
    get("/v1/lock/sequencer/{key}", Filtered, Catalog, lock::sequencer)
        .says(
            "The sequencer of the lock on a key, which proves that the lock is held; an addition to Consul's API",
            &[param::READ],
            one::<WireSequencer<'_>>(),
        )
        .or(&[NOT_FOUND])
        .with(&[NoIndex, InConsul]),
];

pub(super) const SESSIONS: &[Route] = &[
    catalog_write(Method::Put, "/v1/session/create", Filtered, Body::Json, session::create)
        .says("Creates a session, which can hold locks", &[param::DATACENTER], one::<WireId>())
        .audits_write(Target::named("session"))
        .may_read(json::<Option<SessionRequest>>())
        .or(&[INVALID_REQUEST])
        .with(&[Urgent, InConsul, CreatesSession]),
    catalog_write(Method::Put, "/v1/session/destroy/{session}", Filtered, Body::None, session::destroy)
        .says("Ends a session; also succeeds for an unknown one", &[param::DATACENTER], TRUE)
        .audits_deletion(Target::named("session"))
        .with(&[Urgent, InConsul]),
    catalog_write(Method::Put, "/v1/session/renew/{session}", Filtered, Body::None, session::renew)
        .says("Renews a session for its TTL", &[param::DATACENTER], list::<WireSession<'_>>())
        .or(&[NOT_FOUND])
        .with(&[Repeatable, Urgent, InConsul, Routine]),
    get("/v1/session/info/{session}", Filtered, Catalog, session::info)
        .says("A session, in a list that is empty when there is none", &[param::READ], list::<WireSession<'_>>())
        .with(&[InConsul]),
    get("/v1/session/node/{node}", Filtered, Catalog, session::of_node)
        .says("The sessions of a node", &[param::READ], list::<WireSession<'_>>())
        .with(&[InConsul]),
    get("/v1/session/list", Filtered, Catalog, session::list)
        .says("All sessions", &[param::READ], list::<WireSession<'_>>())
        .with(&[InConsul]),
];

pub(super) const TRANSACTIONS: &[Route] =
    &[catalog_write(Method::Put, "/v1/txn", Filtered, Body::Transaction, txn::put)
        .says("Applies several operations, all or none", &[param::CONSISTENCY, param::FENCE], one::<WireTxn<'_>>())
        .audits_write(Target::Transaction)
        .reads(json::<Vec<Operation>>())
        .or(&[ROLLED_BACK])
        .with(&[ChangesDns])];
