//! Gossip in which incarnations never rise: each is replaced by zero on the way, and refutations are lost. In the
//! simulator packets and bodies are not encrypted, and have an envelope of a fixed length.

use bytes::Bytes;
use foca::{Member, Message};
use lictor_gossip::identity::SwimMessage;
use lictor_gossip::seal::HEADER;
use lictor_gossip::wire::{self, Numbered, PushPull, Request, Response};

/// A gossip packet with all incarnations set to zero; `None` for a refutation, which is dropped.
pub(super) fn packet(bytes: Bytes) -> Option<Bytes> {
    match rewrite(&bytes) {
        Some(Rewritten::Lost) => None,
        Some(Rewritten::Written(written)) => Some(written),
        None => Some(bytes),
    }
}

enum Rewritten {
    Lost,
    Written(Bytes),
}

fn rewrite(bytes: &[u8]) -> Option<Rewritten> {
    let (envelope, payload) = bytes.split_at_checked(HEADER)?;
    let (length, rest) = payload.split_first_chunk::<2>()?;
    let (swim, items) = rest.split_at_checked(usize::from(u16::from_be_bytes(*length)))?;
    let mut swim = SwimMessage::read(swim).ok()?;
    // If a member's refutations were delivered but ignored, each would cause a new suspicion, and so ever more
    // messages.
    if swim.header.src_incarnation > 0 && swim.header.message == Message::Gossip {
        return Some(Rewritten::Lost);
    }
    swim.header.src_incarnation = 0;
    for member in &mut swim.updates {
        *member = Member::new(*member.id(), 0, member.state());
    }
    let swim = swim.write().ok()?;
    let length = u16::try_from(swim.len()).ok()?.to_be_bytes();
    Some(Rewritten::Written([envelope, &length, &swim, items].concat().into()))
}

/// A gossip request or response over TCP, with all incarnations set to zero. `None` if it cannot be decoded.
pub(super) fn body(bytes: &[u8]) -> Option<Bytes> {
    let (envelope, payload) = bytes.split_at_checked(HEADER)?;
    // The second byte of the envelope distinguishes a request from a response.
    let payload = if envelope[1] == 1 {
        let mut numbered = wire::read::<Numbered<Request>>(payload)?;
        match &mut numbered.content {
            Request::Join { state, .. } | Request::PushPull { state, .. } | Request::PushPullByName { state, .. } => {
                reset_incarnations(state)
            }
            Request::Ping { .. } | Request::Keys { .. } | Request::Link(_) => {}
        }
        wire::write(&numbered)
    } else {
        let mut numbered = wire::read::<Numbered<Response>>(payload)?;
        match &mut numbered.content {
            Response::State(state) => reset_incarnations(state),
            Response::Pong { incarnation, .. } => *incarnation = 0,
            Response::Wait | Response::Refused(_) | Response::Keys(_) => {}
        }
        wire::write(&numbered)
    };
    Some([envelope, &payload].concat().into())
}

fn reset_incarnations(state: &mut PushPull) {
    for row in &mut state.rows {
        row.incarnation = 0;
    }
}
