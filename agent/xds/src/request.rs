//! Decodes the requests of a stream from gRPC's framing.

use crate::proto::discovery::DeltaDiscoveryRequest;
use crate::resources::enforces_intentions;
use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use prost::Message;

/// Length of a gRPC message's header, in bytes: a compression flag and the message's length.
const PREFIX: usize = 5;
/// Maximum size of a request, in bytes. The largest one names each resource of a type, with its version.
const REQUEST_MAX: usize = 1 << 20;

/// Why a stream is ended.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RequestError {
    #[error("compressed messages are not supported; turn gRPC compression off")]
    Compressed,
    #[error("a request of {0} bytes is larger than the limit of {REQUEST_MAX}")]
    TooLarge(usize),
    #[error("the request is no discovery request of this method: {0}")]
    Undecodable(String),
    #[error("type URL is required for ADS")]
    NoType,
    #[error("the stream subscribes to more than {0} resources of one type")]
    TooManyNames(usize),
    #[error("a resource name is longer than {0} bytes; use the name of a service")]
    LongName(usize),
    #[error("node.metadata.token is not a string; set it to the token's secret")]
    TokenType,
}

/// A request of a proxy.
#[derive(Clone, Debug, PartialEq)]
pub struct Request(pub(crate) DeltaDiscoveryRequest);

impl Request {
    /// Strips an unauthorized proxy's request to the fields that `Session::close_to_clients` needs.
    #[must_use]
    pub fn restricted(self) -> Self {
        const LISTENERS_MAX: usize = 16;
        let DeltaDiscoveryRequest { type_url, response_nonce, initial_resource_versions: versions, .. } = self.0;
        let listeners = versions.into_iter().filter(|(name, version)| enforces_intentions(name, version));
        let initial_resource_versions = listeners.take(LISTENERS_MAX).collect();
        Self(DeltaDiscoveryRequest { type_url, response_nonce, initial_resource_versions, ..Default::default() })
    }

    /// Whether the proxy has a configuration from an earlier stream.
    pub fn is_reconnection(&self) -> bool {
        !self.0.initial_resource_versions.is_empty()
    }

    /// The service ID of the proxy. Only the first request of a stream must have it.
    pub fn proxy_id(&self) -> Option<&str> {
        self.0.node.as_ref().map(|node| node.id.as_str()).filter(|id| !id.is_empty())
    }
}

/// Splits the bytes of a stream into requests.
#[derive(Debug, Default)]
pub struct Decoder(BytesMut);

impl Decoder {
    /// Appends bytes of the stream. Call [`Self::request`] until it returns `None` before pushing more.
    pub fn push(&mut self, bytes: &[u8]) {
        self.0.extend_from_slice(bytes);
    }

    /// The next request, once it is complete.
    pub fn request(&mut self) -> Result<Option<Request>, RequestError> {
        match self.message::<DeltaDiscoveryRequest>()? {
            Some(request) if request.type_url.is_empty() => Err(RequestError::NoType),
            request => Ok(request.map(Request)),
        }
    }

    pub(crate) fn message<M: Message + Default>(&mut self) -> Result<Option<M>, RequestError> {
        let Some(&[compressed, length @ ..]) = self.0.first_chunk::<PREFIX>() else { return Ok(None) };
        let length = u32::from_be_bytes(length) as usize;
        if compressed != 0 {
            return Err(RequestError::Compressed);
        } else if length > REQUEST_MAX {
            return Err(RequestError::TooLarge(length));
        } else if self.0.len() < PREFIX + length {
            return Ok(None);
        }
        let decoded = M::decode(&self.0[PREFIX..PREFIX + length]);
        self.0.advance(PREFIX + length);
        if self.0.is_empty() {
            // Free the buffer: Envoy's first request is far larger than the later ones.
            self.0 = BytesMut::new();
        }
        decoded.map(Some).map_err(|error| RequestError::Undecodable(error.to_string()))
    }
}

/// A message in gRPC's framing.
pub fn frame(message: &impl Message) -> Bytes {
    let length = message.encoded_len();
    let mut framed = Vec::with_capacity(PREFIX + length);
    framed.put_u8(0);
    framed.put_u32(u32::try_from(length).unwrap_or(u32::MAX));
    message.encode(&mut framed).expect("a vector grows");
    framed.into()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn decode(bytes: &[u8]) -> Result<Option<Request>, RequestError> {
        let mut decoder = Decoder::default();
        decoder.push(bytes);
        decoder.request()
    }

    #[test]
    fn requests_are_found_wherever_the_stream_is_cut() {
        let request = DeltaDiscoveryRequest { type_url: "t".to_owned(), ..Default::default() };
        let bytes = [frame(&request), frame(&request)].concat();
        for size in 1..=bytes.len() {
            let mut decoder = Decoder::default();
            let mut requests = Vec::new();
            for chunk in bytes.chunks(size) {
                decoder.push(chunk);
                requests.extend(std::iter::from_fn(|| decoder.request().unwrap()));
            }
            assert_eq!(requests, vec![Request(request.clone()); 2]);
        }
    }

    #[test]
    fn bad_frames_are_refused() {
        assert_eq!(decode(&[0, 0, 0, 0, 0]), Err(RequestError::NoType));
        assert_eq!(decode(&[1, 0, 0, 0, 0]), Err(RequestError::Compressed));
        assert_eq!(decode(&[0, 1, 0, 0, 0]), Err(RequestError::TooLarge(1 << 24)));
        assert!(matches!(decode(&[0, 0, 0, 0, 1, 0xff]), Err(RequestError::Undecodable(_))));
    }
}
