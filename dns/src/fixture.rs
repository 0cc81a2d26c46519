//! What the tests of this crate share with the fuzz targets of the agent.

use crate::source::{Source, Unavailable};
use hickory_proto::op::{Edns, Message, MessageType, OpCode, Query};
use hickory_proto::rr::{Name, RecordType};
use lictor_catalog::Store;
use lictor_catalog::store::Scope;

/// A `Source` that serves the whole catalog from one store. Its clock stays at Unix time 1000.
pub struct Whole(pub Store);

impl Source for Whole {
    type Held = Box<Store>;

    fn load(&self, _: &Scope) -> Result<Option<Box<Store>>, Unavailable> {
        Ok(Some(Box::new(self.0.clone())))
    }

    async fn fetch(&self, _: Scope) -> Result<Box<Store>, Unavailable> {
        Err(Unavailable)
    }

    fn now_unix(&self) -> u32 {
        1000
    }
}

/// Builds a query. `size` is the EDNS payload size; `None` omits EDNS. Returns `None` if the name is invalid.
pub fn query(name: &str, kind: RecordType, size: Option<u16>) -> Option<Message> {
    let mut message = Message::new(7, MessageType::Query, OpCode::Query);
    message.metadata.recursion_desired = true;
    message.add_query(Query::query(Name::from_ascii(name).ok()?, kind));
    if let Some(size) = size {
        let mut edns = Edns::new();
        edns.set_max_payload(size);
        message.set_edns(edns);
    }
    Some(message)
}
