//! `/v1/snapshot`: saves the catalog as an archive, and restores it. Archives are streamed between the called agent and
//! a server, so that no large body is forwarded as a whole.

use super::{Context, options, wan};
use crate::call::{Call, Consistency, Plan, Reply, RestoreOptions, Source};
use lictor_catalog::store::Folder;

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

/// Restores a snapshot by Consul's route. As in Consul, by default held locks do not prevent it, and no body is sent.
pub(crate) fn restore(context: &Context<'_>, call: &Call, _: &str) -> Result<Plan, Reply> {
    let mut options = restore_options(context, call)?;
    options.allows_locked_folders |= call.params.get("beside-locks").is_none() && options.folder.is_none();
    options.has_summary = options.is_dry_run || options::switch(call, "summary")?;
    Ok(Plan::Stream(Source::Restore(call.secret().to_owned().into(), options)))
}

/// Restores a snapshot and responds with a summary. A separate route, since an older agent would ignore `?dry-run` and
/// `?folder`, and restore everything.
pub(crate) fn restore_with_summary(context: &Context<'_>, call: &Call, _: &str) -> Result<Plan, Reply> {
    Ok(Plan::Stream(Source::Restore(call.secret().to_owned().into(), restore_options(context, call)?)))
}

fn restore_options(context: &Context<'_>, call: &Call) -> Result<Box<RestoreOptions>, Reply> {
    if let Some(other) = federated_datacenter(context, call) {
        return Err(Reply::text(500, format!("a snapshot is restored in its own datacenter: ask an agent of {other}")));
    }
    options::here(context, call)?;
    if options::consistency(context, call)? == Consistency::Stale {
        return Err(Reply::text(400, "stale not allowed for restores"));
    }

    let is_whole = options::switch(call, "whole")?;
    let prunes = options::switch(call, "prune")?;
    let folder = match call.params.get("folder").map(|name| name.strip_prefix('/').unwrap_or(name)) {
        None if prunes => return Err(Reply::text(400, "-prune (?prune) needs a folder")),
        None => None,
        Some("") => return Err(Reply::text(400, "the folder is empty; to restore everything, omit it")),
        Some(_) if is_whole => return Err(Reply::text(400, "a whole restore cannot be limited to a folder")),
        Some(name) => Some(Folder { name: name.to_owned(), prunes }),
    };

    Ok(Box::new(RestoreOptions {
        is_whole,
        allows_unsaved: options::switch(call, "without-saving")?,
        allows_other_datacenter: options::switch(call, "other-datacenter")?,
        allows_locked_folders: options::switch(call, "beside-locks")?,
        folder,
        is_dry_run: options::switch(call, "dry-run")?,
        has_summary: true,
    }))
}

/// The other datacenter that the request names, if this one is federated.
fn federated_datacenter<'a>(context: &Context<'_>, call: &'a Call) -> Option<&'a str> {
    let datacenter = options::remote_datacenter(context.facts, call)?;
    wan::is_federated(context).then_some(datacenter)
}
