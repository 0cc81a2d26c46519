//! The troubles that a block reports.

use super::ledger::Findings;
use crate::dispatch::alerts::Alert;
use crate::dispatch::troubles;
use crate::host::Host;
use crate::notify::message::Finding;
use lictor_api::http::wire::WireTrouble;
use lictor_catalog::model::folded;
use lictor_catalog::notification::Subject;
use lictor_config::NotifyConfig;
use lictor_core::view::View;

/// The subjects of the alerts that the block selects, at the leader.
pub(super) fn at_leader<H: Host>(host: &H, view: &View, block: &NotifyConfig) -> Findings {
    let local = host.local();
    let troubles = troubles::at_leader(view, &local, host.facts(), &host.state().conditions().active(host.now()));
    let mut alerts = Alert::of_catalog(&view.store, &local.members, &troubles, is_unplanned);
    alerts.push(Alert::of_servers(view));

    let is_reported = |subject: &Subject| match subject {
        Subject::Node(name) => block.services.is_none() && !view.store.is_in_maintenance(name, ""),
        Subject::Service(name) => block.selects(name),
        Subject::Datacenter => block.services.is_none(),
        Subject::Cluster | Subject::Others => true,
    };
    let mut findings = Findings::new();
    for Alert { cause, kind, names } in &alerts {
        for subject in names.iter().map(|name| subject(kind, name)).filter(is_reported) {
            let finding = findings.entry(subject).or_insert_with(|| Finding::new(*cause));
            finding.cause = finding.cause.max(*cause);
        }
    }

    for trouble in troubles {
        let name = if trouble.kind == WireTrouble::SERVICE { &trouble.service } else { &trouble.node };
        if let Some(finding) = findings.get_mut(&subject(&trouble.kind, name)) {
            finding.checks.extend(title(&trouble).map(str::to_owned));
            let callers = trouble.asked_by.iter().filter(|caller| !trouble.probably_asked_by.contains(caller));
            finding.callers.extend(callers.cloned());
        }
    }
    findings
}

/// The name of a critical trouble's check, or its title.
fn title(trouble: &WireTrouble) -> Option<&str> {
    // A gateway's problems are details, but an expiring certificate must be recognizable.
    let is_of_certificate = trouble.condition == WireTrouble::GATEWAY_INCOMPLETE
        && trouble.output.split(". Also, ").next().is_some_and(|worst| worst.contains("certificate"));
    let title = if is_of_certificate { "Gateway certificate" } else { &trouble.check };
    (trouble.is_critical() && !title.is_empty()).then_some(title)
}

fn subject(kind: &str, name: &str) -> Subject {
    let name = folded(name).into_owned();
    match kind {
        WireTrouble::SERVICE => Subject::Service(name),
        WireTrouble::CLUSTER => Subject::Datacenter,
        _ => Subject::Node(name),
    }
}

/// Whether a trouble is critical, and is neither an instance's check nor maintenance, which every deploy causes.
fn is_unplanned(trouble: &WireTrouble) -> bool {
    let is_of_deploy =
        trouble.kind == WireTrouble::SERVICE && matches!(&*trouble.condition, "" | WireTrouble::MAINTENANCE);
    trouble.is_critical() && !is_of_deploy
}
