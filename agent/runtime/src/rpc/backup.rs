//! Requests a backup from a server.

use super::client::{Client, Sender, class_of, full, post, refusal};
use super::pool::ServerConnection;
use crate::body::FrameReader;
use crate::body::channel::ChannelBody;
use bytes::Bytes;
use http::StatusCode;
use lictor_api::forward::CALL_TIMEOUT;
use lictor_api::rpc::{self, AskedToSave, Failed, Saved};
use lictor_core::unserved::Unserved;
use std::net::SocketAddr;
use std::time::Duration;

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
        begin_backup(sender, path, body, Duration::from_millis(message.budget_ms)).await
    }

    /// As [`Client::save`], for the paths that lead to another datacenter.
    pub(crate) async fn save_by(&self, to: SocketAddr, path: &'static str, body: Bytes) -> Result<Backup, Failed> {
        begin_backup(self.connect_for(to, class_of(path)).await?.sender, path, body, CALL_TIMEOUT).await
    }
}

type Backup = Result<(Saved, ChannelBody), Unserved>;

async fn begin_backup(
    mut sender: Sender,
    path: &'static str,
    body: Bytes,
    timeout: Duration,
) -> Result<Backup, Failed> {
    let begun = async {
        let response = post(&mut sender, path, full(body)).await.or(Err(Failed::Lost))?;
        if response.status() != StatusCode::OK {
            return Err(refusal(response).await);
        }
        let mut frames = FrameReader::new(response.into_body(), 4096);
        let head = frames.next().await.ok().flatten().ok_or(Failed::Lost)?;
        let head: Result<Saved, Unserved> = rpc::decode(&head).or(Err(Failed::Lost))?;
        Ok(head.map(|saved| (saved, ChannelBody::relayed(frames))))
    };
    tokio::time::timeout(timeout, begun).await.unwrap_or(Err(Failed::Lost))
}
