//! Compiles config entries into a discovery chain.

use super::document::{SignedDuration, is_default, or};
use super::{
    Chain, ChainFailover, ChainNode, ChainOverrides, ChainResolver, ChainRoute, ChainSplit, ChainTarget, ConfigEntries,
    DEFAULT, HeaderModifiers, HttpMatch, Invalid, LoadBalancer, Route, RouteDestination, RouteMatch, ServiceResolver,
    ServiceRouter, ServiceSplitter, Split, TargetReference, TextDuration, TransparentProxy, WILDCARD, Weight, is_http,
};
use crate::cost::{Budget, Overrun, READ_MAX, weight};
use std::collections::BTreeMap;

/// The connect timeout of a target unless one is set.
pub const CONNECT_TIMEOUT: TextDuration = SignedDuration(5_000_000_000);

/// Maximum nesting of splitters, and maximum number of redirects in a row.
const DEPTH_MAX: usize = 32;

/// Maximum number of splits in one splitter node, after nested splitters are flattened into it.
const SPLITS_MAX: usize = 1024;

/// Maximum work for one chain, in bytes, counted for resolution steps and flattened splits. It decides whether a log
/// entry is applied, so neither the value nor what it counts may ever change. A [`Budget`] limits all other costs.
const WORK_MAX: usize = 8 << 20;

/// Fixed amount that each resolution step counts towards `WORK_MAX`, in addition to the length of the target's names.
const STEP_WORK: usize = 512;

/// Fixed `Budget` cost of looking up a destination or a failover target, in addition to the length of its names.
const LOOKUP_COST: usize = 64;

/// The number of copies of a target's names in a chain (in keys, IDs and SNIs), for estimating its cost.
const NAME_COPIES: usize = 8;

/// How much of a chain the compiler builds. Both variants give the same errors and are charged the same cost.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Detail {
    Full,
    /// Without the settings that nodes and targets copy from entries. Enough to check a write.
    Outline,
}

/// The chain to compile.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct ChainRequest {
    /// The service.
    pub service: String,
    /// The datacenter of targets that name none.
    pub datacenter: String,
    /// Settings of the upstream.
    pub overrides: ChainOverrides,
}

impl ConfigEntries {
    /// Compiles the discovery chain of a service. `trust_domain` ends the names of its targets.
    ///
    /// # Errors
    /// If the entries contradict each other, or the chain is too large. Writes that would cause this are refused.
    pub fn compile(&self, request: &ChainRequest, trust_domain: &str) -> Result<Chain, Invalid> {
        self.compile_within(request, trust_domain, Detail::Full, &mut Budget::new(READ_MAX))
    }

    pub(crate) fn compile_within(
        &self,
        request: &ChainRequest,
        trust_domain: &str,
        detail: Detail,
        budget: &mut Budget,
    ) -> Result<Chain, Invalid> {
        let ChainRequest { service, datacenter, overrides } = request;
        let mut compiler = Compiler {
            entries: self,
            request,
            trust_domain,
            plain_resolver: &ServiceResolver::default(),
            protocol: None,
            effective: ChainOverrides::default(),
            open_splitters: Vec::new(),
            work: 0,
            detail,
            budget,
            nodes: BTreeMap::new(),
            targets: BTreeMap::new(),
        };
        let start_node = match compiler.unless_forced_to_tcp(self.router(service)) {
            Some(router) => compiler.router(router)?,
            None => compiler.destination(service, "")?,
        };

        let Compiler { protocol, mut effective, mut nodes, targets, .. } = compiler;
        let mut protocol = protocol.unwrap_or_else(|| "tcp".to_owned());
        let resolver = nodes.get(&start_node).and_then(|node| node.resolver.as_ref());
        ensure!(
            resolver.is_some() || is_http(&protocol),
            "discovery chain {service:?} uses a protocol {protocol:?} that does not permit advanced routing or splitting behavior"
        );

        let is_own = |id| targets.get(id).is_some_and(|target| target.service == *service);
        let default = resolver.is_some_and(|resolver| resolver.default && is_own(&resolver.target));
        if !overrides.protocol.is_empty() && overrides.protocol != protocol {
            protocol.clone_from(&overrides.protocol);
            effective.protocol.clone_from(&protocol);
        }

        let own = if detail == Detail::Full { self.service_defaults(service) } else { None };
        let global = if detail == Detail::Full { self.proxy_defaults() } else { None };
        let extensions = [global.map(|all| &all.envoy_extensions), own.map(|own| &own.envoy_extensions)];
        Ok(Chain {
            service_name: service.clone(),
            namespace: DEFAULT.to_owned(),
            partition: DEFAULT.to_owned(),
            datacenter: datacenter.clone(),
            customization_hash: if is_default(&effective) { String::new() } else { effective.digest() },
            default,
            protocol,
            service_meta: own.map(|own| own.meta.clone()).unwrap_or_default(),
            envoy_extensions: extensions.into_iter().flatten().flatten().cloned().collect(),
            nodes: take_reachable(&mut nodes, &start_node),
            start_node,
            targets,
            ..Chain::default()
        })
    }
}

/// Takes the nodes that are reachable from `start`. This leaves out splitters that were flattened into others.
fn take_reachable(nodes: &mut BTreeMap<String, ChainNode>, start: &str) -> BTreeMap<String, ChainNode> {
    let mut reachable = BTreeMap::new();
    let mut pending = vec![start.to_owned()];
    while let Some(key) = pending.pop() {
        if let Some(node) = nodes.remove(&key) {
            pending.extend(node.successors().cloned());
            reachable.insert(key, node);
        }
    }
    reachable
}

struct Compiler<'a> {
    entries: &'a ConfigEntries,
    request: &'a ChainRequest,
    trust_domain: &'a str,
    /// Stands in for a missing `service-resolver`.
    plain_resolver: &'a ServiceResolver,
    /// The protocol of the first service, which all others must share.
    protocol: Option<String>,
    /// The overrides that have changed something.
    effective: ChainOverrides,
    /// The keys of the splitters that are being compiled, the outermost first.
    open_splitters: Vec<String>,
    /// The work so far, which [`WORK_MAX`] limits.
    work: usize,
    detail: Detail,
    budget: &'a mut Budget,
    nodes: BTreeMap<String, ChainNode>,
    targets: BTreeMap<String, ChainTarget>,
}

/// Each method that adds a node returns its key.
impl<'a> Compiler<'a> {
    /// Returns the router or splitter `entry`, or `None` if the upstream overrides the protocol to a non-HTTP one.
    fn unless_forced_to_tcp<T>(&mut self, entry: Option<T>) -> Option<T> {
        let forced = &self.request.overrides.protocol;
        if entry.is_some() && !forced.is_empty() && !is_http(forced) {
            self.effective.protocol.clone_from(forced);
            return None;
        }
        entry
    }

    fn add(&mut self, node_type: &str, name: String, node: ChainNode) -> String {
        let key = format!("{node_type}:{name}");
        self.nodes.insert(key.clone(), ChainNode { node_type: node_type.to_owned(), name, ..node });
        key
    }

    fn spend(&mut self, work: usize) -> Result<(), Invalid> {
        self.work += work;
        let fits = self.work <= WORK_MAX;
        // Beyond `WORK_MAX`, exhaust the budget too, so that the cost check refuses the write before it enters the log.
        self.charge(|| if fits { work } else { usize::MAX })?;
        if fits { Ok(()) } else { Err(self.too_large()) }
    }

    fn charge(&mut self, cost: impl FnOnce() -> usize) -> Result<(), Invalid> {
        self.budget.charge(cost).map_err(|Overrun| self.too_large())
    }

    fn too_large(&self) -> Invalid {
        Invalid(format!("discovery chain {:?} is too large; use fewer routes, splits or targets", self.request.service))
    }

    /// Charges the budget for a setting of an entry, and copies it. An outline gets the default value instead.
    fn copy<T: Clone + Default + serde::Serialize>(&mut self, setting: Option<&T>) -> Result<T, Invalid> {
        self.charge(|| setting.map_or(0, weight))?;
        Ok(if self.detail == Detail::Full { setting.cloned().unwrap_or_default() } else { T::default() })
    }

    fn require_protocol(&mut self, service: &str) -> Result<(), Invalid> {
        let own = self.entries.protocol(service);
        self.charge(|| own.len())?;
        let common = self.protocol.get_or_insert_with(|| own.clone());
        ensure!(
            *common == own,
            "discovery chain {:?} uses inconsistent protocols; service {service:?} has {own:?} which is not {common:?}",
            self.request.service
        );
        Ok(())
    }

    fn router(&mut self, router: &ServiceRouter) -> Result<String, Invalid> {
        let service = &self.request.service;
        self.require_protocol(service)?;

        let all = HttpMatch { path_prefix: "/".to_owned(), ..HttpMatch::default() };
        let namespace = DEFAULT.to_owned();
        let partition = DEFAULT.to_owned();
        let itself = RouteDestination { service: service.clone(), namespace, partition, ..RouteDestination::default() };
        let rest = Route { matcher: Some(RouteMatch { http: Some(all) }), destination: Some(itself) };

        let mut routes = Vec::new();
        for route in router.routes.iter().chain([&rest]) {
            let (name, subset) = route.destination.as_ref().map_or(("", ""), |to| (&to.service, &to.service_subset));
            let next_node = self.destination(or(name, service), subset)?;
            if self.detail == Detail::Outline {
                // `Outline` only validates, so save memory: each route holds a copy of its destination's name.
                routes.clear();
            }
            routes.push(ChainRoute { definition: self.copy(Some(route))?, next_node });
        }
        Ok(self.add("router", qualified(service), ChainNode { routes, ..ChainNode::default() }))
    }

    /// Adds the splitter or else the resolver of a destination. Naming a subset bypasses the service's splitter.
    fn destination(&mut self, service: &str, subset: &str) -> Result<String, Invalid> {
        self.charge(|| LOOKUP_COST + weight(&service) + subset.len())?;
        let splitter = if subset.is_empty() { self.entries.splitter(service) } else { None };
        match self.unless_forced_to_tcp(splitter) {
            Some(splitter) => self.splitter(service, splitter),
            None => self.resolver(service, subset),
        }
    }

    fn splitter(&mut self, service: &str, splitter: &ServiceSplitter) -> Result<String, Invalid> {
        let key = format!("splitter:{}", qualified(service));
        if self.nodes.contains_key(&key) {
            return Ok(key);
        }

        let is_open = self.open_splitters.contains(&key);
        self.open_splitters.push(key);
        ensure!(!is_open, "detected circular reference: [{}]", self.open_splitters.join(" -> "));
        ensure!(
            self.open_splitters.len() <= DEPTH_MAX,
            "splitters are nested more than {DEPTH_MAX} deep at {service:?}"
        );

        let mut node = ChainNode::default();
        let mut hashing = None;
        for split in &splitter.splits {
            let name = or(&split.service, service);
            let next_node = match name == service {
                true => self.resolver(name, &split.service_subset)?,
                false => self.destination(name, &split.service_subset)?,
            };
            self.charge(|| weight(split))?;
            let next = &self.nodes[&next_node];
            if let Some(resolver) = &next.resolver {
                let entry = self.entries.resolver(&self.targets[&resolver.target].service);
                let balancer = entry.map(|entry| &entry.load_balancer);
                hashing =
                    hashing.or_else(|| balancer.filter(|own| own.as_ref().is_some_and(LoadBalancer::is_hash_based)));
                node.splits.push(ChainSplit { definition: split.clone(), weight: split.weight, next_node });
            } else {
                self.spend(json_size(split) * next.splits.len() + json_size(&next.splits))?;
                let inner = &self.nodes[&next_node].splits;
                self.budget
                    .charge(|| weight(split) * inner.len() + weight(inner))
                    .map_err(|Overrun| self.too_large())?;
                node.splits.extend(inner.iter().map(|inner| nested(split, inner)));
            }
            ensure!(
                node.splits.len() <= SPLITS_MAX,
                "the splitter of {service:?} has more than {SPLITS_MAX} destinations"
            );
        }

        // After the loop, so that other problems are reported first, as by Consul.
        ensure!(
            splitter.splits.iter().all(|split| split.weight.0 >= 0),
            "the splitter of {service:?} has a negative weight"
        );

        self.open_splitters.pop();
        node.load_balancer = self.copy(hashing)?;
        Ok(self.add("splitter", qualified(service), node))
    }

    fn resolver(&mut self, service: &str, subset: &str) -> Result<String, Invalid> {
        let service = service.to_owned();
        let service_subset = subset.to_owned();
        let datacenter = self.request.datacenter.clone();
        let (found, entry) =
            self.target(TargetReference { service, service_subset, datacenter, peer: String::new() })?;
        let id = id_of(&found);
        let key = format!("resolver:{id}");
        if self.nodes.contains_key(&key) {
            return Ok(key);
        }

        let mut targets = Vec::new();
        let failover = entry.failover.get(&found.service_subset).or_else(|| entry.failover.get(WILDCARD));
        for reference in failover.into_iter().flat_map(|failover| failover.references()) {
            let other = self.follow(&found, &reference);
            let length = other.service.len() + other.service_subset.len() + other.datacenter.len() + other.peer.len();
            self.charge(|| LOOKUP_COST + length)?;
            if other != found {
                targets.push(id_of(&self.target(other)?.0));
            }
        }

        let meta = self.copy(Some(&entry.meta))?;
        let bare = ServiceResolver { name: entry.name.clone(), meta, ..ServiceResolver::default() };
        let resolver = ChainResolver {
            connect_timeout: self.targets[&id].connect_timeout,
            default: *entry == bare && found.peer.is_empty(),
            request_timeout: SignedDuration(entry.request_timeout.0),
            target: id.clone(),
            failover: (!targets.is_empty()).then_some(ChainFailover { targets }),
        };
        let load_balancer = self.copy(Some(&entry.load_balancer))?;
        Ok(self.add("resolver", id, ChainNode { resolver: Some(resolver), load_balancer, ..ChainNode::default() }))
    }

    /// The target that a redirect or a failover leads to.
    fn follow(&self, from: &TargetReference, to: &TargetReference) -> TargetReference {
        let service = or(&to.service, &from.service);
        let subset = or(&to.service_subset, if service == from.service { &from.service_subset } else { "" });
        let datacenter = or(&to.datacenter, or(&from.datacenter, &self.request.datacenter));
        TargetReference {
            service: service.to_owned(),
            service_subset: subset.to_owned(),
            datacenter: if to.peer.is_empty() { datacenter.to_owned() } else { String::new() },
            peer: to.peer.clone(),
        }
    }

    /// Follows redirects and default subsets, and adds the target where they end. Returns it with its resolver.
    fn target(&mut self, mut at: TargetReference) -> Result<(TargetReference, &'a ServiceResolver), Invalid> {
        let mut visited = Vec::new();
        loop {
            self.spend(STEP_WORK + at.service.len() + at.datacenter.len() + at.peer.len())?;
            self.charge(|| at.service_subset.len())?;
            if at.peer.is_empty() {
                self.require_protocol(&at.service)?;
            }
            let id = id_of(&at);
            let is_repeat = visited.contains(&id);
            visited.push(id);
            ensure!(!is_repeat, "detected circular resolver redirect: [{}]", visited.join(" -> "));
            ensure!(visited.len() <= DEPTH_MAX, "more than {DEPTH_MAX} redirects lead to {:?}", at.service);
            let entry = self.entries.resolver(&at.service).unwrap_or(self.plain_resolver);
            if let Some(next) = entry.redirect.as_ref().map(|to| self.follow(&at, to)).filter(|next| *next != at) {
                at = next;
            } else if at.service_subset.is_empty() && !entry.default_subset.is_empty() {
                at.service_subset.clone_from(&entry.default_subset);
            } else {
                let target = self.describe(&at, entry)?;
                self.targets.insert(target.id.clone(), target);
                return Ok((at, entry));
            }
        }
    }

    fn describe(&mut self, at: &TargetReference, entry: &ServiceResolver) -> Result<ChainTarget, Invalid> {
        let TargetReference { service, service_subset: subset, datacenter, peer } = at;
        ensure!(
            subset.is_empty() || entry.subsets.contains_key(subset),
            "service {service:?} does not have a subset named {subset:?}"
        );

        let own = self.entries.service_defaults(service);
        let global = self.entries.proxy_defaults();
        self.charge(|| NAME_COPIES * weight(&[service.as_str(), subset, datacenter, peer].concat()))?;

        let external_sni = own.map(|own| &own.external_sni).filter(|sni| !sni.is_empty());
        let external = external_sni.is_some();
        for (what, is_set) in [
            ("redirects", entry.redirect.is_some()),
            ("subsets", !entry.subsets.is_empty()),
            ("failover", !entry.failover.is_empty()),
        ] {
            ensure!(
                !(external && is_set),
                "service {service:?} has an external SNI set; cannot define {what} for external services"
            );
        }

        let overrides = &self.request.overrides;
        let mut connect_timeout = if entry.connect_timeout.0 > 0 { entry.connect_timeout } else { CONNECT_TIMEOUT };
        if overrides.connect_timeout.0 > 0 && overrides.connect_timeout != connect_timeout {
            connect_timeout = overrides.connect_timeout;
            self.effective.connect_timeout = overrides.connect_timeout;
        }

        let gateways = [own.map(|own| &own.mesh_gateway), global.map(|global| &global.mesh_gateway)];
        let mut gateway = gateways.into_iter().flatten().find(|gateway| !external && !is_default(*gateway));
        if !external && !is_default(&overrides.mesh_gateway) && Some(&overrides.mesh_gateway) != gateway {
            gateway = Some(&overrides.mesh_gateway);
            self.effective.mesh_gateway.clone_from(&overrides.mesh_gateway);
        }

        let dialed_directly = own.is_some_and(|own| own.transparent_proxy.dialed_directly)
            || global.is_some_and(|global| global.transparent_proxy.dialed_directly);
        let name = match peer.is_empty() && self.detail == Detail::Full {
            true => format!("{}{service}.{DEFAULT}.{datacenter}.internal.{}", label(subset), self.trust_domain),
            false => String::new(),
        };
        Ok(ChainTarget {
            connect_timeout,
            id: id_of(at),
            service: service.clone(),
            service_subset: subset.clone(),
            namespace: DEFAULT.to_owned(),
            partition: DEFAULT.to_owned(),
            datacenter: datacenter.clone(),
            peer: peer.clone(),
            mesh_gateway: self.copy(gateway)?,
            subset: self.copy(entry.subsets.get(subset))?,
            transparent_proxy: TransparentProxy { dialed_directly, outbound_listener_port: 0 },
            external,
            sni: or(&self.copy(external_sni)?, &name).to_owned(),
            name,
        })
    }
}

/// Flattens a split of a nested splitter into the `outer` split that leads to it, multiplying their weights.
fn nested(outer: &Split, inner: &ChainSplit) -> ChainSplit {
    let own = &inner.definition;
    let definition = Split {
        request_headers: HeaderModifiers::combine(outer.request_headers.as_ref(), own.request_headers.as_ref()),
        response_headers: HeaderModifiers::combine(own.response_headers.as_ref(), outer.response_headers.as_ref()),
        ..own.clone()
    };
    let share = f64::from(outer.weight.0) * f64::from(inner.weight.0) / f64::from(Weight::FULL.0);
    ChainSplit { definition, weight: Weight(share.round() as i32), next_node: inner.next_node.clone() }
}

fn json_size(document: &impl serde::Serialize) -> usize {
    serde_json::to_vec(document).map_or(0, |text| text.len())
}

fn qualified(service: &str) -> String {
    format!("{service}.{DEFAULT}.{DEFAULT}")
}

fn label(subset: &str) -> String {
    if subset.is_empty() { String::new() } else { format!("{subset}.") }
}

fn id_of(target: &TargetReference) -> String {
    let TargetReference { service, service_subset: subset, datacenter, peer } = target;
    match peer.is_empty() {
        true => format!("{}{}.{datacenter}", label(subset), qualified(service)),
        false => format!("{}{}.external.{peer}", label(subset), qualified(service)),
    }
}
