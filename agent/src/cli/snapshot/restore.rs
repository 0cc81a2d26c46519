//! `snapshot restore`: uploads a backup, and prints what it changes.

use super::{failed, file, file_argument, read, regular};
use crate::cli::args::{flag_value, is_on, selector, shell_word};
use crate::cli::client::{self, Client, ClientError};
use crate::cli::progress::Progress;
use crate::cli::table;
use crate::cli::verb::{CommandError, Environment, Output, warning_lines};
use clap::{ArgMatches, Command};
use lictor_api::http::wire::restore::{RestoreChange, RestoreSummary};
use lictor_client::Request;
use lictor_config::flags::switch;
use lictor_core::archive;
use lictor_core::view::View;
use lictor_migrate::report::Report;
use lictor_migrate::snapshot::Snapshot;
use reqwest::header::HeaderMap;
use std::io::{Cursor, Read};

const RESTORED_WITHOUT_CREDENTIALS: &str = "\
Restored snapshot without its credentials
==> Only the tokens in the servers' configuration work. Invite all machines, and create the other tokens again
==> Replace the secrets that are stored in keys and config entries
";
const TOKEN_LOST: &str = "Warning: the servers refuse your token now. Use that of acl.tokens.initial_management. If the leader has \
                          none, set it on all servers, and restart them one at a time\n";
const AGENT_TOO_OLD: &str = "Error restoring snapshot: the agent's release has neither -dry-run nor -folder, and nothing was \
                             changed; upgrade the agent";

/// The boolean flags, each with its help text. Each is passed on as a query parameter of the restore request.
const SWITCHES: [(&str, &str); 6] = [
    ("dry-run", "Only print what would return, change and go"),
    ("prune", "With -folder: also delete the keys that were added since the snapshot"),
    ("beside-locks", "Also change the keys in the top folder of a held lock, although its holder will not notice"),
    (
        "whole",
        "Also restore the snapshot's credentials, CA, nodes and instances, even revoked and ended ones, and accept another cluster's snapshot",
    ),
    ("without-saving", "Restore even if a server cannot save the current data first"),
    ("other-datacenter", "Restore even a snapshot of another datacenter"),
];

pub(crate) fn arguments(command: Command) -> Command {
    client::server_options(
        command
            .after_help(
                "Accepts snapshots of lictor and of Consul. Writes made after the snapshot are undone, so a server first \
                 saves the current data. A cluster's own snapshot brings back only data: today's tokens, CA, agents, \
                 sessions, locks, denials and results of checks stay. A damaged file is refused, and an interrupted restore \
                 changes either everything or nothing.",
            )
            .arg(selector("folder", "FOLDER", "Restore only this folder of keys, and keep the keys that were added since"))
            .args(SWITCHES.map(|(name, help)| switch(name, help)))
            .arg(switch(
                "without-credentials",
                "Leave out all tokens, auth methods, invitations, sessions and the built-in CA, as after a theft. The servers need acl.tokens.initial_management",
            ))
            .arg(file_argument()),
    )
}

pub(crate) fn run(matches: &ArgMatches, environment: &Environment) -> Result<Output, CommandError> {
    let path = file(matches)?;
    let (file, size) = regular(&path)?;
    let client = environment.client(matches)?;
    if !is_on(matches, "without-credentials") {
        let (headers, body) = upload(&client, matches, Box::new(file), size)?;
        // There is a report only for a snapshot of Consul.
        let report = serde_json::from_slice(&body).unwrap_or_default();
        return Ok(describe(matches, &headers, &body, "Restored snapshot\n", &report));
    }
    if flag_value(matches, "folder").is_some() {
        return Err(CommandError::usage("-without-credentials replaces everything, and cannot be limited to a folder"));
    }

    // The credentials are removed here, so that they never reach a server.
    let backup = read(file, &path)?;
    let archive = without_credentials(&backup).map_err(failed("filtering", &path))?;
    let size = archive.len() as u64;
    let (headers, body) = upload(&client, matches, Box::new(Cursor::new(archive)), size)?;
    let report = backup.report.unwrap_or_default();
    let mut output = describe(matches, &headers, &body, RESTORED_WITHOUT_CREDENTIALS, &report);
    if client.send_ok(Request::get("/v1/acl/token/self")).is_err_and(|error| error.is_denied()) {
        output.stderr += TOKEN_LOST;
    }
    Ok(output)
}

/// Rewrites a backup without its credentials and cluster identity, so that its agents do not join the new cluster.
fn without_credentials(backup: &Snapshot) -> std::io::Result<Vec<u8>> {
    let store = backup.store.without_credentials();
    let view = View { applied: store.index(), store, ..View::default() };
    let source = archive::Source { cluster: None, filtered_cluster: backup.source.cluster, ..backup.source.clone() };
    let mut archive = Vec::new();
    archive::write(&view, source, &mut archive)?;
    Ok(archive)
}

fn upload(
    client: &Client,
    matches: &ArgMatches,
    file: Box<dyn Read + Send + Sync>,
    size: u64,
) -> Result<(HeaderMap, Vec<u8>), CommandError> {
    let folder = flag_value(matches, "folder");
    // An agent that ignores these options would restore everything.
    let is_limited = folder.is_some() || is_on(matches, "dry-run");
    let request = if is_limited {
        Request::put("/v1/snapshot/restore")
    } else {
        Request::put("/v1/snapshot").query("summary", "")
    };
    let switches = SWITCHES.map(|(name, _)| (name, is_on(matches, name).to_string()));
    let request = request.queries(switches).queries(folder.map(|folder| ("folder", folder)));

    let progress = Progress::of("uploading", size);
    let response = client.send_file(request, file, size, progress.clone());
    progress.finish();
    response.map_err(|error| match error {
        ClientError::Status { status: 404, .. } if is_limited => CommandError::refused(AGENT_TOO_OLD),
        ClientError::Broken { address, cause } => CommandError::Refused(format!(
            "Error restoring snapshot: the connection to {address} broke off ({cause}), so the outcome is unknown. Repeat \
             the command with -dry-run to see what is left to change"
        )),
        error => CommandError::context("Error restoring snapshot")(error),
    })
}

/// Formats the response to a restore. The output begins with `success`, unless the restore was only a preview.
fn describe(matches: &ArgMatches, headers: &HeaderMap, body: &[u8], success: &str, report: &Report) -> Output {
    let header = |name: &str| headers.get(name).map(|text| String::from_utf8_lossy(text.as_bytes()));
    let summary: Option<RestoreSummary> = serde_json::from_slice(body).ok();
    let changes = summary.as_ref().map(|summary| changes_table(&summary.changes)).unwrap_or_default();

    let mut stderr = String::new();
    if let Some(file) = header("x-lictor-former-data") {
        let is_whole = header("x-lictor-restored").as_deref() != Some("data");
        let is_beside_locks =
            summary.is_some_and(|summary| summary.undo_beside_locks) || is_on(matches, "beside-locks");
        let flags = undo_flags(is_whole, is_beside_locks, flag_value(matches, "folder"));
        let name = file.rsplit(['/', '\\']).next().unwrap_or_default();
        stderr += &format!("==> The former data is saved as {file}\n");
        stderr += &format!(
            "==> To undo the restore, fetch that file, and run this at a server: lictor snapshot restore{flags} {name}\n"
        );
        stderr += &changes;
    }
    stderr += &warning_lines(header("x-lictor-warning"));

    let stdout = match is_on(matches, "dry-run") {
        true => format!("{changes}{report}This was a dry run, and nothing was changed\n"),
        false => format!("{success}{report}"),
    };
    Output { stderr, ..Output::text(stdout) }
}

/// The flags for the command that undoes a restore, each preceded by a space.
fn undo_flags(is_whole: bool, is_beside_locks: bool, folder: Option<String>) -> String {
    let folder = folder.map(|folder| format!(" -folder={} -prune", shell_word(&folder)));
    let flags = [is_whole.then_some(" -whole"), folder.as_deref(), is_beside_locks.then_some(" -beside-locks")];
    flags.into_iter().flatten().collect()
}

fn changes_table(changes: &[RestoreChange]) -> String {
    if changes.is_empty() {
        return "The data needs no change\n".to_owned();
    }
    let row = |change: &RestoreChange| {
        let counts = [change.returned, change.changed, change.removed].map(|count| count.to_string());
        [change.kind.clone(), change.folder.clone()].into_iter().chain(counts).collect()
    };
    table::render(&["Kind", "Folder", "Return", "Change", "Go"], &Vec::from_iter(changes.iter().map(row)), false)
}
