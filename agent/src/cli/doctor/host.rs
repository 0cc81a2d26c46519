//! `doctor HOST`: follows a visitor's request through DNS and an API gateway to a service.

use super::caller::{Caller, Path};
use super::dns::Listener as DnsListener;
use super::report::{Finding, Report, cause_lines};
use super::service::{self, Access, Catalog};
use super::visit::{Entrance, Visit};
use super::{chain, related};
use crate::cli::client::{Client, ClientError};
use crate::cli::gateway::acme::{Automatic, challenge_obstacle, resolve};
use crate::cli::gateway::{self, Running, selecting_flag};
use lictor_api::http::wire::{Publication, WireTrouble, argument, rfc3339};
use lictor_base::cause::cause;
use lictor_base::list::examples;
use lictor_catalog::mesh::gateway::{Problem, Table, normalized_host};
use lictor_catalog::mesh::{ConfigEntry, WILDCARD};
use lictor_catalog::model::Status;
use std::collections::BTreeSet;

/// Examines `given` as a public address. Returns `None` if it is rather the name of a service.
pub(super) fn examine(client: &Client, given: &str, dns: &DnsListener, access: Access) -> Option<Report> {
    let visit = Visit::parse(given, dns)?;
    let services = service::service_names(client);
    let is_service = |name: &str| services.iter().any(|known| known.eq_ignore_ascii_case(name));
    if is_service(given) {
        return None;
    }

    let mut report = Report::default();
    let tables = read_tables(client, &mut report);
    let entrances = Vec::from_iter(tables.iter().filter_map(|table| visit.entrance(table)));
    // `replica.pg` is a tag and a service, unless a gateway has exactly that host.
    let may_be_internal = tables.is_empty() && report.unexamined.is_empty()
        || visit.host.rsplit('.').next().is_some_and(is_service)
        || visit.host.split('.').skip(1).any(|label| label == "service");
    if !visit.is_url && may_be_internal && !entrances.iter().any(|entrance| entrance.pattern == visit.host) {
        return None;
    }

    // A gateway that names the host hides those that accept every host.
    let is_named = entrances.iter().any(|entrance| entrance.pattern != WILDCARD);
    for entrance in entrances.iter().filter(|entrance| !is_named || entrance.pattern != WILDCARD) {
        examine_gateway(client, &visit, entrance, access, &mut report);
    }
    if entrances.is_empty() {
        examine_absence(client, &visit, &tables, &mut report);
    }
    examine_name(&visit.host, &mut report);
    Some(report)
}

/// Adds the findings about the cluster that may explain those about a host.
pub(super) fn with_related(mut report: Report, mut machine: Report, given: &str) -> Report {
    machine.findings.retain(|finding| finding.name != WireTrouble::GATEWAY_INCOMPLETE);
    related::add(machine.findings, given, &BTreeSet::new(), &mut report);
    report
}

fn read_tables(client: &Client, report: &mut Report) -> Vec<Table> {
    let stale = [("stale", String::new())];
    let tables = client.get::<Vec<ConfigEntry>>("/v1/config/api-gateway", &stale).and_then(|gateways| {
        gateways
            .iter()
            .map(|entry| gateway::read_table(client, entry.name(), &stale))
            .collect::<Result<_, ClientError>>()
    });
    tables.unwrap_or_else(|error| {
        report.unexamined(format!("The gateways: {}", error.message_with_missing_rule()));
        Vec::new()
    })
}

/// Why no gateway serves the host.
fn examine_absence(client: &Client, visit: &Visit, tables: &[Table], report: &mut Report) {
    if !report.unexamined.is_empty() {
        return;
    }
    let unbound = Vec::from_iter(tables.iter().flat_map(|table| unbound_routes(table, &visit.host)));
    if !unbound.is_empty() {
        let remedy = "Correct the route, or the gateway's listeners.";
        return report.add(Finding::critical("route-unbound", "Route not bound", cause_lines(unbound), remedy));
    }
    if !client.block_on(client.may_read(&[("service", "")])).unwrap_or(false) {
        return report.unexamined("The gateways: none that the token may read serves the host. It needs service:read.");
    }

    let host = argument(&visit.host);
    let remedy = match tables {
        [] => format!("Run `lictor gateway init`, and then `lictor gateway publish SERVICE {host}`."),
        [table] => format!("Run `lictor gateway publish{} SERVICE {host}`.", selecting_flag(&table.source.name)),
        _ => format!("Run `lictor gateway publish -gateway=NAME SERVICE {host}`."),
    };
    let cause = format!("no gateway has a route for {:?}, and no service has that name", visit.host);
    report.add(Finding::critical("not-published", "Not published", cause, remedy));
}

/// The problems of the routes that name the host.
fn unbound_routes(table: &Table, host: &str) -> Vec<String> {
    let routes = table.source.entries.iter().filter_map(|entry| match &**entry {
        ConfigEntry::HttpRoute(route) if route.hostnames.iter().any(|name| normalized_host(name) == host) => {
            Some(&route.name)
        }
        _ => None,
    });
    let routes = BTreeSet::from_iter(routes);
    let is_own = |problem: &&Problem| matches!(problem, Problem::Route { route, .. } if routes.contains(route));
    table.problems.iter().filter(is_own).map(ToString::to_string).collect()
}

fn examine_gateway(client: &Client, visit: &Visit, entrance: &Entrance<'_>, access: Access, report: &mut Report) {
    let gateway = &entrance.table.source.name;
    entrance.examine_listener(visit, report);
    examine_automatic(client, &visit.host, entrance, report);
    let rows = entrance.publications(visit, report);
    let is_in_mesh = examine_instances(client, gateway, report);

    for Publication { address, route, services, redirect, problem, .. } in &rows {
        let place = format!("The gateway {gateway:?} takes {address} at its listener {}", entrance.name());
        let effect = match (&services[..], &**redirect) {
            ([], "") => "refuses it".to_owned(),
            ([], host) => format!("redirects it to {host}"),
            _ => format!("sends it to {}", services.join(" and ")),
        };
        report.notes.push(format!("{place}, and the http-route {route:?} {effect}."));
        if !problem.is_empty() {
            let remedy = format!("Correct the http-route {route:?}, or its listener.");
            report.add(Finding::critical("rule-refuses", &format!("{address} is not served"), problem, remedy));
        }
    }
    let served = rows.iter().filter(|row| row.problem.is_empty()).flat_map(|row| &row.services);
    for name in BTreeSet::from_iter(served) {
        examine_service(client, name, is_in_mesh.then_some(gateway), access, report);
    }
}

/// Examines the host's certificate, if its listener gets one by ACME.
fn examine_automatic(
    client: &Client,
    host: &str,
    Entrance { table, listener, .. }: &Entrance<'_>,
    report: &mut Report,
) {
    if !listener.acme_hosts().any(|(_, own)| own == host) {
        return;
    }
    let gateway = &table.source.name;
    let running = Running::read(client, gateway);
    let automatic = match running.and_then(|(running, _)| Automatic::read(client, gateway, &running)) {
        Ok(automatic) => automatic,
        Err(error) => {
            return report.unexamined(format!("The host's certificate: {}", error.message_with_missing_rule()));
        }
    };
    let Some(certificate) = automatic.of(listener).find(|certificate| certificate.host == host) else { return };
    if let Some(end) = certificate.expiry_ms.filter(|_end| certificate.is_well()) {
        return report.notes.push(format!("Its certificate is valid until {}, and renews itself.", rfc3339(end)));
    }

    let mut causes = Vec::from_iter(certificate.failure.map(|(cause, _)| cause.to_owned()));
    causes.extend(automatic.obstacles(table));
    // A name that does not resolve has its own finding.
    causes.extend(resolve(host).ok().and_then(|_addresses| challenge_obstacle(host)));
    if causes.is_empty() {
        causes.push(format!("no gateway has finished an order at {} yet", certificate.directory));
    }
    let flag = selecting_flag(&table.source.name);
    let remedy = match certificate.failure {
        Some(_) => format!("Mend that, and run `lictor gateway renew{flag} {}`.", argument(host)),
        None => format!("A running gateway orders it by itself. `lictor gateway status{flag}` shows any obstacle."),
    };
    report.add(match certificate.is_valid() {
        true => Finding::warning("certificate-not-renewed", "Certificate not renewed", cause_lines(causes), remedy),
        false => Finding::critical("certificate-missing", "Certificate missing", cause_lines(causes), remedy),
    });
}

/// Examines the running gateways, and returns whether any calls its services through the mesh.
fn examine_instances(client: &Client, gateway: &str, report: &mut Report) -> bool {
    let (all, may_be_hidden) = match Running::read(client, gateway) {
        Ok(found) => found,
        Err(error) => {
            report.unexamined(format!("The instances of the gateway {gateway:?}: {error}"));
            return false;
        }
    };

    let flag = selecting_flag(gateway);
    let healthy = Vec::from_iter(all.iter().filter(|running| running.status != Status::Critical));
    if !healthy.is_empty() {
        let places = healthy.iter().map(|Running { entry, .. }| format!("{} ({})", entry.node.name, entry.address()));
        report.notes.push(format!("The gateway {gateway:?} runs on {}.", examples(places)));
    } else if may_be_hidden {
        report.unexamined(format!("The instances of the gateway {gateway:?}: the token needs node:read."));
    } else {
        let state = if all.is_empty() { "is registered" } else { "passes its checks" };
        let cause = format!("no instance of the gateway {gateway:?} {state}");
        let remedy =
            format!("Start `lictor gateway run{flag}` on a public machine. If it runs, its log has the cause.");
        report.add(Finding::critical("gateway-not-running", "Gateway not running", cause, remedy));
    }

    for Running { entry, report: own, .. } in &all {
        let problems = cause_lines(own.failures.iter().chain(&own.warnings).cloned());
        if !problems.is_empty() {
            let new = if own.failures.is_empty() { Finding::warning } else { Finding::critical };
            let remedy = format!("`lictor gateway status{flag}` lists what is served.");
            report.add(
                new(WireTrouble::GATEWAY_INCOMPLETE, "Gateway incomplete", problems, remedy)
                    .on(entry.node.name.clone()),
            );
        }
    }
    all.iter().any(|running| running.report.is_in_mesh)
}

/// Examines a service's instances, and its proxies and intentions if the gateway `mesh_caller` calls through the mesh.
fn examine_service(client: &Client, name: &str, mesh_caller: Option<&str>, access: Access, report: &mut Report) {
    let chain = match mesh_caller.map(|_| chain::of_service(client, name)).transpose() {
        Ok(chain) => chain,
        Err(error) => return report.unexamined(format!("The service {name:?}: {error}")),
    };

    let may_read = || client.block_on(client.may_read(&[("service", name), ("node", "")])).unwrap_or(false);
    match Catalog::read(client, "service", name) {
        Ok(catalog) if !catalog.instances.is_empty() => {
            let findings = service::checks(&catalog, false).into_iter();
            report
                .findings
                .extend(findings.map(|found| Finding { title: format!("{name}: {}", found.title), ..found }));
            let healthy = catalog.usable(false).count();
            let all = catalog.instances.len();
            report.notes.push(format!("Healthy instances of {name}: {healthy} of {all}."));
        }
        Ok(catalog) if catalog.is_filtered || !may_read() => {
            report.unexamined(format!("The instances of {name:?}: the token needs service:read and node:read."));
        }
        Ok(_) if chain.as_ref().is_some_and(chain::is_virtual) => {}
        Ok(_) => report.add(service::registration(client, name, access)),
        Err(error) => report.unexamined(format!("The instances of {name:?}: {error}")),
    }

    if let Some((chain, name)) = chain.zip(mesh_caller) {
        chain::examine(client, &chain, Some(Caller { name, path: Path::Mesh }), false, report);
    }
}

fn examine_name(host: &str, report: &mut Report) {
    match resolve(host) {
        Ok(addresses) => report.notes.push(format!("Here, {host} resolves to {}.", examples(addresses.iter()))),
        Err(error) => report.add(Finding::critical(
            "host-unresolved",
            "Host does not resolve",
            format!("this machine finds no address for {host}: {}", cause(&error)),
            "In public DNS, give it the addresses of the gateway's machines, or of the load balancer in front of them.",
        )),
    }
}
