//! Reports the hosts whose automatic certificates are missing, or are not renewed.

use super::Acme;
use super::plan::default_renewal;
use crate::agent::explain;
use crate::gateway::certificates::{Certificates, expiry};
use lictor_base::list::examples;
use lictor_catalog::mesh::gateway::Report;
use lictor_catalog::model::Status;
use lictor_client::Agent;
use std::collections::BTreeMap;

const LIMITED: &str = "it waits for the CA's limit of 300 orders in three hours";

impl<A: Agent> Acme<'_, A> {
    /// Adds one problem for each cause. A host that has not failed yet has none.
    pub(in crate::gateway) fn report(&self, certificates: &Certificates, report: &mut Report) {
        let replica = self.rows.replica.borrow();
        let unreadable = replica.read_error.as_ref().map(explain);
        let unreadable = unreadable.map(|cause| format!("the servers' certificates cannot be read: {cause}"));
        let authorities = self.authorities.borrow();
        let hosts = self.hosts.borrow();
        let mut problems = BTreeMap::<_, Vec<&str>>::new();

        for name @ (directory, host) in hosts.keys() {
            let Some(authority) = authorities.get(directory) else { continue };
            let now = authority.now();
            let held = certificates.automatic(host);
            let validity = held.map(|held| held.certificate.validity);
            let setback = authority.setback.as_ref().map(|setback| &setback.cause);
            let common =
                unreadable.as_ref().or(setback).map(String::as_str).or_else(|| authority.is_limited.then_some(LIMITED));
            let held = held.filter(|held| held.directory == *directory);
            let common =
                common.filter(|_cause| held.is_none_or(|held| now > default_renewal(held.certificate.validity)));
            let own = replica.rows.get(name).and_then(|(row, _)| Some(&*row.failure.as_ref()?.cause));
            let cause = common.filter(|cause| *cause != LIMITED).or(own).or(common);

            let (status, state) = match validity.map(|validity| expiry(validity, now)) {
                Some(Some(problem)) => problem,
                _ if cause.is_none() => continue,
                Some(None) => (Status::Warning, "is not renewed".to_owned()),
                None => (Status::Critical, "is missing".to_owned()),
            };
            problems.entry((status, state, cause.unwrap_or("its renewal is in progress"))).or_default().push(host);
        }

        for ((status, state, cause), hosts) in problems {
            report.add(status, format!("for {}, the certificate {state}: {cause}", examples(hosts.iter())));
        }
    }
}
