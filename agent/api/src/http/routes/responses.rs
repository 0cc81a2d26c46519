//! Responses that several routes have in common, as the OpenAPI document describes them.

use crate::http::agent::health::Fare;
use crate::http::openapi::{Content, Other, TEXT, json, list, one, shape, words};
use crate::http::wire::WireTxn;

/// The JSON boolean with which most writes respond.
pub(super) const TRUE: &[Content] = one::<bool>();
pub(super) const EMPTY_LIST: &[Content] = list::<()>();
pub(super) const NOT_FOUND: Other = words(404, "Not found.");
/// The response to a command that is invalid or conflicts with the state: 500, which Consul's clients expect.
pub(super) const INVALID_REQUEST: Other =
    words(500, "The request is invalid, or conflicts with the catalog; the text says why.");
pub(super) const BAD_PARAMETER: Other = words(500, "A parameter is missing or unknown; the text names it.");
pub(super) const RESTORE_FAILURES: &[Other] = &[
    words(409, "The restore is refused, and the text names the remedy; nothing was changed."),
    words(500, "The body is not a valid snapshot; nothing was changed."),
];
pub(super) const SERVICE_UNHEALTHY: &[Other] = &[
    shape::<Fare<'_>>(429, "A check warns."),
    shape::<Fare<'_>>(503, "A check is critical, or the service is in maintenance."),
    shape::<Fare<'_>>(404, "There is no such service."),
];
pub(super) const INSTANCES_UNHEALTHY: &[Other] = &[
    shape::<Vec<Fare<'_>>>(429, "A check warns."),
    shape::<Vec<Fare<'_>>>(503, "A check is critical, or a service is in maintenance."),
    shape::<Vec<Fare<'_>>>(404, "There is no such service."),
];
pub(super) const REGISTRATION_FAILED: Other = words(500, "Scripts are disabled, or the definition cannot be stored.");
pub(super) const TTL_ERRORS: &[Other] = &[NOT_FOUND, words(500, "It is not a TTL check.")];
pub(super) const DRAIN_CONFLICT: Other =
    words(409, "Too few instances would remain, or `for` would end other maintenance.");
pub(super) const DRAIN_FAILED: Other =
    words(500, "The servers could not decide `min-available`, or the drain cannot be stored.");
pub(super) const NOT_A_DRAIN: Other = words(409, "The maintenance was not started by a drain.");
pub(super) const STALE_SEQUENCER: Other =
    words(409, "The lock of the sequencer is no longer held; the text names the holder.");

pub(super) const ROLLED_BACK: Other = Other {
    status: 409,
    text: "Nothing was changed. The body lists the failed operations, or says that the sequencer's lock was lost.",
    answers: &[json::<WireTxn<'_>>(), TEXT],
};
pub(super) const KEYRING_FAILED: Other = words(500, "The operation failed on some members; the body names them.");
pub(super) const ACL_DISABLED: Other = words(401, "ACLs are disabled.");
