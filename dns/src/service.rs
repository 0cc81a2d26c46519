//! `<service>.service` and `<name>.query`: the healthy instances of a service, by address (A, AAAA, CNAME) or by name and port (SRV).

use crate::answer::{Answer, Context};
use crate::message::ExtendedError;
use crate::pool::{self, Member, Pool};
use crate::selection::{self, Selection, has_tag, port};
use crate::settings::{self, Near, Settings, Unhealthy};
use crate::{node, record};
use hickory_proto::op::ResponseCode;
use hickory_proto::rr::rdata::SRV;
use hickory_proto::rr::{Name, RData, Record, RecordType};
use lictor_catalog::model::is_below;
use lictor_catalog::query::order::Ranked as _;
use lictor_catalog::query::{Candidate, Origin};
use lictor_catalog::wan_address::{WAN_FAMILIES, wan_port, wan_tag};
use lictor_catalog::{Execution, Node, Service, Status};
use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// Port names that never get the default port. Clients such as apt prefer their SRV records to the port in a URL.
const URL_SCHEMES: [&str; 2] = ["http", "https"];

/// Answers a query for the service `name`. `prefix` holds the labels before that name, such as tags.
pub(crate) fn service(
    context: &Context<'_>,
    name: &str,
    prefix: Option<&str>,
    rng: &mut impl FnMut(u64) -> u64,
) -> Answer {
    if let Some(answer) = draw(context, name, prefix, rng) {
        return answer;
    }

    let is_tag = |tag: &str| with_port(context, name, |service| has_tag(service, tag)).next().is_some();
    let selection = Selection::of(prefix, is_tag);
    let is_strict =
        context.row_origin.requires_port_name || selection.port.is_some_and(|port| URL_SCHEMES.contains(&port));
    let candidates = with_port(context, name, |service| selection.includes(service, is_strict));
    let Some(prefix) = prefix else { return answer_with_healthy(context, name, candidates, rng) };

    let port_form = if selection.port.is_some() { PortForm::of(prefix) } else { None };
    let answer = answer_with_healthy(&Context { port_form, ..*context }, name, candidates, rng);
    if answer.code == ResponseCode::NoError {
        return answer;
    }

    // The prefix may be the label of an SRV target, which resolves whatever the health of its instance.
    if prefix.bytes().all(|digit| digit.is_ascii_hexdigit())
        && let Some(instance) = with_port(context, name, |service| is_target(context, service, prefix)).next()
    {
        return self::answer(context, &mut [instance], ttl(context, name), rng);
    }

    // If `a.b.<service>` exists, then `b.<service>` is an empty non-terminal, which must not get NXDOMAIN (RFC 8020).
    let below = Selection::below(prefix);
    let has_name_below = |service: &Service| {
        below.as_ref().is_some_and(|below| below.includes(service, is_strict))
            || service.tags.iter().any(|tag| is_below(tag, prefix))
    };
    let is_above = with_port(context, name, has_name_below).any(|instance| is_included(context.settings, &instance));
    if is_above { context.no_data() } else { answer }
}

/// The selected instances that have the queried port.
fn with_port<'a, F: Fn(&Service) -> bool>(
    context: &Context<'a>,
    name: &str,
    is_selected: F,
) -> impl Iterator<Item = Candidate<'a>> + use<'a, F> {
    let port_name = context.port;
    context
        .rows
        .selected_instances(name, move |service| port(service, port_name, None).is_some() && is_selected(service))
}

/// Whether `prefix` is the [label] of this instance.
fn is_target(context: &Context<'_>, service: &Service, prefix: &str) -> bool {
    let instance = context.rows.node(&service.node).map(|node| Instance { node, service, weight: 0 });
    instance.and_then(|instance| label(context, instance)).as_deref() == Some(prefix)
}

/// Samples the answer from the question's cached `Pool` of instances, if it has one.
fn draw(context: &Context<'_>, name: &str, prefix: Option<&str>, rng: &mut impl FnMut(u64) -> u64) -> Option<Answer> {
    let pool = context.pool?.get()?.as_ref()?;
    let port_form = if pool.has_port_form { prefix.and_then(PortForm::of) } else { None };
    let drawn = pool.draw(rng).filter_map(|member| Instance::of_member(context, member));
    Some(Answer { remark: pool.remark, ..records(&Context { port_form, ..*context }, drawn, ttl(context, name)) })
}

/// A name of the form `_<port>._tcp.<service>`.
#[derive(Clone, Copy)]
pub(crate) struct PortForm<'a> {
    port: &'a str,
    /// The number of labels before the service's name.
    prefix_labels: usize,
}

impl<'a> PortForm<'a> {
    fn of(prefix: &'a str) -> Option<Self> {
        selection::port_form(prefix).map(|(port, _)| Self { port, prefix_labels: prefix.split('.').count() })
    }
}

/// The instances through which a service is reached in the mesh, or from outside it.
pub(crate) fn endpoints(context: &Context<'_>, name: &str, origin: Origin, rng: &mut impl FnMut(u64) -> u64) -> Answer {
    draw(context, name, None, rng)
        .unwrap_or_else(|| answer_with_healthy(context, name, context.rows.endpoints(name, origin), rng))
}

fn is_included(settings: &Settings, instance: &Candidate<'_>) -> bool {
    is_healthy(settings, instance) || instance.is_retained()
}

fn is_healthy(settings: &Settings, instance: &Candidate<'_>) -> bool {
    instance.status() <= if settings.only_passing { Status::Passing } else { Status::Warning }
}

/// Selects the healthy and the retained instances. If there are none, the settings may select all that are not in
/// maintenance.
pub(crate) fn select_instances<'a>(
    settings: &Settings,
    name: &str,
    candidates: impl Iterator<Item = Candidate<'a>>,
) -> (Vec<Candidate<'a>>, Option<ExtendedError>) {
    let (chosen, mut others): (Vec<_>, Vec<_>) = candidates.partition(|instance| is_included(settings, instance));
    if chosen.is_empty() && settings.unhealthy(name) == Unhealthy::All {
        others.retain(|instance| !instance.failing_checks().any(|check| check.id.is_maintenance()));
        return (others, Some(ExtendedError::Unhealthy));
    }
    let remark = chosen.iter().any(|instance| !is_healthy(settings, instance)).then_some(ExtendedError::Retained);
    (chosen, remark)
}

fn answer_with_healthy<'a>(
    context: &Context<'_>,
    name: &str,
    candidates: impl Iterator<Item = Candidate<'a>>,
    rng: &mut impl FnMut(u64) -> u64,
) -> Answer {
    let mut candidates = candidates.peekable();
    let exists = candidates.peek().is_some();
    let (mut chosen, remark) = select_instances(context.settings, name, candidates);
    if chosen.is_empty() {
        let is_known_empty = exists && !context.row_origin.is_incomplete;
        return if is_known_empty && context.settings.unhealthy(name) == Unhealthy::Empty {
            context.no_data()
        } else {
            context.nx_domain()
        };
    }
    let order = sort_by_preference(context, &mut chosen, rng);
    let has_port_form = context.port_form.is_some();
    let empty_slot = context.pool.filter(|slot| slot.get().is_none());
    let pool = empty_slot.map(|slot| (slot, Pool::new(&chosen, order.tiers(context, &chosen), has_port_form, remark)));

    // An RNG that always returns 0 preserves the order.
    let rng = &mut |bound| if order == Order::Unsorted { rng(bound) } else { 0 };
    let mut draws = 0;
    let answer = records(context, shuffled(context, &mut chosen, rng).inspect(|_| draws += 1), ttl(context, name));
    if let Some((slot, pool)) = pool {
        slot.get_or_init(|| (draws <= pool::DRAWS_MAX && !answer.answers.is_empty()).then_some(pool));
    }
    Answer { remark, ..answer }
}

/// For how many seconds an answer about a service may be cached.
fn ttl(context: &Context<'_>, service: &str) -> u32 {
    let ttl = context.settings.service_ttl(service);
    // No adaptive TTL for another datacenter's rows: `Ages` tracks only local services.
    if ttl == 0 || !context.settings.adaptive_ttl || context.row_origin.provenance.is_some() {
        return ttl;
    }
    ttl.min(context.settings.ages.of(service, context.rows.service_index(service), context.now_unix))
}

/// How instances have been sorted. Equally near ones are shuffled by weight.
#[derive(Clone, Copy, PartialEq)]
enum Order {
    Unsorted,
    Weighted,
    NearestFirst,
    /// The local zone's instances come first. The value is their number.
    ZoneFirst(usize),
}

impl Order {
    /// The lengths of the runs of equally near instances.
    fn tiers(self, context: &Context<'_>, instances: &[Candidate<'_>]) -> Option<Vec<usize>> {
        match self {
            Self::Unsorted => None,
            Self::Weighted => Some(vec![instances.len()]),
            Self::NearestFirst => Some(context.rows.equally_near(instances, &context.settings.node)),
            Self::ZoneFirst(count) => Some(vec![count, instances.len() - count]),
        }
    }
}

/// Sorts instances by weight and proximity, if either applies.
fn sort_by_preference(
    context: &Context<'_>,
    instances: &mut [Candidate<'_>],
    rng: &mut impl FnMut(u64) -> u64,
) -> Order {
    let near = &context.settings.near;
    if *near == Near::Any && !Candidate::are_weighted(instances) {
        return Order::Unsorted;
    }
    Candidate::shuffle(instances, rng);
    match near {
        Near::Any => Order::Weighted,
        Near::Agent => {
            context.rows.bring_near(instances, &context.settings.node);
            Order::NearestFirst
        }
        Near::Zone(zone) => Order::ZoneFirst(Candidate::bring_zone(instances, zone)),
    }
}

/// The instances that a prepared query finds, in its order.
pub(crate) fn prepared(context: &Context<'_>, name: &str, rng: &mut impl FnMut(u64) -> u64) -> Answer {
    let execution = Execution {
        name: name.to_owned(),
        agent: context.settings.node.clone(),
        source: context.client_address,
        seed: rng(u64::MAX),
        ..Execution::default()
    };
    let Some((query, mut instances)) = context.rows.execute(&execution) else { return context.nx_domain() };

    let ttl = if query.dns_ttl.text.is_empty() {
        ttl(context, &query.service.service)
    } else {
        settings::seconds(query.dns_ttl.span)
    };
    let remark = instances.iter().any(Candidate::is_retained).then_some(ExtendedError::Retained);
    Answer { remark, ..answer(context, &mut instances, ttl, &mut |_| 0) }
}

fn answer(
    context: &Context<'_>,
    instances: &mut [Candidate<'_>],
    ttl: u32,
    rng: &mut impl FnMut(u64) -> u64,
) -> Answer {
    if instances.is_empty() {
        return context.nx_domain();
    }
    records(context, shuffled(context, instances, rng), ttl)
}

/// Builds the SRV or address records, consuming `instances` only until the answer is full.
fn records<'a>(context: &Context<'_>, instances: impl Iterator<Item = Instance<'a>>, ttl: u32) -> Answer {
    let answer = if context.query_type == RecordType::SRV {
        srv_records(context, instances, ttl)
    } else {
        address_records(context, instances, ttl)
    };
    if answer.answers.is_empty() { context.no_data() } else { answer }
}

/// A candidate that is part of the answer. Only these have their nodes looked up.
#[derive(Clone, Copy)]
pub(crate) struct Instance<'a> {
    pub(crate) node: &'a Node,
    service: &'a Service,
    weight: u16,
}

impl<'a> Instance<'a> {
    fn of(context: &Context<'a>, candidate: &Candidate<'a>) -> Option<Self> {
        let service = candidate.service();
        Some(Self { node: context.rows.node(&service.node)?, service, weight: candidate.weight() })
    }

    fn of_member(context: &Context<'a>, Member { service, weight, .. }: &'a Member) -> Option<Self> {
        Some(Self { node: context.rows.node(&service.node)?, service, weight: *weight })
    }
}

fn shuffled<'a, 'c: 'a>(
    context: &Context<'a>,
    mut instances: &mut [Candidate<'c>],
    rng: &mut impl FnMut(u64) -> u64,
) -> impl Iterator<Item = Instance<'a>> {
    std::iter::from_fn(move || take_random(context, &mut instances, rng))
}

/// Takes a random instance out of `rest`: one step of a Fisher-Yates shuffle, which can so stop when the answer is
/// full. If `rng` always returns 0, the order is preserved.
pub(crate) fn take_random<'a, 'c: 'a>(
    context: &Context<'a>,
    rest: &mut &mut [Candidate<'c>],
    rng: &mut impl FnMut(u64) -> u64,
) -> Option<Instance<'a>> {
    loop {
        let all = std::mem::take(rest);
        let chosen = if all.len() > 1 { usize::try_from(rng(all.len() as u64)).unwrap_or(0) } else { 0 };
        if chosen < all.len() {
            all.swap(0, chosen);
        }
        let (first, others) = all.split_first_mut()?;
        *rest = others;
        if let Some(instance) = Instance::of(context, first) {
            return Some(instance);
        }
    }
}

/// The address of an instance.
enum Endpoint<'a> {
    /// The address that its node's name resolves to.
    Node(IpAddr),
    /// Any other IP address.
    Other(IpAddr),
    Host(&'a str),
    Nowhere,
}

fn translated_port(service: &Service) -> Option<u16> {
    let tagged = |tag: &str| service.tagged_addresses.get(tag).map(|tagged| (tagged.address.as_str(), tagged.port));
    wan_port(wan_tag(&service.address, &WAN_FAMILIES, |tag| Some(tagged(tag)?.0)), &service.address, tagged)
}

fn endpoint<'a>(context: &Context<'_>, instance: Instance<'a>) -> Endpoint<'a> {
    let Instance { node, service, .. } = instance;
    // An SRV target has one address. Use the instance's own, rather than a tagged one of the other IP family.
    let keeps_own = context.query_type == RecordType::SRV && tags_only_other_family(service);
    let tagged = |network: &str| match network {
        "lan_ipv4" | "lan_ipv6" if keeps_own => None,
        _ => service.tagged_addresses.get(network).map(|tagged| &tagged.address),
    };
    let own = record::of_family(context, &service.address, tagged);
    let node_address = node::address(context, node);

    match (own, own.parse::<IpAddr>(), node_address.parse::<IpAddr>()) {
        // The node's name resolves only to the node's own address.
        ("", _, Ok(address)) if node_address == node.address => Endpoint::Node(address),
        ("", _, Ok(address)) => Endpoint::Other(address),
        ("", ..) if node_address.is_empty() => Endpoint::Nowhere,
        ("", ..) => Endpoint::Host(node_address),
        (_, Ok(address), _) => Endpoint::Other(address),
        // A service whose address is the very name that was asked for would lead back here forever.
        (host, _, Ok(address)) if record::host_name(host).is_some_and(|name| name == *context.owner) => {
            Endpoint::Node(address)
        }
        (host, ..) => Endpoint::Host(host),
    }
}

fn tags_only_other_family(service: &Service) -> bool {
    let has = |network| service.tagged_addresses.contains_key(network);
    match (has("lan_ipv4"), has("lan_ipv6")) {
        (false, true) => service.address.parse::<Ipv4Addr>().is_ok(),
        (true, false) => service.address.parse::<Ipv6Addr>().is_ok(),
        _ => false,
    }
}

fn has_ip_address(context: &Context<'_>, instance: Instance<'_>) -> bool {
    record::FAMILIES.into_iter().any(|query_type| {
        matches!(endpoint(&Context { query_type, ..*context }, instance), Endpoint::Node(_) | Endpoint::Other(_))
    })
}

/// A and AAAA records, without duplicates. Caches apply a CNAME to every type (RFC 1034 §3.6.2), so it is used only if no
/// instance has an IP address of either family.
fn address_records<'a>(context: &Context<'_>, mut instances: impl Iterator<Item = Instance<'a>>, ttl: u32) -> Answer {
    let limit = match context.settings.a_record_limit {
        0 => context.limits.answers_max,
        limit => limit.min(context.limits.answers_max),
    };
    let mut answer = context.no_error();
    let mut alias = Vec::new();
    let mut may_be_alias = !is_srv_name(context.owner);
    let mut seen = BTreeSet::new();

    while answer.answers.len() < limit
        && let Some(instance) = instances.next()
    {
        may_be_alias = may_be_alias && !has_ip_address(context, instance);
        match endpoint(context, instance) {
            Endpoint::Node(address) | Endpoint::Other(address) => {
                if record::wants(context.query_type, address) && seen.insert(address) {
                    answer.answers.push(record::address_record(context.owner.clone(), ttl, address));
                }
            }
            Endpoint::Host(host) if may_be_alias && alias.is_empty() => alias = context.alias(host, ttl),
            Endpoint::Host(_) | Endpoint::Nowhere => {}
        }
    }

    if may_be_alias && answer.answers.is_empty() {
        answer.answers = alias;
    }
    answer
}

/// Whether a name has the form of RFC 2782. A CNAME would hide its SRV records, since resolvers that minimise their
/// questions ask for A first.
fn is_srv_name(name: &Name) -> bool {
    let mut labels = name.iter().map(|label| label.starts_with(b"_"));
    labels.next() == Some(true) && labels.any(|has_underscore| has_underscore)
}

/// SRV records, with the addresses of their targets and the metadata of their nodes in the additional section.
fn srv_records<'a>(context: &Context<'_>, mut instances: impl Iterator<Item = Instance<'a>>, ttl: u32) -> Answer {
    let mut answer = context.no_error();
    let mut seen = BTreeSet::new();
    let mut added = Additionals::default();
    while answer.answers.len() < context.limits.answers_max
        && let Some(instance) = instances.next()
    {
        let service = instance.service;
        let Some(port) = port(service, context.port, context.port_form.map(|form| form.port)) else { continue };
        if !seen.insert((instance.node.name.as_str(), service.address.as_str(), port)) {
            continue;
        }
        let Some((target, additionals)) = target(context, instance, ttl, &mut added) else { continue };

        // The WAN address stands for the default port only.
        let wan_port = if context.translates() && port == service.port { translated_port(service) } else { None };
        let data = SRV::new(1, instance.weight, wan_port.unwrap_or(port), target);
        answer.answers.push(Record::from_rdata(context.owner.clone(), ttl, RData::SRV(data)));
        answer.additionals.extend(additionals);

        if context.settings.enable_additional_node_meta_txt
            && !instance.node.meta.is_empty()
            && added.meta.insert(&instance.node.name)
            && let Some(owner) = record::node_name(&instance.node.name, context.datacenter(), context.domain)
        {
            answer.additionals.extend(record::meta_records(&owner, ttl, &instance.node.meta));
        }
    }
    answer
}

/// What is already in the additional section.
#[derive(Default)]
struct Additionals<'a> {
    nodes: BTreeSet<&'a str>,
    addresses: BTreeSet<IpAddr>,
    hosts: BTreeSet<&'a str>,
    labels: BTreeSet<String>,
    meta: BTreeSet<&'a str>,
}

/// The label that names an instance's address below its service: the address in hexadecimal, or a hash of its host name.
fn label(context: &Context<'_>, instance: Instance<'_>) -> Option<String> {
    match endpoint(&Context { query_type: RecordType::SRV, ..*context }, instance) {
        Endpoint::Node(address) | Endpoint::Other(address) => Some(record::hexadecimal(address)),
        Endpoint::Host(host) => Some(format!("{:010x}", crc32c::crc32c(host.as_bytes()))),
        Endpoint::Nowhere => None,
    }
}

/// As [`target`], below the service's name. Clients such as MongoDB's refuse targets outside the domain that they know.
fn target_below_service(
    context: &Context<'_>,
    form: PortForm<'_>,
    instance: Instance<'_>,
    ttl: u32,
    added: &mut Additionals<'_>,
) -> Option<(Name, Vec<Record>)> {
    let label = label(context, instance)?;
    let service = context.owner.trim_to(context.owner.iter().len().saturating_sub(form.prefix_labels));
    let name = service.prepend_label(label.as_bytes()).ok()?;
    let additionals = match endpoint(context, instance) {
        _ if !added.labels.insert(label) => Vec::new(),
        Endpoint::Node(address) | Endpoint::Other(address) => vec![record::address_record(name.clone(), ttl, address)],
        Endpoint::Host(host) => Context { owner: &name, ..*context }.alias(host, ttl),
        Endpoint::Nowhere => Vec::new(),
    };
    Some((name, additionals))
}

/// The name to connect to, and the records with its address unless they are already in the reply.
fn target<'a>(
    context: &Context<'_>,
    instance: Instance<'a>,
    ttl: u32,
    added: &mut Additionals<'a>,
) -> Option<(Name, Vec<Record>)> {
    if let Some(form) = context.port_form {
        return target_below_service(context, form, instance, ttl, added);
    }

    let datacenter = context.datacenter();
    let endpoint = endpoint(context, instance);
    if matches!(endpoint, Endpoint::Node(_))
        && let Some(name) = record::node_name(&instance.node.name, datacenter, context.domain)
    {
        let is_new = added.nodes.insert(&instance.node.name);
        let additionals = if is_new { node::glue(context, &name, instance.node, ttl) } else { Vec::new() };
        return Some((name, additionals));
    }

    match endpoint {
        Endpoint::Node(address) | Endpoint::Other(address) => {
            let name = record::address_name(address, datacenter, context.domain)?;
            let is_new = added.addresses.insert(address);
            let additionals = is_new.then(|| record::address_record(name.clone(), ttl, address));
            Some((name, additionals.into_iter().collect()))
        }
        Endpoint::Host(host) if record::is_valid(host.trim_end_matches('.')) => {
            let name = record::host_name(host)?;
            let additionals = if added.hosts.insert(host) { context.follow(&name, ttl) } else { Vec::new() };
            Some((name, additionals))
        }
        Endpoint::Host(_) | Endpoint::Nowhere => None,
    }
}
