//! One query to one recursor. Responses are decoded here, since hickory's client drops some that are valid.

use crate::message::Transport;
use crate::wire::MESSAGE_MAX;
use futures_util::StreamExt as _;
use hickory_proto::op::{Message, MessageType, OpCode, SerialMessage};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;
use tokio::net::UdpSocket;
use tokio::time::timeout;
use trust_dns_server::net::runtime::TokioRuntimeProvider;
use trust_dns_server::net::tcp::TcpClientStream;
use trust_dns_server::net::xfer::DnsStreamHandle as _;

/// The opcode's bits in the third byte of a message.
const OPCODE_MASK: u8 = 0b0111_1000;
/// The TC (truncated) bit in the third byte of a message.
const TRUNCATED: u8 = 0b0000_0010;

/// The response, if one arrives in time. The id of the request must be random.
pub(super) async fn query(
    server: SocketAddr,
    request: &Message,
    transport: Transport,
    limit: Duration,
) -> Option<Message> {
    match transport {
        Transport::Udp => timeout(limit, udp(server, request)).await.ok()?,
        Transport::Tcp => timeout(limit, tcp(server, request, limit)).await.ok()?,
    }
}

async fn udp(server: SocketAddr, request: &Message) -> Option<Message> {
    let any: IpAddr = if server.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    // A new port for each query, open only to this server, makes responses hard to forge (RFC 5452).
    let socket = UdpSocket::bind((any, 0)).await.ok()?;
    socket.connect(server).await.ok()?;
    socket.send(&request.to_vec().ok()?).await.ok()?;
    let mut buffer = Vec::with_capacity(MESSAGE_MAX);
    loop {
        buffer.clear();
        socket.recv_buf(&mut buffer).await.ok()?;
        if buffer.starts_with(&request.metadata.id.to_be_bytes()) {
            return decode(&mut buffer, request);
        }
    }
}

async fn tcp(server: SocketAddr, request: &Message, limit: Duration) -> Option<Message> {
    let (connect, mut sender) = TcpClientStream::new(server, None, Some(limit), TokioRuntimeProvider::default());
    let mut stream = connect.await.ok()?;
    sender.send(SerialMessage::new(request.to_vec().ok()?, server)).ok()?;
    let (mut bytes, _) = stream.next().await?.ok()?.into_parts();
    decode(&mut bytes, request)
}

/// Decodes the response to this request.
fn decode(bytes: &mut [u8], request: &Message) -> Option<Message> {
    // A record may have no data (RFC 3597), but hickory accepts that only in an UPDATE, which has the same layout.
    let flags = bytes.get_mut(2).filter(|flags| **flags & OPCODE_MASK == 0)?;
    *flags |= u8::from(OpCode::Update) << OPCODE_MASK.trailing_zeros();
    let is_truncated = *flags & TRUNCATED != 0;

    let mut response = match parse(bytes) {
        // A truncated response may end inside a record (RFC 2181 §9). Only its TC bit matters, so drop the records.
        None if is_truncated => {
            bytes.get_mut(6..12)?.fill(0);
            parse(bytes)?
        }
        parsed => parsed?,
    };
    response.metadata.op_code = OpCode::Query;

    let matches = response.metadata.message_type == MessageType::Response
        && response.metadata.id == request.metadata.id
        && response.queries.iter().all(|query| request.queries.contains(query));
    matches.then_some(response)
}

fn parse(bytes: &[u8]) -> Option<Message> {
    // hickory reserves memory by the four counts in the header. No entry is shorter than five bytes.
    let counts = bytes.get(4..12)?.as_chunks().0.iter().map(|count| usize::from(u16::from_be_bytes(*count)));
    if counts.sum::<usize>() * 5 > bytes.len() {
        return None;
    }
    Message::from_vec(bytes).ok()
}

/// A recursor's response, decoded and encoded again for a client.
pub fn relayed(response: &[u8], request: &Message) -> Option<Vec<u8>> {
    let mut encoded = Vec::new();
    crate::wire::write(&decode(&mut response.to_vec(), request)?, true, &mut encoded);
    Some(encoded)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::fixture::{question, reply};
    use hickory_proto::op::ResponseCode;
    use hickory_proto::rr::{RData, RecordType};

    #[test]
    fn a_record_without_data_passes_unchanged() {
        let request = question("example.com. ANY");
        let empty = RData::Update0(RecordType::Unknown(65280));
        let received = reply(&request, ResponseCode::NoError, vec![(60, empty)]).to_vec().unwrap();
        let mut sent = Vec::new();
        crate::wire::write(&decode(&mut received.clone(), &request).unwrap(), true, &mut sent);
        assert_eq!(sent, received);
    }

    #[test]
    fn a_response_may_end_inside_a_record_only_if_it_is_truncated() {
        let request = question("example.com. A");
        let address = RData::A(Ipv4Addr::LOCALHOST.into());
        let mut bytes = reply(&request, ResponseCode::NoError, vec![(60, address); 60]).to_vec().unwrap();
        bytes.truncate(512);
        assert!(decode(&mut bytes.clone(), &request).is_none());
        bytes[2] |= TRUNCATED;
        let response = decode(&mut bytes, &request).unwrap();
        assert!(response.metadata.truncation && response.answers.is_empty());
    }

    #[test]
    fn only_the_response_to_the_request_is_accepted() {
        let request = question("example.com. A");
        let accepts = |change: fn(&mut Message)| {
            let mut response = reply(&request, ResponseCode::NoError, Vec::new());
            change(&mut response);
            decode(&mut response.to_vec().unwrap(), &request).is_some()
        };
        assert!(accepts(|_| {}));
        assert!(!accepts(|response| response.metadata.id ^= 1));
        assert!(!accepts(|response| response.metadata.op_code = OpCode::Update));
        assert!(!accepts(|response| response.metadata.message_type = MessageType::Query));
        assert!(!accepts(|response| response.queries = question("example.org. A").queries));
    }
}
