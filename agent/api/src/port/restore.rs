//! Replaces the catalog by a backup, step by step through the log.

use crate::authorize::{self, By, step, submit};
use crate::call::Reply;
use crate::forward::{current, given_up, outcome_unknown};
use crate::host::Host;
use crate::http::refusal;
use lictor_catalog::{Command, Outcome, RestoreCommand, Store};
use std::time::Duration;

/// Bytes of rows that are staged in one step: large compared to the cost of a step, small compared to the limit of a
/// message.
const STEP: usize = 1 << 20;
/// How long the response waits for the leader to create the configured tokens again. Other tokens never return.
const TOKENS_TIMEOUT: Duration = Duration::from_secs(1);
const TOKENS_POLL: Duration = Duration::from_millis(20);

/// Restores `store` with the permissions of `token`. The error is the response to the client.
pub async fn restore<H: Host>(host: &H, store: &Store, token: &str) -> Result<(), Reply> {
    let (id, by) = (host.rng().number(), By::Token(token));
    if let Err(reply) = stage_and_commit(host, id, store, by).await {
        // If this fails too, the staged rows are removed after a timeout.
        submit(host, Command::Restore(RestoreCommand::Abort { id }), by, || {}).await;
        return Err(reply);
    }
    if host.speakers().enabled() {
        await_tokens(host, token).await;
    }
    Ok(())
}

async fn stage_and_commit<H: Host>(host: &H, id: u64, store: &Store, by: By<'_>) -> Result<(), Reply> {
    apply(host, RestoreCommand::Begin { id }, by).await?;
    let mut tables = store.tables().peekable();
    let mut number = 0;
    while tables.peek().is_some() {
        let mut bytes = 0;
        let mut rows = Vec::new();
        while bytes < STEP
            && let Some(table) = tables.next()
        {
            bytes += table.len();
            rows.push(table.into());
        }
        apply(host, RestoreCommand::Stage { id, number, rows }, by).await?;
        number += 1;
    }
    apply(host, RestoreCommand::Commit { id, count: number }, by).await
}

/// Repeats a step until it has certainly been applied.
async fn apply<H: Host>(host: &H, command: RestoreCommand, by: By<'_>) -> Result<(), Reply> {
    match step(host, &Command::Restore(command), by).await {
        Ok(Some(Outcome::Refused(refusal))) => Err(Reply::text(500, refusal::text(&refusal))),
        Ok(Some(_done)) => Ok(()),
        Ok(None) => Err(outcome_unknown()),
        Err(why) => Err(given_up(why)),
    }
}

/// Waits until the caller's token and the DNS token work again, so that a script can continue right after the restore.
async fn await_tokens<H: Host>(host: &H, token: &str) {
    let deadline = host.now() + TOKENS_TIMEOUT;
    host.speakers().invalidate(host.now());
    // A follower may not have applied the restore yet.
    if host.facts().config.server && current(host, deadline).await.is_err() {
        return;
    }
    for token in [token, &host.speakers().secret_for_dns()] {
        while host.now() < deadline && authorize::identify(host, &host.view(), token).await.is_err() {
            host.pause(TOKENS_POLL, host.leadership()).await;
        }
    }
}
