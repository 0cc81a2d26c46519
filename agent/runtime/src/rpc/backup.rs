//! Requests a backup from a server.

use super::client::{Client, Sender, full, post, refusal};
use super::pool::ServerConnection;
use crate::body::FrameReader;
use crate::body::channel::ChannelBody;
use bytes::Bytes;
use http::{HeaderValue, StatusCode};
use lictor_api::acl::{PERMISSION_DENIED, TOKEN_NOT_FOUND};
use lictor_api::rpc::transport::ConnectionKind;
use lictor_api::rpc::{self, AskedToSave, Failed, Saved};
use lictor_core::unserved::Unserved;
use lictor_dispatch::forward::CALL_TIMEOUT;
use std::net::SocketAddr;
use std::time::Duration;

/// In a refusal: `true` if the client's token is the cause, else `false`. The status is 403 in both cases.
pub(crate) const DENIED: &str = "x-lictor-denied";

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

impl BackupError {
    fn of_refusal(denied: Option<&HeaderValue>, refusal: Failed) -> Self {
        let Failed::Refused(reason) = refusal else { return Self::Failed(refusal) };
        let is_denied = match denied {
            Some(denied) => denied == "true",
            // Servers of earlier releases send no such header, and tell a denial only by Consul's words.
            None => reason.starts_with(PERMISSION_DENIED) || reason.ends_with(TOKEN_NOT_FOUND),
        };
        if is_denied { Self::Denied(reason) } else { Self::Failed(Failed::Refused(reason)) }
    }
}

impl Client {
    /// Requests a backup. It has its own connection: it takes long, and short calls must not wait for it.
    pub async fn save(
        &self,
        to: SocketAddr,
        message: &AskedToSave,
        token: &str,
    ) -> Result<Result<(Saved, ChannelBody), Unserved>, Failed> {
        let ServerConnection { sender, paths, .. } = self.connect(to).await?;
        let (path, body) = if paths.serve("/save/2") {
            ("/save/2", rpc::encode(&(message, token)))
        } else {
            ("/save", rpc::encode(message))
        };
        begin_backup(sender, path, body, Duration::from_millis(message.budget_ms)).await.map_err(|error| match error {
            BackupError::Denied(reason) => Failed::Refused(reason),
            BackupError::Failed(failed) => failed,
        })
    }

    /// As [`Client::save`], for the paths that lead to another datacenter.
    pub(crate) async fn save_by(&self, to: SocketAddr, path: &'static str, body: Bytes) -> Result<Backup, BackupError> {
        let kind = if rpc::wan::is_remote(path) { ConnectionKind::Remote } else { ConnectionKind::Bulk };
        begin_backup(self.connect_for(to, kind).await?.sender, path, body, CALL_TIMEOUT).await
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
            let denied = response.headers().get(DENIED).cloned();
            return Err(BackupError::of_refusal(denied.as_ref(), refusal(response).await.into()));
        }
        let mut frames = FrameReader::new(response.into_body(), 4096);
        let head = frames.next().await.ok().flatten().ok_or(Failed::Lost)?;
        let head: Result<Saved, Unserved> = rpc::decode(&head).or(Err(Failed::Lost))?;
        Ok(head.map(|saved| (saved, ChannelBody::relayed(frames))))
    };
    tokio::time::timeout(timeout, begun).await.unwrap_or(Err(BackupError::Failed(Failed::Lost)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_header_decides_whether_a_refusal_is_a_denial() {
        let is_denied = |header: Option<&'static str>, reason: &str| {
            let header = header.map(HeaderValue::from_static);
            matches!(
                BackupError::of_refusal(header.as_ref(), Failed::Refused(reason.to_owned())),
                BackupError::Denied(_)
            )
        };
        assert!(is_denied(Some("true"), "in any words"));
        assert!(!is_denied(Some("false"), "No path to datacenter ACL not found"));
        assert!(is_denied(None, "Permission denied: the client lacks acl:write"));
        assert!(is_denied(None, "ACL not found"));
        assert!(!is_denied(None, "No path to datacenter"));
    }
}
