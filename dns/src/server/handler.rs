//! The [`RequestHandler`] that answers every query over TCP and TLS.

use super::outbox::Outbox;
use super::{CurrentSettings, Shared, rng};
use crate::message::{self, Client, Outcome, Rejection, Transport};
use crate::source::Source;
use async_trait::async_trait;
use hickory_proto::op::{Header, HeaderCounts, Message, Metadata, Query, ResponseCode};
use hickory_proto::serialize::binary::{BinDecodable as _, BinDecoder};
use std::any::Any;
use std::net::SocketAddr;
use std::sync::Arc;
use trust_dns_server::net::NetError;
use trust_dns_server::net::runtime::{Time, TokioTime};
use trust_dns_server::net::xfer::Protocol;
use trust_dns_server::server::{Request, RequestHandler, ResponseHandler, ResponseInfo};
use trust_dns_server::zone_handler::{MessageResponseBuilder, Queries};

/// A hickory-server [`RequestHandler`] that answers from the catalog.
///
/// It also works under hickory's own [`Server`](trust_dns_server::Server). That one has no limit on connections or on
/// the rate of a client, and its encoder compresses only the first 120 names, so it truncates large responses earlier.
pub(crate) struct Handler<S, F>(pub(super) Arc<Shared<S, F>>);

#[async_trait]
impl<S: Source, F: CurrentSettings> RequestHandler for Handler<S, F> {
    async fn handle_request<R: ResponseHandler, T: Time>(&self, request: &Request, responder: R) -> ResponseInfo {
        let query = message::decode_checked(request.as_slice(), || Some(request.request_info().ok()?.query.original()));
        let sent = match query {
            Ok(query) => {
                let response = self.answer(request, query).await;
                logged(send(request, &response, responder).await)
            }
            Err(rejection) => self.reject(rejection, request.src(), responder).await,
        };
        sent.unwrap_or_else(|| {
            let mut metadata = Metadata::response_from_request(&request.metadata);
            metadata.response_code = ResponseCode::ServFail;
            Header { metadata, counts: HeaderCounts::default() }.into()
        })
    }
}

impl<S: Source, F: CurrentSettings> Handler<S, F> {
    /// Decodes and handles one message of a connection.
    pub(super) async fn handle_message(&self, message: &[u8], client: SocketAddr, outbox: Outbox) {
        match message::decode_checked(message, || Request::from_bytes(message.to_vec(), client, Protocol::Tcp).ok()) {
            Ok(request) => {
                self.handle_request::<_, TokioTime>(&request, outbox).await;
            }
            Err(rejection) => {
                self.reject(rejection, client, outbox).await;
            }
        }
    }

    /// Returns the encoded response, trimmed to the size that the client accepts.
    async fn answer(&self, request: &Request, query: &Query) -> Vec<u8> {
        let shared = &self.0;
        let address = request.src().ip();
        let start = shared.source.moment();
        let settings = (shared.settings)();
        shared.source.asked_by(address);

        let transport = if request.protocol() == Protocol::Udp { Transport::Udp } else { Transport::Tcp };
        let client = Client { address: Some(address), ..transport.into() };
        let read = message::read_decoded(request.metadata, query.clone(), request.edns.as_ref(), client, &settings);

        let mut rng = rng();
        let mut response = Vec::new();
        let random = &mut |bound| rng.below(bound);
        shared.slots.expire(&settings, shared.source.now_unix());
        let (outcome, _) =
            message::respond_with_basis(read, Some(&shared.slots), &settings, &*shared.source, random, &mut response);
        if let Outcome::Waits(question, needs) = outcome {
            match shared.try_permit(&question, &needs) {
                // Boxed, so that the future that is allocated for every request stays small.
                Some(permit) => {
                    Box::pin(shared.wait_and_respond(question, needs, permit, &settings, &mut response)).await
                }
                None => question.give_up(needs, &settings, &mut response),
            }
        }

        shared.source.answered(1, start);
        response
    }

    /// Responds with a header only; `None` if nothing was sent.
    async fn reject(
        &self,
        rejection: Rejection,
        client: SocketAddr,
        mut responder: impl ResponseHandler,
    ) -> Option<ResponseInfo> {
        let source = &self.0.source;
        let start = source.moment();
        source.asked_by(client.ip());
        let metadata = rejection.response(&(self.0.settings)())?.metadata;
        // Decode an empty `Queries`, since the type has no other public constructor.
        let no_queries = Queries::read(&mut BinDecoder::new(&[]), 0).ok()?;
        let response = MessageResponseBuilder::new(&no_queries, None).build_no_records(metadata);
        source.answered(1, start);
        logged(responder.send_response(response).await)
    }
}

/// Sends an encoded response. [`ResponseHandler`] accepts only records, for an encoder that cannot fit 1,000 instances
/// into a message (see [`crate::wire`]), so an [`Outbox`] gets the bytes instead.
async fn send(
    request: &Request,
    encoded: &[u8],
    mut responder: impl ResponseHandler,
) -> Result<ResponseInfo, NetError> {
    if let Some(outbox) = (&responder as &dyn Any).downcast_ref::<Outbox>() {
        outbox.push(encoded);
        return Ok(Header::from_bytes(encoded)?.into());
    }
    let Ok(Message { metadata, answers, authorities, additionals, edns, .. }) = Message::from_vec(encoded) else {
        // Decoding can fail, because a recursor's records are relayed without validation.
        let builder = MessageResponseBuilder::from_message_request(request);
        return responder.send_response(builder.error_msg(&request.metadata, ResponseCode::ServFail)).await;
    };
    let builder = MessageResponseBuilder::new(&request.queries, edns.as_ref());
    responder.send_response(builder.build(metadata, &answers, &authorities, [], &additionals)).await
}

/// Logs a failure to send.
fn logged(sent: Result<ResponseInfo, NetError>) -> Option<ResponseInfo> {
    sent.inspect_err(|error| tracing::debug!(%error, "a DNS response could not be sent")).ok()
}
