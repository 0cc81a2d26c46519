//! `migrate bridge`: starts, shows and ends the bridge that lictor's leader runs.

use super::{KEEP_PRIMARY, Verb};
use crate::cli::args::{flag_value, flag_values, is_on, text, texts};
use crate::cli::client::{self, Client, ClientError};
use crate::cli::format::{self, Format};
use crate::cli::verb::{CommandError, Environment, Output};
use clap::{ArgMatches, Command};
use lictor_api::http::bridge::Status;
use lictor_client::Request;
use lictor_client::rows::Member;
use lictor_config::flags::switch;
use std::time::Duration;

const PATH: &str = "/v1/operator/bridge";
const UNKNOWN_TOKEN: &str = "If the token is newer than the restored snapshot, pass it as -from-token, and an older \
                             management token as -token";
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Limits of polling the bridge: `POLLS_MAX` polls take about ten minutes; `FAILURES_MAX` failures in a row allow an
/// election.
const POLLS_MAX: u32 = 2400;
const FAILURES_MAX: u32 = 40;

pub(super) const VERBS: &[Verb] = &[
    Verb::Leaf(
        "confirm",
        "Confirms that mirrors may be removed after most instances have disappeared",
        client::options,
        confirm,
    ),
    Verb::Leaf("finish", "Moves keys, sessions and ACLs from Consul; this cannot be undone", finish_arguments, finish),
    Verb::Leaf("start", "Starts the bridge, or replaces its addresses and credentials", start_arguments, start),
    Verb::Leaf("status", "Shows the machines on each side, and what blocks the finish", status_arguments, status),
    Verb::Leaf("stop", "Stops the bridge, and removes its mirrors from both clusters", stop_arguments, stop),
];

fn start_arguments(command: Command) -> Command {
    let from = texts("from", "ADDRESS", "The HTTP address of a Consul server, https:// for TLS; once for each");
    let token = text("from-token", "VALUE", "The token for Consul, if it is not the one for lictor");
    let token_file =
        text("from-token-file", "FILE", "File that holds the token for Consul").conflicts_with("from-token");
    client::options(command.args([from.required(true), token, token_file])).after_help(
        "Restore a snapshot of Consul first. lictor's servers store the token, the CA and the client certificate of this \
         command, and use them for Consul. The token must have the policy global-management.",
    )
}

fn start(matches: &ArgMatches, environment: &Environment) -> Result<Output, CommandError> {
    let mut connection = environment.client_options(matches)?.into_connection(&flag_values(matches, "from"))?;
    let stored =
        flag_value(matches, "from-token-file").map(|path| client::read_token("-from-token-file", path.as_ref()));
    if let Some(token) = stored.transpose()?.or_else(|| flag_value(matches, "from-token")) {
        if token.is_empty() {
            return Err(CommandError::usage("The token of -from-token or -from-token-file is empty"));
        }
        connection.token = token;
    }
    let client = environment.client(matches)?;
    client.send_ok(Request::put(PATH).json(&connection)).map_err(|error| match error {
        ClientError::Status { status: 403, missing_rule: None, .. } => CommandError::context(UNKNOWN_TOKEN)(error),
        _ => error.into(),
    })?;
    Ok(format_status(&wait(&client, is_known)?))
}

fn status_arguments(command: Command) -> Command {
    client::options(command.arg(format::flag())).after_help("Exits with 2 if the bridge has a problem.")
}

fn status(matches: &ArgMatches, environment: &Environment) -> Result<Output, CommandError> {
    let format = Format::read(matches)?;
    let status = environment.client(matches)?.get::<Status>(PATH, &[])?;
    let output = if matches!(format, Format::Json) { format::json(&status) } else { format_status(&status) };
    Ok(Output { code: if status.problems.is_empty() { 0 } else { 2 }, ..output })
}

fn confirm(matches: &ArgMatches, environment: &Environment) -> Result<Output, CommandError> {
    environment.client(matches)?.send_ok(Request::put(&format!("{PATH}/confirm")))?;
    Ok(Output::line("The next comparison may remove most mirrors."))
}

fn finish_arguments(command: Command) -> Command {
    client::options(command.arg(switch("force", "Finish despite the problems and the warning that status shows")))
}

/// Whether the bridge's status is conclusive: it is not running, has compared both clusters, or reports problems.
fn is_known(status: &Status) -> bool {
    status.phase != "running" || status.lag_ms.is_some() || !status.problems.is_empty()
}

fn finish(matches: &ArgMatches, environment: &Environment) -> Result<Output, CommandError> {
    let client = environment.client(matches)?;
    let status = wait(&client, is_known)?;
    if status.phase == "running"
        && !is_on(matches, "force")
        && let Some(objection) = status.problems.first().or(status.warning.as_ref())
    {
        return Err(CommandError::Refused(format!(
            "The move was not finished: {objection}. Correct that, or add -force."
        )));
    }

    client.send_ok(Request::put(&format!("{PATH}/finish")))?;
    let Status { phase, last_error, .. } = wait(&client, |status| status.phase != "finishing")?;
    if phase != "finished" {
        let cause = last_error.unwrap_or_else(|| "the leader has changed; try again".to_owned());
        return Err(CommandError::Refused(format!("The move has not finished, and the bridge is {phase}: {cause}")));
    }

    Ok(Output::line(format!(
        "The move has finished. {KEEP_PRIMARY}.\n\
         Stop Consul's servers unless a secondary needs them, and then run: lictor migrate bridge stop"
    )))
}

fn stop_arguments(command: Command) -> Command {
    client::options(
        command.arg(switch("force", "Stop an unfinished migration even if client agents already run lictor")),
    )
}

fn stop(matches: &ArgMatches, environment: &Environment) -> Result<Output, CommandError> {
    let client = environment.client(matches)?;
    if client.get::<Status>(PATH, &[])?.phase == "running" && !is_on(matches, "force") {
        let members: Vec<Member> = client.get("/v1/agent/members", &[])?;
        if members.iter().any(|member| member.status == 1 && member.tag("role") != "consul") {
            let effect = "Client agents run lictor, and would lose Consul's services and keys";
            return Err(CommandError::Refused(format!("{effect}: move them back first, or add -force")));
        }
    }
    client.send_ok(Request::delete(PATH))?;
    match wait(&client, |status| status.phase != "stopping")?.last_error {
        Some(error) => Err(CommandError::Refused(format!(
            "The bridge has stopped, but {error}. Start and stop it again once Consul responds."
        ))),
        None => Ok(Output::line("The bridge has stopped.")),
    }
}

fn wait(client: &Client, is_done: impl Fn(&Status) -> bool) -> Result<Status, CommandError> {
    const UNKNOWN: &str = "The outcome is not known yet; see lictor migrate bridge status";
    let mut failures = 0;
    for _ in 0..POLLS_MAX {
        client.block_on(async { tokio::time::sleep(POLL_INTERVAL).await });
        match client.get(PATH, &[]) {
            Ok(status) if is_done(&status) => return Ok(status),
            Ok(_) => failures = 0,
            Err(error) if error.is_temporary() && failures < FAILURES_MAX => failures += 1,
            Err(error) => return Err(CommandError::context(UNKNOWN)(error)),
        }
    }
    Err(CommandError::Refused(UNKNOWN.to_owned()))
}

fn format_status(status: &Status) -> Output {
    let mut lines = vec![("Bridge", status.phase.clone())];
    lines.extend(status.lag_ms.map(|lag| ("Lag", format!("{}.{} s", lag / 1000, lag % 1000 / 100))));
    if let Some(machines) = &status.machines {
        let moving = Some(("Moving", &machines.moving)).filter(|(_, names)| !names.is_empty());
        let sides = [("In Consul", &machines.consul), ("In lictor", &machines.lictor), ("In both", &machines.both)];
        for (side, names) in sides.into_iter().chain(moving) {
            let text =
                if names.is_empty() { "0".to_owned() } else { format!("{} ({})", names.len(), names.join(", ")) };
            lines.push((side, text));
        }
    }

    lines.extend(status.problems.iter().map(|problem| ("Problem", problem.clone())));
    lines.extend(status.notices.iter().map(|notice| ("Notice", notice.clone())));
    lines.extend(status.warning.iter().map(|warning| ("Warning", warning.clone())));
    lines.extend(status.last_error.iter().map(|error| ("Last error", error.clone())));
    lines.extend(status.blockers.iter().map(|blocker| ("Finish", format!("blocked, as {blocker}"))));
    lines.extend((status.phase == "running" && status.blockers.is_empty()).then(|| ("Finish", "possible".to_owned())));

    let lines = lines.iter().map(|(label, text)| format!("{label:<11}{}\n", lictor_base::escape::line(text)));
    Output::text(lines.collect::<String>())
}
