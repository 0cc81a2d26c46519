//! `/v1/lock/sequencer/<key>`: a proof of holding a lock, which other systems can check before they accept a write. An
//! addition to Consul's API.

use super::{Context, kv, options};
use crate::call::{Call, Encoding, Form, Plan, Reply};
use lictor_catalog::model::SequencerError;
use lictor_catalog::{Query, Sequencer};

/// Reads the sequencer of the session that holds a lock; 404 if it is not held. Supports blocking, like a KV read.
pub(crate) fn sequencer(context: &Context<'_>, call: &Call, key: &str) -> Result<Plan, Reply> {
    let encoding = Encoding { form: Form::Sequencer, ..Encoding::default() };
    options::read_as(context, call, Query::KvGet { key: kv::present(key)? }, encoding)
}

/// Parses `?sequencer`, which makes a write conditional on that lock still being held.
pub(super) fn fence(call: &Call) -> Result<Option<Sequencer>, Reply> {
    let parsed = call.params.get("sequencer").map(str::parse).transpose();
    parsed.map_err(|bad: SequencerError| Reply::text(400, format!("Invalid sequencer: {bad}")))
}
