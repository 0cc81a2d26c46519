//! Encodes and decodes the messages over TCP. That needs no state of [`Gossip`](super::Gossip), so another thread can do
//! it for a long list of members.

use super::output::JoinError;
use super::seal::{Kind, OpenError, Seal, VERSION};
use super::table::MemberList;
use super::wire::{self, Deferral, JoinRefused, JoinStep, Numbered, PushPull, Request, RequestOrigin, Response};
use super::{Lineage, budget};
use bytes::Bytes;

/// Whether a message is encrypted.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Protection {
    /// Never encrypted: for a refusal that an agent without the key must be able to read.
    Plain,
    Configured,
    /// Encrypted if there is a key, even if outgoing plain text is configured.
    Encrypted,
}

/// A request or a response, before its list of members is added and it is sealed.
pub(super) struct OutgoingMessage {
    kind: Kind,
    protection: Protection,
    payload: Vec<u8>,
    list: Option<PendingList>,
}

/// The members that follow the sender's own row, and the positions of the rows in the payload.
struct PendingList {
    members: MemberList,
    count_at: usize,
    end_at: usize,
}

impl OutgoingMessage {
    pub(super) const fn new(kind: Kind, protection: Protection, payload: Vec<u8>) -> Self {
        Self { kind, protection, payload, list: None }
    }

    /// Has `members` encoded after the single row of `state`, which must be the end of the payload so far.
    pub(super) fn add_list(&mut self, state: &PushPull, members: MemberList) {
        let end_at = self.payload.len() - wire::write(&(state.event_clock, &state.events)).len();
        let count_at = end_at - wire::write(&state.rows).len();
        self.list = Some(PendingList { members, count_at, end_at });
    }

    pub(super) fn add_trailer(&mut self, trailer: &impl serde::Serialize) {
        self.payload.extend(wire::write(trailer));
    }

    /// The estimated encoded size, in bytes.
    pub(super) fn size(&self) -> usize {
        self.payload.len() + self.list.as_ref().map_or(0, |list| list.members.len() * budget::ROW_BYTES)
    }

    pub(super) fn encode(self, seal: &mut Seal) -> Bytes {
        let size = self.size();
        let mut payload = self.payload;
        if let Some(PendingList { members, count_at, end_at }) = self.list {
            let mut whole = Vec::with_capacity(size);
            whole.extend_from_slice(&payload[..count_at]);
            whole.extend(wire::write(&(1 + members.len())));
            whole.extend_from_slice(&payload[count_at + 1..end_at]);
            whole = members.append_rows(whole);
            whole.extend_from_slice(&payload[end_at..]);
            payload = whole;
        }
        Bytes::from(match self.protection {
            Protection::Plain => seal.wrap_plain(self.kind, &payload),
            Protection::Configured => seal.wrap(self.kind, &payload),
            Protection::Encrypted => seal.wrap_encrypted(self.kind, &payload),
        })
    }
}

/// A request whose envelope was opened.
pub(super) struct IncomingRequest {
    /// The request's random number, which the response must repeat.
    pub(super) number: u64,
    /// Whether the request came in plain text although this agent has keys.
    pub(super) is_unauthenticated: bool,
    pub(super) size: usize,
    pub(super) content: RequestContent,
}

pub(super) enum RequestContent {
    Decoded(Box<Request>, RequestOrigin, JoinStep),
    /// A request with a long member list, left undecoded because the CPU budget for lists is used up.
    Deferred,
    Unreadable,
}

/// Opens and decodes a request. With `is_deferred`, only its number is decoded.
pub(super) fn decode_request(seal: &Seal, body: &[u8], is_deferred: bool) -> Result<IncomingRequest, OpenError> {
    let payload = seal.open(Kind::Request, body)?;
    let decoded = if is_deferred {
        wire::read(&payload).map(|Numbered { number, content: () }| (number, RequestContent::Deferred))
    } else {
        wire::read_with_trailers(&payload).map(|(Numbered { number, content }, origin, step)| {
            (number, RequestContent::Decoded(content, origin.unwrap_or_default(), step.unwrap_or_default()))
        })
    };
    let (number, content) = decoded.unwrap_or((0, RequestContent::Unreadable));
    let is_unauthenticated = seal.is_unauthenticated(Kind::Request, body);
    Ok(IncomingRequest { number, is_unauthenticated, size: body.len(), content })
}

/// A response with its trailers: the clusters that the sender's was restored from, and the deferral of a join.
pub(super) type IncomingResponse = (Response, Vec<Lineage>, Option<Deferral>);

pub(super) fn decode_response(seal: &Seal, number: u64, body: &[u8]) -> Result<IncomingResponse, JoinError> {
    match seal.open(Kind::Response, body) {
        Err(OpenError::Version(theirs)) => {
            return Err(JoinError::Refused(JoinRefused::Version { theirs, ours: VERSION }));
        }
        Ok(payload) => {
            if let Some((response, predecessors, deferral)) = wire::read_with_trailers::<Response, _, _>(&payload)
                && response.number == number
            {
                return Ok((response.content, predecessors.unwrap_or_default(), deferral));
            }
        }
        Err(_) => {}
    }
    // A member that cannot unseal the request can only refuse it unsealed, and without its number. Nothing else is
    // accepted unsealed.
    match Seal::open_plain(Kind::Response, body).and_then(wire::read::<Numbered<Response>>) {
        Some(Numbered { content: Response::Refused(refused), .. })
            if matches!(refused, JoinRefused::Key | JoinRefused::NoKey | JoinRefused::NeedsKey) =>
        {
            Err(JoinError::Refused(refused))
        }
        _ => Err(JoinError::Unreadable),
    }
}
