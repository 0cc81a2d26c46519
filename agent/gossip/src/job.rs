//! Hands the encoding and decoding of long lists to the host, whose thread may also run consensus.

use super::core::Gossip;
use super::message::{self, IncomingRequest, IncomingResponse, OutgoingMessage};
use super::output::{JoinError, Output};
use super::seal::{OpenError, Seal};
use bytes::Bytes;
use lictor_base::time::Instant;
use std::fmt;
use std::net::SocketAddr;

/// Minimum size in bytes of a message that is handled on another thread. For less, the handover costs more.
const OFFLOADED_MIN: usize = 256 << 10;

/// Work that the host does on another thread. It passes the result to [`Gossip::finish_job`].
pub struct ListJob {
    work: Work,
    seal: Seal,
    started: Instant,
}

pub(super) enum Work {
    EncodeRequest { to: SocketAddr, dial: u64, message: OutgoingMessage },
    EncodeResponse { ticket: u64, message: OutgoingMessage },
    DecodeRequest { ticket: u64, body: Bytes, is_deferred: bool },
    DecodeResponse { dial: u64, number: u64, body: Bytes },
}

/// The result of a [`ListJob`].
pub struct FinishedJob {
    result: WorkResult,
    started: Instant,
}

enum WorkResult {
    EncodedRequest { to: SocketAddr, dial: u64, body: Bytes },
    EncodedResponse { ticket: u64, body: Bytes },
    DecodedRequest { ticket: u64, request: Result<IncomingRequest, OpenError> },
    DecodedResponse { dial: u64, response: Result<IncomingResponse, JoinError> },
}

impl ListJob {
    pub fn run(mut self) -> FinishedJob {
        FinishedJob { result: self.work.run(&mut self.seal), started: self.started }
    }
}

impl Work {
    fn size(&self) -> usize {
        match self {
            Self::EncodeRequest { message, .. } | Self::EncodeResponse { message, .. } => message.size(),
            Self::DecodeRequest { body, .. } | Self::DecodeResponse { body, .. } => body.len(),
        }
    }

    fn run(self, seal: &mut Seal) -> WorkResult {
        match self {
            Self::EncodeRequest { to, dial, message } => {
                WorkResult::EncodedRequest { to, dial, body: message.encode(seal) }
            }
            Self::EncodeResponse { ticket, message } => {
                WorkResult::EncodedResponse { ticket, body: message.encode(seal) }
            }
            Self::DecodeRequest { ticket, body, is_deferred } => {
                WorkResult::DecodedRequest { ticket, request: message::decode_request(seal, &body, is_deferred) }
            }
            Self::DecodeResponse { dial, number, body } => {
                WorkResult::DecodedResponse { dial, response: message::decode_response(seal, number, &body) }
            }
        }
    }
}

// `Debug` omits the content of both types, which is large and may include keys.
impl fmt::Debug for ListJob {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("ListJob").finish_non_exhaustive()
    }
}

impl fmt::Debug for FinishedJob {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("FinishedJob").finish_non_exhaustive()
    }
}

impl Gossip {
    /// From now on, the host encodes and decodes long member lists: see [`Self::take_jobs`].
    pub fn offload_lists(&mut self) {
        self.jobs.get_or_insert_default();
    }

    /// The jobs since the last call.
    pub fn take_jobs(&mut self) -> Vec<ListJob> {
        self.jobs.as_mut().map(std::mem::take).unwrap_or_default()
    }

    /// As [`Self::request`], but the response comes from [`Self::take_responses`], perhaps only after a job has run.
    pub fn accept(&mut self, now: Instant, ticket: u64, body: Bytes) {
        if body.len() > self.config.body_size_max {
            return self.apply_result(now, WorkResult::DecodedRequest { ticket, request: Err(OpenError::Truncated) });
        }
        let is_deferred = self.defers_request(now, &body);
        self.start_work(now, Work::DecodeRequest { ticket, body, is_deferred });
    }

    /// The responses since the last call, with the tickets of their requests.
    pub fn take_responses(&mut self) -> Vec<(u64, Bytes)> {
        std::mem::take(&mut self.responses)
    }

    pub fn finish_job(&mut self, now: Instant, job: FinishedJob) {
        self.budget.end_job();
        self.apply_result(now, job.result);
        // Charge the time only now, or a request would be deferred because of its own decoding.
        self.budget.measure(job.started, now);
    }

    pub(super) fn start_work(&mut self, now: Instant, work: Work) {
        match &mut self.jobs {
            Some(jobs) if work.size() >= OFFLOADED_MIN => {
                jobs.push(ListJob { work, seal: self.seal.split(), started: now });
                self.budget.begin_job();
            }
            _ => {
                let result = work.run(&mut self.seal);
                self.apply_result(now, result);
            }
        }
    }

    fn apply_result(&mut self, now: Instant, result: WorkResult) {
        match result {
            // The dial may have timed out meanwhile.
            WorkResult::EncodedRequest { dial, .. } if !self.dials.contains_key(&dial) => {}
            WorkResult::EncodedRequest { to, dial, body } => self.out.push(Output::Dial { to, dial, body }),
            WorkResult::EncodedResponse { ticket, body } => self.responses.push((ticket, body)),
            WorkResult::DecodedRequest { ticket, request } => {
                let message = self.respond(now, request);
                self.start_work(now, Work::EncodeResponse { ticket, message });
            }
            WorkResult::DecodedResponse { dial, response } => self.handle_response(now, dial, response),
        }
    }
}
