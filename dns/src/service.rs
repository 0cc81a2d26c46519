//! `<service>.service` and `<name>.query`: the healthy instances of a service, by address (A, AAAA, CNAME) or by name and port (SRV).

use crate::answer::{Answer, Ask};
use crate::message::Remark;
use crate::settings::{Near, Settings, Unhealthy};
use crate::{node, record, settings};
use hickory_proto::op::ResponseCode;
use hickory_proto::rr::rdata::SRV;
use hickory_proto::rr::{Name, RData, Record, RecordType};
use lictor_catalog::model::is_below;
use lictor_catalog::query::{self, Instance, Origin, order};
use lictor_catalog::{AllowAll, Execution, Status};
use std::collections::BTreeSet;
use std::net::IpAddr;

pub(crate) fn service(ask: &Ask<'_>, name: &str, tag: Option<&str>, rng: &mut impl FnMut(u64) -> u64) -> Answer {
    let instances = || query::instances(ask.store, name).filter(|instance| port(ask.port, instance).is_some());
    let asked = instances().filter(|instance| tag.is_none_or(|tag| has_tag(instance, tag)));
    let answer = healthy(ask, name, asked, rng);
    // If a tag `a.b` exists, then `b.<service>` is an empty non-terminal, which must not get NXDOMAIN (RFC 8020).
    let is_above = |tag: &str| {
        let mut tags = instances().filter(|instance| is_included(ask.settings, instance));
        tags.any(|instance| instance.service.tags.iter().any(|below| is_below(below, tag)))
    };
    if answer.code == ResponseCode::NXDomain && tag.is_some_and(is_above) { ask.no_data() } else { answer }
}

/// The instances through which a service is reached in the mesh, or from outside it.
pub(crate) fn endpoints(ask: &Ask<'_>, name: &str, origin: Origin, rng: &mut impl FnMut(u64) -> u64) -> Answer {
    healthy(ask, name, query::endpoints(ask.store, name, origin).into_iter(), rng)
}

fn is_included(settings: &Settings, instance: &Instance) -> bool {
    is_healthy(settings, instance) || instance.is_retained()
}

fn is_healthy(settings: &Settings, instance: &Instance) -> bool {
    instance.status() <= if settings.only_passing { Status::Passing } else { Status::Warning }
}

/// Selects the healthy and the retained instances. If there are none, the settings may select all that are not in
/// maintenance.
pub(crate) fn choose(
    settings: &Settings,
    name: &str,
    asked: impl Iterator<Item = Instance>,
) -> (Vec<Instance>, Option<Remark>) {
    let (chosen, mut others): (Vec<_>, Vec<_>) = asked.partition(|instance| is_included(settings, instance));
    if chosen.is_empty() && settings.unhealthy(name) == Unhealthy::All {
        others.retain(|one| !one.checks.iter().any(|check| check.id.is_maintenance()));
        return (others, Some(Remark::Unhealthy));
    }
    let remark = chosen.iter().any(|instance| !is_healthy(settings, instance)).then_some(Remark::Retained);
    (chosen, remark)
}

fn healthy(
    ask: &Ask<'_>,
    name: &str,
    asked: impl Iterator<Item = Instance>,
    rng: &mut impl FnMut(u64) -> u64,
) -> Answer {
    let mut asked = asked.peekable();
    let exists = asked.peek().is_some();
    let (mut chosen, remark) = choose(ask.settings, name, asked);
    if chosen.is_empty() {
        return if exists && ask.settings.unhealthy(name) == Unhealthy::Empty {
            ask.no_data()
        } else {
            ask.not_found()
        };
    }
    let ttl = ttl(ask, name);
    let answer = if arrange(ask, &mut chosen, rng) {
        // An RNG that always returns 0 preserves the order.
        answer(ask, &mut chosen, ttl, &mut |_| 0)
    } else {
        answer(ask, &mut chosen, ttl, rng)
    };
    Answer { remark, ..answer }
}

/// For how many seconds an answer about a service may be cached.
fn ttl(ask: &Ask<'_>, service: &str) -> u32 {
    let ttl = ask.settings.service_ttl(service);
    // Ages are recorded by name, for this datacenter.
    if ttl == 0 || !ask.settings.adaptive_ttl || ask.place.provenance.is_some() {
        return ttl;
    }
    ttl.min(ask.settings.ages.of(service, query::service_index(ask.store, service), ask.now_unix))
}

/// Sorts instances by weight and proximity. Returns `false`, and does nothing, if neither applies.
fn arrange(ask: &Ask<'_>, instances: &mut [Instance], rng: &mut impl FnMut(u64) -> u64) -> bool {
    let near = &ask.settings.near;
    if *near == Near::Any && !order::are_weighted(instances) {
        return false;
    }
    order::shuffle(instances, rng);
    match near {
        Near::Any => {}
        Near::Agent => order::bring_near(ask.store, instances, &ask.settings.node),
        Near::Zone(zone) => order::bring_zone(instances, zone),
    }
    true
}

/// The instances that a prepared query finds, in its order.
pub(crate) fn prepared(ask: &Ask<'_>, name: &str, rng: &mut impl FnMut(u64) -> u64) -> Answer {
    let execution = Execution {
        name: name.to_owned(),
        agent: ask.settings.node.clone(),
        source: ask.source,
        seed: rng(u64::MAX),
        ..Execution::default()
    };
    let Some(mut found) = query::execute(ask.store, &execution, &AllowAll) else { return ask.not_found() };
    let ttl =
        if found.dns_ttl.text.is_empty() { ttl(ask, &found.service) } else { settings::seconds(found.dns_ttl.span) };
    let remark = found.instances.iter().any(Instance::is_retained).then_some(Remark::Retained);
    Answer { remark, ..answer(ask, &mut found.instances, ttl, &mut |_| 0) }
}

fn answer(ask: &Ask<'_>, instances: &mut [Instance], ttl: u32, rng: &mut impl FnMut(u64) -> u64) -> Answer {
    if instances.is_empty() {
        return ask.not_found();
    }
    let answer = if ask.kind == RecordType::SRV {
        by_name(ask, instances, ttl, rng)
    } else {
        by_address(ask, instances, ttl, rng)
    };
    if answer.answers.is_empty() { ask.no_data() } else { answer }
}

/// The port that was asked for, if the instance has it.
pub(crate) fn port(name: Option<&str>, instance: &Instance) -> Option<u16> {
    let Some(name) = name else { return Some(instance.service.port) };
    instance.service.extension.ports.iter().find(|named| named.name.eq_ignore_ascii_case(name)).map(|named| named.port)
}

/// Tags are compared case-insensitively, as in Consul.
pub(crate) fn has_tag(instance: &Instance, tag: &str) -> bool {
    instance.service.tags.iter().any(|own| own.eq_ignore_ascii_case(tag))
}

/// Takes a random instance out of `rest`: one step of a Fisher-Yates shuffle, which can so stop when the answer is
/// full. If `rng` always returns 0, the order is preserved.
pub(crate) fn draw<'l>(rest: &mut &'l mut [Instance], rng: &mut impl FnMut(u64) -> u64) -> Option<&'l Instance> {
    let all = std::mem::take(rest);
    let chosen = if all.len() > 1 { usize::try_from(rng(all.len() as u64)).unwrap_or(0) } else { 0 };
    if chosen < all.len() {
        all.swap(0, chosen);
    }
    let (first, others) = all.split_first_mut()?;
    *rest = others;
    Some(first)
}

/// The address of an instance.
enum Reach<'a> {
    /// The address that its node's name resolves to.
    Node(IpAddr),
    /// Any other IP address.
    Own(IpAddr),
    Host(&'a str),
    Nowhere,
}

fn reach<'a>(ask: &Ask<'_>, instance: &'a Instance) -> Reach<'a> {
    let service = &*instance.service;
    let node = &*instance.node;
    let tagged = |network: &str| service.tagged_addresses.get(network).map(|tagged| &tagged.address);
    let own = record::of_family(ask, &service.address, tagged);
    let nodes = node::address(ask, node);
    match (own, own.parse::<IpAddr>(), nodes.parse::<IpAddr>()) {
        // The node's name resolves only to the node's own address.
        ("", _, Ok(address)) if nodes == node.address => Reach::Node(address),
        ("", _, Ok(address)) => Reach::Own(address),
        ("", ..) if nodes.is_empty() => Reach::Nowhere,
        ("", ..) => Reach::Host(nodes),
        (_, Ok(address), _) => Reach::Own(address),
        // A service whose address is the very name that was asked for would lead back here forever.
        (host, _, Ok(address)) if record::host_name(host).is_some_and(|name| name == *ask.owner) => {
            Reach::Node(address)
        }
        (host, ..) => Reach::Host(host),
    }
}

/// A and AAAA records, without duplicates. A CNAME must be the only record of its name, so it is used only if no
/// instance has an IP address.
fn by_address(ask: &Ask<'_>, instances: &mut [Instance], ttl: u32, rng: &mut impl FnMut(u64) -> u64) -> Answer {
    let limit = match ask.settings.a_record_limit {
        0 => ask.room.answers_max,
        limit => limit.min(ask.room.answers_max),
    };
    let mut answer = ask.nothing();
    let mut alias = Vec::new();
    let mut given = BTreeSet::new();
    let mut rest = instances;
    while answer.answers.len() < limit
        && let Some(instance) = draw(&mut rest, rng)
    {
        match reach(ask, instance) {
            Reach::Node(address) | Reach::Own(address) => {
                if record::wants(ask.kind, address) && given.insert(address) {
                    answer.answers.push(record::address_record(ask.owner.clone(), ttl, address));
                }
            }
            Reach::Host(host) if alias.is_empty() => alias = ask.alias(host, ttl),
            Reach::Host(_) | Reach::Nowhere => {}
        }
    }
    if answer.answers.is_empty() {
        answer.answers = alias;
    }
    answer
}

/// SRV records, with the addresses of their targets and the metadata of their nodes in the additional section.
fn by_name(ask: &Ask<'_>, instances: &mut [Instance], ttl: u32, rng: &mut impl FnMut(u64) -> u64) -> Answer {
    let mut answer = ask.nothing();
    let mut given = BTreeSet::new();
    let mut told = Told::default();
    let mut rest = instances;
    while answer.answers.len() < ask.room.answers_max
        && let Some(instance) = draw(&mut rest, rng)
    {
        let service = &instance.service;
        let Some(port) = port(ask.port, instance) else { continue };
        if !given.insert((instance.node.name.as_str(), service.address.as_str(), port)) {
            continue;
        }
        let Some((target, beside)) = target(ask, instance, ttl, &mut told) else { continue };
        // The WAN address stands for the default port only.
        let wan =
            service.tagged_addresses.get("wan").filter(|wan| ask.translates() && wan.port != 0 && port == service.port);
        let data = SRV::new(1, instance.weight(), wan.map_or(port, |wan| wan.port), target);
        answer.answers.push(Record::from_rdata(ask.owner.clone(), ttl, RData::SRV(data)));
        answer.additionals.extend(beside);
        if ask.settings.enable_additional_node_meta_txt
            && !instance.node.meta.is_empty()
            && told.meta.insert(&instance.node.name)
            && let Some(owner) = record::node_name(&instance.node.name, ask.datacenter(), ask.domain)
        {
            answer.additionals.extend(record::meta_records(&owner, ttl, &instance.node.meta));
        }
    }
    answer
}

/// What is already in the additional section.
#[derive(Default)]
struct Told<'a> {
    nodes: BTreeSet<&'a str>,
    addresses: BTreeSet<IpAddr>,
    hosts: BTreeSet<&'a str>,
    meta: BTreeSet<&'a str>,
}

/// The name to connect to, and the records with its address unless they are already in the reply.
fn target<'a>(ask: &Ask<'_>, instance: &'a Instance, ttl: u32, told: &mut Told<'a>) -> Option<(Name, Vec<Record>)> {
    let datacenter = ask.datacenter();
    match reach(ask, instance) {
        Reach::Node(_) => {
            let name = record::node_name(&instance.node.name, datacenter, ask.domain)?;
            let fresh = told.nodes.insert(&instance.node.name);
            let beside = if fresh { node::glue(ask, &name, &instance.node, ttl) } else { Vec::new() };
            Some((name, beside))
        }
        Reach::Own(address) => {
            let name = record::address_name(address, datacenter, ask.domain)?;
            let fresh = told.addresses.insert(address);
            let beside = fresh.then(|| record::address_record(name.clone(), ttl, address));
            Some((name, beside.into_iter().collect()))
        }
        Reach::Host(host) => {
            let name = record::host_name(host)?;
            let beside = if told.hosts.insert(host) { ask.follow(&name, ttl) } else { Vec::new() };
            Some((name, beside))
        }
        Reach::Nowhere => None,
    }
}
