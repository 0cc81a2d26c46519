//! UDP: each socket has its own thread, which receives and sends in batches.

use super::reply_cache::ReplyCache;
use super::{CurrentSettings, Shared, rng};
use crate::message::{Client, Needs, Outcome, Question, Transport};
use crate::os::{self, BatchIo, Peer};
use crate::settings::Settings;
use crate::source::Source;
use lictor_catalog::SplitMix64;
use std::io;
use std::net::UdpSocket;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// Maximum size of a question over UDP, in bytes.
const QUERY_SIZE_MAX: usize = 4096;
/// Maximum capacity, in bytes, that an output buffer keeps for the next answer.
const REPLY_CAPACITY_MAX: usize = 4096;
/// The socket's read timeout. Only after it does a thread poll both the socket and the stop pipe, so that a busy thread
/// makes no extra system call for each batch. It is also the backoff after an error.
const READ_TIMEOUT: Duration = Duration::from_millis(200);

/// Tells the threads to end.
pub(super) struct Stop {
    pub(super) is_set: AtomicBool,
    /// The write end is closed on stop, which wakes idle threads.
    pub(super) pipe: io::PipeReader,
}

/// The state of the thread that serves one UDP socket.
pub(super) struct Worker<S, F> {
    socket: Arc<UdpSocket>,
    shared: Arc<Shared<S, F>>,
    runtime: tokio::runtime::Handle,
    rng: SplitMix64,
    reply_cache: ReplyCache,
    stop: Arc<Stop>,
}

impl<S: Source, F: CurrentSettings> Worker<S, F> {
    pub(super) fn new(
        socket: UdpSocket,
        shared: Arc<Shared<S, F>>,
        runtime: tokio::runtime::Handle,
        stop: Arc<Stop>,
    ) -> io::Result<Self> {
        socket.set_read_timeout(Some(READ_TIMEOUT))?;
        Ok(Self { socket: Arc::new(socket), shared, runtime, rng: rng(), reply_cache: ReplyCache::default(), stop })
    }

    fn stopped(&self) -> bool {
        self.stop.is_set.load(Ordering::Relaxed)
    }

    /// After a timeout or a signal, waits until there is work. After a real error, backs off instead of spinning.
    fn wait_after(&self, error: io::Error) {
        use io::ErrorKind::{Interrupted, TimedOut, WouldBlock};
        if matches!(error.kind(), WouldBlock | TimedOut | Interrupted) {
            os::wait_readable(&self.socket, &self.stop.pipe);
        } else {
            tracing::warn!(%error, "receiving DNS questions failed; trying again");
            std::thread::park_timeout(READ_TIMEOUT);
        }
    }

    /// Handles one query. Returns whether `out` holds a reply to send now.
    fn answer(&mut self, settings: &Arc<Settings>, message: &[u8], peer: Peer, out: &mut Vec<u8>) -> bool {
        // Nothing can be sent to port 0.
        let Some(sender) = peer.address().filter(|sender| sender.port() != 0) else { return false };
        let rng = &mut |bound| self.rng.below(bound);
        let source = &*self.shared.source;
        source.asked_by(sender.ip());
        let answer_max =
            self.shared.limiter.answer_max(settings.client_rate, sender.ip(), message.len(), source.now_unix());
        let client = Client { transport: Transport::Udp, address: Some(sender.ip()), answer_max };
        match self.reply_cache.respond(message, client, settings, source, rng, out) {
            Outcome::Dropped => false,
            Outcome::Replied => true,
            Outcome::Waits(question, needs) => self.answer_in_task(question, needs, settings, peer, out),
        }
    }

    /// Spawns a task that waits for what the answer needs, and sends the reply. If too many queries wait already,
    /// writes a reply into `out` instead, and returns `true`.
    fn answer_in_task(
        &self,
        question: Box<Question>,
        needs: Needs,
        settings: &Arc<Settings>,
        peer: Peer,
        out: &mut Vec<u8>,
    ) -> bool {
        let Some(permit) = self.shared.try_permit(&question, &needs) else {
            question.give_up(needs, settings, out);
            return true;
        };

        let socket = Arc::clone(&self.socket);
        let shared = Arc::clone(&self.shared);
        let settings = Arc::clone(settings);
        let start = shared.source.moment();
        self.runtime.spawn(async move {
            let mut out = Vec::new();
            shared.wait_and_respond(question, needs, permit, &settings, &mut out).await;
            os::try_send(&socket, &out, &peer);
            shared.source.answered(1, start);
        });
        false
    }

    /// Answers queries until the server stops.
    pub(super) fn run(mut self) {
        let mut batch_io = BatchIo::new(&self.socket);
        let mut queries = vec![[0u8; QUERY_SIZE_MAX]; BatchIo::CAPACITY];
        let mut replies: Vec<Vec<u8>> = vec![Vec::new(); BatchIo::CAPACITY];
        let mut received: Vec<(usize, Peer)> = Vec::with_capacity(BatchIo::CAPACITY);
        let mut recipients: Vec<Peer> = Vec::with_capacity(BatchIo::CAPACITY);

        while !self.stopped() {
            received.clear();
            if let Err(error) = batch_io.receive(&self.socket, &mut queries, &mut received) {
                self.wait_after(error);
                continue;
            }

            let start = self.shared.source.moment();
            let settings = (self.shared.settings)();
            recipients.clear();
            for ((length, peer), query) in received.iter().zip(&queries) {
                let Some(query) = query.get(..*length) else { continue };
                if self.answer(&settings, query, *peer, &mut replies[recipients.len()]) {
                    recipients.push(*peer);
                }
            }

            batch_io.send(&self.socket, &replies, &recipients);
            self.shared.source.answered(recipients.len(), start);
            for reply in &mut replies[..recipients.len()] {
                reply.shrink_to(REPLY_CAPACITY_MAX);
            }
        }
    }
}
