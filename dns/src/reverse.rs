//! PTR: from an address back to the first node, else the first service, that has it.

use crate::answer::{Answer, Context};
use crate::record;
use hickory_proto::rr::rdata::PTR;
use hickory_proto::rr::{RData, Record, RecordType};
use std::net::IpAddr;

pub(crate) fn reverse(context: &Context<'_>, address: IpAddr) -> Answer {
    let (nodes, services) = context.rows.first_at_address(address);
    let datacenter = &context.settings.datacenter;

    let node = nodes.iter().find_map(|node| record::node_name(&node.name, datacenter, context.domain));
    let node = node.or_else(|| nodes.first().and_then(|_| record::address_name(address, datacenter, context.domain)));
    let service = || {
        services.iter().find_map(|service| {
            // The rows of one address do not show when the service last changed.
            let ttl = if context.settings.adaptive_ttl {
                0
            } else {
                context.settings.service_ttl(&service.name.to_ascii_lowercase())
            };
            Some((record::service_name(&service.name, datacenter, context.domain)?, ttl))
        })
    };

    match node.map(|name| (name, context.settings.node_ttl())).or_else(service) {
        None => context.nx_domain(),
        Some((name, ttl)) if matches!(context.query_type, RecordType::PTR | RecordType::ANY) => Answer {
            answers: vec![Record::from_rdata(context.owner.clone(), ttl, RData::PTR(PTR(name)))],
            ..context.no_error()
        },
        Some(_) => context.no_data(),
    }
}
