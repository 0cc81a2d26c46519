//! The answer to a question: a pure function of a store. Independent of the encoding and of its limits.

use crate::alias::Alias;
use crate::message::ExtendedError;
use crate::name::{Asked, Subject};
use crate::pool::Pool;
use crate::rows::{Key, RowOrigin};
use crate::settings::Settings;
use crate::visible::VisibleRows;
use crate::{authority, node, record, reverse, service};
use hickory_proto::op::{Query, ResponseCode};
use hickory_proto::rr::rdata::{CNAME, SOA};
use hickory_proto::rr::{Name, RData, Record, RecordType};
use lictor_catalog::Store;
use lictor_catalog::query::Origin;
use std::cell::RefCell;
use std::net::IpAddr;
use std::sync::OnceLock;

/// Maximum number of CNAMEs that are followed in a row, all into our own domain, as Consul does.
const CNAME_DEPTH_MAX: u8 = 3;

/// Maximum number of records that are added for a CNAME's target, if the client does not use EDNS.
pub(crate) const FOLLOWED_MAX: usize = 5;

/// The sections of an answer, before they are fitted to a transport.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Answer {
    pub code: ResponseCode,
    pub authoritative: bool,
    pub answers: Vec<Record>,
    pub authorities: Vec<Record>,
    pub additionals: Vec<Record>,
    /// Sent as an Extended DNS Error to clients that use EDNS.
    pub remark: Option<ExtendedError>,
}

impl Answer {
    pub(crate) const fn empty(code: ResponseCode, authoritative: bool) -> Self {
        Self {
            code,
            authoritative,
            answers: Vec::new(),
            authorities: Vec::new(),
            additionals: Vec::new(),
            remark: None,
        }
    }

    /// Sets every TTL to 0. That of the SOA record limits how long a negative answer is cached.
    pub(crate) fn forbid_caching(&mut self) {
        for record in self.answers.iter_mut().chain(&mut self.authorities).chain(&mut self.additionals) {
            record.ttl = 0;
        }
    }

    /// If the answer ends in a CNAME into our domain, caps its TTL at that of negative answers. Such a CNAME means that
    /// its target has no record of the queried type (RFC 2308 §2.2).
    pub(crate) fn limit_final_alias(&mut self, settings: &Settings) {
        if let Some(Record { data: RData::CNAME(target), ttl, .. }) = self.answers.last_mut()
            && Asked::parse(target, RecordType::A, settings).subject != Subject::Outside
        {
            *ttl = settings.soa.min_ttl.min(*ttl);
        }
    }
}

/// The limits of a reply, so that no more records are built than can be sent.
#[derive(Clone, Copy, Debug)]
pub struct AnswerLimits {
    /// Maximum number of answers: more would be cut off.
    pub answers_max: usize,
    pub edns: bool,
}

/// The inputs of an answer.
pub(crate) struct Context<'a> {
    pub(crate) rows: VisibleRows<'a>,
    pub(crate) row_origin: RowOrigin<'a>,
    pub(crate) settings: &'a Settings,
    /// The queried domain. Names in the answer are built under it.
    pub(crate) domain: &'a Name,
    /// The queried name. Answers preserve its case.
    pub(crate) owner: &'a Name,
    pub(crate) query_type: RecordType,
    /// The named port that was asked for.
    pub(crate) port: Option<&'a str>,
    /// Set if the queried name has the form `_<port>._tcp.<service>`.
    pub(crate) port_form: Option<service::PortForm<'a>>,
    /// The cache cell for the instances that this question selects; `None` if they are not cached.
    pub(crate) pool: Option<&'a OnceLock<Option<Pool>>>,
    /// Whether a name with a large answer is added to `aliases` although `rows` covers it.
    pub(crate) defers_large: bool,
    /// The address of the client.
    pub(crate) client_address: Option<IpAddr>,
    pub(crate) limits: AnswerLimits,
    pub(crate) now_unix: u32,
    /// Number of CNAMEs that were followed to get here.
    pub(crate) depth: u8,
    /// Collects the names that the answer points to and `rows` does not cover.
    pub(crate) aliases: &'a RefCell<Vec<Alias>>,
}

/// Answers a query. `question` is the query, its parsed name and the client's address. `store` must cover
/// `Asked::scope`. `rng(n)` returns a random number below `n`.
pub fn answer(
    store: &Store,
    settings: &Settings,
    question: (&Query, &Asked, Option<IpAddr>),
    limits: AnswerLimits,
    now_unix: u32,
    rng: &mut impl FnMut(u64) -> u64,
) -> Answer {
    let (query, asked, client_address) = question;
    let aliases = RefCell::default();
    let context = Context::new(VisibleRows::all(store), settings, query, asked, limits, now_unix, &aliases);
    Context { client_address, ..context }.answer(asked, rng)
}

pub(crate) fn is_arpa(name: &Name) -> bool {
    name.iter().next_back().is_some_and(|label| label.eq_ignore_ascii_case(b"arpa"))
}

impl<'a> Context<'a> {
    pub(crate) fn new(
        rows: VisibleRows<'a>,
        settings: &'a Settings,
        query: &'a Query,
        asked: &Asked,
        limits: AnswerLimits,
        now_unix: u32,
        aliases: &'a RefCell<Vec<Alias>>,
    ) -> Self {
        let domain = asked.domain(settings);
        let owner = query.name();
        let query_type = query.query_type();
        Self {
            rows,
            row_origin: RowOrigin::default(),
            settings,
            domain,
            owner,
            query_type,
            port: None,
            port_form: None,
            pool: None,
            defers_large: false,
            client_address: None,
            limits,
            now_unix,
            depth: 0,
            aliases,
        }
    }

    pub(crate) fn answer(&self, asked: &Asked, rng: &mut impl FnMut(u64) -> u64) -> Answer {
        match (&asked.subject, self.query_type) {
            (_, RecordType::AXFR | RecordType::IXFR) => Answer::empty(ResponseCode::NotImp, false),
            (Subject::Outside, _) => Answer::empty(ResponseCode::Refused, false),
            (Subject::Reverse(address), _) => reverse::reverse(self, *address),
            (Subject::Bad, _) if is_arpa(self.owner) => self.nx_domain(),
            // SOA and NS records for a name below the domain would claim that it is a zone of its own.
            (_, RecordType::SOA | RecordType::NS) if self.owner != self.domain => self.no_data(),
            (_, RecordType::SOA) => authority::soa(self, rng),
            (_, RecordType::NS) => authority::name_servers(self, rng),
            _ => self.look_up(asked, rng),
        }
    }

    fn look_up(&self, asked: &Asked, rng: &mut impl FnMut(u64) -> u64) -> Answer {
        match &asked.subject {
            // An address that is encoded in the name is the same in every datacenter.
            Subject::Address(address) => self.address(*address),
            Subject::Virtual(name) => self.virtual_address(name, asked),
            // The name is in another datacenter, but the rows are not from there: that datacenter is unknown.
            _ if asked.elsewhere.as_deref() != self.row_origin.requested => self.nx_domain(),
            Subject::Node(name) => node::node(self, name),
            Subject::Service { name, tag } => service::service(self, name, tag.as_deref(), rng),
            Subject::Port { name, tag, port } => {
                service::service(&Context { port: Some(port), ..*self }, name, tag.as_deref(), rng)
            }
            Subject::Connect(name) => service::endpoints(self, name, Origin::Mesh, rng),
            Subject::Ingress(name) => service::endpoints(self, name, Origin::Ingress, rng),
            Subject::Prepared(name) => service::prepared(self, name, rng),
            Subject::Above => self.no_data(),
            Subject::Reverse(_) | Subject::Bad | Subject::Outside => self.nx_domain(),
        }
    }

    /// Answers `<service>.virtual`. As in Consul, an unknown service gets NOERROR rather than NXDOMAIN.
    fn virtual_address(&self, service: &str, asked: &Asked) -> Answer {
        let address = self.rows.virtual_address(service);
        let address = if asked.elsewhere.is_none() { address } else { None };
        match address.map(IpAddr::V4) {
            Some(address) if record::wants(self.query_type, address) => self.address(address),
            Some(_) => self.no_data(),
            None => self.no_error(),
        }
    }

    /// The datacenter that the rows are from.
    pub(crate) fn datacenter(&self) -> &'a str {
        self.row_origin.provenance.map_or(&self.settings.datacenter, |from| from.datacenter)
    }

    /// Whether the rows are shown with their WAN addresses.
    pub(crate) fn translates(&self) -> bool {
        self.row_origin.provenance.is_some_and(|from| from.translate)
    }

    /// NXDOMAIN, unless the rows are incomplete and so prove no absence.
    pub(crate) fn nx_domain(&self) -> Answer {
        if self.row_origin.is_incomplete {
            return Answer::empty(ResponseCode::ServFail, false);
        }
        Answer { authorities: vec![self.soa()], ..Answer::empty(ResponseCode::NXDomain, true) }
    }

    /// NODATA: the name exists, but has no record of the queried type (RFC 2308 §2.2).
    pub(crate) fn no_data(&self) -> Answer {
        Answer { authorities: vec![self.soa()], ..self.no_error() }
    }

    /// NOERROR with no record at all.
    pub(crate) const fn no_error(&self) -> Answer {
        Answer::empty(ResponseCode::NoError, true)
    }

    pub(crate) fn soa(&self) -> Record {
        let soa = self.settings.soa;
        let subdomain = |label: &[u8]| {
            let name = Name::new().append_label(label).and_then(|name| name.append_domain(self.domain));
            // If the domain is too long to take another label, use the domain itself.
            name.unwrap_or_else(|_| self.domain.clone())
        };
        let seconds = |value: u32| i32::try_from(value).unwrap_or(i32::MAX);
        let data = SOA::new(
            subdomain(b"ns"),
            subdomain(b"hostmaster"),
            self.now_unix,
            seconds(soa.refresh),
            seconds(soa.retry),
            seconds(soa.expire),
            soa.min_ttl,
        );
        Record::from_rdata(self.domain.clone(), soa.min_ttl, RData::SOA(data))
    }

    /// Answers with the address that the name encodes. If another type was queried, it goes into the additional
    /// section.
    fn address(&self, address: IpAddr) -> Answer {
        let record = record::address_record(self.owner.clone(), self.settings.node_ttl(), address);
        if record::wants(self.query_type, address) {
            Answer { answers: vec![record], ..self.no_error() }
        } else {
            Answer { additionals: vec![record], ..self.no_error() }
        }
    }

    /// For an address that is a host name: a CNAME, and the target's addresses if it is in our own domain.
    pub(crate) fn alias(&self, host: &str, ttl: u32) -> Vec<Record> {
        let Some(target) = record::host_name(host) else { return Vec::new() };
        let mut records = vec![Record::from_rdata(self.owner.clone(), ttl, RData::CNAME(CNAME(target.clone())))];
        records.extend(self.follow(&target, ttl));
        records
    }

    /// Resolves a name in our own domain. If `rows` does not cover it, it is added to `aliases` for the caller to
    /// fetch.
    pub(crate) fn follow(&self, target: &Name, ttl: u32) -> Vec<Record> {
        if self.depth >= CNAME_DEPTH_MAX {
            return Vec::new();
        }
        let asked = Asked::parse(target, RecordType::ANY, self.settings);
        if matches!(asked.subject, Subject::Outside | Subject::Reverse(_)) {
            return Vec::new();
        }

        let is_missing = |key: &Key| {
            key.datacenter.as_deref() != self.row_origin.requested
                || !self.rows.covers(&key.scope)
                || (self.defers_large && self.rows.is_large(&key.scope))
        };
        if let Some(key) = asked.key(RecordType::ANY).filter(is_missing) {
            self.aliases.borrow_mut().push(Alias { target: target.clone(), key, ttl, depth: self.depth });
            return Vec::new();
        }

        let inner = Context {
            domain: asked.domain(self.settings),
            owner: target,
            query_type: record::type_at_target(self.query_type),
            port: None,
            port_form: None,
            pool: None,
            depth: self.depth + 1,
            ..*self
        };
        let mut records = inner.look_up(&asked, &mut |_| 0).answers;

        records.retain(|record| matches!(record.data, RData::A(_) | RData::AAAA(_) | RData::CNAME(_)));
        if !self.limits.edns {
            records.truncate(FOLLOWED_MAX);
        }
        for record in &mut records {
            record.ttl = record.ttl.min(ttl);
        }
        records
    }
}
