//! `<node>.node`: a node's address, whatever its health, and its metadata.

use crate::answer::{Answer, Ask};
use crate::record;
use hickory_proto::rr::{Name, Record, RecordType};
use lictor_catalog::Node;
use lictor_catalog::model::is_below;
use std::net::IpAddr;

pub(crate) fn node(ask: &Ask<'_>, name: &str) -> Answer {
    let Some(node) = ask.store.node(name) else {
        // If a node `a.b` exists, then `b.node` is an empty non-terminal, which must not get NXDOMAIN (RFC 8020).
        let above = ask.store.nodes().any(|node| is_below(&node.name, name));
        return if above { ask.no_data() } else { ask.not_found() };
    };
    let mut answer = ask.nothing();
    if !matches!(ask.kind, RecordType::A | RecordType::AAAA | RecordType::CNAME | RecordType::ANY | RecordType::TXT) {
        return answer;
    }
    let ttl = ask.settings.node_ttl();
    if ask.kind != RecordType::TXT {
        answer.answers = own_address(ask, node, ttl);
    }
    if matches!(ask.kind, RecordType::ANY | RecordType::TXT) {
        answer.answers.extend(record::meta_records(ask.owner, ttl, &node.meta));
    } else if ask.settings.enable_additional_node_meta_txt {
        answer.additionals.extend(record::meta_records(ask.owner, ttl, &node.meta));
    }
    answer
}

fn own_address(ask: &Ask<'_>, node: &Node, ttl: u32) -> Vec<Record> {
    let own = address(ask, node);
    match own.parse::<IpAddr>() {
        Ok(address) if record::wants(ask.kind, address) => {
            vec![record::address_record(ask.owner.clone(), ttl, address)]
        }
        Ok(_) => Vec::new(),
        Err(_) => ask.alias(own, ttl),
    }
}

/// The node's address for a question of this kind.
pub(crate) fn address<'a>(ask: &Ask<'_>, node: &'a Node) -> &'a str {
    record::of_family(ask, &node.address, |network| node.tagged_addresses.get(network))
}

/// The address records of a node, for the additional section of an answer that names it.
pub(crate) fn glue(ask: &Ask<'_>, owner: &Name, node: &Node, ttl: u32) -> Vec<Record> {
    let own = address(&Ask { kind: RecordType::ANY, ..*ask }, node);
    match own.parse::<IpAddr>() {
        Ok(address) => vec![record::address_record(owner.clone(), ttl, address)],
        Err(_) => Ask { owner, ..*ask }.alias(own, ttl),
    }
}
