//! A stable leader announces every lasting trouble, and ends every announced one. No other service is named.

use crate::chat::{AFTER, Notice};
use crate::{MS, SECOND, Simulation};
use lictor_api::http::wire::{ServiceHealth, WireTrouble};
use lictor_catalog::notification::Subject;
use lictor_catalog::{AllowAll, Query, Rows, Store};
use std::collections::BTreeMap;
use std::ops::Range;

/// How much a leader's view, its clock and its write may shift a message against the catalog's timeline, in ns.
const SLACK: u64 = 5 * SECOND;

pub(super) fn check(sim: &Simulation) -> Result<(), String> {
    let Some(chat) = sim.world.chat() else { return Ok(()) };
    for Notice { time, subject, .. } in chat.notices.iter().filter(|notice| notice.is_firing && !notice.is_repeated) {
        // The trouble has lasted until the message, so it was there `AFTER` earlier too.
        let periods = [time.saturating_sub(AFTER), *time].map(|end| end.saturating_sub(SLACK)..end + SECOND / 10);
        if matches!(subject, Subject::Service(_))
            && !periods.into_iter().all(|period| had_trouble(sim, subject, period))
        {
            return Err(format!("at {} ms, {subject:?} was announced without a lasting trouble", time / MS));
        }
    }

    let Some(quiet) = chat.quiet.clone() else { return Ok(()) };
    let notices = chat.notices.iter().filter(|notice| notice.time <= quiet.end && notice.subject != Subject::Cluster);
    if let Some(notice) = notices.clone().find(|notice| notice.time >= quiet.start && !notice.is_stored) {
        return Err(format!("{:?} was sent at {} ms without a stored row", notice.subject, notice.time / MS));
    }
    let last = BTreeMap::from_iter(notices.map(|notice| (&notice.subject, notice)));
    for notice in last.values().filter(|notice| notice.is_firing && notice.is_stored) {
        if !had_trouble(sim, &notice.subject, quiet.clone()) && !is_gone(sim, &notice.subject) {
            return Err(format!("{:?} was announced at {} ms, and its end never", notice.subject, notice.time / MS));
        }
    }

    let down = states(sim, quiet).map(down_services).reduce(|mut always, now| {
        always.retain(|subject| now.contains(subject));
        always
    });
    let is_untold = |subject: &Subject| last.get(subject).is_none_or(|notice| !notice.is_firing && notice.is_stored);
    match down.into_iter().flatten().find(is_untold) {
        Some(subject) => Err(format!("{subject:?} is down, and the chat does not know")),
        None => Ok(()),
    }
}

/// The states of the catalog that were current at some time of a period.
fn states(sim: &Simulation, period: Range<u64>) -> impl Iterator<Item = &Store> {
    // A server that catches up publishes old states late, so a state began no later than its successor.
    let mut successor = u64::MAX;
    sim.world.discovery.states.values().rev().filter_map(move |(published, store)| {
        let end = successor;
        successor = successor.min(*published);
        (successor <= period.end && end > period.start).then_some(store)
    })
}

fn troubles(store: &Store) -> Vec<WireTrouble> {
    match Query::Troubles.run(store, &AllowAll) {
        (_, Rows::Troubles(troubles)) => WireTrouble::list(&troubles),
        _ => Vec::new(),
    }
}

fn had_trouble(sim: &Simulation, subject: &Subject, period: Range<u64>) -> bool {
    states(sim, period).flat_map(troubles).any(|trouble| match subject {
        Subject::Service(name) => {
            // An instance's check counts only if the service is down.
            let is_of_service = trouble.is_critical() && !matches!(&*trouble.condition, "" | WireTrouble::MAINTENANCE);
            trouble.service == *name
                && (is_of_service || matches!(trouble.health(), ServiceHealth::Down | ServiceHealth::Missing))
        }
        Subject::Node(name) => trouble.node == *name,
        Subject::Datacenter => trouble.kind == WireTrouble::CLUSTER,
        Subject::Cluster | Subject::Others => false,
    })
}

fn down_services(store: &Store) -> Vec<Subject> {
    let down = troubles(store).into_iter().filter(|trouble| trouble.health() == ServiceHealth::Down);
    down.map(|trouble| Subject::Service(trouble.service)).collect()
}

/// Whether the subject is a server that the leader still counts, although no machine has its name any more.
fn is_gone(sim: &Simulation, subject: &Subject) -> bool {
    let Subject::Node(name) = subject else { return false };
    let leader = sim.world.leader().and_then(|leader| sim.world.process(leader));
    sim.wanted().all(|(_, node)| node.name != *name)
        && leader.is_some_and(|leader| leader.view.servers.iter().any(|server| server.label() == *name))
}
