//! Encodes a reply. hickory's encoder compresses only the first 120 names of a message, so half of a large service
//! would not fit. This one compresses every name whose suffix is already in the message.

use hickory_proto::op::{Edns, Header, HeaderCounts, Message};
use hickory_proto::rr::{Name, RData, Record};
use hickory_proto::serialize::binary::{BinEncodable, BinEncoder};
use std::collections::BTreeMap;

/// Maximum size of a DNS message in bytes: its length field has 16 bits, over TCP as in a datagram.
pub(crate) const MESSAGE_MAX: usize = u16::MAX as usize;
/// The highest offset that a compression pointer can hold: it has 14 bits (RFC 1035 §4.1.4).
const POINTER_MAX: usize = 0x3fff;
const POINTER: u16 = 0xc000;
/// Stands for the root name. No name can begin at offset 0, which is in the header.
const ROOT: u16 = 0;

/// The size of an encoded message, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Size {
    pub(crate) sent: usize,
    /// The size that the message would have without name compression.
    pub(crate) uncompressed: usize,
}

/// Writes `reply` into `out`.
pub(crate) fn write(reply: &Message, compress: bool, out: &mut Vec<u8>) -> Size {
    let mut writer = Writer::begin(reply, compress, out);
    let records = [&reply.answers, &reply.authorities, &reply.additionals];
    for record in records.into_iter().flatten() {
        writer.record(record);
    }
    if let Some(edns) = &reply.edns {
        let mut edns = edns.clone();
        edns.set_rcode_high(reply.metadata.response_code.high());
        writer.emit(&edns);
    }
    writer.size()
}

/// Bytes of the OPT record: the fixed fields, and a code and a length for each option.
pub(crate) fn edns_size(edns: &Edns) -> usize {
    11 + edns.options().as_ref().iter().map(|(_, option)| 4 + usize::from(option.len())).sum::<usize>()
}

/// Writes one message, record by record.
pub(crate) struct Writer<'m, 'o> {
    out: &'o mut Vec<u8>,
    compress: bool,
    /// Positions of names, by their first label and the position of the rest.
    names: BTreeMap<(u16, &'m [u8]), u16>,
    /// Bytes saved by pointers.
    saved: usize,
}

impl<'m, 'o> Writer<'m, 'o> {
    /// Writes all that comes before the records.
    pub(crate) fn begin(reply: &'m Message, compress: bool, out: &'o mut Vec<u8>) -> Self {
        out.clear();
        let count = |records: usize| u16::try_from(records).unwrap_or(u16::MAX);
        let counts = HeaderCounts {
            queries: count(reply.queries.len()),
            answers: count(reply.answers.len()),
            authorities: count(reply.authorities.len()),
            additionals: count(reply.additionals.len() + usize::from(reply.edns.is_some())),
        };
        let header = Header { metadata: reply.metadata, counts }.emit(&mut BinEncoder::new(out));
        debug_assert!(header.is_ok(), "there is room for a header");

        let mut writer = Self { out, compress, names: BTreeMap::new(), saved: 0 };
        for query in &reply.queries {
            writer.name(query.name(), true);
            writer.number(query.query_type().into());
            writer.number(query.query_class().into());
        }
        writer
    }

    pub(crate) fn size(&self) -> Size {
        Size { sent: self.out.len(), uncompressed: self.out.len() + self.saved }
    }

    fn number(&mut self, number: u16) {
        self.out.extend(number.to_be_bytes());
    }

    /// Appends a part that needs no name compression, encoded by hickory. A part that is too large for a message is
    /// left out; the caller checks the size of the whole message.
    fn emit(&mut self, part: &impl BinEncodable) {
        self.out.extend(part.to_bytes().unwrap_or_default());
    }

    pub(crate) fn record(&mut self, record: &'m Record) {
        self.name(&record.name, true);
        self.number(record.record_type().into());
        self.number(record.dns_class.into());
        self.out.extend(record.ttl.to_be_bytes());

        let begin = self.out.len();
        self.number(0);
        match &record.data {
            RData::A(address) => self.out.extend(address.0.octets()),
            RData::AAAA(address) => self.out.extend(address.0.octets()),
            RData::SRV(srv) => {
                self.number(srv.priority);
                self.number(srv.weight);
                self.number(srv.port);
                // RFC 2782 forbids compressing the SRV target.
                self.name(&srv.target, false);
            }
            RData::CNAME(name) => self.name(&name.0, true),
            RData::NS(name) => self.name(&name.0, true),
            RData::PTR(name) => self.name(&name.0, true),
            RData::MX(mx) => {
                self.number(mx.preference);
                self.name(&mx.exchange, true);
            }
            RData::SOA(soa) => {
                self.name(&soa.mname, true);
                self.name(&soa.rname, true);
                self.out.extend(soa.serial.to_be_bytes());
                for seconds in [soa.refresh, soa.retry, soa.expire] {
                    self.out.extend(seconds.to_be_bytes());
                }
                self.out.extend(soa.minimum.to_be_bytes());
            }
            RData::TXT(text) => {
                for part in text.txt_data.iter() {
                    // A character-string has 255 bytes at most.
                    self.out.push(part.len() as u8);
                    self.out.extend_from_slice(part);
                }
            }
            other => self.emit(other),
        }

        let length = u16::try_from(self.out.len() - begin - 2).unwrap_or(u16::MAX);
        self.out[begin..begin + 2].copy_from_slice(&length.to_be_bytes());
    }

    /// Writes a name, and records the offsets of its suffixes for later names to point to.
    fn name(&mut self, name: &'m Name, may_point: bool) {
        // Find the longest suffix that is already in the message.
        let mut suffix = ROOT;
        let mut suffix_labels = 0;
        let mut suffix_bytes = 0;
        if self.compress {
            for label in name.iter().rev() {
                let Some(at) = self.names.get(&(suffix, label)) else { break };
                suffix = *at;
                suffix_labels += 1;
                suffix_bytes += 1 + label.len();
            }
        }

        let new_labels = name.iter().len() - suffix_labels;
        let uses_pointer = may_point && suffix_labels > 0;
        let begin = self.out.len();
        for label in name.iter().take(if uses_pointer { new_labels } else { name.iter().len() }) {
            // A label has 63 bytes at most.
            self.out.push(label.len() as u8);
            self.out.extend(label);
        }
        if uses_pointer {
            self.number(POINTER | suffix);
            // The suffix and its final zero byte are replaced by a pointer of two bytes.
            self.saved += suffix_bytes + 1 - 2;
        } else {
            self.out.push(0);
        }

        if !self.compress {
            return;
        }
        let mut at = begin + name.iter().take(new_labels).map(|label| 1 + label.len()).sum::<usize>();
        for label in name.iter().take(new_labels).rev() {
            at -= 1 + label.len();
            let Some(offset) = u16::try_from(at).ok().filter(|offset| usize::from(*offset) <= POINTER_MAX) else {
                return;
            };
            self.names.insert((suffix, label), offset);
            suffix = offset;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use hickory_proto::op::{MessageType, OpCode, Query};
    use hickory_proto::rr::RecordType;
    use hickory_proto::rr::rdata::{A, CNAME, MX, NS, SOA, SRV, TXT};
    use proptest::prelude::*;

    fn name(text: &str) -> Name {
        Name::from_ascii(text).expect("a name")
    }

    fn record(owner: &str, data: RData) -> Record {
        Record::from_rdata(name(owner), 7, data)
    }

    /// Checks that the message decodes to the same content with and without compression, and that its plain size is
    /// right.
    fn check(message: &Message) -> Size {
        let mut short = Vec::new();
        let mut uncompressed = Vec::new();
        let size = write(message, true, &mut short);
        let whole = write(message, false, &mut uncompressed);
        assert_eq!((size.sent, size.uncompressed, whole.sent), (short.len(), uncompressed.len(), uncompressed.len()));
        for bytes in [short, uncompressed] {
            let read = Message::from_vec(&bytes).expect("decodes");
            assert_eq!((&read.queries, &read.answers), (&message.queries, &message.answers));
            assert_eq!((&read.authorities, &read.additionals), (&message.authorities, &message.additionals));
            assert_eq!(read.edns, message.edns);
        }
        size
    }

    fn message(owner: &str) -> Message {
        let mut message = Message::new(7, MessageType::Response, OpCode::Query);
        message.add_query(Query::query(name(owner), RecordType::SRV));
        message
    }

    #[test]
    fn every_kind_of_record_reads_as_it_was_written() {
        let mut reply = message("Web.service.consul.");
        reply.answers = vec![
            record("Web.service.consul.", RData::SRV(SRV::new(1, 2, 3, name("n1.node.dc1.consul.")))),
            record("web.service.consul.", RData::CNAME(CNAME(name("db.example.com.")))),
            record("db.example.com.", RData::A(A::new(10, 0, 0, 1))),
        ];
        let soa = SOA::new(name("ns.consul."), name("hostmaster.consul."), 1, 2, 3, 4, 5);
        reply.authorities = vec![record("consul.", RData::SOA(soa)), record(".", RData::NS(NS(name("."))))];
        reply.additionals = vec![record("n1.node.dc1.consul.", RData::TXT(TXT::try_from("a=b".to_owned()).unwrap()))];
        let mut edns = Edns::new();
        edns.set_max_payload(1232);
        reply.set_edns(edns);
        check(&reply);
    }

    #[test]
    fn all_names_of_a_large_message_are_compressed() {
        let mut reply = message("web.service.consul.");
        for n in 0..1000 {
            let target = format!("m{n}.node.dc1.consul.");
            reply.answers.push(record("web.service.consul.", RData::SRV(SRV::new(1, 1, 80, name(&target)))));
            reply.additionals.push(record(&target, RData::A(A::new(10, 1, 0, 1))));
        }
        let size = check(&reply);
        assert!(size.sent < 60_000 && size.uncompressed > 90_000, "{size:?}");
    }

    #[test]
    fn mail_exchangers_are_compressed() {
        let mut reply = message("example.com.");
        let exchanger = |n| record("example.com.", RData::MX(MX::new(n, name(&format!("mx{n}.mail.example.com.")))));
        reply.answers = (0..16).map(exchanger).collect();
        assert!(check(&reply).sent <= 512);
    }

    proptest! {
        #[test]
        fn names_that_share_ends_are_told_apart(names in prop::collection::vec(prop::collection::vec("[abA]{1,2}", 0..5), 0..40)) {
            let mut reply = message("a.b.");
            let names = names.into_iter().map(|labels| format!("{}.", labels.join(".")));
            reply.answers = names.map(|owner| record(&owner, RData::CNAME(CNAME(name(&owner))))).collect();
            check(&reply);
        }
    }
}
