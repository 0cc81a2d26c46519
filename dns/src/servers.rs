//! SOA and NS: the authoritative servers of the domain, which are the instances of the service `consul`.

use crate::answer::{Answer, Ask};
use crate::{node, record};
use hickory_proto::rr::rdata::NS;
use hickory_proto::rr::{Name, RData, Record};
use lictor_catalog::query;

/// Maximum number of servers that are named.
const NAMED_MAX: usize = 3;

/// The SOA record, with NS records in the authority section.
pub(crate) fn authority(ask: &Ask<'_>, rng: &mut impl FnMut(u64) -> u64) -> Answer {
    let (authorities, additionals) = named(ask, rng);
    Answer { answers: vec![ask.soa()], authorities, additionals, ..ask.nothing() }
}

pub(crate) fn name_servers(ask: &Ask<'_>, rng: &mut impl FnMut(u64) -> u64) -> Answer {
    let (answers, additionals) = named(ask, rng);
    Answer { answers, additionals, ..ask.nothing() }
}

/// The NS records of up to three random servers, and their glue records.
fn named(ask: &Ask<'_>, rng: &mut impl FnMut(u64) -> u64) -> (Vec<Record>, Vec<Record>) {
    let ttl = ask.settings.node_ttl();
    let mut servers: Vec<_> = query::instances(ask.store, "consul").collect();
    let mut names = Vec::new();
    let mut glue = Vec::new();
    let mut rest = servers.as_mut_slice();
    while names.len() < NAMED_MAX
        && let Some(server) = crate::service::draw(&mut rest, rng)
    {
        if let Some(name) = server_name(ask, &server.node.name) {
            glue.extend(node::glue(ask, &name, &server.node, ttl));
            names.push(Record::from_rdata(ask.domain.clone(), ttl, RData::NS(NS(name))));
        }
    }
    (names, glue)
}

/// Resolvers accept only host names for name servers (RFC 1123 §2.1); a node with another name is skipped.
fn server_name(ask: &Ask<'_>, node: &str) -> Option<Name> {
    let valid = node.bytes().all(|letter| letter.is_ascii_alphanumeric() || matches!(letter, b'-' | b'.'));
    record::node_name(node, &ask.settings.datacenter, ask.domain).filter(|_| valid)
}
