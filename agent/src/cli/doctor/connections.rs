//! Whether callers can connect to the usable instances of a service: through their proxies, or at their own ports.

use super::caller::{Caller, Path};
use super::report::{Finding, Report, cause_lines};
use super::service::{Catalog, LISTED_MAX, Subject};
use super::target::Location;
use super::{chain, ports};
use crate::cli::client::{Client, ClientError};
use lictor_api::http::wire::{ServiceHealth, WireTrouble};
use lictor_base::list::examples;
use lictor_catalog::mesh::Chain;
use lictor_catalog::model::ServiceKind;

const ENTER_MESH: &str = "Run its instances under `lictor sidecar -connect`";

/// Reports why callers cannot connect to a service that has instances.
pub(super) fn examine(
    client: &Client,
    subject: &Subject<'_>,
    catalog: &Catalog,
    chain: &Result<Chain, ClientError>,
    report: &mut Report,
) {
    let Subject { name, caller, dns, .. } = *subject;
    let is_local = dns.location == Location::Local;
    let proxies = match Catalog::read(client, "connect", name) {
        Ok(proxies) => proxies,
        Err(error) => return report.unexamined(format!("The proxies: {error}")),
    };
    let healthy = catalog.usable(dns.only_passing).filter(|instance| instance.retained.is_none());
    let closed = ports::closed(healthy, is_local);

    if proxies.instances.is_empty() && !proxies.is_filtered {
        report.findings.extend(closed);
        return examine_outside_mesh(client, subject, chain, report);
    }

    report.findings.extend(failing_proxies(subject));
    if report.findings.is_empty() && is_local {
        report.findings.extend(ports::closed_behind_proxy(client, name));
    }
    match (closed, caller) {
        (Some(closed), Some(Caller { name: caller, path: Path::Direct })) => {
            let remedy = format!(
                "{caller} has no proxy, so it connects to these addresses. {ENTER_MESH}, with {name} as an upstream."
            );
            report.add(Finding { remedy, ..closed });
        }
        (Some(_), None | Some(Caller { path: Path::Unknown, .. })) => {
            report.notes.push(format!("The addresses that DNS gives for {name} are closed. Its callers need a proxy."));
        }
        _ => {}
    }

    match chain {
        Ok(chain) => chain::examine(client, chain, caller, is_local, report),
        Err(error) => report.unexamined(format!("The discovery chain: {error}")),
    }
}

/// Examines a service without instances. Returns whether the mesh serves its name nevertheless.
pub(super) fn examine_mesh_only(client: &Client, subject: &Subject<'_>, chain: &Chain, report: &mut Report) -> bool {
    let Subject { name, caller, dns, .. } = *subject;
    let is_proxy = |kind: &str| kind == ServiceKind::ConnectProxy.as_str();
    let has_proxies = |proxies: Catalog| proxies.instances.iter().any(|proxy| is_proxy(&proxy.service.kind));
    let destination = if chain::is_virtual(chain) {
        "other targets"
    } else if Catalog::read(client, "connect", name).is_ok_and(has_proxies) {
        "its proxies"
    } else {
        return false;
    };

    report.notes.push(format!("{name} has no instance, and its calls in the mesh go to {destination}."));
    if let Some(Caller { name: caller, path: Path::Direct }) = caller {
        let cause = format!("{caller} has no proxy, and outside the mesh {name} has no address");
        let remedy = format!("{ENTER_MESH}, with {name} as an upstream.");
        report.add(Finding::critical("outside-mesh", &format!("{caller} is outside the mesh"), cause, remedy));
    }
    report.findings.extend(failing_proxies(subject));
    chain::examine(client, chain, caller, dns.location == Location::Local, report);
    true
}

/// Examines calls to a service without proxies. A caller in the mesh may still reach it by DNS, without a proxy.
fn examine_outside_mesh(
    client: &Client,
    subject: &Subject<'_>,
    chain: &Result<Chain, ClientError>,
    report: &mut Report,
) {
    let name = subject.name;
    let Some(caller) = subject.caller.filter(|caller| caller.path != Path::Direct) else { return };
    if let Ok(chain) = chain
        && chain::is_virtual(chain)
    {
        return chain::examine(client, chain, Some(caller), subject.dns.location == Location::Local, report);
    }

    let is_undelivered = |trouble: &WireTrouble| {
        trouble.condition == WireTrouble::CALLS_UNDELIVERED
            && trouble.asked_by.iter().any(|name| name.eq_ignore_ascii_case(caller.name))
    };
    let is_permissive = chain::is_permissive(client, name);
    let needs_proxy = caller.path == Path::Mesh
        && !is_permissive
        && (subject.own_troubles().any(is_undelivered) || caller.has_upstream(client, name));
    if needs_proxy {
        let cause = format!("{} calls it through the mesh, and no instance of {name} has a proxy", caller.name);
        let remedy =
            format!("{ENTER_MESH}. Until then, MutualTLSMode = \"permissive\" lets sidecars call them directly.");
        report.add(Finding::critical("outside-mesh", &format!("{name} is outside the mesh"), cause, remedy));
    } else if caller.path == Path::Mesh && is_permissive {
        let condition = format!("its token may read {name} and {name}-sidecar-proxy");
        report
            .notes
            .push(format!("{name} is permissive and has no proxy. {} calls it directly if {condition}.", caller.name));
    } else {
        report.notes.push(format!("{name} has no proxy, so it is called only directly, and no intention applies."));
    }
}

/// The finding for proxies that fail their checks although their instances do not. Critical if the service is down.
fn failing_proxies(subject: &Subject<'_>) -> Option<Finding> {
    let troubles = Vec::from_iter(subject.own_troubles().filter(|trouble| trouble.of_proxies));
    let lines = troubles.iter().take(LISTED_MAX).map(|WireTrouble { check, status, instances, output, .. }| {
        let output = output.lines().find(|line| !line.trim().is_empty()).unwrap_or("no output yet");
        let places = examples(instances.iter().map(|instance| format!("{} on {}", instance.id, instance.node)));
        format!("the proxy of {places}: {check:?} is {status}: {output}")
    });

    let remedy = "Callers in the mesh reach an instance only through its proxy. Start or repair the proxies.";
    Some(match troubles.first()?.health() {
        ServiceHealth::Down => Finding::critical("proxies-failing", "No healthy proxy", cause_lines(lines), remedy),
        _ => Finding::warning("proxies-failing", "Proxies with a failing check", cause_lines(lines), remedy),
    })
}
