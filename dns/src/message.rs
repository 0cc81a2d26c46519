//! Bytes in, bytes out: decodes a question, gets its answer, and decides the form of the reply. Used for both UDP and
//! TCP.

use crate::alias::{Alias, PartialAnswer};
use crate::answer::{Answer, Context};
use crate::lookup::{Basis, Lookup};
use crate::name::{Asked, Subject};
use crate::recursion::{HostLookup, Recursion};
use crate::rows::RowOrigin;
use crate::settings::Settings;
use crate::slot::{Slot, Slots};
use crate::source::{Source, Unavailable};
use crate::trim::SizeLimits;
use crate::visible::VisibleRows;
use crate::wire;
use hickory_proto::op::{Edns, Header, HeaderCounts, Message, MessageType, Metadata, OpCode, Query, ResponseCode};
use hickory_proto::rr::Name;
use hickory_proto::rr::rdata::opt::{EdnsCode, EdnsOption, NSIDPayload};
use hickory_proto::serialize::binary::BinDecodable as _;
use lictor_catalog::Store;
use lictor_catalog::store::Scope;
use std::cell::RefCell;
use std::hash::BuildHasher as _;
use std::net::IpAddr;
use std::sync::Arc;

/// Minimum size of a question (`QUESTION_MIN`) and a record (`RECORD_MIN`): a root name and the fixed fields.
const QUESTION_MIN: usize = 5;
const RECORD_MIN: usize = 11;
/// The option that carries cookies (`COOKIE`), and the length of a client's cookie (`CLIENT_COOKIE`; RFC 7873 §4).
const COOKIE: u16 = 10;
const CLIENT_COOKIE: usize = 8;
/// The option that carries extended errors (RFC 8914 §2).
const EXTENDED_ERROR: u16 = 15;

/// The transport on which a query arrived, which limits the size of its reply. TLS counts as `Tcp`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Transport {
    Udp,
    Tcp,
}

/// The client that sent a message, and its transport.
#[derive(Clone, Copy, Debug)]
pub struct Client {
    pub transport: Transport,
    /// The client's IP address, if it is known.
    pub address: Option<IpAddr>,
    /// The rate limiter's maximum for the reply's size, in bytes. A valid server cookie lifts it.
    pub answer_max: Option<usize>,
}

impl From<Transport> for Client {
    fn from(transport: Transport) -> Self {
        Self { transport, address: None, answer_max: None }
    }
}

/// Extra information about an answer, sent as an Extended DNS Error (RFC 8914).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExtendedError {
    /// The answer may be out of date, because no server is reachable.
    Stale,
    /// All instances are critical, and are returned anyway.
    Unhealthy,
    /// The service is below its minimum, so failing instances are included.
    Retained,
}

impl ExtendedError {
    /// The EDNS option: an info code and a text for people.
    fn option(self) -> EdnsOption {
        let (code, text) = match self {
            Self::Stale => (3_u16, "no server could be asked"),
            Self::Unhealthy => (0, "no instance is healthy"),
            Self::Retained => (0, "failing instances are retained"),
        };
        EdnsOption::Unknown(EXTENDED_ERROR, [&code.to_be_bytes(), text.as_bytes()].concat())
    }
}

/// The result of `read`.
#[derive(Debug)]
pub enum Read {
    /// Not to be answered: not DNS, or itself a reply. Answering replies could make two servers answer each other
    /// forever.
    Drop,
    /// Answered without looking at the catalog.
    Reply(Message),
    /// A valid query.
    Ask(Box<Question>),
}

/// A decoded query, with what is needed to encode its reply.
#[derive(Clone, Debug)]
pub struct Question {
    /// The header of the query.
    query_header: Metadata,
    /// The header of the reply.
    metadata: Metadata,
    pub(crate) query: Query,
    /// The queried name, parsed.
    pub(crate) asked: Asked,
    edns: Option<Edns>,
    /// The query's DNSSEC OK bit.
    dnssec_ok: bool,
    pub(crate) client: Client,
    /// Whether the rows for its answer may be out of date.
    pub(crate) stale: bool,
    /// The cache slot for this question's answer. It is set if the question is repeated and its service is large.
    pub(crate) slot: Option<Arc<Slot>>,
    /// The cache slot for whether the service is down, which all questions about the service share.
    pub(crate) scope_slot: Option<Arc<Slot>>,
    /// The source's [clock](Source::moment) when the question was assigned its cache slots.
    pub(crate) arrival: u64,
}

/// The result of [`respond`].
#[derive(Debug)]
pub enum Outcome {
    /// Nothing is to be sent.
    Dropped,
    /// The reply is written.
    Replied,
    /// Something must be waited for first.
    Waits(Box<Question>, Needs),
}

/// What must be waited for before a question can be answered.
#[derive(Debug)]
pub enum Needs {
    /// The rows of this scope of the catalog; [`resolve`] fetches them and writes the reply.
    Part(Scope),
    /// A blocking thread for [`resolve`], since the answer visits very many rows of this scope.
    Thread(Scope),
    /// Other name servers; `Question::pass_on` or `Question::complete` then writes the reply.
    Recursion(Recursion),
}

impl From<Recursion> for Needs {
    fn from(recursion: Recursion) -> Self {
        Self::Recursion(recursion)
    }
}

/// Answers `message` into `out`, without waiting.
pub fn respond<S: Source>(
    message: &[u8],
    client: impl Into<Client>,
    settings: &Settings,
    source: &S,
    rng: &mut impl FnMut(u64) -> u64,
    out: &mut Vec<u8>,
) -> Outcome {
    let decoded = read(message, client, settings);
    let (outcome, _) = respond_with_basis(decoded, None, settings, source, rng, out);
    outcome
}

/// As [`respond`] for a decoded message. With `slots`, a large answer is deferred to a blocking thread.
pub(crate) fn respond_with_basis<S: Source>(
    message: Read,
    slots: Option<&Slots>,
    settings: &Settings,
    source: &S,
    rng: &mut impl FnMut(u64) -> u64,
    out: &mut Vec<u8>,
) -> (Outcome, Basis) {
    let mut basis = Basis::default();
    let mut question = match message {
        Read::Drop => return (Outcome::Dropped, basis),
        Read::Reply(reply) => {
            wire::write(&reply, true, out);
            return (Outcome::Replied, basis);
        }
        Read::Ask(question) => question,
    };

    let written = match &question.asked.key(question.query.query_type()) {
        // The answer needs no rows.
        None => finish(&question, Ok(&Store::default()), settings, source.now_unix(), rng, out).map_err(Needs::from),
        Some(key) => {
            basis.uses_other_rows = key.datacenter.is_some();
            Lookup { key, settings, source }.respond(&mut question, slots, &mut basis, rng, out)
        }
    };
    match written {
        Ok(()) => (Outcome::Replied, basis),
        Err(needs) => (Outcome::Waits(question, needs), basis),
    }
}

/// Fetches the rows of `scope` and of the names that they point to, and writes the reply. Additional records are
/// waited for until `additionals_timeout` completes.
///
/// # Errors
/// The `Recursion` that must be resolved before the reply can be written.
pub async fn resolve<S: Source>(
    question: &mut Question,
    scope: Scope,
    settings: &Settings,
    source: &S,
    additionals_timeout: impl Future,
    rng: &mut impl FnMut(u64) -> u64,
    out: &mut Vec<u8>,
) -> Result<(), Recursion> {
    let lookup = Lookup { key: &question.key(scope), settings, source };
    lookup.resolve(question, lookup.fetch().await, additionals_timeout, rng, out).await
}

/// Writes the reply to a question once its rows have been fetched, or the fetch has failed.
///
/// # Errors
/// The `Recursion` that must be resolved before the reply can be written.
pub(crate) fn finish(
    question: &Question,
    store: Result<&Store, Unavailable>,
    settings: &Settings,
    now_unix: u32,
    rng: &mut impl FnMut(u64) -> u64,
    out: &mut Vec<u8>,
) -> Result<(), Recursion> {
    match store {
        Ok(store) => question.answer(store, settings, now_unix, rng, out),
        // The domain has an SOA even while its servers are unknown.
        Err(Unavailable) if question.scope() == Some(Scope::Servers) => {
            question.answer(&Store::default(), settings, now_unix, rng, out)
        }
        // A recursor may know the address even while the catalog is unavailable.
        Err(Unavailable) if settings.recursors.are_set() && matches!(question.asked.subject, Subject::Reverse(_)) => {
            Err(Recursion::Question)
        }
        Err(Unavailable) => {
            question.fail(settings, out);
            Ok(())
        }
    }
}

/// Decodes a message. Never panics, and allocates in proportion to the message only.
pub(crate) fn read(message: &[u8], client: impl Into<Client>, settings: &Settings) -> Read {
    let decode = || Message::from_vec(message).ok().filter(|message| message.queries.len() == 1);
    match decode_checked(message, decode) {
        Ok(Message { metadata, mut queries, edns, .. }) => {
            read_decoded(metadata, queries.remove(0), edns.as_ref(), client.into(), settings)
        }
        Err(rejection) => rejection.response(settings).map_or(Read::Drop, Read::Reply),
    }
}

/// How a message that is not a valid query is treated.
#[derive(Clone, Copy)]
pub(crate) enum Rejection {
    /// The message gets no reply: it is not DNS, or is itself a reply.
    Drop,
    /// The message with this header gets this error.
    Error(Metadata, ResponseCode),
}

impl Rejection {
    pub(crate) fn response(self, settings: &Settings) -> Option<Message> {
        let Self::Error(request, code) = self else { return None };
        Some(empty_reply(reply_metadata(&request, settings), code))
    }
}

/// Runs `decode` only if the message has the header of a plausible query.
pub(crate) fn decode_checked<T>(message: &[u8], decode: impl FnOnce() -> Option<T>) -> Result<T, Rejection> {
    let Header { metadata, counts } = Header::from_bytes(message).or(Err(Rejection::Drop))?;
    if metadata.message_type == MessageType::Response {
        return Err(Rejection::Drop);
    }
    if metadata.op_code != OpCode::Query {
        return Err(Rejection::Error(metadata, ResponseCode::NotImp));
    }
    let decoded = if counts_fit(counts, message.len()) { decode() } else { None };
    decoded.ok_or(Rejection::Error(metadata, ResponseCode::FormErr))
}

/// Negotiates EDNS and parses the name of a decoded query.
pub(crate) fn read_decoded(
    query_header: Metadata,
    query: Query,
    edns: Option<&Edns>,
    mut client: Client,
    settings: &Settings,
) -> Read {
    let metadata = reply_metadata(&query_header, settings);
    let edns_of_reply = edns.map(|edns| reply_edns(edns, &mut client, settings));
    let dnssec_ok = edns.is_some_and(|edns| edns.flags().dnssec_ok);

    if edns.is_some_and(|edns| edns.version() > 0) {
        let mut reply = empty_reply(metadata, ResponseCode::BADVERS);
        reply.queries = vec![query];
        reply.edns = edns_of_reply;
        return Read::Reply(reply);
    }

    let asked = Asked::parse(query.name(), query.query_type(), settings);
    Read::Ask(Box::new(Question {
        query_header,
        metadata,
        query,
        asked,
        edns: edns_of_reply,
        dnssec_ok,
        client,
        stale: false,
        slot: None,
        scope_slot: None,
        arrival: 0,
    }))
}

/// Whether a message of this size can hold as many entries as its header claims: the decoder reserves memory for all of
/// them.
const fn counts_fit(counts: HeaderCounts, size: usize) -> bool {
    let records = counts.answers as usize + counts.authorities as usize + counts.additionals as usize;
    12 + counts.queries as usize * QUESTION_MIN + records * RECORD_MIN <= size
}

/// The header of a reply. The id, the opcode and the RD bit are copied from the query.
fn reply_metadata(query: &Metadata, settings: &Settings) -> Metadata {
    let mut metadata = Metadata::new(query.id, MessageType::Response, query.op_code);
    metadata.recursion_desired = query.recursion_desired;
    metadata.recursion_available = settings.recursors.are_set();
    metadata
}

/// A reply that holds nothing but its header.
fn empty_reply(metadata: Metadata, code: ResponseCode) -> Message {
    let mut reply = Message::new(metadata.id, MessageType::Response, metadata.op_code);
    reply.metadata = metadata;
    reply.metadata.response_code = code;
    reply
}

/// Builds the reply's OPT record: the client's payload size, its subnet with scope 0 (the answer is valid for all
/// clients), and the NSID and cookie if it sent those options. A valid server cookie proves the client's address, and
/// so lifts the limit on the reply's size.
fn reply_edns(request: &Edns, client: &mut Client, settings: &Settings) -> Edns {
    let mut edns = Edns::new();
    edns.set_max_payload(request.max_payload());
    let options = edns.options_mut();

    if let Some(EdnsOption::Subnet(subnet)) = request.option(EdnsCode::Subnet) {
        let mut subnet = *subnet;
        subnet.set_scope_prefix(0);
        options.insert(EdnsOption::Subnet(subnet));
    }
    if request.option(EdnsCode::NSID).is_some()
        && let Ok(name) = NSIDPayload::new(settings.node.as_bytes())
    {
        options.insert(EdnsOption::NSID(name));
    }

    let cookie = request.options().as_ref().iter().find_map(|(_, option)| match option {
        EdnsOption::Unknown(COOKIE, cookie) => cookie.split_first_chunk::<CLIENT_COOKIE>(),
        _ => None,
    });
    if let Some((cookie, returned)) = cookie {
        let server_cookie = settings.cookies.hash_one((cookie, client.address)).to_be_bytes();
        if returned == server_cookie {
            client.answer_max = None;
        }
        options.insert(EdnsOption::Unknown(COOKIE, [*cookie, server_cookie].concat()));
    }
    edns
}

/// Limits the scope of the answer to the client's subnet: for other clients, another instance may be nearer.
fn scope_to_subnet(edns: &mut Edns) {
    if let Some(EdnsOption::Subnet(subnet)) = edns.option(EdnsCode::Subnet) {
        let mut subnet = *subnet;
        subnet.set_scope_prefix(subnet.source_prefix());
        edns.options_mut().remove(EdnsCode::Subnet);
        edns.options_mut().insert(EdnsOption::Subnet(subnet));
    }
}

impl Question {
    /// Whether the answer may have to wait for another datacenter.
    pub(crate) const fn may_be_remote(&self) -> bool {
        self.asked.elsewhere.is_some() || matches!(self.asked.subject, Subject::Prepared(_))
    }

    /// The scope of the rows that the answer needs; `None` if it needs none.
    pub(crate) fn scope(&self) -> Option<Scope> {
        self.asked.scope(self.query.query_type())
    }

    /// Writes the reply, unless recursors must be asked first.
    fn answer(
        &self,
        store: &Store,
        settings: &Settings,
        now_unix: u32,
        rng: &mut impl FnMut(u64) -> u64,
        out: &mut Vec<u8>,
    ) -> Result<(), Recursion> {
        let rows = VisibleRows::all(store);
        let partial = PartialAnswer::new(self, rows, RowOrigin::default(), settings, now_unix, false, rng);
        self.write_or_recurse(partial.answer, settings, out)
    }

    /// The inputs for answering from `rows`.
    pub(crate) fn context<'a>(
        &'a self,
        rows: VisibleRows<'a>,
        settings: &'a Settings,
        now_unix: u32,
        aliases: &'a RefCell<Vec<Alias>>,
    ) -> Context<'a> {
        let limits = self.size_limits(settings).answer_limits;
        let context = Context::new(rows, settings, &self.query, &self.asked, limits, now_unix, aliases);
        Context { client_address: self.client_address(), ..context }
    }

    /// Writes an answer, unless recursors must be asked first.
    pub(crate) fn write_or_recurse(
        &self,
        answer: Answer,
        settings: &Settings,
        out: &mut Vec<u8>,
    ) -> Result<(), Recursion> {
        let answer = Recursion::check_complete(answer, self.query.name(), &self.asked, settings)?;
        self.write(answer, settings, out);
        Ok(())
    }

    pub(crate) fn answers_max(&self, settings: &Settings) -> usize {
        self.size_limits(settings).answer_limits.answers_max
    }

    fn size_limits(&self, settings: &Settings) -> SizeLimits {
        let Client { transport, answer_max, .. } = self.client;
        SizeLimits::new(transport, answer_max, self.edns.as_ref(), self.query.query_type(), settings)
    }

    /// Writes an answer, truncated to the size that the client accepts.
    fn write(&self, mut answer: Answer, settings: &Settings, out: &mut Vec<u8>) {
        answer.limit_final_alias(settings);
        self.size_limits(settings).write(self.reply(answer), out);
    }

    /// Writes an answer, together with the records that recursors have returned for the host names in it.
    pub(crate) fn complete(
        &self,
        mut answer: Answer,
        resolved: impl IntoIterator<Item = (Name, HostLookup)>,
        settings: &Settings,
        out: &mut Vec<u8>,
    ) {
        for (host, lookup) in resolved {
            answer.add(&host, lookup, &self.asked, self.edns.is_some());
        }
        self.write(answer, settings, out);
    }

    /// The query to forward to recursors, and the transport to use.
    pub(crate) fn to_recursors(&self) -> (Message, Transport) {
        let mut message = Message::query();
        message.metadata.recursion_desired = self.query_header.recursion_desired;
        message.metadata.checking_disabled = self.query_header.checking_disabled;
        message.metadata.authentic_data = self.query_header.authentic_data;
        message.add_query(self.query.clone());
        if let Some(edns) = &self.edns {
            let mut own = Edns::new();
            own.set_max_payload(edns.max_payload()).set_dnssec_ok(self.dnssec_ok);
            message.set_edns(own);
        }
        (message, self.client.transport)
    }

    /// Relays the reply of a recursor, or writes SERVFAIL if there is none.
    pub(crate) fn pass_on(&self, reply: Option<Message>, settings: &Settings, out: &mut Vec<u8>) {
        let Some(mut reply) = reply else { return self.fail(settings, out) };
        reply.metadata.id = self.metadata.id;
        reply.queries = vec![self.query.clone()];
        reply.edns = self.edns.clone().map(|mut edns| {
            if let Some(upstream) = &reply.edns {
                edns.set_max_payload(upstream.max_payload()).set_dnssec_ok(upstream.flags().dnssec_ok);
            }
            edns
        });

        if !self.size_limits(settings).accepts(wire::write(&reply, true, out)) {
            // The client asks again over TCP.
            reply.answers.clear();
            reply.authorities.clear();
            reply.additionals.clear();
            reply.metadata.truncation = true;
            wire::write(&reply, true, out);
        }
    }

    /// Writes the best reply that needs no waiting: the answer without the addresses of external hosts, or else
    /// SERVFAIL.
    pub(crate) fn give_up(&self, needs: Needs, settings: &Settings, out: &mut Vec<u8>) {
        match needs {
            Needs::Recursion(Recursion::Hosts(answer, hosts)) => {
                self.complete(answer, hosts.into_iter().map(|host| (host, HostLookup::default())), settings, out);
            }
            Needs::Recursion(Recursion::Question) | Needs::Part(_) | Needs::Thread(_) => self.fail(settings, out),
        }
    }

    /// The address of the client; a resolver may name the client on whose behalf it asks (RFC 7871).
    fn client_address(&self) -> Option<IpAddr> {
        match self.edns.as_ref().and_then(|edns| edns.option(EdnsCode::Subnet)) {
            Some(EdnsOption::Subnet(subnet)) => Some(subnet.addr()),
            _ => self.client.address,
        }
    }

    /// Writes SERVFAIL: neither the catalog nor a recursor can be asked.
    pub(crate) fn fail(&self, settings: &Settings, out: &mut Vec<u8>) {
        let authoritative = self.asked.subject != Subject::Outside;
        let reply = self.reply(Answer::empty(ResponseCode::ServFail, authoritative));
        wire::write(&reply, !settings.disable_compression, out);
    }

    fn reply(&self, answer: Answer) -> Message {
        let mut reply = empty_reply(self.metadata, answer.code);
        reply.metadata.authoritative = answer.authoritative;
        reply.queries.push(self.query.clone());
        reply.answers = answer.answers;
        reply.authorities = answer.authorities;
        reply.additionals = answer.additionals;

        reply.edns.clone_from(&self.edns);
        if let Some(edns) = &mut reply.edns {
            if answer.code == ResponseCode::NoError && matches!(self.asked.subject, Subject::Prepared(_)) {
                scope_to_subnet(edns);
            }
            if self.stale {
                edns.options_mut().insert(ExtendedError::Stale.option());
            }
            if let Some(remark) = answer.remark {
                edns.options_mut().insert(remark.option());
            }
        }
        reply
    }
}
