//! `/v1/snapshot`: saves the catalog as an archive, and restores it. The agent that the client called does the work: it
//! fetches the archive from a server, or reads it and stages its rows through the log, so that no large body is
//! forwarded as a whole.

use super::{Context, options, wan};
use crate::call::{Call, Consistency, Plan, Reply, RestoreOptions, Source};

pub(crate) fn save(context: &Context<'_>, call: &Call, _: &str) -> Result<Plan, Reply> {
    let remote = federated_datacenter(context, call);
    if remote.is_none() {
        options::here(context, call)?;
    }

    let consistency = options::consistency(context, call)?;
    let token = call.secret().to_owned().into();
    Ok(Plan::Stream(match remote {
        Some(datacenter) => Source::RemoteBackup(datacenter.to_owned(), consistency, token),
        None => Source::Backup(consistency, token),
    }))
}

pub(crate) fn restore(context: &Context<'_>, call: &Call, _: &str) -> Result<Plan, Reply> {
    if let Some(other) = federated_datacenter(context, call) {
        return Err(Reply::text(500, format!("a snapshot is restored in its own datacenter: ask an agent of {other}")));
    }
    options::here(context, call)?;
    if options::consistency(context, call)? == Consistency::Stale {
        return Err(Reply::text(400, "stale not allowed for restores"));
    }

    let options = RestoreOptions {
        is_whole: options::switch(call, "whole")?,
        allows_unsaved: options::switch(call, "without-saving")?,
        allows_other_datacenter: options::switch(call, "other-datacenter")?,
    };
    Ok(Plan::Stream(Source::Restore(call.secret().to_owned().into(), options)))
}

/// The other datacenter that the request names, if this one is federated.
fn federated_datacenter<'a>(context: &Context<'_>, call: &'a Call) -> Option<&'a str> {
    let datacenter = options::remote_datacenter(context.facts, call)?;
    wan::is_federated(context).then_some(datacenter)
}
