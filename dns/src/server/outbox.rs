//! The [`ResponseHandler`] of a connection. It collects responses, so that those to pipelined queries share one write.

use crate::lock;
use async_trait::async_trait;
use hickory_proto::rr::Record;
use hickory_proto::serialize::binary::BinEncoder;
use std::sync::{Arc, Mutex, MutexGuard};
use trust_dns_server::net::NetError;
use trust_dns_server::server::{ResponseHandler, ResponseInfo};
use trust_dns_server::zone_handler::MessageResponse;

/// Size in bytes at which responses are sent, even if further queries have arrived.
const FLUSH_SIZE: usize = 64 << 10;

/// Unsent responses, each prefixed with its length. Clones share one buffer.
#[derive(Clone, Default)]
pub(super) struct Outbox(Arc<Mutex<Vec<u8>>>);

impl Outbox {
    pub(super) fn push(&self, response: &[u8]) {
        let mut buffer = self.buffer();
        buffer.reserve(size_of::<u16>() + response.len());
        buffer.extend(u16::try_from(response.len()).unwrap_or(u16::MAX).to_be_bytes());
        buffer.extend_from_slice(response);
    }

    pub(super) fn is_full(&self) -> bool {
        self.buffer().len() >= FLUSH_SIZE
    }

    pub(super) fn take(&self) -> Vec<u8> {
        std::mem::take(&mut self.buffer())
    }

    fn buffer(&self) -> MutexGuard<'_, Vec<u8>> {
        lock(&self.0)
    }
}

#[async_trait]
impl ResponseHandler for Outbox {
    async fn send_response<'a>(
        &mut self,
        response: MessageResponse<
            '_,
            'a,
            impl Iterator<Item = &'a Record> + Send + 'a,
            impl Iterator<Item = &'a Record> + Send + 'a,
            impl Iterator<Item = &'a Record> + Send + 'a,
            impl Iterator<Item = &'a Record> + Send + 'a,
        >,
    ) -> Result<ResponseInfo, NetError> {
        let mut encoded = Vec::new();
        let info = response.destructive_emit(&mut BinEncoder::new(&mut encoded))?;
        self.push(&encoded);
        Ok(info)
    }
}
