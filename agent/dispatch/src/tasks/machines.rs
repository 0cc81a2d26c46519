//! Forgets the machines of a group invitation, with their tokens, once they have been absent for `reconnect_timeout`.

use crate::forward::CALL_TIMEOUT;
use crate::host::Host;
use lictor_base::time::Instant;
use lictor_catalog::enrolment::EnrolmentCommand;
use lictor_catalog::{Command, Store};
use lictor_gossip::{Member, MemberStatus};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use uuid::Uuid;

const SCAN_INTERVAL_MAX: Duration = Duration::from_secs(60);
/// Maximum number of machines in one entry of the log.
const BATCH_MAX: usize = 256;

/// The enrolled machines that are absent. Every server tracks them, so that an election does not restart the wait.
#[derive(Default)]
pub(super) struct Absences {
    /// When each absence was first seen, by the accessor of the machine's agent token.
    since: BTreeMap<Uuid, Instant>,
    next_scan: Instant,
}

impl Absences {
    pub(super) async fn forget_overdue<H: Host>(&mut self, host: &H) {
        let now = host.now();
        if now < self.next_scan {
            return;
        }
        let timeout = host.facts().config.reconnect_timeout;
        self.next_scan = now + (timeout / 8).min(SCAN_INTERVAL_MAX);
        let first_seen = |machine| (machine, self.since.get(&machine).copied().unwrap_or(now));
        self.since = absent_machines(&host.view().store, &host.local().members).map(first_seen).collect();
        if !host.view().leading {
            return;
        }
        let overdue = self.since.iter().filter(|(_, since)| now.since(**since) >= timeout);
        let overdue: Vec<_> = overdue.map(|(machine, _)| *machine).collect();
        for batch in overdue.chunks(BATCH_MAX) {
            let _ = host
                .write(Command::Enrolment(EnrolmentCommand::Forget(batch.to_vec())), host.now() + CALL_TIMEOUT)
                .await;
        }
    }
}

/// The agent token accessors of the groups' machines that have no node, and that gossip has forgotten. Having no node
/// is not enough: a machine whose address was reused may only be switched off.
fn absent_machines(store: &Store, members: &[Member]) -> impl Iterator<Item = Uuid> {
    let failed = members.iter().filter(|member| member.status == MemberStatus::Dead);
    let failed = BTreeSet::from_iter(failed.map(|member| member.name.folded()));
    let enrolments = store.enrolments();
    let groups = enrolments.invitations().filter(|invitation| invitation.invitee().is_group());
    let machines = groups.flat_map(|invitation| enrolments.machines_of(invitation.id()));
    machines
        .filter(move |machine| store.node(machine.name()).is_none() && !failed.contains(&machine.name().folded()))
        .filter_map(|machine| Some(*machine.accessors()?.agent()))
}
