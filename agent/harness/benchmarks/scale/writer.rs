//! An application that writes ten keys a second, to show what a scenario does to other clients.

use crate::servers::{MANAGEMENT_TOKEN, Servers};
use std::time::{Duration, Instant};
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

const INTERVAL: Duration = Duration::from_millis(100);

pub(crate) struct Writer {
    stop: oneshot::Sender<()>,
    task: JoinHandle<Writes>,
}

#[derive(Default)]
pub(crate) struct Writes {
    pub(crate) failed: u32,
    pub(crate) slowest: Duration,
}

impl Writer {
    pub(crate) fn start(servers: &Servers, server: usize) -> Self {
        let http = servers.cluster.http.clone();
        let url = servers.agents[server].url("/v1/kv/steady");
        let (stop, mut stopped) = oneshot::channel();
        let task = tokio::spawn(async move {
            let mut writes = Writes::default();
            while tokio::time::timeout(INTERVAL, &mut stopped).await.is_err() {
                let start = Instant::now();
                let request = http.put(&url).bearer_auth(MANAGEMENT_TOKEN).body(format!("{start:?}"));
                let is_written = request.send().await.is_ok_and(|response| response.status().is_success());
                writes.failed += u32::from(!is_written);
                writes.slowest = writes.slowest.max(start.elapsed());
            }
            writes
        });
        Self { stop, task }
    }

    pub(crate) async fn finish(self) -> Result<Writes, tokio::task::JoinError> {
        drop(self.stop);
        self.task.await
    }
}
