//! What the catalog has of a gateway: its running instances, and those of its services.

use super::selecting_flag;
use crate::cli::client::{Client, ClientError, HiddenRows, NO_CALLER};
use crate::cli::doctor::chain;
use crate::cli::verb::warning_lines;
use lictor_api::http::wire::argument;
use lictor_catalog::mesh::gateway::Report;
use lictor_catalog::model::{ServiceKind, Status};
use lictor_client::Request;
use lictor_client::rows::HealthEntry;
use lictor_mesh::{Buckets, Data, Resource};

/// A registered instance of a gateway.
pub(in crate::cli) struct Running {
    pub(in crate::cli) entry: HealthEntry,
    pub(in crate::cli) status: Status,
    pub(in crate::cli) report: Report,
}

impl Running {
    /// The instances of a gateway, and whether ACLs may have hidden some.
    pub(in crate::cli) fn read(client: &Client, gateway: &str) -> Result<(Vec<Self>, bool), ClientError> {
        let (entries, may_be_hidden) = read(client, gateway)?;
        let gateways = entries.into_iter().filter(|entry| entry.service.kind == ServiceKind::ApiGateway.as_str());
        let running = |entry| Self { status: status(&entry), report: Report::from_meta(&entry.service.meta), entry };
        Ok((gateways.map(running).collect(), may_be_hidden))
    }
}

fn status(entry: &HealthEntry) -> Status {
    entry.checks.iter().map(|check| check.status).max().unwrap_or(Status::Passing)
}

/// The instances of a service, and whether ACLs may have hidden some.
fn read(client: &Client, service: &str) -> Result<(Vec<HealthEntry>, bool), ClientError> {
    let response = client.send_ok(Request::get("/v1/health/service/").name(service).queries([NO_CALLER]))?;
    let hidden = client.block_on(client.hidden_rows(response.is_filtered(), &[("service", service), ("node", "")]));
    Ok((response.json()?, hidden != HiddenRows::None))
}

/// Warnings about what still keeps visitors from a published service, one on each line.
pub(super) fn obstacles(client: &Client, gateway: &str, service: &str) -> String {
    let mut warnings = Vec::new();
    let running = Running::read(client, gateway);
    let is_in_mesh = running.as_ref().is_ok_and(|(all, _)| all.iter().any(|running| running.report.is_in_mesh));
    match read(client, service) {
        _ if is_in_mesh && chain::of_service(client, service).is_ok_and(|chain| chain::is_virtual(&chain)) => {}
        Ok((all, _)) if all.iter().any(|entry| entry.retained.is_some() || status(entry) != Status::Critical) => {}
        Ok((_, true)) => warnings.push(format!(
            "the instances of {service:?} were not checked; that needs service:read on it, and node:read"
        )),
        Ok((all, false)) => warnings.push(format!(
            "{service:?} has no {}, so visitors get 503; run `lictor doctor {}`",
            if all.is_empty() { "instance" } else { "healthy instance" },
            argument(service)
        )),
        Err(error) => warnings.push(format!("the instances of {service:?} were not checked: {error}")),
    }

    match running {
        _ if is_in_mesh => warnings.extend(denial(client, gateway, service)),
        Ok((all, false)) if all.is_empty() => {
            warnings.push(format!("the gateway does not run; start `lictor gateway run{}`", selecting_flag(gateway)));
        }
        Ok((all, _)) if all.is_empty() => {
            warnings.push("whether the gateway runs was not checked; that needs node:read".to_owned());
        }
        Ok(_) => {}
        Err(error) => warnings.push(format!("whether the gateway runs was not checked: {error}")),
    }
    warning_lines(warnings)
}

/// A warning, unless intentions allow the gateway's calls or decide about each request.
fn denial(client: &Client, gateway: &str, service: &str) -> Option<String> {
    let resource = Resource::Intentions(service.to_owned());
    let response = client.send_ok(resource.request());
    let intentions = match response.and_then(|response| resource.decode(&response, &mut Buckets::default())) {
        Ok(Data::Intentions(intentions)) => intentions,
        Ok(_) => return Some(format!("the intentions of {service:?} were not checked")),
        Err(error) => return Some(format!("the intentions of {service:?} were not checked: {error}")),
    };

    let has_permissions = intentions.of(gateway).is_some_and(|intention| !intention.permissions.is_empty());
    (!has_permissions && !intentions.allows_connection(gateway)).then(|| {
        let command = format!("lictor intention create -replace -allow {} {}", argument(gateway), argument(service));
        format!("the gateway runs with -connect, and no intention allows its calls to {service:?}; run `{command}`")
    })
}
