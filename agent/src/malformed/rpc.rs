//! Malformed input on the server port, above HTTP/2: bodies, and streams of frames.

use bytes::Bytes;
use hyper::body::{Body, Frame};
use lictor_api::call::{Call, Method, Params, Reply};
use lictor_api::rpc::views::{Content, History, Registration, Request, Stamp, Update, ViewRequest};
use lictor_api::rpc::{
    Answered, CertificateRequest, ENVELOPE_MAX, Forwarded, Hello, Malformed, RowsRequest, SettingsRequest, Signature,
    Submission, Submitted, TokenResolution, VERSION, WatchedView, credentials, decode, decode_answered, decode_request,
    encode, leader, wan,
};
use lictor_base::malformed::{Seeds, Verdict, assert_round_trip};
use lictor_catalog::command::AclKey;
use lictor_catalog::replication::{SharedChange, SharedVersion};
use lictor_catalog::store::Scope;
use lictor_catalog::{Command, Index, KvCommand, Outcome};
use lictor_core::unserved::Unserved;
use lictor_runtime::body::{FrameReader, frame};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::convert::Infallible;
use std::fmt::Debug;
use std::pin::{Pin, pin};
use std::task::{Context, Poll, Waker};
use std::time::Duration;
use uuid::Uuid;

/// Fuzzes an RPC body by decoding it as every message type, since a peer can send any body to any path.
pub(super) fn message(bytes: &[u8]) -> Verdict {
    let accepted = [
        one::<Hello>(bytes),
        one::<Signature>(bytes),
        one::<Forwarded>(bytes),
        one::<Answered>(bytes),
        one::<Submission>(bytes),
        one::<Submitted>(bytes),
        one::<Scope>(bytes),
        one::<WatchedView>(bytes),
        one::<ViewRequest>(bytes),
        one::<Request>(bytes),
        one::<Update>(bytes),
        one::<Registration>(bytes),
        one::<lictor_api::rpc::status::ServerStatus>(bytes),
        one::<(Submission, String)>(bytes),
        one::<RowsRequest>(bytes),
        one::<CertificateRequest>(bytes),
        one::<SettingsRequest>(bytes),
        one::<TokenResolution>(bytes),
        one::<lictor_core::report::ReplicaReport>(bytes),
        one::<credentials::AdmissionRequest>(bytes),
        one::<credentials::KeysRequest>(bytes),
        one::<leader::ContactsRequest>(bytes),
        one::<leader::SuspectsRequest>(bytes),
        one::<wan::Greeting>(bytes),
        one::<wan::Request>(bytes),
        one::<(String, wan::PartRequest)>(bytes),
        one::<Result<wan::SharedUpdate, wan::WanError>>(bytes),
    ];
    if accepted.contains(&true) { Ok(()) } else { Err(Malformed.to_string()) }
}

fn one<T: Serialize + DeserializeOwned + PartialEq + Debug>(bytes: &[u8]) -> bool {
    match decode_request::<T>(bytes) {
        Ok(message) => {
            assert_round_trip(&message, encode, decode::<T>);
            true
        }
        Err(Malformed) => false,
    }
}

pub(super) fn messages() -> Seeds {
    let hello = Hello {
        version: VERSION,
        datacenter: "dc1".to_owned(),
        cluster: Some(Uuid::from_u128(7)),
        node: Uuid::from_u128(1),
        name: "n1".to_owned(),
    };
    let call = Call {
        method: Method::Put,
        path: "/v1/kv/a%2Fb".to_owned(),
        params: Params::parse("flags=1&cas"),
        token: "secret".to_owned(),
        accept: "*/*".to_owned(),
        cache_control: String::new(),
        gzip: false,
        body: Bytes::from_static(b"value"),
        source: Some([127, 0, 0, 1].into()),
        agent: Some("n1".into()),
    };
    let command = Command::Kv(KvCommand::Set { key: "a".to_owned(), value: Bytes::from_static(b"v"), flags: 3 });

    let scope = Scope::Service("web".to_owned());
    let history = Some(History { cluster: Uuid::from_u128(7), restore: Some(2) });
    let stamp = Stamp { history, index: Some(Index(9)), age: Duration::from_millis(40) };
    let content = Content::Rows { scope: scope.clone(), whole: false, fingerprint: 7 };
    let view = WatchedView { scope: scope.clone(), known: Some((7, Index(3))) };
    let fetch = ViewRequest { sent: 5, scope: scope.clone(), token: "secret".to_owned().into(), max_age: stamp.age };

    let version = SharedVersion { cluster: Uuid::from_u128(7), restore: None, index: Index(9) };
    let changes = vec![SharedChange::DeleteAcl(AclKey::Token(Uuid::from_u128(3)))];
    let shared = wan::SharedUpdate { version, is_full: false, changes, roots: None, has_acls: true };

    vec![
        ("wan-hello", encode(&wan::Greeting { from: hello.clone(), to: "dc2".to_owned() }).to_vec()),
        ("wan-call", encode(&wan::Request::Call { call: call.clone().into(), budget_ms: 7, shared: true }).to_vec()),
        (
            "wan-poll",
            encode(&wan::Request::Shared { known: Some(version), token: "secret".to_owned().into() }).to_vec(),
        ),
        ("wan-changes", encode(&Ok::<_, wan::WanError>(shared)).to_vec()),
        ("view", encode(&fetch).to_vec()),
        ("watch", encode(&Request::Watch { sent: 5, view, min_index: Index(8) }).to_vec()),
        ("update", encode(&Update { request: 5, stamp, token_expires_ms: Some(1000), content }).to_vec()),
        ("registration", encode(&Registration { stamp, node: Some(Index(4)) }).to_vec()),
        ("hello", encode(&hello).to_vec()),
        ("call", encode(&Forwarded { call, hops: 1, budget_ms: 7000 }).to_vec()),
        ("reply", encode(&Answered::Reply(Reply::json("[]").with("x-consul-index", "7"))).to_vec()),
        ("unserved", encode(&Answered::Unserved(Unserved::NoLeader)).to_vec()),
        ("submission", encode(&Submission { command, hops: 0, budget_ms: 10_000, token: String::new() }).to_vec()),
        ("applied", encode(&Submitted::Applied(Outcome::Matched(false))).to_vec()),
        ("scope", encode(&scope).to_vec()),
        ("followed", encode(&WatchedView { scope, known: Some((7, Index(3))) }).to_vec()),
    ]
}

/// Fuzzes the zero-copy decoder of a forwarded request's response, which must agree with the ordinary decoder.
pub(super) fn answer(bytes: &[u8]) -> Verdict {
    let answered = decode_answered(&Bytes::copy_from_slice(bytes));
    assert_eq!(answered, decode::<Answered>(bytes));
    answered.map(drop).map_err(|malformed| malformed.to_string())
}

pub(super) fn answers() -> Seeds {
    messages().into_iter().filter(|(name, _)| matches!(*name, "reply" | "unserved")).collect()
}

/// Fuzzes the frame reader, with the stream split in several ways. The frames must not depend on the split, must
/// contain exactly the bytes that were sent, and a claimed length must not allocate memory.
pub(super) fn frames(bytes: &[u8]) -> Verdict {
    let read = |size: usize, max: usize| {
        let mut frames = FrameReader::new(Pieces { bytes: Bytes::copy_from_slice(bytes), size }, max);
        let mut read = Vec::new();
        loop {
            match now(frames.next()) {
                Ok(Some(frame)) => read.push(frame),
                Ok(None) => return (read, Ok(())),
                Err(bad) => return (read, Err(bad)),
            }
        }
    };
    let whole = read(bytes.len().max(1), ENVELOPE_MAX);
    for size in [7, 1000] {
        assert_eq!(read(size, ENVELOPE_MAX), whole, "in pieces of {size}");
    }
    let written: Vec<u8> = whole.0.iter().flat_map(|payload| frame(payload)).collect();
    assert!(bytes.starts_with(&written), "the frames are the bytes");
    whole.1.map_err(|_bad| "the body breaks off inside a frame, or a frame is too long".to_owned())
}

pub(super) fn framed() -> Seeds {
    let signature = Signature { from: lictor_consensus::EngineId(1), to: lictor_consensus::EngineId(2) };
    let envelopes = [frame(&encode(&signature)), frame(b""), frame(&[7; 300])].concat();
    vec![("envelopes", envelopes), ("nothing", Vec::new())]
}

/// An HTTP body that yields `bytes` in chunks of `size` bytes, and is never pending.
struct Pieces {
    bytes: Bytes,
    size: usize,
}

impl Body for Pieces {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(mut self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        let size = self.size.min(self.bytes.len());
        let piece = self.bytes.split_to(size);
        Poll::Ready((!piece.is_empty()).then_some(Ok(Frame::data(piece))))
    }
}

/// Polls a future once and returns its output. Panics if the future is pending.
fn now<F: Future>(future: F) -> F::Output {
    match pin!(future).poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(output) => output,
        Poll::Pending => panic!("the body is all there"),
    }
}
