//! `/v1/snapshot`: saves the catalog as an archive, and restores it. The agent that the client called does the work: it
//! fetches the archive from a server, or reads it and stages its rows through the log, so that no large body is
//! forwarded as a whole.

use super::{Context, options};
use crate::call::{Call, Consistency, Plan, Reply, Source};

pub fn save(context: &Context<'_>, call: &Call, _: &str) -> Result<Plan, Reply> {
    options::here(context, call)?;
    Ok(Plan::Stream(Source::Backup(options::consistency(context, call)?, call.secret().to_owned().into())))
}

pub fn restore(context: &Context<'_>, call: &Call, _: &str) -> Result<Plan, Reply> {
    options::here(context, call)?;
    if options::consistency(context, call)? == Consistency::Stale {
        return Err(Reply::text(400, "stale not allowed for restores"));
    }
    Ok(Plan::Stream(Source::Restore(call.secret().to_owned().into())))
}
