//! SOA and NS: the authoritative servers of the domain, which are the instances of the service `consul`.

use crate::answer::{Answer, Context};
use crate::{node, record};
use hickory_proto::rr::rdata::NS;
use hickory_proto::rr::{Name, RData, Record};

/// Maximum number of NS records in an answer.
const NAME_SERVERS_MAX: usize = 3;

/// The SOA record, with NS records in the authority section.
pub(crate) fn soa(context: &Context<'_>, rng: &mut impl FnMut(u64) -> u64) -> Answer {
    let (authorities, additionals) = ns_records(context, rng);
    Answer { answers: vec![context.soa()], authorities, additionals, ..context.no_error() }
}

pub(crate) fn name_servers(context: &Context<'_>, rng: &mut impl FnMut(u64) -> u64) -> Answer {
    let (answers, additionals) = ns_records(context, rng);
    Answer { answers, additionals, ..context.no_error() }
}

/// The NS records of up to three random servers, and their glue records.
fn ns_records(context: &Context<'_>, rng: &mut impl FnMut(u64) -> u64) -> (Vec<Record>, Vec<Record>) {
    let ttl = context.settings.node_ttl();
    let mut servers: Vec<_> = context.rows.instances("consul").collect();
    let mut names = Vec::new();
    let mut glue = Vec::new();
    let mut rest = servers.as_mut_slice();
    while names.len() < NAME_SERVERS_MAX
        && let Some(server) = crate::service::take_random(context, &mut rest, rng)
    {
        if let Some(name) = server_name(context, &server.node.name) {
            glue.extend(node::glue(context, &name, server.node, ttl));
            names.push(Record::from_rdata(context.domain.clone(), ttl, RData::NS(NS(name))));
        }
    }
    (names, glue)
}

/// Resolvers accept only host names for name servers (RFC 1123 §2.1); a node with another name is skipped.
fn server_name(context: &Context<'_>, node: &str) -> Option<Name> {
    let valid = node.bytes().all(|letter| letter.is_ascii_alphanumeric() || matches!(letter, b'-' | b'.'));
    if valid { record::node_name(node, &context.settings.datacenter, context.domain) } else { None }
}
