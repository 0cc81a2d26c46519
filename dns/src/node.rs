//! `<node>.node`: a node's address, whatever its health, and its metadata.

use crate::answer::{Answer, Context};
use crate::record;
use hickory_proto::rr::{Name, Record, RecordType};
use lictor_catalog::Node;
use std::net::IpAddr;

pub(crate) fn node(context: &Context<'_>, name: &str) -> Answer {
    let Some(node) = context.rows.node(name) else {
        // If a node `a.b` exists, then `b.node` is an empty non-terminal, which must not get NXDOMAIN (RFC 8020).
        return if context.rows.has_node_below(name) { context.no_data() } else { context.nx_domain() };
    };

    let mut answer = context.no_error();
    if !matches!(
        context.query_type,
        RecordType::A | RecordType::AAAA | RecordType::CNAME | RecordType::ANY | RecordType::TXT
    ) {
        return answer;
    }

    let ttl = context.settings.node_ttl();
    if context.query_type != RecordType::TXT {
        answer.answers = own_address(context, node, ttl);
    }
    if matches!(context.query_type, RecordType::ANY | RecordType::TXT) {
        answer.answers.extend(record::meta_records(context.owner, ttl, &node.meta));
    } else if context.settings.enable_additional_node_meta_txt {
        answer.additionals.extend(record::meta_records(context.owner, ttl, &node.meta));
    }
    answer
}

fn own_address(context: &Context<'_>, node: &Node, ttl: u32) -> Vec<Record> {
    let own = address(context, node);
    match own.parse::<IpAddr>() {
        Ok(address) if record::wants(context.query_type, address) => {
            vec![record::address_record(context.owner.clone(), ttl, address)]
        }
        Err(_) if !has_ip_address(context, node) => context.alias(own, ttl),
        _ => Vec::new(),
    }
}

/// Whether the node has an IPv4 or IPv6 address. Its name must then not be a CNAME (RFC 1034 §3.6.2).
fn has_ip_address(context: &Context<'_>, node: &Node) -> bool {
    let is_ip = |query_type| address(&Context { query_type, ..*context }, node).parse::<IpAddr>().is_ok();
    record::FAMILIES.into_iter().any(is_ip)
}

/// The node's address for a question of this kind.
pub(crate) fn address<'a>(context: &Context<'_>, node: &'a Node) -> &'a str {
    record::of_family(context, &node.address, |network| node.tagged_addresses.get(network))
}

/// The address records of a node, for the additional section of an answer that names it.
pub(crate) fn glue(context: &Context<'_>, owner: &Name, node: &Node, ttl: u32) -> Vec<Record> {
    let own = address(&Context { query_type: RecordType::ANY, ..*context }, node);
    match own.parse::<IpAddr>() {
        Ok(address) => vec![record::address_record(owner.clone(), ttl, address)],
        Err(_) => Context { owner, ..*context }.alias(own, ttl),
    }
}
