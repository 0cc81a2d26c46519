//! `traffic`: who calls whom, at what rate and with which results, as the sidecars report it.

use super::args::{flag_value, is_on, selector};
use super::client::{self, Client, ClientError};
use super::format::{self, Format};
use super::verb::{CommandError, Environment, Output};
use super::{table, watch};
use clap::builder::NonEmptyStringValueParser;
use clap::{Arg, ArgMatches, Command};
use lictor_api::http::traffic::PATH;
use lictor_api::http::wire::traffic::{WireCalledInstance, WireFlow, WireTraffic};
use lictor_config::flags::switch;
use std::time::Duration;

const POLL_INTERVAL: Duration = Duration::from_secs(2);
const HEADS: [&str; 10] = ["From", "To", "Calls/s", "4xx", "5xx", "Undelivered", "p50", "p99", "Last failure", "Cause"];
pub(super) const NO_REPORTS: &str =
    "No sidecar has reported calls in the last minute. Callers with Envoy or without a sidecar do not report.";
const AFTER_HELP: &str = "The rows cover the last minute, the worst first. Undelivered calls got no response from an \
    instance, or were denied. (plain) marks calls without the mesh's mutual TLS.\n\nExit codes: 0 success, 1 error, 3 the list may be incomplete.";

pub(crate) fn arguments(command: Command) -> Command {
    client::leader_options(
        command.after_help(AFTER_HELP).args([
            Arg::new("service")
                .value_name("SERVICE")
                .value_parser(NonEmptyStringValueParser::new())
                .help("Only the calls to this service, and its worst instances"),
            selector("from", "CALLER", "Only the calls from this service"),
            switch("watch", "Print again after each change, until Ctrl-C"),
            format::flag(),
        ]),
    )
}

pub(super) fn read(client: &Client, from: Option<&str>, service: Option<&str>) -> Result<WireTraffic, ClientError> {
    let given = [("from", from), ("service", service)].into_iter();
    let query = Vec::from_iter(given.filter_map(|(key, name)| Some((key, name?.to_owned()))));
    client.find(PATH, &query)?.ok_or_else(|| {
        ClientError::Unavailable("this agent or its servers do not collect traffic yet; upgrade them".to_owned())
    })
}

pub(crate) fn run(matches: &ArgMatches, environment: &Environment) -> Result<Output, CommandError> {
    let client = environment.client(matches)?;
    let format = Format::read(matches)?;
    let from = flag_value(matches, "from");
    let service = flag_value(matches, "service");
    let poll = || {
        let traffic = read(&client, from.as_deref(), service.as_deref());
        let traffic = traffic.map_err(CommandError::context("Error reading the traffic"))?;
        Ok(render(&traffic, format, environment.bold))
    };

    let mut output = poll()?;
    if !is_on(matches, "watch") {
        return Ok(output);
    }
    while watch::print_update(&output, format)? {
        let printed = output.clone();
        while output == printed {
            client.block_on(async { tokio::time::sleep(POLL_INTERVAL).await });
            output = poll().unwrap_or_else(|error: CommandError| error.output());
        }
    }
    Ok(Output::default())
}

fn render(traffic: &WireTraffic, format: Format, bold: bool) -> Output {
    let code = if traffic.incomplete.is_empty() { 0 } else { 3 };
    if format == Format::Json {
        return Output { code, ..format::json(traffic) };
    }

    let mut text = match (&*traffic.rows, &*traffic.incomplete) {
        ([], []) => format!("{NO_REPORTS}\n"),
        ([], _) => "No reported calls are visible.\n".to_owned(),
        (rows, _) => flow_table(rows, bold),
    };
    if !traffic.instances.is_empty() {
        let rows = Vec::from_iter(traffic.instances.iter().map(instance_row));
        text += "\n";
        text += &table::render(&["Instance", "Node", "Address", "Recent errors", "Recent latency"], &rows, bold);
    }
    let stderr =
        traffic.incomplete.iter().map(|reason| format!("Incomplete: {}\n", table::printable(reason))).collect();
    Output { code, stderr, ..Output::table(text) }
}

pub(super) fn flow_table(flows: &[WireFlow], bold: bool) -> String {
    table::render(&HEADS, &Vec::from_iter(flows.iter().map(flow_row)), bold)
}

fn flow_row(flow: &WireFlow) -> Vec<String> {
    let rates = flow.rates;
    let total = rates.total();
    let share = |rate: f64, is_known| if is_known { percent(rate / total) } else { "-".to_owned() };

    // Without a report from a caller's sidecar, only the calls that the target's proxy has refused are known.
    let is_reported = flow.sidecars > 0;
    let extent = match is_reported {
        true => "",
        false if rates.undelivered > 0.0 => " failed",
        false => " denied",
    };
    let marks = match (flow.tcp, flow.plain) {
        (true, true) => " (TCP, plain)",
        (true, false) => " (TCP)",
        (false, true) => " (plain)",
        (false, false) => "",
    };
    let has_status = is_reported && !flow.tcp;
    let digits = if total < 0.1 { 2 } else { 1 };

    vec![
        if flow.from.is_empty() { format!("node {}", flow.from_node) } else { flow.from.clone() },
        format!("{}{marks}", flow.to),
        format!("{total:.digits$}{extent}"),
        share(rates.client_errors, has_status),
        share(rates.server_errors, has_status),
        share(rates.undelivered + rates.denied, is_reported),
        or_dash(&flow.p50),
        or_dash(&flow.p99),
        flow.last_failure_age_ms.map_or_else(|| "-".to_owned(), |age| format!("{} s ago", age / 1000)),
        flow.last_failure.clone(),
    ]
}

fn instance_row(instance: &WireCalledInstance) -> Vec<String> {
    let latency = instance.latency.map(|seconds| format!("{:.1} ms", seconds * 1000.0));
    vec![
        or_dash(&instance.id),
        or_dash(&instance.node),
        instance.address.clone(),
        percent(instance.error_share),
        or_dash(latency.as_deref().unwrap_or_default()),
    ]
}

fn or_dash(text: &str) -> String {
    if text.is_empty() { "-" } else { text }.to_owned()
}

/// Formats a fraction as a percentage. A small positive one becomes `<1 %`, so that it does not look like zero.
fn percent(share: f64) -> String {
    if share > 0.0 && share < 0.01 { "<1 %".to_owned() } else { format!("{:.0} %", share * 100.0) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use lictor_api::http::wire::traffic::CallRates;

    #[test]
    fn what_is_unknown_or_rare_is_not_shown_as_zero() {
        let row = |sidecars, tcp, rates| {
            let flow = serde_json::json!({
                "From": "web", "FromNode": "", "Service": "api", "To": "api", "TCP": tcp, "Sidecars": sidecars,
                "Rates": rates, "Failing": false, "P50": "", "P99": "", "LastFailure": "",
            });
            flow_row(&serde_json::from_value(flow).unwrap())[1..6].join("|")
        };
        let none = CallRates::default();
        assert_eq!(row(1, false, CallRates { ok: 999.0, server_errors: 1.0, ..none }), "api|1000.0|0 %|<1 %|0 %");
        assert_eq!(row(1, true, CallRates { ok: 0.01, denied: 0.03, ..none }), "api (TCP)|0.04|-|-|75 %");
        assert_eq!(row(0, false, CallRates { denied: 2.0, ..none }), "api|2.0 denied|-|-|-");

        let early = WireTraffic { incomplete: vec!["The leader is new.".to_owned()], ..WireTraffic::default() };
        assert_eq!([WireTraffic::default(), early].map(|traffic| render(&traffic, Format::Pretty, false).code), [0, 3]);
    }
}
