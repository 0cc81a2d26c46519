//! `services configure`: changes lictor's settings in a service's `service-defaults`, and keeps the rest of the entry.

use crate::cli::args::text;
use crate::cli::client::{self, Client, ClientError};
use crate::cli::config;
use crate::cli::verb::{CommandError, Environment, Output};
use clap::builder::NonEmptyStringValueParser;
use clap::{Arg, ArgMatches, Command};
use lictor_catalog::health::{MINIMUM, PROBE, REPORTERS};
use lictor_client::{Agent as _, Request, Response};
use lictor_config::flags::switch;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;
use std::time::Duration;

pub(crate) const KIND: &str = "service-defaults";
/// The keys in the `Meta` of a `service-defaults` entry that this command sets.
pub(crate) const SETTINGS: [&str; 3] = [MINIMUM, PROBE, REPORTERS];
const ATTEMPTS_MAX: usize = 10;
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// A key of `Meta`, and its new value; `None` removes it.
type Setting<'a> = (&'static str, Option<&'a str>);

#[derive(Default, Deserialize, Serialize)]
#[serde(default, rename_all = "PascalCase")]
struct Entry {
    meta: BTreeMap<String, String>,
    modify_index: u64,
    #[serde(flatten)]
    other_fields: Map<String, Value>,
}

pub(crate) fn arguments(command: Command) -> Command {
    client::leader_options(
        command.args([
            text("min-available", "COUNT", "Instances that must pass, and are kept in discovery, such as 2 or 50%; 0 if it may be empty; none to remove this"),
            switch("probe", "Let monitors test that the instances are reachable"),
            text(
                "reporters",
                "SERVICES",
                "Comma-separated services whose reports may remove an instance; empty for none",
            ),
            Arg::new("service")
                .value_name("SERVICE")
                .required(true)
                .value_parser(NonEmptyStringValueParser::new())
                .help("Name of the service"),
        ]),
    )
}

pub(crate) fn run(matches: &ArgMatches, environment: &Environment) -> Result<Output, CommandError> {
    let name = matches.get_one::<String>("service").expect("the argument is required");
    let settings = settings(matches);
    if settings.is_empty() {
        return Err(CommandError::usage("Give at least one of -min-available, -probe and -reporters"));
    }
    let client = at_primary(environment.client(matches)?);
    for _ in 0..ATTEMPTS_MAX {
        let context = CommandError::context(format!("Error configuring service {name:?}"));
        if let Some(response) = update(&client, name, &settings).map_err(context)? {
            let stderr = config::warning(&response);
            return Ok(Output { stderr, ..Output::line(format_args!("Configured service: {name}")) });
        }
        client.block_on(client.sleep(RETRY_DELAY));
    }
    Err(CommandError::Refused(format!(
        "Service {name:?} not configured: {KIND}/{name} differs from what was read. Try again; in a secondary datacenter, name the primary with -datacenter"
    )))
}

/// Directs a client to the primary datacenter. A failed lookup is ignored: the write then gives a clearer error.
pub(crate) fn at_primary(client: Client) -> Client {
    let primary = client.primary_datacenter().ok().flatten();
    client.with_datacenter(primary)
}

fn settings(matches: &ArgMatches) -> Vec<Setting<'_>> {
    let value = |flag| matches.get_one::<String>(flag).map(String::as_str);
    let minimum = value("min-available").map(|count| (MINIMUM, (count != "none").then_some(count)));
    let probe = matches.get_one::<bool>("probe").map(|is_on| (PROBE, is_on.then_some("true")));
    let reporters = value("reporters").map(|names| (REPORTERS, (!names.is_empty()).then_some(names)));
    [minimum, probe, reporters].into_iter().flatten().collect()
}

/// Tries once to write the settings with check-and-set. Returns `None` if another write came first.
fn update(client: &Client, name: &str, settings: &[Setting<'_>]) -> Result<Option<Response>, ClientError> {
    let path = format!("/v1/config/{KIND}/{}", client::escape(name));
    let mut entry: Entry = client.find(&path, &[])?.unwrap_or_default();
    entry.other_fields.insert("Kind".to_owned(), KIND.into());
    entry.other_fields.entry("Name").or_insert_with(|| name.into());
    for &(key, value) in settings {
        match value {
            Some(value) => entry.meta.insert(key.to_owned(), value.to_owned()),
            None => entry.meta.remove(key),
        };
    }
    let request = Request::put("/v1/config").queries([("cas", entry.modify_index.to_string())]);
    let response = client.send_ok(request.body(json!(entry).to_string().into_bytes()))?;
    Ok(response.json::<bool>()?.then_some(response))
}
