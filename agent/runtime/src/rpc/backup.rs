//! Requests a backup from a server, or sends one to it.

use super::client::{Client, Sender, full, post, refusal};
use super::pool::ServerConnection;
use crate::body::channel::ChannelBody;
use crate::body::{FrameReader, frame, whole};
use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use http::StatusCode;
use http_body_util::{BodyExt as _, StreamBody};
use hyper::body::{Frame, Incoming};
use lictor_api::call::Reply;
use lictor_api::rpc::restore::{RESTORE, RestoreRequest};
use lictor_api::rpc::transport::{ConnectionKind, RpcError};
use lictor_api::rpc::{self, BackupRequest, Failed, Saved};
use lictor_core::unserved::Unserved;
use lictor_dispatch::forward::CALL_TIMEOUT;
use std::net::SocketAddr;
use std::time::Duration;

/// A header of a refused backup: `true` if the client's token is the cause, else `false`. The status is always 403.
pub(crate) const DENIED: &str = "x-lictor-denied";
/// Maximum time of a restore with its upload. The pings of the connection notice a lost server sooner.
const RESTORE_TIMEOUT: Duration = Duration::from_hours(2);
/// Maximum size of the response to a restore, in bytes.
const REPLY_MAX: usize = 16 << 20;

/// Why a server sends no backup.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum BackupError {
    /// The client's token is unknown, or lacks the permission.
    Denied(String),
    Failed(Failed),
}

impl From<Failed> for BackupError {
    fn from(failed: Failed) -> Self {
        Self::Failed(failed)
    }
}

impl Client {
    /// Requests a backup. It has its own connection: it takes long, and short calls must not wait for it.
    pub(crate) async fn save(
        &self,
        to: SocketAddr,
        message: &BackupRequest,
        token: &str,
    ) -> Result<Result<(Saved, ChannelBody), Unserved>, Failed> {
        let sender = self.connect(to).await?.sender;
        let body = rpc::encode(&(message, token));
        begin_backup(sender, rpc::SAVE, body, Duration::from_millis(message.budget_ms)).await.map_err(|error| {
            match error {
                BackupError::Denied(reason) => Failed::Refused(reason),
                BackupError::Failed(failed) => failed,
            }
        })
    }

    /// As [`Client::save`], but sends `body` to `path`, an endpoint that leads to another datacenter.
    pub(crate) async fn save_by(&self, to: SocketAddr, path: &'static str, body: Bytes) -> Result<Backup, BackupError> {
        let kind = if rpc::wan::is_remote(path) { ConnectionKind::Remote } else { ConnectionKind::Bulk };
        begin_backup(self.connect_for(to, kind).await?.sender, path, body, CALL_TIMEOUT).await
    }

    /// Has a server restore an archive, and returns the response for the client. The archive can be sent only once, so it is
    /// taken when a server can receive it.
    pub(crate) async fn restore(
        &self,
        to: SocketAddr,
        request: &RestoreRequest,
        take_archive: impl FnOnce() -> Option<Incoming>,
    ) -> Result<Reply, RpcError> {
        let ServerConnection { mut sender, paths, .. } = self.connect(to).await?;
        if !paths.serve(RESTORE) {
            return Err(RpcError::Unsupported { server: to, path: RESTORE });
        }
        let archive = take_archive().ok_or_else(|| RpcError::Denied("a server has refused the upload".to_owned()))?;

        // An upload that breaks off just ends. The server then finds the archive incomplete.
        let chunks = archive.into_data_stream().scan((), |(), chunk| std::future::ready(chunk.ok()));
        let frames = stream::iter([frame(&rpc::encode(request))]).chain(chunks).map(|chunk| Ok(Frame::data(chunk)));
        let exchange = async {
            let response =
                post(&mut sender, RESTORE, StreamBody::new(frames).boxed_unsync()).await.or(Err(RpcError::Lost))?;
            if response.status() != StatusCode::OK {
                return Err(refusal(response).await);
            }
            Ok(rpc::decode(&whole(response.into_body(), REPLY_MAX).await.or(Err(RpcError::Lost))?)?)
        };
        tokio::time::timeout(RESTORE_TIMEOUT, exchange).await.unwrap_or(Err(RpcError::Lost))
    }
}

type Backup = Result<(Saved, ChannelBody), Unserved>;

async fn begin_backup(
    mut sender: Sender,
    path: &'static str,
    body: Bytes,
    timeout: Duration,
) -> Result<Backup, BackupError> {
    let begun = async {
        let response = post(&mut sender, path, full(body)).await.or(Err(Failed::Lost))?;
        if response.status() != StatusCode::OK {
            let is_denied = response.headers().get(DENIED).is_some_and(|denied| denied == "true");
            return Err(match refusal(response).await.into() {
                Failed::Refused(reason) if is_denied => BackupError::Denied(reason),
                failed => BackupError::Failed(failed),
            });
        }
        let mut frames = FrameReader::new(response.into_body(), 4096);
        let head = frames.next().await.ok().flatten().ok_or(Failed::Lost)?;
        let head: Result<Saved, Unserved> = rpc::decode(&head).or(Err(Failed::Lost))?;
        Ok(head.map(|saved| (saved, ChannelBody::relayed(frames))))
    };
    tokio::time::timeout(timeout, begun).await.unwrap_or(Err(BackupError::Failed(Failed::Lost)))
}
