//! Decides what recursors must resolve before an answer is complete, and merges their records into it.

use crate::answer::{Answer, FOLLOWED_MAX, is_arpa};
use crate::name::{Asked, Subject};
use crate::settings::Settings;
use crate::trim::points_to;
use hickory_proto::op::ResponseCode;
use hickory_proto::rr::{Name, RData, Record, RecordType};

/// Maximum number of host names that are looked up for one answer.
const HOSTS_MAX: usize = 16;

/// What recursors must be asked.
#[derive(Debug)]
pub enum Recursion {
    /// The question itself, which is about a name outside the domain.
    Question,
    /// The addresses of these hosts, which the answer names.
    Hosts(Answer, Vec<Name>),
}

impl Recursion {
    /// Returns the answer if it is complete.
    ///
    /// # Errors
    /// What recursors must be asked first.
    pub(crate) fn check_complete(
        answer: Answer,
        name: &Name,
        asked: &Asked,
        settings: &Settings,
    ) -> Result<Answer, Self> {
        if !settings.recursors.are_set() {
            return Ok(answer);
        }

        let is_external = match asked.subject {
            Subject::Outside => answer.code == ResponseCode::Refused,
            Subject::Reverse(_) => answer.code == ResponseCode::NXDomain,
            // Such as `home.arpa`, and the zones above reverse names.
            Subject::Bad => is_arpa(name),
            _ => false,
        };
        if is_external {
            return Err(Self::Question);
        }

        let mut hosts: Vec<Name> = Vec::new();
        for target in answer.answers.iter().chain(&answer.additionals).filter_map(|record| points_to(&record.data)) {
            let is_resolved = answer.answers.iter().chain(&answer.additionals).any(|record| record.name == *target);
            let is_outside = Asked::parse(target, RecordType::A, settings).subject == Subject::Outside;
            if is_outside && !is_resolved && !hosts.contains(target) && hosts.len() < HOSTS_MAX {
                hosts.push(target.clone());
            }
        }
        if hosts.is_empty() { Ok(answer) } else { Err(Self::Hosts(answer, hosts)) }
    }
}

/// What recursors have returned for a host. The default is a lookup that has failed, or was not made.
#[derive(Debug, Default)]
pub(crate) struct HostLookup {
    pub(crate) records: Vec<Record>,
    /// For how many seconds the result may be cached if `records` has no address.
    pub(crate) negative_ttl: u32,
}

impl HostLookup {
    pub(crate) fn has_address(&self) -> bool {
        self.records.iter().any(|record| record.record_type().is_ip_addr())
    }
}

impl Answer {
    /// Adds the records that recursors have returned for a host: to the answer section after a CNAME there, otherwise
    /// to the additional section. They get at most the TTL of the record that points to them, except in a node lookup.
    pub(crate) fn add(&mut self, host: &Name, lookup: HostLookup, asked: &Asked, edns: bool) {
        let is_alias = |record: &Record| matches!(&record.data, RData::CNAME(target) if target.0 == *host);
        // Caches take a CNAME alone to mean that the host has no address, for as long as its TTL (RFC 2308 §2.2).
        if !lookup.has_address() {
            for alias in self.answers.iter_mut().chain(&mut self.additionals).filter(|record| is_alias(record)) {
                alias.ttl = alias.ttl.min(lookup.negative_ttl);
            }
        }

        let mut found = lookup.records;
        if !edns {
            found.truncate(FOLLOWED_MAX);
        }
        let points_to_host = |record: &&Record| points_to(&record.data) == Some(host);
        let Some(pointer) = self.answers.iter().chain(&self.additionals).find(points_to_host) else { return };
        if !matches!(asked.subject, Subject::Node(_)) {
            for record in &mut found {
                record.ttl = record.ttl.min(pointer.ttl);
            }
        }

        if self.answers.iter().any(is_alias) { self.answers.extend(found) } else { self.additionals.extend(found) }
    }
}
