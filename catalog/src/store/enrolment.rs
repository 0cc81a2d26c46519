//! The tables of invitations and machines. A machine and its tokens are created and removed in one entry, so no
//! enrolment can race with a revocation.

use super::apply::Change;
use super::{Outcome, Refusal, Store};
use crate::command::{AclKey, AclRow, FLEET_LEVEL};
use crate::enrolment::{
    Digest, EnrolmentCommand, EnrolmentRefusal, Invitation, InvitationStatus, InvitationSummary, Invitee, MACHINES_MAX,
    Machine, MachineTokens,
};
use crate::model::{Index, NodeName, SERF_HEALTH, SERVERS_SERVICE, Status, Token, folded};
use imbl::OrdMap;
use std::sync::Arc;
use uuid::Uuid;

/// The stored invitations and the machines that have enrolled with them, with their secondary indexes.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Enrolments {
    pub(super) invitations: OrdMap<Uuid, Arc<Invitation>>,
    digests: OrdMap<Digest, Uuid>,
    /// The machines, by folded node name.
    pub(crate) machines: OrdMap<Arc<str>, Arc<Machine>>,
    /// Unrevoked machines, by agent token (`by_accessor`), and by invitation in enrolment order (`by_invitation`).
    by_accessor: OrdMap<Uuid, Arc<Machine>>,
    by_invitation: OrdMap<Uuid, OrdMap<Index, Arc<Machine>>>,
    /// The index of the last change, or 0 without rows, so that a backup's header shows whether it has any.
    pub(super) index: Index,
    /// Earlier revocations of machines that have since enrolled with a newer invitation, by folded name. Each still
    /// bars its machine from older invitations, even after the machine is removed.
    pub(super) readmissions: OrdMap<Arc<str>, Arc<Machine>>,
    /// The index of the last change, or 0 while `readmissions` is empty.
    pub(super) readmissions_index: Index,
}

impl Enrolments {
    pub fn invitations(&self) -> impl Iterator<Item = &Arc<Invitation>> {
        self.invitations.values()
    }

    /// The invitation whose secret has this digest, ended or not.
    pub fn invitation_by(&self, digest: &Digest) -> Option<&Arc<Invitation>> {
        self.invitations.get(self.digests.get(digest)?)
    }

    pub fn machine(&self, name: &str) -> Option<&Arc<Machine>> {
        self.machines.get(&*folded(name))
    }

    /// The invitation of the machine that has this agent token.
    pub fn invitation_of(&self, accessor: Uuid) -> Option<&Arc<Invitation>> {
        self.invitations.get(&self.by_accessor.get(&accessor)?.invitation())
    }

    /// The machines of an invitation that are not revoked, the oldest first.
    pub fn machines_of(&self, invitation: Uuid) -> impl Iterator<Item = &Arc<Machine>> {
        self.by_invitation.get(&invitation).into_iter().flat_map(OrdMap::values)
    }

    fn count_of(&self, invitation: Uuid) -> usize {
        self.by_invitation.get(&invitation).map_or(0, OrdMap::len)
    }

    /// All invitations, the oldest first.
    pub(crate) fn summaries(&self, now_ms: u64) -> Vec<InvitationSummary> {
        let summary = |invitation: &Arc<Invitation>| InvitationSummary {
            invitation: Arc::clone(invitation),
            status: invitation.status(now_ms),
            machines: self.count_of(invitation.id),
        };
        let mut summaries: Vec<_> = self.invitations().map(summary).collect();
        summaries.sort_by_key(|summary| summary.invitation.create_index);
        summaries
    }

    pub(super) fn insert_invitation(&mut self, invitation: Invitation) {
        self.digests.insert(invitation.digest, invitation.id);
        self.invitations.insert(invitation.id, Arc::new(invitation));
    }

    pub(super) fn insert_machine(&mut self, machine: Machine) {
        let machine = Arc::new(machine);
        if let Some(accessors) = &machine.accessors {
            self.by_accessor.insert(accessors.agent, Arc::clone(&machine));
            self.by_invitation.entry(machine.invitation).or_default().insert(machine.index, Arc::clone(&machine));
        }
        self.machines.insert(machine.name.folded(), machine);
    }

    pub(super) fn insert_readmission(&mut self, revoked: Arc<Machine>) {
        self.readmissions.insert(revoked.name.folded(), revoked);
    }

    /// Whether the machine with this name was revoked after the invitation was made.
    fn is_revoked_for(&self, name: &str, invitation: &Invitation) -> bool {
        let revoked = self.machine(name).filter(|machine| machine.accessors.is_none());
        let revoked = revoked.or_else(|| self.readmissions.get(&*folded(name)));
        revoked.is_some_and(|machine| invitation.create_index < machine.index)
    }

    fn remove_machine(&mut self, machine: &Machine) {
        self.machines.remove(&machine.name.folded());
        if let Some(accessors) = &machine.accessors
            && let Some(siblings) = self.by_invitation.get_mut(&machine.invitation)
        {
            self.by_accessor.remove(&accessors.agent);
            siblings.remove(&machine.index);
            if siblings.is_empty() {
                self.by_invitation.remove(&machine.invitation);
            }
        }
        self.remove_if_unused(machine.invitation);
    }

    /// Ends an invitation with `status`, and drops the revoked machines that no remaining invitation could admit.
    fn end(&mut self, id: Uuid, status: InvitationStatus) {
        let Some(invitation) = self.invitations.get_mut(&id) else { return };
        Arc::make_mut(invitation).status = status;
        let invitee = invitation.invitee.clone();
        let obsolete = |rows: &OrdMap<Arc<str>, Arc<Machine>>| {
            let revoked = rows.values().filter(|machine| machine.accessors.is_none());
            let obsolete =
                revoked.filter(|machine| invitee.includes(&machine.name) && !self.has_earlier_invitation(machine));
            Vec::from_iter(obsolete.map(|machine| machine.name.folded()))
        };
        let [machines, readmissions] = [&self.machines, &self.readmissions].map(obsolete);
        for name in machines {
            self.machines.remove(&name);
        }
        for name in readmissions {
            self.readmissions.remove(&name);
        }
        self.remove_if_unused(id);
    }

    fn has_earlier_invitation(&self, machine: &Machine) -> bool {
        let mut valid = self.invitations().filter(|invitation| invitation.status == InvitationStatus::Valid);
        valid.any(|invitation| invitation.create_index < machine.index && invitation.invitee.includes(&machine.name))
    }

    fn remove_if_unused(&mut self, id: Uuid) {
        if let Some(invitation) = self.invitations.get(&id)
            && invitation.status != InvitationStatus::Valid
            && self.count_of(id) == 0
        {
            self.digests.remove(&invitation.digest);
            self.invitations.remove(&id);
        }
    }
}

impl Store {
    pub const fn enrolments(&self) -> &Enrolments {
        &self.acl.enrolments
    }

    pub(super) fn apply_enrolment(&mut self, command: &EnrolmentCommand, change: &mut Change) -> Outcome {
        let result = match command {
            EnrolmentCommand::Invite(invitation) => self.invite(invitation, change),
            EnrolmentCommand::Revoke { invitation, machines } => self.revoke_invitation(*invitation, *machines, change),
            EnrolmentCommand::Expire(invitation) => {
                self.acl.enrolments.end(*invitation, InvitationStatus::Expired);
                self.enrolments_changed(change);
                Ok(())
            }
            EnrolmentCommand::Enrol { invitation, machine, tokens, now_ms } => {
                self.enrol(*invitation, *machine, tokens, *now_ms, change)
            }
            EnrolmentCommand::Forget(accessors) => {
                self.forget_machines(accessors, change);
                Ok(())
            }
            EnrolmentCommand::RemoveNodes(nodes) => {
                for node in nodes {
                    if self.enrolments().machine(node).is_none() {
                        self.remove_node(&node.folded(), change);
                    }
                }
                Ok(())
            }
        };
        result.map_err(Refusal::Enrolment).into()
    }

    fn invite(&mut self, invitation: &Invitation, change: &mut Change) -> Result<(), EnrolmentRefusal> {
        if let Invitee::Node(node) = &invitation.invitee {
            self.refuse_server(node)?;
        }
        let mut invitation = invitation.clone();
        invitation.create_index = change.index;
        self.acl.enrolments.insert_invitation(invitation);
        self.enrolments_changed(change);
        Ok(())
    }

    /// Revokes an invitation. With `with_machines`, its machines are removed rather than marked as revoked, so that a
    /// machine that has been given another invitation can enrol again.
    fn revoke_invitation(
        &mut self,
        id: Uuid,
        with_machines: bool,
        change: &mut Change,
    ) -> Result<(), EnrolmentRefusal> {
        if !self.enrolments().invitations.contains_key(&id) {
            return Err(EnrolmentRefusal::Unknown);
        }
        self.acl.enrolments.end(id, InvitationStatus::Revoked);
        if with_machines {
            for machine in self.enrolments().machines_of(id).cloned().collect::<Vec<_>>() {
                self.remove_machine(&machine);
                self.remove_node(&machine.name.folded(), change);
            }
        }
        self.enrolments_changed(change);
        Ok(())
    }

    fn enrol(
        &mut self,
        id: Uuid,
        digest: Digest,
        tokens: &MachineTokens<Arc<Token>>,
        now_ms: u64,
        change: &mut Change,
    ) -> Result<(), EnrolmentRefusal> {
        let invitation = Arc::clone(self.enrolments().invitations.get(&id).ok_or(EnrolmentRefusal::Unknown)?);
        let name = invitation.invitee.name_of(&digest);
        let is_for_group = invitation.invitee.is_group();
        let former = self.enrolments().machine(&name).cloned();
        let is_retry =
            |former: &Machine| former.accessors.is_some() && former.invitation == id && former.digest == digest;
        if former.as_deref().is_some_and(is_retry) {
            return Ok(());
        }
        match invitation.status(now_ms) {
            InvitationStatus::Valid => self.refuse_server(&name)?,
            ended => return Err(EnrolmentRefusal::Ended(ended)),
        }
        if self.enrolments().is_revoked_for(&name, &invitation) {
            return Err(EnrolmentRefusal::Revoked(name));
        }
        if let Some(former) = former.as_ref().filter(|former| former.accessors.is_some() && former.digest != digest)
            && (is_for_group || invitation.create_index < former.index)
        {
            return Err(EnrolmentRefusal::NameTaken(name));
        }
        let evicted = self.machine_to_evict(id)?;

        for machine in former.iter().chain(&evicted) {
            self.remove_machine(machine);
        }
        if let Some(revoked) = former.filter(|former| former.accessors.is_none() && self.feature_level >= FLEET_LEVEL) {
            self.acl.enrolments.insert_readmission(revoked);
        }
        // Remove the evicted machine's node too, since revoking the invitation would no longer find it.
        if let Some(evicted) = evicted {
            self.remove_node(&evicted.name.folded(), change);
        }
        for token in tokens.all() {
            self.acl.insert(AclRow::Token(Arc::clone(token)).at(change.index, change.index));
        }
        let accessors = Some(tokens.map(|token| token.accessor));
        self.acl.enrolments.insert_machine(Machine { name, digest, invitation: id, accessors, index: change.index });
        if !is_for_group {
            self.acl.enrolments.end(id, InvitationStatus::Used);
        }
        self.enrolments_changed(change);
        Ok(())
    }

    fn refuse_server(&self, node: &NodeName) -> Result<(), EnrolmentRefusal> {
        match self.service(node, SERVERS_SERVICE) {
            Some(service) if service.name.as_str() == SERVERS_SERVICE => Err(EnrolmentRefusal::Server(node.clone())),
            _ => Ok(()),
        }
    }

    /// The machine to evict if the invitation is full: the oldest without a node, or else the oldest whose node failed.
    fn machine_to_evict(&self, invitation: Uuid) -> Result<Option<Arc<Machine>>, EnrolmentRefusal> {
        if self.enrolments().count_of(invitation) < MACHINES_MAX {
            return Ok(None);
        }
        let machines = || self.enrolments().machines_of(invitation);
        let has_failed = |name| self.check(name, SERF_HEALTH).is_some_and(|check| check.status == Status::Critical);
        let absent = machines().find(|machine| self.node(&machine.name).is_none());
        let evicted = absent.or_else(|| machines().find(|machine| has_failed(&machine.name)));
        evicted.cloned().map(Some).ok_or(EnrolmentRefusal::Full)
    }

    fn forget_machines(&mut self, accessors: &[Uuid], change: &mut Change) {
        for accessor in accessors {
            if let Some(machine) = self.enrolments().by_accessor.get(accessor).cloned()
                && self.node(&machine.name).is_none()
            {
                self.remove_machine(&machine);
                self.enrolments_changed(change);
            }
        }
    }

    /// Revokes the machine, if any, whose agent token was just deleted.
    pub(super) fn revoke_machine(&mut self, accessor: Uuid, change: &mut Change) {
        let Some(machine) = self.enrolments().by_accessor.get(&accessor).cloned() else { return };
        self.remove_machine(&machine);
        let revoked = Machine { accessors: None, index: change.index, ..Arc::unwrap_or_clone(machine) };
        if self.enrolments().has_earlier_invitation(&revoked) {
            self.acl.enrolments.insert_machine(revoked);
        }
        self.enrolments_changed(change);
    }

    fn remove_machine(&mut self, machine: &Machine) {
        self.acl.enrolments.remove_machine(machine);
        for accessor in machine.accessors.iter().flat_map(MachineTokens::all) {
            self.acl.remove(&AclKey::Token(*accessor));
        }
    }

    fn enrolments_changed(&mut self, change: &mut Change) {
        let enrolments = &mut self.acl.enrolments;
        // Every machine belongs to an invitation, so without invitations both tables are empty.
        enrolments.index = if enrolments.invitations.is_empty() { Index(0) } else { change.index };
        enrolments.readmissions_index = if enrolments.readmissions.is_empty() { Index(0) } else { change.index };
        self.acl_changed(change);
    }
}
