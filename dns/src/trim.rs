//! Truncates a reply to the size that its transport and its client accept, at record boundaries and by Consul's rules.

use crate::answer::AnswerLimits;
use crate::message::Transport;
use crate::settings::Settings;
use crate::wire::{self, MESSAGE_MAX, Size, Writer};
use hickory_proto::op::{Edns, Message};
use hickory_proto::rr::{Name, RData, Record, RecordType};
use std::collections::HashMap;

/// Maximum size of a datagram for a client without EDNS (RFC 1035 §4.2.1).
const UDP_PLAIN: usize = 512;
/// The largest datagram that Consul sends, whatever the client claims.
const UDP_MAX: usize = 65467;
/// Maximum number of answers to a client without EDNS, whatever is configured.
const UDP_PLAIN_ANSWERS: usize = 8;
/// Minimum size of an answer: a pointer, type, class, TTL, length, and an IPv4 address.
const ANSWER_MIN: usize = 16;
/// Minimum size of an SRV answer: the same with three numbers and a name such as `a.node.d.c.`.
const SRV_MIN: usize = 30;

/// The limits of one reply.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SizeLimits {
    pub(crate) answer_limits: AnswerLimits,
    answers_max: usize,
    size_max: usize,
    /// Whether the limit applies to the uncompressed size, which is safer for old clients.
    uncompressed: bool,
    /// Whether the client can retry over TCP to get the rest.
    can_retry_by_tcp: bool,
    /// Whether the TC bit is set whenever answers were dropped, and not only when none is left.
    always_set_tc: bool,
    compress: bool,
}

impl SizeLimits {
    /// `answer_max` is the rate limiter's bound on the size in bytes.
    pub(crate) fn new(
        transport: Transport,
        answer_max: Option<usize>,
        edns: Option<&Edns>,
        query_type: RecordType,
        settings: &Settings,
    ) -> Self {
        let udp = transport == Transport::Udp;
        let payload_max = edns.map_or(UDP_PLAIN, |edns| usize::from(edns.max_payload())).clamp(UDP_PLAIN, UDP_MAX);
        let is_plain_udp = udp && payload_max == UDP_PLAIN;
        let size_max = answer_max.unwrap_or(MESSAGE_MAX).min(if udp { payload_max } else { MESSAGE_MAX });

        let answers_max = if is_plain_udp {
            settings.udp_answer_limit.clamp(1, UDP_PLAIN_ANSWERS)
        } else {
            size_max / if query_type == RecordType::SRV { SRV_MIN } else { ANSWER_MIN }
        };

        // One more than may be sent is enough to know that something was cut off.
        let answer_limits = AnswerLimits { answers_max: answers_max + 1, edns: edns.is_some() };
        let compress = !settings.disable_compression;
        Self {
            answer_limits,
            answers_max,
            size_max,
            uncompressed: is_plain_udp,
            can_retry_by_tcp: udp,
            // Always set TC for SRV: clients treat SRV records as the complete list, but addresses as a sample.
            always_set_tc: settings.enable_truncate || query_type == RecordType::SRV,
            compress,
        }
    }

    /// Whether the client takes a message of this size.
    pub(crate) const fn accepts(&self, size: Size) -> bool {
        size.sent <= self.size_max
    }

    const fn size(&self, size: Size) -> usize {
        if self.uncompressed { size.uncompressed } else { size.sent }
    }

    /// Writes as much of `reply` as fits into `out`. Metadata is dropped before answers. The last answer is dropped
    /// only if it does not fit alone; the client then retries over TCP.
    pub(crate) fn write(&self, mut reply: Message, out: &mut Vec<u8>) {
        let total = reply.answers.len();
        if total > self.answers_max {
            truncate(&mut reply, self.answers_max);
        }

        // Each step drops more than the one before.
        let steps: [fn(&mut Message, &Self); 5] = [
            |_, _| {},
            |reply, _| reply.additionals.retain(|record| !is_metadata(record)),
            |reply, limits| {
                reply.authorities.clear();
                let count = limits.answers_that_fit(reply);
                truncate(reply, count);
            },
            |reply, _| reply.additionals.clear(),
            |reply, _| reply.answers.clear(),
        ];
        for step in steps {
            step(&mut reply, self);
            // Most clients need only some of the answers. An empty section without TC would mean that there is no such
            // record.
            let is_truncated = reply.answers.len() < total;
            reply.metadata.truncation =
                is_truncated && self.can_retry_by_tcp && (self.always_set_tc || reply.answers.is_empty());
            if self.size(wire::write(&reply, self.compress, out)) <= self.size_max {
                return;
            }
        }
    }

    /// How many answers fit, together with their additional records; at least one.
    fn answers_that_fit(&self, reply: &Message) -> usize {
        let mut bytes = Vec::new();
        let mut writer = Writer::begin(reply, self.compress, &mut bytes);
        let mut before = self.size(writer.size());
        let mut space = self.size_max.saturating_sub(before + reply.edns.as_ref().map_or(0, wire::edns_size));

        let mut size_of = |record| {
            writer.record(record);
            let after = self.size(writer.size());
            after - std::mem::replace(&mut before, after)
        };
        let mut sizes: Vec<usize> = reply.answers.iter().map(&mut size_of).collect();
        for (record, answer) in reply.additionals.iter().zip(needed_by(reply)) {
            let size = size_of(record);
            if let Some(answer) = answer {
                sizes[answer] += size;
            }
        }

        let fits = |size: &&usize| {
            let left = space.checked_sub(**size);
            space = left.unwrap_or_default();
            left.is_some()
        };
        sizes.iter().take_while(fits).count().max(1)
    }
}

fn is_metadata(record: &Record) -> bool {
    matches!(record.data, RData::TXT(_))
}

/// Keeps the first `answers` answers and their additional records.
fn truncate(reply: &mut Message, answers: usize) {
    let mut needed = needed_by(reply).into_iter();
    reply.additionals.retain(|_| needed.next().flatten().is_some_and(|answer| answer < answers));
    reply.answers.truncate(answers);
}

/// For each additional record, the first answer that points to it. Metadata is not pointed to.
fn needed_by(reply: &Message) -> Vec<Option<usize>> {
    let mut targets: HashMap<&Name, usize> = HashMap::new();
    for (at, record) in reply.answers.iter().enumerate() {
        if let Some(target) = points_to(&record.data) {
            targets.entry(target).or_insert(at);
        }
    }
    let needed = reply.additionals.iter().map(|record| {
        if is_metadata(record) {
            return None;
        }
        let answer = *targets.get(&record.name)?;
        if let Some(further) = points_to(&record.data) {
            targets.entry(further).or_insert(answer);
        }
        Some(answer)
    });
    needed.collect()
}

/// The name that a record leads to.
pub(crate) fn points_to(data: &RData) -> Option<&Name> {
    match data {
        RData::SRV(srv) => Some(&srv.target),
        RData::CNAME(cname) => Some(&cname.0),
        RData::NS(ns) => Some(&ns.0),
        _ => None,
    }
}
