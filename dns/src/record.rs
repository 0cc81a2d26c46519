//! Records and the names in them, made from rows of the catalog.

use crate::answer::Context;
use hickory_proto::rr::rdata::{A, AAAA, TXT};
use hickory_proto::rr::{Name, RData, Record, RecordType};
use lictor_catalog::wan_address::{WAN_FAMILIES, wan_tag};
use std::collections::BTreeMap;
use std::net::IpAddr;

/// The types of address records.
pub(crate) const FAMILIES: [RecordType; 2] = [RecordType::A, RecordType::AAAA];

/// `<node>.node.<dc>.<domain>`; `None` when the node's name is too long or not [valid](is_valid).
pub(crate) fn node_name(node: &str, datacenter: &str, domain: &Name) -> Option<Name> {
    // `_tcp.node` is the parent of other names.
    let is_usable = is_valid(node) && !node.eq_ignore_ascii_case("_tcp");
    is_usable.then(|| named(node, b"node", datacenter, domain))?
}

/// Whether clients accept these labels. Go's resolver reports an error for a whole response if one target has others.
pub(crate) fn is_valid(labels: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_');
    labels.split('.').all(|label| label.bytes().all(is_allowed) && !label.starts_with('-') && !label.ends_with('-'))
}

/// `<service>.service.<dc>.<domain>`.
pub(crate) fn service_name(service: &str, datacenter: &str, domain: &Name) -> Option<Name> {
    named(service, b"service", datacenter, domain)
}

/// `<hexadecimal>.addr.<dc>.<domain>`.
pub(crate) fn address_name(address: IpAddr, datacenter: &str, domain: &Name) -> Option<Name> {
    named(&hexadecimal(address), b"addr", datacenter, domain)
}

pub(crate) fn hexadecimal(address: IpAddr) -> String {
    match address {
        IpAddr::V4(address) => format!("{:08x}", address.to_bits()),
        IpAddr::V6(address) => format!("{:032x}", address.to_bits()),
    }
}

fn named(what: &str, kind: &[u8], datacenter: &str, domain: &Name) -> Option<Name> {
    let mut name = Name::new();
    for label in what.split('.') {
        name = name.append_label(label.as_bytes()).ok()?;
    }
    name.append_label(kind).ok()?.append_label(datacenter.as_bytes()).ok()?.append_domain(domain).ok()
}

/// The domain name for a host name in the catalog.
pub(crate) fn host_name(host: &str) -> Option<Name> {
    let mut name = Name::new();
    for label in host.strip_suffix('.').unwrap_or(host).split('.') {
        name = name.append_label(label.as_bytes()).ok()?;
    }
    name.set_fqdn(true);
    Some(name)
}

pub(crate) fn address_record(owner: Name, ttl: u32, address: IpAddr) -> Record {
    let data = match address {
        IpAddr::V4(address) => RData::A(A(address)),
        IpAddr::V6(address) => RData::AAAA(AAAA(address)),
    };
    Record::from_rdata(owner, ttl, data)
}

/// The address for a question of this kind, for a node or service that may have one of each family beside its own.
/// Where either is possible, the IPv6 one is taken, as in Consul.
pub(crate) fn of_family<'a>(ask: &Context<'_>, own: &'a str, tagged: impl Fn(&str) -> Option<&'a String>) -> &'a str {
    let (wan_families, lan): (&[_], _) = match ask.query_type {
        RecordType::A => (&["wan_ipv4"], tagged("lan_ipv4")),
        RecordType::AAAA => (&["wan_ipv6"], tagged("lan_ipv6")),
        _ => (&WAN_FAMILIES, tagged("lan_ipv6").or_else(|| tagged("lan_ipv4"))),
    };
    let wan = || wan_tag(own, wan_families, |tag| tagged(tag).map(String::as_str)).and_then(&tagged);
    let chosen = ask.translates().then(wan).flatten().or_else(|| lan.filter(|address| !address.is_empty()));
    chosen.map_or(own, String::as_str)
}

/// Whether a question for `kind` wants this address.
pub(crate) fn wants(kind: RecordType, address: IpAddr) -> bool {
    match kind {
        RecordType::ANY => true,
        RecordType::A => address.is_ipv4(),
        RecordType::AAAA => address.is_ipv6(),
        _ => false,
    }
}

/// The type to look up at a name that an answer points to. Clients discard a response whose CNAME leads to another type
/// than they asked for, but additional records may have any.
pub(crate) const fn type_at_target(query_type: RecordType) -> RecordType {
    match query_type {
        RecordType::CNAME | RecordType::SRV | RecordType::NS | RecordType::SOA => RecordType::ANY,
        other => other,
    }
}

/// One TXT record for each pair of a node's metadata.
pub(crate) fn meta_records(owner: &Name, ttl: u32, meta: &BTreeMap<String, String>) -> impl Iterator<Item = Record> {
    meta.iter()
        .filter_map(move |(key, value)| Some(Record::from_rdata(owner.clone(), ttl, RData::TXT(text(key, value)?))))
}

/// `key=value` of RFC 1464; the value alone for keys that start with `rfc1035-`. `None` if no record holds it.
fn text(key: &str, value: &str) -> Option<TXT> {
    let raw = key.get(..8).is_some_and(|start| start.eq_ignore_ascii_case("rfc1035-"));
    let text = if raw { value.to_owned() } else { rfc1464(key, value) };
    // One character-string holds 255 bytes (RFC 1035 §3.3); longer text goes on in the next.
    let record = if text.is_empty() { TXT::try_from(text) } else { TXT::try_new(text.as_bytes().chunks(255)) };
    record.ok()
}

/// The backquote quotes itself, `=` in the key, and spaces at the ends of the key.
fn rfc1464(key: &str, value: &str) -> String {
    let inner = key.trim_matches(' ');
    let (leading, trailing) = match inner {
        "" => (key.len(), 0),
        _ => (key.len() - key.trim_start_matches(' ').len(), key.len() - key.trim_end_matches(' ').len()),
    };
    let mut text = "` ".repeat(leading);
    for letter in inner.chars() {
        if matches!(letter, '`' | '=') {
            text.push('`');
        }
        text.push(letter);
    }
    text.push_str(&"` ".repeat(trailing));
    text.push('=');
    text.push_str(&value.replace('`', "``"));
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn metadata_is_quoted_by_rfc_1464() {
        for (key, value, expected) in [
            ("color", "blue", "color=blue"),
            ("equation", "a=4", "equation=a=4"),
            ("a=a", "true", "a`=a=true"),
            ("a\\=a", "false", "a\\`=a=false"),
            ("`a", "`b", "``a=``b"),
            (" string ", "\"Cat\"", "` string` =\"Cat\""),
            ("  ", "x", "` ` =x"),
            ("RFC1035-txt", "v=spf1 -all", "v=spf1 -all"),
            ("empty", "", "empty="),
        ] {
            let found: Vec<u8> = text(key, value).unwrap().txt_data.concat();
            assert_eq!(String::from_utf8_lossy(&found), expected, "{key}");
        }
        assert_eq!(
            text("k", &"v".repeat(300)).unwrap().txt_data.iter().map(|part| part.len()).collect::<Vec<_>>(),
            [255, 47]
        );
    }
}
