//! A member's identity in foca, and the encoding of foca's headers and members. Owns no state.

use bytes::{Buf, BufMut};
use foca::{Header, Message, State};
use serde::{Deserialize, Serialize};
use std::net::SocketAddr;
use uuid::Uuid;

/// One start of one agent. The UUID identifies the member; the counter says which of its starts is the latest, so an
/// agent that restarted or moved is still the same member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Identity {
    pub id: Uuid,
    /// The start counter: `max(stored + 1, wall clock in ms)`, plus one for each rejoin after being declared dead.
    pub counter: u64,
    /// The agent's gossip address, for UDP and TCP.
    pub address: SocketAddr,
}

impl foca::Identity for Identity {
    type Addr = Uuid;

    fn renew(&self) -> Option<Self> {
        Some(Self { counter: self.counter.checked_add(1)?, ..*self })
    }

    fn addr(&self) -> Uuid {
        #[cfg(test)]
        LOOKUPS.with(|looks| looks.set(looks.get() + 1));
        self.id
    }

    /// Whether this identity supersedes `other`: the higher counter wins. Equal counters mean a copied data directory;
    /// the address then decides, so that all members keep the same one until the clone is detected.
    fn win_addr_conflict(&self, other: &Self) -> bool {
        (self.counter, self.address) > (other.counter, other.address)
    }
}

#[cfg(test)]
thread_local! {
    /// How often foca has looked at a member, to count the cost of its searches.
    pub(super) static LOOKUPS: std::cell::Cell<u64> = const { std::cell::Cell::new(0) };
}

/// Why foca's part of a packet could not be written or read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CodecError {
    #[error("gossip packet: no room left for this record")]
    NoRoom,
    #[error("gossip packet: unreadable record")]
    Unreadable,
}

/// Encodes foca's records with postcard, through types of our own, so that a change in foca cannot change the wire.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Codec;

#[derive(Serialize, Deserialize)]
struct WireHeader {
    src: Identity,
    src_incarnation: u16,
    dst: Identity,
    message: WireMessage,
}

#[derive(Serialize, Deserialize)]
enum WireMessage {
    Ping(u8),
    Ack(u8),
    PingReq(Identity, u8),
    IndirectPing(Identity, u8),
    IndirectAck(Identity, u8),
    ForwardedAck(Identity, u8),
    Announce,
    Feed,
    Gossip,
    Broadcast,
    TurnUndead,
}

#[derive(Serialize, Deserialize)]
struct WireMember(Identity, u16, WireState);

/// A member's SWIM state on the wire.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum WireState {
    Alive,
    Suspect,
    Down,
}

impl From<State> for WireState {
    fn from(state: State) -> Self {
        match state {
            State::Alive => Self::Alive,
            State::Suspect => Self::Suspect,
            State::Down => Self::Down,
        }
    }
}

impl From<WireState> for State {
    fn from(state: WireState) -> Self {
        match state {
            WireState::Alive => Self::Alive,
            WireState::Suspect => Self::Suspect,
            WireState::Down => Self::Down,
        }
    }
}

impl From<&Message<Identity>> for WireMessage {
    fn from(message: &Message<Identity>) -> Self {
        match *message {
            Message::Ping(n) => Self::Ping(n),
            Message::Ack(n) => Self::Ack(n),
            Message::PingReq { target, probe_number } => Self::PingReq(target, probe_number),
            Message::IndirectPing { origin, probe_number } => Self::IndirectPing(origin, probe_number),
            Message::IndirectAck { target, probe_number } => Self::IndirectAck(target, probe_number),
            Message::ForwardedAck { origin, probe_number } => Self::ForwardedAck(origin, probe_number),
            Message::Announce => Self::Announce,
            Message::Feed => Self::Feed,
            Message::Gossip => Self::Gossip,
            Message::Broadcast => Self::Broadcast,
            Message::TurnUndead => Self::TurnUndead,
        }
    }
}

impl From<WireMessage> for Message<Identity> {
    fn from(message: WireMessage) -> Self {
        match message {
            WireMessage::Ping(n) => Self::Ping(n),
            WireMessage::Ack(n) => Self::Ack(n),
            WireMessage::PingReq(target, probe_number) => Self::PingReq { target, probe_number },
            WireMessage::IndirectPing(origin, probe_number) => Self::IndirectPing { origin, probe_number },
            WireMessage::IndirectAck(target, probe_number) => Self::IndirectAck { target, probe_number },
            WireMessage::ForwardedAck(origin, probe_number) => Self::ForwardedAck { origin, probe_number },
            WireMessage::Announce => Self::Announce,
            WireMessage::Feed => Self::Feed,
            WireMessage::Gossip => Self::Gossip,
            WireMessage::Broadcast => Self::Broadcast,
            WireMessage::TurnUndead => Self::TurnUndead,
        }
    }
}

fn encode_into(record: &impl Serialize, mut buf: impl BufMut) -> Result<(), CodecError> {
    let bytes = postcard::to_vec(record).map_err(|_error| CodecError::NoRoom)?;
    if bytes.len() > buf.remaining_mut() {
        return Err(CodecError::NoRoom);
    }
    buf.put_slice(&bytes);
    Ok(())
}

fn decode_from<T: for<'a> Deserialize<'a>>(mut buf: impl Buf) -> Result<T, CodecError> {
    let chunk = buf.chunk();
    let before = chunk.len();
    let (record, rest) = postcard::take_from_bytes(chunk).map_err(|_error| CodecError::Unreadable)?;
    let used = before - rest.len();
    buf.advance(used);
    Ok(record)
}

impl foca::Codec<Identity> for Codec {
    type Error = CodecError;

    fn encode_header(&mut self, header: &Header<Identity>, buf: impl BufMut) -> Result<(), CodecError> {
        let Header { src, src_incarnation, dst, message } = header;
        let message = WireMessage::from(message);
        encode_into(&WireHeader { src: *src, src_incarnation: *src_incarnation, dst: *dst, message }, buf)
    }

    fn decode_header(&mut self, buf: impl Buf) -> Result<Header<Identity>, CodecError> {
        let WireHeader { src, src_incarnation, dst, message } = decode_from(buf)?;
        Ok(Header { src, src_incarnation, dst, message: message.into() })
    }

    fn encode_member(&mut self, member: &foca::Member<Identity>, buf: impl BufMut) -> Result<(), CodecError> {
        encode_into(&WireMember(*member.id(), member.incarnation(), member.state().into()), buf)
    }

    fn decode_member(&mut self, buf: impl Buf) -> Result<foca::Member<Identity>, CodecError> {
        let WireMember(identity, incarnation, state) = decode_from(buf)?;
        Ok(foca::Member::new(identity, incarnation, state.into()))
    }
}

/// A member's state as it is encoded in foca's part of a packet.
pub(super) fn encode_update(member: &foca::Member<Identity>) -> Vec<u8> {
    let mut bytes = Vec::new();
    let written = foca::Codec::encode_member(&mut Codec, member, &mut bytes);
    written.map_or_else(|_no_room| Vec::new(), |()| bytes)
}

/// foca's part of a packet, decoded.
pub struct SwimMessage {
    pub header: Header<Identity>,
    pub updates: Vec<foca::Member<Identity>>,
}

impl SwimMessage {
    /// # Errors
    /// [`CodecError::Unreadable`] for anything that is not exactly one header and its updates.
    pub fn read(mut bytes: &[u8]) -> Result<Self, CodecError> {
        use foca::Codec as _;
        let header = Codec.decode_header(&mut bytes)?;
        let mut updates = Vec::new();
        if bytes.len() >= 2 && header.message != Message::Broadcast {
            for _ in 0..bytes.get_u16() {
                updates.push(Codec.decode_member(&mut bytes)?);
            }
        }
        if bytes.is_empty() { Ok(Self { header, updates }) } else { Err(CodecError::Unreadable) }
    }

    pub fn write(&self) -> Result<Vec<u8>, CodecError> {
        use foca::Codec as _;
        let mut bytes = Vec::new();
        Codec.encode_header(&self.header, &mut bytes)?;
        if !self.updates.is_empty() {
            bytes.put_u16(u16::try_from(self.updates.len()).map_err(|_error| CodecError::NoRoom)?);
            for update in &self.updates {
                Codec.encode_member(update, &mut bytes)?;
            }
        }
        Ok(bytes)
    }
}
