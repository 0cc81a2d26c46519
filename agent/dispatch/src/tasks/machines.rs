//! Forgets a group's machines, with their tokens, once their nodes have been absent for `reconnect_timeout`.

use crate::forward::CALL_TIMEOUT;
use crate::host::Host;
use lictor_base::time::Instant;
use lictor_catalog::enrolment::EnrolmentCommand;
use lictor_catalog::{Command, Store};
use std::collections::BTreeMap;
use std::time::Duration;
use uuid::Uuid;

const SCAN_INTERVAL_MAX: Duration = Duration::from_secs(60);
/// Maximum number of machines in one entry of the log.
const BATCH_MAX: usize = 256;

/// Every server keeps these, so that elections do not restart the wait.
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
        self.since = absent_machines(&host.view().store).map(first_seen).collect();
        if !host.view().leading {
            return;
        }
        let overdue = self.since.iter().filter(|(_, since)| now.since(**since) >= timeout);
        let overdue: Vec<_> = overdue.map(|(machine, _)| *machine).collect();
        for batch in overdue.chunks(BATCH_MAX) {
            host.write(Command::Enrolment(EnrolmentCommand::Forget(batch.to_vec())), host.now() + CALL_TIMEOUT).await;
        }
    }
}

fn absent_machines(store: &Store) -> impl Iterator<Item = Uuid> {
    let enrolments = store.enrolments();
    let groups = enrolments.invitations().filter(|invitation| invitation.invitee().is_group());
    let machines = groups.flat_map(|invitation| enrolments.machines_of(invitation.id()));
    machines
        .filter(|machine| store.node(machine.name()).is_none())
        .filter_map(|machine| Some(*machine.accessors()?.agent()))
}
