//! UDP: each socket has a thread of its own, which takes and sends messages in batches.

use super::recent::Recent;
use super::{CurrentSettings, Shared, local, rng};
use crate::message::{Asker, Needs, Outcome, Question, Transport};
use crate::settings::Settings;
use crate::source::Source;
use lictor_catalog::SplitMix64;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::socket::{MsgFlags, SockaddrStorage, sendmsg};
use std::io;
use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::os::fd::{AsFd as _, AsRawFd as _};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// Maximum number of messages taken from a socket by one system call.
#[cfg(target_os = "linux")]
const BATCH: usize = 32;
/// Maximum size of a question over UDP, in bytes.
const QUESTION_MAX: usize = 4096;
/// Maximum capacity, in bytes, that an output buffer keeps for the next answer.
const REPLY_KEPT: usize = 4096;
/// How long a thread waits for its socket alone, which saves a busy one a system call for each batch.
const LOOK_UP: Duration = Duration::from_millis(200);

/// Tells the threads to end.
pub(super) struct Stop {
    pub(super) is_set: AtomicBool,
    /// Its other end is closed then, which wakes the idle ones.
    pub(super) pipe: io::PipeReader,
}

/// One UDP socket and what answers on it.
pub(super) struct Worker<S, F> {
    socket: Arc<UdpSocket>,
    shared: Arc<Shared<S, F>>,
    runtime: tokio::runtime::Handle,
    rng: SplitMix64,
    recent: Recent,
    stop: Arc<Stop>,
}

impl<S: Source, F: CurrentSettings> Worker<S, F> {
    /// `stop`: when to end.
    pub(super) fn new(
        socket: UdpSocket,
        shared: Arc<Shared<S, F>>,
        runtime: tokio::runtime::Handle,
        stop: Arc<Stop>,
    ) -> io::Result<Self> {
        socket.set_read_timeout(Some(LOOK_UP))?;
        Ok(Self { socket: Arc::new(socket), shared, runtime, rng: rng(), recent: Recent::default(), stop })
    }

    fn stopped(&self) -> bool {
        self.stop.is_set.load(Ordering::Relaxed)
    }

    /// A timeout or a signal is not an error. After any other error, waits a moment instead of spinning.
    fn rest_after(&self, error: io::Error) {
        use io::ErrorKind::{Interrupted, TimedOut, WouldBlock};
        if matches!(error.kind(), WouldBlock | TimedOut | Interrupted) {
            let mut files = [self.socket.as_fd(), self.stop.pipe.as_fd()].map(|fd| PollFd::new(fd, PollFlags::POLLIN));
            let _receive_decides = poll(&mut files, PollTimeout::NONE);
        } else {
            tracing::warn!(%error, "receiving DNS questions failed; trying again");
            std::thread::park_timeout(LOOK_UP);
        }
    }

    /// Whether `out` now holds a reply for `peer`.
    fn answer(&mut self, settings: &Arc<Settings>, message: &[u8], peer: Peer, out: &mut Vec<u8>) -> bool {
        let Some(sender) = sender(&peer.address).filter(|sender| sender.port() != 0) else { return false };
        let rng = &mut |sides| self.rng.below(sides);
        let source = &*self.shared.source;
        source.asked_by(sender.ip());
        let answer_max =
            self.shared.limiter.answer_max(settings.client_rate, sender.ip(), message.len(), source.now_unix());
        let asker = Asker { transport: Transport::Udp, address: Some(sender.ip()), answer_max };
        match self.recent.respond(message, asker, settings, source, rng, out) {
            Outcome::Dropped => false,
            Outcome::Replied => true,
            Outcome::Waits(question, needs) => self.later(question, needs, settings, peer, out),
        }
    }

    /// Has the runtime wait for what an answer needs, and send the reply. `true`: too many questions wait already, and `out` says
    /// so.
    fn later(
        &self,
        question: Box<Question>,
        needs: Needs,
        settings: &Arc<Settings>,
        peer: Peer,
        out: &mut Vec<u8>,
    ) -> bool {
        let Some(place) = self.shared.place(&question, &needs) else {
            question.give_up(needs, settings, out);
            return true;
        };
        let socket = Arc::clone(&self.socket);
        let shared = Arc::clone(&self.shared);
        let settings = Arc::clone(settings);
        let begun = shared.source.moment();
        self.runtime.spawn(async move {
            let mut out = Vec::new();
            shared.finish(question, needs, place, &settings, &mut out).await;
            let source = peer.asked.map(local::Source::new);
            let source = source.as_ref().map(local::Source::message);
            let bytes = [io::IoSlice::new(&out)];
            let flags = MsgFlags::MSG_DONTWAIT;
            // A full socket drops the reply, as a full network would; the client asks again.
            let _ = sendmsg(socket.as_raw_fd(), &bytes, source.as_slice(), flags, Some(&peer.address));
            shared.source.answered(1, begun);
        });
        false
    }

    /// Receives and sends by batches.
    #[cfg(target_os = "linux")]
    pub(super) fn run(mut self) {
        use nix::sys::socket::MultiHeaders;
        let wildcard = self.socket.local_addr().is_ok_and(|own| own.ip().is_unspecified());
        let headers = || MultiHeaders::<SockaddrStorage>::preallocate(BATCH, wildcard.then(local::space));
        let mut incoming = headers();
        let mut outgoing = headers();
        let mut questions = vec![[0u8; QUESTION_MAX]; BATCH];
        let mut replies: Vec<Vec<u8>> = vec![Vec::new(); BATCH];
        let mut received: Vec<(usize, Peer)> = Vec::with_capacity(BATCH);
        let mut to: Vec<Peer> = Vec::with_capacity(BATCH);
        while !self.stopped() {
            received.clear();
            let fd = self.socket.as_raw_fd();
            if let Err(error) = receive_batch(fd, &mut incoming, &mut questions, &mut received) {
                self.rest_after(error.into());
                continue;
            }
            let begun = self.shared.source.moment();
            let settings = (self.shared.settings)();
            to.clear();
            for ((length, peer), question) in received.iter().zip(&questions) {
                let Some(question) = question.get(..*length) else { continue };
                if self.answer(&settings, question, *peer, &mut replies[to.len()]) {
                    to.push(*peer);
                }
            }
            send_batch(fd, &mut outgoing, &replies, &to);
            self.shared.source.answered(to.len(), begun);
            for reply in &mut replies[..to.len()] {
                reply.shrink_to(REPLY_KEPT);
            }
        }
    }

    #[cfg(not(target_os = "linux"))]
    pub(super) fn run(mut self) {
        let mut question = [0u8; QUESTION_MAX];
        let mut reply = Vec::new();
        while !self.stopped() {
            let (length, from) = match self.socket.recv_from(&mut question) {
                Ok(received) => received,
                Err(error) => {
                    self.rest_after(error);
                    continue;
                }
            };
            let begun = self.shared.source.moment();
            let settings = (self.shared.settings)();
            let peer = Peer { address: from.into(), asked: None };
            if self.answer(&settings, &question[..length], peer, &mut reply) {
                let _ = self.socket.send_to(&reply, from);
                self.shared.source.answered(1, begun);
                reply.shrink_to(REPLY_KEPT);
            }
        }
    }
}

/// The sender of a datagram, and the address of this machine that it was sent to. The reply must come from there (RFC
/// 2181 §4.1); the system ensures this itself where the socket is bound to one address.
#[derive(Clone, Copy)]
struct Peer {
    address: SockaddrStorage,
    asked: Option<IpAddr>,
}

/// Waits for one message, and also takes those that have already arrived: the length and the sender of each.
#[cfg(target_os = "linux")]
fn receive_batch(
    fd: std::os::fd::RawFd,
    headers: &mut nix::sys::socket::MultiHeaders<SockaddrStorage>,
    buffers: &mut [[u8; QUESTION_MAX]],
    received: &mut Vec<(usize, Peer)>,
) -> nix::Result<()> {
    let mut slices: Vec<_> = buffers.iter_mut().map(|buffer| [io::IoSliceMut::new(buffer)]).collect();
    let messages = nix::sys::socket::recvmmsg(fd, headers, slices.iter_mut(), MsgFlags::MSG_WAITFORONE, None)?;
    received.extend(messages.map(|message| {
        let asked = message.cmsgs().ok().and_then(|mut notes| notes.find_map(|note| local::address(&note)));
        // The system always names the sender of a datagram; one without a port gets no reply.
        let address = message.address.unwrap_or_else(|| SocketAddr::from(([0; 4], 0)).into());
        (message.bytes, Peer { address, asked })
    }));
    Ok(())
}

/// Sends each reply to its address; consecutive ones that leave from the same address of ours are sent together. One
/// that cannot be sent is skipped: it must not stop those behind it.
#[cfg(target_os = "linux")]
fn send_batch(
    fd: std::os::fd::RawFd,
    headers: &mut nix::sys::socket::MultiHeaders<SockaddrStorage>,
    replies: &[Vec<u8>],
    to: &[Peer],
) {
    let slices: Vec<_> = replies.iter().map(|reply| [io::IoSlice::new(reply)]).collect();
    let addresses: Vec<_> = to.iter().map(|peer| Some(peer.address)).collect();
    let mut done = 0;
    while done < to.len() {
        let asked = to[done].asked;
        let end = done + to[done..].iter().take_while(|peer| peer.asked == asked).count();
        let source = asked.map(local::Source::new);
        let source = source.as_ref().map(local::Source::message);
        let slices = &slices[done..end];
        let to = &addresses[done..end];
        let sent = nix::sys::socket::sendmmsg(fd, headers, slices, to, source.as_slice(), MsgFlags::empty());
        done += sent.map_or(1, |sent| sent.count().max(1));
    }
}

fn sender(address: &SockaddrStorage) -> Option<SocketAddr> {
    let v4 = address.as_sockaddr_in().map(|v4| SocketAddr::from((v4.ip(), v4.port())));
    v4.or_else(|| address.as_sockaddr_in6().map(|v6| SocketAddr::from((v6.ip(), v6.port()))))
}
